"""`dfs-core local`: run a cluster of several node processes on this machine."""

from __future__ import annotations

import os
from pathlib import Path

import click
from click.core import ParameterSource

from dfs_core.cli.data_dir_access import enter_local_cluster
from dfs_core.cli.options import CAPACITY, NODE, PATH, PLACE, WholeNumber, json_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import run_async
from dfs_core.cli.terminal import out, say
from dfs_core.errors import InvalidInput, NodeFailed
from dfs_core.local import NODES_DEFAULT, LocalCluster, LocalNode, NodeWish
from dfs_core.local.cluster import SHEET_NAME
from dfs_core.local.state import PORT_MAX, PORT_MIN
from dfs_core.paths import Route, default_node, default_route
from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import command_line, shell_word, short_id, suggest

root_option = click.option(
    "--root", metavar="DIR", type=PATH, help="Directory of the local cluster. Default: a directory in DFS_HOME."
)


@click.group()
def local() -> None:
    """Run a cluster of several nodes on this machine, to try out dfs. The dashboard uses the same cluster.

    The nodes are ordinary node processes and keep running after the command exits. Commands without --control or
    --data-dir use the first of them that responds, unless this machine has created or joined a cluster ('dfs-core
    init', 'dfs-core join').
    """


@local.command()
@click.option(
    "--nodes",
    type=WholeNumber(1, 50),
    default=NODES_DEFAULT,
    help=f"Minimum number of running nodes. Default: the size of the cluster, or {NODES_DEFAULT} for a new one.",
)
@click.option(
    "--base-port",
    type=WholeNumber(1024, 65000),
    help="Port of the first node. Default: the nodes use 3000, 7000, 5000, 5001 and so on.",
)
@root_option
@json_option
def up(nodes: int, base_port: int | None, root: Path | None, as_json: bool) -> int:
    """Start the cluster: create missing nodes and start stopped ones.

    If a port is in use, the node gets the next free one.
    """

    is_given = click.get_current_context().get_parameter_source("nodes") is not ParameterSource.DEFAULT
    cluster = LocalCluster(root)
    enter_local_cluster(cluster)
    fresh = not cluster.nodes()
    try:
        run_async(
            cluster.up(nodes if is_given else None, lambda name, step: say(f"{name}: {step}"), base_port=base_port)
        )
    except KeyboardInterrupt:
        running = [node.name for node in cluster.nodes() if node.pid is not None]
        if running:
            root_flag = f" --root {shell_word(str(root))}" if root else ""
            say(f"these nodes keep running: {some_names(running)}; 'dfs-core local down{root_flag}' stops them")
        raise
    _show(cluster, cluster.nodes(), as_json)
    if fresh and not as_json:
        say(f"the recovery sheet is in {cluster.root / SHEET_NAME}")
    _say_how_to_practise(cluster)
    return 0


def _say_how_to_practise(cluster: LocalCluster) -> None:
    """Print the command that directs a shell to `cluster`, if this machine has another one that comes first."""
    data_dirs = [Path(node.data_dir) for node in cluster.nodes()]
    route = default_route()
    if route is Route.LOCAL or default_node() in data_dirs:
        return
    used = "the cluster that this machine has joined" if route is Route.OPERATOR else "this machine's own node"
    export = f"export DFS_DATA_DIR={shell_word(str(data_dirs[0]))}"
    if os.environ.get("DFS_CONNECT"):  # it would come first
        export += " DFS_CONNECT="
    say(f"other commands use {used}; to practise in this shell, run: {export}")


@local.command()
@click.option("--name", default="", help="Name of the node. Default: the next number (n4).")
@click.option("--folder", metavar="DIR", type=PLACE, default="", help="Data directory. Default: below --root.")
@click.option("--port", type=WholeNumber(PORT_MIN, PORT_MAX), help="Port of the node. Default: the next free one.")
@click.option(
    "--capacity",
    type=CAPACITY,
    help=("Disk space that the node offers, like 500G. Default: 90% of the free space, but at least 80 MiB stay free."),
)
@click.option(
    "--join",
    "line",
    metavar="INVITATION",
    help=("Join with this invitation to the local cluster ('-' reads it from standard input)."),
)
@root_option
@json_option
def add(
    name: str, folder: str, port: int | None, capacity: int | None, line: str | None, root: Path | None, as_json: bool
) -> int:
    """Add a node to the local cluster and start it.

    Nothing is changed if the port is in use, the directory is not empty, or the name is taken.
    """
    from dfs_core.cli.commands.node import read_invitation

    cluster = LocalCluster(root)
    invitation = read_invitation() if line == "-" else line or ""
    if line is not None and not invitation:
        raise InvalidInput("no invitation was given; print one with 'dfs-core invite' on a node of the cluster")
    enter_local_cluster(cluster)
    request = NodeWish(name, folder, port or 0, capacity or 0, invitation)
    added = run_async(cluster.add(lambda node, step: say(f"{node}: {step}"), request))
    if as_json:
        out_json(added)
    else:
        out(f"{added.name} runs at {added.listen}; its data is in {added.data_dir}")
    return 0


@local.command()
@root_option
def down(root: Path | None) -> int:
    """Stop every node. Their data is kept; 'dfs-core local up' starts them again."""
    run_async(LocalCluster(root).down(lambda name, step: say(f"{name}: {step}")))
    return 0


@local.command()
@click.argument("name", type=NODE)
@root_option
def kill(name: str, root: Path | None) -> int:
    """Kill the node NAME, as a crash would, to watch the cluster repair itself. Its data is kept."""
    cluster = LocalCluster(root)
    if cluster.node(name).pid is None:
        raise NodeFailed(name, "it is not running")
    run_async(cluster.kill(name))
    out(
        f"killed {name}; "
        + suggest(command_line(["local", "up", *(("--root", str(root)) if root else ())]), "starts it again")
    )
    return 0


@local.command()
@root_option
@json_option
def status(root: Path | None, as_json: bool) -> int:
    """Show the nodes of the local cluster and whether they are running."""
    cluster = LocalCluster(root)
    _show(cluster, run_async(cluster.checked_nodes()), as_json)
    return 0


def _show(cluster: LocalCluster, nodes: list[LocalNode], as_json: bool) -> None:
    if as_json:
        out_json(*nodes)
    elif nodes:
        out_table(("NAME", "STATE", "LISTEN", "NODE", "PID", "DATA"), [_row(node) for node in nodes])
        for node in nodes:
            if node.rejection:
                say(f"{node.name}: {node.rejection}")
    else:
        out(f"no cluster in {cluster.root}; create one with 'dfs-core local up'")


def _row(node: LocalNode) -> tuple[str, ...]:
    state = "removed" if node.is_removed else "rejected" if node.rejection else node.state
    return (
        node.name,
        "locked" if node.locked else state,
        node.listen,
        short_id(node.node_id),
        str(node.pid or ""),
        node.data_dir,
    )
