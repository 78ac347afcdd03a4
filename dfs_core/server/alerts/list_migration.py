"""Take over the list of sent alerts that 0.14.0 or older has saved, so that an upgrade neither loses nor repeats one.

The last entry of that list names the problems that are reported and still open.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.alert_messages import AlertSent, Known
from dfs_core.model.alerts import Notice
from dfs_core.model.incidents import ERROR_LEVEL, Incident
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts.receivers import Receivers
from dfs_core.server.alerts.records import AlertRecords
from dfs_core.server.problems.alert_names import HEALTH_NAMES, node_of
from dfs_core.server.records.record_store import Topic
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

QUEUE = "alerts owed"  # the document in `NodeState` in which 0.14.0 kept the texts that it could not deliver
_PROGRESS = "older-nodes"  # the stored name of the record
_LOST_TEXTS = Notice("some earlier alerts did not reach this receiver; 'dfs-core alerts list' shows them")
_HEALTH = HEALTH_NAMES[0]  # the list's only name for problems of the health


class _Progress(msgspec.Struct, frozen=True):
    """How far the list was read. It is saved, so its fields keep their names."""

    number: int = 0  # of the last alert that was read or added
    told: dict[str, Known] = {}  # the open problems after that alert, as in `AlertSent.told`
    added: list[int] = []  # the numbers of the alerts that 0.15.0 to 0.17.0 have added, which the records have too


class AlertListMigration:
    """Reads the stored list into the shared records."""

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
        """Return the alerts that only the list has."""
        added = self._current_progress().added
        return [each for each in self._receivers.book.value.sent if each.number not in added]

    def read_list(self, now_ms: int) -> None:
        """Record the problems that the unread part of the list reports as new or as ended."""
        alerts = self._receivers.book.value.sent
        progress = self._current_progress()
        if not alerts or alerts[-1].number <= progress.number:
            return
        last_alert = alerts[-1]
        open_before = _resolved_texts(progress.told)
        open_now = _resolved_texts(last_alert.told)
        started = {name: text for name, text in open_now.items() if name not in open_before}
        ended = open_before.keys() - open_now.keys()
        for receiver_id in (each.id for each in self._receivers.of_alerts() if each.changed <= last_alert.at_ms):
            self._note_delivery(receiver_id, started, ended, now_ms)
        self._open_incidents(started, last_alert.at_ms)
        self._progress.note({_PROGRESS: replace(progress, number=last_alert.number, told=last_alert.told)})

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

    def _current_progress(self) -> _Progress:
        return self._progress.all().get(_PROGRESS, _Progress())


def _resolved_texts(problems: Mapping[str, Known]) -> dict[str, str]:
    """Return the text for the end of each of the list's `problems`, under the name that the records use.

    The list has the health as one problem with a level. The records have a problem for each level (HEALTH_NAMES).
    """
    texts = {}
    for name, problem in problems.items():
        record_names = HEALTH_NAMES[: problem.level] if name == _HEALTH else (name,)
        for record_name in record_names:
            texts[record_name] = problem.over if record_name == name else "the health of the cluster has improved"
    return texts
