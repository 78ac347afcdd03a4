"""Run a few seeds of the cluster simulation, and test that its checks detect failures.

The environment variable DFS_SIM_SEED sets the first seed.
"""

import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from random import Random

import pytest

from dfs_core.encoding.peer_messages import ShareAddresses
from tests.soak.simulation import seeds, simulation
from tests.soak.simulation.clients import DONE, VOID, Attempt, History, SimClient
from tests.soak.simulation.cluster import SimCluster, SimNode, run_simulated
from tests.soak.simulation.scenarios import run_scenario
from tests.soak.simulation.simulation import LINK_QUEUE_BYTES, SEALED_BYTES, WINDOWS, MemoryBounds, Simulation, simulate

FIRST_SEED = int(os.environ.get("DFS_SIM_SEED", "1"))


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", [FIRST_SEED, FIRST_SEED + 1])  # `make soak WHAT=cluster-faults` runs many more
@pytest.mark.model
def test_no_acknowledged_file_is_lost_by_random_faults(seed):
    simulate(seed)


@pytest.mark.timeout(120)
@pytest.mark.model
def test_a_seed_gives_the_same_trace_in_every_process():
    program = "from tests.soak.simulation.simulation import simulate; print(simulate(5, fault_phase_s=1.0)[1])"
    environment = {**os.environ, "PYTHONHASHSEED": "1"}  # differs from the hash seed of this process
    there = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert there.strip() == simulate(5, fault_phase_s=1.0)[1] != ""


@pytest.fixture(autouse=True)
def short_fault_phase(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(simulation, "FAULT_PHASE_S", 3.0)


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
        async def _settle_open_attempts(self) -> None:
            await super()._settle_open_attempts()
            for node in self.cluster.nodes:
                node.store.chunks.clear()

        async def _check_readable(self, node: SimNode, attempt: Attempt) -> None:
            """Skip this check, which would detect the loss before the one under test."""

    with pytest.raises(AssertionError, match="every chunk is where it belongs") as caught:
        run_simulated(1, lambda: _run(Lossy, tmp_path))
    assert "lacks" in caught.value.__notes__[0]


def test_a_version_missing_from_the_catalog_is_noticed(tmp_path):
    class Forgetful(Simulation):
        async def _settle_open_attempts(self) -> None:
            await super()._settle_open_attempts()
            self.history.end(self.history.begin("a/1", b"x", b"1" * 16), DONE, 10_000)

    with pytest.raises(Exception, match="has no version 10000"):
        run_simulated(1, lambda: _run(Forgetful, tmp_path))


async def _run(kind: type[Simulation], folder: Path) -> None:
    await kind(1, folder).run()


def one_by_one(wanted: Iterable[int]) -> Iterator[seeds.SeedResult]:
    yield from map(seeds.try_seed, wanted)


@pytest.fixture(autouse=True)
def ran(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Replace `simulate` with a stub that fails for seed 2. Return the list of the seeds that it is called with."""
    ran: list[int] = []

    def simulate(seed: int, **_: object) -> tuple[str, str]:
        ran.append(seed)
        assert seed != 2, "two is bad"
        return "stats", "trace"

    monkeypatch.setattr(seeds, "simulate", simulate)
    return ran


def test_a_failed_seed_is_printed_with_its_error_and_the_others_still_run(ran, capsys):
    assert seeds.run(range(1, 4), one_by_one) == [2]
    output = capsys.readouterr().out
    assert "seed 2 failed" in output
    assert "two is bad" in output
    assert "3 seeds in" in output
    assert ran == [1, 2, 3]
    assert seeds.run([1], one_by_one) == []
    output = capsys.readouterr().out
    assert "1 trace stats" in output and "none failed" in output, "a single seed is printed with its trace"


def test_seeds_in_the_log_are_not_run_again_but_their_failures_count(ran, tmp_path):
    log = tmp_path / "seeds.txt"
    assert seeds.run(range(1, 4), one_by_one, log) == [2]
    log.write_text(log.read_text() + "4 pas")  # a line that was cut off by a power failure
    assert seeds.run(range(1, 6), one_by_one, log) == [2]
    assert ran == [1, 2, 3, 4, 5]


def test_upload_memory_is_recorded_and_an_excess_names_the_node(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        node, bounds = cluster.nodes[1], MemoryBounds()
        window = node.ready.full.writer.window
        window.overdraw(3 * SEALED_BYTES)
        bounds.check(node)
        assert bounds.peaks["bytes being stored"] == 3 * SEALED_BYTES
        window.overdraw(2 * simulation.LARGEST_BYTES + 1)
        with pytest.raises(AssertionError, match=r"node 2 has [0-9]+ bytes being stored"):
            bounds.check(node)

    run_scenario(1, tmp_path, scenario, nodes=2, windows=WINDOWS)


def test_the_queue_of_a_link_is_bounded_and_a_stopped_node_has_none(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (node, other), bounds = cluster.nodes, MemoryBounds()
        link = node.ready.context.peers.link(other.node_id)
        bounds.check(node)
        link.connection.send_one_way(ShareAddresses([bytes(LINK_QUEUE_BYTES + 1)]))
        with pytest.raises(AssertionError, match="queued for a link"):
            bounds.check(node)
        await cluster.kill(node, silently=True)
        bounds.check(node)

    run_scenario(1, tmp_path, scenario, nodes=2, windows=WINDOWS)


def test_only_a_stale_read_may_miss_versions_acknowledged_before_it():
    history = History()
    old, new = history.begin("key", b"old", b"1"), history.begin("key", b"new", b"2")
    history.end(old, DONE, 1)
    early = history.now()
    history.end(new, DONE, 2)
    assert history.check_found("key", early, 1, b"1", stale=False) is old
    history.check_found("key", history.now(), 1, b"1", stale=True)
    with pytest.raises(AssertionError, match="after version 2 was seen"):
        history.check_found("key", history.now(), 1, b"1", stale=False)
    with pytest.raises(AssertionError, match="no client removed it"):
        history.check_missing("key", history.now(), stale=False)


def test_a_version_seen_by_one_read_is_seen_by_later_ones():
    history = History()
    history.begin("key", b"old", b"1")
    history.begin("key", b"new", b"2")  # the outcome of both writes is unknown
    history.check_found("key", history.now(), 2, b"2", stale=False)
    with pytest.raises(AssertionError, match="after version 2 was seen"):
        history.check_found("key", history.now(), 1, b"1", stale=False)


def test_a_failed_upload_is_never_visible():
    history = History()
    history.end(history.begin("key", b"content", b"1"), VOID)
    with pytest.raises(AssertionError, match="failed upload is visible"):
        history.check_found("key", history.now(), 1, b"1", stale=True)


def test_a_version_that_no_client_stored_is_refused():
    history = History()
    history.begin("other", b"content", b"1")
    for version_id in (b"1", b"2"):
        with pytest.raises(AssertionError):
            history.check_found("key", history.now(), 1, version_id, stale=True)


def test_a_key_may_be_missing_only_after_a_removal():
    history = History()
    history.end(history.begin("key", None, b"r1"), DONE)
    history.end(history.begin("key", b"content", b"1"), DONE, 2)
    with pytest.raises(AssertionError, match="no client removed it"):
        history.check_missing("key", history.now(), stale=False)
    history.begin("key", None, b"r2")
    history.check_missing("key", history.now(), stale=False)


def test_a_request_cannot_have_two_outcomes():
    history = History()
    attempt = history.begin("key", b"content", b"1")
    history.end(attempt, DONE, 1)
    with pytest.raises(AssertionError, match="second, different outcome"):
        history.end(attempt, VOID)


def test_all_requests_succeed_without_faults(tmp_path):
    history = History()

    async def scenario(cluster: SimCluster) -> None:
        client = SimClient("client", cluster, history, Random(1), [b"x" * 70_000])
        for _ in range(10):
            await client.store(cluster.nodes[0])
            await client.list_keys(cluster.nodes[0])
            await client.copy(cluster.nodes[0])
            await client.retrieve(cluster.nodes[0])
            await client.remove(cluster.nodes[0])

    run_scenario(1, tmp_path, scenario, nodes=1)
    assert len([each for each in history.with_status(DONE) if each.content is not None]) >= 10
    failed = [each for each in history.with_status(VOID) if "FileChanged" not in each.reason]  # skip deliberate aborts
    assert all(each.content is None for each in failed), "only removals of missing keys may fail"


def test_a_client_notices_a_lost_upload(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        history = History()
        client = SimClient("client", cluster, history, Random(1), [b""])
        history.end(history.begin("a/1", b"never stored", b"1" * 16), DONE, 1)
        with pytest.raises(AssertionError, match="no client removed it"):
            await client.list_keys(cluster.nodes[0])

    run_scenario(1, tmp_path, scenario, nodes=1)
