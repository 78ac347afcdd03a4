"""Make a browser trust the drive's authority, as its user would."""

import subprocess
from pathlib import Path

from tests.support.programs import found

CHROMIUM_DATABASE = ".pki/nssdb"  # in the home directory; Firefox has its own in its profile


def trust(authority: Path, database: Path) -> None:
    """Create the certificate database `database`, with the certificate in the file `authority`."""
    database.mkdir(parents=True)
    for action in (("-N", "--empty-password"), ("-A", "-n", "dfs", "-t", "C,,", "-i", authority)):
        subprocess.run([found("certutil"), "-d", f"sql:{database}", *action], check=True)
