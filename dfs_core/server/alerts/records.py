"""The records that the full nodes share about alerts, so that any of them can carry on where another has stopped."""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.alert_messages import AlertSent, Known
from dfs_core.model.alerts import Alert, Notice, format_time
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import Condition, Incident
from dfs_core.problems.advice import UNMUTE, with_advice
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import KINDS
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.alerts.grouped_records import GroupedTopic, ReleasedNames, Stored
from dfs_core.server.alerts.receivers import SENT_MAX
from dfs_core.server.problems.alert_names import HEALTH_NAMES
from dfs_core.server.records.record_store import RecordStore, Topic


class Mute(msgspec.Struct, frozen=True):
    """The conditions that send no alert until the wall time `until_ms`, each with the highest level that is muted.

    `levels` also has the groups of its things. A mute that 0.15.0 has stored has only those, and no `has_things`.
    """

    until_ms: int
    levels: dict[str, int]
    has_things: bool = False


class Failure(msgspec.Struct, frozen=True):
    """The last attempt to reach a receiver. It says nothing about other nodes than those that have tried."""

    error: str
    nodes: list[bytes]


class Delivery(msgspec.Struct, frozen=True):
    """An alert, and the ids of the receivers that have got it. 0.14.0 has stored no ids."""

    alert: AlertSent
    receivers: list[str] = []


class AlertRecords:
    """The topics of the alerts. Their names are saved, and sent to other nodes."""

    def __init__(self, context: NodeContext, store: RecordStore) -> None:
        self.store = store
        self._released = ReleasedNames(context, store)
        self.incidents = GroupedTopic(  # by the name of the condition
            Topic(store, "incidents", Stored),
            Incident,
            self._released.of,
            lambda each: (each.is_due, each.level, each.observed_s),
        )
        self.undelivered = Topic(store, "undelivered", Failure)  # by the receiver's id
        self.mutes = Topic(store, "mutes", Mute)  # by kind of problem
        self._notices = GroupedTopic(  # by the receiver's id and the name of the condition
            Topic(store, "notices", Stored),
            Notice,
            self._released_key,
            lambda each: (bool(each.resolved), each.level, each.at_ms),
        )
        self._sent = Topic(store, "sent", Delivery)

    def notices(self, receiver: str) -> dict[str, Notice]:
        """Return what the receiver with this id was told, by the name of the condition."""
        prefix = f"{receiver} "
        return {key.removeprefix(prefix): each for key, each in self._notices.all().items() if key.startswith(prefix)}

    def note_notices(self, receiver: str, notices: Mapping[str, Notice | None]) -> None:
        self._notices.note({f"{receiver} {name}": each for name, each in notices.items()})

    def released_name(self, receiver: str, name: str) -> str:
        """Return the name of the group in which the notice `name` of `receiver` is stored."""
        return self._notices.group_of(f"{receiver} {name}").partition(" ")[2]

    def _released_key(self, key: str) -> str:
        receiver, _, name = key.partition(" ")
        return f"{receiver} {self.incidents.group_of(name)}"

    def split_groups(self, present: Mapping[str, Condition]) -> None:
        """Apply what 0.15.0 has stored about a group to each of its things that is failing now."""
        self._split_incidents(present)
        incidents = self.incidents.all()
        things: dict[str, Incident | Condition] = {**incidents, **present}
        groups = {name: group for name in things if (group := self.incidents.group_of(name)) not in things}
        notices = self._notices.all()
        for receiver in {key.partition(" ")[0] for key in notices} if groups else ():
            told = self.notices(receiver)
            changes: dict[str, Notice | None] = {group: None for group in groups.values() if group in told}
            for name, group in groups.items():
                if group in told and name not in told:
                    changes[name] = replace(told[group], resolved=told[group].resolved and things[name].resolved)
            self.note_notices(receiver, changes)
        unobserved = incidents.keys() - present.keys()  # such a group may still be split
        for kind, mute in self.mutes.all().items():
            if not mute.has_things and unobserved.isdisjoint(mute.levels):
                levels = {name: mute.levels[group] for name, group in groups.items() if group in mute.levels}
                self.mutes.note({kind: Mute(mute.until_ms, mute.levels | levels, has_things=True)})

    def _split_incidents(self, present: Mapping[str, Condition]) -> None:
        """Give the incident of a group to its present things, and to those whose notices would otherwise end."""
        incidents = self.incidents.all()
        unsplit = {name: each for name, each in incidents.items() if name not in present}
        if not unsplit:
            return
        changes: dict[str, Incident | None] = {}
        for key, notice in self._notices.all().items():
            receiver, _, name = key.partition(" ")
            group = self.released_name(receiver, name)
            if group in unsplit and group != name:
                changes |= {group: None, name: incidents.get(name) or replace(unsplit[group], resolved=notice.resolved)}
        for name, condition in present.items():
            group = self._released.of(name)
            if group in unsplit:
                own = replace(unsplit[group], summary=condition.summary, resolved=condition.resolved)
                changes |= {group: None, name: incidents.get(name) or own}
        self.incidents.note(changes)

    async def mute(self, kind: str, levels: Mapping[str, int], until_ms: int) -> None:
        """Mute the conditions in `levels`. Raises StoreError if this node cannot save that."""
        of_groups = {self.incidents.group_of(name): level for name, level in levels.items()}
        await self.mutes.change({kind: Mute(until_ms, {**of_groups, **levels}, has_things=True)})

    def mute_notes(self, now_ms: int) -> dict[str, str]:
        """Return, for each condition that a mute covers, the line that the message about its end must have."""
        notes: dict[str, str] = {}
        for kind, mute in self.mutes.all().items():
            if now_ms < mute.until_ms:
                fact = f"if the same fails again, its alert ({kind}) stays muted until {format_time(mute.until_ms)}"
                # The health state may have had another cause, unless the kind has no alert of its own.
                is_of_state = kind in KINDS and KINDS[kind].alert is Delay.WITH_STATE
                names = [name for name in mute.levels if is_of_state or name not in HEALTH_NAMES]
                notes |= dict.fromkeys(names, with_advice(fact, UNMUTE(kind=kind)))
        return notes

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
        kept = set(receivers)
        self._notices.note({key: None for key in self._notices.all() if key.partition(" ")[0] not in kept})
        self.undelivered.note(dict.fromkeys(self.undelivered.all().keys() - kept))
        self.mutes.note({kind: None for kind, each in self.mutes.all().items() if each.until_ms <= now_ms})


def _key(entry: Delivery) -> str:
    return f"{entry.alert.number} {entry.alert.at_ms}"
