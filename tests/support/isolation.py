"""Give a test run its own environment and directories, so that it neither depends on its user's nor touches them."""

import os
import shutil
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from tests.support.memory_folder import MEMORY, scratch_directory

# How to find programs and download packages, and the settings of the test run itself.
_KEPT = ("PATH", "CI", "LD_LIBRARY_PATH", "PYTHONPATH", "PYTHONPYCACHEPREFIX", "DFS_DEB", "DFS_SYSTEMD_CACHE")
_KEPT_PREFIXES = ("PYTEST_XDIST_", "DFS_TEST_", "DFS_QUICK_", "MUTANTS_")
_KEPT_SUFFIXES = ("_SEED", "_SEEDS")


def isolate() -> Path:
    """Replace the environment of this process. Return a new directory for all files of the run, to be removed after."""
    place = Path(tempfile.mkdtemp(prefix="dfs-", dir=scratch_directory()))
    place.chmod(0o711)  # tests that run as root switch to other users
    for name in os.environ.keys() - set(_KEPT):
        if not name.startswith(_KEPT_PREFIXES) and not name.endswith(_KEPT_SUFFIXES):
            del os.environ[name]
    (place / "home").mkdir()
    with suppress(OSError):  # see `needs("tmpfs")`
        (MEMORY / place.name).mkdir(exist_ok=True)
    os.environ.update(
        HOME=str(place / "home"),
        TMPDIR=str(place),
        XDG_STATE_HOME=str(place),  # short: the control sockets of nodes with long paths go there
        DFS_SYSTEM_ROOT=str(place / "system"),  # hides the system node of this machine
        DFS_KEY_MEMORY=str(MEMORY / place.name),
        DFS_MDNS="off",
        AWS_EC2_METADATA_DISABLED="true",
        HYPOTHESIS_STORAGE_DIRECTORY=str(Path(sys.prefix, "hypothesis")),  # its table of characters takes 3 s to build
        LANG="C.UTF-8",
        TERM="xterm",
        TZ="UTC",
    )
    tempfile.tempdir = None  # make tempfile read TMPDIR again
    time.tzset()
    os.umask(0o022)
    return place


def remove(place: Path) -> None:
    """Remove a directory, even if tests have taken permissions away in it."""
    for folder, names, _ in os.walk(place):
        for below in (Path(folder, name) for name in names):
            if not below.is_symlink() and not os.access(below, os.R_OK | os.W_OK | os.X_OK):
                below.chmod(0o700)
    shutil.rmtree(place, ignore_errors=True)
    shutil.rmtree(MEMORY / place.name, ignore_errors=True)
