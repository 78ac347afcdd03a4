"""Store the receivers of alerts, and share them among the full nodes.

The *book* (`AlertBook`) has the receivers, and the sent alerts that 0.14.0 has stored (`list_migration.py`). A removed
receiver stays in it as a record with `removed`, so that a merge does not bring it back.

A receiver can be a shell command. Such a command is never copied to other nodes, because that would let anyone who can
add a receiver run anything on them. Heartbeats are records of their own, outside the book.
"""

from __future__ import annotations

from blake3 import blake3
from msgspec.structs import replace

from dfs_core.encoding.alert_messages import AlertBook, MergeAlerts, Receiver
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import InvalidInput, NotFound
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts.delivery import checked_address, without_secrets
from dfs_core.server.dispatch import answers
from dfs_core.server.records.record_store import RecordStore, Topic
from dfs_core.server.records.shared_state import MERGE_TIMEOUT_S, SharedState, checksum, latest
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange

# Documents in `NodeState`.
BOOK = "alerts"
COMMANDS = "alert commands"

RECEIVERS_MAX = 20
SENT_MAX = 50

# The kinds of receiver that need special treatment.
MAIL = "mail"
HEARTBEAT = "heartbeat"


def merged(one: AlertBook, other: AlertBook) -> AlertBook:
    """Merge two books. The last release must get the same result, because nodes compare checksums."""
    records = latest(
        [*other.receivers, *one.receivers],
        key=lambda record: (record.id, record.node),
        order=lambda record: (record.changed, record.removed),
    )
    records.sort(key=lambda record: (-record.changed, record.id, record.node))  # newest first
    current = [record for record in records if not record.removed]
    removed = [record for record in records if record.removed]
    sent_by_number = {(alert.number, alert.node): alert for alert in (*one.sent, *other.sent)}
    sent = [sent_by_number[number] for number in sorted(sent_by_number)]
    return AlertBook(current + removed[:RECEIVERS_MAX], sent[-SENT_MAX:])


class SharedBook(SharedState[AlertBook]):
    """This full node's copy of the `AlertBook`."""

    def __init__(self, context: FullContext, state: NodeState) -> None:
        """Load the saved book. Does blocking I/O."""
        self._document = SavedDocument(state, BOOK, AlertBook)
        book = self._document.load() or AlertBook()
        super().__init__(context, "alerts", "save and share the list of alert receivers", book)

    def _merged(self, one: AlertBook, other: AlertBook) -> AlertBook:
        return merged(one, other)

    def _write(self, value: AlertBook) -> None:
        self._document.save(value)

    def _changed(self) -> None:
        self.checksum = checksum(self.value)

    def _differs(self, report: NodeReport) -> bool:
        return report.alerts not in ("", self.checksum)

    async def _exchange(self, node: NodeId) -> AlertBook:
        return await self._context.peers.call(node, MergeAlerts(self.value), timeout_s=MERGE_TIMEOUT_S)

    @answers(MergeAlerts)
    async def _merge(self, exchange: Exchange, request: MergeAlerts) -> None:
        await self._accept(request.book)
        await exchange.respond(self.value)


class Receivers:
    """The receivers of all kinds. A change raises StoreError if this node cannot save it."""

    def __init__(self, context: FullContext, state: NodeState, records: RecordStore) -> None:
        """Load the saved receivers. Does blocking I/O."""
        self._context = context
        self.book = SharedBook(context, state)
        self._heartbeats = Topic(records, "heartbeats", Receiver)
        self._commands_document = SavedDocument(state, COMMANDS, dict[str, str])
        self._commands = self._commands_document.load() or {}

    def records(self) -> list[Receiver]:
        """Return the receivers. A mail receiver has one record for each machine on which it was added."""
        in_book = [record for record in self.book.value.receivers if not record.removed]
        return [*in_book, *self._heartbeats.all().values()]

    def by_id(self) -> dict[str, Receiver]:
        return {each.id: each for each in self.records()}

    def of_alerts(self) -> list[Receiver]:
        """Return one record of each receiver that gets messages."""
        return [each for each in self.by_id().values() if each.kind != HEARTBEAT]

    def machines(self, receiver: Receiver) -> set[NodeId]:
        """Return the nodes on which a mail receiver was added."""
        return {NodeId(each.node) for each in self.records() if each.id == receiver.id and each.node}

    def address(self, receiver: Receiver) -> str:
        """Return the address or command of `receiver`, or "" if this node does not have it."""
        if receiver.kind != MAIL:
            return receiver.address
        if self._context.node not in self.machines(receiver):
            return ""
        return self._commands.get(receiver.id, "")

    def find(self, text: str) -> Receiver:
        """Return the receiver whose id starts with `text`. Raises NotFound unless exactly one does."""
        matches = [receiver for receiver in self.by_id().values() if text and receiver.id.startswith(text.lower())]
        if len(matches) != 1:
            raise NotFound(f"{text!r} does not match exactly one receiver's id: 'dfs-core alerts list' shows them")
        return matches[0]

    async def add(self, kind: str, address: str) -> Receiver:
        """Add a receiver, and return it. Raises InvalidInput if the address is not usable, or at the limit."""
        address = checked_address(kind, address)
        receiver_id = blake3(f"{kind} {address}".encode()).hexdigest(4)
        if len(self.by_id().keys() | {receiver_id}) > RECEIVERS_MAX:
            raise InvalidInput(f"the limit of {RECEIVERS_MAX} alert receivers is reached: remove one first")
        receiver = Receiver(receiver_id, kind, without_secrets(kind, address), address, changed=self._next_change())
        if kind == MAIL:
            await self._save_commands(self._commands | {receiver_id: address})
            receiver = replace(receiver, address="", node=self._context.node.digest)
        if kind == HEARTBEAT:
            await self._heartbeats.change({receiver_id: receiver})
        else:
            await self.book.change(AlertBook([receiver]))
        return receiver

    async def remove(self, receiver: Receiver) -> None:
        if receiver.kind == HEARTBEAT:
            await self._heartbeats.change({receiver.id: None})
            return
        records = [each for each in self.records() if each.id == receiver.id]
        changed = self._next_change()
        removals = [replace(record, address="", removed=True, changed=changed) for record in records]
        await self.book.change(AlertBook(removals))
        if receiver.id in self._commands:
            commands = dict(self._commands)
            del commands[receiver.id]
            await self._save_commands(commands)

    def _next_change(self) -> int:
        """Return the time of a new change. It follows all changes in the book, even if this node's clock is behind."""
        now_ms = int(self._context.clock.wall() * 1000)
        last_change = max((record.changed for record in self.book.value.receivers), default=-1)
        return max(now_ms, last_change + 1, 0)

    async def _save_commands(self, commands: dict[str, str]) -> None:
        await self._commands_document.save_in_thread(commands)
        self._commands = commands
