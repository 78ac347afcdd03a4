"""The command line and environment of a Python child process that runs a part of dfs.

`python -m` searches the working directory first, so a user's `queue.py` or `random.py` would run in place of the
standard library's module. Every child is therefore started with `python_command` and `python_environment`: it never
imports from its working directory, and it runs the same copy of dfs as this process.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from pathlib import Path

_SOURCE = Path(__file__).parents[2]  # the directory that contains the package `dfs_core`
# If this is false, dfs runs from a source checkout or a similar place, which a child may find only through PYTHONPATH.
_IS_INSTALLED = _SOURCE.name in ("site-packages", "dist-packages")


def python_command(module: str, *arguments: str) -> list[str]:
    """Return the command line that runs `module` with `arguments`, using this process's interpreter.

    An installed dfs that ignores Python's environment variables (-I in the packages, -E under pipx) passes that on.
    """
    if _IS_INSTALLED and sys.flags.isolated:
        options = "-I"
    else:
        options = "-P" + "E" * (_IS_INSTALLED and sys.flags.ignore_environment) + "s" * sys.flags.no_user_site
    return [sys.executable, options, "-m", module, *arguments]


def python_environment(variables: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Return a copy of the environment `variables`, prepared for a process that `python_command` starts.

    Relative entries of PYTHONPATH are dropped, because they refer to the working directory. That includes the empty
    entry that `export PYTHONPATH=$PYTHONPATH:/some/where` leaves.
    """
    given = variables.get("PYTHONPATH", "").split(os.pathsep)
    entries = [entry for entry in given if Path(entry).is_absolute()]
    if not _IS_INSTALLED:
        entries.insert(0, str(_SOURCE))
    return {**variables, "PYTHONPATH": os.pathsep.join(dict.fromkeys(entries))}
