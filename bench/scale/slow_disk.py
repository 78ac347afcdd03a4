"""Count and delay the disk calls of node processes with a preloaded library. Needs Linux and a C compiler.

The chunk disk is modelled as a cold hard disk with one head: opening a file or directory below `chunks` or `packs`
takes a seek, and examining one takes a share of a seek, because inodes are read together. The databases are on an SSD.
"""

from __future__ import annotations

import mmap
import subprocess
from pathlib import Path

SEEK_S = 0.010
STATS_PER_SEEK = 28  # measured on ext4 with 600 files in each directory
_FSYNCS, _ACCESSES, _SEEK_US = range(3)

_LIBRARY = rf"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static long *words, free_at;
__attribute__((constructor)) static void begin(void) {{
    int file = syscall(SYS_openat, -100, getenv("DISK_WORDS"), 2);
    words = mmap(0, 64, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
}}
static void seek(const char *path, int share) {{
    if (!words || !path || !(strstr(path, "/chunks") || strstr(path, "/packs"))) return;
    __sync_fetch_and_add(&words[{_ACCESSES}], 1);
    if (!words[{_SEEK_US}]) return;
    struct timespec clock;
    clock_gettime(CLOCK_MONOTONIC, &clock);
    long now = clock.tv_sec * 1000000 + clock.tv_nsec / 1000, before, end;
    do {{
        before = free_at;
        end = (before > now ? before : now) + words[{_SEEK_US}] / share;
    }} while (!__sync_bool_compare_and_swap(&free_at, before, end));
    if (end - now > 2000) usleep(end - now);
}}
static void flush(int file) {{
    char link[32], path[4096] = "";
    __sync_fetch_and_add(&words[{_FSYNCS}], 1);
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0) seek(path, 1);
}}
#define WRAP(name, action) long name(long a, long b, long c, long d) {{ \
    static long (*real)(long, long, long, long); \
    if (!real) real = dlsym(RTLD_NEXT, #name); \
    action; return real(a, b, c, d); }}
#define OPEN(name) WRAP(name, seek((char *)a, 1))
#define STAT(name) WRAP(name, seek((char *)a, {STATS_PER_SEEK}))
OPEN(open) OPEN(open64) OPEN(opendir) STAT(stat) STAT(stat64) STAT(lstat) STAT(lstat64)
int fsync(int file) {{ flush(file); return syscall(SYS_fsync, file); }}
int fdatasync(int file) {{ flush(file); return syscall(SYS_fdatasync, file); }}
"""


class SlowDisk:
    """The disks of all processes that have `environment`. Each process has its own head; the counts are sums."""

    def __init__(self, folder: Path) -> None:
        library, shared = folder / "slow_disk.so", folder / "slow_disk.words"
        command = ["cc", "-w", "-shared", "-fPIC", "-xc", "-", "-o", str(library), "-ldl"]
        subprocess.run(command, input=_LIBRARY.encode(), check=True)
        shared.write_bytes(bytes(64))
        with shared.open("r+b") as file:
            self._words = memoryview(mmap.mmap(file.fileno(), 64)).cast("q")
        self.environment = {"LD_PRELOAD": str(library), "DISK_WORDS": str(shared)}

    @property
    def fsyncs(self) -> int:
        """The number of flushes of any file."""
        return self._words[_FSYNCS]

    @property
    def accesses(self) -> int:
        """The number of times that a chunk disk was used."""
        return self._words[_ACCESSES]

    def delay(self, *, on: bool) -> None:
        """Turn the delays on or off."""
        self._words[_SEEK_US] = round(SEEK_S * 1e6) * on
