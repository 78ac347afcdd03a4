"""How the running Python was built. That decides much of the CPU time of dfs, and none of its peers'."""

from __future__ import annotations

import platform
import sys
import sysconfig
from pathlib import Path

WARNING = (
    "**Warning:** this Python was built without --enable-optimizations, which costs dfs 15 to 22 % of CPU time. "
    "Use Debian's or conda-forge's Python, as the packages of dfs do."
)


def _is_debians() -> bool:
    return sys.base_prefix == "/usr" and Path("/etc/debian_version").exists()


def is_optimized() -> bool:
    """Return whether Python was built with profile-guided optimization."""
    if _is_debians():
        return True  # its `sysconfig` describes another build, that of the shared library
    return "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")


def description() -> str:
    """Return a text such as "Python 3.11.2 (Debian's, with profile-guided optimization)"."""
    optimization = f"{'with' if is_optimized() else 'without'} profile-guided optimization"
    if _is_debians():
        build = f"Debian's, {optimization}"
    elif "conda-forge" in sys.version:
        build = f"conda-forge's, {optimization}"
    else:
        build = optimization
    return f"Python {platform.python_version()} ({build})"
