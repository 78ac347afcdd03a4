"""What the packages are built from and for: pyproject.toml, the architectures, and the programs of the build."""

from __future__ import annotations

import platform
import shutil
import subprocess
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
LOCK = ROOT / "constraints.txt"

PYTHON = "3.13"
GLIBC_MINOR = 28  # the packages need glibc 2.28, as in Debian 10 and RHEL 8
DEBIAN_PREFIX = "/usr/lib/dfs"
STANDARD_LIBRARY = f"lib/python{PYTHON}"
SITE_PACKAGES = f"{STANDARD_LIBRARY}/site-packages"

_DEVELOPER_EXTRAS = ("test", "dev", "bench")


class BuildError(Exception):
    """A step of the build failed. The message is meant for the person who builds."""


@dataclass(frozen=True)
class Architecture:
    """A processor architecture, with its names in Debian, in the kernel and in conda."""

    debian: str
    machine: str
    conda: str


ARCHITECTURES = (Architecture("amd64", "x86_64", "linux-64"), Architecture("arm64", "aarch64", "linux-aarch64"))


def native_architecture() -> Architecture:
    """Return the architecture of this machine. Raises BuildError if the packages cannot be built on it."""
    for architecture in ARCHITECTURES:
        if (platform.system(), platform.machine()) == ("Linux", architecture.machine):
            return architecture
    raise BuildError("the build needs Linux on amd64 or arm64")


def requirements(*, heic: bool = False) -> list[str]:
    """Return the dependencies of dfs, with those of every extra that the packages contain.

    The wheels for `heic` contain x265, which puts the packages under the GPL.
    """
    omitted = _DEVELOPER_EXTRAS if heic else (*_DEVELOPER_EXTRAS, "heic")
    project = PYPROJECT["project"]
    extras = [needs for name, needs in project["optional-dependencies"].items() if name not in omitted]
    return [*project["dependencies"], *(requirement for needs in extras for requirement in needs)]


def require_program(name: str, source: str) -> None:
    """Raise BuildError unless the program `name` is installed. `source` tells where to get it."""
    if shutil.which(name) is None:
        raise BuildError(f"the build needs the program {name}: install {source}")


def strip_program(architecture: Architecture) -> str:
    """Return the `strip` for binaries of `architecture`. Raises BuildError if it is not installed."""
    if architecture == native_architecture():
        name, package = "strip", "binutils"
    else:
        triplet = f"{architecture.machine}-linux-gnu"
        name, package = f"{triplet}-strip", f"binutils-{triplet.replace('_', '-')}"
    require_program(name, f"the package {package}")
    return name


def run(*command: str | Path) -> str:
    """Run a program in the project's root and return its output. Raises BuildError if it fails."""
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        last_lines = "\n".join((done.stdout + done.stderr).splitlines()[-20:])
        raise BuildError(f"{Path(command[0]).name} failed with exit code {done.returncode}:\n{last_lines}")
    return done.stdout


def write(path: Path, content: str | bytes, mode: int = 0o644) -> None:
    """Create a file and its directories. An existing file is unlinked first, since it may be shared with the cache."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    path.chmod(mode)


def remove(path: Path) -> None:
    """Delete a file or a directory, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
