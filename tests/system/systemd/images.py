"""The downloads that test machines are made of: Debian's root file systems, systemd-nspawn, Python wheels, and
the package of an older release.

Each is fetched once and kept in the directory `DFS_SYSTEMD_CACHE`. An entry NAME is complete when NAME.done exists, and
is never changed afterwards.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable
from pathlib import Path

from tests.released.program import LAST_RELEASE, RELEASES, ROOT

CACHE = Path(os.environ.get("DFS_SYSTEMD_CACHE") or "/var/cache/dfs-systemd-tests").absolute()

OLD = "0.8.0"  # the release that machines are upgraded from, all at once
OLD_PACKAGE = LAST_RELEASE  # machines with a shared address are upgraded from it one at a time
GIT = ("git", "-c", f"safe.directory={ROOT}", "-C", ROOT)

DEBIAN_12, DEBIAN_13 = "bookworm", "trixie"
SERVER = "systemd,systemd-sysv,dbus,libpam-systemd,dbus-user-session,openssh-server,sudo,iproute2,procps,python3-venv"
# Without polkitd, which a small server lacks, users cannot let their services outlive a login.
PACKAGES = {DEBIAN_12: SERVER, DEBIAN_13: f"{SERVER},polkitd"}
# These are only downloaded, so that the manual's `apt install` works without a network.
INSTALLABLE = ("keepalived", "minidlna", "fuse3", "davfs2", "restic", "curl", "ca-certificates")


def output_of(*command: str | Path, cwd: Path | None = None) -> str:
    """Run a command on the host and return its output. Raises AssertionError with the output if it fails."""
    done = subprocess.run(command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, f"{command}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


def cached(name: str, fill: Callable[[Path], object]) -> Path:
    """Return the directory `name` of the cache, which `fill` writes the first time."""
    directory, done = CACHE / name, CACHE / f"{name}.done"
    if not done.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with (CACHE / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # another worker may need the same entry
            if not done.exists():
                shutil.rmtree(directory, ignore_errors=True)
                directory.mkdir()
                fill(directory)
                done.touch()
    return directory.resolve()


def debian(suite: str) -> Path:
    """Return the root file system of a small Debian server."""

    def bootstrap(root: Path) -> None:
        # debootstrap mounts /proc in the new root. The namespace removes that mount even if debootstrap is killed.
        output_of("unshare", "--mount", "debootstrap", "--variant=minbase", f"--include={PACKAGES[suite]}", suite, root)
        for package in root.glob("var/cache/apt/archives/*.deb"):
            package.unlink()
        # The host's apt downloads, because only it knows the host's proxies. It must not read the host's sources.
        apt = ["apt-get", "--yes", "--no-install-recommends", "-o", f"Dir::State::status={root}/var/lib/dpkg/status"]
        directories = {"State": "var/lib/apt", "Cache": "var/cache/apt", "Etc::SourceList": "etc/apt/sources.list"}
        directories |= {"Etc::SourceParts": "etc/apt/sources.list.d", "Etc::TrustedParts": "etc/apt/trusted.gpg.d"}
        apt += [f"--option=Dir::{name}={root / path}" for name, path in directories.items()]
        output_of(*apt, "update")
        output_of(*apt, "install", "--download-only", *INSTALLABLE)

    return cached(f"{suite}-{_digest([PACKAGES[suite], *INSTALLABLE])}", bootstrap)


def nspawn() -> list[str]:
    """Return the command for systemd-nspawn. If the host lacks it, unpack it: installing could upgrade its systemd."""
    if installed := shutil.which("systemd-nspawn"):
        return [installed]

    def unpack(tools: Path) -> None:
        output_of("apt-get", "download", "systemd-container", "libsystemd-shared", cwd=tools)
        for package in tools.glob("*.deb"):
            output_of("dpkg-deb", "--extract", package, tools)

    tools = cached("nspawn", unpack)
    libraries = ":".join(map(str, tools.glob("usr/lib/*/systemd")))
    return ["env", f"LD_LIBRARY_PATH={libraries}", str(tools / "usr/bin/systemd-nspawn")]


def wheels(pyproject: str) -> Path:
    """Return a directory with the wheels that pip needs to install a project on Debian 12."""
    project = tomllib.loads(pyproject)
    needs = [*project["build-system"]["requires"], *project["project"]["dependencies"]]
    download = [sys.executable, "-m", "pip", "download", "--only-binary=:all:", "--python-version=3.11"]
    return cached(f"wheels-{_digest(needs)}", lambda directory: output_of(*download, "--dest", directory, *needs))


def old_package() -> Path:
    """Return a directory with the Debian package of the release `OLD_PACKAGE`, as its own tools build it."""

    def build(directory: Path) -> None:
        with tempfile.TemporaryDirectory(dir=CACHE) as source:
            output_of(*GIT, "archive", "--output", f"{source}/source.tar", RELEASES[OLD_PACKAGE])
            output_of("tar", "--extract", "--file", "source.tar", cwd=Path(source))
            options = ("--formats", "deb", "--fast", "--output", directory)
            output_of(sys.executable, "-m", "tools.packages", *options, cwd=Path(source))

    return cached(f"package-{OLD_PACKAGE}", build)


def _digest(packages: list[str]) -> str:
    return hashlib.sha256(" ".join(packages).encode()).hexdigest()[:12]


def fetch_all() -> None:
    """Fill the cache. Call this before pytest starts, because tests do not see the user's proxies and pip settings."""
    for suite in PACKAGES:
        debian(suite)
    nspawn()
    old_package()
    wheels(output_of(*GIT, "show", f"{RELEASES[OLD]}:pyproject.toml"))
    wheels((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
