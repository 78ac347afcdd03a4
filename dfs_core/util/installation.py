"""How this copy of dfs was installed, and therefore how a library is added to it.

A plain 'pip install' would fail under pipx and uv, whose environments have no pip, or reach another Python. The advice
never names dfs as the thing to install, because dfs is not published and a registry may have another project of that
name.
"""

from __future__ import annotations

import contextlib
import shlex
import sys
from pathlib import Path

BUNDLED_PYTHON = "dfs-python"  # the name of the interpreter in the Debian package, the archive and the container


def how_to_install(requirement: str, *, from_wheel: bool = False) -> str:
    """Return the advice, usually a shell command, that installs a library such as "obstore>=0.11" for this dfs.

    With `from_wheel`, the command replaces a build of the library that is already installed.
    """
    if Path(sys.executable).name == BUNDLED_PYTHON:
        return "install the package or archive of dfs again, which contains it"
    prefix = Path(sys.prefix)
    options = ["--force-reinstall", "--only-binary", ":all:"] if from_wheel else []
    if (prefix / "pipx_metadata.json").exists():
        # pipx restores an injected library when it reinstalls the environment.
        command = (
            ["pipx", "runpip", prefix.name, "install"] if from_wheel else ["pipx", "inject", "--force", prefix.name]
        )
    elif _made_by_uv(prefix):
        command = ["uv", "pip", "install", "--python", sys.executable]
    else:
        command = [sys.executable, "-m", "pip", "install"]
    return shlex.join([*command, *options, requirement])


def _made_by_uv(prefix: Path) -> bool:
    with contextlib.suppress(OSError):
        return any(line.startswith(b"uv =") for line in (prefix / "pyvenv.cfg").read_bytes().splitlines())
    return False
