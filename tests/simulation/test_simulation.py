"""Whole simulated clusters with random faults, one for each seed.

DFS_SIM_SEED is the first seed.
"""

import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from random import Random

import pytest

from dfs_core.encoding.peer_messages import ShareAddresses
from tests.simulation import seeds, simulation
from tests.simulation.clients import DONE, VOID, Attempt, History, SimClient
from tests.simulation.cluster import SimCluster, SimNode, run_simulated
from tests.simulation.scenarios import play
from tests.simulation.simulation import LINK_QUEUE_BYTES, SEALED_BYTES, WINDOWS, Bounds, Simulation, simulate

FIRST_SEED = int(os.environ.get("DFS_SIM_SEED", "1"))


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", [FIRST_SEED, FIRST_SEED + 1])  # `make simulate` runs many more
def test_no_acknowledged_file_is_lost_by_random_faults(seed):
    simulate(seed)


@pytest.mark.timeout(120)
def test_a_seed_gives_the_same_trace_in_every_process():
    program = "from tests.simulation.simulation import simulate; print(simulate(5, storm_s=1.0)[1])"
    environment = {**os.environ, "PYTHONHASHSEED": "1"}  # this process has another one
    there = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert there.strip() == simulate(5, storm_s=1.0)[1] != ""


@pytest.fixture(autouse=True)
def short_fault_phase(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(simulation, "STORM_S", 3.0)


def test_the_error_of_a_failed_run_names_the_seed(monkeypatch):
    async def fail(self: Simulation) -> None:
        raise AssertionError("no")

    monkeypatch.setattr(Simulation, "run", fail)
    with pytest.raises(AssertionError) as caught:
        simulate(12)
    assert caught.value.__notes__ == ["seed 12"]


def test_a_chunk_lost_after_the_faults_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(simulation, "HEALED_WITHIN_S", 5.0)

    class Lossy(Simulation):
        async def _judge_open(self) -> None:
            await super()._judge_open()
            for place in self.cluster.nodes:
                place.store.chunks.clear()

        async def _check_readable(self, place: SimNode, attempt: Attempt) -> None:
            """It would find out before."""

    with pytest.raises(AssertionError, match="every chunk is where it belongs") as caught:
        run_simulated(1, lambda: _run(Lossy, tmp_path))
    assert "lacks" in caught.value.__notes__[0]


def test_a_version_missing_from_the_catalog_is_noticed(tmp_path):
    class Forgetful(Simulation):
        async def _judge_open(self) -> None:
            await super()._judge_open()
            self.history.end(self.history.begin("a/1", b"x", b"1" * 16), DONE, 10_000)

    with pytest.raises(Exception, match="has no version 10000"):
        run_simulated(1, lambda: _run(Forgetful, tmp_path))


async def _run(kind: type[Simulation], folder: Path) -> None:
    await kind(1, folder).run()


def one_by_one(wanted: Iterable[int]) -> Iterator[seeds.Tried]:
    yield from map(seeds.try_seed, wanted)


@pytest.fixture(autouse=True)
def ran(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The seeds that were run; two is bad."""
    ran: list[int] = []

    def simulate(seed: int, **_: object) -> tuple[str, str]:
        ran.append(seed)
        assert seed != 2, "two is bad"
        return "figures", "trace"

    monkeypatch.setattr(seeds, "simulate", simulate)
    return ran


def test_a_failed_seed_is_printed_with_its_error_and_the_others_still_run(ran, capsys):
    assert seeds.run(range(1, 4), one_by_one) == [2]
    told = capsys.readouterr().out
    assert "seed 2 failed" in told
    assert "two is bad" in told
    assert "3 seeds in" in told
    assert ran == [1, 2, 3]
    assert seeds.run([1], one_by_one) == []
    told = capsys.readouterr().out
    assert "1 trace figures" in told and "none failed" in told, "a single seed is told with its trace"


def test_seeds_in_the_log_are_not_run_again_but_their_failures_count(ran, tmp_path):
    log = tmp_path / "seeds.txt"
    assert seeds.run(range(1, 4), one_by_one, log) == [2]
    log.write_text(log.read_text() + "4 pas")  # and there the machine was switched off
    assert seeds.run(range(1, 6), one_by_one, log) == [2]
    assert ran == [1, 2, 3, 4, 5]


def test_memory_of_stores_is_recorded_and_too_much_is_reported_with_the_node(tmp_path):
    async def story(cluster: SimCluster) -> None:
        place, bounds = cluster.nodes[1], Bounds()
        window = place.ready.full.writer.window
        window.overdraw(3 * SEALED_BYTES)
        bounds.check(place)
        assert bounds.most["bytes being stored"] == 3 * SEALED_BYTES
        window.overdraw(2 * simulation.LARGEST_BYTES + 1)
        with pytest.raises(AssertionError, match=r"node 2 has [0-9]+ bytes being stored"):
            bounds.check(place)

    play(1, tmp_path, story, nodes=2, windows=WINDOWS)


def test_the_queue_of_a_link_is_bounded_and_a_stopped_node_has_none(tmp_path):
    async def story(cluster: SimCluster) -> None:
        (place, other), bounds = cluster.nodes, Bounds()
        link = place.ready.context.peers.link(other.node_id)
        bounds.check(place)
        link.connection.send_one_way(ShareAddresses([bytes(LINK_QUEUE_BYTES + 1)]))
        with pytest.raises(AssertionError, match="queued for a link"):
            bounds.check(place)
        await cluster.kill(place, silently=True)
        bounds.check(place)

    play(1, tmp_path, story, nodes=2, windows=WINDOWS)


def test_only_a_stale_read_may_miss_versions_acknowledged_before_it():
    history = History()
    old, new = history.begin("key", b"old", b"1"), history.begin("key", b"new", b"2")
    history.end(old, DONE, 1)
    early = history.now()
    history.end(new, DONE, 2)
    assert history.check_found("key", early, 1, b"1", stale=False) is old
    history.check_found("key", history.now(), 1, b"1", stale=True)
    with pytest.raises(AssertionError, match="after version 2 was told"):
        history.check_found("key", history.now(), 1, b"1", stale=False)
    with pytest.raises(AssertionError, match="nobody removed it"):
        history.check_missing("key", history.now(), stale=False)


def test_a_version_seen_by_one_read_is_seen_by_later_ones():
    history = History()
    history.begin("key", b"old", b"1")
    history.begin("key", b"new", b"2")  # nobody was told what became of the two
    history.check_found("key", history.now(), 2, b"2", stale=False)
    with pytest.raises(AssertionError, match="after version 2 was told"):
        history.check_found("key", history.now(), 1, b"1", stale=False)


def test_a_failed_store_is_never_visible():
    history = History()
    history.end(history.begin("key", b"content", b"1"), VOID)
    with pytest.raises(AssertionError, match="void is there"):
        history.check_found("key", history.now(), 1, b"1", stale=True)


def test_a_version_that_nobody_stored_is_refused():
    history = History()
    history.begin("other", b"content", b"1")
    for version_id in (b"1", b"2"):
        with pytest.raises(AssertionError):
            history.check_found("key", history.now(), 1, version_id, stale=True)


def test_a_key_may_be_missing_only_after_a_removal():
    history = History()
    history.end(history.begin("key", None, b"r1"), DONE)
    history.end(history.begin("key", b"content", b"1"), DONE, 2)
    with pytest.raises(AssertionError, match="nobody removed it"):
        history.check_missing("key", history.now(), stale=False)
    history.begin("key", None, b"r2")
    history.check_missing("key", history.now(), stale=False)


def test_a_request_is_answered_once():
    history = History()
    attempt = history.begin("key", b"content", b"1")
    history.end(attempt, DONE, 1)
    with pytest.raises(AssertionError, match="told twice"):
        history.end(attempt, VOID)


def test_all_requests_succeed_without_faults(tmp_path):
    history = History()

    async def story(cluster: SimCluster) -> None:
        client = SimClient("client", cluster, history, Random(1), [b"x" * 70_000])
        for _ in range(10):
            await client.store(cluster.nodes[0])
            await client.list_keys(cluster.nodes[0])
            await client.copy(cluster.nodes[0])
            await client.retrieve(cluster.nodes[0])
            await client.remove(cluster.nodes[0])

    play(1, tmp_path, story, nodes=1)
    assert len([each for each in history.of(DONE) if each.content is not None]) >= 10
    failed = [each for each in history.of(VOID) if "FileChanged" not in each.why]  # those that clients let fail
    assert all(each.content is None for each in failed), "only a key that is not there is not removed"


def test_a_client_notices_a_lost_store(tmp_path):
    async def story(cluster: SimCluster) -> None:
        history = History()
        client = SimClient("client", cluster, history, Random(1), [b""])
        history.end(history.begin("a/1", b"never stored", b"1" * 16), DONE, 1)
        with pytest.raises(AssertionError, match="nobody removed it"):
            await client.list_keys(cluster.nodes[0])

    play(1, tmp_path, story, nodes=1)
