"""Test the Raft core under random faults, checking every guarantee at every step.

A failure message names its seed, and `tests.soak.simulation.raft_chaos.run` repeats it. To run more seeds:
`DFS_RAFT_SEEDS=5000 pytest tests/soak/simulation/test_raft.py`.

This file also tests the simulation's own disks, network and checks.
"""

import os
import subprocess
import sys
from collections.abc import Callable
from random import Random

import pytest

from dfs_core.model.consensus.raft_types import (
    COMMAND,
    CONFIGURATION,
    Configuration,
    Fetch,
    HardState,
    LogEntry,
    LogStart,
    Ready,
    Role,
    SnapshotPlace,
)
from tests.soak.simulation.raft_chaos import RaftChaos, run
from tests.soak.simulation.raft_cluster import Disk, NotReached, RaftChecks, RaftCluster, RaftViolation

SEEDS = int(os.environ.get("DFS_RAFT_SEEDS", "40"))
SEEDS_PER_TEST = 20


@pytest.mark.parametrize("first", range(0, SEEDS, SEEDS_PER_TEST))
@pytest.mark.model
def test_no_guarantee_is_broken_by_random_faults(first):
    for seed in range(first, min(first + SEEDS_PER_TEST, SEEDS)):
        try:
            run(seed, damages=seed % 2 == 1, wrong_latencies=seed % 4 > 1, forwarding=seed % 3 > 0)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error


@pytest.mark.model
def test_random_runs_have_faults_and_useful_work():
    outcomes = [run(seed, forwarding=True) for seed in range(12)]
    assert sum(outcome.acknowledged for outcome in outcomes) > 120
    assert sum(outcome.reads_confirmed for outcome in outcomes) > 40
    assert sum(outcome.terms for outcome in outcomes) > 60
    assert sum(outcome.configurations for outcome in outcomes) > 8
    assert sum(outcome.fetches for outcome in outcomes) > 40
    assert sum(outcome.forwarded for outcome in outcomes) > 10


@pytest.mark.model
def test_a_seed_gives_the_same_trace_in_every_process():
    program = "from tests.soak.simulation.raft_chaos import run; print([run(seed).trace for seed in range(5)])"
    # The subprocess gets a different hash seed from this process.
    environment = {**os.environ, "PYTHONHASHSEED": "1", "PYTHONPATH": os.pathsep.join(sys.path)}
    there = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True, timeout=60)
    here = [run(seed).trace for seed in range(5)]
    assert there == f"{here}\n"
    assert len(set(here)) == 5


# The seed determines the whole run, and the cluster converges after the faults.


def test_seeds_differ_in_faults_and_cluster_size():
    chosen = {tuple(sorted({action.__name__ for action in RaftChaos(seed).actions})) for seed in range(20)}
    assert len(chosen) > 10
    assert {len(RaftChaos(seed).cluster.nodes) for seed in range(40)} >= {1, 2, 3, 4, 5, 6}


def test_all_members_have_the_same_log_at_the_end_of_a_run():
    chaos = RaftChaos(3)
    outcome = chaos.run()
    assert chaos.has_converged()
    assert outcome.acknowledged > 0
    assert {node.applied for node in chaos.members()} == {len(chaos.cluster.checks.applied)}


def test_no_progress_after_the_faults_is_a_violation():
    chaos = RaftChaos(3)
    chaos.cluster.heal = lambda: None
    for node in chaos.cluster.nodes.values():
        chaos.cluster.isolate(node)
    with pytest.raises(RaftViolation, match="no progress"):
        chaos.heal_and_check()


# The simulated network, disks and clocks.


@pytest.fixture
def cluster() -> RaftCluster:
    cluster = RaftCluster(Random(1))
    cluster.leader()
    cluster.run_for(0.5)
    return cluster


def entries(first: int, *terms: int) -> tuple[LogEntry, ...]:
    return tuple(LogEntry(index, term, COMMAND) for index, term in enumerate(terms, first))


def test_a_write_replaces_its_first_entry_and_all_later_ones():
    disk = Disk()
    disk.write(Ready(1, hard_state=HardState(1), entries=entries(1, 1, 1, 1)))
    disk.write(Ready(2, entries=entries(2, 2)))
    assert [entry.term for entry in disk.log] == [1, 2]
    assert disk.hard_state == HardState(1)
    assert disk.start().terms == ((1, 1), (2, 2))


def test_a_disk_reads_at_least_one_entry_and_no_more_than_fits():
    disk = Disk(log=list(entries(1, 1, 1, 1)))
    assert [entry.index for entry in disk.read(Fetch(None, 2, 3, bytes_max=1))] == [2]
    assert [entry.index for entry in disk.read(Fetch(None, 1, 3, bytes_max=10**6))] == [1, 2, 3]


def test_a_command_is_acknowledged_once_it_is_applied_where_it_was_proposed(cluster):
    cluster.propose(cluster.leader(), b"tea")
    assert not cluster.checks.acknowledged
    cluster.run_until(lambda: bool(cluster.checks.acknowledged), limit_s=1.0)


def test_a_crash_loses_unfinished_writes_only(cluster):
    leader = cluster.leader()
    cluster.conditions.write_s_max = 10.0
    durable = len(leader.disk.log)
    for word in (b"one", b"two", b"three"):
        cluster.propose(leader, word)
    assert len(leader.writes) >= 3
    cluster.crash(leader, writes_kept=1)
    assert len(leader.disk.log) == durable + 1
    cluster.start(leader)
    assert cluster.core(leader).last_index == durable + 1


def test_a_link_cut_in_one_direction_works_in_the_other(cluster):
    leader = cluster.leader()
    others = [node for node in cluster.nodes.values() if node is not leader]
    cluster.cut(others, [leader], both_ways=False)
    index = cluster.propose(leader, b"tea")
    cluster.run_for(0.05)
    assert [cluster.core(node).last_index for node in others] == [index, index]
    assert cluster.core(leader).commit_index < index


def test_a_paused_node_does_nothing_and_then_catches_up(cluster):
    leader = cluster.leader()
    cluster.pause(leader, 2.0)
    cluster.run_for(1.5)
    assert cluster.core(leader).role is Role.LEADER
    assert len(cluster.leaders()) == 2, "the paused leader does not know about its successor yet"
    cluster.run_for(1.0)
    assert len(cluster.leaders()) == 1


def test_waiting_for_a_condition_ends_at_the_time_limit(cluster):
    with pytest.raises(NotReached, match="simulated seconds"):
        cluster.run_until(lambda: False, limit_s=1.0)


# A simulated disk whose log was compacted.


VOTING = Configuration.of([b"a" * 32])


def disk() -> Disk:
    entries = [LogEntry(index, term, COMMAND) for index, term in enumerate((1, 1, 2, 2, 3), 1)]
    entries[1] = LogEntry(2, 1, CONFIGURATION, VOTING.encode())
    return Disk(log=entries, applied=5)


def test_a_compacted_log_keeps_the_term_and_the_voters_at_its_start():
    cut = disk()
    cut.cut_to(3)
    cut.cut_to(1)
    assert cut.start() == LogStart(4, 2, 5, ((4, 2), (5, 3)), 5)
    assert cut.configurations(Configuration()) == [(2, VOTING)]
    assert (cut.term(3), cut.term(5), cut.term(2)) == (2, 3, 0)
    assert cut.read(Fetch(None, 3, 5, 10**6)) == []
    assert [entry.index for entry in cut.read(Fetch(None, 4, 5, 10**6))] == [4, 5]


@pytest.mark.parametrize(("term", "keeps", "left"), [(2, True, 2), (2, False, 0), (9, True, 0)])
def test_a_snapshot_replaces_the_whole_log_or_its_start(term, keeps, left):
    installed = disk()
    installed.write(Ready(1, snapshot=SnapshotPlace(3, term, VOTING, 2, keeps_tail=keeps)))
    assert (installed.cut, installed.cut_term, len(installed.log)) == (3, term, left)


def test_a_log_compacted_beyond_the_applied_index_is_refused_at_start():
    broken = disk()
    broken.applied = 2
    broken.cut_to(3)
    with pytest.raises(AssertionError, match="was applied"):
        broken.start()


# The checks detect every kind of violation.


A, B = b"a" * 32, b"b" * 32
TEA, MILK = LogEntry(1, 1, COMMAND, b"tea"), LogEntry(1, 1, COMMAND, b"milk")


def log(*terms: int) -> Callable[[int], int | None]:
    return lambda index: terms[index - 1] if 0 < index <= len(terms) else None


def applied_and_acknowledged(checks: RaftChecks) -> None:
    checks.saw_applied([TEA], 0)
    checks.saw_acknowledged(TEA)
    checks.check_survival(1)


VIOLATIONS: dict[str, tuple[Callable[[RaftChecks], object], Callable[[RaftChecks], object]]] = {
    # pattern of the message: (a valid observation, a later observation that conflicts with it)
    "election safety": (lambda it: it.saw_leader(A, 3, log()), lambda it: it.saw_leader(B, 3, log())),
    "leader completeness": (lambda it: it.saw_committed(2, log(1, 2)), lambda it: it.saw_leader(B, 5, log(1, 3))),
    "log matching": (lambda it: it.saw_entry(TEA, 0), lambda it: it.saw_entry(MILK, 0)),
    "log matching: .* 2\\)$": (lambda it: it.saw_entry(TEA, 1), lambda it: it.saw_entry(TEA, 2)),
    "committed entry 1": (lambda it: it.saw_committed(1, log(1)), lambda it: it.saw_committed(1, log(2))),
    "lacks it": (lambda it: it.saw_committed(1, log(1)), lambda it: it.saw_committed(2, log(1))),
    "state-machine safety": (lambda it: it.saw_applied([TEA], 0), lambda it: it.saw_applied([MILK], 0)),
    "applied after 1": (lambda it: it.saw_applied([TEA], 0), lambda it: it.saw_applied([LogEntry(3, 1, COMMAND)], 1)),
    "misses": (lambda it: it.saw_read(4, acknowledged_before=4), lambda it: it.saw_read(3, acknowledged_before=4)),
    "was acknowledged": (applied_and_acknowledged, lambda it: it.check_survival(0)),
    "was replaced": (lambda it: it.saw_applied([MILK], 0), lambda it: (it.saw_acknowledged(TEA), it.check_survival(1))),
}


@pytest.mark.parametrize("message", VIOLATIONS)
def test_a_broken_guarantee_is_a_violation(message):
    checks = RaftChecks()
    seen, wrong = VIOLATIONS[message]
    seen(checks)
    with pytest.raises(RaftViolation, match=message):
        wrong(checks)
