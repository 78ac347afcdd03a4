"""Find the programs that have a file open, because their writes are lost if the file is replaced or deleted.

Only Linux offers a way to do that. All functions do blocking I/O.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import stat
import sys
from collections.abc import Iterator
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.disk.mounts import is_network, mount_of
from dfs_core.disk.whole_files import read_whole_text
from dfs_core.errors import FileUnusable

PROC = "/proc"


def require_no_writer(path: Path, advice: str = "The change from the cluster waits until it is closed") -> None:
    """Raise FileUnusable if a program has the regular file at `path` open for writing."""
    if disk.file_type(path) != stat.S_IFREG or (is_refused := _refuses_lease(path)) is False:
        return
    program = program_with_open_file(path, writing=True)
    if not program and is_refused:  # that of another user, or one that has only mapped the file
        mount = mount_of(path.parent)  # a share also refuses leases for reasons of its own
        program = "" if mount is None or is_network(mount.kind) else "another program"
    if program:
        raise FileUnusable(str(path), f"this file is open for writing in {program}. {advice}")


def _refuses_lease(path: Path) -> bool | None:
    """Return whether the kernel refuses a read lease, as it does while there is a writer, or None if it has none.

    That is much faster than a search of all processes. The lease ends at once, with the descriptor.
    """
    if sys.platform == "linux":
        with contextlib.suppress(OSError), disk.reader(path) as file:
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # by default, a writer's `open` would end this process
            try:
                fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            except BlockingIOError:
                return True
            return False
    return None


def program_with_open_file(path: Path, *, writing: bool = False) -> str:
    """Describe a program that has the file open and that this user may inspect, or return "" if there is none."""
    for process in _processes_with_open_file(path, writing=writing):
        with contextlib.suppress(OSError):
            return f"{read_whole_text(Path(PROC, process, 'comm')).strip()} (process {process})"
    return ""


def _processes_with_open_file(path: Path, *, writing: bool) -> Iterator[str]:
    """Yield the id of each process that has the file open, except for the reads of this process."""
    try:
        file_stat, ending = disk.lstat(path), f"/{path.name}"
    except OSError:
        return
    for process in filter(str.isdigit, _names_in(PROC)):
        counts_reads = not writing and int(process) != os.getpid()
        for number in _names_in(f"{PROC}/{process}/fd"):
            link = f"{PROC}/{process}/fd/{number}"
            with contextlib.suppress(OSError):
                # The name is compared first, because a `stat` of a file on an unreachable share can hang.
                is_same = os.readlink(link).endswith(ending) and os.path.samestat(Path(link).stat(), file_stat)  # noqa: PTH115 - faster
                if is_same and (counts_reads or Path(link).lstat().st_mode & stat.S_IWUSR):
                    yield process


def _names_in(directory: str) -> list[str]:
    try:
        return os.listdir(directory)  # noqa: PTH208 - faster
    except OSError:
        return []
