"""Find the user who has run this process as root with sudo, and adapt advice to that user."""

from __future__ import annotations

import os
import pwd
import re
from contextlib import suppress

# Advice names a command in quotes, or after a colon or &&. The excepted commands belong to a user's own session or to
# another machine, or their advice has its own sudo where that is needed.
_COMMAND = r"(?:(?<=')|(?<=: )|(?<=&& ))(?=dfs-core (?!(?:folder|help|init|join|local|mount|service|unmount)\b)[a-z])"


def sudo_user() -> pwd.struct_passwd | None:
    """Return the account that has run sudo, or None if this process is not root or root has started it."""
    with suppress(KeyError, ValueError, OverflowError):
        if os.geteuid() == 0 and (uid := int(os.environ["SUDO_UID"])):
            return pwd.getpwuid(uid)
    return None


def with_sudo(advice: str) -> str:
    """Put sudo before the commands in `advice` if sudo has started this process as root.

    Without sudo, those commands would be refused, or would use another node.
    """
    is_root = os.geteuid() == 0 or os.environ.get("LOGNAME") == "root"  # it may have become a data directory's owner
    return add_sudo(advice) if is_root and os.environ.get("SUDO_UID", "0") != "0" else advice


def add_sudo(advice: str) -> str:
    """Put sudo before the commands in `advice`, whoever has started this process."""
    return re.sub(_COMMAND, "sudo ", advice)
