"""Turn the synced folders into problems. A summary names only the machine, because alerts send it.

A folder of `sync --watch` is known only by its registration, which ends with that command.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from dfs_core.model.folder_records import WAITING, FolderRecord
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FORGET_FOLDERS, SEE_FOLDERS
from dfs_core.problems.cluster_kinds import FOLDER_FAILING, FOLDER_WAITING
from dfs_core.problems.kind import Kind
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import FOLDER_SILENT
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.api.remembered_folders import RememberedFolders
from dfs_core.server.client_registry import ClientRegistry
from dfs_core.server.node_info import NodeInfo
from dfs_core.util.format import escaped, format_wall


def remembered_problems(context: NodeContext, info: NodeInfo, folders: RememberedFolders) -> Iterator[Problem]:
    records = folders.current().values()
    for record in records:
        if record.has_error:
            yield _stopped(record)
        elif record.state(folders.now_ms()) == "silent":
            yield _silent(record)
    remembered = {each.host for each in records if each.result == WAITING}
    for host in sorted(set(_registered_hosts(context, info)) - remembered):
        yield FOLDER_WAITING(_waiting_summary(escaped(host)), SEE_FOLDERS(which="that"), subject=host)


def _registered_hosts(context: NodeContext, info: NodeInfo) -> Iterator[str]:
    """Yield the host names of the waiting folders that are registered with a full node."""
    reachable = {context.node, *context.peers.alive()}
    for node, report in info.all_reports().items():
        # The last report of a dead node must not bring back a folder that was since synced or forgotten.
        is_superseded = bool(report.records) and node not in reachable
        if context.members.layout.has_role(node, "full") and not is_superseded:
            yield from report.waiting


def registered_problems(here: NodeId, clients: ClientRegistry, folders: RememberedFolders) -> Iterator[Problem]:
    """Yield a problem for each failing folder that is registered with this node, but not remembered."""
    for machine, folder in clients.folders():
        if not folder.problem or folder.waits_on:
            continue
        if not any((each.machine, each.path) == (machine.digest, folder.path) for each in folders.current().values()):
            where = "" if machine == here else f" on {machine.short}"  # the list names this node already
            yield FOLDER_FAILING(
                f"a synced folder{where} is not up to date",
                SEE_FOLDERS(which="its"),
                details=f"the synced folder {folder.path}{where} is not up to date: {folder.problem}",
                subject=folder.path,
            )


def kind_of_error(record: FolderRecord) -> Kind:
    """Return the kind of problem of a folder with an error. A disk that is unplugged needs no answer."""
    return FOLDER_WAITING if record.result == WAITING and not record.is_missing else FOLDER_FAILING


def _stopped(record: FolderRecord) -> Problem:
    machine = NodeId(record.machine)
    kind = kind_of_error(record)
    if kind is FOLDER_WAITING:
        summary = _waiting_summary(machine.short)
        details = f"{summary}: {escaped(record.path)}: {_why(record)}"
    else:
        cause = f": {record.error}" if record.is_missing else ""
        summary = f"a synced folder on {machine.short} is not up to date{cause}"
        details = f"the synced folder {escaped(record.path)} on {machine.short} is not up to date: {_why(record)}"
    problem = kind(summary, *_steps(machine), details=details, nodes=[machine], subject=record.path)
    return replace(problem, since_ms=record.error_ms)


def _waiting_summary(machine: str) -> str:
    return f"a synced folder on {machine} is waiting for confirmation"


def _silent(record: FolderRecord) -> Problem:
    machine = NodeId(record.machine)
    since = format_wall(record.quiet_since_ms)
    return FOLDER_SILENT(
        f"a folder on {machine.short} has not been synced for two weeks",
        *_steps(machine),
        details=f"the folder {escaped(record.path)} on {machine.short} has not been synced since {since}",
        nodes=[machine],
        subject=record.path,
    )


def _why(record: FolderRecord) -> str:
    success = f"last recorded success: {format_wall(record.success_ms) if record.success_ms else 'never'}"
    return f"{escaped(record.error)} ({'paused; ' if record.paused else ''}{success})"


def _steps(machine: NodeId) -> tuple[str, str]:
    return SEE_FOLDERS(which="that"), FORGET_FOLDERS(machine=machine.short)
