"""Which alerts are sent, when, and by which of the full nodes that share the alert state."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

from dfs_core.encoding.admin_messages import HealthFound, HealthReport
from dfs_core.encoding.alert_messages import AddAlert, AlertBook, AlertSent, ListAlerts, Receiver
from dfs_core.errors import PeerUnreachable
from dfs_core.model.ids import NodeId
from dfs_core.server.maintenance import alerts
from dfs_core.server.maintenance.alerts import Alerts, merged
from tests.support.clock import ManualClock
from tests.support.context import Heard, context
from tests.support.virtual_time import advance_until, settle

from .exchanges import ask


async def test_a_full_node_watches_by_itself(own_world, monkeypatch):
    looked = AsyncMock()
    monkeypatch.setattr(Alerts, "send_due", looked)
    async with own_world.stopped():
        pass
    await advance_until(lambda: looked.called)


def test_merging_alert_states_is_commutative_and_many_commands_evict_no_receiver():
    hook = Receiver("a1", "webhook", "https://h/…", "https://h/1", changed=1)
    gone = Receiver("a1", "webhook", "https://h/…", changed=2, removed=True)
    sent = [AlertSent(number, bytes([number % 2]) * 32, number, "x") for number in range(1, 80)]
    one, other = AlertBook([hook], sent[:60]), AlertBook([gone], sent[20:])
    assert merged(one, other) == merged(other, one) == merged(merged(one, other), one)
    assert merged(one, other).receivers == [gone]
    assert merged(one, other).sent == sent[-alerts.SENT_MAX :]
    commands = [Receiver("b2", "mail", "mail", node=bytes([n]) * 32, changed=n + 2) for n in range(90)]
    assert hook in merged(one, AlertBook(commands, [])).receivers


class Cluster:
    """Full nodes that share alerts; what each one sends is noted instead."""

    def __init__(self, count, monkeypatch):
        self.clock, self.state, self.sent = ManualClock(), "HEALTHY", []
        self.error = ""  # what each receiver answers
        self.disks: dict[NodeId, dict[str, bytes]] = {}
        self.up = {NodeId(bytes([number]) * 32): True for number in range(1, count + 1)}
        self.leader: NodeId | None = min(self.up)
        self.behind_s = dict.fromkeys(self.up, 0)  # the time of day of each node
        self.slept_s = dict.fromkeys(self.up, 0)  # missing from the monotonic time of each node, as on Linux
        self.turns = {node: asyncio.Event() for node in self.up}  # to look
        self.facts: dict[NodeId, Any] = {}
        self.seats: dict[NodeId, Alerts] = {}
        self.running: dict[NodeId, asyncio.Task[None]] = {}
        for node in self.up:
            self.start(node)

        async def send(kind, address, text, **_):
            if not self.error:
                self.sent.append((address, text))
            return self.error

        monkeypatch.setattr(alerts, "send", send)

    def start(self, node):
        """Also again, after a kill."""
        self.facts[node] = facts = SimpleNamespace(
            node=node,
            cluster="c",
            names=SimpleNamespace(label=lambda each: each.short, in_text=str),
            own_report=None,
            reports={},
        )
        facts.all_reports = lambda: facts.reports
        kept = self.disks.setdefault(node, {})

        async def sleep(seconds):
            if seconds == alerts.CHECK_INTERVAL_S:
                await self.turns[node].wait()
                self.turns[node].clear()
            else:
                await self.clock.sleep(seconds)

        clock = SimpleNamespace(
            now=lambda: self.clock.now() - self.slept_s[node],
            wall=lambda: self.clock.wall() - self.behind_s[node],
            sleep=sleep,
        )
        if node in self.running:
            self.running[node].cancel()
        self.seats[node] = Alerts(
            context(
                node=node,
                consensus=self,
                peers=SimpleNamespace(alive=lambda: self.alive(node), silences=dict, call=self.call),
                events=Heard(),
                clock=clock,
            ),
            info=facts,
            state=SimpleNamespace(get=kept.get, put=kept.__setitem__),
            problems=self,
            out_s=lambda: 600.0,
        )
        self.running[node] = asyncio.create_task(self.seats[node].run())

    async def health(self, with_brief):
        return HealthFound(HealthReport(), self.state, ["why"], 0.0)

    def alive(self, node):
        return frozenset(other for other, up in self.up.items() if up and other != node)

    async def call(self, node, request, *, timeout_s):
        if not self.up[node]:
            raise PeerUnreachable(str(node), "down")
        return await self.ask(node, request)

    async def ask(self, node, request):
        return await ask(self.seats[node], request)

    async def let_pass(self, seconds):
        """Every node that is up looks every ten seconds, and has heard the reports of the others."""
        for _ in range(int(seconds / 10)):
            self.clock.advance(10)
            for node in [node for node, up in self.up.items() if up]:
                self.facts[node].reports = {
                    other: SimpleNamespace(alerts=self.facts[other].alerts) for other in self.alive(node)
                }
                self.turns[node].set()
                await settle()


async def test_one_node_sends_and_another_one_goes_on_where_it_stopped(monkeypatch):
    cluster = Cluster(3, monkeypatch)
    first, second, third = cluster.up
    await cluster.ask(third, AddAlert("webhook", "https://h/1"))
    for node in (first, second):
        await cluster.ask(node, AddAlert("mail", "mail -s dfs me"))
    cluster.state = "AT RISK"
    await cluster.let_pass(1000)
    assert sorted(cluster.sent) == [("https://h/1", "AT RISK: why"), ("mail -s dfs me", "AT RISK: why")]
    cluster.sent.clear()
    cluster.up[first], cluster.leader = False, None
    await cluster.let_pass(1000)
    assert cluster.sent == [], "people know this already"
    cluster.state = "HEALTHY"
    await cluster.let_pass(1000)
    assert {address for address, _ in cluster.sent} == {"https://h/1", "mail -s dfs me"}
    assert len(cluster.sent) == 2
    cluster.sent.clear()
    cluster.up[first], cluster.leader = True, first
    await cluster.let_pass(1000)
    assert cluster.sent == [], "it learns what was sent while it was away"


async def test_a_machine_that_wakes_up_sends_no_old_alerts(monkeypatch):
    cluster = Cluster(2, monkeypatch)
    laptop = max(cluster.up)
    await cluster.ask(laptop, AddAlert("mail", "mail -s dfs me"))
    await cluster.let_pass(100)
    cluster.up[laptop], cluster.state = False, "AT RISK"
    await cluster.let_pass(1000)
    cluster.up[laptop], cluster.slept_s[laptop] = True, 1000
    await cluster.let_pass(1000)
    assert cluster.sent == []
    cluster.state = "LOST"
    await cluster.let_pass(1000)
    assert [address for address, _ in cluster.sent] == ["mail -s dfs me"]


async def test_a_wrong_clock_suppresses_no_alert(monkeypatch):
    cluster = Cluster(2, monkeypatch)
    second = max(cluster.up)
    cluster.behind_s[second] = 3600
    await cluster.ask(second, AddAlert("mail", "mail -s dfs me"))
    await cluster.let_pass(100)
    cluster.state = "AT RISK"
    await cluster.let_pass(1000)
    assert cluster.sent == [("mail -s dfs me", "AT RISK: why")]
    cluster.up[second], cluster.state = False, "LOST"
    await cluster.let_pass(1000)
    cluster.up[second] = True
    await cluster.let_pass(1000)
    assert len(cluster.sent) == 1, "it was away, and this is no news any more"


async def test_a_node_that_restarts_at_that_moment_still_sends_the_message(monkeypatch):
    cluster = Cluster(2, monkeypatch)
    first, second = cluster.up
    await cluster.ask(second, AddAlert("mail", "mail -s dfs me"))
    await cluster.let_pass(100)
    cluster.up[second], cluster.state = False, "LOST"
    while not (await cluster.ask(first, ListAlerts())).sent:
        await cluster.let_pass(10)
    cluster.up[second] = True
    cluster.start(second)
    await cluster.let_pass(100)
    assert cluster.sent == [("mail -s dfs me", "LOST: why")]


async def test_without_receivers_nothing_is_sent_or_counts_as_reported(monkeypatch):
    cluster = Cluster(2, monkeypatch)
    cluster.state = "LOST"
    await cluster.let_pass(1000)
    await cluster.ask(min(cluster.up), AddAlert("webhook", "https://h/1"))
    await cluster.let_pass(1000)
    assert cluster.sent == [("https://h/1", "LOST: why")]


async def test_what_a_receiver_missed_comes_with_the_next_message_also_after_a_restart(monkeypatch):
    cluster = Cluster(1, monkeypatch)
    (node,) = cluster.up
    await cluster.ask(node, AddAlert("webhook", "https://h/1"))
    cluster.error, cluster.state = "no line", "AT RISK"
    await cluster.let_pass(1000)
    cluster.state = "LOST"
    await cluster.let_pass(1000)
    assert cluster.sent == []
    cluster.error = ""
    cluster.start(node)
    await cluster.let_pass(10)
    assert cluster.sent == [("https://h/1", "AT RISK: why\nLOST: why")]
    await cluster.let_pass(10_000)
    assert len(cluster.sent) == 1
