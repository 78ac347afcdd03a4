"""Run a few seeds of the simulation of alerts, with and without each of their rules.

`make soak WHAT=alert-delivery` runs many more.

Cases that few seeds reach have a script.
"""

import asyncio

import pytest

from dfs_core.model.alerts import ALL_CLEAR, format_time
from tests.ablations import raises_unless, with_and_without_rule
from tests.soak.simulation.alert_ablations import ABLATIONS, WITHOUT_COMPOSING_AT_DELIVERY
from tests.soak.simulation.alert_cluster import ADDRESSES, AlertCluster, scaled_delays
from tests.soak.simulation.alert_oracle import DAY_S, DELAY_S, DUE_S
from tests.soak.simulation.alerts import simulate_alerts
from tests.soak.simulation.cluster import run_seed

pytestmark = pytest.mark.model

ORDINARY_LIFE = 10
OTHER_SEEDS = range(1, 40)  # a change elsewhere can give a seed another leader, and so other faults


@pytest.mark.parametrize("seed", sorted({ORDINARY_LIFE, *(each.seed for each in ABLATIONS.values())}))
def test_every_lasting_problem_gives_one_true_alert(seed):
    simulate_alerts(seed)


@pytest.mark.timeout(600)  # for a search through OTHER_SEEDS
@pytest.mark.parametrize("rule", ABLATIONS)
@pytest.mark.ablation
def test_without_each_rule_an_alert_is_missing_false_or_repeated(rule, monkeypatch):
    replacement, recorded_seed, fault = ABLATIONS[rule]
    monkeypatch.setattr(*replacement)
    with pytest.raises(AssertionError, match=fault):
        for seed in (recorded_seed, *OTHER_SEEDS):
            simulate_alerts(seed)


def texts_of(script) -> list[str]:
    """Run `script(cluster)` on three nodes, and return the texts that have arrived."""
    texts = []

    async def work(directory):
        cluster = AlertCluster(1, directory, nodes=3)
        cluster.on_arrival = lambda node, kind, text, is_good: texts.append(text)
        try:
            await cluster.found()
            await cluster.command(cluster.nodes[0], lambda client: client.confirm_recovery())
            await script(cluster)
        finally:
            await cluster.close()

    with scaled_delays():
        run_seed(1, work)
    return texts


def test_a_node_that_returns_from_a_partition_does_not_report_it_before_it_knows_the_leader():
    async def script(cluster):
        returning, *others = sorted(cluster.nodes, key=lambda node: node.node_id)  # without a leader, it coordinates
        await cluster.command(returning, lambda client: client.add_alert("webhook", ADDRESSES["webhook"]))
        await cluster.command(returning, lambda client: client.set_worker("rebalance", "pause"))
        cluster.broken.add((returning.number, "webhook"))
        cluster.cut_off.add(returning.number)
        cluster.rewire()
        await asyncio.sleep(DUE_S)
        (leader,) = (node for node in others if node.ready.context.consensus.leads)
        cluster.network.heal()
        cluster.network.part([returning.node_id], [leader.node_id])
        await asyncio.sleep(DUE_S)

    texts = texts_of(script)
    assert "is paused" in texts[-1]
    assert "no leader" not in str(texts)


def test_a_wrong_clock_is_not_called_right_because_its_node_is_cut_off():
    async def script(cluster):
        node = cluster.nodes[0]
        await cluster.command(node, lambda client: client.add_alert("webhook", ADDRESSES["webhook"]))
        node.clock.skew_s = DAY_S
        await asyncio.sleep(DUE_S)
        cluster.cut_off.add(node.number)
        cluster.rewire()
        await asyncio.sleep(DUE_S)

    texts = texts_of(script)
    assert "the clock is" in texts[0]
    assert "resolved" not in str(texts)


@with_and_without_rule
def test_an_all_clear_that_could_not_be_delivered_is_not_sent_after_another_problem_began(has_rule, monkeypatch):
    async def script(cluster):
        follower = min(cluster.nodes, key=lambda node: node.ready.context.consensus.leads)
        await cluster.command(follower, lambda client: client.add_alert("webhook", ADDRESSES["webhook"]))
        await cluster.command(follower, lambda client: client.set_worker("rebalance", "pause"))
        await asyncio.sleep(DUE_S)
        cluster.broken = {(node.number, "webhook") for node in cluster.nodes}
        await cluster.command(follower, lambda client: client.set_worker("rebalance", "resume"))
        await asyncio.sleep(DUE_S)
        await cluster.stop(follower)
        await asyncio.sleep(DUE_S)
        cluster.broken.clear()
        await asyncio.sleep(DUE_S)

    if not has_rule:
        monkeypatch.setattr(*WITHOUT_COMPOSING_AT_DELIVERY)
    alert, after_outage, *_ = texts_of(script)
    assert "is paused" in alert and "resolved" in after_outage
    with raises_unless(has_rule, AssertionError, match="a false all-clear"):
        assert ALL_CLEAR not in after_outage, "a false all-clear"
        assert "cannot be reached" in after_outage


def test_a_request_that_has_waited_through_a_sleep_is_not_delivered():
    days = set()

    async def script(cluster):
        courier, *others = sorted(cluster.nodes, key=lambda node: node.ready.context.consensus.leads)
        await cluster.command(courier, lambda client: client.add_alert("mail", ADDRESSES["mail"]))
        await asyncio.sleep(DELAY_S)
        await cluster.command(others[-1], lambda client: client.set_worker("rebalance", "pause"))
        await asyncio.sleep(DELAY_S - 0.5)
        cluster.suspend(courier)
        await asyncio.sleep(7.5)  # the request is sent before the link times out
        for node in others:
            cluster.suspend(node)
        cluster.skip(DAY_S)
        for node in cluster.nodes:
            cluster.wake(node)
        days.add(format_time(courier.clock.wall() * 1000).split()[0])
        await asyncio.sleep(DUE_S)

    (text,) = texts_of(script)
    assert text.split()[-3] in days


def test_a_delivery_that_a_sleep_has_interrupted_is_not_held_against_the_receiver():
    async def script(cluster):
        courier, _, leader = sorted(cluster.nodes, key=lambda node: node.ready.context.consensus.leads)
        await cluster.command(courier, lambda client: client.add_alert("mail", ADDRESSES["mail"]))
        await asyncio.sleep(DELAY_S)
        arrived, note = asyncio.Event(), cluster.on_arrival
        cluster.on_arrival = lambda *request: (note(*request), arrived.set())
        await cluster.command(courier, lambda client: client.set_worker("rebalance", "pause"))
        await arrived.wait()
        cluster.suspend(leader)  # before it gets the courier's response
        await asyncio.sleep(2 * DUE_S)
        cluster.wake(leader)
        for _ in range(int(DUE_S)):
            await asyncio.sleep(1)
            status = await cluster.ask(courier, courier.ready.status())
            assert "alert_undelivered" not in [each.kind for each in status.problems]

    assert "is paused" in texts_of(script)[0]


def test_a_node_that_returns_does_not_mail_that_it_cannot_be_reached():
    async def script(cluster):
        courier = min(cluster.nodes, key=lambda node: node.ready.context.consensus.leads)
        await cluster.command(courier, lambda client: client.add_alert("mail", ADDRESSES["mail"]))
        await asyncio.sleep(DELAY_S)
        cluster.suspend(courier)
        await asyncio.sleep(2 * DUE_S)
        cluster.wake(courier)
        await asyncio.sleep(DUE_S)

    texts = texts_of(script)
    assert "not reported before" in texts[-1]
    assert "node cannot be reached" not in str(texts)


def test_an_overdue_absence_shares_a_message_with_a_warning_that_is_due_at_the_same_moment():
    async def script(cluster):
        await cluster.join("full", int(DAY_S * 1000))
        *others, laptop = cluster.nodes
        await cluster.command(others[0], lambda client: client.add_alert("webhook", ADDRESSES["webhook"]))
        await cluster.command(others[0], lambda client: client.set_worker("scrub", "pause"))
        await asyncio.sleep(DELAY_S)
        await cluster.stop(laptop)
        await asyncio.sleep(DUE_S)
        for node in others:
            cluster.suspend(node)
        cluster.skip(2 * DAY_S)
        for node in others:
            cluster.wake(node)
        await asyncio.sleep(2 * DUE_S)

    (text,) = texts_of(script)
    assert "is paused" in text and "has been offline" in text
