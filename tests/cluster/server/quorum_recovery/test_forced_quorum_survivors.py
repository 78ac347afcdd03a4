"""A forced quorum keeps the surviving nodes, their chunks, and every file that one of them could read."""

import asyncio
import shutil
from contextlib import closing
from random import Random

import pytest

from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import write_snapshot
from dfs_core.catalog.untrusted_snapshot import delete_catalog
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.commands import GrantAccess, Remove, RevokeAccess, SetMember
from dfs_core.errors import DfsError, InvalidInput
from dfs_core.model.consensus.raft_types import NOOP, LogEntry
from dfs_core.model.shared_links import LINK, link_id
from dfs_core.server.members import abandoned_log
from dfs_core.server.quorum_recovery import force_quorum, quorum_survey
from dfs_core.server.quorum_recovery.quorum_survey import QuorumSurvey
from dfs_core.server.recovery.directory_catalogs import catalogs_in, copy_catalog
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.store.data_dir import ReadOnlyDataDir, marker_of
from tests.ablations import with_and_without_rule
from tests.cluster.replication.workers.test_repair import all_chunks_placed
from tests.cluster.server.recovery.test_disaster import alarms, until_alarm
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario
from tests.support.autolock import also_with_encrypted_nodes

FILES = {f"photo {number}": Random(number).randbytes(70_000) for number in range(8)}
LATE = {"late": b"late" * 20_000}


async def store(cluster: SimCluster, node: SimNode, files: dict[str, bytes]) -> None:
    for key, content in files.items():
        await cluster.ask(node, node.ready.store(key, content))


async def filled(cluster: SimCluster) -> tuple[list[SimNode], list[SimNode]]:
    """Store FILES, and return the voters and the other full nodes."""
    first = cluster.nodes[0]
    await store(cluster, first, FILES)
    await cluster.until(lambda: all_chunks_placed(cluster), "all copies are there", 60.0)
    voters = [node for node in cluster.full_nodes if node.node_id in first.ready.voters]
    return voters, [node for node in cluster.full_nodes if node not in voters]


async def kill(cluster: SimCluster, *nodes: SimNode) -> None:
    for node in nodes:
        await cluster.kill(node, silently=False)


async def readable(cluster: SimCluster, node: SimNode) -> set[str]:
    found = set()
    for key, content in (FILES | LATE).items():
        try:
            assert await cluster.ask(node, node.ready.retrieve(key)) == content
        except DfsError:
            continue
        found.add(key)
    return found


async def rejoined(cluster: SimCluster, *nodes: SimNode, generation: int = 1) -> None:
    def follows(node: SimNode) -> bool:
        full, others = node.ready.full, {each.node_id for each in nodes if each is not node}
        is_current = full.catalog.generation().number == generation and full.log.is_whole()
        return is_current and full.consensus.leader is not None and others <= full.context.peers.alive()

    await cluster.until(lambda: all(map(follows, nodes)), "all follow the new log", 20.0)


async def no_file_is_lost(cluster: SimCluster) -> None:
    """Of four nodes, two voters die. The voter that is left lacks a file that the fourth node has."""
    (left, *dead), (learner,) = await filled(cluster)
    await kill(cluster, left)
    await cluster.until(lambda: any(each.ready.full.consensus.leads for each in dead), "there is a leader", 20.0)
    await store(cluster, learner, LATE)
    await kill(cluster, *dead)
    append_uncommitted(left, 50)  # its log is the longest, but lacks that file
    before = {*FILES, *await readable(cluster, learner)}
    plan = await cluster.force_quorum(left, dead)
    await cluster.start(left)
    await rejoined(cluster, left, learner)
    for node in (left, learner):
        assert await readable(cluster, node) == before - {each.key for each in plan.unreadable}, "files are lost"
        assert await cluster.ask(node, node.ready.full.lookup.find("late")), "files are lost"
    assert {each.key for each in plan.unreadable} <= set(LATE)
    assert (plan.source, plan.survivors) == (learner.node_id, (learner.node_id,))
    await cluster.until(lambda: learner.node_id in left.ready.voters, "the survivor votes", 20.0)
    await store(cluster, learner, {"new": b"new" * 20_000})
    assert "knows" not in await alarms(left)
    assert {path.name for path in learner.data_dir.glob("*.given-up-*.sqlite")} == {
        "log.given-up-1.sqlite",
        "catalog.given-up-1.sqlite",
    }


def append_uncommitted(node: SimNode, entries: int) -> None:
    """Add entries to the log of a stopped node, as a deposed leader leaves them."""
    log = LogStore(node.data_dir / "log.sqlite")
    (last,) = log.read(log.last_index, log.last_index, 1)
    log.save(None, [LogEntry(last.index + 1 + number, last.term, NOOP, b"") for number in range(entries)])
    log.close()


@also_with_encrypted_nodes
def test_survivors_rejoin_with_their_chunks_and_the_newest_catalog_continues(tmp_path):
    run_scenario(1, tmp_path, no_file_is_lost, nodes=4)


@pytest.mark.parametrize(
    ("owner", "rule", "failure"),
    [(abandoned_log.LogAbandoned, "prepare", "all follow the new log"), (QuorumSurvey, "most_advanced", "late")],
)
@pytest.mark.ablation
def test_without_each_rule_a_forced_quorum_loses_files(tmp_path, monkeypatch, owner, rule, failure):
    monkeypatch.setattr(owner, rule, lambda *_: None)
    with pytest.raises((AssertionError, DfsError), match=failure):
        run_scenario(1, tmp_path, no_file_is_lost, nodes=4)


def test_the_plan_names_exactly_the_files_without_a_copy_and_planning_changes_nothing(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (left, dead, running), (learner,) = await filled(cluster)
        await store(cluster, left, {f"note {number}": b"%d" % number * 5000 for number in range(12)})
        await cluster.until(lambda: all_chunks_placed(cluster), "all copies are there", 60.0)
        catalog, expected = left.ready.full.catalog, {}
        for version in catalog.list():
            chunks = {address for address, _ in catalog.chunks_of(version.version_id)}
            if nodes := {each.node_id for each in (dead, running) if chunks & {held.digest for held in each.stored}}:
                expected[version.key] = nodes
        await kill(cluster, left, dead)
        append_uncommitted(left, 3)
        applied = applied_index(left)
        with pytest.raises(InvalidInput, match=r"no force is needed.*start this node"):
            await cluster.force_quorum(left, [dead, running])
        assert applied_index(left) == applied, "uncommitted entries were applied"
        await kill(cluster, running)
        plan = await cluster.force_quorum(left, [dead, running])
        assert {each.key: set(each.nodes) for each in plan.unreadable} == expected
        assert 0 < len(expected) < 20 and plan.survivors == (learner.node_id,)

    run_scenario(2, tmp_path, scenario, nodes=4, copies=1)


def applied_index(node: SimNode) -> int:
    catalog = CatalogReader(node.data_dir / "catalog.sqlite")
    try:
        return catalog.applied()[0]
    finally:
        catalog.close()


@with_and_without_rule
def test_a_surviving_voter_forms_no_majority_with_lost_voters_that_return(tmp_path, monkeypatch, has_rule):
    async def scenario(cluster: SimCluster) -> None:
        (left, other, *dead), _ = await filled(cluster)
        await kill(cluster, left, other, *dead)
        with pytest.raises(InvalidInput, match=f"Start every voter.*--destroyed {other.node_id.short}$"):
            await cluster.force_quorum(left, dead)
        await cluster.start(other)
        await cluster.force_quorum(left, dead)
        for node in dead[:2]:
            await cluster.start(node)
        await asyncio.sleep(10.0)
        assert any(node.ready.full.consensus.leader for node in dead[:2]) != has_rule

    if not has_rule:
        monkeypatch.setattr(force_quorum, "await_voters", lambda *_: asyncio.sleep(0))
    run_scenario(3, tmp_path, scenario, nodes=5)


def test_force_quorum_does_not_warn_of_a_survivor_that_restarts_to_rejoin(tmp_path, caplog):
    async def scenario(cluster: SimCluster) -> None:
        (left, _, *dead), _ = await filled(cluster)
        await kill(cluster, left, *dead)
        await asyncio.sleep(1.0)
        caplog.clear()
        assert not (await cluster.force_quorum(left, dead)).silent
        assert "lost the link" not in caplog.text

    run_scenario(3, tmp_path, scenario, nodes=5)


@also_with_encrypted_nodes
def test_a_survivor_that_was_offline_rejoins_later_and_keeps_lost_files_safe_until_lift(tmp_path):
    """It misses two forced recoveries and a lift. Files that were deleted on purpose since then raise no alarm."""

    async def scenario(cluster: SimCluster) -> None:
        (left, *dead), (laptop,) = await filled(cluster)
        await kill(cluster, left)
        await cluster.until(lambda: any(each.ready.full.consensus.leads for each in dead), "there is a leader", 20.0)
        before = {address for node in cluster.nodes for address in node.store.chunks}
        await store(cluster, laptop, LATE)
        late = {address for node in cluster.nodes for address in node.store.chunks} - before
        await cluster.until(lambda: late <= laptop.store.chunks.keys(), "the laptop has the whole file", 20.0)
        await kill(cluster, laptop, *dead)
        assert (await cluster.force_quorum(left, dead)).silent == (laptop.node_id,)
        await cluster.start(left)
        await rejoined(cluster, left)
        purge = Remove(cluster.random.randbytes(16), "photo 0", 0, purge=True)
        assert not (await cluster.ask(left, left.ready.full.consensus.propose(purge))).reason
        await kill(cluster, left)
        await cluster.force_quorum(left, [], last_voter=True)
        await cluster.start(left)
        await rejoined(cluster, left, generation=2)
        await cluster.ask(left, left.ready.full.recovery.gc_pause.lift())
        await cluster.start(laptop)
        for _ in range(2):  # the alarm survives a restart
            await until_alarm(left, "knows 1 file that the cluster lost")
            await kill(cluster, left, laptop)
            await cluster.start(left)
            await cluster.start(laptop)
        await rejoined(cluster, left, laptop, generation=2)
        await until_alarm(left, "knows 1 file")
        assert f"'dfs-core recovery files SHEET --from {laptop.data_dir} --from NODE'" in await alarms(laptop)
        assert left.ready.full.recovery.gc_pause.reason
        await cluster.ask(left, left.ready.full.recovery.gc_pause.lift())
        await kill(cluster, laptop)
        await cluster.start(laptop)
        await asyncio.sleep(3.0)
        assert not left.ready.full.recovery.gc_pause.reason and not await alarms(laptop)

    run_scenario(4, tmp_path, scenario, intermittent=1)


async def store_only_in_log(cluster: SimCluster, node: SimNode, *others: SimNode) -> None:
    """Store a file and cut the power of `others` and `node`, whose catalog has not reached the disk yet."""
    catalog, early = node.data_dir / "catalog.sqlite", node.data_dir / "tmp/early.sqlite"
    write_snapshot(catalog, early)
    await store(cluster, node, {"late": b"late"})  # it needs no chunk of the lost nodes
    await kill(cluster, node, *others)
    delete_catalog(catalog)
    early.rename(catalog)


def recoverable(node: SimNode) -> set[str]:
    """Return the keys that `recovery files` finds in the catalogs that `node` has set aside."""
    found, copy = set(), node.data_dir.parent / "copy.sqlite"
    sheet = RecoverySheet(marker_of(node.data_dir).cluster, Keyring(ReadOnlyDataDir(node.data_dir)).secrets)
    for path in catalogs_in(node.data_dir)[:-1]:
        copy_catalog(path, copy, sheet)
        with closing(CatalogReader(copy)) as catalog:
            found |= {version.key for version in catalog.list()}
        delete_catalog(copy)
    return found


def test_a_file_that_is_only_in_the_log_of_a_survivor_is_reported_once_and_can_be_recovered(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        voters, (learner,) = await filled(cluster)
        left, *dead = sorted(voters, key=lambda each: each.ready.full.consensus.leads)  # an election would add an entry
        await asyncio.sleep(1.0)  # until it has all entries on its disk
        await kill(cluster, left)
        await store_only_in_log(cluster, learner, *dead)
        await cluster.start(learner)
        assert (await cluster.force_quorum(left, dead)).source is None
        await cluster.start(left)
        await until_alarm(left, "knows 1 file that the cluster lost")
        assert left.ready.full.recovery.gc_pause.reason and "late" in recoverable(learner)
        await kill(cluster, learner)
        shutil.copy(*(learner.data_dir / f"catalog.given-up-{number}.sqlite" for number in (1, 2)))
        await cluster.start(learner)
        await rejoined(cluster, left, learner)
        await asyncio.sleep(3.0)
        assert "knows 1 file" in await alarms(learner)

    run_scenario(1, tmp_path, scenario, nodes=4)


@also_with_encrypted_nodes
def test_a_forced_node_that_adopts_another_history_keeps_the_files_that_are_only_in_its_log(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (voter,), (left, other) = await filled(cluster)
        await kill(cluster, voter, other)
        shutil.copytree(voter.data_dir, tmp_path / "backup")
        await cluster.start(voter)
        await rejoined(cluster, voter, left, generation=0)
        await store_only_in_log(cluster, left, voter)
        shutil.rmtree(voter.data_dir)
        (tmp_path / "backup").rename(voter.data_dir)
        await cluster.start(voter)
        await cluster.start(other)
        await rejoined(cluster, voter, other, generation=0)
        await store(cluster, other, {f"other {number}": b"other" for number in range(5)})
        await kill(cluster, voter)
        assert (await cluster.force_quorum(left, [voter], last_voter=True)).source == other.node_id
        await cluster.start(left)
        assert "late" in recoverable(left)
        await until_alarm(left, "knows 1 file that the cluster lost")

    run_scenario(1, tmp_path, scenario, nodes=1, intermittent=2)


@pytest.mark.parametrize("moved", [1, 2])
@also_with_encrypted_nodes
def test_a_survivor_that_crashes_while_it_moves_its_files_aside_still_rejoins(tmp_path, monkeypatch, moved):
    move_aside, calls = abandoned_log.move_aside, []

    def crashing(path, number):
        move_aside(path, number)
        calls.append(path)
        if len(calls) == moved:
            raise RuntimeError("power cut")

    async def scenario(cluster: SimCluster) -> None:
        (left, dead), (laptop,) = await filled(cluster)
        await kill(cluster, left, dead)
        await cluster.force_quorum(left, [dead])
        monkeypatch.setattr(abandoned_log, "move_aside", crashing)
        await cluster.start(left)
        await asyncio.sleep(10.0)  # it restarts, and is refused for a few seconds as a possible clone
        assert str(laptop.failure) == "power cut"
        laptop.failure = None
        await kill(cluster, laptop)
        await cluster.start(laptop)
        await rejoined(cluster, left, laptop)
        assert await readable(cluster, laptop) == set(FILES)

    run_scenario(5, tmp_path, scenario, nodes=2, intermittent=1)


def test_survivors_accept_a_last_voter_whose_disk_was_rolled_back_and_it_loses_no_file(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (left, dead), (laptop,) = await filled(cluster)
        await kill(cluster, left)
        shutil.copytree(left.data_dir, tmp_path / "backup")
        for _ in range(3):
            await cluster.start(left)
            await rejoined(cluster, left, dead, laptop, generation=0)
            await store(cluster, laptop, LATE)
            await kill(cluster, left)
        await kill(cluster, dead)
        shutil.rmtree(left.data_dir)
        (tmp_path / "backup").rename(left.data_dir)
        await cluster.force_quorum(left, [dead], last_voter=True)
        await cluster.start(left)
        await rejoined(cluster, left, laptop)
        assert await readable(cluster, left) == {*FILES, *LATE}

    run_scenario(6, tmp_path, scenario, nodes=2, intermittent=1)


async def forced_node_dies(cluster: SimCluster, has_fetched: bool) -> None:
    """The forced node dies while the laptop fetches its catalog, or after that. A vault has followed it."""
    (left, dead), (laptop,) = await filled(cluster)
    vault = next(node for node in cluster.nodes if node.is_vault)
    await cluster.until(lambda: len(laptop.ready.full.catalog.list()) == len(FILES), "the laptop lists all files", 20.0)
    await kill(cluster, left, dead, laptop)
    await cluster.force_quorum(left, [dead])
    await cluster.start(left)
    await cluster.until(lambda: vault.ready.context.members.known.generation == 1, "the vault follows", 20.0)
    await cluster.start(laptop)
    while laptop.instance is not None:
        await asyncio.sleep(0.001)
    if has_fetched:
        await rejoined(cluster, left, laptop)
    await kill(cluster, left)
    await cluster.until(lambda: laptop.instance is not None, "the survivor has a catalog", 20.0)
    assert {version.key for version in laptop.ready.full.catalog.list()} == set(FILES)
    await kill(cluster, laptop)
    destroyed = [left] if has_fetched else [left, dead]
    with pytest.raises(InvalidInput, match="add --last-voter"):
        await cluster.force_quorum(laptop, destroyed)
    await cluster.force_quorum(laptop, destroyed, last_voter=True)
    await cluster.start(laptop)
    await cluster.until(lambda: vault.ready.context.members.known.generation == 2, "the vault follows again", 20.0)
    await rejoined(cluster, laptop, generation=2)
    await store(cluster, laptop, LATE)
    assert await readable(cluster, laptop) == {*FILES, *LATE}


WITH_LAPTOP_AND_VAULT = {"nodes": 2, "intermittent": 1, "vaults": 1}


@pytest.mark.parametrize("has_fetched", [False, True])
def test_a_survivor_keeps_its_files_and_can_be_forced_if_the_forced_node_dies(tmp_path, has_fetched):
    run_scenario(7, tmp_path, lambda cluster: forced_node_dies(cluster, has_fetched), **WITH_LAPTOP_AND_VAULT)


@pytest.mark.ablation
def test_without_postponing_its_rejoin_a_survivor_has_no_catalog(tmp_path, monkeypatch):
    monkeypatch.setattr(abandoned_log, "SOURCE_WAIT_S", float("inf"))
    with pytest.raises(AssertionError, match="the survivor has a catalog"):
        run_scenario(7, tmp_path, lambda cluster: forced_node_dies(cluster, False), **WITH_LAPTOP_AND_VAULT)


@with_and_without_rule
def test_a_forced_quorum_skips_a_lost_generation_that_only_a_vault_knows(tmp_path, monkeypatch, has_rule):
    async def scenario(cluster: SimCluster) -> None:
        first, second, vault = cluster.nodes
        await cluster.until(lambda: second.node_id in second.ready.voters, "both nodes vote", 20.0)
        await asyncio.sleep(1.0)  # until that entry is on its disk
        await kill(cluster, first, second)
        await cluster.force_quorum(first, [second])
        await cluster.start(first)
        await cluster.until(lambda: vault.ready.context.members.known.generation == 1, "the vault follows", 20.0)
        await kill(cluster, first)
        assert (await cluster.force_quorum(second, [first])).generation == 1 + has_rule

    if not has_rule:
        monkeypatch.setattr(quorum_survey, "GENERATIONS_MAX", 0)
    run_scenario(8, tmp_path, scenario, nodes=2, vaults=1)


def test_rolled_back_voters_point_to_the_up_to_date_one_and_cannot_remove_it(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (newest, *restored), _ = await filled(cluster)
        await kill(cluster, *restored)
        for node in restored:
            shutil.copytree(node.data_dir, tmp_path / f"backup {node.number}")
            await cluster.start(node)
        await rejoined(cluster, newest, *restored, generation=0)
        await store(cluster, newest, LATE)
        await kill(cluster, *restored)
        for node in restored:
            shutil.rmtree(node.data_dir)
            shutil.copytree(tmp_path / f"backup {node.number}", node.data_dir)
            await cluster.start(node)
        await asyncio.sleep(15.0)
        one, name = restored[0], newest.node_id.short
        for node in (newest, *restored):
            why = str(node.ready.full.consensus.why_unavailable())
            assert f"stop {name}" in why and "--destroyed" not in why, why
        await kill(cluster, one)
        with pytest.raises(InvalidInput, match=r"has newer changes.*run 'dfs-core recovery force-quorum' there"):
            await cluster.force_quorum(one, [newest], last_voter=True)
        await cluster.start(one)
        await kill(cluster, newest)
        await cluster.force_quorum(newest, [])
        await cluster.start(newest)
        await rejoined(cluster, newest, *restored)
        assert await readable(cluster, one) == {*FILES, *LATE}

    run_scenario(7, tmp_path, scenario)


def test_a_running_node_with_the_last_copies_is_not_removed(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (left, *dead), (learner,) = await filled(cluster)
        await kill(cluster, left, *dead)
        with pytest.raises(InvalidInput, match=r"last copies.*again without --destroyed"):
            await cluster.force_quorum(left, [*dead, learner])

    run_scenario(2, tmp_path, scenario, nodes=4, copies=1)


def test_a_removed_node_does_not_advise_forcing_a_quorum(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (left, _, removed), _ = await filled(cluster)
        await kill(cluster, removed)
        await cluster.until(lambda: left.ready.full.consensus.leader not in (None, removed.node_id), "a leader", 20.0)
        removal = SetMember(cluster.random.randbytes(16), removed.node_id.digest, state="removed")
        await cluster.ask(left, left.ready.full.consensus.propose(removal))
        await asyncio.sleep(2.0)
        await cluster.start(removed)
        await asyncio.sleep(2.0)
        why = str(removed.ready.full.consensus.why_unavailable())
        assert "it was removed" in why and "force-quorum" not in why, why
        await kill(cluster, removed)

    run_scenario(8, tmp_path, scenario)


def test_a_survivor_that_returns_repeats_a_lost_revocation(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        (left, *dead), (laptop,) = await filled(cluster)
        token = cluster.random.randbytes
        for name in ("kept", "leaked"):
            grant = GrantAccess(token(16), name, name, False, "", left.ready.full.recovery.keyring.current, 0)
            assert not (await cluster.ask(left, left.ready.full.consensus.propose(grant))).reason
        link = link_id(token(16))
        grant = GrantAccess(token(16), link, link, True, "", grant.epoch, 0, LINK, "9" * 15, b"kept", b"path")
        assert not (await cluster.ask(left, left.ready.full.consensus.propose(grant))).reason
        await kill(cluster, left)
        await cluster.until(lambda: any(each.ready.full.consensus.leads for each in dead), "there is a leader", 20.0)
        for id_ in ("leaked", link):
            await cluster.ask(laptop, laptop.ready.full.consensus.propose(RevokeAccess(token(16), id_)))
        await kill(cluster, laptop, *dead)
        assert (await cluster.force_quorum(left, dead)).access_keys == ("kept", "leaked")
        await cluster.start(left)
        await cluster.start(laptop)
        keys = left.ready.full.catalog.access_keys
        await cluster.until(lambda: [key.name for key in keys()] == ["kept"], "the key is revoked again", 30.0)
        await cluster.until(lambda: not left.ready.full.catalog.links(), "the link is ended again", 30.0)

    run_scenario(9, tmp_path, scenario, intermittent=1)
