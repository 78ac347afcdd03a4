"""`dfs-core service`: install and manage the systemd or launchd service that runs this machine's node."""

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
from dfs_core.cli.output import out_fields, out_json
from dfs_core.cli.run import MEANINGS
from dfs_core.cli.terminal import out, say
from dfs_core.errors import DfsError, Expelled, InvalidInput
from dfs_core.local.launchd_permissions import folders_warning, peers_warning, start_advice
from dfs_core.local.service import SIGNALLED, ServicePlan, ServiceState, data_dir_of, service
from dfs_core.local.state import is_listening
from dfs_core.paths import local_cluster_of, node_data_dir, own_node
from dfs_core.rejection_mark import why_rejected
from dfs_core.transport.control_socket import find_control_socket
from dfs_core.util.format import counted, shell_word

if TYPE_CHECKING:
    from dfs_core.local.service import Service

NOT_RUNNING = 13
_START_S = 20.0
_POLL_S = 0.2


def _service_options(command: Command) -> Command:
    """Add the options --system, --unit and --unit-dir to a command."""
    options: list[Callable[[Command], Command]] = [
        click.option("--system", is_flag=True, help="Use a system service instead of a user service; needs sudo."),
        click.option("--unit", default="dfs", show_default=True, help="Service name, to run several nodes."),
        click.option(
            "--unit-dir", type=PATH, metavar="DIR", help="Directory of the unit file. Default: the standard one."
        ),
    ]
    for option in reversed(options):
        command = option(command)
    return command


@click.group("service")
def service_command() -> None:
    """Run this machine's node as a service that starts at boot and restarts after a failure.

    This writes a systemd unit, or a launchd job on macOS.
    """


@service_command.command()
@click.argument("node_options", metavar="[-- OPTION...]", nargs=-1, type=click.UNPROCESSED)
@data_dir_option
@click.option("--user", default="", help="User that runs a system service. Default: the data directory's owner.")
@click.option(
    "--environment", metavar="FILE", type=PATH, help="File with environment variables, such as bucket credentials."
)
@click.option("--print", "only_print", is_flag=True, help="Only print the unit file.")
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
    """Install the node's service. It starts the node now, at each boot, and after a failure.

    Create the node first ('dfs-core init' or 'dfs-core join'). Each OPTION after '--' is passed to 'dfs-core node'. Run
    this command again to change an existing service.

    A user service keeps running without a login only if systemd lingering is enabled, which this command requests. A
    system service can write only to the node's data directory.

    Synced folders ('dfs-core folder add') have a separate service, which this command also restarts.
    """
    managed = service(unit, system=system, folder=unit_dir)
    has_folders = unit == "dfs" and not (system or unit_dir or only_print)
    if has_folders and data_dir is None and own_node() is None and _restart_sync_service():
        return 0
    plan = _plan((data_dir or node_data_dir()).absolute(), node_options, user, environment)
    if only_print:
        out(managed.text(plan), end="")
        return 0
    if _is_running(plan.data_dir) and managed.state().state != "active":
        raise InvalidInput("this node is already running outside the service: stop it first, then run this again")
    managed.install(plan)
    out(f"the service {unit} runs the node in {plan.data_dir}; its log: {managed.logs()}")
    if not managed.start_at_boot():
        say(f"the service starts when you log in. To start it at boot: {managed.by_hand()}")
    if has_folders:
        _restart_sync_service()
    return _wait_for_node(managed, plan.data_dir)


def _restart_sync_service() -> bool:
    """Restart the sync service if the user has synced folders, and return whether there are any."""
    from dfs_core.local.folder_service import renew

    started_ms = int(time.time() * 1000)
    if count := renew():
        out(f"a separate service syncs {counted(count, 'folder')}; 'dfs-core folder list' shows the status")
        if warning := folders_warning(started_ms):
            say(warning)
    return count > 0


def _plan(data_dir: Path, options: tuple[str, ...], user: str, environment: Path | None) -> ServicePlan:
    """Validate the node in `data_dir` and its `options`, and return the plan for its service.

    Raises InvalidInput if `data_dir` has no node or is part of a local cluster, Expelled if the cluster has rejected
    the node, and ConfigError if the node's settings are invalid.
    """
    from dfs_core.server.config import NodeConfig
    from dfs_core.store.data_dir import MARKER_NAME
    from dfs_core.store.object_url import ObjectUrl

    if not (data_dir / MARKER_NAME).exists():
        raise InvalidInput(
            f"there is no node in {data_dir}: create one with 'dfs-core init' or 'dfs-core join', or give its "
            "data directory with --data-dir"
        )
    if why := why_rejected(data_dir):
        raise Expelled(why)
    if local_cluster_of(data_dir) is not None:
        raise InvalidInput(
            "this node belongs to a local cluster, so it cannot run as a service: start it with 'dfs-core local up'"
        )
    node.make_context("dfs-core node", list(options))  # a misspelt option is reported now, not in the log
    config = NodeConfig.load(data_dir)
    chunk_dir = ObjectUrl.parse(config.chunks).directory if config.chunks else None
    set_here = sorted(name for name in os.environ if name.removeprefix("DFS_").lower() in NodeConfig.__slots__)
    if ignored := [name for name in set_here if name.startswith("DFS_") and name != "DFS_DATA_DIR"]:
        say(f"the service does not inherit {', '.join(ignored)}: put these settings in {data_dir / 'node.toml'}")
    return ServicePlan(data_dir, options, user, environment, (chunk_dir,) if chunk_dir else ())


def _is_running(data_dir: Path) -> bool:
    """Return whether the node in `data_dir` responds on its control socket."""
    with suppress(DfsError):
        return is_listening(find_control_socket(data_dir))
    return False


def _wait_for_node(managed: Service, data_dir: Path) -> int:
    """Wait until the node responds, and return the exit code: 0, or 13 if it fails or does not start in time."""
    give_up_at = time.monotonic() + _START_S
    while not _is_running(data_dir):
        state = managed.state()
        ended = state.state in ("failed", "inactive") or (state.state == "activating" and state.exit_code > 0)
        if ended or time.monotonic() >= give_up_at:
            say(f"the node has not started{_exit_text(state)}; see {managed.logs()}")
            if advice := start_advice():
                say(advice)
            return NOT_RUNNING
        time.sleep(_POLL_S)
    if warning := peers_warning(data_dir):
        say(warning)
    return 0


def _exit_text(state: ServiceState) -> str:
    """Return a message suffix with the service's last exit code and its meaning, or "" if it did not fail."""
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
    """Show whether the service is running and starts at boot. The exit code is 13 if it is not running."""
    managed = service(unit, system=system, folder=unit_dir)
    state = managed.state()
    if as_json:
        out_json(state)
    elif not state.installed:
        scope = "the system" if system else "this user (add --system for system services)"
        say(f"there is no service {unit} for {scope}; 'dfs-core service install' creates one")
    else:
        out_fields(
            [
                ("service", f"{state.state}{f', process {state.pid}' if state.pid else _exit_text(state)}"),
                (
                    "at boot",
                    "it starts" if state.at_boot else f"it does not start; to change this: {managed.by_hand()}",
                ),
                ("file", state.path),
                ("log", managed.logs()),
            ]
        )
        if state.state != "active" and (data_dir := data_dir_of(managed)) and (why := why_rejected(data_dir)):
            say(why)
    return 0 if state.state == "active" else NOT_RUNNING


@service_command.command()
@_service_options
def remove(system: bool, unit: str, unit_dir: Path | None) -> int:
    """Stop the node and remove its service. The service of 'dfs-core folder' is also removed. No data is deleted."""
    managed = service(unit, system=system, folder=unit_dir)
    if unit == "dfs" and not (system or unit_dir):
        from dfs_core.client.sync_service.config import load_folders
        from dfs_core.local.folder_service import end

        if load_folders():
            end()
            out("folders are no longer synced; 'dfs-core folder resume' starts syncing again")
    if managed.remove():
        out(f"the service {unit} is removed; the node's data is kept")
    else:
        out(f"there is no service {shell_word(unit)}: {managed.path} does not exist")
    return 0
