"""Choose where `init`, `join` and `restore` create a node, and set up its system service if it is the system node."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from dfs_core.cli import service_setup, user_services
from dfs_core.cli.data_dir_access import check_present, new_data_dir
from dfs_core.cli.service_report import wait_for_node
from dfs_core.cli.terminal import say
from dfs_core.errors import DfsError, StoreError
from dfs_core.local.data_disk import check_mounted
from dfs_core.local.environment_file import read_variables
from dfs_core.local.service import Service, ServicePlan, SystemdUnit, service
from dfs_core.local.system_account import acting_as
from dfs_core.machine.node_record import DEFAULT_SERVICE
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.machine.system_node import system_node
from dfs_core.paths import is_prepared, missing_node, node_data_dir, own_node
from dfs_core.util.format import shell_word


@dataclass(frozen=True, slots=True)
class NodePlace:
    """The data directory of a new node. A system node also has its service, and the plan for it."""

    directory: Path
    system_service: tuple[Service, ServicePlan] | None = None

    @property
    def is_system(self) -> bool:
        return self.system_service is not None

    @contextmanager
    def creating(self) -> Iterator[None]:
        """Prepare the machine, and run the block that creates the node as the node's account.

        A failure leaves at most the account and the directory behind, so the command can be repeated.
        """
        if self.system_service is None:
            yield
            return
        managed, plan = self.system_service
        account = service_setup.prepare_machine(managed, plan)
        if plan.environment:  # such as the keys of the bucket that the node claims
            os.environ.update(read_variables(plan.environment))
        with acting_as(account):
            yield

    def start_service(self) -> int:
        """Install and start the service of the system node that was just created, and return the exit code."""
        assert self.system_service is not None
        managed, plan = self.system_service
        try:
            # Record the node before the slow checks: after Ctrl-C, users could otherwise not find out that it exists.
            service_setup.prepare_service(managed, plan)
            service_setup.install_service(managed, plan)
        except DfsError:
            say(f"the node was created, but it has no service yet: {_install_command(self.directory)} tries again")
            raise
        code = wait_for_node(managed)
        if code == 0:
            say(f"the service {managed.name} runs the node, also after a reboot; its log: {managed.logs()}")
        user_services.enable_clients()  # the removal of an earlier node's service has disabled them
        say(service_setup.how_to_admit())
        return code


def place_for_node(data_dir: Path | None, *, system: bool, chunks: str | None) -> NodePlace:
    """Return the place for a new node, given the options of `init` or `join`. Changes nothing.

    Raises a DfsError if its disk is not mounted, or if it is the system node and that cannot be created.
    """
    if not (system or _means_system_node(data_dir)):
        directory = new_data_dir(data_dir)
        check_mounted(directory)
        return NodePlace(directory)
    service_setup.check_root()
    managed = service(DEFAULT_SERVICE, system=True)
    directory = (data_dir or service_setup.default_data_dir(managed)).absolute()
    if service_setup.has_node(directory):
        runs = managed.state().state == "active"
        advice = "'sudo dfs-core status' shows it" if runs else f"{_install_command(directory)} starts it"
        advice = why_rejected(directory) or advice
        raise StoreError(f"there is already a node in {directory}; nothing was changed. {advice}")
    plan = service_setup.with_directories(service_setup.plan_for(managed, directory), chunks)
    if data_dir is None and not is_prepared(directory):
        check_present(directory)
    service_setup.warn_about_variables(directory)
    return NodePlace(directory, (managed, plan))


def awaits_system_node(data_dir: Path | None) -> bool:
    """Return whether `init` would create the first system node of this machine, given the value of --data-dir."""
    if not _means_system_node(data_dir) or ((record := system_node()) and not record.prepared):
        return False
    return not service_setup.has_node(data_dir or service_setup.default_data_dir(service(DEFAULT_SERVICE, system=True)))


def _means_system_node(data_dir: Path | None) -> bool:
    """Return whether root has the package or a prepared system service, and has chosen no other place."""
    if os.geteuid() != 0 or shutil.which("systemctl") is None:
        return False
    unit = SystemdUnit(DEFAULT_SERVICE, system=True)
    if not unit.path.exists():
        return False
    if data_dir is None and not (os.environ.get("DFS_HOME") or own_node()):
        return True
    return os.path.realpath(data_dir or node_data_dir()) == os.path.realpath(service_setup.service_data_dir(unit))


def system_service_command(directory: Path) -> str:
    """Return the quoted command that makes the node in `directory` the system node, or "" if that is not advisable.

    It is advisable if the machine has the package or a system service, and no other system node.
    """
    record = system_node()
    if record is None:
        is_vacant = SystemdUnit(DEFAULT_SERVICE, system=True).path.exists()
    else:
        is_vacant = record.names(directory) or bool(missing_node(record.directory))
    return _install_command(directory) if is_vacant else ""


def _install_command(directory: Path) -> str:
    return f"'sudo dfs-core service install --system --data-dir {shell_word(str(directory))}'"
