"""Find out how this machine can run a node for this user. All of this blocks."""

from __future__ import annotations

import os
import shutil
import stat
import sys
from enum import StrEnum
from itertools import chain, count
from pathlib import Path

from dfs_core.disk import presence
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.local.service import has_service_manager, program, service
from dfs_core.local.service_host import run_program
from dfs_core.local.service_plan import SYSTEM_DATA_DIR
from dfs_core.machine.directory_state import UNFINISHED_NAME, has_remains, state_on_disk
from dfs_core.machine.node_record import DEFAULT_SERVICE, system_path
from dfs_core.machine.system_node import system_node, system_node_in
from dfs_core.model.members.member import split_host_port
from dfs_core.paths import is_default_home, node_data_dir, own_node


class RunMode(StrEnum):
    """A way to keep a node running."""

    SYSTEM = "system service"
    USER = "service of your user"
    BACKGROUND = "background process"


def possible_modes() -> list[RunMode]:
    """Return the ways in which a node without a service can run here, the best first."""
    found = []
    if has_service_manager():
        if _allows_system_service():
            found.append(RunMode.SYSTEM)
        if _allows_user_service():
            found.append(RunMode.USER)
    return found or [RunMode.BACKGROUND]


def _allows_system_service() -> bool:
    if sys.platform != "linux" or not is_default_home() or own_node() is not None:
        return False  # this user's commands would not find a system node
    if os.geteuid() != 0 and shutil.which("sudo") is None:
        return False
    needed = (program()[0], __file__, shutil.__file__)  # the command, dfs, and Python's own library
    return all(_is_public(Path(each)) for each in needed)


def _is_public(file: Path) -> bool:
    """Return whether other accounts can reach `file`. They cannot use a checkout in a private home directory."""
    return all(parent.stat().st_mode & stat.S_IXOTH for parent in file.resolve().parents)


def _allows_user_service() -> bool:
    if service(DEFAULT_SERVICE, system=False).is_installed():  # it runs the node of another DFS_HOME
        return False
    if sys.platform == "darwin":
        return True
    asked = run_program(["systemctl", "--user", "show-environment"])  # fails after `su`
    return asked is not None and asked.returncode == 0


def usual_data_dir(mode: RunMode) -> Path:
    """Return the directory that a new node gets unless the user chooses one. It never has an earlier node's data."""
    usual = node_data_dir()
    if mode is RunMode.SYSTEM:
        record = system_node()
        usual = record.directory if record else system_path(str(SYSTEM_DATA_DIR))
    candidates = chain([usual], (usual.with_name(f"{usual.name}-{number}") for number in count(2)))
    return next(each for each in candidates if _is_free(each))


def _is_free(data_dir: Path) -> bool:
    record = system_node_in(data_dir)
    if state_on_disk(data_dir, None) is None:
        return record is None or record.prepared
    return os.path.lexists(data_dir / UNFINISHED_NAME) or not has_remains(data_dir)


def address_error(address: str) -> str:
    """Return why a node would not accept `address` as that of another node, or ""."""
    try:
        split_host_port(address)
    except InvalidInput as error:
        return str(error)
    return ""


def listen_error(data_dir: Path, listen: str | None) -> ConfigError | None:
    """Return the error that a new node in `data_dir` would get when it opens its port, or None if the port is
    usable.
    """
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.members.addresses import check_listening
    from dfs_core.store.data_dir import MARKER_NAME

    if presence.exists(data_dir / MARKER_NAME):  # that node may be using the port; `init` reports it later
        return None
    config = NodeConfig.load(data_dir, {"listen": listen})
    try:
        check_listening(config.listen)
    except ConfigError as error:
        return error
    return None
