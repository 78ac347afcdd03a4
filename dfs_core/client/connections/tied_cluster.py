"""Find a cluster of this machine by its id, without connecting.

A synced folder, a queued upload and a mount at login are *tied* to the cluster for which they were made. They must stay
with it when another cluster becomes the default, as the joined one does on a machine that has a practice cluster. All
functions do blocking I/O.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import DfsError
from dfs_core.machine.directory_state import MARKER_NAME
from dfs_core.machine.system_node import is_administrator, system_node_in
from dfs_core.paths import Route, default_node, default_route, local_data_dirs, local_root, operator_dir, routes


def route_to(cluster: str) -> Route:
    """Return the route to the cluster with this id. Raises ConfigError like `default_route`.

    If the id is empty, or this machine has no such cluster, the result is the default route. The caller must therefore
    compare the ids once it is connected.
    """
    if cluster:
        for route in routes():
            if cluster_at(route) == cluster:
                return route
    return default_route()


def cluster_at(route: Route) -> str:
    """Return the id of the cluster at the end of `route`, or "" if it cannot be read."""
    with suppress(DfsError):
        if route is Route.LOCAL:
            return next(filter(None, map(cluster_in, local_data_dirs(local_root()))), "")
        if directory := operator_dir() if route is Route.OPERATOR else default_node():
            return cluster_in(directory)
    return ""


def cluster_in(directory: Path) -> str:
    """Return the id of the cluster of a node's or an operator's directory, or "" if it cannot be read."""
    from dfs_core.encoding.marker_format import Marker  # most commands are not tied to a cluster

    with suppress(DfsError, OSError):
        if (system := system_node_in(directory)) and not is_administrator(system, os.getuid()):
            return system.cluster
        path = directory / MARKER_NAME
        return str(Marker.decode(read_whole(path), path).cluster)
    return ""
