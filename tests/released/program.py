"""The released program, taken from the repository's own history and run with the packages of this environment."""

import contextlib
import io
import os
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path

from tests.support.fork_server import forked

COMMIT = "c49915cb2f4a93cd9a064b662b6861593df71c37"  # version 0.1.0
SECOND_COMMIT = "5a0fa7bd1faa2222746211b0ead223d229ca1386"  # version 0.2.0
FOURTH_COMMIT = "16a8d6f9bd6d25b3a87b4c0e6340fd757d1e67cb"  # version 0.4.0
EIGHTH_COMMIT = "382be9bc8f77b14ead715632edf971796ec4eed8"  # version 0.8.0
LAST_COMMIT = EIGHTH_COMMIT
ROOT = Path(__file__).parents[2]


def program(commit: str = COMMIT) -> Path:
    """The folder with the released packages: as PYTHONPATH it runs the released program.

    It stays for the next test run, with the compiled modules. AssertionError: the repository's history is not here.
    """
    folder = ROOT / ".pytest_cache" / "released" / commit
    if folder.exists():
        return folder
    packed = subprocess.run(
        ["git", "-c", f"safe.directory={ROOT}", "archive", "--format=tar", commit, "dfs_core", "dfs_tui"],
        cwd=ROOT,
        capture_output=True,
        check=False,
    )
    assert packed.returncode == 0, (
        f"commit {commit[:7]} is needed, with which today's program has to work: run this in a full clone"
        f" ('git fetch --unshallow' makes one of a shallow clone); git said: {packed.stderr.decode().strip()}"
    )
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(dir=folder.parent) as parts,
        tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive,
    ):
        extract(archive, f"{parts}/whole")
        with contextlib.suppress(OSError):  # another worker was quicker
            Path(parts, "whole").rename(folder)
    return folder


def extract(archive: tarfile.TarFile, folder: Path | str, members: list[tarfile.TarInfo] | None = None) -> None:
    """Unpack an archive of this project. Python 3.11.2, which Debian 12 has, does not know the argument `filter`."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder, members)


def run(module: str, folder: Path, *arguments: str) -> str:
    """Run a module of this folder as it runs with the released program, unpacked in `folder`; what it printed."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("DFS_")}
    path = os.pathsep.join((str(folder), str(ROOT)))
    with forked():
        return subprocess.run(
            [sys.executable, "-m", module, *arguments],
            check=True,
            cwd=folder,  # which Python looks in first
            env={**kept, "PYTHONPATH": path, "DFS_MDNS": "off"},
            stdout=subprocess.PIPE,
            text=True,
        ).stdout


def run_here_or_there(module: str, make: Callable[[], str], commit: str = COMMIT) -> None:
    """The main program of a module that lists what the released program has: prints what `make` returns with that."""
    if "--here" in sys.argv:
        print(make(), end="")
        return
    print(run(module, program(commit), "--here"), end="")
