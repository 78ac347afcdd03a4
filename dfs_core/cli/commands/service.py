"""`dfs-core service`: install and manage the systemd or launchd service that runs this machine's node."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import click

from dfs_core.cli import service_setup, user_services
from dfs_core.cli.commands.node import data_dir_option, node
from dfs_core.cli.commands.node_option_hint import PassesNodeOptions
from dfs_core.cli.options import PATH, Command, json_option
from dfs_core.cli.output import out_fields, out_json
from dfs_core.cli.repeated_options import check_repeated_options
from dfs_core.cli.service_report import NOT_RUNNING, wait_for_node
from dfs_core.cli.terminal import confirmed, out, printable, say
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.local import keepalived, system_account
from dfs_core.local.launchd_permissions import folders_warning
from dfs_core.local.running_services import RunningService, running_services
from dfs_core.local.service import Service, ServicePlan, SystemdUnit, runs_node_in, service
from dfs_core.local.service_plan import ServiceState
from dfs_core.local.service_text import state_text
from dfs_core.machine.node_record import DEFAULT_SERVICE, is_disabled
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.machine.system_node import system_node
from dfs_core.paths import forget_service, is_prepared, missing_node, own_node
from dfs_core.problems.advice import REPAIR_SERVICE, with_advice
from dfs_core.util.format import counted, shell_word
from dfs_core.util.sudo import add_sudo, with_sudo

RESTART_ALL_S = 30.0
_RESTART_POLL_S = 0.5
_LOG_LINES = 1000


def _service_options(command: Command) -> Command:
    """Add the options --system, --unit and --unit-dir to a command."""
    options: list[Callable[[Command], Command]] = [
        click.option("--system", is_flag=True, help="Use a system service instead of a user service; needs sudo."),
        click.option(
            "--unit",
            default="dfs",
            show_default=True,
            help="Name of the service; each node on a machine needs its own.",
        ),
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


@service_command.command(cls=PassesNodeOptions)
@click.argument("node_options", metavar="[-- OPTION...]", nargs=-1, type=click.UNPROCESSED)
@data_dir_option
@click.option(
    "--user",
    default="",
    help="User that runs a system service. Default: the user that owns an existing node's directory, else dfs.",
)
@click.option(
    "--environment", metavar="FILE", type=PATH, help="File with environment variables, such as bucket credentials."
)
@click.option(
    "--without",
    metavar="NAME",
    type=click.Choice(["environment", "listen", "advertise", "map-port", "bootstrap", "metrics"]),
    multiple=True,
    help="Remove an option that the installed service has, like metrics or environment.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Use this data directory although the current one is missing: it was moved, or is lost.",
)
@click.option("--print", "only_print", is_flag=True, help="Only print the unit file.")
@_service_options
def install(
    node_options: tuple[str, ...],
    data_dir: Path | None,
    user: str,
    environment: Path | None,
    without: tuple[str, ...],
    force: bool,
    only_print: bool,
    system: bool,
    unit: str,
    unit_dir: Path | None,
) -> int:
    """Install the node's service. It starts the node now, at each boot, and after a failure.

    Each OPTION after '--' is passed to 'dfs-core node'. Run this command again to change an existing service: it keeps
    the data directory and the options that you do not give again. If a running node fails with the new options, it
    gets the earlier ones back.

    A user service needs a node ('dfs-core init' or 'dfs-core join'). It keeps running after a logout only if systemd
    lingering is enabled, which this command requests.

    A system service can write only to the node's data directory, by default /var/lib/dfs. If there is no node yet, this
    command creates the user dfs and the directory, and 'sudo dfs-core init' or 'sudo dfs-core join' starts the service.

    Synced folders ('dfs-core folder add') have a separate service, which this command also restarts.
    """
    managed = service(unit, system=system, folder=unit_dir)
    includes_sync_service = unit == DEFAULT_SERVICE and not (system or unit_dir or only_print)
    if includes_sync_service and data_dir is None and own_node() is None and not managed.is_installed():
        # This user has no node, but may sync folders with the system node or with another machine.
        changes_node = bool(node_options or environment or without)
        if not changes_node and _restart_sync_service():
            return 0
        if service(unit, system=True).is_installed():
            raise InvalidInput("this machine's node has a system service: use 'sudo dfs-core service install --system'")
    if system and not (only_print or unit_dir):
        service_setup.check_root()
    directory = (data_dir or service_setup.default_data_dir(managed)).absolute()
    plan = service_setup.plan_for(
        managed, directory, options=node_options, user=user, environment=environment, without=without, force=force
    )
    # A misspelt or repeated option is reported now, not in the log.
    context = node.make_context("dfs-core node", list(plan.options))
    check_repeated_options(context, ["--data-dir", str(plan.data_dir), *plan.options])
    service_setup.check_settings(directory, context.params)
    if not (system or service_setup.has_node(directory)):
        raise InvalidInput(
            f"there is no node in {directory}: create one with 'dfs-core init' or 'dfs-core join', or give its "
            "data directory with --data-dir"
        )
    service_setup.warn_about_variables(directory)
    if only_print:
        out(managed.text(plan), end="")
        return 0
    if not service_setup.has_node(directory):
        return _prepare(managed, plan)
    code = _install(managed, plan)
    if includes_sync_service:
        _restart_sync_service()
    return code


def _prepare(managed: Service, plan: ServicePlan) -> int:
    """Set up a system service for a node that does not exist yet."""
    if managed.name != DEFAULT_SERVICE:
        raise InvalidInput(f"there is no node in {plan.data_dir}: a service with another --unit needs an existing node")
    if not is_prepared(plan.data_dir) and (problem := missing_node(plan.data_dir)):
        raise ConfigError(problem)
    service_setup.prepare_machine(managed, plan)
    service_setup.prepare_service(managed, plan)
    out(f"the service {managed.name} is prepared for a node of the user {plan.user} in {plan.data_dir}")
    out("next, create a cluster with 'sudo dfs-core init', or join one with 'sudo dfs-core join INVITATION'")
    return 0


def _install(managed: Service, plan: ServicePlan) -> int:
    is_new = not managed.is_installed()
    running_plan = managed.installed_plan() if managed.state().state == "active" else None
    service_setup.install_service(managed, plan)
    code = wait_for_node(managed)
    has_started = code == 0
    if not has_started and running_plan and running_plan != plan and managed.state().has_failed:
        _undo_change(managed, running_plan)
        return code
    verb = "runs" if has_started else "is installed for"
    out(f"the service {managed.name} {verb} the node in {plan.data_dir}; its log: {managed.logs()}")
    if options := service_setup.options_text(plan):
        out(f"its options: {options}")
    if managed.system and is_new and isinstance(managed, SystemdUnit):
        service_setup.warn_about_account(plan)
        if managed.name == DEFAULT_SERVICE:  # the group has access only to that node
            say(service_setup.how_to_admit())
            if os.geteuid() == 0:
                user_services.enable_clients()
    if not managed.start_at_boot():
        _offer_lingering(managed)
    return code


def _undo_change(managed: Service, earlier_plan: ServicePlan) -> None:
    service_setup.install_service(managed, earlier_plan)
    text = f"the change was undone: the service {managed.name} has its earlier options"
    if wait_for_node(managed) == 0:
        text += ", and the node runs again"
    say(text)


def _offer_lingering(managed: Service) -> None:
    """Warn that the service ends with the login. In a terminal, offer to run the command that prevents this."""
    command = managed.by_hand()
    say(f"the node stops when you log out, and does not start at boot. To keep it running: {command}")
    if isinstance(managed, SystemdUnit) and sys.stdin.isatty() and confirmed("Run this command now?"):
        with suppress(OSError):  # there is no sudo
            subprocess.run(shlex.split(command), check=False)
        say("that failed: ask an administrator to run it" if managed.ends_at_logout() else "the node keeps running")


def _restart_sync_service() -> bool:
    """Restart the sync service if the user has synced folders, and return whether there are any."""
    from dfs_core.local.folder_service import renew

    started_ms = int(time.time() * 1000)
    if count := renew():
        out(f"a separate service syncs {counted(count, 'folder')}; 'dfs-core folder list' shows the status")
        if warning := folders_warning(started_ms):
            say(warning)
    return count > 0


def _existing_service(unit: str, system: bool, unit_dir: Path | None) -> Service:
    """Return the service that the options name, or the system service if that runs this user's node."""
    managed = service(unit, system=system, folder=unit_dir)
    if system or unit_dir or managed.is_installed():
        return managed
    system_service = service(unit, system=True)
    own_dir = own_node()
    if system_service.is_installed() and (own_dir is None or runs_node_in(system_service, own_dir)):
        return system_service
    return managed


def _prepared_dir(managed: Service) -> Path | None:
    """Return the data directory of a system service that was prepared for a node, and otherwise None."""
    record = system_node() if managed.system else None
    if record and record.prepared and record.service == managed.name:
        return record.directory
    return None


def _no_service_text(managed: Service) -> str:
    scope = "the system" if managed.system else "this user (add --system for system services)"
    return f"there is no service {managed.name} for {scope}; '{_install_command(managed)}' creates one"


def _install_command(managed: Service) -> str:
    command = "sudo dfs-core service install --system" if managed.system else "dfs-core service install"
    return command if managed.name == DEFAULT_SERVICE else f"{command} --unit {managed.name}"


@service_command.command()
@click.option("--all", "everything", is_flag=True, hidden=True, help="Restart all running services, as root.")
@_service_options
def restart(everything: bool, system: bool, unit: str, unit_dir: Path | None) -> int:
    """Restart the node's service and the sync service, for example after an upgrade, and wait until the node answers.

    Mounts that come back at login are restarted too, unless they are unmounted. With sudo, this restarts the system
    service, and the running sync services and mounts of all users. The exit code is 13 if a restart is refused, or if
    the node or a mount does not start.
    """
    if everything:
        return _restart_all()
    managed = _existing_service(unit, system, unit_dir)
    has_service = managed.state().installed
    may_restart = not managed.system or os.geteuid() == 0
    node_code = _restart_node(managed) if has_service and may_restart else NOT_RUNNING
    clients_started: list[bool] = []  # the clients are sync services and mounts
    if unit == DEFAULT_SERVICE and not unit_dir:
        if managed.system and may_restart:
            clients_started = _restart_clients_of_all_users()
        elif not system:
            clients_started = _restart_own_clients()
    if has_service and not may_restart:
        raise ConfigError("the node has a system service, which was not restarted: run the same command with sudo")
    if not has_service and not clients_started:
        say(_no_service_text(managed))
        return NOT_RUNNING
    if not all(clients_started):
        return NOT_RUNNING
    return node_code if has_service else 0


def _restart_clients_of_all_users() -> list[bool]:
    """Restart the running sync services and mounts. Return for each whether systemd has accepted the request."""
    return _restart_each([running for running in _running_services() if running.is_client])


def _restart_own_clients() -> list[bool]:
    """Restart this user's sync service and mounts, and return for each whether it has started."""
    from dfs_core.cli import mount_services
    from dfs_core.local.folder_service import is_set_up

    started = []
    if is_set_up() and _restart_sync_service():
        started.append(True)
    started += mount_services.restart_all()
    return started


def _restart_node(managed: Service) -> int:
    if missing := managed.state().missing:  # a running node would not come back
        say(f"the service {managed.name} was not restarted: {_with_repair(managed, missing)}")
        return NOT_RUNNING
    managed.restart()
    code = wait_for_node(managed)
    if code == 0:
        out(f"the service {managed.name} was restarted")
    if isinstance(managed, SystemdUnit) and is_disabled(managed.path, system=managed.system):
        say(f"the service is disabled, so it does not start at boot: '{_install_command(managed)}' enables it")
    if isinstance(managed, SystemdUnit) and managed.is_outdated():
        say(f"an older release wrote {managed.path}: '{_install_command(managed)}' updates it and keeps its options")
    return code


@service_command.command()
@_service_options
def stop(system: bool, unit: str, unit_dir: Path | None) -> int:
    """Stop the node's service, until 'dfs-core service restart' or the next boot."""
    managed = _existing_service(unit, system, unit_dir)
    if not managed.is_installed():
        raise InvalidInput(_no_service_text(managed))
    if managed.system and not unit_dir:
        service_setup.check_root()
    managed.stop()
    out(f"the service {managed.name} was stopped")
    return 0


def _with_repair(managed: Service, missing: str) -> str:
    return with_advice(missing, REPAIR_SERVICE(install=_install_command(managed)))


def _running_services() -> list[RunningService]:
    return running_services() if sys.platform == "linux" else []


def _restart_each(services: list[RunningService]) -> list[bool]:
    """Restart the services without waiting for them. Return for each whether systemd has accepted the request."""
    accepted = []
    for running in services:
        accepted.append(running.restart())
        if accepted[-1]:
            out(f"restarting {running}")
        else:
            say(f"{running} could not be restarted")
    return accepted


def _restart_all() -> int:
    """Restart every running service of this installation, as a package does after an upgrade. Stopped ones stay so."""
    service_setup.check_root()
    pending = _running_services()
    accepted = _restart_each(pending)
    give_up_at = time.monotonic() + RESTART_ALL_S
    while True:
        pending = [restarted for restarted in pending if not restarted.is_active()]
        if not pending or time.monotonic() >= give_up_at:
            break
        time.sleep(_RESTART_POLL_S)
    for restarted in pending:
        say(f"{restarted} has not started yet; see its journal")
    keepalived.renew(say)  # after the node, which responds to its checks
    return NOT_RUNNING if pending or not all(accepted) else 0


@service_command.command()
@json_option
@_service_options
def status(system: bool, unit: str, unit_dir: Path | None, as_json: bool) -> int:
    """Show whether the service is running and starts at boot. The exit code is 13 if it is not running.

    If you have no node of your own, or the system service runs it, this shows the system service.
    """
    managed = _existing_service(unit, system, unit_dir)
    state = managed.state()
    plan = managed.installed_plan()
    is_active = state.state == "active"
    if as_json:
        out_json(state)
    elif not is_active and (prepared_dir := _prepared_dir(managed)):
        say(missing_node(prepared_dir) or f"the service is not enabled: run '{_install_command(managed)}'")
    elif not state.installed:
        say(_no_service_text(managed))
    else:
        out_fields(_status_fields(managed, state, plan))
        if plan and not is_active and not state.detail:
            rejection = why_rejected(plan.data_dir)
            if rejection:
                say(rejection)
    return 0 if is_active else NOT_RUNNING


def _status_fields(managed: Service, state: ServiceState, plan: ServicePlan | None) -> list[tuple[str, str]]:
    text = state_text(state, plan.data_dir, plan.mounts) if plan else state_text(state, None)
    # The text can quote the node's own advice, and only root may follow that for a system service.
    text = add_sudo(text) if managed.system and os.geteuid() != 0 else with_sudo(text)
    fields = [("service", text), ("at boot", _at_boot_text(managed, state))]
    if plan:
        fields.append(("node", str(plan.data_dir)))
        if options := service_setup.options_text(plan):
            fields.append(("options", options))
    fields += [("file", state.path), ("log", managed.logs())]
    return fields


def _at_boot_text(managed: Service, state: ServiceState) -> str:
    if state.missing:
        return f"it cannot start: {_with_repair(managed, state.missing)}"
    if state.at_boot:
        return "it starts"
    text = "it does not start"
    if state.ends_at_logout:
        text += ", and it stops when you log out"
    return f"{text}; to change this: {managed.by_hand()}"


@service_command.command()
@_service_options
def log(system: bool, unit: str, unit_dir: Path | None) -> int:
    """Print the last 1,000 lines of the log of the node's service."""
    managed = _existing_service(unit, system, unit_dir)
    if not managed.is_installed():
        raise InvalidInput(_no_service_text(managed))
    lines = managed.read_log(_LOG_LINES)
    if lines is None:
        raise ConfigError(f"the log cannot be read; try: {managed.logs()}")
    for line in lines:
        out(printable(line))
    return 0


@service_command.command(hidden=True)
@data_dir_option
def examine(data_dir: Path | None) -> None:
    """Print the state of this machine's node as JSON, for a dashboard whose user cannot look into its directory."""
    from dfs_core.cli.run import run_async
    from dfs_core.local import machine_state

    out_json(run_async(machine_state.examine(data_dir)))


@service_command.command()
@click.argument("user")
def admit(user: str) -> int:
    """Let USER use the system node, and with it the whole cluster; needs sudo.

    USER is added to the group dfs, and need not log in again. Lingering is enabled too, so that USER's folders
    keep syncing after a logout.
    """
    record = system_node()
    if record is None or sys.platform != "linux":
        raise InvalidInput("this machine has no system node that other users could use")
    service_setup.check_root()
    system_account.admit(user, record.group)
    out(f"{user} can now use this machine's node")
    return 0


@service_command.command()
@_service_options
def remove(system: bool, unit: str, unit_dir: Path | None) -> int:
    """Stop the node and remove its service. No data is deleted.

    The services of 'dfs-core folder' and of 'dfs-core mount --at-login' are also removed.

    If the node is missing from its data directory, dfs also forgets that node, so that 'dfs-core init' or 'dfs-core
    join' can create a new one.
    """
    from dfs_core.cli import mount_services

    managed = service(unit, system=system, folder=unit_dir)
    if system and not unit_dir:
        service_setup.check_root()
    if unit == DEFAULT_SERVICE and not (system or unit_dir):
        _end_own_sync_service()
        mount_services.remove_all()
    may_forget = not system or os.geteuid() == 0
    forgotten_dir = forget_service(unit, system=system) if may_forget else None  # only if the node is missing from it
    if managed.remove():
        about_data = "" if forgotten_dir else "; the node's data is kept"
        out(f"the service {unit} is removed{about_data}")
        if system and unit == DEFAULT_SERVICE and not unit_dir:
            user_services.disable_clients(_running_services())
            mount_services.report_system_mounts()
    elif not forgotten_dir:
        out(_nothing_removed_text(managed, unit, system=system))
    if forgotten_dir:
        out(f"dfs has forgotten the node that is missing from {forgotten_dir}; this machine can now get a new node")
    if isinstance(managed, SystemdUnit) and not unit_dir:
        command = managed.end_lingering()
        if command:
            say(f"your services still run while you are logged out; if you no longer need that: {command}")
    return 0


def _nothing_removed_text(managed: Service, unit: str, *, system: bool) -> str:
    text = f"there is no service {shell_word(unit)}"
    if managed.path.exists():
        return text
    if not system and service(unit, system=True).is_installed():
        return f"{text}: for the system service, add --system and use sudo"
    return f"{text}: {managed.path} does not exist"


def _end_own_sync_service() -> None:
    from dfs_core.local.folder_service import end
    from dfs_core.sync.service.config import load_folders

    if load_folders():
        end()
        out("folders are no longer synced; 'dfs-core folder resume' starts syncing again")
