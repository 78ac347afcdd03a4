"""What a test needs besides Python: other programs, root, or the git history.

A test declares this with `@pytest.mark.needs("rsync")`, or by using a fixture from `place_of`. It then belongs to
`make suite WHAT=integration`. If something is missing, the test is skipped and the summary names it; in CI, the test
fails.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Collection, Mapping, Sequence
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

PROGRAMS = {  # what a test may need: how to get it
    "history": "run the tests in a full clone; 'git fetch --unshallow' completes a shallow one",
    "root": "run the tests as root",
    "git": "apt install git",
    "dpkg-deb": "apt install dpkg",
    "curl": "apt install curl",
    "ip": "apt install iproute2",
    "openssl": "apt install openssl",
    "certtool": "apt install gnutls-bin",
    "systemd-analyze": "apt install systemd",
    "chromium": "apt install chromium",
    "firefox-esr": "apt install firefox-esr",
    "certutil": "apt install libnss3-tools",
    "zsh": "apt install zsh",
    "fish": "apt install fish",
    "rclone": "apt install rclone",
    "rclone-new": "micromamba create -c conda-forge rclone, and link it as rclone-new; it must be 1.66 or newer",
    "litmus": "apt install litmus",
    "cadaver": "apt install cadaver",
    "mount.davfs": "apt install davfs2, and a /dev/fuse",
    "rsync": "apt install rsync",
    "make": "apt install make",
    "gcc": "apt install gcc libc6-dev",
    "vim": "apt install vim",
    "logrotate": "apt install logrotate",
    "restic": "apt install restic",
    "pillow_heif": "pip install pillow-heif",
    "s3fs": "pip install s3fs",  # CI has it in a separate environment, since it needs an older botocore
    "minio": "micromamba create -c conda-forge minio-server minio-client",
    "mc": "micromamba create -c conda-forge minio-server minio-client",
    "garage": "micromamba create -c conda-forge garage",
    "weed": "micromamba create -c conda-forge seaweedfs",
    "fusermount3": "apt install fuse3, and a /dev/fuse",
    "haproxy": "apt install haproxy",
    "keepalived": "apt install keepalived",
    "aws": "pip install awscli",
    "nginx": "apt install nginx-light",
    "caddy": "apt install caddy",
    "traefik": "micromamba create -c conda-forge traefik",
    "msmtp": "apt install msmtp",
    "ntfy": "micromamba create -c conda-forge ntfy",
    "setpriv": "apt install util-linux",
    "O_DIRECT": "Linux; 6.6 or later if the tests run on tmpfs",
    "mkfs.ext4": "apt install e2fsprogs",
    "mount": "permission to mount file systems",
    "sqlite3mc": "use Python 3.11 to 3.14, for which dfs installs apsw-sqlite3mc",
    "tmpfs": "a writable /dev/shm",
    "linux": "they use inotify, /proc, systemd or GNU programs",
}
_COMMON_WORDS = {"history", "make", "root"}  # a fixture or parameter with such a name means something else
MISSING = "missing: "
_SYSTEM = f"{os.defpath}:/usr/sbin:/sbin"  # servers are installed in sbin, which a user's PATH may lack
_FIRST_RELEASE = "c49915cb2f4a93cd9a064b662b6861593df71c37"


@cache
def found(program: str) -> str:
    """Return the path of a program, or an empty string if it is missing or cannot be used here."""
    if program == "sqlite3mc":
        from dfs_core.db import page_encryption  # tests/released imports this module under releases that lack it

        return program if page_encryption.is_supported() else ""
    if program == "tmpfs":
        return program if os.access("/dev/shm", os.W_OK) else ""
    if program == "linux":
        return program if sys.platform == "linux" else ""
    if program == "O_DIRECT":
        return program if _has_direct_io() else ""
    if program == "root":
        return program if os.geteuid() == 0 else ""
    if program == "history":
        return program if shutil.which("git") and _has_history() else ""
    if program == "pillow_heif":
        return program if find_spec(program) else ""
    if program == "s3fs":
        return sys.executable if find_spec("s3fs") else shutil.which("python-with-s3fs") or ""
    if program == "mc":  # beside MinIO, because Midnight Commander has the same name
        return shutil.which(program, path=Path(found("minio")).parent) or "" if found("minio") else ""
    if program in ("fusermount3", "mount.davfs") and not os.access("/dev/fuse", os.R_OK | os.W_OK):
        return ""
    if program == "mount" and not _can_mount():
        return ""
    in_venv = Path(sys.executable).with_name(program)
    return str(in_venv) if in_venv.exists() else shutil.which(program) or shutil.which(program, path=_SYSTEM) or ""


def place_of(program: str) -> Any:
    """Create a fixture that returns the program's path. A test that uses it needs the program."""
    return pytest.fixture(name=program)(lambda: found(program))


def needing(program: str) -> Any:
    """Return the program's name as a parameter of a test, which then needs the program."""
    return pytest.param(program, marks=pytest.mark.needs(program))


def ended_well(command: Sequence[str | Path], environment: Mapping[str, str], folder: Path | None = None) -> str:
    """Run a command, assert that it succeeds, and return its standard output followed by its standard error."""
    words = [str(word) for word in command]
    done = subprocess.run(words, env={**environment}, cwd=folder, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def _can_mount() -> bool:
    with tempfile.TemporaryDirectory() as folder:
        mount = ["mount", "-t", "tmpfs", "tmpfs", folder]
        if shutil.which("mount") is None or subprocess.run(mount, capture_output=True, check=False).returncode:
            return False
        subprocess.run(["umount", folder], check=True)
    return True


def _has_direct_io() -> bool:
    with tempfile.NamedTemporaryFile() as file:
        try:
            os.close(os.open(file.name, os.O_RDONLY | os.O_DIRECT))
        except (AttributeError, OSError):
            return False
    return True


def _has_history() -> bool:
    root = Path(__file__).parents[2]
    command = ["git", "-c", f"safe.directory={root}", "cat-file", "-e", _FIRST_RELEASE]
    return subprocess.run(command, cwd=root, capture_output=True, check=False).returncode == 0


def needs_of(item: pytest.Item) -> set[str]:
    """Return the keys of `PROGRAMS` that a test needs."""
    marked = {name for mark in item.iter_markers("needs") for name in mark.args}
    assert marked <= PROGRAMS.keys(), f"{item.nodeid}: add {marked - PROGRAMS.keys()} to PROGRAMS"
    return marked | (PROGRAMS.keys() & getattr(item, "fixturenames", ())) - _COMMON_WORDS


def require(names: Collection[str]) -> None:
    """Skip the running test if one of `names` is missing. In CI, fail it."""
    if missing := [f"{name} ({PROGRAMS[name]})" for name in sorted(names) if not found(name)]:
        if os.environ.get("CI") and set(names) != {"linux"}:
            pytest.fail(MISSING + ", ".join(missing), pytrace=False)
        pytest.skip(MISSING + ", ".join(missing))
