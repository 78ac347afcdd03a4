"""Tests of the simulation harness: `SimCluster`, joining nodes, and `VirtualLoop`."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from random import Random
from typing import Any

import pytest

from dfs_core.errors import NoMajority
from tests.soak.simulation.cluster import NodeDied, SimCluster
from tests.soak.simulation.loop import OWNER, Deadlock, Livelock, RealWorldRefused, VirtualLoop
from tests.soak.simulation.scenarios import run_scenario
from tests.support.autolock import also_with_encrypted_nodes

CONTENT = Random(1).randbytes(205_000)  # four chunks


def test_a_slow_link_carries_each_chunk_once(tmp_path):
    async def work(cluster: SimCluster) -> None:
        first, *others = cluster.nodes
        mesh, peers = first.ready.context.peers, [node.node_id for node in others]
        cluster.network.set_weather(delay_s=(0.02, 0.021))
        await cluster.until(lambda: min(map(mesh.distance_s, peers)) > 0.04, "the latency is measured", 60.0)
        before = sum(mesh.status(peer).sent_bytes for peer in peers)
        await cluster.ask(first, first.ready.store("key", CONTENT))
        assert sum(mesh.status(peer).sent_bytes for peer in peers) - before < 1.5 * len(CONTENT)
        await cluster.until(
            lambda: all(len(node.store.chunks) == 4 for node in cluster.nodes), "all nodes have the chunks", 60.0
        )

    run_scenario(5, tmp_path, work)


@pytest.mark.parametrize("silently", [True, False])
def test_a_restarted_node_keeps_its_copies_and_gets_missing_ones(tmp_path, silently):
    async def work(cluster: SimCluster) -> None:
        first, second, _ = cluster.nodes
        await cluster.ask(first, first.ready.store("before", CONTENT))
        await cluster.kill(first, silently=silently)
        with pytest.raises(NodeDied):
            await cluster.ask(first, never_run())
        await cluster.ask(second, second.ready.store("meanwhile", CONTENT[::-1]))
        await cluster.start(first)
        await cluster.until(lambda: len(first.store.chunks) == 8, "its copies arrive", 60.0)
        for key, content in (("before", CONTENT), ("meanwhile", CONTENT[::-1])):
            assert await cluster.ask(first, first.ready.retrieve(key)) == content

    run_scenario(5, tmp_path, work)


async def never_run() -> None:
    raise AssertionError("a dead node ran a request")


def test_a_request_to_a_killed_node_raises_an_error(tmp_path):
    async def work(cluster: SimCluster) -> None:
        first = cluster.nodes[0]
        store = asyncio.create_task(cluster.ask(first, first.ready.store("key", CONTENT)))
        await asyncio.sleep(0)
        await cluster.kill(first, silently=True)
        with pytest.raises(NodeDied):
            await store

    run_scenario(5, tmp_path, work)


@also_with_encrypted_nodes
def test_a_read_waits_for_the_next_leader_if_the_last_one_loses_power(tmp_path):
    async def work(cluster: SimCluster) -> None:
        (leader,) = (node for node in cluster.nodes if node.ready.full.consensus.leads)
        reader = next(node for node in cluster.nodes if node is not leader)
        await cluster.kill(leader, silently=True)
        assert await cluster.ask(reader, reader.ready.full.consensus.catch_up())

    run_scenario(5, tmp_path, work)


def test_a_failed_node_fails_the_run(tmp_path):
    async def work(cluster: SimCluster) -> None:
        (only,) = cluster.nodes
        consensus = only.ready.full.consensus
        await cluster.until(lambda: consensus.leads, "it leads", 30.0)
        only.ready.full.log.close()
        consensus.append([])
        with pytest.raises(AssertionError, match="node 1 failed unexpectedly"):
            await cluster.until(lambda: False, "it fails", 100.0)
        only.failure = None

    run_scenario(5, tmp_path, work, nodes=1)


def test_a_condition_that_is_not_met_in_time_is_named(tmp_path):
    async def work(cluster: SimCluster) -> None:
        with pytest.raises(AssertionError, match="not within 3 virtual seconds: pigs fly"):
            await cluster.until(lambda: False, "pigs fly", 3.0)

    run_scenario(5, tmp_path, work, nodes=1)


def test_joining_can_be_repeated_with_the_same_invitation(tmp_path):
    async def work(cluster: SimCluster) -> None:
        first, second = cluster.nodes
        newcomer = cluster.invite(first, "vault")
        await cluster.kill(second, silently=False)
        with pytest.raises(NoMajority):
            await cluster.admit(newcomer)
        await cluster.kill(first, silently=False)
        with pytest.raises(NodeDied):
            await cluster.admit(newcomer)
        for node in (first, second):
            await cluster.start(node)
        await cluster.until(lambda: first.ready.full.consensus.leader is not None, "there is a leader", 10.0)
        await cluster.admit(newcomer)
        assert [node.number for node in cluster.nodes] == [1, 2, 3]
        assert cluster.nodes[2].is_vault
        members = first.ready.full.catalog.layout().members
        assert sorted(member.node for member in members) == sorted(node.node_id for node in cluster.nodes)

    run_scenario(1, tmp_path, work, nodes=2)


def run(work, **settings: Any):
    with asyncio.Runner(loop_factory=lambda: VirtualLoop(**settings)) as runner:
        return runner.run(work(runner.get_loop()))


def test_timers_run_in_the_order_of_their_times_without_waiting():
    async def work(loop: VirtualLoop) -> list[float]:
        events: list[float] = []

        async def sleeper(seconds: float) -> None:
            await asyncio.sleep(seconds)
            events.append(loop.time())

        await asyncio.gather(*(sleeper(seconds) for seconds in (60 * 86400, 1.0, 2.0)))
        return events

    assert run(work) == pytest.approx([1.0, 2.0, 60 * 86400])


def test_a_timer_never_runs_early_because_of_rounding():
    async def work(loop: VirtualLoop) -> None:
        random = Random(4)
        reached: list[float] = []

        def reach(when: float) -> None:
            reached.append(loop.time() - when)

        for _ in range(500):
            due = loop.time() + random.random() * 10 ** random.randint(-9, 3)
            also = due + random.random() * 1e-10
            reached.clear()
            for when in (due, also):
                loop.call_at(when, reach, when)
            await asyncio.sleep(also - loop.time() + 1)
            assert len(reached) == 2 and min(reached) >= 0

    run(work)


def test_a_deadlock_is_reported_immediately_with_the_waiting_task():
    async def work(loop: VirtualLoop) -> None:
        async def reader() -> None:
            await loop.create_future()

        await asyncio.create_task(reader(), name="the reader")

    with pytest.raises(Deadlock, match="the reader"):
        run(work)


def test_a_livelock_is_reported_with_the_busy_task():
    async def work(loop: VirtualLoop) -> None:
        while True:
            await asyncio.sleep(0)

    with pytest.raises(Livelock, match="work"):
        run(work)


def test_a_blocking_call_without_a_delay_runs_immediately_in_this_thread():
    async def work(loop: VirtualLoop) -> tuple[int, float]:
        return await asyncio.to_thread(threading.get_ident), loop.time()

    assert run(work) == (threading.get_ident(), 0.0)


def test_a_blocking_call_takes_the_given_time():
    async def work(loop: VirtualLoop) -> list[str]:
        done: list[str] = []
        call = asyncio.create_task(asyncio.to_thread(done.append, "written"))
        await asyncio.sleep(0.4)
        assert not done
        await call
        assert loop.time() == pytest.approx(0.5)
        return done

    assert run(work, disk_s=lambda: 0.5) == ["written"]


def test_an_exception_of_a_blocking_call_reaches_its_caller():
    def fail() -> None:
        raise ValueError("no")

    async def work(loop: VirtualLoop) -> None:
        await asyncio.to_thread(fail)

    with pytest.raises(ValueError, match="no"):
        run(work)


def test_the_seed_decides_the_order_of_simultaneous_callbacks():
    async def work(loop: VirtualLoop) -> str:
        events: list[str] = []

        async def say(word: str) -> None:
            events.append(word)

        await asyncio.gather(*(say(word) for word in "abcdefgh"))
        return "".join(events)

    assert run(work) == "abcdefgh"
    orders = [run(work, random=Random(seed)) for seed in range(5)]
    assert orders == [run(work, random=Random(seed)) for seed in range(5)]
    assert len(set(orders)) > 1


def test_sets_of_tasks_have_the_same_order_in_every_run():
    async def work(loop: VirtualLoop) -> list[str]:
        tasks = {asyncio.create_task(asyncio.sleep(1), name=str(number)) for number in range(50)}
        names = [task.get_name() for task in tasks]
        await asyncio.gather(*tasks)
        return names

    assert run(work) == run(work)


def test_only_equal_runs_have_equal_traces():
    def trace(seconds: float) -> str:
        async def work(loop: VirtualLoop) -> str:
            await asyncio.sleep(seconds)
            loop.note("slept")
            return loop.trace

        return run(work)

    assert trace(1.0) == trace(1.0) != trace(1.5)


def test_killing_an_owner_ends_only_its_tasks_and_their_children():
    async def work(loop: VirtualLoop) -> list[str]:
        events: list[str] = []

        async def child(name: str) -> None:
            await asyncio.sleep(1)
            events.append(name)

        async def parent(name: str) -> None:
            await asyncio.gather(asyncio.create_task(child(f"child of {name}")), child(name))

        for name in ("first", "second"):
            context = Context()
            context.run(OWNER.set, name)
            loop.create_task(parent(name), context=context)
        await asyncio.sleep(0.5)
        await loop.kill("first")
        assert not loop.tasks_of("first") and len(loop.tasks_of("second")) == 3
        await asyncio.sleep(1)
        return sorted(events)

    assert run(work) == ["child of second", "second"]


def test_unfinished_blocking_calls_of_a_killed_owner_never_run():
    async def work(loop: VirtualLoop) -> list[str]:
        written: list[str] = []

        async def writer() -> None:
            await asyncio.to_thread(written.append, "first")
            try:
                await asyncio.to_thread(written.append, "second")
            finally:
                await asyncio.to_thread(written.append, "last words")

        context = Context()
        context.run(OWNER.set, "a node")
        loop.create_task(writer(), context=context)
        await asyncio.sleep(1.5)
        await loop.kill("a node")
        await asyncio.sleep(5)
        return written

    assert run(work, disk_s=lambda: 1.0) == ["first"]


def test_sockets_processes_and_threads_are_refused():
    async def work(loop: VirtualLoop) -> None:
        with pytest.raises(RealWorldRefused):
            await asyncio.open_connection("127.0.0.1", 1)
        with pytest.raises(RealWorldRefused):
            await asyncio.start_server(lambda reader, writer: None, "127.0.0.1", 0)
        with pytest.raises(RealWorldRefused):
            await asyncio.create_subprocess_exec(sys.executable, stdout=subprocess.PIPE)
        with ThreadPoolExecutor(1) as executor, pytest.raises(RealWorldRefused):
            await loop.run_in_executor(executor, print)
        with ThreadPoolExecutor(1) as executor, pytest.raises(RealWorldRefused):
            executor.submit(loop.call_soon_threadsafe, print).result()

    run(work)
