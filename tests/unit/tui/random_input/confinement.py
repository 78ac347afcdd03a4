"""Keep random input away from the machine: other files, programs, signals and the network give PermissionError.

An audit hook cannot be removed, so this needs a process of its own.
"""

import errno
import os
import sys
import tempfile
from pathlib import Path

import dfs_tui

_FORBIDDEN = {"subprocess.Popen", "os.system", "os.exec", "os.posix_spawn", "os.fork", "os.forkpty", "os.kill"}
_FORBIDDEN |= {"os.killpg", "socket.gethostbyname", "socket.gethostbyaddr", "socket.getnameinfo"}
_WITH_PATH = {"os.mkdir", "os.remove", "os.rmdir", "os.chmod", "os.chown", "os.utime", "os.truncate", "os.scandir"}
_WITH_PATH |= {"os.setxattr", "os.removexattr", "os.chdir", "sqlite3.connect"}
_WITH_TWO_PATHS = {"os.rename", "os.link", "os.symlink"}
_WITH_ADDRESS = {"socket.bind", "socket.connect", "socket.sendto", "socket.sendmsg"}
_CHECKED = _FORBIDDEN | _WITH_PATH | _WITH_TWO_PATHS | _WITH_ADDRESS | {"open", "os.listdir", "socket.getaddrinfo"}
_CHANGING = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_DIRECTORY
# Modules are imported late, and a node reads the load of its machine.
_READABLE = (sys.prefix, sys.base_prefix, Path(dfs_tui.__file__).parents[1], "/proc", "/sys")


def _is_below(path, *folders):
    if isinstance(path, int):  # a descriptor, which was checked when it was opened
        return True
    real = os.path.realpath(os.fsdecode(path or "."))
    return any(f"{real}/".startswith(f"{os.path.realpath(folder)}/") for folder in folders)


def _is_allowed(root, event, arguments):
    if event in _FORBIDDEN:
        return False
    if event == "socket.getaddrinfo":
        return arguments[0] == "127.0.0.1"
    if event in _WITH_ADDRESS:
        address = arguments[1]
        if isinstance(address, tuple):
            return event == "socket.bind" and address == ("127.0.0.1", 0)
        return address is None or _is_below(address, root)
    if event == "os.listdir" or (event == "open" and not arguments[2] & _CHANGING):
        return _is_below(arguments[0], root, *_READABLE)
    paths = arguments[:2] if event in _WITH_TWO_PATHS else arguments[:1]
    return all(_is_below(path, root) for path in paths)


def confine(root):
    """Confine this process to the directory `root` for the rest of its life."""

    def check(event, arguments):
        if event in _CHECKED and not _is_allowed(root, event, arguments):
            raise PermissionError(errno.EACCES, "Permission denied")

    os.environ.clear()
    os.environ.update(HOME=str(root), PATH=str(root), DFS_MDNS="off")
    os.chdir(root)
    tempfile.tempdir = str(root)
    sys.dont_write_bytecode = True
    sys.addaudithook(check)
