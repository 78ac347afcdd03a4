"""Choose the data directory for commands that work on its files instead of connecting to the node."""

from __future__ import annotations

import os
import pwd
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.cli.terminal import say
from dfs_core.errors import ConfigError, NotAllowed
from dfs_core.machine.system_node import is_administrator, system_node_in
from dfs_core.paths import MARKER_NAME, default_node, home, missing_node, node_data_dir, recorded_node
from dfs_core.util.format import shell_word

if TYPE_CHECKING:
    from dfs_core.local import LocalCluster


def new_data_dir(given: Path | None) -> Path:
    """Return the directory in which `init` or `join` creates a node. `given` is the value of --data-dir.

    Raises ConfigError if the default is a recorded node that is missing: a new node would hide below the mount point.
    Also raises it beside a system node, which the new node would hide from this user, unless `DFS_HOME` is set.
    """
    if given is not None or os.environ.get("DFS_DATA_DIR"):
        return (given or node_data_dir()).absolute()
    directory = node_data_dir()
    if directory != home() / "node":
        check_present(directory)
    if (system := default_node()) is not None and system != directory:
        if not os.environ.get("DFS_HOME"):
            own = shell_word(str(directory))
            raise ConfigError(f"{_about_system_node(system)}. For a node of your own, add --data-dir {own}")
        say(f"this machine already has a system node, in {system}; your commands will use the new node instead")
    return directory


def _about_system_node(directory: Path) -> str:
    return missing_node(directory) or (
        f"this machine already has a system node, in {directory}; nothing was changed. 'dfs-core status' shows it"
    )


def enter_data_dir(given: Path | None) -> Path:
    """Return the data directory that a command is about to change, and continue as its owner if this is root.

    Files that root created there would be unusable for the node. `given` is the value of --data-dir. Raises NotAllowed
    if the directory is the system node's and this user cannot enter it, and ConfigError if the default node is missing.
    """
    directory = (given or default_node() or node_data_dir()).absolute()
    system = system_node_in(directory)
    if system is not None and not is_administrator(system, os.geteuid()):
        raise NotAllowed(f"{directory} belongs to the system node: run the same command with sudo")
    if given is None and not os.environ.get("DFS_DATA_DIR") and (system or recorded_node(system=False)):
        check_present(directory)
    _become_owner(directory / MARKER_NAME, *([directory] if system else []))
    return directory


def enter_local_cluster(cluster: LocalCluster) -> None:
    """Continue as the owner of the cluster's nodes if this is root. Call this before a command starts any of them.

    A node continues as the owner of its data directory, and then accepts only that user on its control socket.
    """
    _become_owner(*(Path(node.data_dir, MARKER_NAME) for node in cluster.nodes()))


def check_present(directory: Path) -> None:
    """Raise ConfigError if a record names `directory`, but the node is not there."""
    if problem := missing_node(directory):
        raise ConfigError(f"{problem}. To create a new node there, give the directory with --data-dir")


def _become_owner(*candidates: Path) -> None:
    """If this is root, permanently change its user to the owner of the first of `candidates` that exists."""
    if os.geteuid() != 0:
        return
    found = next((path.stat() for path in candidates if path.exists()), None)
    if found is None or found.st_uid == 0:
        return
    group, groups = found.st_gid, []
    with suppress(KeyError):
        owner = pwd.getpwuid(found.st_uid)
        group, groups = owner.pw_gid, os.getgrouplist(owner.pw_name, owner.pw_gid)
    try:
        os.setgroups(groups)
    except PermissionError:  # root without capabilities, as in a sandbox; NFS may show its own files as another user's
        return
    os.environ.pop("HOME", None)  # root's queue and state are no longer accessible
    os.setgid(group)
    os.setuid(found.st_uid)
