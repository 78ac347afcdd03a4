"""Give a downloaded file those attributes of the file that it replaces which the cluster does not store.

These are the owner, the group, the extended attributes and the ACL. An attribute that this user may not set is skipped.
"""

from __future__ import annotations

import contextlib
import os
import stat
import sys
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk

_ACL = "system.posix_acl_access"
_OF_CONTENT = ("security.capability", "security.ima", "security.evm")  # they vouch for the old content
_COPYFILE_ACL, _COPYFILE_XATTR = 1, 4


def keep_local_attributes(old: Path, new: Path, *, of_any_owner: bool) -> None:
    """Give `new` the local attributes of `old`, if both are regular files. Does blocking I/O.

    Without `of_any_owner`, nothing is taken from a file of another user, who may have put it there to get the content.
    """
    with contextlib.suppress(OSError):
        before, now = disk.lstat(old), disk.lstat(new)
        if not (stat.S_ISREG(before.st_mode) and stat.S_ISREG(now.st_mode)):
            return
        if not of_any_owner and before.st_uid != os.geteuid():
            return
        with disk.reader(new) as target:
            if (before.st_uid, before.st_gid) != (now.st_uid, now.st_gid):
                with contextlib.suppress(OSError):
                    os.fchown(target.fileno(), -1, before.st_gid)
                    os.fchown(target.fileno(), before.st_uid, -1)
            with disk.reader(old) as source:
                _copy_extended(source.fileno(), target.fileno(), stat.S_IMODE(now.st_mode))


def _copy_extended(source: int, target: int, permissions: int) -> None:
    if sys.platform == "darwin":
        import ctypes  # Python has no functions for extended attributes there

        ctypes.CDLL(None).fcopyfile(source, target, None, _COPYFILE_ACL | _COPYFILE_XATTR)
    elif sys.platform == "linux":
        names = [name for name in os.listxattr(source) if name not in _OF_CONTENT]
        if _ACL not in names:
            with contextlib.suppress(OSError):  # the directory's default ACL may have given it one
                os.removexattr(target, _ACL)
        if not names:
            return
        os.fchmod(target, permissions | stat.S_IWUSR)  # only a writable file takes attributes
        for name in sorted(names, key=lambda one: one == _ACL):
            with contextlib.suppress(OSError):
                os.setxattr(target, name, os.getxattr(source, name))
        os.fchmod(target, permissions)  # setting an ACL changes them
