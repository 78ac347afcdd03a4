"""Remember the synced folders of all machines, so that one which stops is noticed although its machine is silent.

A record lasts until its sync service reports the folder's removal, its machine is removed, or the owner forgets it.
"""

from __future__ import annotations

from msgspec.structs import replace

from dfs_core.encoding.synced_folder_messages import (
    ForgetFolders,
    ListRememberedFolders,
    RememberedFolder,
    RememberedFoldersListed,
    ReportFolder,
    ReportFolderRemoved,
)
from dfs_core.errors import InvalidInput, NoMajority, NotFound
from dfs_core.model.folder_records import FAILING, TOPIC, WAITING, FolderRecord
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.node_names import NameRegistry
from dfs_core.server.records.record_store import RecordStore, Topic
from dfs_core.transport.exchange import Exchange

# All records travel in one message.
FOLDERS_MAX = 1000
OF_ONE_MACHINE_MAX = 100
TEXT_BYTES_MAX = 500
NAME_BYTES_MAX = 64


class RememberedFolders:
    """The records of synced folders, and the handlers of the requests about them."""

    def __init__(self, context: FullContext, records: RecordStore, names: NameRegistry) -> None:
        self._context = context
        self._records = records
        self._names = names
        self._topic = Topic(records, TOPIC, FolderRecord)

    def current(self) -> dict[str, FolderRecord]:
        """Return the records of the members' folders by name, and delete those of removed members."""
        found, removed = {}, []
        for name, record in self._topic.all().items():
            member = self._context.members.member(NodeId(record.machine))
            if member is None:  # this node has not learned of its admission yet
                continue
            if member.listed:
                found[name] = record
            else:
                removed.append(name)
        if removed:
            self._topic.note(dict.fromkeys(removed))
        return found

    def now_ms(self) -> int:
        return int(self._context.clock.wall() * 1000)

    @answers(ReportFolder)
    async def _report(self, exchange: Exchange, report: ReportFolder) -> None:
        if report.result in (FAILING, WAITING) and self._context.consensus.leader is None:
            # Otherwise the node of a laptop would bring home, as days old, an error that only the trip has caused.
            raise NoMajority([])
        machine = exchange.link.peer or self._context.node
        name = _name(machine, report.id)
        path = _shortened(report.path, TEXT_BYTES_MAX)
        await self._records.synchronize()
        known = self.current()
        # A folder whose list was lost gets a new id when it is added again.
        replaced = [other for other, each in known.items() if (each.machine, each.path) == (machine.digest, path)]
        now_ms = self.now_ms()
        record = known.get(name)
        if record is None:
            record = FolderRecord(machine.digest, started_ms=now_ms)
            if not replaced:
                _check_room(known, machine)
        host, key = _shortened(report.host, NAME_BYTES_MAX), _shortened(report.key, TEXT_BYTES_MAX)
        record = replace(record, host=host, path=path, key=key).with_pause(report.paused, now_ms)
        record = record.with_result(report.result, _shortened(report.error, TEXT_BYTES_MAX), now_ms)
        self._topic.note({**dict.fromkeys(replaced), name: record})

    @answers(ReportFolderRemoved)
    async def _remove(self, exchange: Exchange, report: ReportFolderRemoved) -> None:
        name = _name(exchange.link.peer or self._context.node, report.id)
        await self._records.synchronize()
        if name not in self._topic.all() and self._context.consensus.leader is None:
            raise NoMajority([])  # only the nodes that this one cannot reach may have the record
        await self._topic.change({name: None})

    @answers(ListRememberedFolders)
    async def _list(self, exchange: Exchange, _: ListRememberedFolders) -> None:
        await self._records.synchronize()
        await exchange.respond(self._listing(self.current()))

    @answers(ForgetFolders)
    async def _forget(self, exchange: Exchange, request: ForgetFolders) -> None:
        machine = self._names.resolve(request.machine)
        wanted = request.folder.rstrip("/") or request.folder
        await self._records.synchronize()
        chosen = {
            name: each
            for name, each in self.current().items()
            if each.machine == machine.digest and wanted in ("", each.path, each.key)
        }
        if not chosen:
            which = f" {wanted[:TEXT_BYTES_MAX]!r}" if wanted else ""
            raise NotFound(f"{machine.short} has no synced folder{which}: 'dfs-core folder list --all' lists them")
        await self._topic.change(dict.fromkeys(chosen))
        await exchange.respond(self._listing(chosen))

    def _listing(self, records: dict[str, FolderRecord]) -> RememberedFoldersListed:
        now_ms = self.now_ms()
        folders = [
            RememberedFolder(
                machine=self._names.label(NodeId(each.machine)),
                node=str(NodeId(each.machine)),
                path=each.path,
                key=each.key,
                state=each.state(now_ms),
                success_ms=each.success_ms,
                error=each.error,
                error_ms=each.error_ms,
            )
            for each in records.values()
        ]
        return RememberedFoldersListed(sorted(folders, key=lambda each: (each.machine, each.path)))


def _name(machine: NodeId, folder_id: str) -> str:
    return f"{machine} {_shortened(folder_id, NAME_BYTES_MAX)}"


def _shortened(text: str, size: int) -> str:
    return text[:size].encode()[:size].decode(errors="ignore")


def _check_room(known: dict[str, FolderRecord], machine: NodeId) -> None:
    count = sum(each.machine == machine.digest for each in known.values())
    if count >= OF_ONE_MACHINE_MAX or len(known) >= FOLDERS_MAX:
        raise InvalidInput(f"at most {OF_ONE_MACHINE_MAX} folders of a machine are kept, and {FOLDERS_MAX} in all")
