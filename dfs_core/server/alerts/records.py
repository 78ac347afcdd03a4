"""The records that the full nodes share about alerts, so that any of them can carry on where another has stopped."""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.alert_messages import AlertSent, Known
from dfs_core.model.alerts import Alert, Notice
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import Incident
from dfs_core.server.alerts.receivers import SENT_MAX
from dfs_core.server.problems.alert_conditions import HEALTH_NAMES
from dfs_core.server.records.record_store import RecordStore, Topic

OLDER_NODES = "older-nodes"  # in place of a receiver's id, for what the nodes of 0.14.0 were told


class Mute(msgspec.Struct, frozen=True):
    """The conditions that send no alert until the wall time `until_ms`, each with the highest level that is muted."""

    until_ms: int
    levels: dict[str, int]


class Failure(msgspec.Struct, frozen=True):
    """The last attempt to reach a receiver. It says nothing about other nodes than those that have tried."""

    error: str
    nodes: list[bytes]


class Delivery(msgspec.Struct, frozen=True):
    """An alert, and the ids of the receivers that have got it. Nodes of 0.14.0 do not record those."""

    alert: AlertSent
    receivers: list[str] = []


class AlertRecords:
    """The topics of the alerts. Their names are saved, and sent to other nodes."""

    def __init__(self, store: RecordStore) -> None:
        self.store = store
        self.incidents = Topic(store, "incidents", Incident)  # by the name of the condition
        self.undelivered = Topic(store, "undelivered", Failure)  # by the receiver's id
        self.mutes = Topic(store, "mutes", Mute)  # by kind of problem
        self._notices = Topic(store, "notices", Notice)  # by the receiver's id and the name of the condition
        self._sent = Topic(store, "sent", Delivery)

    def notices(self, receiver: str) -> dict[str, Notice]:
        """Return what the receiver with this id was told, by the name of the condition."""
        prefix = f"{receiver} "
        return {key.removeprefix(prefix): each for key, each in self._notices.all().items() if key.startswith(prefix)}

    def note_notices(self, receiver: str, notices: Mapping[str, Notice | None]) -> None:
        self._notices.note({f"{receiver} {name}": each for name, each in notices.items()})

    def muted(self, now_ms: int) -> set[str]:
        """Return the names of the incidents that are muted, and have not got worse."""
        incidents = self.incidents.all()
        muted = set()
        for mute in self.mutes.all().values():
            names = {
                name for name, level in mute.levels.items() if name in incidents and incidents[name].level <= level
            }
            has_cause = not names.issubset(HEALTH_NAMES)  # otherwise the health state is due to another problem
            if now_ms < mute.until_ms and has_cause:
                muted |= names
        return muted

    def sent(self) -> list[Delivery]:
        """Return the most recent alerts, oldest first."""
        return sorted(self._sent.all().values(), key=lambda each: (each.alert.number, each.alert.at_ms))

    def note_sent(self, alert: Alert, text: str, receiver: str, node: NodeId, now_ms: int) -> None:
        """Record that `node` has delivered `alert`. Receivers that get the same `text` in turn share one entry."""
        sent = self.sent()
        if sent and sent[-1].alert.text == text and receiver not in sent[-1].receivers:
            entry = sent.pop()
        else:
            told = {name: Known(each.level, each.resolved) for name, each in alert.notices.items() if each}
            number = sent[-1].alert.number + 1 if sent else 1
            entry = Delivery(AlertSent(number, node.digest, now_ms, text, alert.is_good, told))
        changes: dict[str, Delivery | None] = dict.fromkeys(map(_key, sent[: 1 - SENT_MAX]))
        self._sent.note(changes | {_key(entry): replace(entry, receivers=[*entry.receivers, receiver])})

    def discard_obsolete(self, receivers: Collection[str], now_ms: int) -> None:
        """Withdraw the mutes that have expired, and the records of receivers other than those with these ids."""
        kept = {*receivers, OLDER_NODES}
        self._notices.note({key: None for key in self._notices.all() if key.partition(" ")[0] not in kept})
        self.undelivered.note(dict.fromkeys(self.undelivered.all().keys() - kept))
        self.mutes.note({kind: None for kind, each in self.mutes.all().items() if each.until_ms <= now_ms})


def _key(entry: Delivery) -> str:
    return f"{entry.alert.number} {entry.alert.at_ms}"
