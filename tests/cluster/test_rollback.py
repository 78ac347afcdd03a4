"""Older copies of a node's files come back: a database, several of them, the whole folder, or the image of its disk.

Nothing acknowledged may be lost while a node that acknowledged it can be reached, and nobody who has forgotten votes or
entries may help to decide.
"""

import asyncio
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from dfs_core.errors import KeyNotFound, NoMajority
from dfs_core.replication.log import start_counter
from tests.simulation.cluster import SimCluster, SimNode
from tests.simulation.rollback import put_back
from tests.simulation.scenarios import play, store

from .test_disaster import said, says

DATABASES = ("log", "catalog", "state")
KINDS = {
    "log": ("log",),
    "log and catalog": ("log", "catalog"),
    "all databases": DATABASES,
    "the whole folder": ("",),
    "log of a witness": ("witness",),
    "log and state of a witness": ("witness", "state"),
    "the whole folder of a witness": ("",),
}
WITH_WITNESS = {"nodes": 2, "witness": True, "copies": 2}


def alive(place: SimNode, other: SimNode) -> bool:
    return other.node_id in place.ready.context.peers.alive()


async def copied_while_stopped(cluster: SimCluster, original: SimNode, copy: Path) -> None:
    """Copy the folder of a stopped node; then start the node again, with links to all others."""
    others = [place for place in cluster.nodes if place is not original and place.running]
    await cluster.stop(original)
    shutil.copytree(original.folder, copy)
    await cluster.start(original)
    await cluster.until(lambda: all(alive(place, original) for place in others), "the node is back", 20.0)


async def refused_by(cluster: SimCluster, place: SimNode, others: list[SimNode], why: str) -> None:
    """`place` runs without links and shows the reason and advice; the other nodes show the reason too and keep
    working.
    """
    await says(place, why)
    assert "dfs-core remove" in await said(place)
    for other in others:
        peers = other.ready.context.peers
        await cluster.until(lambda peers=peers: why in peers.status(place.node_id).error, "they show the reason", 40.0)
        assert not alive(other, place)
    if others:
        await store(cluster, others[0], 1000, 3)
    await place.clock.sleep(5.0)
    assert not any(alive(other, place) for other in others)
    assert place.ready.full.consensus.leader is None, "it neither leads nor follows"


def test_a_node_with_a_rolled_back_disk_is_refused_and_does_not_vote(tmp_path, monkeypatch):
    monkeypatch.setattr(start_counter, "stamp_of", lambda _: None)  # as with the image of a disk

    async def story(cluster: SimCluster) -> None:
        first, second, back = cluster.nodes
        await cluster.stop(back)
        shutil.copytree(back.folder, tmp_path / "copy")
        await cluster.start(back)
        await store(cluster, first, 0, 10)
        await cluster.until(lambda: alive(first, back) and alive(second, back), "the node is back", 20.0)
        await back.clock.sleep(3.0)  # a report contains the applied index
        await cluster.stop(back)
        shutil.rmtree(back.folder)
        shutil.copytree(tmp_path / "copy", back.folder)
        await cluster.start(back)
        await refused_by(cluster, back, [first, second], "another process has run as incarnation")
        await cluster.stop(back)
        await cluster.start(back)  # the start number is new, but the log is still the old one
        await refused_by(cluster, back, [first, second], "its log ends at")
        # Met nodes are remembered over restarts; with another node down, its vote does not count towards a majority.
        await cluster.stop(second)
        await cluster.start(second)
        await second.clock.sleep(3.0)
        assert not alive(second, back)
        await cluster.stop(second)
        await back.clock.sleep(10.0)
        assert first.ready.full.consensus.leader is None

    play(1, tmp_path / "nodes", story)


def test_of_two_processes_with_one_identity_only_the_later_start_keeps_its_links(tmp_path):
    async def story(cluster: SimCluster) -> None:
        first, second, original = cluster.nodes
        await copied_while_stopped(cluster, original, tmp_path / "copy")
        await cluster.stop(original)
        await cluster.start(original)
        await cluster.until(lambda: alive(first, original) and alive(second, original), "the node is back again", 20.0)
        clone = cluster.copy_of(original, tmp_path / "copy", 9)
        for why in ("was seen before", "another process has run"):  # each start has the next number
            await cluster.start(clone)
            await refused_by(cluster, clone, [], why)
            assert alive(first, original) and alive(second, original)
            await cluster.stop(clone)
        await cluster.start(clone)  # it is the later process this time
        await cluster.until(lambda: not alive(original, first), "the original has lost its links", 20.0)

    play(3, tmp_path / "nodes", story)


async def decided_without_one(cluster: SimCluster, copy: Path, names: Sequence[str], *, running: bool = False) -> bool:
    """`back` gets older files while `knows` is away, and `away` was away when both acknowledged "precious".

    Whether `back` and `away` go on without `knows`.
    """
    back, knows, away = roles(cluster)
    await cluster.ask(knows, knows.ready.store("old", b"old"))
    await cluster.kill(away, silently=True)
    if running:  # as a snapshot of the file system has them
        shutil.copytree(back.folder, copy)
    else:
        await copied_while_stopped(cluster, back, copy)
    await cluster.ask(knows, knows.ready.store("precious", b"precious"))
    await asyncio.sleep(2.0)
    await cluster.kill(back, silently=True)
    await cluster.kill(knows, silently=True)
    put_back(back.folder, copy, names)
    await cluster.start(back)
    await cluster.start(away)
    await asyncio.sleep(10.0)
    try:
        await cluster.ask(away, away.ready.store("later", b"later"))
    except NoMajority:
        return False
    return True


def roles(cluster: SimCluster) -> tuple[SimNode, SimNode, SimNode]:
    """Whose files come back, who knows better, and who was away. With two full nodes, the files are the witness's."""
    one, other, last = cluster.nodes
    return (last, one, other) if last.is_vault else (one, other, last)


async def nothing_is_lost(cluster: SimCluster, copy: Path, names: Sequence[str], running: bool) -> None:
    assert not await decided_without_one(cluster, copy, names, running=running)
    _, knows, away = roles(cluster)
    await cluster.start(knows)
    await cluster.until(lambda: away.ready.full.consensus.leader is not None, "there is a leader", 60.0)
    for place in (knows, away):
        assert await cluster.ask(place, place.ready.retrieve("precious")) == b"precious"
    await cluster.ask(knows, knows.ready.store("later", b"later"))


@pytest.mark.parametrize("running", [False, True], ids=["of an earlier start", "of the same start"])
@pytest.mark.parametrize("kind", KINDS)
def test_older_files_of_one_node_lose_nothing_acknowledged(tmp_path, kind, running):
    async def story(cluster: SimCluster) -> None:
        await nothing_is_lost(cluster, tmp_path / "copy", KINDS[kind], running)

    play(1, tmp_path / "nodes", story, **(WITH_WITNESS if "witness" in kind else {}))


async def goes_on_elsewhere(cluster: SimCluster) -> None:
    """All nodes stop, and the folder of the first one moves to another disk."""
    one = cluster.nodes[0]
    for place in cluster.nodes:
        await cluster.stop(place)
    old = one.folder.rename(one.folder.with_name("old disk"))
    shutil.copytree(old, one.folder)
    for place in cluster.nodes:
        await cluster.start(place)
    await asyncio.sleep(15.0)
    await cluster.ask(one, one.ready.store("later", b"later"))


@pytest.mark.parametrize(("nodes", "guests"), [(3, 0), (2, 1), (1, 1)])
def test_a_folder_that_moved_waits_for_no_removed_node_and_no_laptop_that_sleeps(tmp_path, nodes, guests):
    async def story(cluster: SimCluster) -> None:
        one, gone = cluster.nodes[0], cluster.nodes[-1]
        if not guests:
            await cluster.ask(one, one.ready.full.admission.remove(gone.node_id))
        await cluster.kill(gone, silently=True)
        cluster.nodes.remove(gone)
        await asyncio.sleep(2.0)
        await goes_on_elsewhere(cluster)

    play(1, tmp_path / "nodes", story, nodes=nodes, guests=guests, copies=nodes)


@pytest.mark.parametrize(
    ("rule", "names"),
    [("StartCounter.why_rolled_back", DATABASES), ("stamp_of", ("",))],
    ids=["notes in other files", "copied folders"],
)
def test_without_each_rule_two_nodes_decide_without_what_was_acknowledged(tmp_path, monkeypatch, rule, names):
    """So it is with the image of a disk, which no rule recognises: then the node that was away stays as it is."""
    monkeypatch.setattr(f"{start_counter.__name__}.{rule}", lambda *_: None)

    async def story(cluster: SimCluster) -> None:
        assert await decided_without_one(cluster, tmp_path / "copy", names)
        _, knows, away = roles(cluster)
        with pytest.raises(KeyNotFound):
            await cluster.ask(away, away.ready.retrieve("precious"))
        await cluster.start(knows)
        await asyncio.sleep(15.0)
        assert "on one side only" in await said(knows)
        assert await cluster.ask(knows, knows.ready.retrieve("precious")) == b"precious"

    play(1, tmp_path / "nodes", story)
