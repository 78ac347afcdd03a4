"""`dfs-core init`, `join` and `node`: create and run this machine's node."""

from __future__ import annotations

import errno
import json
import os
import sys
from contextlib import suppress
from pathlib import Path

import click

from dfs_core.cli.autolock_input import UnlockOptions, report_new_node, unlock_options
from dfs_core.cli.data_dir_access import enter_data_dir
from dfs_core.cli.options import CAPACITY, DURATION, PATH, json_option, warn_if_empty
from dfs_core.cli.terminal import confirmed, input_lines, out, say
from dfs_core.errors import ConfigError, DfsError, Expelled, InvalidInput
from dfs_core.paths import Route, default_node, default_route, operator_dir, service_restart
from dfs_core.problems.advice import MOVE_NODE
from dfs_core.util.format import format_size, shell_word, short_id
from dfs_core.util.sudo import with_sudo

_SHEET_INSTRUCTIONS = (
    "Print this sheet or write it down, and keep it away from these machines. Everything in the cluster is encrypted:",
    "if all full nodes and this sheet are lost, the files can never be read again. Anyone with the sheet can read",
    "everything. When it is in a safe place, run: dfs-core recovery confirm",
)

_LOCK_NEXT = (
    "next, lock the cluster, so that one stolen machine gives away nothing: on a full node, run 'dfs-core lock'"
)

data_dir_option = click.option(
    "--data-dir",
    metavar="DIR",
    type=PATH,
    help=(
        "Data directory of the node. Default: DFS_DATA_DIR if it is set, else the directory of this machine's"
        " node, else a directory in DFS_HOME."
    ),
)
listen_option = click.option(
    "--listen", metavar="HOST:PORT", help="Address to listen on. Default: 0.0.0.0:7420. Port 0 picks a free port."
)
name_option = click.option("--name", help="Name of this machine in the cluster. Default: its host name.")
zone_option = click.option(
    "--zone",
    default="",
    envvar="DFS_ZONE",
    help="Group of nodes that can fail together, like a rack, site or provider.",
)
capacity_option = click.option(
    "--capacity",
    type=CAPACITY,
    envvar="DFS_CAPACITY",
    help=(
        "Disk space that the node offers, like 500G; 0 to store no chunks. Default: 90% of the free space, but at"
        " least 80 MiB stay free."
    ),
)
chunks_option = click.option(
    "--chunks",
    metavar="ADDRESS",
    callback=warn_if_empty,
    help="Keep the chunks in object storage: s3://BUCKET/PREFIX, az://CONTAINER/PREFIX?account=NAME or file:///DIR."
    " Needs --capacity.",
)
away_option = click.option(
    "--away",
    metavar="DURATION",
    type=DURATION,
    default=0.0,
    help="Mark this machine as intermittent, like a laptop: it may be offline for this long, like 3d.",
)
autolock_option = click.option(
    "--autolock", is_flag=True, help="Encrypt the node's keys and catalog, in case the machine is stolen."
)
start_option = click.option("--start", is_flag=True, help="Also run the node, as 'dfs-core node' does.")
system_option = click.option(
    "--system",
    is_flag=True,
    help=(
        "Run the node as a system service of the user dfs, by default in /var/lib/dfs; needs sudo. If you are"
        " root, this is the default once the dfs package or the system service is installed."
    ),
)


@click.command()
@data_dir_option
@name_option
@listen_option
@zone_option
@capacity_option
@chunks_option
@click.option(
    "--out-after", type=DURATION, help=("How long a node may be down before its copies are rebuilt. Default: 10m.")
)
@autolock_option
@unlock_options
@start_option
@system_option
@json_option
def init(
    data_dir: Path | None,
    name: str | None,
    listen: str | None,
    zone: str,
    capacity: int | None,
    chunks: str | None,
    out_after: float | None,
    autolock: bool,
    unlocking: UnlockOptions,
    start: bool,
    system: bool,
    as_json: bool,
) -> int:
    """Create a new cluster with this machine as its first node, and print its recovery sheet.

    Existing data is never overwritten. Afterwards, run the node with 'dfs-core node' (or add --start to run it
    immediately), and invite the next machine with 'dfs-core invite'. With --system, a service runs the node at once.
    """
    from dfs_core.cli.new_node import place_for_node
    from dfs_core.local.run_modes import listen_error
    from dfs_core.server.creation.cluster_init import init as init_cluster

    place = place_for_node(data_dir, system=system, chunks=chunks)
    directory = place.directory
    settings = {} if out_after is None else {"out_ms": int(out_after * 1000)}
    passphrase = unlocking.passphrase()
    with place.creating():
        unusable = listen_error(directory, listen)
        if unusable is not None and (start or place.is_system):
            raise unusable
        capacity = _checked_capacity(directory, capacity, chunks)
        created = init_cluster(
            directory,
            listen=listen,
            zone=zone,
            capacity=capacity,
            chunks=chunks,
            settings=settings,
            name=name,
            autolock=autolock,
            passphrase=passphrase,
            key_file=unlocking.key_file,
        )
    report_new_node(directory, unlocking.key_file)
    if as_json:
        _out_json_fields(created, "node_id", "cluster_id", "data_dir", "recovery_sheet")
        return place.start_service() if place.is_system else run_here(data_dir) if start else 0
    out(created.recovery_sheet)
    out("")
    for line in _SHEET_INSTRUCTIONS:
        out(with_sudo(line))
    if start and not place.is_system:
        say(f"node {short_id(created.node_id)} was created in {created.data_dir} and is starting")
        return run_here(data_dir)
    say(
        f"node {short_id(created.node_id)} was created in {created.data_dir} and offers {format_size(created.capacity)}"
    )
    if not place.is_system:
        say(how_to_start(data_dir))
    say("if you have only two machines, run 'dfs-core settings copies 2', or files will stay under-replicated")
    if place.is_system:
        return place.start_service()
    if unusable is not None:
        say(f"the node cannot start yet: {unusable}")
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
@click.option(
    "--autolock/--no-autolock",
    default=None,
    help="Encrypt the node's keys and catalog, in case the machine is stolen. Default: in a locked cluster, or if"
    " the inviting node has autolock.",
)
@unlock_options
@start_option
@system_option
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
    autolock: bool | None,
    unlocking: UnlockOptions,
    start: bool,
    system: bool,
    as_json: bool,
) -> int:
    """Join this machine to a cluster, using an INVITATION from 'dfs-core invite' ('-' reads it from standard input).

    The inviting node must be running. Afterwards, run the new node with 'dfs-core node', or add --start to run it
    immediately. With --system, a service runs the node at once.

    A cluster that keeps one copy on one node keeps two once a second node stores files. That node must have room for
    all files, and cannot be intermittent.

    An operator invitation creates no node, but a directory with the credentials for the cluster. That directory is
    --data-dir, else DFS_OPERATOR_DIR, else 'operator' below DFS_HOME.
    """
    from dfs_core.cli.join_remedies import naming_remedies
    from dfs_core.cli.new_node import NodePlace, place_for_node
    from dfs_core.crypto.invitation import Invitation
    from dfs_core.server.creation.cluster_join import join as join_cluster

    line = invitation_line(invitation)
    operator = Invitation.parse(line).role == "operator"
    if operator and (start or away or system):
        unfit = "--start" if start else "--away" if away else "--system"
        raise InvalidInput(f"an operator invitation creates no node: leave out {unfit}")
    if operator:
        place = NodePlace((data_dir or operator_dir()).absolute())
    else:
        place = place_for_node(data_dir, system=system, chunks=chunks)
    passphrase = unlocking.passphrase()
    with naming_remedies(invitation, place.directory, chunks, away_s=away, as_json=as_json), place.creating():
        if not operator:
            capacity = _checked_capacity(place.directory, capacity, chunks)
        joined = join_cluster(
            line,
            place.directory,
            listen=listen,
            zone=zone,
            capacity=capacity,
            chunks=chunks,
            name=name,
            away_s=away,
            autolock=autolock,
            passphrase=passphrase,
            key_file=unlocking.key_file,
        )
    report_new_node(place.directory, unlocking.key_file)
    if joined.shares_name:
        rename = "" if operator else f"; to change that, run 'dfs-core rename {short_id(joined.node_id)} NAME'"
        say(f"warning: another member has this name, so both are shown with a suffix{rename}")
    if as_json:
        _out_json_fields(joined, "node_id", "cluster_id", "role", "data_dir")
        return place.start_service() if place.is_system else run_here(data_dir) if start else 0
    if operator:
        out(f"joined cluster {joined.cluster_id} as operator {short_id(joined.node_id)}")
        is_default = not data_dir and default_route() is Route.OPERATOR
        option = "" if is_default else f" --operator-dir {shell_word(str(place.directory))}"
        say(f"try it: dfs-core status{option}")
        return 0
    out(f"joined cluster {joined.cluster_id} as {joined.role} node {short_id(joined.node_id)}")
    code = 0
    if place.is_system:
        code = place.start_service()
    elif not start:
        say(how_to_start(data_dir))
        _print_how_to_select(data_dir)
    if joined.is_lock_next and code == 0:
        say(with_sudo(_LOCK_NEXT))
    return run_here(data_dir) if start and not place.is_system else code


@click.command()
@data_dir_option
@listen_option
@click.option(
    "--advertise",
    metavar="HOST:PORT",
    multiple=True,
    help=("Address at which other nodes reach this node, if it differs from --listen."),
)
@click.option("--map-port", is_flag=True, help="Forward the port on the router (UPnP), so other nodes can connect.")
@click.option("--bootstrap", metavar="HOST:PORT", multiple=True, help="A cluster node to connect to first.")
@click.option(
    "--metrics",
    metavar="HOST:PORT",
    help=("Serve Prometheus metrics at this address. A port without a host listens on localhost only."),
)
@click.option("--launchd", is_flag=True, hidden=True, help="Exit with 0 if the node must not be restarted.")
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

    When the node is ready, it prints one line of JSON to standard output, with the fields event, node_id, listen,
    control and pid. Everything else goes to standard error.

    If the node was removed, or its data directory was copied or restored from a backup, the other nodes reject it
    permanently. It then reports this, keeps its data and exits with code 15, also at every later start, until you run
    'dfs-core recovery rejoin'. A service manager should not restart it ('dfs-core service' takes care of this).
    """
    try:
        router = "on" if map_port else None
        return run_here(
            data_dir, listen=listen, advertise=advertise, map_port=router, bootstrap=bootstrap, metrics=metrics
        )
    except Expelled as error:
        if not launchd:
            raise
        say(str(error))
        return 0


def invitation_line(argument: str) -> str:
    """Return the invitation that a command's argument gives: the argument itself, or standard input for '-'."""
    line = (read_invitation() if argument == "-" else argument).strip()
    if not line:
        raise InvalidInput(
            "standard input contains no invitation; print one with 'dfs-core invite' on a node of the cluster"
        )
    return line


def read_invitation() -> str:
    """Read an invitation from standard input, joining its lines if it was wrapped.

    Stops when the invitation is complete, at an empty line after its start, or at the end of the input.
    """
    from dfs_core.crypto.invitation import PREFIX, Invitation

    if sys.stdin.isatty():
        say("paste the invitation, then press Enter")
    text = ""
    for line in input_lines():
        text += line.strip()
        if not text:
            continue
        with suppress(InvalidInput):
            Invitation.parse(text)
            break
        if not line.strip() or not text.lower().startswith(PREFIX):
            break
        if sys.stdin.isatty():
            say("the invitation is incomplete: paste the rest, or press Enter if there is no more")
    return text


def run_here(data_dir: Path | None, **overrides: object) -> int:
    """Run the node in this process until it is stopped, and return the exit code."""
    from dfs_core.cli.commands.queue_uploads import resume
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.process import run_node
    from dfs_core.util.process_setup import end_imports
    from dfs_core.util.service_manager import notify_status

    end_imports()
    try:
        resume()  # send the uploads that were queued before this machine was shut down
    except ConfigError:  # without a home directory, there is no queue
        pass
    except OSError as error:  # a system service, for example, may not write to the queue's directory
        say(f"queued uploads will not be sent until you run 'dfs-core queue': {error}")
    try:
        return run_node(NodeConfig.load(enter_data_dir(data_dir), overrides))
    except (DfsError, OSError) as error:
        notify_status(str(error))
        if isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.EROFS:
            error.add_note(MOVE_NODE())
        raise


def _out_json_fields(result: object, *names: str) -> None:
    out(json.dumps({name: getattr(result, name) for name in names}))


def _checked_capacity(data_dir: Path, capacity: int | None, chunks: str | None) -> int | None:
    """Return `capacity` if it fits on the disk of `data_dir`, or else None, which selects the default capacity.

    On a terminal, the user must first agree to the default. Raises InvalidInput if they decline.
    """
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.creation.cluster_init import disk_usage_for

    if capacity is None or NodeConfig.load(data_dir, {"chunks": chunks}).chunks:
        return capacity
    disk_size = disk_usage_for(data_dir).total
    if capacity <= disk_size:
        return capacity
    say(f"{format_size(capacity)} is more than the size of the disk of {data_dir} ({format_size(disk_size)})")
    if sys.stdin.isatty() and not confirmed("Offer 90% of the disk's free space instead?"):
        raise InvalidInput(
            "nothing was done: give a smaller --capacity, or a directory on another disk with --data-dir"
        )
    say("the node offers 90% of the disk's free space")
    return None


def how_to_start(data_dir: Path | None) -> str:
    """Return a hint with the commands that start the node. `data_dir` is the value of --data-dir, if one was given."""
    from dfs_core.cli.new_node import system_service_command

    if (directory := data_dir or default_node()) and (command := service_restart(directory.absolute())):
        return f"start it: '{command}'"
    dir_argument = f" --data-dir {shell_word(str(data_dir))}" if data_dir else ""
    install = f"'dfs-core service install{dir_argument}'"
    if directory and (command := system_service_command(directory.absolute())):
        install = f"as this machine's system service {command}"
    return f"start it: {install}, or in this terminal 'dfs-core node{dir_argument}'"


def _print_how_to_select(data_dir: Path | None) -> None:
    if data_dir is not None and os.environ.get("DFS_DATA_DIR") is None:
        say(
            "until a service runs this node, give other commands the same --data-dir, or set "
            f"DFS_DATA_DIR={shell_word(str(data_dir.absolute()))}"
        )
