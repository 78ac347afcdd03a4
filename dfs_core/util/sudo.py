"""Find the user who has run this process as root with sudo."""

from __future__ import annotations

import os
import pwd
from contextlib import suppress


def sudo_user() -> pwd.struct_passwd | None:
    """Return the account that has run sudo, or None if this process is not root or root has started it."""
    with suppress(KeyError, ValueError, OverflowError):
        if os.geteuid() == 0 and (uid := int(os.environ["SUDO_UID"])):
            return pwd.getpwuid(uid)
    return None
