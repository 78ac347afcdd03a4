"""Find the one state of this machine's node: from its socket, else from its files, else from its service.

Only root can look into the system node's directory. Other users learn why that node has ended from its service, whose
last run may be outdated. Their result is then not `is_certain`, and `sudo dfs-core service examine` prints one that is.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from dfs_core.autolock.disk_key import available_key
from dfs_core.autolock.slots import read_slots
from dfs_core.errors import DfsError, NodeLocked, NodeNotRunning
from dfs_core.local.begun_setup import begun_directory, recorded_directory
from dfs_core.local.data_disk import missing_disk
from dfs_core.local.service import ServiceState, installed_services
from dfs_core.local.service_plan import REJECTED_CODE
from dfs_core.local.service_text import state_text
from dfs_core.local.state import is_node_running
from dfs_core.machine.directory_state import State, state_on_disk
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.machine.system_node import may_use, system_node_in
from dfs_core.paths import record_naming
from dfs_core.problems.advice import FORCE_FIRST
from dfs_core.problems.text_parsers import decode_message, decode_refusal, says_no_marker

ANSWER_S = 5.0
VACANT = (State.NO_NODE, State.UNFINISHED)  # the states in which nothing stands in the way of a new node


class Machine(msgspec.Struct, frozen=True):
    """The state of this machine, and what its next steps depend on. `data_dir` is "" if it has no place for a node."""

    state: State
    data_dir: str = ""
    reason: str = ""  # why the node is in this state, if that is known
    is_certain: bool = True
    may_use: bool = True  # False until this user is admitted to the system node
    is_left_out: bool = False  # a forced recovery has removed it, so it may have files that the cluster lacks
    needs_key: bool = False  # it does not run, and commands on its directory need `unlock` first
    role: str = ""  # of a removed node, if known

    @property
    def directory(self) -> Path:
        return Path(self.data_dir)


def node_directory() -> Path | None:
    """Return the directory of this machine's node, whatever its state and even if this user may not use it, or None.

    Blocks. Raises ConfigError if a record cannot be read.
    """
    return begun_directory() or recorded_directory()


async def examine(data_dir: Path | None = None) -> Machine:
    """Return the state of the node in `data_dir`, by default `node_directory()`. Raises like that function."""
    data_dir = data_dir or await asyncio.to_thread(node_directory)
    if data_dir is None:
        return Machine(State.NO_NODE)
    machine = await _ask_node(data_dir) or await asyncio.to_thread(_examine_stopped, data_dir)
    record = await asyncio.to_thread(system_node_in, data_dir)
    return replace(machine, may_use=record is None or await asyncio.to_thread(may_use, record, os.getuid()))


async def _ask_node(data_dir: Path) -> Machine | None:
    from dfs_core.client import Client

    if not await asyncio.to_thread(is_node_running, data_dir):
        return None
    try:
        async with asyncio.timeout(ANSWER_S), await Client.connect(data_dir=data_dir) as client:
            await client.status()
    except NodeLocked as error:
        return Machine(State.LOCKED, str(data_dir), error.problem)
    except NodeNotRunning:
        return None
    except (DfsError, TimeoutError):  # it is busy, or refuses this user
        pass
    return Machine(State.RUNNING, str(data_dir))


def _examine_stopped(data_dir: Path) -> Machine:
    record = record_naming(data_dir)
    service, mounts = _service_of(data_dir)
    state = state_on_disk(data_dir, record)
    if state is None and record is not None and not record.prepared:
        machine = _told_by(service, data_dir)
    elif state is None or state is State.NO_NODE:
        machine = Machine(State.UNFINISHED if begun_directory() == data_dir else State.NO_NODE, str(data_dir))
    elif state is State.REMOVED:
        machine = replace(_removed(data_dir, why_rejected(data_dir)), needs_key=_needs_key(data_dir))
    else:
        machine = Machine(state, str(data_dir))
    machine = replace(machine, is_certain=state is not None)
    if machine.state is State.MISSING and (point := missing_disk(data_dir, mounts)):
        return replace(machine, reason=f"no disk is mounted at {point}")
    if machine.state is State.STOPPED and service is not None and service.state != "inactive":
        return replace(machine, reason=f"its service is {state_text(service, data_dir, mounts)}")
    return machine


def _service_of(data_dir: Path) -> tuple[ServiceState | None, tuple[Path, ...]]:
    """Return the state of the node's service, and the mount points that it needs."""
    for managed in installed_services(data_dir):
        with suppress(OSError, DfsError):
            plan = managed.installed_plan()
            return managed.state(), plan.mounts if plan else ()
    return None, ()


def _told_by(service: ServiceState | None, data_dir: Path) -> Machine:
    if service is not None and service.exit_code == REJECTED_CODE:
        return _removed(data_dir, service.detail)
    is_missing = service is not None and says_no_marker(service.detail)
    return Machine(State.MISSING if is_missing else State.STOPPED, str(data_dir))


def _removed(data_dir: Path, message: str) -> Machine:
    from dfs_core.store.data_dir import marker_of

    role = ""
    with suppress(DfsError):
        role = marker_of(data_dir).role
    reason, refusal = decode_message(message).problem, decode_refusal(message)
    if refusal.is_removed:  # the state says it all
        reason = ""
    elif refusal.destroyed:  # the others have no majority without this node, so they could not admit it again
        reason += f"; {FORCE_FIRST(node=refusal.destroyed)}"
    return Machine(State.REMOVED, str(data_dir), reason, is_left_out=refusal.is_given_up, role=role)


def _needs_key(data_dir: Path) -> bool:
    with suppress(DfsError, OSError):
        slots = read_slots(data_dir)
        return slots is not None and available_key(data_dir, slots) is None
    return False
