"""Keep the alerts whole across an upgrade, and beside nodes of 0.14.0 or older.

Those nodes share one list of sent alerts, the last of which names the problems that were reported. Their sender is the
leader, or else the full node with the lowest id. It serves webhooks and ntfy itself, and each node runs its own mail
commands for every alert that appears in the list. Therefore:

- Their alerts count as told to the receivers that they serve.
- While one of them is the sender, it gets `HEAD_START_S`. What it has not sent by then, it does not know of.
- While one of them is reachable, alerts are also added to their list, for its mail commands and in case it takes over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.alert_messages import AlertBook, AlertSent, Known, Receiver
from dfs_core.model.alerts import Alert, Notice
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import ERROR_LEVEL, Incident
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts.courier import couriers
from dfs_core.server.alerts.receivers import MAIL, SENT_MAX, Receivers
from dfs_core.server.alerts.records import OLDER_NODES, AlertRecords
from dfs_core.server.problems.alert_conditions import HEALTH_NAMES, MAJORITY, node_of
from dfs_core.server.records.record_store import Topic
from dfs_core.store.node_state import NodeState

HEAD_START_S = 45.0
QUEUE = "alerts owed"  # the document in `NodeState` in which 0.14.0 kept the texts that it could not deliver
_LOST_TEXTS = Notice("some earlier alerts did not reach this receiver; 'dfs-core alerts list' shows them")


class _Progress(msgspec.Struct, frozen=True):
    """How far the list of the older nodes was read, and which of its alerts newer nodes have added."""

    number: int = 0
    told: dict[str, Known] = {}
    added: list[int] = []


class OlderNodes:
    """Translate between the shared records and the list of the older nodes."""

    def __init__(self, context: FullContext, state: NodeState, receivers: Receivers, records: AlertRecords) -> None:
        """Does blocking I/O."""
        self._context = context
        self._state = state
        self._receivers = receivers
        self._records = records
        self._progress = Topic(records.store, "older alerts", _Progress)
        queue = state.get(QUEUE)
        self._owed = list(msgspec.msgpack.decode(queue, type=dict[str, msgspec.Raw])) if queue else []

    async def discard_queue(self) -> None:
        """Replace the texts that 0.14.0 had not delivered, which may be false by now, with a notice."""
        for receiver in self._owed:
            self._records.note_notices(receiver, {"lost texts": _LOST_TEXTS})
        if self._owed:
            await asyncio.to_thread(self._state.delete, QUEUE)

    def sent(self) -> list[AlertSent]:
        """Return the alerts that older nodes have sent."""
        added = self._read().added
        return [each for each in self._receivers.book.value.sent if each.number not in added]

    def reachable(self) -> set[NodeId]:
        alive = self._context.peers.alive()
        capable = {node for node, report in self._context.reports.items() if report.alerts and node in alive}
        return capable - couriers(self._context)

    def sender(self) -> NodeId | None:
        """Return the older node that takes itself for the sender, if there is one."""
        older = self.reachable()
        capable, leader = older | couriers(self._context), self._context.consensus.leader
        sender = leader if leader in capable else min(capable)
        return sender if sender in older else None

    def serves(self, receiver: Receiver, sender: NodeId) -> bool:
        """Return whether an older node delivers to `receiver` when `sender` adds an alert to the list."""
        newer = couriers(self._context)
        if receiver.kind != MAIL:
            return sender not in newer
        machines = self._receivers.machines(receiver) & (self.reachable() | newer | {sender})
        return bool(machines) and (sender if sender in machines else min(machines)) not in newer

    def read_list(self, now_ms: int) -> None:
        """Record what older nodes have told the receivers since the last call."""
        sent = self._receivers.book.value.sent
        progress = self._read()
        is_upgrade = not self._progress.all()  # all nodes were older until now
        if not sent or sent[-1].number <= progress.number:
            if self.reachable():
                self._progress.note({OLDER_NODES: progress})
            return
        last = sent[-1]
        before, told = dict(_conditions(progress.told)), dict(_conditions(last.told))
        new = {name: Notice(text, ERROR_LEVEL, now_ms) for name, text in told.items() if name not in before}
        ended = before.keys() - told.keys()
        receivers = [each for each in self._receivers.of_alerts() if self._has_got(each, last, is_upgrade)]
        for receiver in (OLDER_NODES, *(each.id for each in receivers)):
            known = [
                name for name in self._records.notices(receiver) if self._records.released_name(receiver, name) in ended
            ]
            self._records.note_notices(receiver, new | dict.fromkeys(known, Notice("")))
        incidents = self._records.incidents
        incidents.note(
            {name: self._incident(name, told[name], last.at_ms) for name in new if name not in incidents.all()}
        )
        self._progress.note({OLDER_NODES: replace(progress, number=last.number, told=last.told)})

    def add_to_list(self, alert: Alert, text: str, now_ms: int) -> None:
        """Add `alert` to the list of the older nodes."""
        self._records.note_notices(OLDER_NODES, alert.notices)
        progress = self._read()
        # An older sender would report the end of each problem that it does not know.
        notices = self._records.notices(OLDER_NODES).items()
        by_group = {self._records.released_name(OLDER_NODES, name): each for name, each in notices if each.resolved}
        told = progress.told if self.sender() else _released(by_group)
        number = progress.number + 1
        self._progress.note({OLDER_NODES: _Progress(number, told, [*progress.added, number][-SENT_MAX:])})
        entry = AlertSent(number, self._context.node.digest, now_ms, text, alert.is_good, told)
        self._receivers.book.note(AlertBook([], [entry]))

    def _read(self) -> _Progress:
        return self._progress.all().get(OLDER_NODES, _Progress())

    def _has_got(self, receiver: Receiver, alert: AlertSent, is_upgrade: bool) -> bool:
        return receiver.changed <= alert.at_ms if is_upgrade else self.serves(receiver, NodeId(alert.node))

    def _incident(self, name: str, resolved: str, at_ms: int) -> Incident:
        node = node_of(name)
        about = f" about {self._context.events.name_nodes(node.short)}" if node else ""
        return Incident("", f"the problem of an earlier alert{about}", resolved, at_ms, is_due=True)


def _conditions(told: Mapping[str, Known]) -> Iterator[tuple[str, str]]:
    """Yield the name and the text for the end of each condition. For older nodes, the health is one with levels."""
    for name, known in told.items():
        for each in HEALTH_NAMES[: known.level] if name == HEALTH_NAMES[0] else [name]:
            yield each, known.over if each == name else "the health of the cluster has improved"


def _released(notices: Mapping[str, Notice]) -> dict[str, Known]:
    """Return `notices` as older nodes name them. For those, a missing majority is a state of AT RISK."""
    levels = {MAJORITY: 2} | {name: level for level, name in enumerate(HEALTH_NAMES, 1)}
    told = {name: Known(1, each.resolved) for name, each in notices.items() if name not in levels}
    if level := max((levels.get(name, 0) for name in notices), default=0):
        told[HEALTH_NAMES[0]] = Known(level, "the cluster is HEALTHY again")
    return told
