"""Decide who may use the system node, the node that `service install --system` runs for the whole machine.

Root and the node's own account use the control socket in the data directory. Members of the group dfs cannot enter
that directory, so the node also listens on a shared socket in its service's runtime directory. Anybody can open that
socket, and the node checks each peer against the group database. File permissions could not do this, because a process
keeps the groups that it had at login. All functions do blocking I/O.
"""

from __future__ import annotations

import os
import pwd
import sys
from contextlib import suppress
from pathlib import Path

from dfs_core.errors import ConfigError
from dfs_core.machine.node_record import (
    DEFAULT_SERVICE,
    RecordedNode,
    read_record,
    record_of_service,
    system_path,
    system_record_path,
)
from dfs_core.util.format import shell_word

_HAS_MEMBERS = sys.platform == "linux"  # launchd creates no runtime directory for the shared socket


def system_node() -> RecordedNode | None:
    """Return the record of the system node, or None. A damaged record must not affect the users of other nodes."""
    with suppress(ConfigError):
        if record := read_record(system_record_path()):
            return record
    return record_of_service(system=True)


def system_node_in(data_dir: Path) -> RecordedNode | None:
    """Return the record of the system node if `data_dir` is its data directory, or else None."""
    record = system_node()
    return record if record is not None and record.names(data_dir) else None


def shared_socket(record: RecordedNode) -> Path:
    """Return the path of the socket on which the system node listens for members."""
    return system_path("/run") / (record.service or DEFAULT_SERVICE) / "control.sock"


def uid_of(user: str) -> int | None:
    """Return the id of the user with the name or number `user`, or None if no account has that name."""
    with suppress(KeyError):
        return int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
    return None


def is_administrator(record: RecordedNode, uid: int) -> bool:
    """Return whether the user can read the system node's data directory, and so its secrets."""
    return uid in (0, uid_of(record.user))


def may_use(record: RecordedNode, uid: int) -> bool:
    """Return whether the user may use the system node, according to the group database as it is now."""
    import grp

    if is_administrator(record, uid):
        return True
    with suppress(KeyError):
        user = pwd.getpwuid(uid)
        return _HAS_MEMBERS and grp.getgrnam(record.group).gr_gid in os.getgrouplist(user.pw_name, user.pw_gid)
    return False


def refusal(record: RecordedNode, user: str) -> str:
    """Return the message for `user`, who may not use the system node."""
    import grp

    if not _HAS_MEMBERS:
        return "only root may use this machine's node: run the same command with sudo"
    command = f"sudo usermod -aG {record.group} {shell_word(user)}"
    try:
        grp.getgrnam(record.group)
    except KeyError:
        command = f"sudo groupadd --system {record.group} && {command}"
    return f"only root and users in the group {record.group} may use this machine's node; to be added: {command}"
