"""Extract released versions from the git history, and run them with the packages of this environment."""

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

RELEASES = {
    "0.1.0": "c49915cb2f4a93cd9a064b662b6861593df71c37",
    "0.2.0": "5a0fa7bd1faa2222746211b0ead223d229ca1386",
    "0.3.0": "f51fe674e5e7d1ff17ffb678778927778c4bc2b7",
    "0.4.0": "16a8d6f9bd6d25b3a87b4c0e6340fd757d1e67cb",
    "0.5.0": "467d17e9bc9704aecbda4bc969774049f7219a75",
    "0.6.0": "27df36390fa4693801be77ebda96e54cb3f7b066",
    "0.7.0": "a4c9192a2a170577d792c8a46658d50b6a540556",
    "0.8.0": "382be9bc8f77b14ead715632edf971796ec4eed8",
    "0.9.0": "9d13c9bc342611c565228bed40fbf205e24d6635",
    "0.10.0": "56d87145336eafae08218ba64f3063a5a356bc09",
    "0.11.0": "edfadbaca7bbd04767822f598a034a31558f8c2d",
    "0.12.0": "b0cffe4405d08383e0a100e7402f6eca30d2c10c",
    "0.13.0": "bfb703b55f684f4a15350e3ca5a572fa1ed6f6ef",
    "0.14.0": "632d050ae542cbe7342eb48b482b613105176820",
    "0.15.0": "aa971bed71a8696d6bac524a733a84b6f16a0214",
    "0.16.0": "9315d9dd4c27f0e9bcbad1749bb2401577bdf22d",
    "0.17.0": "47cab6ca89dbc0e94fe96dfaee6525fece8af677",
    "0.18.0": "8a8bd47d3511ebb1f8be95361afa4dc066a22bc8",
}
LAST_RELEASE = next(reversed(RELEASES))
ROOT = Path(__file__).parents[2]


def program(release: str) -> Path:
    """Return a directory with the source of `release`. Set PYTHONPATH to it to run that release.

    The directory is cached between test runs, with its bytecode. Raises AssertionError if the clone lacks its commit.
    """
    commit = RELEASES[release]
    folder = ROOT / ".pytest_cache" / "released" / commit
    if folder.exists():
        return folder
    packed = subprocess.run(
        # From 0.16.0 on, the package has a symlink into docs/.
        ["git", "-c", f"safe.directory={ROOT}", "archive", "--format=tar", commit, "dfs_core", "dfs_tui", "docs"],
        cwd=ROOT,
        capture_output=True,
        check=False,
    )
    assert packed.returncode == 0, (
        f"commit {commit[:7]} is needed to test compatibility with {release}: run this in a full clone"
        f" ('git fetch --unshallow' completes a shallow clone); git said: {packed.stderr.decode().strip()}"
    )
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(dir=folder.parent) as parts,
        tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive,
    ):
        extract(archive, f"{parts}/whole")
        with contextlib.suppress(OSError):  # another worker was faster
            Path(parts, "whole").rename(folder)
    return folder


def environment_of(release: str) -> dict[str, str]:
    """Return the variables with which a command runs `release`, although its working directory has today's source."""
    return {"PYTHONPATH": str(program(release)), "PYTHONSAFEPATH": "1"}


def extract(archive: tarfile.TarFile, folder: Path | str, members: list[tarfile.TarInfo] | None = None) -> None:
    """Unpack one of the project's archives. Avoids the `filter` argument, which Debian 12's Python 3.11.2 lacks."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder, members)


def run(module: str, folder: Path, *arguments: str) -> str:
    """Run a test module under the release whose source is in `folder`, and return its standard output."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("DFS_")}
    path = os.pathsep.join((str(folder), str(ROOT)))
    with forked():
        return subprocess.run(
            [sys.executable, "-m", module, *arguments],
            check=True,
            cwd=folder,  # Python searches the working directory first
            env={**kept, "PYTHONPATH": path, "DFS_MDNS": "off"},
            stdout=subprocess.PIPE,
            text=True,
        ).stdout


def run_here_or_there(module: str, make: Callable[[], str], release: str) -> None:
    """Print what `make` returns under `release`, or with `--here` under the running version.

    This is the main function of the modules that record a release. It runs `module` again under that release.
    """
    if "--here" in sys.argv:
        print(make(), end="")
        return
    print(run(module, program(release), "--here"), end="")
