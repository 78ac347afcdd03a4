"""`dfs-core init`, `join`, `node` and `downgrade`: this machine's own node."""

from __future__ import annotations

import json
import os
import sys
from contextlib import closing, suppress
from pathlib import Path

import click

from dfs_core.cli.options import CAPACITY, DURATION, PATH, json_option
from dfs_core.cli.terminal import confirmed, out, say
from dfs_core.errors import ConfigError, Expelled, InvalidInput
from dfs_core.paths import node_data_dir, operator_dir
from dfs_core.util.format import format_size, shell_word, short_id

_WHAT_IT_MEANS = (
    "Print this sheet or write it down, and keep it away from these machines. Everything in the cluster is encrypted:",
    "if all full nodes and this sheet are lost, the files can never be read again. Whoever has the sheet can read",
    "everything. When it is in a safe place, run: dfs-core recovery confirm",
)

data_dir_option = click.option(
    "--data-dir",
    metavar="DIR",
    type=PATH,
    help="Data folder of the node. Default: DFS_DATA_DIR, else below DFS_HOME.",
)
listen_option = click.option(
    "--listen", metavar="HOST:PORT", help="Address for other nodes. Default: 0.0.0.0:7420. Port 0: a free one."
)
name_option = click.option("--name", help="Name of this machine in the cluster. Default: its host name.")
zone_option = click.option("--zone", default="", envvar="DFS_ZONE", help="Failure zone: a room, a house, a provider.")
capacity_option = click.option(
    "--capacity",
    type=CAPACITY,
    envvar="DFS_CAPACITY",
    help=("Space that the node offers, like 500G; 0: it stores no chunks. Default: nine tenths of the free space."),
)
chunks_option = click.option(
    "--chunks",
    metavar="ADDRESS",
    help="Keep the chunks in object storage: s3://BUCKET/PREFIX, az://CONTAINER/PREFIX?account=NAME or file:///FOLDER."
    " Needs --capacity.",
)
away_option = click.option(
    "--away",
    metavar="DURATION",
    type=DURATION,
    default=0.0,
    help="This machine comes and goes: it is not missed while it is away for less than this, like 3d.",
)
start_option = click.option("--start", is_flag=True, help="Then run the node, as 'dfs-core node' does.")


@click.command()
@data_dir_option
@name_option
@listen_option
@zone_option
@capacity_option
@chunks_option
@click.option(
    "--out-after", type=DURATION, help=("How long a node is down before its copies are made elsewhere. Default: 10m.")
)
@start_option
@json_option
def init(
    data_dir: Path | None,
    name: str | None,
    listen: str | None,
    zone: str,
    capacity: int | None,
    chunks: str | None,
    out_after: float | None,
    start: bool,
    as_json: bool,
) -> int:
    """Create a new cluster with this machine as its first node, and print its recovery sheet.

    Existing data is never overwritten. Then run the node with 'dfs-core node' (or --start, at once), and invite the
    next machine with 'dfs-core invite'.
    """
    from dfs_core.server.cluster_init import init as found

    folder = _folder(data_dir)
    unusable = _why_not_listening(folder, listen)
    if unusable is not None and start:
        raise unusable
    settings = {} if out_after is None else {"out_ms": int(out_after * 1000)}
    capacity = _offered(folder, capacity, chunks)
    founded = found(folder, listen=listen, zone=zone, capacity=capacity, chunks=chunks, settings=settings, name=name)
    if as_json:
        _out_fields(founded, "node_id", "cluster_id", "data_dir", "recovery_sheet")
        return _run(data_dir) if start else 0
    out(founded.recovery_sheet)
    out("")
    for line in _WHAT_IT_MEANS:
        out(line)
    if start:
        say(f"node {short_id(founded.node_id)} was created in {founded.data_dir} and starts")
        return _run(data_dir)
    say(
        f"node {short_id(founded.node_id)} was created in {founded.data_dir} and offers {format_size(founded.capacity)}"
    )
    say(how_to_start(data_dir))
    say("if you have only two machines, then run 'dfs-core settings copies 2': otherwise a third copy stays missing")
    if unusable is not None:
        say(f"it cannot start yet: {unusable}")
    _print_how_to_select(data_dir)
    return 0


@click.command()
@click.argument("invitation")
@data_dir_option
@name_option
@listen_option
@zone_option
@capacity_option
@chunks_option
@away_option
@start_option
@json_option
def join(
    invitation: str,
    data_dir: Path | None,
    name: str | None,
    listen: str | None,
    zone: str,
    capacity: int | None,
    chunks: str | None,
    away: float,
    start: bool,
    as_json: bool,
) -> int:
    """Make this machine a node of the cluster that INVITATION comes from ('-': read it from standard input).

    The inviting node must be running. Then run this one with 'dfs-core node' (or --start, at once). An operator's
    invitation creates a folder (--data-dir, else DFS_OPERATOR_DIR, else 'operator' below DFS_HOME) that --connect uses
    to reach the cluster.
    """
    from dfs_core.crypto.invitation import Invitation
    from dfs_core.server.cluster_join import join as redeem

    line = typed_invitation() if invitation == "-" else invitation
    if not line.strip():
        raise InvalidInput(
            "standard input contains no invitation; print one with 'dfs-core invite' on a node of the cluster"
        )
    operator = Invitation.parse(line).role == "operator"
    if operator and (start or away):
        raise InvalidInput(f"an operator has no node: leave out {'--start' if start else '--away'}")
    folder = operator_dir() if operator and data_dir is None else _folder(data_dir)
    if not operator:
        capacity = _offered(folder, capacity, chunks)
    joined = redeem(
        line.strip(), folder, listen=listen, zone=zone, capacity=capacity, chunks=chunks, name=name, away_s=away
    )
    if away and not joined.away_s:
        say("--away was ignored by an older dfs: upgrade all nodes, then use 'dfs-core layout set NODE --away …'")
    if as_json:
        _out_fields(joined, "node_id", "cluster_id", "role", "data_dir")
        return _run(data_dir) if start else 0
    if operator:
        out(f"this machine can now control cluster {joined.cluster_id}, as operator {short_id(joined.node_id)}")
        named = f" --operator-dir {data_dir}" if data_dir else ""
        say(f"try it: dfs-core status --connect HOST:PORT{named}")
        return 0
    out(f"joined cluster {joined.cluster_id} as {joined.role} node {short_id(joined.node_id)}")
    if start:
        return _run(data_dir)
    say(how_to_start(data_dir))
    _print_how_to_select(data_dir)
    return 0


@click.command()
@data_dir_option
@listen_option
@click.option(
    "--advertise", metavar="HOST:PORT", multiple=True, help=("Address that other nodes dial, if it is not --listen.")
)
@click.option("--map-port", is_flag=True, help="Have the home's router forward the port (UPnP), so that others get in.")
@click.option("--bootstrap", metavar="HOST:PORT", multiple=True, help="A node of the cluster to dial first.")
@click.option(
    "--metrics",
    metavar="HOST:PORT",
    help=("HOST:PORT for Prometheus. A port alone: this machine only."),
)
@click.option("--launchd", is_flag=True, hidden=True, help="End with 0 if it must not be started again.")
def node(
    data_dir: Path | None,
    listen: str | None,
    advertise: tuple[str, ...],
    map_port: bool,
    bootstrap: tuple[str, ...],
    metrics: str | None,
    launchd: bool,
) -> int:
    """Run this machine's node until Ctrl-C or SIGTERM.

    When it is ready, it prints one line of JSON to standard output: event, node_id, listen, control, pid.
    Everything else goes to standard error.

    A node that was removed, or whose folder was copied or restored from a backup, is refused by the others
    permanently: it reports this, keeps its data and exits with code 15. Service managers should not restart it then
    ('dfs-core service' takes care of this).
    """
    try:
        router = "on" if map_port else None
        return _run(data_dir, listen=listen, advertise=advertise, map_port=router, bootstrap=bootstrap, metrics=metrics)
    except Expelled as error:
        if not launchd:
            raise
        say(str(error))
        return 0


@click.command("downgrade")
@data_dir_option
def downgrade_command(data_dir: Path | None) -> int:
    """Prepare a stopped node's data folder for an older release of dfs.

    Newer releases store small chunks together, which older ones cannot read and therefore refuse. This writes each of
    them as a file again, which takes some minutes for a million. Then install the older release and start the node.
    """
    from dfs_core.model.layout import SERVES_OBJECTS
    from dfs_core.store.downgrade import downgrade

    place = _folder(data_dir)
    level = _level_of(place)
    if level > SERVES_OBJECTS:
        raise InvalidInput(
            f"dfs 0.2.0 and 0.1.0 cannot use {place}: the cluster has used what they do not know. Nothing was changed."
            " 'Going back' in upgrading.md of the documentation says which releases can still be used"
        )
    out(f"{downgrade(place):,} chunks are files again: {place} can be used by dfs 0.2.0{'' if level else ' and 0.1.0'}")
    return 0


def _level_of(folder: Path) -> int:
    """The cluster's level as this node's catalog has it, which older releases may refuse; 0 without a catalog."""
    from dfs_core.catalog.query import CatalogReader
    from dfs_core.server.db_repair import CATALOG_NAME

    if not (folder / CATALOG_NAME).exists():
        return 0
    with closing(CatalogReader(folder / CATALOG_NAME)) as catalog:
        return catalog.level()


def typed_invitation() -> str:
    """The invitation on standard input: up to the line that completes it, an empty one, or the end."""
    from dfs_core.crypto.invitation import PREFIX, Invitation

    text = ""
    for line in sys.stdin:
        text += line.strip()
        with suppress(InvalidInput):
            Invitation.parse(text)
            break
        if not line.strip() or not text.lower().startswith(PREFIX):
            break
        if sys.stdin.isatty():
            say("this is only a part of an invitation: paste the rest, or press enter if there is none")
    return text


def _run(data_dir: Path | None, **overrides: object) -> int:
    from dfs_core.cli.commands.queue import resume
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.process import run_node
    from dfs_core.util.startup import all_imported

    all_imported()
    try:
        resume()  # what was queued here before this machine was switched off
    except ConfigError:  # without a home folder, nothing is queued
        pass
    except OSError as error:  # as in a service of the system, which may not write there
        say(f"what was queued is not sent until somebody runs 'dfs-core queue': {error}")
    return run_node(NodeConfig.load(_folder(data_dir), overrides))


def _out_fields(made: object, *names: str) -> None:
    out(json.dumps({name: getattr(made, name) for name in names}))


def _folder(data_dir: Path | None) -> Path:
    return (data_dir or node_data_dir()).absolute()


def _offered(folder: Path, capacity: int | None, chunks: str | None) -> int | None:
    """The capacity; None, which stands for the default, if the disk is smaller. Asks in a terminal."""
    from dfs_core.server.cluster_init import disk_of_new
    from dfs_core.server.config import NodeConfig

    if capacity is None or NodeConfig.load(folder, {"chunks": chunks}).chunks:
        return capacity
    whole = disk_of_new(folder).total
    if capacity <= whole:
        return capacity
    say(f"{format_size(capacity)} is more than the disk of {folder} has: {format_size(whole)}")
    if sys.stdin.isatty() and not confirmed("Offer nine tenths of what is free there instead?"):
        raise InvalidInput("nothing was done: give another --capacity, or a folder on another disk with --data-dir")
    say("the node offers nine tenths of what is free there")
    return None


def how_to_start(data_dir: Path | None) -> str:
    """The commands that start the node in this folder, which was given with --data-dir; None: in the default one."""
    named = f" --data-dir {shell_word(str(data_dir))}" if data_dir else ""
    return f"start it: 'dfs-core service install{named}', or in this terminal 'dfs-core node{named}'"


def _why_not_listening(folder: Path, listen: str | None) -> ConfigError | None:
    """Why a new node in `folder` could not listen now; None if it could."""
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.members.addresses import check_listening
    from dfs_core.store.data_dir import MARKER_NAME

    if (folder / MARKER_NAME).exists():  # the folder contains a node, which is reported later and may use the port
        return None
    config = NodeConfig.load(folder, {"listen": listen})
    try:
        check_listening(config.listen)
    except ConfigError as error:
        return error
    return None


def _print_how_to_select(data_dir: Path | None) -> None:
    if data_dir is not None and os.environ.get("DFS_DATA_DIR") is None:
        say(
            "other commands find this node with the same --data-dir, or with "
            f"DFS_DATA_DIR={shell_word(str(_folder(data_dir)))}"
        )
