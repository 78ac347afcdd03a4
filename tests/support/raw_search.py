"""Search files for bytes, as somebody would who has the disk."""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

# In another process, because closing a file drops the locks that a node in this process has on it.
_SEARCH = """
import contextlib, pathlib, sys
top, marks = pathlib.Path(sys.argv[1]), [bytes.fromhex(mark) for mark in sys.argv[2:]]
for path in top.rglob("*"):
    with contextlib.suppress(FileNotFoundError):
        if path.is_file() and any(map(path.read_bytes().__contains__, marks)):
            print(path.relative_to(top))
"""


def files_with(directory: Path, marks: Sequence[bytes]) -> set[str]:
    """Return the relative paths of the files below `directory` that contain any of `marks`."""
    command = [sys.executable, "-ISc", _SEARCH, str(directory), *(mark.hex() for mark in marks)]
    return set(subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines())
