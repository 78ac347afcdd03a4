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
from dfs_core.local.service_text import state_text
from dfs_core.machine.node_record import DEFAULT_SERVICE, is_disabled
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.machine.system_node import system_node
from dfs_core.paths import forget_service, is_prepared, missing_node, own_node
from dfs_core.problems.advice import REPAIR_SERVICE, with_advice
from dfs_core.util.format import counted, shell_word
from dfs_core.util.sudo import add_sudo, with_sudo

_RESTART_ALL_S = 30.0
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
    has_folders = unit == DEFAULT_SERVICE and not (system or unit_dir or only_print)
    if has_folders and data_dir is None and own_node() is None and not managed.is_installed():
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
    if has_folders:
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
    working = managed.installed_plan() if managed.state().state == "active" else None
    service_setup.install_service(managed, plan)
    code = wait_for_node(managed)
    if code and working and working != plan and managed.state().has_failed:
        service_setup.install_service(managed, working)
        runs = "" if wait_for_node(managed) else ", and the node runs again"
        say(f"the change was undone: the service {managed.name} has its earlier options{runs}")
        return code
    does = "is installed for" if code else "runs"
    out(f"the service {managed.name} {does} the node in {plan.data_dir}; its log: {managed.logs()}")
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
    if not (system or unit_dir or managed.is_installed()):
        of_system, own = service(unit, system=True), own_node()
        if of_system.is_installed() and (own is None or runs_node_in(of_system, own)):
            return of_system
    return managed


def _prepared_dir(managed: Service) -> Path | None:
    """Return the data directory of a system service that was prepared for a node, and otherwise None."""
    record = system_node() if managed.system else None
    return record.directory if record and record.prepared and record.service == managed.name else None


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
    service, and the running sync services and mounts of all users. The exit code is 13 if the node or a mount does not
    start.
    """
    if everything:
        return _restart_all()
    managed = _existing_service(unit, system, unit_dir)
    has_service = managed.state().installed
    may_restart = not managed.system or os.geteuid() == 0
    code = _restart_node(managed) if has_service and may_restart else NOT_RUNNING
    clients: list[bool] = []  # for the sync service and each mount, whether it has started
    if unit == DEFAULT_SERVICE and not unit_dir:
        from dfs_core.cli import mount_services
        from dfs_core.local.folder_service import is_set_up

        if managed.system and may_restart:
            clients = [True] if _restart_each([found for found in _running_services() if found.is_client]) else []
        elif not system:
            clients = [True] if is_set_up() and _restart_sync_service() else []
            clients += mount_services.restart_all()
    if has_service and not may_restart:
        raise ConfigError("the node has a system service, which was not restarted: run the same command with sudo")
    if not (has_service or clients):
        say(_no_service_text(managed))
    if not all(clients):
        return NOT_RUNNING
    return 0 if clients and not has_service else code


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


def _restart_each(services: list[RunningService]) -> bool:
    """Restart the services without waiting for them, and return whether there are any."""
    for found in services:
        if found.restart():
            out(f"restarting {found}")
        else:
            say(f"{found} could not be restarted")
    return bool(services)


def _restart_all() -> int:
    """Restart every running service of this installation, as a package does after an upgrade. Stopped ones stay so."""
    service_setup.check_root()
    pending = _running_services()
    _restart_each(pending)
    give_up_at = time.monotonic() + _RESTART_ALL_S
    while (pending := [found for found in pending if not found.is_active()]) and time.monotonic() < give_up_at:
        time.sleep(0.5)
    for found in pending:
        say(f"{found} has not started yet; see its journal")
    keepalived.renew(say)  # after the node, which responds to its checks
    return NOT_RUNNING if pending else 0


@service_command.command()
@json_option
@_service_options
def status(system: bool, unit: str, unit_dir: Path | None, as_json: bool) -> int:
    """Show whether the service is running and starts at boot. The exit code is 13 if it is not running.

    If you have no node of your own, or the system service runs it, this shows the system service.
    """
    managed = _existing_service(unit, system, unit_dir)
    state, plan = managed.state(), managed.installed_plan()
    if as_json:
        out_json(state)
    elif state.state != "active" and (prepared := _prepared_dir(managed)):
        say(missing_node(prepared) or f"the service is not enabled: run '{_install_command(managed)}'")
    elif not state.installed:
        say(_no_service_text(managed))
    else:
        stops = ", and it stops when you log out" if state.ends_at_logout else ""
        at_boot = "it starts" if state.at_boot else f"it does not start{stops}; to change this: {managed.by_hand()}"
        if state.missing:
            at_boot = f"it cannot start: {_with_repair(managed, state.missing)}"
        options = service_setup.options_text(plan) if plan else ""
        text = state_text(state, plan.data_dir, plan.mounts) if plan else state_text(state, None)
        # The text can quote the node's own advice, and only root may follow that for a system service.
        text = add_sudo(text) if managed.system and os.geteuid() != 0 else with_sudo(text)
        out_fields(
            [
                ("service", text),
                ("at boot", at_boot),
                *([("node", str(plan.data_dir))] if plan else []),
                *([("options", options)] if options else []),
                ("file", state.path),
                ("log", managed.logs()),
            ]
        )
        if state.state != "active" and not state.detail and plan and (why := why_rejected(plan.data_dir)):
            say(why)
    return 0 if state.state == "active" else NOT_RUNNING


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
    forgotten = forget_service(unit, system=system) if not system or os.geteuid() == 0 else None
    if managed.remove():
        out(f"the service {unit} is removed" + ("" if forgotten else "; the node's data is kept"))
        if system and unit == DEFAULT_SERVICE and not unit_dir:
            user_services.disable_clients(_running_services())
            mount_services.report_system_mounts()
    elif not forgotten:
        other = not system and service(unit, system=True).is_installed()
        why = "for the system service, add --system and use sudo" if other else f"{managed.path} does not exist"
        out(f"there is no service {shell_word(unit)}{'' if managed.path.exists() else f': {why}'}")
    if forgotten:
        out(f"dfs has forgotten the node that is missing from {forgotten}; this machine can now get a new node")
    if isinstance(managed, SystemdUnit) and not unit_dir and (command := managed.end_lingering()):
        say(f"your services still run while you are logged out; if you no longer need that: {command}")
    return 0


def _end_own_sync_service() -> None:
    from dfs_core.client.sync_service.config import load_folders
    from dfs_core.local.folder_service import end

    if load_folders():
        end()
        out("folders are no longer synced; 'dfs-core folder resume' starts syncing again")
