"""The refusal of both programs on Windows, where pip installs them although they need POSIX. Imports only `sys`."""

import sys


def refuse(program: str) -> None:
    """Print where a user of Windows can go instead, and exit with code 1."""
    sys.exit(f"{program}: dfs does not run on Windows; see 'Windows and Mac laptops' in docs/laptops.md")
