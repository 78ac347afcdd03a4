"""Hold up the disk calls of a node process with a preloaded library. Needs Linux and a C compiler.

The library also sees the calls of SQLite and of the logging module, which a patch in Python would miss.
"""

import mmap
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_IS_WATCHED, _IS_HELD, _ARE_FLUSHES_HELD, _WAITING = range(4)
_WORDS_BYTES = 32

_ON_PATH = "open open64 opendir stat stat64 lstat lstat64 statvfs64 access readlink unlink rename mkdir rmdir"
_ON_FILE = "read write writev pread64 pwrite64 fsync fdatasync ftruncate64 fstat64 close"

_LIBRARY = rf"""
#include <dlfcn.h>
#include <sys/mman.h>
#include <sys/syscall.h>
extern char *getenv(), *strstr();
extern long syscall();
static volatile long *words;
static char *root;
__attribute__((constructor)) static void begin(void) {{
    root = getenv("HELD_DISK");
    words = mmap(0, {_WORDS_BYTES}, 3, MAP_SHARED, syscall(SYS_openat, -100, getenv("HELD_DISK_WORDS"), 2), 0);
}}
static int is_held(const char *call) {{
    return words[{_IS_HELD}] || (words[{_ARE_FLUSHES_HELD}] && strstr(call, "sync"));
}}
static void on_path(const char *call, const char *path) {{
    if (!words || !words[{_IS_WATCHED}] || !path || strstr(path, root) != path) return;
    if (syscall(SYS_gettid) == syscall(SYS_getpid)) {{
        int list = syscall(SYS_openat, -100, getenv("HELD_DISK_CALLS"), 02001);
        dprintf(list, "%s %s\n", call, path);
        syscall(SYS_close, list);
    }}
    if (!is_held(call)) return;
    __sync_fetch_and_add(&words[{_WAITING}], 1);
    while (is_held(call)) usleep(10000);
    __sync_fetch_and_sub(&words[{_WAITING}], 1);
}}
static void on_file(const char *call, int file) {{
    char link[32], path[4096] = "";
    sprintf(link, "/proc/self/fd/%d", file);
    syscall(SYS_readlinkat, -100, link, path, sizeof path - 1);
    on_path(call, path);
}}
#define WRAP(name, check) long name(long a, long b, long c, long d) {{ \
    static long (*real)(long, long, long, long); \
    if (!real) real = dlsym(RTLD_NEXT, #name); \
    check; return real(a, b, c, d); }}
#define PATH(name) WRAP(name, on_path(#name, (char *)a))
#define FILE(name) WRAP(name, on_file(#name, a))
{" ".join(f"PATH({name})" for name in _ON_PATH.split())}
{" ".join(f"FILE({name})" for name in _ON_FILE.split())}
"""


class HeldDisk:
    """The disk of the files below `root`, as the processes with `environment` see it."""

    def __init__(self, root: Path, scratch: Path) -> None:
        library, words, self._calls = scratch / "held_disk.so", scratch / "words", scratch / "calls"
        command = ["gcc", "-std=gnu89", "-w", "-shared", "-fPIC", "-xc", "-", "-o", library, "-ldl"]
        subprocess.run(command, input=_LIBRARY.encode(), check=True)
        words.write_bytes(bytes(_WORDS_BYTES))
        self._calls.touch()
        with words.open("r+b") as file:
            self._words = memoryview(mmap.mmap(file.fileno(), _WORDS_BYTES)).cast("q")
        self.environment = {
            "LD_PRELOAD": str(library),
            "HELD_DISK": f"{root}/",
            "HELD_DISK_WORDS": str(words),
            "HELD_DISK_CALLS": str(self._calls),
        }

    @contextmanager
    def watched(self) -> Iterator[None]:
        """Record the disk calls of main threads within the block."""
        with self._setting(_IS_WATCHED):
            yield

    @contextmanager
    def held(self, *, only_flushes: bool = False) -> Iterator[None]:
        """Make each disk call wait for the end of the block, which must be within `watched`."""
        with self._setting(_ARE_FLUSHES_HELD if only_flushes else _IS_HELD):
            yield

    @contextmanager
    def _setting(self, word: int) -> Iterator[None]:
        self._words[word] = 1
        try:
            yield
        finally:
            self._words[word] = 0

    def waiting_calls(self) -> int:
        return self._words[_WAITING]

    def calls_of_main_threads(self) -> set[str]:
        return set(self._calls.read_text().splitlines())
