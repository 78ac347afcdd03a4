"""The clusters that the dashboard can list without being told: that of this machine's node, and that of an operator.

The splash screen needs this module, so everything else is imported late.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs_core.client import NodeStatus
    from dfs_tui.cluster.source import Clock, ClusterSource

LOCAL = "local"  # label of the cluster of `dfs-core local`
OWN_NODE_LABEL = "this machine"  # label of the cluster of the node that 'dfs-core init' or 'join' created here
JOINED_LABEL = "joined cluster"  # label of the cluster that this machine has joined as an operator


@dataclass(frozen=True)
class Cluster:
    """A cluster that the dashboard can show. Nothing is connected or started until `make` is called.

    `location` is the cluster's network address or path, in the form that `cluster.connect.dial` takes. It is None if
    `label` is also the location.
    """

    label: str
    make: Callable[[Clock], ClusterSource]
    location: str | None = None


def own_cluster(data_dir: Path) -> Cluster:
    from dfs_tui.cluster.connect import attached

    make = partial(attached, data_dir=str(data_dir), label=OWN_NODE_LABEL)
    return Cluster(OWN_NODE_LABEL, make, str(data_dir))


def joined_cluster(operator_folder: str) -> Cluster:
    """Return the cluster of this machine's operator certificate. Raises ConfigError if no node's address is known."""
    from dfs_core.client import ConfigError
    from dfs_core.client.connections.operator_connection import Operator
    from dfs_core.paths import expand_path, operator_dir
    from dfs_tui.cluster.connect import connected

    operator = Operator.load(expand_path(operator_folder) if operator_folder else operator_dir())
    if not (addresses := ",".join(operator.candidates("", others=True))):
        raise ConfigError("this machine is an operator, but knows no node's address: add --connect HOST:PORT")
    make = partial(connected, address=addresses, operator_folder=operator_folder, label=JOINED_LABEL)
    return Cluster(JOINED_LABEL, make, addresses)


def usual_cluster(operator_folder: str) -> Cluster:
    """Return the cluster to show if the user names none. Raises DfsError if this machine's records cannot be read."""
    from dfs_core.paths import Route, default_route, local_root
    from dfs_tui.cluster.connect import local

    if (own := own_directory()) is not None:
        return own_cluster(own)
    if default_route() is Route.OPERATOR:
        return joined_cluster(operator_folder)
    local_root()  # raises DfsError, with the reason, if the local cluster has no directory to live in
    return Cluster(LOCAL, local, "")


def own_directory() -> Path | None:
    """Return the directory of an unfinished setup, or else that of the node which commands use by default."""
    from dfs_core.local.begun_setup import begun_directory
    from dfs_core.paths import default_node

    return begun_directory() or default_node()


def title_of(label: str, status: NodeStatus | None) -> str:
    """Return the name to show for a cluster. Commands and settings use its `label`."""
    from dfs_core.client.texts.practice_cluster import is_practice_cluster

    is_practice = label == LOCAL and status is not None and is_practice_cluster(status)
    return f"{label} (practice)" if is_practice else label
