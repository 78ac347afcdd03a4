"""Choose the commands that create and start this machine's node. The functions read files, and so may block."""

from __future__ import annotations

import os
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.local.begun_setup import begun_setup
from dfs_core.local.machine_state import Machine, node_directory
from dfs_core.local.run_modes import RunMode, possible_modes, usual_data_dir
from dfs_core.local.service import installed_services
from dfs_core.local.service_host import user_name
from dfs_core.local.service_plan import SYSTEM_USER
from dfs_core.local.state import is_node_running
from dfs_core.machine.directory_state import State
from dfs_core.machine.node_record import DEFAULT_SERVICE
from dfs_core.machine.system_node import may_use, system_node_in
from dfs_core.paths import default_node, local_cluster_of
from dfs_tui.cluster.core_command import CoreCommand

if TYPE_CHECKING:
    from dfs_core.client.texts.pasted_invitation import Invitation
    from dfs_core.local.service import Service
    from dfs_core.sync.service.config import SyncedFolder


class Way(StrEnum):
    """A way in which a machine gets a node. The values are the dashboard's actions."""

    CREATE = "create_cluster"
    JOIN = "join_cluster"
    RESTORE = "restore_cluster"


class Setup(NamedTuple):
    """What the user has entered to create, join or restore a cluster."""

    way: Way
    mode: RunMode
    data_dir: Path
    options: Sequence[str]  # of the command
    invitation: Invitation | None = None
    is_cut_short: bool = False  # the command has failed or was interrupted, but the node exists
    folders: Sequence[SyncedFolder] = ()  # of the practice cluster, to take along

    @property
    def is_operator(self) -> bool:
        return self.invitation is not None and self.invitation.role == "operator"

    @property
    def listen(self) -> str | None:
        return next((each.removeprefix("--listen=") for each in self.options if each.startswith("--listen=")), None)

    @property
    def is_system(self) -> bool:
        return self.mode is RunMode.SYSTEM and not self.is_operator


def offered_directories(machine: Machine) -> dict[RunMode, Path]:
    """Return the directory for a new node in each possible mode, the best first. An unfinished setup keeps its own."""
    directories = {mode: usual_data_dir(mode) for mode in possible_modes()}
    if machine.state is not State.UNFINISHED:
        return directories
    is_system = is_system_directory(machine.directory)
    begun = {mode: machine.directory for mode in directories if (mode is RunMode.SYSTEM) == is_system}
    return begun | {mode: each for mode, each in directories.items() if mode not in begun}


def setup_command(setup: Setup) -> CoreCommand:
    """Return the command. `join` reads the invitation from a pipe, so that neither `ps` nor sudo's log has it."""
    verb = {Way.CREATE: ("init",), Way.JOIN: ("join", "-"), Way.RESTORE: ("recovery", "restore")}[setup.way]
    # With --json, the command does not advise the steps that the dashboard takes next.
    return _command(*verb, "--data-dir", str(setup.data_dir), *setup.options, "--json", system=setup.is_system)


def shown_setup_command(mode: RunMode, way: Way) -> CoreCommand:
    """Return the command for a user who has to run it in a shell."""
    words = {Way.CREATE: "init", Way.JOIN: "join INVITATION", Way.RESTORE: "recovery restore --from VAULT"}[way]
    return _command(*words.split(), system=mode is RunMode.SYSTEM)


def command_on(data_dir: Path, *arguments: str) -> CoreCommand:
    """Return a command that needs the files in `data_dir`, with sudo if those are the system node's."""
    return CoreCommand(arguments, sudo=is_system_directory(data_dir) and os.geteuid() != 0, selects_node=False)


def is_system_directory(data_dir: Path) -> bool:
    setup = begun_setup()
    is_begun = setup is not None and setup.is_system and Path(setup.data_dir) == data_dir
    return is_begun or system_node_in(data_dir) is not None


def removal_command(data_dir: Path) -> CoreCommand | None:
    """Return the command that makes dfs let go of the node in `data_dir`, or None if it has no service."""
    if managed := service_of(data_dir):
        return service_command(managed, "remove")
    return _command("service", "remove", system=True) if system_node_in(data_dir) else None


class Start(NamedTuple):
    """A step towards a running node that this user may use. The dashboard detaches it if it is `in_background`."""

    effect: str
    command: CoreCommand
    in_background: bool = False


def missing_steps(data_dir: Path) -> list[Start]:
    """Return the steps that the node in `data_dir` still needs, whether it is new, half set up or only stopped."""
    start = [] if is_node_running(data_dir) else [_start(data_dir)]
    record = system_node_in(data_dir)
    if record is None:  # the start of a system node writes the record that the admission needs
        return [*start, _admission(SYSTEM_USER)] if is_system_directory(data_dir) and os.geteuid() != 0 else start
    return start if may_use(record, os.getuid()) else [_admission(record.group), *start]


def _admission(group: str) -> Start:
    admit = CoreCommand(("service", "admit", user_name()), sudo=True, selects_node=False)
    return Start(f"You are added to the group {group}, which may use the whole cluster.", admit)


def _start(data_dir: Path) -> Start:
    if root := local_cluster_of(data_dir):
        return Start("The nodes of its local cluster start.", _command("local", "up", "--root", str(root)))
    place = ("--data-dir", str(data_dir))
    if managed := service_of(data_dir):
        # Unlike `restart`, this also enables the service and repairs its file. It keeps the options.
        return Start("Its service starts, now and at each boot.", service_command(managed, "install", *place))
    is_system = is_system_directory(data_dir)
    if is_system or (data_dir == node_directory() and RunMode.USER in possible_modes()):
        install = _command("service", "install", *place, system=is_system)
        return Start("It gets a service, which starts it now and at each boot.", install)
    effect = "It keeps running after you quit, but does not start by itself after a reboot."
    return Start(effect, _command("node", *place), in_background=True)


def service_of(data_dir: Path) -> Service | None:
    return next(iter(installed_services(data_dir)), None)


def service_command(managed: Service, *arguments: str) -> CoreCommand:
    unit = () if managed.name == DEFAULT_SERVICE else ("--unit", managed.name)
    return _command("service", *arguments, *unit, system=managed.system)


def default_service_command(verb: str, *, for_sync: bool) -> CoreCommand:
    """Return `service VERB` for the default node, or for the sync service, which is always the user's own."""
    data_dir = None if for_sync else default_node()
    if data_dir is None:
        return _command("service", verb)
    if managed := service_of(data_dir):
        return service_command(managed, verb)
    return _command("service", verb, system=system_node_in(data_dir) is not None)


def _command(*arguments: str, system: bool = False) -> CoreCommand:
    if system:
        return CoreCommand((*arguments, "--system"), sudo=os.geteuid() != 0, selects_node=False)
    return CoreCommand(arguments, selects_node=False)
