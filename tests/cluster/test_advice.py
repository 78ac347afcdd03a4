"""Each sentence of `dfs_core/advice.py` in the state that it is for: it is said there, and whoever does what it says
has at least as many copies of everything afterwards as before, and no worse health.

Nodes are real, and commands are typed as the sentence has them. What people do without dfs is at the end.
"""

import asyncio
import os
import re
import shlex
import shutil
import subprocess
from collections import Counter
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager
from functools import wraps
from random import Random
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest
from msgspec.structs import replace

from dfs_core import advice
from dfs_core.advice import Advice
from dfs_core.catalog.log import LogStore
from dfs_core.cli.commands import queue
from dfs_core.client.sync_service.config import SyncedFolder
from dfs_core.clock import SystemClock
from dfs_core.disk import mounts
from dfs_core.encoding.admin_messages import ClusterExamined, ExamineCluster, MemberExamined
from dfs_core.encoding.control_messages import GetStatus, NodeStatus
from dfs_core.errors import NotLeader, StoreError, StoreFull
from dfs_core.gateway import run
from dfs_core.limits import GIB
from dfs_core.local import disk_checks, process, state
from dfs_core.local.service import ServiceState
from dfs_core.local.state import ClusterRecord, NodeRecord
from dfs_core.model.health import STATES
from dfs_core.model.ids import Address
from dfs_core.replication.chunks import manager
from dfs_core.replication.log import start_counter
from dfs_core.replication.log.consensus import Consensus
from dfs_core.server import Node, db_repair
from dfs_core.server.api import status
from dfs_core.server.config import IDENTITY_NAME
from dfs_core.server.members.return_grace import ReturnGrace
from dfs_core.store.base import Usage
from dfs_core.store.deletion_hold import DeletionHoldStore
from dfs_tui.cluster import events
from dfs_tui.cluster.render import lost
from dfs_tui.gateways.view import access_empty
from dfs_tui.widgets.cells import text_of
from tests.support.certificates import self_signed
from tests.tui.worlds import view_of
from tests.world import World, answer_when

FILES = {f"file {number}": Random(number).randbytes(200_000) for number in range(3)}
TABLE = {name: each for name, each in vars(advice).items() if isinstance(each, Advice)}
PATIENCE_S = 60.0
SOONER = {
    "cli.commands.cluster.POLL_S": 0.2,
    "cli.commands.cluster.REPORT_DELAY_S": 1.0,
    "replication.log.feature_level.REPORT_WAIT_S": 1.0,
    "server.maintenance.follower_lag.STUCK_S": 2.0,
    "server.maintenance.health.REPEAT_S": 0.6,
    "server.maintenance.health.SHARE_S": 0.2,
    "server.maintenance.health.SILENT_S": 2.0,
    "server.maintenance.vault_hold.CHECK_INTERVAL_S": 0.2,
}
pytestmark = pytest.mark.timeout(400)  # a busy machine may need much of it several times
_covered: set[Advice] = set()
_heard: set[Advice] = set()


def state_of(*sentences: Advice):
    """A test that brings about the state of these sentences, hears all of them, and follows them."""
    _covered.update(sentences)

    def marked(test):
        @wraps(test)
        async def checked(*args, **kwargs) -> None:
            _heard.clear()
            await test(*args, **kwargs)
            assert set(sentences) <= _heard, "it was not said"

        return checked

    return marked


def test_every_sentence_has_a_state_in_which_somebody_follows_it():
    assert [name for name, each in TABLE.items() if each not in _covered] == []


@pytest.fixture(autouse=True)
def look_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nodes look at everything five times as often as usual: these tests would mostly wait for that."""
    sleep = SystemClock.sleep
    monkeypatch.setattr(SystemClock, "sleep", lambda clock, seconds: sleep(clock, seconds / 5))
    for name, seconds in SOONER.items():
        monkeypatch.setattr(f"dfs_core.{name}", seconds)


def copies(world: World) -> Counter[Address]:
    """How many nodes have each chunk, whether they run or not."""
    return Counter(address for store in world.chunks.values() for address in store.chunks)


@asynccontextmanager
async def costs_nothing(world: World) -> AsyncGenerator[None]:
    """Meanwhile somebody follows advice."""
    before, state = copies(world), world.node.health.state
    yield
    await until(world, lambda: STATES.index(world.node.health.state) <= STATES.index(state))
    assert not before - copies(world), "chunks with fewer copies than before"


async def until(world: World, reached: Callable[[], bool]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not reached():
            await asyncio.sleep(0.05)


async def says(world: World, words: str, *verb: str, node: Node | None = None) -> str:
    """Wait until a command says this, by default `health`. `words`: a regular expression. Returns what it matches."""
    said, pause_s = "", 0.05
    try:
        async with asyncio.timeout(PATIENCE_S):
            while not (found := re.search(words, said)):
                await asyncio.sleep(pause_s)
                pause_s = min(1.5 * pause_s, 0.5)  # a command takes more processor time than the nodes meanwhile
                _, said = await world.run(*(verb or ("health",)), node=node)
    except TimeoutError:
        raise AssertionError(f"{verb} never says {words!r}, but\n{said}") from None
    return found[0]


def pattern_of(step: Advice, **names: object) -> re.Pattern[str]:
    """The sentence with these names, and with any others."""
    any_name = dict.fromkeys(re.findall(r"{(\w+)}", step.template), "NAME")
    return re.compile(re.escape(step(**any_name | names)).replace("NAME", r"[^' ]+"))


async def advises(world: World, step: Advice, *verb: str, at: Node | None = None, **names: object) -> list[str]:
    """Wait until a command, typed `at` a node, gives this advice. Returns the commands in it."""
    said = await says(world, pattern_of(step, **names).pattern, *verb, node=at)
    _heard.add(step)
    return re.findall(r"'(dfs-core [^']+)'", said)


async def types(world: World, command: str, *more: str, node: Node | None = None, **where: Any) -> str:
    """Type a command as it was advised. Returns what it prints."""
    said = "Preview the change again"
    while "Preview the change again" in said:  # the cluster has changed its layout meanwhile
        code, said = await world.run(*shlex.split(command)[1:], *more, node=node, **where)
    assert code == 0, said
    return said


async def refuses(world: World, step: Advice, folder: str) -> list[str]:
    """The node in this folder does not start and gives this advice. Returns the commands in it."""
    with pytest.raises(StoreError) as refused:
        await world.start(folder)
    said = pattern_of(step).search(str(refused.value))
    assert said, refused.value
    _heard.add(step)
    return re.findall(r"'(dfs-core [^']+)'", said[0])


def line_of(invitation: str) -> str:
    return next(word for word in invitation.split() if word.startswith("dfs1-"))


async def joins(world: World, invitation: str) -> Node:
    name = f"n{len(world.chunks) + 1}"
    await types(world, f"dfs-core join {line_of(invitation)} --capacity 1G --listen 127.0.0.1:0", folder=name)
    return await world.start(name)


async def home(world: World) -> tuple[Node, Node]:
    """Two machines and a witness, with some files; the second machine counts as gone a second after its end."""
    other, witness = await world.join("full"), await world.join("witness")
    for setting in ("copies 2", "out_ms 1000"):
        await types(world, f"dfs-core settings {setting}")
    await says(world, "3 of 3 voters up", "status")
    for name, data in FILES.items():
        await world.put(name, data=data)
    await says(world, "HEALTHY")
    return other, witness


@state_of(advice.ADD_WITNESS)
async def test_two_machines_get_a_witness_which_knows_that_it_votes(own_world):
    await own_world.join("full")
    (invite,) = await advises(own_world, advice.ADD_WITNESS, "doctor")
    witness = await joins(own_world, await types(own_world, invite))
    await says(own_world, "3 of 3 voters up", "status")
    await says(own_world, r" witness +up ", "peers")
    for node in own_world.nodes.values():
        assert "nothing can be stored while" not in (await own_world.run("doctor", node=node))[1], node is witness


@state_of(advice.START, advice.REPLACE)
@pytest.mark.parametrize("comes_back", [True, False])
async def test_a_machine_that_is_off_is_started_or_replaced(own_world, comes_back):
    """It takes some seconds until a machine counts as gone."""
    other, _ = await home(own_world)
    assert set(copies(own_world).values()) == {2}
    async with costs_nothing(own_world):
        await own_world.end(other)
        await says(own_world, "1 node stores chunks")
        for verb in ("health", "doctor", "status"):
            await advises(own_world, advice.START, verb)
            said = (await own_world.run(verb))[1]
            assert "settings copies" not in said and "made up for" not in said
        await says(own_world, "of files, with 1 of 2 copies", "status")
        (invite,) = await advises(own_world, advice.REPLACE)
        if comes_back:
            await own_world.start("n2")
        else:
            await joins(own_world, await types(own_world, invite))
        await says(own_world, "HEALTHY")


@state_of(advice.ADD_OR_FEWER, advice.ADD_TWO, advice.ADD_VAULT, advice.KEEP_SHEET, advice.LET_VOTE, advice.MORE_COPIES)
async def test_a_single_node_grows_as_it_is_advised(own_world):
    await own_world.put("a", data=FILES["file 1"])
    (fewer,) = await advises(own_world, advice.ADD_OR_FEWER)
    async with costs_nothing(own_world):
        await types(own_world, fewer)
        await says(own_world, "HEALTHY")
    for command in await advises(own_world, advice.KEEP_SHEET, "doctor"):
        await types(own_world, command)
    await says(own_world, "the sheet is in a safe place", "doctor")
    (invite,) = await advises(own_world, advice.ADD_TWO, "doctor")
    async with costs_nothing(own_world):
        await joins(own_world, await types(own_world, invite))
        (more,) = await advises(own_world, advice.MORE_COPIES, "doctor", copies=2)
        await types(own_world, more)
        await until(own_world, lambda: set(copies(own_world).values()) == {2})
    (invite,) = await advises(own_world, advice.ADD_VAULT, "status")
    async with costs_nothing(own_world):
        await joins(own_world, await types(own_world, invite))
        (let_vote,) = await advises(own_world, advice.LET_VOTE, "doctor")
        await types(own_world, let_vote)
        await says(own_world, "3 of 3 voters up", "status")


@state_of(advice.LET_ANOTHER_VOTE, advice.SEE_STATUS)
async def test_a_witness_that_lost_its_votes_is_replaced(own_world):
    _, witness = await home(own_world)
    await own_world.end(witness)
    for path in (own_world.place / "n3").glob("witness.sqlite*"):
        path.unlink()
    witness = await own_world.start("n3")
    await own_world.put("later", data=FILES["file 2"])  # there is something that it does not follow
    async with costs_nothing(own_world):
        (status,) = await advises(own_world, advice.SEE_STATUS)
        commands = await advises(own_world, advice.LET_ANOTHER_VOTE, *shlex.split(status)[1:], at=witness)
        await types(own_world, commands[0])
        await joins(own_world, await types(own_world, commands[1]))
        await says(own_world, "3 of 3 voters up", "status")
        await says(own_world, "HEALTHY")


@state_of(advice.FORCE, advice.FORCE_AGAIN, advice.LIFT, advice.MOVE_AWAY, advice.SEE_HEALTH)
async def test_a_machine_goes_on_alone_if_the_other_one_is_lost(own_world):
    lost = await own_world.join("full")
    await types(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    await says(own_world, "HEALTHY")
    before = copies(own_world)
    del own_world.chunks[lost.node_id]
    await own_world.end(lost)
    (health,) = await advises(own_world, advice.SEE_HEALTH, "stat", "b")
    (force,) = await advises(own_world, advice.FORCE, *shlex.split(health)[1:])
    async with own_world.stopped():
        _, said = await own_world.run(*shlex.split(force)[1:], folder="n1")
        name = re.search(r"--destroyed \S+", said)
        assert name, said
        unfinished = own_world.place / "n1" / db_repair.NEXT_LOG_NAME
        unfinished.touch()
        again = await refuses(own_world, advice.FORCE_AGAIN, "n1")
        assert again == [force]
        await types(own_world, force, *name[0].split(), folder="n1")
    (lift,) = await advises(own_world, advice.LIFT, "status")
    assert own_world.key("a") in await types(own_world, "dfs-core ls")
    await types(own_world, lift)
    assert set(before) <= set(copies(own_world)), "nothing else was lost"
    settings = own_world.place / "n2/node.toml"
    address = own_world.node.ready_line["listen"]
    settings.write_text(re.sub(r"(?m)^bootstrap.*$", f'bootstrap = ["{address}"]', settings.read_text()))
    old = await own_world.start("n2")
    await advises(own_world, advice.MOVE_AWAY, "status", at=old)
    await old.stop()


@state_of(advice.REJOIN_AS_NEW_NODE, advice.RESTORE_SECRETS, advice.GET_NEW_INVITATION)
async def test_a_machine_whose_files_are_damaged_gets_them_back_or_joins_again(own_world):
    for _ in range(2):
        await own_world.join("full")
    await own_world.put("a", data=FILES["file 1"])
    await says(own_world, "HEALTHY")
    other = next(node for node, folder in own_world.folders.items() if folder == "n2")
    await own_world.end(own_world.nodes[other])
    folder = own_world.place / "n2"
    for path in (folder / "secrets").iterdir():
        path.unlink()
    show, restore = await refuses(own_world, advice.RESTORE_SECRETS, "n2")
    sheet = own_world.place / "sheet.txt"
    sheet.write_text(await types(own_world, show))
    await types(own_world, restore.replace("SHEET", str(sheet)))
    await own_world.end(await own_world.start("n2"))
    (folder / "identity" / IDENTITY_NAME).write_text("damaged")
    async with costs_nothing(own_world):
        invite, _, remove, _ = await refuses(own_world, advice.REJOIN_AS_NEW_NODE, "n2")
        invitation = await types(own_world, invite)
        await joins(own_world, invitation)
        join = ("join", line_of(invitation)[:-9], "--data-dir", str(own_world.place / "x"))
        (invite,) = await advises(own_world, advice.GET_NEW_INVITATION, *join)
        await joins(own_world, await types(own_world, invite))
        await types(own_world, remove, other.short)
        await says(own_world, "HEALTHY")


@state_of(advice.MAKE_NODE, advice.START_NODE)
async def test_without_a_node_one_is_made_and_started(own_world):
    code, said = await own_world.run("status", folder="new")
    assert code == 13 and pattern_of(advice.MAKE_NODE).search(said), said
    _heard.add(advice.MAKE_NODE)
    init, join = re.findall(r"'(dfs-core (?:init|join))'", said)
    await types(own_world, init, "--listen", "127.0.0.1:0", "--capacity", "1G", folder="new")
    code, said = await own_world.run("status", folder="new")
    assert code == 13 and advice.START_NODE(command="node") in said, said
    _heard.add(advice.START_NODE)
    new = await own_world.start("new")
    await says(own_world, "HEALTHY", "status", node=new)
    assert join in (await own_world.run("status", folder="none"))[1]


@state_of(advice.ALLOW_OFFLINE)
async def test_one_of_three_voters_that_often_goes_is_replaced_by_a_witness(own_world, monkeypatch):
    others = [await own_world.join("full") for _ in range(2)]
    await says(own_world, "3 of 3 voters up", "status")
    monkeypatch.setattr(ReturnGrace, "is_often_offline", lambda self, node: node == others[0].node_id)
    async with own_world.stopped():
        pass
    await says(own_world, "3 of 3 voters up", "status")
    (invite,) = await advises(own_world, advice.ADD_WITNESS, "doctor")
    (let_go,) = await advises(own_world, advice.ALLOW_OFFLINE, "doctor")
    await joins(own_world, await types(own_world, invite))
    await types(own_world, let_go)
    await until(own_world, lambda: others[0].node_id not in own_world.node.voters and len(own_world.node.voters) == 3)
    await own_world.end(others[1])
    await own_world.run("store", str(own_world.place / "n1/node.toml"), "--key", "k", "--min-copies", "1")
    assert "k" in await types(own_world, "dfs-core ls")


@state_of(advice.ALLOW, advice.FOLLOW_HEALTH)
async def test_a_store_succeeds_when_the_other_node_is_back(own_world, monkeypatch):
    monkeypatch.setattr(manager, "RECONNECT_WAIT_S", 0.5)
    vault = await own_world.join("vault")
    await types(own_world, "dfs-core settings copies 2")
    await types(own_world, f"dfs-core peers ban {vault.node_id.short} --for 1h")
    source = own_world.place / "file"
    source.write_bytes(FILES["file 1"])
    (heal,) = await advises(own_world, advice.FOLLOW_HEALTH, "store", str(source), "--key", "k")
    await advises(own_world, advice.START, *shlex.split(heal)[1:])
    (allow,) = await advises(own_world, advice.ALLOW, "status")
    await types(own_world, allow)
    await says(own_world, "HEALTHY")
    await types(own_world, f"dfs-core store {source} --key k")


@state_of(advice.START)
async def test_a_machine_that_joined_is_started_before_all_can_do_something_new(own_world):
    invitation = await types(own_world, "dfs-core invite")
    await types(own_world, f"dfs-core join {line_of(invitation)} --capacity 1G --listen 127.0.0.1:0", folder="n2")
    await advises(own_world, advice.START, "invite", "--role", "witness")
    await own_world.start("n2")
    await until(own_world, lambda: len(own_world.node.full.context.reports) == 1)
    await types(own_world, "dfs-core invite --role witness")


@state_of(advice.RESUME)
async def test_a_paused_worker_goes_on(own_world):
    await types(own_world, "dfs-core workers pause resync")
    (resume,) = await advises(own_world, advice.RESUME, "status")
    await types(own_world, resume)
    assert "paused" not in (await own_world.run("status"))[1]


@state_of(advice.FIND_DISK, advice.RESTORE_LOST, advice.SEE_HEALTH_ITEMS)
async def test_a_removed_disk_is_connected_again(own_world):
    await types(own_world, "dfs-core settings copies 1")
    await own_world.put("a", data=FILES["file 1"])
    await says(own_world, "HEALTHY")
    store = own_world.chunks[own_world.node.node_id]
    disk = dict(store.chunks)
    store.chunks.clear()
    await own_world.run("verify", own_world.key("a"))
    (lost,) = await advises(own_world, advice.FIND_DISK)
    assert own_world.key("a") in (await own_world.run(*shlex.split(lost)[1:]))[1]
    await advises(own_world, advice.RESTORE_LOST, *shlex.split(lost)[1:])
    (items,) = await advises(own_world, advice.SEE_HEALTH_ITEMS, "doctor")
    assert own_world.key("a") in (await own_world.run(*shlex.split(items)[1:]))[1]
    store.chunks.update(disk)
    async with own_world.stopped():
        pass
    await says(own_world, "HEALTHY")


@state_of(advice.ADD)
async def test_a_node_that_leaves_is_replaced_first(own_world):
    other, _ = await home(own_world)
    await types(own_world, f"dfs-core drain {other.node_id.short} --no-wait")
    async with costs_nothing(own_world):
        (invite,) = await advises(own_world, advice.ADD)
        await joins(own_world, await types(own_world, invite))
        await says(own_world, "HEALTHY")


@state_of(advice.DRAIN, advice.FORCE_REMOVE, advice.RETRY_SOON)
async def test_a_node_with_the_only_copies_is_emptied_before_it_is_removed(own_world):
    other = await own_world.join("full")
    witness = await own_world.join("witness")
    await types(own_world, "dfs-core settings copies 1")
    await says(own_world, "3 of 3 voters up", "status")
    for number in range(9):  # some of them are there
        await own_world.put(f"{number}", data=Random(number).randbytes(100_000))
    await says(own_world, "HEALTHY")
    remove = ("remove", other.node_id.short)
    with patch.object(own_world.node.full.audit.audit, "only_on", side_effect=NotLeader):
        await advises(own_world, advice.RETRY_SOON, *remove)
    before = copies(own_world)
    await own_world.end(other)
    await advises(own_world, advice.START, *remove)
    await advises(own_world, advice.FORCE_REMOVE, *remove)
    other = await own_world.start("n2")
    async with costs_nothing(own_world):
        (drain,) = await advises(own_world, advice.DRAIN, *remove)
        await types(own_world, drain)
    references = own_world.node.full.catalog.references([address.digest for address in before])  # snapshots come and go
    needed = {address for address in before if references[address.digest]}
    assert needed
    assert set(own_world.chunks[own_world.node.node_id].chunks) >= needed
    await types(own_world, shlex.join(("dfs-core", *remove)))
    await own_world.end(witness)


@state_of(advice.ALLOW_OFFLINE)
async def test_a_machine_that_often_goes_keeps_its_copies(own_world, monkeypatch):
    other, _ = await home(own_world)
    monkeypatch.setattr(ReturnGrace, "is_often_offline", lambda self, node: node == other.node_id)
    async with own_world.stopped():
        pass
    async with costs_nothing(own_world):
        (let_go,) = await advises(own_world, advice.ALLOW_OFFLINE, "doctor")
        await types(own_world, let_go)
        await asyncio.sleep(1)
        await says(own_world, "HEALTHY")


@state_of(advice.RESTORE)
async def test_without_full_nodes_a_new_machine_restores_what_the_vaults_have(own_world):
    vault = await own_world.join("vault")
    await types(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    await types(own_world, "dfs-core recovery snapshot")
    await says(own_world, "yes, everything as of", "status")
    sheet = own_world.place / "sheet.txt"
    await types(own_world, f"dfs-core recovery export {sheet}")
    address = vault.ready_line["listen"]
    async with own_world.stopped():
        (restore,) = await advises(own_world, advice.RESTORE, at=vault)
        where = ("--from", str(address), "--listen", "127.0.0.1:0")
        await types(own_world, restore, str(sheet), *where, folder="new")
        new = await own_world.start("new")
        assert own_world.key("a") in (await own_world.run("ls", node=new))[1]
        assert await new.retrieve(own_world.key("a")) == FILES["file 1"]


def put_back(world: World, folder: str) -> None:
    """The disk of a stopped node is as it was when `copy` was made."""
    shutil.rmtree(world.place / folder)
    shutil.copytree(world.place / "copy", world.place / folder)


async def refused(world: World, monkeypatch: pytest.MonkeyPatch) -> Node:
    """The second node, whose disk was set back, so that the others refuse it."""
    monkeypatch.setattr(start_counter, "stamp_of", lambda _: None)  # as with the image of a disk
    other = next(node for node in world.nodes.values() if node is not world.node)
    folder = world.folders[other.node_id]
    await world.end(other)
    shutil.copytree(world.place / folder, world.place / "copy")
    other = await world.start(folder)
    await says(world, "HEALTHY")
    await world.put("later", data=FILES["file 2"])
    await asyncio.sleep(0.6)  # the others hear how far its log is
    await world.end(other)
    put_back(world, folder)
    return await world.start(folder)


@state_of(advice.FORCE_FIRST, advice.FORCE_NOW)
async def test_of_two_machines_one_goes_on_without_the_other_that_is_refused(own_world, monkeypatch):
    await own_world.join("full")
    await types(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    other = await refused(own_world, monkeypatch)
    before = copies(own_world)
    force, invite, _ = await advises(own_world, advice.FORCE_FIRST, "status", at=other)
    (same,) = await advises(own_world, advice.FORCE_NOW)
    assert force.startswith(same)
    await own_world.end(other)
    async with own_world.stopped():
        await types(own_world, force, folder="n1")
    await joins(own_world, await types(own_world, invite))
    await says(own_world, "HEALTHY")
    assert not before - copies(own_world)


@state_of(advice.REJOIN)
async def test_a_machine_that_is_refused_joins_again(own_world, monkeypatch):
    for _ in range(2):
        await own_world.join("full")
    await own_world.put("a", data=FILES["file 1"])
    await says(own_world, "HEALTHY")
    other = await refused(own_world, monkeypatch)
    async with costs_nothing(own_world):
        invite, _, remove = await advises(own_world, advice.REJOIN, "status", at=other)
        await own_world.end(other)
        await joins(own_world, await types(own_world, invite))
        await says(own_world, "4 nodes", "status")
        await types(own_world, remove)
        await says(own_world, "HEALTHY")


@state_of(advice.AWAIT_LEADER, advice.FREE_DISK, advice.UPGRADE, advice.FREE_SPACE)
async def test_a_node_goes_on_when_the_cause_has_ended(own_world, monkeypatch):
    other = await own_world.join("full")
    with monkeypatch.context() as patch:
        patch.setattr(Consensus, "leader", None)
        await advises(own_world, advice.AWAIT_LEADER)
    with monkeypatch.context() as patch:
        patch.setattr(status, "FEATURE_LEVEL", 0)  # of the other node, which runs an older dfs
        await says(own_world, "2 of 2 voters up", "status")
        await asyncio.sleep(0.6)
        await advises(own_world, advice.UPGRADE, "invite", "--role", "witness")
    await asyncio.sleep(0.6)
    await types(own_world, "dfs-core invite --role witness")
    save, is_full = LogStore.save, True

    def saved(self: LogStore, *args: Any) -> None:
        if is_full:
            raise StoreFull("the disk is full")
        save(self, *args)

    monkeypatch.setattr(LogStore, "save", saved)
    storing = asyncio.create_task(own_world.run("settings", "copies", "2"))
    await advises(own_world, advice.FREE_DISK)
    is_full = False
    await storing
    await own_world.put("a", data=FILES["file 1"])
    store = own_world.chunks[other.node_id]
    store.set_capacity(1)
    await advises(own_world, advice.FREE_SPACE)
    store.set_capacity(GIB)
    await says(own_world, "HEALTHY")


@state_of(advice.HOLD, advice.FIT_CAPACITY, advice.SEE_HELD)
async def test_a_vault_holds_what_the_cluster_orders_away(own_world, monkeypatch):
    vault = await own_world.join("vault")
    await own_world.end(vault)
    settings = own_world.place / "n2/node.toml"
    without = settings.read_text()
    settings.write_text(without + 'hold = "off"\n')
    vault = await own_world.start("n2")
    said = await says(own_world, r'set hold = "30d" in \S+/node.toml', "doctor", node=vault)
    _heard.add(advice.HOLD)
    await own_world.end(vault)
    assert said.endswith(str(settings))
    settings.write_text(without + 'hold = "30d"\n')
    vault = await own_world.start("n2")
    await says(own_world, "can be restored for 30 d", "doctor", node=vault)
    await says(own_world, "2 nodes", "status")
    await types(own_world, f"dfs-core layout set {vault.node_id.short} --capacity 3G")
    (fit,) = await advises(own_world, advice.FIT_CAPACITY, "status", at=vault)
    await types(own_world, fit)
    await answer_when(vault.status, lambda status: "the layout expects" not in str(status.alarms))
    with monkeypatch.context() as patch:
        full = Usage(1, 1, 2, 0, held_chunks=1, held_bytes=1)
        patch.setattr(DeletionHoldStore, "usage", AsyncMock(return_value=full))
        invite, held = await advises(own_world, advice.SEE_HELD, "status", at=vault)
    await types(own_world, held, node=vault)
    await joins(own_world, await types(own_world, invite))


@state_of(advice.WRITABLE)
async def test_a_folder_is_synchronised_when_the_home_can_be_written(own_world):
    folder, home = own_world.place / "tree", own_world.place / "home"
    folder.mkdir()
    home.write_text("in the way")
    sync = ("sync", str(folder), "k", "--both", "--delete")
    await advises(own_world, advice.WRITABLE, *sync)
    home.unlink()
    assert "come back" not in (await own_world.run(*sync))[1]


@state_of(advice.GET_CERTIFICATE, advice.MAKE_KEY)
async def test_the_dashboard_says_how_to_get_in(own_world):
    refused = view_of(
        events.SourceOpened("nas", can_run_nodes=False, attached="nas:1"),
        events.LinkLost("nas", "refused", 12.0, denied=True),
    )
    said = "\n".join(map(text_of, lost(refused, 1.0))) + "\n".join(map(text_of, access_empty(())))
    assert advice.GET_CERTIFICATE()[1:] in said and advice.MAKE_KEY() in said
    _heard.update((advice.GET_CERTIFICATE, advice.MAKE_KEY))
    invitation = await types(own_world, "dfs-core invite --role operator")
    await types(own_world, f"dfs-core join {line_of(invitation)}", folder="laptop")
    where = ("--connect", str(own_world.node.ready_line["listen"]))
    assert "full, ready" in await types(own_world, "dfs-core status", *where)
    await types(own_world, "dfs-core access create NAME")
    assert "NAME" in await types(own_world, "dfs-core access list")


# -- what people do without dfs: it is said in its state


def with_member(world: World, **facts: object) -> Any:
    member = MemberExamined("cd" * 32, "attic", asked=True)
    return patch.dict(world.answers, {ExamineCluster: ClusterExamined([replace(member, **facts)])})


FAILED = ServiceState("dfs.service", "/etc", installed=True, state="failed")
ON_MACHINES: dict[Advice, Callable[[World, NodeStatus], Any]] = {
    advice.CONNECT_DISK: lambda *_: patch.object(mounts, "mount_of", side_effect=OSError(5, "Input/output error")),
    advice.FASTER_DISK: lambda *_: patch.object(disk_checks, "measure_fsync", return_value=1.0),
    advice.INSTALL_APSW: lambda *_: patch("dfs_core.db.page_checksums.MISSING", "apsw is missing"),
    advice.INSTALL_SERVICE: lambda *_: patch("dfs_core.local.service.services_of", return_value=[]),
    advice.USE_DYNAMIC_DNS: lambda world, _: with_member(world, forwarded="203.0.113.7:7420"),
    advice.OPEN_PORT: lambda world, _: with_member(world, no_way_back="refused"),
    advice.REPLACE_DISK: lambda world, told: patch.dict(world.answers, {GetStatus: replace(told, damaged=1)}),
    advice.RUN_AS: lambda *_: patch.object(mounts, "mount_of", side_effect=PermissionError),
    advice.SEE_FOLDERS: lambda *_: patch(
        "dfs_core.client.sync_service.config.load_folders", return_value=[SyncedFolder("1", "/srv/letters", "letters")]
    ),
    advice.SEE_SERVICE: lambda *_: patch("dfs_core.local.service.services_of", return_value=[FAILED]),
    advice.SET_CLOCK: lambda world, _: with_member(world, ahead_ms=60_000),
    advice.STORE_AGAIN: lambda *_: patch.object(queue, "stuck_jobs", return_value=[queue.Job("7", ["rm"], "/", 0)]),
}


@state_of(*ON_MACHINES)
async def test_doctor_says_what_is_wrong_with_the_machine(own_world):
    told = await own_world.client.status()
    for sentence, cause in ON_MACHINES.items():
        with cause(own_world, told):
            await advises(own_world, sentence, "doctor", user="the user who runs the node")


@state_of(advice.STOP_AS)
async def test_nodes_of_a_local_cluster_are_stopped_by_who_started_them(own_world):
    root = own_world.place / "local"
    root.mkdir()
    record = NodeRecord("n1", 3000, pid=os.getpid(), mark=process.start_mark(os.getpid()) or "")
    state.save(root, ClusterRecord(made=1, nodes=(record,)))
    down = ("local", "down", "--root", str(root))
    with patch.object(process, "send_signal", side_effect=PermissionError):
        (again,) = await advises(own_world, advice.STOP_AS, *down)
    assert shlex.split(again)[1:] == list(down)


@state_of(advice.REMOVE_PASSWORD)
async def test_a_key_gets_rid_of_its_password(own_world):
    certificate, locked = self_signed(own_world.place), own_world.place / "locked.pem"
    openssl = ("openssl", "pkey", "-in", str(certificate), "-aes256", "-passout", "pass:x", "-out", str(locked))
    await asyncio.to_thread(subprocess.run, openssl, check=True)
    serve = ("serve", "s3", "--listen", "127.0.0.1:0", "--certificate", str(certificate), "--key", str(locked))
    await advises(own_world, advice.REMOVE_PASSWORD, *serve)
    command = advice.REMOVE_PASSWORD(key=locked).split("'")[1]
    typed = [*shlex.split(command), "-passin", "pass:x"]
    await asyncio.to_thread(subprocess.run, typed, cwd=own_world.place, check=True)
    run.tls_context(certificate, own_world.place / "NEW.pem")
