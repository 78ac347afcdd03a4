"""Keep alerts from being lost or repeated after an upgrade, and in a cluster with *older nodes* (0.14.0 or older).

Newer nodes record a `Notice` for each problem that a receiver was alerted about (`records.py`). Older nodes instead
share one *list* of sent alerts, whose last entry names the problems that are reported and still open. One of them is
the *sender*: the leader, or else the full node with the lowest id. The sender posts to webhooks and ntfy itself, and
each older node runs its own mail commands for every alert that appears in the list. Therefore:

- An alert of an older node counts as delivered to the receivers that older nodes serve (`read_list`).
- While an older node is the sender, newer nodes wait `HEAD_START_S` before they send an alert. If the older node has
  not sent the alert by then, it does not know of the problem.
- While an older node is reachable, newer nodes add their alerts to the list too (`add_to_list`). The older node needs
  them for its mail commands, and in case it becomes the sender.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping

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
from dfs_core.server.problems.alert_names import HEALTH_NAMES, MAJORITY, node_of
from dfs_core.server.records.record_store import Topic
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

HEAD_START_S = 45.0
QUEUE = "alerts owed"  # the document in `NodeState` in which 0.14.0 kept the texts that it could not deliver
_LOST_TEXTS = Notice("some earlier alerts did not reach this receiver; 'dfs-core alerts list' shows them")
_HEALTH = HEALTH_NAMES[0]  # the older nodes' only name for problems of the health
# For older nodes, a missing majority is no problem of its own, but the health AT RISK, which is level 2.
_HEALTH_LEVELS = {MAJORITY: 2} | {name: level for level, name in enumerate(HEALTH_NAMES, 1)}


class _Progress(msgspec.Struct, frozen=True):
    """How far the list of the older nodes was read. It is saved, so its fields keep their names."""

    number: int = 0  # of the last alert that was read or added
    told: dict[str, Known] = {}  # the open problems after that alert, as in `AlertSent.told`
    added: list[int] = []  # the numbers of the alerts that newer nodes have added


class OlderNodes:
    """Translate between the shared records and the list of the older nodes."""

    def __init__(self, context: FullContext, state: NodeState, receivers: Receivers, records: AlertRecords) -> None:
        """Does blocking I/O."""
        self._context = context
        self._state = state
        self._receivers = receivers
        self._records = records
        self._progress = Topic(records.store, "older alerts", _Progress)
        texts_by_receiver = SavedDocument(state, QUEUE, dict[str, msgspec.Raw]).load() or {}
        self._receivers_in_queue = list(texts_by_receiver)

    async def discard_queue(self) -> None:
        """Replace the texts that 0.14.0 had not delivered, which may be false by now, with a notice."""
        for receiver in self._receivers_in_queue:
            self._records.note_notices(receiver, {"lost texts": _LOST_TEXTS})
        if self._receivers_in_queue:
            await asyncio.to_thread(self._state.delete, QUEUE)

    def sent(self) -> list[AlertSent]:
        """Return the alerts that older nodes have sent."""
        added = self._current_progress().added
        return [each for each in self._receivers.book.value.sent if each.number not in added]

    def reachable(self) -> set[NodeId]:
        """Return the older nodes that are reachable and take part in alerts."""
        alive = self._context.peers.alive()
        with_alerts = {node for node, report in self._context.reports.items() if report.alerts and node in alive}
        return with_alerts - self._newer_nodes()

    def sender(self) -> NodeId | None:
        """Return the older node that takes itself for the sender, if there is one."""
        older_nodes = self.reachable()
        candidates = older_nodes | self._newer_nodes()
        leader = self._context.consensus.leader
        sender = leader if leader in candidates else min(candidates)
        return sender if sender in older_nodes else None

    def serves(self, receiver: Receiver, sender: NodeId) -> bool:
        """Return whether an older node delivers to `receiver` when `sender` adds an alert to the list."""
        newer_nodes = self._newer_nodes()
        if receiver.kind != MAIL:
            return sender not in newer_nodes
        # Only the nodes on which a mail receiver was added have its command, and only one of them runs it.
        nodes_with_command = self._receivers.machines(receiver) & (self.reachable() | newer_nodes | {sender})
        if not nodes_with_command:
            return False
        mailing_node = sender if sender in nodes_with_command else min(nodes_with_command)
        return mailing_node not in newer_nodes

    def read_list(self, now_ms: int) -> None:
        """Record the problems that older nodes have reported as new or as ended since the last call."""
        alerts = self._receivers.book.value.sent
        progress = self._current_progress()
        is_first_read = not self._progress.all()
        if not alerts or alerts[-1].number <= progress.number:
            if self.reachable():
                self._progress.note({OLDER_NODES: progress})  # so that the next call is not the first read
            return
        last_alert = alerts[-1]
        open_before = _resolved_texts(progress.told)
        open_now = _resolved_texts(last_alert.told)
        started = {name: text for name, text in open_now.items() if name not in open_before}
        ended = open_before.keys() - open_now.keys()
        for receiver_id in (OLDER_NODES, *self._recipients(last_alert, is_first_read=is_first_read)):
            self._note_delivery(receiver_id, started, ended, now_ms)
        self._open_incidents(started, last_alert.at_ms)
        self._progress.note({OLDER_NODES: replace(progress, number=last_alert.number, told=last_alert.told)})

    def _recipients(self, alert: AlertSent, *, is_first_read: bool) -> list[str]:
        """Return the ids of the receivers to which older nodes have delivered `alert`."""
        receivers = self._receivers.of_alerts()
        if is_first_read:  # all nodes were older until now, so they served every receiver that existed
            return [each.id for each in receivers if each.changed <= alert.at_ms]
        return [each.id for each in receivers if self.serves(each, NodeId(alert.node))]

    def _note_delivery(self, receiver_id: str, started: Mapping[str, str], ended: Collection[str], now_ms: int) -> None:
        """Record that a receiver knows of these problems. `started` has the text for the end of each new problem."""
        notices = {name: Notice(text, ERROR_LEVEL, now_ms) for name, text in started.items()}
        for name in self._records.notices(receiver_id):
            if self._records.released_name(receiver_id, name) in ended:
                notices[name] = Notice("")  # no text about the end is left to send
        self._records.note_notices(receiver_id, notices)

    def _open_incidents(self, started: Mapping[str, str], at_ms: int) -> None:
        """Record an incident for each new problem that has none, or the problem would be reported as ended at once."""
        incidents = self._records.incidents
        incidents.note(
            {name: self._incident(name, text, at_ms) for name, text in started.items() if name not in incidents.all()}
        )

    def _incident(self, name: str, resolved: str, at_ms: int) -> Incident:
        node = node_of(name)
        about = f" about {self._context.events.name_nodes(node.short)}" if node else ""
        summary = f"the problem of an earlier alert{about}"
        return Incident(kind="", summary=summary, resolved=resolved, since_ms=at_ms, is_due=True)

    def add_to_list(self, alert: Alert, text: str, now_ms: int) -> None:
        """Add `alert` to the list of the older nodes."""
        self._records.note_notices(OLDER_NODES, alert.notices)
        progress = self._current_progress()
        open_notices = {
            self._records.released_name(OLDER_NODES, name): notice
            for name, notice in self._records.notices(OLDER_NODES).items()
            if notice.resolved
        }
        # An older sender would report the end of each problem that it does not know, so its problems stay as they are.
        open_problems = progress.told if self.sender() else _in_older_format(open_notices)
        number = progress.number + 1
        added = [*progress.added, number][-SENT_MAX:]
        self._progress.note({OLDER_NODES: _Progress(number, open_problems, added)})
        entry = AlertSent(number, self._context.node.digest, now_ms, text, alert.is_good, open_problems)
        self._receivers.book.note(AlertBook(receivers=[], sent=[entry]))

    def _current_progress(self) -> _Progress:
        return self._progress.all().get(OLDER_NODES, _Progress())

    def _newer_nodes(self) -> set[NodeId]:
        return couriers(self._context)


def _resolved_texts(problems: Mapping[str, Known]) -> dict[str, str]:
    """Return the text for the end of each of the older nodes' `problems`, under the name that newer nodes use.

    Older nodes treat the health as one problem with a level. Newer nodes have a problem for each level (HEALTH_NAMES).
    """
    texts = {}
    for name, problem in problems.items():
        newer_names = HEALTH_NAMES[: problem.level] if name == _HEALTH else (name,)
        for newer_name in newer_names:
            texts[newer_name] = problem.over if newer_name == name else "the health of the cluster has improved"
    return texts


def _in_older_format(notices: Mapping[str, Notice]) -> dict[str, Known]:
    """Return `notices` as the problems of older nodes, with all levels of the health merged into the worst one."""
    problems = {
        name: Known(level=1, over=notice.resolved) for name, notice in notices.items() if name not in _HEALTH_LEVELS
    }
    health_level = max((_HEALTH_LEVELS.get(name, 0) for name in notices), default=0)
    if health_level:
        problems[_HEALTH] = Known(health_level, over="the cluster is HEALTHY again")
    return problems
