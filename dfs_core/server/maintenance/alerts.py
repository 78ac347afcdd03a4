"""Tells people of problems: a full node watches, and sends one message to each receiver.

All full nodes know the receivers and what was sent (`AlertBook`), and compare their books with those of the others. The
leader sends; if it is away or too old for this, the first of the others does. So a message is sent once, and whoever
takes over knows what people know. Nodes that do not reach each other may both send.

Commands stay on the machine where they were added, since whoever could add one elsewhere could run anything there. If
several machines have the same command, one of them runs it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import chain, repeat
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.advice import MAKE_ROOM, SEE_FOLDERS, START, advised
from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.alert_messages import (
    AddAlert,
    AlertBook,
    AlertSent,
    AlertsListed,
    AlertsTried,
    AlertTried,
    Known,
    ListAlerts,
    MergeAlerts,
    Receiver,
    RemoveAlert,
    TryAlerts,
)
from dfs_core.encoding.control_messages import EventRecorded
from dfs_core.errors import DfsError, InvalidInput, NotFound
from dfs_core.limits import DOWN_AFTER_S
from dfs_core.model.alerts import AlertJudge, Problem, Told
from dfs_core.model.health import STATES
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import FullContext
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.status import NodeFacts
from dfs_core.server.maintenance.alert_delivery import TEXT_LETTERS_MAX, checked_address, send, without_secrets
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange

BOOK, COMMANDS, OWED = "alerts", "alert commands", "alerts owed"  # documents; only the first one leaves the node
LOOK_S = 2.0
SLEPT_S = 30.0  # a longer pause between two looks: this machine slept, and knows nothing of the others yet
AT_RISK_S = 120.0  # a busy line or a new leader takes less
FULL_PART, ROOM_PART = 0.1, 0.15  # of a node's space: free when it counts as nearly full, and when it no longer does
NEW_S = 120.0  # a node that was away for longer does not send what it hears of then
AGAIN_S = (60.0, 600.0, 3600.0)  # between attempts to reach a receiver; then every hour
RECEIVERS_MAX, SENT_MAX = 20, 50
MERGE_TIMEOUT_S = 5.0
TEST = "this is a test of the alerts. Nothing is wrong"
_log = logging.getLogger(__name__)


def merged(one: AlertBook, other: AlertBook) -> AlertBook:
    """What both books say together: the same whichever comes first."""
    receivers: dict[tuple[str, bytes], Receiver] = {}
    for each in (*one.receivers, *other.receivers):
        place = each.id, each.node
        if place not in receivers or _newer(each) > _newer(receivers[place]):
            receivers[place] = each
    kept = sorted(receivers.values(), key=lambda each: (each.removed, -each.changed, each.id, each.node))
    removed_from = sum(not each.removed for each in kept)
    sent = {(each.number, each.node): each for each in (*one.sent, *other.sent)}
    return AlertBook(kept[: removed_from + RECEIVERS_MAX], [sent[place] for place in sorted(sent)][-SENT_MAX:])


def _newer(receiver: Receiver) -> tuple[int, bool]:
    return receiver.changed, receiver.removed


def sum_of(book: AlertBook) -> str:
    """Equal for equal books."""
    return blake3(msgspec.msgpack.encode(book, order="deterministic")).hexdigest(8)


class Owed(NamedTuple):
    """A message that a receiver has not got yet. It survives a kill."""

    text: str
    is_good: bool


class Alerts:
    """Watches, sends, and answers requests about receivers."""

    def __init__(
        self,
        context: FullContext,
        *,
        facts: NodeFacts,
        state: NodeState,
        health: Callable[[], HealthFound],
        out_s: Callable[[], float],
    ) -> None:
        """`out_s()`: after how long an absent node counts as gone. Reads the documents: blocks."""
        self._consensus, self._members, self._peers = context.consensus, context.members, context.peers
        self._events, self._clock, self._facts, self._state = context.events, context.clock, facts, state
        self._health, self._out_s = health, out_s
        kept, commands, owed = state.get(BOOK), state.get(COMMANDS), state.get(OWED)
        self._book = msgspec.msgpack.decode(kept, type=AlertBook) if kept else AlertBook()
        self._commands = msgspec.msgpack.decode(commands, type=dict[str, str]) if commands else {}
        self._owed = msgspec.msgpack.decode(owed, type=dict[str, list[Owed]]) if owed else {}  # by the receiver's id
        self._judge, self._looked_at = AlertJudge(), context.clock.now()
        self._level_at = context.clock.now() - NEW_S  # when another node last had the same book
        self._sending: dict[str, asyncio.Task[None]] = {}  # by the receiver's id
        facts.alerts = sum_of(self._book)

    # -- watching

    async def run(self) -> None:
        """Watch for ever."""
        self._deliver_all()
        try:
            while True:
                await self._clock.sleep(LOOK_S)
                await self._compare_books()
                await self.send_due()
        finally:
            for task in self._sending.values():
                task.cancel()

    async def send_due(self) -> None:
        """Send a message if one is due and it is this node's turn."""
        now = self._clock.now()
        if now - self._looked_at > SLEPT_S:
            self._judge = AlertJudge()
        self._looked_at = now
        told = {name: Told(each.level, each.over) for name, each in self._told().items() if self._is_known(name)}
        news = self._judge.judge(now, self._problems(told), told)
        if news is None or not self._receivers() or not self._is_sender():
            return
        number = self._book.sent[-1].number + 1 if self._book.sent else 1
        known = {name: Known(each.level, each.over) for name, each in news.told.items()}
        text, wall_ms = "\n".join(news.lines)[:TEXT_LETTERS_MAX], int(self._clock.wall() * 1000)
        message = AlertSent(number, self._facts.node.digest, wall_ms, text, news.is_good, known)
        _log.info("%s", message.line)
        await self._take_over(AlertBook([], [message]))

    def _told(self) -> Mapping[str, Known]:
        return self._book.sent[-1].told if self._book.sent else {}

    def _is_known(self, problem: str) -> bool:
        """Whether the node of the problem is still a member. What is removed is never back."""
        _, _, node = problem.partition(" ")
        return not node or self._is_listed(NodeId.parse(node))

    def _problems(self, told: Mapping[str, Told]) -> dict[str, Problem]:
        found: dict[str, Problem] = {}
        out_s, seen, label = self._out_s(), self._health(), self._facts.names.label
        if level := STATES.index(seen.state):
            patience_s = min(out_s, AT_RISK_S) if level > 1 else out_s
            text = f"{seen.state}: {'; '.join(seen.reasons)}"
            found["health"] = Problem(text, patience_s, "the cluster is HEALTHY again", level)
        for node, silent_s in self._peers.silences().items():
            member = self._members.member(node)
            if member is not None and member.is_node and silent_s >= DOWN_AFTER_S:
                name = label(node)
                known_by = "health" if name in " ".join(seen.reasons) else ""
                patience_s = max(out_s, member.away_ms / 1000)
                found[f"away {node}"] = Problem(
                    advised(f"{name} is away", START(it="it")), patience_s, f"{name} is back", part_of=known_by
                )
        reports = (*self._facts.reports.values(), *filter(None, [self._facts.own_report]))
        reported = {report.node for report in reports}
        for report in reports:
            node = NodeId(report.node)
            problem, room = f"full {node}", ROOM_PART if f"full {node}" in told else FULL_PART
            if self._is_listed(node) and report.free < room * report.capacity:
                text = f"{label(node)} is nearly full: {report.free >> 20:,} of {report.capacity >> 20:,} MiB are free"
                found[problem] = Problem(advised(text, MAKE_ROOM()), out_s, f"{label(node)} has space again")
        for name, known in told.items():  # a node that says nothing has not got space
            if name.startswith("full ") and NodeId.parse(name[5:]).digest not in reported:
                found[name] = Problem("", out_s, known.over, known.level)
        for machine in {machine for report in reports for machine in report.waiting}:
            name = f"folders-{blake3(machine.encode()).hexdigest(8)}"
            text = advised(f"a synchronised folder on {machine} waits for an answer", SEE_FOLDERS())
            over = f"no synchronised folder on {machine} waits for an answer, or it is off"
            found[name] = Problem(text, out_s, over)
        drilled = seen.report.vaults.drilled
        if drilled.at_ms and not drilled.ok:
            text = f"the weekly test of a restore failed: {drilled.text}"
            found["drill"] = Problem(text, 0.0, "the test of a restore succeeds again")
        return found

    def _is_listed(self, node: NodeId) -> bool:
        member = self._members.member(node)
        return member is not None and member.is_node

    def _able(self) -> frozenset[NodeId]:
        """The reachable full nodes that can send alerts."""
        alive = self._peers.alive()
        return frozenset(
            {self._facts.node, *(node for node, each in self._facts.reports.items() if each.alerts and node in alive)}
        )

    def _is_sender(self) -> bool:
        able, leader = self._able(), self._consensus.leader
        return self._facts.node == (leader if leader in able else min(able))

    # -- the book

    def _receivers(self) -> list[Receiver]:
        return [each for each in self._book.receivers if not each.removed]

    async def _compare_books(self) -> None:
        """Exchange news with each full node whose book differs."""
        for node in sorted(self._able() - {self._facts.node}):
            if self._facts.reports[node].alerts == self._facts.alerts:
                self._level_at = self._clock.now()
                continue
            try:
                answer = await self._peers.call(node, MergeAlerts(self._book), timeout_s=MERGE_TIMEOUT_S)
            except DfsError:
                continue
            assert isinstance(answer, AlertBook)
            await self._take_over(answer)

    @answers(MergeAlerts)
    async def _merge(self, exchange: Exchange, request: MergeAlerts) -> None:
        await self._take_over(request.book)
        await exchange.respond(self._book)

    async def _take_over(self, news: AlertBook) -> None:
        try:
            await self._learn(news)
        except DfsError as error:
            _log.warning("the alerts are not saved: %s", error)

    async def _learn(self, news: AlertBook) -> None:
        """Take over what is new, save it, and send what is this node's to send. DfsError: it is not saved."""
        before, self._book = self._book, merged(self._book, news)
        if self._book == before:
            return
        self._facts.alerts = sum_of(self._book)
        was_away = self._clock.now() - self._level_at >= NEW_S  # or has just started
        now_ms = self._clock.wall() * 1000
        for message in [each for each in self._book.sent if each not in before.sent]:
            is_old = was_away and abs(now_ms - message.at_ms) >= NEW_S * 1000  # clocks alone cannot tell: they differ
            if not is_old or message.node == self._facts.node.digest:
                self._events.publish(EventRecorded(message.at_ms, "info", message.line))
                for receiver in self._mine(message):
                    self._owed.setdefault(receiver.id, []).append(Owed(message.text, message.is_good))
        try:
            await self._save(OWED, self._owed)
            await self._save(BOOK, self._book)
        finally:
            self._deliver_all()

    async def _save(self, name: str, value: object) -> None:
        await asyncio.to_thread(self._state.put, name, msgspec.msgpack.encode(value))

    def _mine(self, message: AlertSent) -> Iterable[Receiver]:
        """The receivers to which this node sends the message: a command runs where there is one."""
        able = {node.digest for node in self._able()}
        for receiver in self._receivers():
            if receiver.kind == "mail":
                owners = {each.node for each in self._receivers() if each.id == receiver.id} & able
                chosen = message.node if message.node in owners else min(owners, default=b"")
                if receiver.node == chosen == self._facts.node.digest:
                    yield receiver
            elif message.node == self._facts.node.digest:
                yield receiver

    def _deliver_all(self) -> None:
        """Begin to send what is owed, unless that is going on."""
        for receiver in self._owed.keys() - self._sending.keys():
            self._sending[receiver] = asyncio.create_task(self._deliver(receiver), name="alert")

    async def _deliver(self, name: str) -> None:
        """Send what this receiver is owed, until it has got it or is removed."""
        pauses = chain(AGAIN_S, repeat(AGAIN_S[-1]))
        while owed := self._owed.get(name, [])[-SENT_MAX:]:
            receiver = next((each for each in self._receivers() if each.id == name and self._sends_to(each)), None)
            text, is_good = "\n".join(each.text for each in owed), all(each.is_good for each in owed)
            error = "" if receiver is None else await self._send(receiver, text[-TEXT_LETTERS_MAX:], is_good)
            if receiver is not None and error:
                pause_s = next(pauses)
                if pause_s == AGAIN_S[0]:
                    said = f"the alert did not reach {receiver.kind} {receiver.shown}: {error}; it is tried again"
                    self._events.record("warning", said)
                await self._clock.sleep(pause_s)
                continue
            left = self._owed.pop(name)
            if receiver is not None and left[-1] is not owed[-1]:  # there is news since
                self._owed[name] = left[left.index(owed[-1]) + 1 :]
            with suppress(DfsError):  # at worst it is sent again after a restart
                await self._save(OWED, self._owed)
        del self._sending[name]

    def _sends_to(self, receiver: Receiver) -> bool:
        """Whether this node can: a command runs only where it was added."""
        return receiver.node in (b"", self._facts.node.digest)

    async def _send(self, receiver: Receiver, text: str, is_good: bool) -> str:
        address = self._commands.get(receiver.id, "") if receiver.kind == "mail" else receiver.address
        if not address:
            return "its command is missing here: remove it and add it again"
        try:
            cluster = str(self._facts.cluster)
            return await send(receiver.kind, address, text, is_good=is_good, cluster=cluster)
        except OSError as error:
            return error.strerror or type(error).__name__

    # -- requests

    @answers(AddAlert)
    async def _add(self, exchange: Exchange, request: AddAlert) -> None:
        address = checked_address(request.kind, request.address)
        runs_here = request.kind == "mail"
        digest = blake3(f"{request.kind} {address}".encode()).hexdigest(4)
        if len({each.id for each in self._receivers()} | {digest}) > RECEIVERS_MAX:
            raise InvalidInput(f"there are {RECEIVERS_MAX} receivers, which is the most: remove one first")
        made = Receiver(
            digest,
            request.kind,
            without_secrets(request.kind, address),
            "" if runs_here else address,
            self._facts.node.digest if runs_here else b"",
            self._next_change(),
        )
        if runs_here:
            await self._keep_commands(self._commands | {digest: address})
        await self._learn(AlertBook([made], []))
        self._events.record("info", f"alerts also go to {made.kind} {made.shown}")
        await exchange.respond(msgspec.structs.replace(made, address=""))

    @answers(RemoveAlert)
    async def _remove(self, exchange: Exchange, request: RemoveAlert) -> None:
        chosen = self._chosen(request.id)
        gone = [msgspec.structs.replace(each, address="", removed=True, changed=self._next_change()) for each in chosen]
        await self._learn(AlertBook(gone, []))
        left = {name: command for name, command in self._commands.items() if name != chosen[0].id}
        if left != self._commands:
            await self._keep_commands(left)
        self._events.record("info", f"alerts no longer go to {chosen[0].kind} {chosen[0].shown}")

    def _chosen(self, text: str) -> list[Receiver]:
        """The receiver with this beginning of an id: one, or the same command on several machines. NotFound."""
        found = [each for each in self._receivers() if text and each.id.startswith(text.lower())]
        if len({each.id for each in found}) != 1:
            raise NotFound(f"no single receiver has an id like {text!r}: 'dfs-core alerts list' shows them")
        return found

    def _next_change(self) -> int:
        return max(int(self._clock.wall() * 1000), *(each.changed + 1 for each in self._book.receivers), 0)

    async def _keep_commands(self, commands: dict[str, str]) -> None:
        await asyncio.to_thread(self._state.put, COMMANDS, msgspec.msgpack.encode(commands))
        self._commands = commands

    @answers(ListAlerts)
    async def _list(self, exchange: Exchange, _: ListAlerts) -> None:
        shown = [msgspec.structs.replace(each, address="") for each in self._receivers()]
        await exchange.respond(AlertsListed(shown, self._book.sent))

    @answers(TryAlerts)
    async def _try(self, exchange: Exchange, request: TryAlerts) -> None:
        chosen = self._chosen(request.id) if request.id else self._receivers()
        tried = await asyncio.gather(*map(self._try_one, chosen))
        await exchange.respond(AlertsTried(list(tried)))

    async def _try_one(self, receiver: Receiver) -> AlertTried:
        if receiver.node and receiver.node != self._facts.node.digest:
            error = f"its command is on {self._facts.names.label(NodeId(receiver.node))}: try it there"
        else:
            error = await self._send(receiver, TEST, is_good=True)
        return AlertTried(receiver.id, receiver.kind, receiver.shown, error)
