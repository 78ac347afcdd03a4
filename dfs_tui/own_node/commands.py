"""Choose the commands that create and start this machine's node. The functions read files, and so may block."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.local.run_modes import RunMode, existing_node, possible_modes
from dfs_core.local.service import installed_services
from dfs_core.local.service_host import user_name
from dfs_core.local.state import is_node_running
from dfs_core.node_record import DEFAULT_SERVICE
from dfs_core.paths import default_node, local_cluster_of
from dfs_core.system_node import may_use, system_node_in
from dfs_tui.cluster.core_command import CoreCommand

if TYPE_CHECKING:
    from dfs_core.client.texts.pasted_invitation import Invitation
    from dfs_core.local.service import Service


class Setup(NamedTuple):
    """What the user has entered to create a cluster or, with an `invitation`, to join one."""

    mode: RunMode
    data_dir: Path
    options: Mapping[str, str]  # of `init` or `join`, without the dashes
    invitation: Invitation | None
    is_cut_short: bool = False  # the command has failed or was interrupted, but the node exists

    @property
    def is_operator(self) -> bool:
        return self.invitation is not None and self.invitation.role == "operator"


def setup_command(setup: Setup) -> CoreCommand:
    """Return `init`, or `join`, which reads the invitation from a pipe so that neither `ps` nor sudo's log has it."""
    verb = ("join", "-") if setup.invitation else ("init",)
    is_system = setup.mode is RunMode.SYSTEM and not setup.is_operator
    options = [f"--{name}={value}" for name, value in setup.options.items()]
    # With --json, the command does not advise the steps that the dashboard takes next.
    return _command(*verb, "--data-dir", str(setup.data_dir), *options, "--json", system=is_system)


def shown_setup_command(mode: RunMode, *, joins: bool) -> CoreCommand:
    """Return the command for a user who has to run it in a shell."""
    verb = ("join", "INVITATION") if joins else ("init",)
    return _command(*verb, system=mode is RunMode.SYSTEM)


class Start(NamedTuple):
    """A step towards a running node that this user may use. The dashboard detaches it if it is `in_background`."""

    effect: str
    command: CoreCommand
    in_background: bool = False


def missing_steps(data_dir: Path) -> list[Start]:
    """Return the steps that the node in `data_dir` still needs, whether it is new, half set up or only stopped."""
    steps = []
    record = system_node_in(data_dir)
    if record is not None and not may_use(record, os.getuid()):
        admit = CoreCommand(("service", "admit", user_name()), sudo=True, selects_node=False)
        steps.append(Start(f"You become a member of the group {record.group}, which may use the whole cluster.", admit))
    if not is_node_running(data_dir):
        steps.append(_start(data_dir))
    return steps


def _start(data_dir: Path) -> Start:
    if root := local_cluster_of(data_dir):
        return Start("The nodes of its local cluster start.", _command("local", "up", "--root", str(root)))
    place = ("--data-dir", str(data_dir))
    if managed := service_of(data_dir):
        # Unlike `restart`, this also enables the service and repairs its file. It keeps the options.
        return Start("Its service starts, now and at each boot.", service_command(managed, "install", *place))
    is_system = system_node_in(data_dir) is not None
    if is_system or (data_dir == existing_node() and RunMode.USER in possible_modes()):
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
