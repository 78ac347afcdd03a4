"""`dfs-core service`: let the operating system run this machine's node."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from signal import strsignal
from typing import TYPE_CHECKING

import click

from dfs_core.cli.commands.node import data_dir_option, node
from dfs_core.cli.options import PATH, Command, json_option
from dfs_core.cli.output import out_facts, out_json
from dfs_core.cli.run import MEANINGS
from dfs_core.cli.terminal import out, say
from dfs_core.errors import DfsError, InvalidInput
from dfs_core.local.service import SIGNALLED, ServicePlan, ServiceState, service
from dfs_core.local.state import answers
from dfs_core.paths import local_cluster_of, node_data_dir, own_node
from dfs_core.transport.control_socket import find_control_socket
from dfs_core.util.format import counted, shell_word

if TYPE_CHECKING:
    from dfs_core.local.service import Service

NOT_RUNNING = 13
_START_S = 20.0
_LOOK_S = 0.2


def _service_options(command: Command) -> Command:
    """--system, --unit and --unit-dir, which the command gets as `found`."""
    options: list[Callable[[Command], Command]] = [
        click.option("--system", is_flag=True, help="A service of the system instead of this user; needs sudo."),
        click.option("--unit", default="dfs", show_default=True, help="Its name, if this machine runs several nodes."),
        click.option(
            "--unit-dir", type=PATH, metavar="DIR", help="Folder for its description. Default: the usual one."
        ),
    ]
    for option in reversed(options):
        command = option(command)
    return command


@click.group("service")
def service_command() -> None:
    """Let the operating system run this machine's node: from boot on, and again after a failure.

    This writes a systemd unit, or a launchd job on macOS.
    """


@service_command.command()
@click.argument("node_options", metavar="[-- OPTION...]", nargs=-1, type=click.UNPROCESSED)
@data_dir_option
@click.option("--user", default="", help="User of a system service. Default: the owner of the data folder.")
@click.option(
    "--environment", metavar="FILE", type=PATH, help="A file with variables for the node, such as keys for a bucket."
)
@click.option("--print", "only_print", is_flag=True, help="Only print the description.")
@_service_options
def install(
    node_options: tuple[str, ...],
    data_dir: Path | None,
    user: str,
    environment: Path | None,
    only_print: bool,
    system: bool,
    unit: str,
    unit_dir: Path | None,
) -> int:
    """Start the node now and at each boot, and again after a failure.

    Make the node first ('dfs-core init' or 'dfs-core join'). Each OPTION behind '--' is one of 'dfs-core node'. The
    same command changes a service that exists.

    A service of the user runs without a login only if systemd lets it linger, which this command asks for. A service of
    the system can write to the node's folder only.

    Folders of 'dfs-core folder add' have a service of their own, which this command starts anew, too.
    """
    found = service(unit, system=system, folder=unit_dir)
    has_folders = unit == "dfs" and not (system or unit_dir or only_print)
    if has_folders and data_dir is None and own_node() is None and _renew_folders():
        return 0
    plan = _plan((data_dir or node_data_dir()).absolute(), node_options, user, environment)
    if only_print:
        out(found.text(plan), end="")
        return 0
    if _answers(plan.data_dir) and found.state().state != "active":
        raise InvalidInput("this node is running already, without the service: stop it first, then run this again")
    found.install(plan)
    out(f"the service {unit} runs the node in {plan.data_dir}; its log: {found.logs()}")
    if not found.start_at_boot():
        say(f"it starts when you log in. To start it at boot: {found.by_hand()}")
    if has_folders:
        _renew_folders()
    return _wait(found, plan.data_dir)


def _renew_folders() -> bool:
    """Whether the user has synchronised folders, for which a service of its own now runs."""
    from dfs_core.local.folder_service import renew

    if count := renew():
        out(f"another service keeps {counted(count, 'folder')} the same; 'dfs-core folder list' shows how it goes")
    return count > 0


def _plan(data_dir: Path, options: tuple[str, ...], user: str, environment: Path | None) -> ServicePlan:
    """InvalidInput, ConfigError: there is no node in the folder, or it cannot run with these settings."""
    from dfs_core.server.config import NodeConfig
    from dfs_core.store.data_dir import MARKER_NAME
    from dfs_core.store.object_url import ObjectPlace

    if not (data_dir / MARKER_NAME).exists():
        raise InvalidInput(
            f"there is no node in {data_dir}: make one with 'dfs-core init' or 'dfs-core join', or name its folder "
            "with --data-dir"
        )
    if local_cluster_of(data_dir) is not None:
        raise InvalidInput("this node belongs to a local cluster, which 'dfs-core local up' starts")
    node.make_context("dfs-core node", list(options))  # a misspelt option is reported now, not in the log
    config = NodeConfig.load(data_dir)
    place = ObjectPlace.parse(config.chunks).folder if config.chunks else None
    set_here = sorted(name for name in os.environ if name.removeprefix("DFS_").lower() in NodeConfig.__slots__)
    if ignored := [name for name in set_here if name.startswith("DFS_") and name != "DFS_DATA_DIR"]:
        say(f"the service does not see {', '.join(ignored)}: write such settings to {data_dir / 'node.toml'}")
    return ServicePlan(data_dir, options, user, environment, (place,) if place else ())


def _answers(data_dir: Path) -> bool:
    """Whether the node in this folder is running."""
    with suppress(DfsError):
        return answers(find_control_socket(data_dir))
    return False


def _wait(found: Service, data_dir: Path) -> int:
    """Wait until the node answers. Returns the exit code."""
    give_up_at = time.monotonic() + _START_S
    while not _answers(data_dir):
        state = found.state()
        ended = state.state in ("failed", "inactive") or (state.state == "activating" and state.exit_code > 0)
        if ended or time.monotonic() >= give_up_at:
            say(f"the node has not started{_ended(state)}; see {found.logs()}")
            return NOT_RUNNING
        time.sleep(_LOOK_S)
    return 0


def _ended(state: ServiceState) -> str:
    """The exit code of the last run, and its meaning."""
    if state.exit_code <= 0:
        return ""
    if state.exit_code > SIGNALLED:
        return f" (ended by {strsignal(state.exit_code - SIGNALLED) or 'a signal'})"
    meaning = MEANINGS.get(state.exit_code, "")
    return f" (exit code {state.exit_code}{f': {meaning}' if meaning else ''})"


@service_command.command()
@json_option
@_service_options
def status(system: bool, unit: str, unit_dir: Path | None, as_json: bool) -> int:
    """Show whether the service runs, and whether it starts at boot. Exit code 13 if it does not run."""
    found = service(unit, system=system, folder=unit_dir)
    state = found.state()
    if as_json:
        out_json(state)
    elif not state.installed:
        whose = "the system" if system else "this user (--system: those of the system)"
        say(f"there is no service {unit} of {whose}; 'dfs-core service install' makes one")
    else:
        out_facts(
            [
                ("service", f"{state.state}{f', process {state.pid}' if state.pid else _ended(state)}"),
                ("at boot", "it starts" if state.at_boot else f"it does not start; to change this: {found.by_hand()}"),
                ("file", state.path),
                ("log", found.logs()),
            ]
        )
    return 0 if state.state == "active" else NOT_RUNNING


@service_command.command()
@_service_options
def remove(system: bool, unit: str, unit_dir: Path | None) -> int:
    """Stop the node and delete the service, and that of 'dfs-core folder', too. All data stays."""
    found = service(unit, system=system, folder=unit_dir)
    if unit == "dfs" and not (system or unit_dir):
        from dfs_core.client.sync_service.config import listed
        from dfs_core.local.folder_service import end

        if listed():
            end()
            out("folders are no longer kept the same; 'dfs-core folder resume' begins again")
    if found.remove():
        out(f"the service {unit} is removed; the node's data stays")
    else:
        out(f"there is no service {shell_word(unit)}: {found.path} does not exist")
    return 0
