"""Turn the synced folders into problems. A summary names only the machine, because alerts send it.

`sync --watch` and the sync service of dfs 0.14.0 are known only by their registrations, which end with them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from dfs_core.model.folder_records import FAILING, WAITING, FolderRecord
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FORGET_FOLDERS, SEE_FOLDERS
from dfs_core.problems.cluster_kinds import FOLDER_FAILING, FOLDER_WAITING
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import FOLDER_SILENT
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.api.remembered_folders import RememberedFolders
from dfs_core.server.client_registry import ClientRegistry
from dfs_core.server.node_info import NodeInfo
from dfs_core.util.format import escaped, format_wall


def remembered_problems(context: NodeContext, info: NodeInfo, folders: RememberedFolders) -> Iterator[Problem]:
    waiting: dict[bytes, list[FolderRecord]] = defaultdict(list)
    records = folders.current().values()
    for record in records:
        state = record.state(folders.now_ms())
        if state == WAITING:
            waiting[record.machine].append(record)
        elif state == FAILING:
            yield _failing(record)
        elif state == "silent":
            yield _silent(record)
    for of_machine in waiting.values():
        yield _waiting(of_machine, records)
    remembered = {of_machine[0].host for of_machine in waiting.values()}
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


def _failing(record: FolderRecord) -> Problem:
    machine = NodeId(record.machine)
    problem = FOLDER_FAILING(
        f"a synced folder on {machine.short} is not up to date",
        *_steps(machine),
        details=f"the synced folder {escaped(record.path)} on {machine.short} is not up to date: {_why(record)}",
        nodes=[machine],
        subject=record.path,
    )
    return replace(problem, since_ms=record.error_ms)


def _waiting(records: Sequence[FolderRecord], of_cluster: Iterable[FolderRecord]) -> Problem:
    """Return the one problem of all waiting folders of a machine."""
    machine = NodeId(records[0].machine)
    summary = _waiting_summary(machine.short)
    first, *others = sorted(records, key=lambda each: each.path)
    more = f"; {len(others)} more there are waiting, too" if others else ""
    details = f"{summary}: {escaped(first.path)}: {_why(first)}{more}"
    # Alerts tell these problems apart by their subject, which is the host name for nodes of 0.14.0.
    has_namesake = any(each.host == first.host and each.machine != first.machine for each in of_cluster)
    subject = f"{first.host} ({machine.short})" if has_namesake else first.host
    problem = FOLDER_WAITING(summary, *_steps(machine), details=details, nodes=[machine], subject=subject)
    return replace(problem, since_ms=min(each.error_ms for each in records))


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
