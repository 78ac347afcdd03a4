"""Judge what the receivers of alerts get. The oracle knows only what the simulation did, and the texts that arrived.

1. A problem that outlasts its delay reaches every receiver that any running node can reach, if only after it has ended.
   If a receiver cannot be told, that is a problem too.
2. A message is true when it arrives. It says what is still wrong, and is good only if nothing is.
3. Silence ends no problem, and ordinary life starts none.
4. These rules hold for each thing by itself, whatever else is wrong or muted. A mute covers only the things that were
   failing when it was set. It lasts until its date, and the message about their end says so.
5. A wrong clock is a problem like any other, and makes no other problem start or end early.

A receiver hears nothing twice, unless a crash or a partition has kept the sender from knowing the first message. The
oracle therefore follows each fact from node to node: `knowers` are the full nodes that have had the time to learn it.
"""

import math
import time
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from tests.soak.simulation.alert_texts import (
    ABSENT,
    BACKUP,
    CLOCK,
    DISK,
    FOLDER_KINDS,
    MISSING,
    UNSERVED,
    WAITING,
    WARNING,
    Reading,
    Trouble,
    read,
)

# The scaled delays.
DELAY_S = 25.0  # before the alert of an error
RESOLVE_S = 8.0
RETRY_S = 8.0  # the longest pause between two attempts
HEARTBEAT_S = 10.0

DAY_S = 86_400.0  # before the alert of a warning
WEEK_S = 7 * DAY_S  # until an error is repeated

NOTICE_S = 20.0  # for nodes to notice that a link is lost, or to connect again
SHARE_S = 5.0  # for connected nodes to learn a fact from each other
DUE_S = NOTICE_S + DELAY_S + SHARE_S  # by then, undisturbed nodes know that an error has outlasted its delay
DEADLINE_S = DUE_S + RESOLVE_S + 3 * RETRY_S  # and by then, the receivers know all that they must

HEARTBEAT = "heartbeat"
TEXT_KINDS = ("webhook", "ntfy", "mail")

AFTER_A_DAY = (WARNING, MISSING)
NOT_REPEATED = (*AFTER_A_DAY, WAITING)
OF_CLUSTER = (BACKUP, *FOLDER_KINDS)  # a majority knows them without their machine, and no minority does
OF_ABSENCE = (ABSENT, UNSERVED)

Group = frozenset[int]


@dataclass(frozen=True)
class Truth:
    """The state of the cluster at one moment. Nodes are given by their numbers."""

    groups: frozenset[Group]  # the awake nodes that reach each other
    always_on: Group
    full: Group
    voters: Group
    with_gateways: Group
    troubles: frozenset[Trouble]  # apart from absences, which depend on the observer
    routes: frozenset[tuple[int, str]]  # each node with each kind of receiver that it could reach

    def group_of(self, node: int) -> Group:
        return next((group for group in self.groups if node in group), frozenset())

    def has_majority(self, group: Group) -> bool:
        return 2 * len(group & self.voters) > len(self.voters)

    def may_send(self, group: Group) -> bool:
        """Return False for nodes that are all away from home, or none of which is a full node."""
        return bool(group & self.voters and group & self.full)

    def reaches(self, group: Group, kind: str) -> bool:
        return any((node, kind) in self.routes for node in group)

    def wrong_for(self, group: Group) -> set[Trouble]:
        absent = {Trouble(ABSENT, node) for node in self.always_on - group}
        return {*self.troubles, *absent, *(Trouble(UNSERVED, node) for node in self.with_gateways - group)}

    def knows_the_date(self, group: Group) -> bool:
        """Return whether several full nodes in `group`, and most of them, have the right time."""
        right = [node for node in group & self.full if Trouble(CLOCK, node) not in self.troubles]
        return len(right) > 1 and 2 * len(right) > len(group & self.full)

    def visible_to(self, group: Group) -> set[Trouble]:
        """Return the problems that the nodes in `group` can see for themselves, and must report."""
        if not self.may_send(group):
            return set()
        own = {each for each in self.troubles if each.node in group and each.kind not in OF_CLUSTER}
        if len(group) == 1:  # there is no clock to compare with
            own = {each for each in own if each.kind != CLOCK}
        if not self.has_majority(group):
            return own | {Trouble(ABSENT, node) for node in self.voters - group}
        others = {each for each in self.wrong_for(group) if each.kind in (*OF_ABSENCE, *OF_CLUSTER)}
        return own | (others if self.knows_the_date(group) else others - {Trouble(BACKUP)})


@dataclass
class Episode:
    """One occurrence of a problem."""

    trouble: Trouble
    began_at: float
    lasting_wall: float = math.inf  # when a majority had watched it for `DUE_S`
    knowers: set[int] = field(default_factory=set)  # of that
    is_due: bool = False


@dataclass
class Message:
    at: float
    wall: float
    is_good: bool
    reading: Reading
    group: Group  # of the sender
    knowers: set[int] = field(default_factory=set)


@dataclass
class Mute:
    until_wall: float
    surely: set[Trouble]  # the troubles that it covers
    maybe: set[Trouble]  # also those that had only just begun or ended
    knowers: set[int]


@dataclass
class Receiver:
    messages: list[Message] = field(default_factory=list)
    told: dict[Trouble, Message] = field(default_factory=dict)  # what it believes to be wrong, and since which message
    heard: dict[str, Message] = field(default_factory=dict)  # the lines that would be a repetition now
    has_cause: bool = False  # a problem has outlasted its delay since the receiver's last good message
    unnamed: Counter = field(default_factory=Counter)  # the failures of folders that no line has announced or ended yet


class Oracle:
    """Call `observe` after each change and every second, and `arrived` for each request to a receiver."""

    def __init__(self, numbers: Mapping[str, int], truth: Truth, now: float) -> None:
        """`numbers` has the number of each node by its short id."""
        self.faults: list[str] = []
        self.duplicates = 0  # that had an excuse
        self.receivers = {kind: Receiver() for kind in TEXT_KINDS}
        self._numbers = numbers
        self._history = [(now, truth)]  # each truth with the time at which it began
        self._now = now
        self._wall = 0.0
        self._beat_at = -math.inf
        self._episodes: list[Episode] = []
        self._open: dict[Trouble, Episode] = {}
        self._absences_s = 0.0  # for how long nodes have been missing, with only short breaks
        self._absence_at = -math.inf
        self._blocked_wall = math.inf  # since when a way to some receiver is broken
        self._first_wall: dict[Trouble, float] = {}  # when each trouble first began
        self._mutes: list[Mute] = []
        self._clock_errors_s = {0.0}

    @property
    def truth(self) -> Truth:
        return self._history[-1][1]

    def observe(self, truth: Truth, now: float, wall: float) -> None:
        self._time_absences(now)
        self._now, self._wall = now, wall
        if truth != self.truth:
            self._history.append((now, truth))
        self._follow_episodes()
        self._spread_knowledge()
        if self._has_outlasted_a_delay():
            for receiver in self.receivers.values():
                receiver.has_cause = True

    def muted(self, kinds: Collection[str], home: Group, for_s: float) -> None:
        """Record that the owner has muted the current troubles of `kinds` at one of the nodes `home`."""
        for mute in self._mutes:  # the new one replaces it, at least where it is known
            mute.surely = {each for each in mute.surely if each.kind not in kinds}
        recent = set.union(*(truth.wrong_for(home) for truth in self._recent(NOTICE_S)))
        last_seen = {each for each in self._first_wall if each.node not in home}
        maybe = {each for each in recent | last_seen if each.kind in kinds}
        surely = {each for each in maybe & self.truth.visible_to(home) if self._open[each].knowers & home}
        self._mutes.append(Mute(self._wall + for_s, surely, maybe, {*(home & self.truth.full)}))

    def _may_be_muted(self, trouble: Trouble, group: Group) -> bool:
        knows_the_date = self.truth.knows_the_date(group) and self.truth.has_majority(group)
        return any(
            trouble in each.maybe and (self._wall < each.until_wall or not knows_the_date) for each in self._mutes
        )

    def _surely_muted(self, group: Group) -> set[Trouble]:
        known = (each for each in self._mutes if each.knowers & group and self._wall < each.until_wall)
        return {trouble for each in known for trouble in each.surely}

    def clock_set(self, error_s: float) -> None:
        """Record that some clock is off by `error_s`, so that its node may sign with that time."""
        self._clock_errors_s.add(error_s)

    def _recent(self, seconds: float) -> list[Truth]:
        """Return the truths of the last `seconds`."""
        ends = [*(at for at, _ in self._history[1:]), math.inf]
        return [truth for (_, truth), end in zip(self._history, ends, strict=True) if end > self._now - seconds]

    def is_steady(self, group: Group, seconds: float) -> bool:
        return all(group in truth.groups for truth in self._recent(seconds))

    def _follow_episodes(self) -> None:
        truth = self.truth
        home = max(truth.groups, key=lambda group: (truth.has_majority(group), len(group)), default=frozenset())
        wrong = truth.wrong_for(home)
        if not truth.has_majority(home):  # an absence ends only when the node is back in a majority
            wrong |= {each for each in self._open if each.kind in OF_ABSENCE}
        for trouble in wrong - self._open.keys():
            self._first_wall.setdefault(trouble, self._wall)
            for receiver in self.receivers.values() if trouble.kind in FOLDER_KINDS else ():
                receiver.unnamed.update((trouble.kind, trouble.node, is_end) for is_end in (False, True))
        self._open = {each: self._open.get(each) or Episode(each, self._now) for each in sorted(wrong)}
        if not truth.has_majority(home) or not self.is_steady(home, DUE_S):
            return
        for trouble in set.intersection(*(each.visible_to(home) for each in self._recent(DUE_S))):
            episode = self._open[trouble]
            if not episode.knowers:
                episode.lasting_wall = self._wall
                self._episodes.append(episode)
            if not episode.knowers or episode.knowers & home:
                episode.is_due |= trouble.kind not in AFTER_A_DAY or self._is_a_day_old(trouble, home)
            episode.knowers |= home & truth.full

    def watched_crash_loop(self, node: int, began_at: float, home: Group) -> None:
        """Record that `node` has been down for longer than the delay, with breaks that are too short to end that."""
        knowers = {*(home & self.truth.full)}
        self._episodes.append(Episode(Trouble(ABSENT, node), began_at, self._wall, knowers, is_due=True))

    def _spread_knowledge(self) -> None:
        messages = [each for receiver in self.receivers.values() for each in receiver.messages]
        for message in messages:
            if self._now - 2 < message.at + SHARE_S <= self._now and self.is_steady(message.group, SHARE_S + 2):
                message.knowers |= message.group & self.truth.full
        for group in self.truth.groups:
            if self.is_steady(group, NOTICE_S + SHARE_S):
                for fact in (*messages, *self._episodes, *self._mutes):
                    if fact.knowers & group:
                        fact.knowers |= group & self.truth.full

    def _time_absences(self, now: float) -> None:
        truth = self.truth
        if any(truth.may_send(group) and truth.always_on - group for group in truth.groups):
            is_new = self._now - self._absence_at > NOTICE_S + RESOLVE_S
            self._absences_s = now - self._now + (0.0 if is_new else self._absences_s)
            self._absence_at = now

    def _has_outlasted_a_delay(self) -> bool:
        """Return whether anything could justify an alert now. A node stays missing until it has connected again."""
        truth = self.truth
        is_blocked = not all(truth.reaches(truth.always_on, kind) for kind in (*TEXT_KINDS, HEARTBEAT))
        self._blocked_wall = min(self._blocked_wall, self._wall) if is_blocked else math.inf
        if self._wall - self._blocked_wall >= DAY_S:
            return True
        if self._absence_at == self._now and self._absences_s >= DELAY_S - NOTICE_S * 3 / 4:
            return True
        return any(
            each.kind not in OF_ABSENCE and self._now - self._open[each].began_at >= DELAY_S - RESOLVE_S
            for each in self._open
        )

    # -- each request

    def arrived(self, sender: int, kind: str, text: str, is_good: bool) -> None:
        views = [(truth, truth.group_of(sender)) for truth in self._recent(NOTICE_S)]
        if kind == HEARTBEAT:
            self._beat_at = self._now
            if not any(truth.has_majority(group) for truth, group in views):
                self.faults.append(f"node {sender} sent a heartbeat without a majority")
            return
        receiver = self.receivers[kind]
        reading = read(text, self._numbers, self._resolve)
        message = Message(self._now, self._wall, is_good, reading, self.truth.group_of(sender))
        faults = [*self._untruths(message, sender, text, views), *self._needless(message, receiver)]
        faults += self._against_mutes(message)
        self.faults += [f"{kind} got a message that {fault}:\n{text}" for fault in faults]
        self._remember(message, receiver)

    def _resolve(self, alike: set[Trouble], is_end: bool) -> set[Trouble]:
        """Return those of the troubles `alike` of which a line could be true. If there are none, it means all."""
        recent = [truth.troubles for truth in self._recent(NOTICE_S)]
        known = alike & self._first_wall.keys()
        fitting = known - frozenset.intersection(*recent) if is_end else alike & frozenset.union(*recent)
        return fitting or known or alike

    def _against_mutes(self, message: Message) -> Iterator[str]:
        reading = message.reading
        # The health state names absent nodes too, and may have got worse.
        muted = {each for each in self._surely_muted(message.group) if each.kind != ABSENT}
        for line, troubles in reading.named.items():
            if troubles and troubles <= muted:
                if line in reading.news:
                    yield f"announces the muted {sorted(troubles)}"
                elif line in reading.ends and not reading.has_mute_note:
                    yield f"does not say that {sorted(troubles)} stays muted"

    def _untruths(self, message: Message, sender: int, text: str, views: list[tuple[Truth, Group]]) -> Iterator[str]:
        """Yield what is untrue in `message`. `views` are the recent truths, each with the sender's group in it."""
        reading = message.reading
        has_wrong_clock = any(
            each.kind == CLOCK and each.node in group for truth, group in views for each in truth.troubles
        )
        walls = [self._wall + error_s for error_s in (self._clock_errors_s if has_wrong_clock else [0.0])]
        times = [time.strftime("%Y-%m-%d %H:%M", time.localtime(at - age_s)) for at in walls for age_s in (0, NOTICE_S)]
        if not any(each in reading.signature for each in times):
            yield "was not composed now"
        if not any(name in reading.signature for name, number in self._numbers.items() if number == sender):
            yield "does not name its sender"
        if "force-quorum" in text or "recovery restore" in text:
            yield "advises a recovery"
        if not any(truth.may_send(group) for truth, group in views):
            yield "comes from a node that is away"
        wrong = [truth.wrong_for(group) for truth, group in views]
        for trouble in sorted(reading.wrong - reading.unconfirmed - set.union(*wrong)):
            is_last_known = trouble.kind == DISK and trouble in self._first_wall and trouble.node not in message.group
            if not is_last_known:
                yield f"invents {trouble}"
        for line in reading.news:
            troubles = {each for each in reading.named[line] if each.kind in AFTER_A_DAY}
            if troubles and all(self._wall - self._first_wall.get(each, -math.inf) < DAY_S for each in troubles):
                yield f"announces {sorted(troubles)} before a day has passed"
        for kind in sorted(reading.unreached):
            if all(truth.reaches(truth.group_of(sender), kind) for truth in self._recent(2 * NOTICE_S)):
                yield f"invents that {kind} cannot be reached"
        if not any(truth.has_majority(group) for truth, group in views):
            if any(each.kind in OF_CLUSTER for each in reading.wrong | reading.ended):
                yield "relies on a stale catalog"
            if any(each.kind == ABSENT for each in reading.ended):
                yield "calls a node back that the majority may still miss"
        for trouble in sorted(reading.ended & set.intersection(*wrong)):
            yield f"ends {trouble}, which lasts"
        known = set.intersection(*(truth.visible_to(group) | self._remembered(truth, group) for truth, group in views))
        if "no leader is known" in text:  # the catalog may be stale, so a backup's age is unknown
            known -= {Trouble(BACKUP)}.difference(*(self._remembered(truth, group) for truth, group in views))
        for trouble in sorted(known - reading.wrong):
            yield f"omits {trouble}"
        if message.is_good and (known or reading.wrong or reading.news):
            yield "is good although something is wrong"

    def _remembered(self, truth: Truth, group: Group) -> set[Trouble]:
        """Return the lasting problems of silent nodes, which a majority must not forget."""
        if not truth.has_majority(group):
            return set()
        return {each for each, episode in self._open.items() if each in truth.troubles and episode.knowers & group}

    def _needless(self, message: Message, receiver: Receiver) -> Iterator[str]:
        reading = message.reading
        is_clear = not receiver.messages or receiver.messages[-1].is_good
        heard = {line: each for line, each in receiver.heard.items() if self._wall - each.wall < WEEK_S}
        for line in (*reading.news, *reading.ends):  # another folder of a machine has the same line
            keys = {(each.kind, each.node, line in reading.ends) for each in reading.named[line]}
            if any(receiver.unnamed[key] > 0 for key in keys):
                receiver.unnamed.subtract(keys)
                heard.pop(line, None)
        if repeated := [line for line in (*reading.news, *reading.ends) if line in heard]:
            self.duplicates += 1
            yield from (f"repeats {line!r}" for line in repeated if heard[line].knowers & message.group)
        elif is_clear and not receiver.has_cause and (reading.news or not receiver.messages):
            yield "has no cause: no problem has outlasted its delay"

    def _remember(self, message: Message, receiver: Receiver) -> None:
        reading = message.reading
        receiver.messages.append(message)
        truth = self.truth
        if truth.has_majority(message.group):  # it cannot speak for the other side of a partition
            elsewhere = {each for group in truth.groups - {message.group} for each in truth.visible_to(group)}
            receiver.told = {each: told for each, told in receiver.told.items() if each in elsewhere}
        receiver.told |= dict.fromkeys(reading.wrong, message)
        # After an end, the same problem can begin again, and the other way round.
        receiver.heard = {
            line: earlier
            for line, earlier in receiver.heard.items()
            if not (reading.ends if line in earlier.reading.news else reading.news)
        }
        receiver.heard |= dict.fromkeys((*reading.news, *reading.ends), message)
        if message.is_good:
            receiver.has_cause = False

    # -- what is still owed

    def debts(self) -> Iterator[tuple[Group, str, str]]:
        """Yield each group with a kind of receiver, and what that must get from it if nothing changes any more."""
        truth = self.truth
        for group in sorted(filter(truth.may_send, truth.groups), key=sorted):
            if truth.has_majority(group) and self._beat_at < max(self._history[-1][0], self._now - 2 * HEARTBEAT_S):
                yield group, HEARTBEAT, "a request"
            for kind, receiver in self.receivers.items():
                for debt in self._debts_to(receiver, group):
                    yield group, kind, debt

    def _debts_to(self, receiver: Receiver, group: Group) -> Iterator[str]:
        truth = self.truth
        for trouble in sorted(truth.visible_to(group)):
            told = receiver.told.get(trouble)
            if self._may_be_muted(trouble, group):
                continue
            if told is None and (trouble.kind not in AFTER_A_DAY or self._is_a_day_old(trouble, group)):
                yield f"the alert of {trouble}"
            elif told and trouble.kind not in NOT_REPEATED and self._wall - told.wall > WEEK_S + DEADLINE_S:
                yield f"a reminder of {trouble}"
        if not truth.has_majority(group):
            return
        for episode in self._episodes:
            has_ended = episode.trouble not in self._open and episode.trouble.node in {0, *group}
            is_frozen = episode.trouble.kind == BACKUP and not truth.knows_the_date(group)
            if has_ended and not is_frozen and episode.is_due and episode.knowers & group:
                yield from self._debts_for_ended(episode, receiver, group)

    def _debts_for_ended(self, episode: Episode, receiver: Receiver, group: Group) -> Iterator[str]:
        trouble = episode.trouble
        since = [each for each in receiver.messages if each.at >= episode.began_at - NOTICE_S]
        told = receiver.told.get(trouble)
        is_believed = told and told.at >= episode.began_at and told.knowers & group
        if not any(trouble in each.reading.wrong | each.reading.ended | each.reading.missed for each in since):
            if all(trouble not in each.maybe for each in self._mutes):
                yield f"the missed {trouble}"
        elif is_believed and not any(each.at > told.at and trouble in each.reading.ended for each in since):
            yield f"the end of {trouble}"

    def _is_a_day_old(self, trouble: Trouble, group: Group) -> bool:
        episode = self._open[trouble]
        is_old = self._wall - episode.lasting_wall >= DAY_S
        return is_old and bool(episode.knowers & group) and self.truth.knows_the_date(group)

    def is_unwatched(self) -> bool:
        """Return whether a majority sees a problem that has not lasted for `DUE_S` yet."""
        homes = filter(self.truth.has_majority, self.truth.groups)
        return any(not self._open[each].knowers for home in homes for each in self.truth.visible_to(home))

    def without_all_clear(self) -> list[str]:
        """Return the kinds of receiver whose last message is bad."""
        return [kind for kind, each in self.receivers.items() if each.messages and not each.messages[-1].is_good]
