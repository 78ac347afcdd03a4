"""Test that every piece of advice in `dfs_core/problems/advice.py` appears in its situation and is safe to follow.

After following it, every chunk must have at least as many copies as before, and health must be no worse. The nodes are
real, and the commands are run exactly as the advice prints them. Advice that is followed outside dfs is at the end.
Advice that a row in `problems/` declares needs a test here only if following it moves or deletes chunks.
"""

import asyncio
import dataclasses
import errno
import os
import re
import shlex
import shutil
import socket
import subprocess
import time
from collections import Counter
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager, contextmanager
from functools import wraps
from random import Random
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest
import pytest_asyncio

from dfs_core.catalog.log import LogStore
from dfs_core.crypto.invitation import Invitation
from dfs_core.disk import mounts
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.doctor import mount_report
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import NotEnoughCopies, NotLeader, StoreError, StoreFull
from dfs_core.gateway.http.certificates import tls_context
from dfs_core.limits import GIB
from dfs_core.local import disk_checks, process, state
from dfs_core.local.state import ClusterRecord, NodeRecord
from dfs_core.machine.rejection_mark import REJOINING_NAME, mark_rejected, why_rejected
from dfs_core.model.audit import locked_findings
from dfs_core.model.audit.health import STATES
from dfs_core.model.ids import Address
from dfs_core.paths import record_node
from dfs_core.problems import advice
from dfs_core.problems.advice import Advice
from dfs_core.replication.log import consensus, rollback_detection
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.workers import catalog_snapshots, scrub
from dfs_core.server import Node
from dfs_core.server.config import NodeConfig
from dfs_core.server.databases import db_repair
from dfs_core.server.members.surplus_copy_grace import ReturnGrace
from dfs_core.server.startup import open_data_dir
from dfs_core.server.status import status_source
from dfs_core.store.base import Usage
from dfs_core.store.data_dir import DataDir
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.sync.service.state import FolderState
from dfs_tui.cluster import events
from dfs_tui.cluster.empty_view_placeholders import lost
from dfs_tui.widgets.cells import text_of
from tests.cluster.problems.test_every_kind import ROWS
from tests.support.advice_patterns import pattern_of
from tests.support.certificates import self_signed
from tests.support.locking_owner import lock, three_machines
from tests.support.virtual_time import WITHIN_S, advance, advance_until, settle
from tests.support.waiting_nodes import PASSPHRASE, join_with_autolock, switch_off, waiting_elsewhere
from tests.unit.tui.worlds import view_of
from tests.world import CHUNK, World, back_up_running

FILES = {f"file {number}": Random(number).randbytes(200_000) for number in range(3)}
TABLE = {name: each for name, each in vars(advice).items() if isinstance(each, Advice)}
_covered: set[Advice] = {step for row in ROWS.values() for step in row.advice}
_covered.add(advice.UNMUTE)  # only alerts give it, and `problems/test_alerts.py` follows it
_seen: set[Advice] = set()


def covers(*pieces: Advice):
    """Declare that a test covers these pieces of advice. The test fails unless it sees each of them."""
    _covered.update(pieces)

    def marked(test):
        @wraps(test)
        async def checked(*args, **kwargs) -> None:
            _seen.clear()
            await test(*args, **kwargs)
            assert set(pieces) <= _seen, "the test did not see all of its advice"

        return checked

    return marked


def test_every_piece_of_advice_is_covered_by_a_test():
    assert [name for name, each in TABLE.items() if each not in _covered] == []


@pytest_asyncio.fixture(loop_scope="module")
async def own_world(own_world: World) -> World:
    """Advice must be safe while the nodes repair, move and delete chunks."""
    own_world.resume("collect", "expire", "resync", "rebalance")
    return own_world


def copies(world: World) -> Counter[Address]:
    """Return the number of nodes that have each chunk, including stopped nodes."""
    return Counter(address for store in world.chunks.values() for address in store.chunks)


@asynccontextmanager
async def loses_no_copies(world: World) -> AsyncGenerator[None]:
    """Assert that the block leaves no chunk with fewer copies, and that health returns to at least its old state."""
    before, state = copies(world), world.node.health.state
    yield
    await advance_until(lambda: STATES.index(world.node.health.state) <= STATES.index(state))
    assert not before - copies(world), "chunks with fewer copies than before"


async def until_all_vote(world: World) -> None:
    """Wait until the full nodes have become voters. A cluster can be healthy before that."""
    await advance_until(lambda: all(set(node.voters) == set(world.nodes) for node in world.nodes.values()))


async def until_output(world: World, pattern: str, *command: str, node: Node | None = None) -> str:
    """Repeat `command` (default: `health`) until its output matches the regular expression `pattern`.

    Returns the matching text.
    """
    deadline, pause_s = time.monotonic() + WITHIN_S, 0.5
    await settle()
    while not (found := re.search(pattern, output := (await world.run(*(command or ("health",)), node=node))[1])):
        assert time.monotonic() < deadline, f"{command} never printed {pattern!r}; its last output was\n{output}"
        await advance(pause_s)  # longer than the pauses of `advance_until`, because a command is costly
        pause_s = min(1.5 * pause_s, 2.0)
    return found[0]


async def until_advice(world: World, step: Advice, *command: str, at: Node | None = None, **names: object) -> list[str]:
    """Wait until `command`, run on the node `at`, prints the advice `step`. Return the commands that it suggests."""
    output = await until_output(world, pattern_of(step, **names).pattern, *command, node=at)
    _seen.add(step)
    return re.findall(r"'(dfs-core [^']+)'", output)


async def run_command(world: World, command: str, *more: str, node: Node | None = None, **where: Any) -> str:
    """Run a command line as the advice printed it, assert that it succeeds, and return its output."""
    output = "Preview the change again"
    while "Preview the change again" in output:  # the layout changed in the meantime
        code, output = await world.run(*shlex.split(command)[1:], *more, node=node, **where)
    assert code == 0, output
    return output


async def refuses_to_start(world: World, step: Advice, folder: str) -> list[str]:
    """Assert that the node in `folder` refuses to start with the advice `step`. Return the suggested commands."""
    with pytest.raises(StoreError) as refused:
        await world.start(folder)
    output = pattern_of(step).search(str(refused.value))
    assert output, refused.value
    _seen.add(step)
    return re.findall(r"'(dfs-core [^']+)'", output[0])


def token_of(invitation: str) -> str:
    return next(word for word in invitation.split() if word.startswith("dfs1-"))


async def join_and_start(world: World, invitation: str) -> Node:
    name = f"n{len(world.chunks) + 1}"
    await run_command(world, f"dfs-core join {token_of(invitation)} --capacity 1G --listen 127.0.0.1:0", folder=name)
    return await world.start(name)


async def rejoin_and_start(world: World, node: Node, invite: str, rejoin: str) -> Node:
    """Stop `node`, run the two commands as the advice printed them, and start the new member."""
    folder = world.folders[node.node_id]
    await world.stop(node)
    del world.chunks[node.node_id]  # the new member has the same chunk store
    invitation = token_of(await run_command(world, invite))
    await run_command(world, rejoin.removesuffix(" INVITATION"), invitation, folder=folder)
    return await world.start(folder)


async def two_nodes_and_a_witness(world: World) -> tuple[Node, Node]:
    """Set up two full nodes and a witness with some files. Return the second full node and the witness.

    A node is marked out one second after it stops.
    """
    other, witness = await world.join("full"), await world.join("witness")
    for setting in ("copies 2", "out_ms 1000"):
        await run_command(world, f"dfs-core settings {setting}")
    await until_output(world, "3 of 3 voters up", "status")
    for name, data in FILES.items():
        await world.put(name, data=data)
    await until_output(world, "HEALTHY")
    return other, witness


async def test_remove_does_not_ask_if_the_majority_would_be_lost(own_world):
    other, witness = await two_nodes_and_a_witness(own_world)
    await own_world.end(witness)
    await until_output(own_world, "2 of 3 voters up", "status")
    for force in ((), ("--force",)):
        code, output = await own_world.run("remove", other.node_id.short, *force, given="no terminal")
        assert code == 10 and "would lose its majority" in output
        assert "only 1 of 2 copies per chunk possible" in output and "keeps enough copies" not in output


@covers(advice.ADD_WITNESS)
async def test_two_machines_get_a_witness_which_knows_that_it_votes(own_world):
    await own_world.join("full")
    (invite,) = await until_advice(own_world, advice.ADD_WITNESS, "doctor")
    witness = await join_and_start(own_world, await run_command(own_world, invite))
    await until_output(own_world, "3 of 3 voters up", "status")
    await until_output(own_world, r" witness +up ", "peers")
    for node in own_world.nodes.values():
        assert "nothing can be stored while" not in (await own_world.run("doctor", node=node))[1], node is witness


@covers(advice.START, advice.REPLACE)
@pytest.mark.parametrize("comes_back", [True, False])
async def test_a_machine_that_is_off_is_started_or_replaced(own_world, comes_back):
    other, _ = await two_nodes_and_a_witness(own_world)
    assert set(copies(own_world).values()) == {2}
    async with loses_no_copies(own_world):
        await own_world.end(other)
        await until_output(own_world, "1 node stores chunks")
        for command in ("health", "doctor", "status"):
            await until_advice(own_world, advice.START, command)
            output = (await own_world.run(command))[1]
            assert "settings copies" not in output and "copies were replaced" not in output
        await until_output(own_world, "of files, with 1 of 2 copies", "status")
        (invite,) = await until_advice(own_world, advice.REPLACE)
        if comes_back:
            await own_world.start("n2")
        else:
            await join_and_start(own_world, await run_command(own_world, invite))
        await until_output(own_world, "HEALTHY")


@covers(advice.REPLACE)
@pytest.mark.parametrize("role", ["vault", "witness"])
async def test_a_replacement_has_the_role_of_the_lost_machine(own_world, role):
    await own_world.join("full")
    lost = await own_world.join(role)
    for setting in ("copies 3", "out_ms 1000"):
        await run_command(own_world, f"dfs-core settings {setting} --yes")
    await own_world.put("a", data=FILES["file 1"])
    await own_world.end(lost)
    await until_advice(own_world, advice.REPLACE, "status", add=f"dfs-core invite --role {role}")
    if role == "vault":
        await until_output(own_world, "only 2 nodes store chunks")
        for command in ("status", "health", "doctor"):
            assert "'dfs-core invite'" not in (await own_world.run(command))[1]


async def test_a_vault_that_is_drained_or_removed_is_replaced_by_a_vault(own_world):
    vault = await own_world.join("vault")
    await run_command(own_world, "dfs-core settings copies 2 --yes")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "HEALTHY")
    as_vault = re.escape(advice.ADD(add="dfs-core invite --role vault"))
    await until_output(own_world, as_vault, "remove", vault.node_id.short, "--yes")
    await own_world.run("drain", vault.node_id.short, "--yes", "--no-wait")
    await until_output(own_world, as_vault)


@covers(advice.STAY_INTERMITTENT)
async def test_the_replacement_of_an_intermittent_node_is_intermittent(own_world):
    laptop = await own_world.join("full")
    await run_command(own_world, f"dfs-core layout set {laptop.node_id.short} --away 60s --yes")
    await run_command(own_world, "dfs-core settings out_ms 1000")
    await advance_until(lambda: len(own_world.node.voters) == 1)
    await own_world.end(laptop)
    await advance(60)
    await until_advice(own_world, advice.STAY_INTERMITTENT, "status", away="1m")


@covers(advice.REPAIR_STORAGE)
async def test_a_node_whose_disk_has_failed_is_named_everywhere_and_returns_when_it_is_repaired(own_world):
    other, _ = await two_nodes_and_a_witness(own_world)
    name, store = (await other.status()).name, own_world.chunks[other.node_id]
    async with loses_no_copies(own_world):
        with patch.object(store, "put", side_effect=StoreError("Read-only file system")):
            with pytest.raises(NotEnoughCopies, match="Read-only"):
                await own_world.put("before it is known", data=Random(7).randbytes(CHUNK))
            for command, at in (("health", None), ("status", None), ("doctor", None), ("doctor", other)):
                await until_advice(own_world, advice.REPAIR_STORAGE, command, at=at)
                await until_output(own_world, f"{name} has failed: Read-only file system", command, node=at)
            await until_output(own_world, rf"{name} .* up, (out, )?failed .*\n +storage failed: Read-only", "peers")
            await own_world.put("as if it were offline", data=Random(8).randbytes(CHUNK))
        await until_output(own_world, "HEALTHY")


@covers(advice.ADD_OR_FEWER, advice.ADD_TWO, advice.ADD_VAULT, advice.KEEP_SHEET, advice.LET_VOTE, advice.MORE_COPIES)
async def test_a_single_node_grows_as_it_is_advised(own_world):
    await own_world.put("a", data=FILES["file 1"])
    (fewer,) = await until_advice(own_world, advice.ADD_OR_FEWER)
    async with loses_no_copies(own_world):
        await run_command(own_world, fewer)
        await until_output(own_world, "HEALTHY")
    for command in await until_advice(own_world, advice.KEEP_SHEET, "doctor"):
        await run_command(own_world, command)
    await until_output(own_world, "the sheet is in a safe place", "doctor")
    (invite,) = await until_advice(own_world, advice.ADD_TWO, "doctor")
    async with loses_no_copies(own_world):
        assert "2 copies" not in await run_command(own_world, "dfs-core invite --role operator")
        await join_and_start(own_world, await run_command(own_world, invite))
        await run_command(own_world, "dfs-core settings copies 1")
        await until_output(own_world, "1 copy, which is spread over 2 nodes")
        await until_output(own_world, "1 copy, which will be spread over 3 nodes", *shlex.split(invite)[1:])
        await until_output(own_world, "1 copy, which will be on a vault", "invite", "--role", "vault")
        (more,) = await until_advice(own_world, advice.MORE_COPIES, "doctor", copies=2)
        await run_command(own_world, more)
        await advance_until(lambda: set(copies(own_world).values()) == {2})
    (invite,) = await until_advice(own_world, advice.ADD_VAULT, "status")
    async with loses_no_copies(own_world):
        await join_and_start(own_world, await run_command(own_world, invite))
        (let_vote,) = await until_advice(own_world, advice.LET_VOTE, "doctor")
        await run_command(own_world, let_vote)
        await until_output(own_world, "3 of 3 voters up", "status")


@covers(advice.ADD_OR_FEWER_IN)
async def test_a_folder_with_more_copies_than_nodes_is_named(own_world):
    await own_world.client.store("Photos/a", FILES["file 1"])
    await run_command(own_world, "dfs-core copies Photos 2 --yes")
    (fewer,) = await until_advice(own_world, advice.ADD_OR_FEWER_IN)
    await until_output(own_world, "Photos should have 2 copies, but only 1 node")
    async with loses_no_copies(own_world):
        await run_command(own_world, fewer.replace("FOLDER", "Photos"))
        await until_output(own_world, "HEALTHY")  # the setting is 3, but applies to no file


@covers(advice.FREE_COPIES)
@pytest.mark.parametrize("lowered", ["copies Films 1", "settings copies 1"])
async def test_copies_that_stood_in_for_a_node_stay_until_the_space_is_wanted(own_world, lowered):
    await own_world.join("full")
    folder = own_world.folders[(await own_world.join("full")).node_id]
    for setting in ("copies 2", "out_ms 1000"):
        await run_command(own_world, f"dfs-core settings {setting}")
    await until_output(own_world, "3 of 3 voters up", "status")
    await own_world.client.store("Films/a", Random(1).randbytes(32 * CHUNK))
    film = set(copies(own_world))  # the chunks of a later catalog snapshot keep the cluster's number of copies
    node = own_world.nodes[next(node for node, name in own_world.folders.items() if name == folder)]
    for left in (2, 1):
        await own_world.end(node)
        await until_output(own_world, "marked out, and whose copies were replaced")
        node = await own_world.start(folder)
        (free,) = await until_advice(own_world, advice.FREE_COPIES, "copies")
        await until_output(own_world, r"4\.00 MiB +(?!4\.00)[4-6]\.[^$]*surplus copies; they are kept until", "copies")
        await run_command(own_world, free if left == 2 else f"dfs-core {lowered}")
        await advance_until(lambda left=left: {copies(own_world)[chunk] for chunk in film} == {left})
    await until_output(own_world, r"2\.00 MiB +2\.00 MiB +2\.00 MiB\n", "copies")


@covers(advice.LET_ANOTHER_VOTE, advice.SEE_STATUS)
async def test_a_witness_that_lost_its_votes_is_replaced(own_world):
    _, witness = await two_nodes_and_a_witness(own_world)
    await own_world.end(witness)
    for path in (own_world.place / "n3").glob("witness.sqlite*"):
        path.unlink()
    witness = await own_world.start("n3")
    await own_world.put("later", data=FILES["file 2"])  # a log entry that the witness does not follow
    async with loses_no_copies(own_world):
        (status,) = await until_advice(own_world, advice.SEE_STATUS)
        commands = await until_advice(own_world, advice.LET_ANOTHER_VOTE, *shlex.split(status)[1:], at=witness)
        await run_command(own_world, commands[0])
        await join_and_start(own_world, await run_command(own_world, commands[1]))
        await until_output(own_world, "3 of 3 voters up", "status")
        await until_output(own_world, "HEALTHY")


@covers(advice.FIND_LOST_FILES, advice.FORCE, advice.FORCE_AGAIN, advice.LIFT, advice.REJOIN_HERE, advice.SEE_HEALTH)
async def test_a_node_continues_alone_if_the_other_one_is_lost(own_world):
    lost = await own_world.join("full")
    await run_command(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "HEALTHY")
    await until_all_vote(own_world)
    before = copies(own_world)
    del own_world.chunks[lost.node_id]
    await own_world.end(lost)
    (health,) = await until_advice(own_world, advice.SEE_HEALTH, "stat", "b")
    (force,) = await until_advice(own_world, advice.FORCE, *shlex.split(health)[1:])
    async with own_world.stopped():
        _, output = await own_world.run(*shlex.split(force)[1:], folder="n1")
        name = re.search(r"--destroyed \S+", output)
        assert name, output
        unfinished = own_world.place / "n1" / db_repair.NEXT_LOG_NAME
        unfinished.touch()
        again = await refuses_to_start(own_world, advice.FORCE_AGAIN, "n1")
        assert again == [force]
        await run_command(own_world, force, *name[0].split(), folder="n1")
    (lift,) = await until_advice(own_world, advice.LIFT, "status")
    assert own_world.key("a") in await run_command(own_world, "dfs-core ls")
    await run_command(own_world, lift)
    assert set(before) <= set(copies(own_world)), "nothing else was lost"
    settings = own_world.place / "n2/node.toml"
    address = own_world.node.ready_line["listen"]
    settings.write_text(re.sub(r"(?m)^bootstrap.*$", f'bootstrap = ["{address}"]', settings.read_text()))
    old = await own_world.start("n2")
    invite, rejoin = await until_advice(own_world, advice.REJOIN_HERE, "status", at=old, option="")
    mark_rejected(old.data_dir, await old.expelled())  # as its process does
    printed = pattern_of(advice.FIND_LOST_FILES).search(why_rejected(old.data_dir))
    assert printed
    _seen.add(advice.FIND_LOST_FILES)
    (sheet := own_world.place / "sheet.txt").write_text(own_world.founded.recovery_sheet)
    files = printed[0].split("'")[1].replace("SHEET", str(sheet)).replace("NODE", str(address))
    assert "n2/catalog.sqlite" in await run_command(own_world, files)
    await rejoin_and_start(own_world, old, invite, rejoin)


@covers(advice.USE_GROUPS)
async def test_an_older_cluster_is_advised_to_use_placement_groups_from_twelve_nodes_on(own_world):
    await own_world.found_again(placement_groups=False)
    for role in ["full"] * 2 + ["vault"] * 8:
        await own_world.join(role)
    await own_world.put("a", data=FILES["file 1"])
    assert "layout groups" not in (await own_world.run("doctor"))[1]
    await own_world.join("vault")
    (command,) = await until_advice(own_world, advice.USE_GROUPS, "doctor")
    await until_output(own_world, "HEALTHY")
    async with loses_no_copies(own_world):
        await run_command(own_world, command)
    assert "layout groups" not in (await own_world.run("doctor"))[1]


@covers(advice.SHARE_ZONE)
async def test_the_nodes_of_one_machine_share_a_zone_once_the_owner_of_an_older_cluster_accepts(own_world):
    own_world.machines.update(n2="nas", n3="nas", n4="nas")
    with patch.object(open_data_dir, "has_automatic_zone", return_value=False):
        pair = {str((await own_world.join("full")).node_id) for _ in range(2)}
    await run_command(own_world, "dfs-core settings copies 2")
    for number in range(12):
        await own_world.client.store(str(number), Random(number).randbytes(5000))

    def on_one_machine() -> set[Address]:
        return set(copies(own_world)) - set(own_world.chunks[own_world.node.node_id].chunks)

    await until_advice(own_world, advice.SHARE_ZONE, "doctor")
    await advance(3)
    assert on_one_machine() and not any(peer.zone for peer in await own_world.client.peers())
    commands = re.findall(r"'(dfs-core layout set [^']+)'", (await own_world.run("doctor"))[1])
    await own_world.client.rename_node(min(pair), "renamed")
    async with loses_no_copies(own_world):
        for command in commands:
            await run_command(own_world, command)
        await advance_until(lambda: not on_one_machine())
    assert "one machine" not in (await own_world.run("doctor"))[1]
    await own_world.join("full")  # a new node needs no consent
    await advance_until(own_world.client.peers, lambda peers: len({peer.zone for peer in peers}) == 2)


@covers(advice.USE_ANOTHER_NODE)
async def test_a_node_without_space_for_its_log_falls_behind_alone_and_still_deletes(own_world, monkeypatch):
    _, full = [await own_world.join("full") for _ in range(2)]
    await until_all_vote(own_world)
    await own_world.client.store("old", FILES["file 1"], min_copies=3)
    chunks = own_world.chunks[full.node_id].chunks
    monkeypatch.setattr(consensus, "BACKLOG_MAX", 8)
    with patch.object(
        full.full.log, "save", wraps=full.full.log.save, side_effect=StoreFull("the disk is full")
    ) as save:
        await own_world.put("first")
        (free,) = await until_advice(own_world, advice.USE_ANOTHER_NODE, "status", at=full)
        await advance_until(lambda: not own_world.node.context.reports[full.node_id].log_room)
        await own_world.client.store("new", FILES["file 2"])
        with pytest.raises(NotEnoughCopies, match="through this node"):
            await (await own_world.client_of(full)).store("refused", b"x")
        assert "new" in await run_command(own_world, "dfs-core ls", node=full)
        await run_command(own_world, "dfs-core rm --purge old new", node=full)
        assert chunks
        await run_command(own_world, free, "deleted", node=full)
        await advance_until(lambda: not chunks)
        save.side_effect = None
        await advance_until(lambda: full.full.catalog.current("old") is None)


@covers(advice.AWAIT_REJOIN, advice.RECOVER_FILES)
async def test_a_node_that_missed_a_forced_recovery_rejoins_and_lift_warns_of_its_files(own_world):
    place, lost, laptop = own_world.place, await own_world.join("full"), await own_world.join("full")
    await run_command(own_world, f"dfs-core layout set {laptop.node_id} --away 3d")
    await until_output(own_world, "2 of 2 voters up", "status")
    back_up_running(place / "n1", place / "backup")
    await (await own_world.client_of(laptop)).store("late", FILES["file 1"])
    async with own_world.stopped():
        for node in (lost, laptop):
            await own_world.stop(node)
        shutil.rmtree(place / "n1")
        (place / "backup").rename(place / "n1")
        force = f"dfs-core recovery force-quorum --destroyed {lost.node_id} --last-voter"
        await run_command(own_world, force, folder="n1")
    warnings = await run_command(own_world, "dfs-core recovery lift", answers=["no"])
    assert "is offline. If it has not rejoined" in warnings
    settings, address = place / "n3/node.toml", own_world.node.ready_line["listen"]
    settings.write_text(re.sub(r"(?m)^bootstrap.*$", f'bootstrap = ["{address}"]', settings.read_text()))
    for _ in range(2):  # as its process does, it restarts to move its log aside, and again with the new catalog
        node = Node(NodeConfig.load(place / "n3"))
        await node.start()
        with pytest.raises(ExceptionGroup) as restart:
            await node.run()
        if advice.AWAIT_REJOIN() in node.context.peers.why_down(own_world.node.node_id):
            _seen.add(advice.AWAIT_REJOIN)
        await node.stop()
        db_repair.DatabaseRepairs(place / "n3").prepare(db_repair.restart_cause(restart.value))
    await own_world.start("n3")
    _, lift = await until_advice(own_world, advice.RECOVER_FILES, "status")
    assert re.search("knows 1 file .* makes their data deletable", await run_command(own_world, lift))
    assert "forced recovery" not in await run_command(own_world, "dfs-core status")


@covers(advice.REJOIN_AS_NEW_NODE, advice.RESTORE_SECRETS, advice.GET_NEW_INVITATION)
async def test_a_machine_whose_files_are_damaged_gets_them_back_or_joins_again(own_world):
    for _ in range(2):
        await own_world.join("full")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "HEALTHY")
    await until_all_vote(own_world)
    other = next(node for node, folder in own_world.folders.items() if folder == "n2")
    await own_world.end(own_world.nodes[other])
    folder = own_world.place / "n2"
    for path in (folder / "secrets").iterdir():
        path.unlink()
    show, restore = await refuses_to_start(own_world, advice.RESTORE_SECRETS, "n2")
    sheet = own_world.place / "sheet.txt"
    sheet.write_text(await run_command(own_world, show))
    await run_command(own_world, restore.replace("SHEET", str(sheet)))
    await own_world.end(await own_world.start("n2"))
    for path in (folder / "marker", folder / "identity/marker"):
        path.write_text("damaged")
    async with loses_no_copies(own_world):
        invite, _, take, remove, _ = await refuses_to_start(own_world, advice.REJOIN_AS_NEW_NODE, "n2")
        invitation = await run_command(own_world, invite)
        await join_and_start(own_world, invitation)
        join = ("join", token_of(invitation)[:-9], "--data-dir", str(own_world.place / "x"))
        (invite,) = await until_advice(own_world, advice.GET_NEW_INVITATION, *join)
        await join_and_start(own_world, await run_command(own_world, invite))
        await run_command(own_world, take.replace("OLD_DIRECTORY", str(folder)))
        await run_command(own_world, remove, other.short)
        await until_output(own_world, "HEALTHY")


@covers(advice.REACH_INVITER)
async def test_an_invitation_still_works_after_its_node_could_not_be_reached(own_world):
    invitation = token_of(await run_command(own_world, "dfs-core invite"))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        blocked = dataclasses.replace(Invitation.parse(invitation), addresses=(f"127.0.0.1:{port}",))
        join = ("join", blocked.to_line(), "--data-dir", str(own_world.place / "n2"))
        await until_advice(own_world, advice.REACH_INVITER, *join, port=port)
    await join_and_start(own_world, invitation)


@covers(advice.REJOIN_AGAIN)
async def test_an_interrupted_rejoin_is_run_again(own_world):
    await own_world.end(await own_world.join("vault"))
    (own_world.place / "n2" / REJOINING_NAME).mkdir()
    again = advice.REJOIN_AGAIN(option=f" --data-dir {own_world.place / 'n2'}")
    assert again in (await own_world.run("status", folder="n2"))[1]
    _seen.add(advice.REJOIN_AGAIN)
    invitation = await own_world.node.invite("vault", 600.0)
    await run_command(own_world, again.split("'")[1].replace("INVITATION", invitation), folder="n2")
    await own_world.start("n2")


@covers(advice.MAKE_NODE, advice.START_NODE)
async def test_without_a_node_one_is_created_and_started(own_world):
    for name in ("new", "none"):  # a directory that does not exist may be on a missing disk, so it gets other advice
        (own_world.place / name).mkdir()
    code, output = await own_world.run("status", folder="new")
    assert code == 13 and pattern_of(advice.MAKE_NODE).search(output), output
    _seen.add(advice.MAKE_NODE)
    init, join = re.findall(r"'(dfs-core (?:init|join))'", output)
    await run_command(own_world, init, "--listen", "127.0.0.1:0", "--capacity", "1G", folder="new")
    code, output = await own_world.run("status", folder="new")
    assert code == 13 and advice.START_NODE(command="node") in output, output
    _seen.add(advice.START_NODE)
    new = await own_world.start("new")
    await until_output(own_world, "HEALTHY", "status", node=new)
    assert join in (await own_world.run("status", folder="none"))[1]


@covers(advice.FINISH_NODE)
async def test_an_interrupted_creation_is_repeated(own_world):
    DataDir.create(own_world.place / "new").close()
    code, output = await own_world.run("status", folder="new")
    assert code == 13 and advice.FINISH_NODE() in output, output
    _seen.add(advice.FINISH_NODE)
    await run_command(own_world, "dfs-core init", "--listen", "127.0.0.1:0", "--capacity", "1G", folder="new")
    await until_output(own_world, "HEALTHY", "status", node=await own_world.start("new"))


@covers(advice.ALLOW_OFFLINE)
async def test_one_of_three_voters_that_is_often_offline_is_replaced_by_a_witness(own_world, monkeypatch):
    others = [await own_world.join("full") for _ in range(2)]
    await until_output(own_world, "3 of 3 voters up", "status")
    monkeypatch.setattr(ReturnGrace, "is_often_offline", lambda self, node: node == others[0].node_id)
    async with own_world.stopped():
        pass
    await until_output(own_world, "3 of 3 voters up", "status")
    (invite,) = await until_advice(own_world, advice.ADD_WITNESS, "doctor")
    (allow_offline,) = await until_advice(own_world, advice.ALLOW_OFFLINE, "doctor")
    await join_and_start(own_world, await run_command(own_world, invite))
    await run_command(own_world, allow_offline)
    await advance_until(lambda: others[0].node_id not in own_world.node.voters and len(own_world.node.voters) == 3)
    await own_world.end(others[1])
    await own_world.run("store", str(own_world.place / "n1/node.toml"), "--key", "k", "--min-copies", "1")
    assert "k" in await run_command(own_world, "dfs-core ls")


@covers(advice.ALLOW, advice.FOLLOW_HEALTH)
async def test_an_upload_succeeds_when_the_other_node_is_back(own_world):
    vault = await own_world.join("vault")
    await run_command(own_world, "dfs-core settings copies 2")
    await run_command(own_world, f"dfs-core peers ban {vault.node_id.short} --for 1h")
    source = own_world.place / "file"
    source.write_bytes(FILES["file 1"])
    (heal,) = await until_advice(own_world, advice.FOLLOW_HEALTH, "store", str(source), "--key", "k")
    await until_advice(own_world, advice.START, *shlex.split(heal)[1:])
    (allow,) = await until_advice(own_world, advice.ALLOW, "status")
    await run_command(own_world, allow)
    await until_output(own_world, "HEALTHY")
    await run_command(own_world, f"dfs-core put {source} --key k")


@covers(advice.UPGRADE)
async def test_a_node_of_the_last_release_is_to_be_upgraded(own_world):
    with patch.object(status_source, "NodeReport", lambda **fields: NodeReport(**fields | {"version": "0.17.0"})):
        await own_world.join("vault")
        await until_advice(own_world, advice.UPGRADE, "doctor")


@covers(advice.RESUME)
async def test_a_paused_worker_is_resumed(own_world):
    await run_command(own_world, "dfs-core workers pause resync")
    (resume,) = await until_advice(own_world, advice.RESUME, "status")
    await run_command(own_world, resume)
    assert "paused" not in (await own_world.run("status"))[1].replace(str(own_world.place), "")


@pytest.mark.parametrize("command", ["workers resume resync", "scrub --now"])
async def test_a_remedy_that_is_run_on_the_wrong_machine_names_the_right_one(own_world, command):
    vault = await own_world.join("vault")
    await run_command(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "HEALTHY")
    chunks = own_world.chunks[vault.node_id].chunks
    chunks[min(chunks)] = b"damaged"
    await own_world.run("scrub", "--now", node=vault)
    await run_command(own_world, "dfs-core workers pause resync", node=vault)
    await until_output(own_world, f"on that machine, [^\n]*'dfs-core {command}'", "status")
    output = await run_command(own_world, f"dfs-core {command}")
    assert f"for the problem of {(await vault.status()).name}, run this command on that machine" in output
    assert "that machine" not in (await own_world.run(*command.split(), node=vault))[1]


@covers(advice.FIND_DISK, advice.IMPORT_CHUNKS, advice.RESTORE_LOST, advice.SEE_HEALTH_ITEMS)
async def test_a_removed_disk_is_connected_again(own_world):
    await run_command(own_world, "dfs-core settings copies 1")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "HEALTHY")
    store = own_world.chunks[own_world.node.node_id]
    disk = dict(store.chunks)
    store.chunks.clear()
    await own_world.run("verify", own_world.key("a"))
    (lost,) = await until_advice(own_world, advice.FIND_DISK)
    assert own_world.key("a") in (await own_world.run(*shlex.split(lost)[1:]))[1]
    await until_advice(own_world, advice.RESTORE_LOST, *shlex.split(lost)[1:])
    (items,) = await until_advice(own_world, advice.SEE_HEALTH_ITEMS, "doctor")
    assert own_world.key("a") in (await own_world.run(*shlex.split(items)[1:]))[1]
    (take,) = await until_advice(own_world, advice.IMPORT_CHUNKS)
    (former := own_world.place / "former/chunks").mkdir(parents=True)
    address, data = disk.popitem()
    (former / str(address)).write_bytes(data)
    assert "1 imported" in (await own_world.run(*shlex.split(take)[1:-1], str(former.parent)))[1]
    store.chunks.update(disk)
    async with own_world.stopped():
        pass
    await until_output(own_world, "HEALTHY")


@covers(advice.ADD)
async def test_a_node_that_leaves_is_replaced_first(own_world):
    other, _ = await two_nodes_and_a_witness(own_world)
    await run_command(own_world, f"dfs-core drain {other.node_id.short} --no-wait")
    async with loses_no_copies(own_world):
        (invite,) = await until_advice(own_world, advice.ADD)
        await join_and_start(own_world, await run_command(own_world, invite))
        await until_output(own_world, "HEALTHY")


@pytest.mark.parametrize(("step", "folder"), [(advice.ADD_OR_FEWER, ""), (advice.ADD_OR_FEWER_IN, "Photos")])
async def test_a_drain_without_a_replacement_is_advised_to_keep_fewer_copies(own_world, step, folder):
    other = await own_world.join("full")
    await run_command(own_world, f"dfs-core settings copies {1 if folder else 2}")
    await own_world.client.store("Photos/a", FILES["file 1"])
    await run_command(own_world, "dfs-core copies Photos 2 --yes" if folder else "dfs-core status")
    await until_output(own_world, "HEALTHY")
    (fewer,) = await until_advice(own_world, step, "drain", other.node_id.short, "--no-wait", copies=1)
    await run_command(own_world, fewer.replace("FOLDER", folder))
    assert "can be removed" in await run_command(own_world, f"dfs-core drain {other.node_id.short}")


@covers(advice.START_OR_REMOVE)
async def test_a_node_that_delays_an_erasure_is_started(own_world):
    own_world.resume("snapshot")
    other, _ = await own_world.join("full"), await own_world.join("full")
    await until_all_vote(own_world)
    await own_world.client.store("secret", b"x")
    await own_world.end(other)
    await run_command(own_world, "dfs-core rm --purge secret")
    await until_advice(own_world, advice.START_OR_REMOVE, "free")
    await own_world.start("n2")
    await until_output(own_world, "the purged files are erased", "free")


@covers(advice.UNDO_DRAIN)
async def test_a_drain_that_has_nowhere_to_go_is_cancelled(own_world):
    other, _ = await two_nodes_and_a_witness(own_world)
    async with loses_no_copies(own_world):
        await run_command(own_world, f"dfs-core drain {other.node_id.short} --yes --no-wait")
        (undo,) = await until_advice(own_world, advice.UNDO_DRAIN)
        await run_command(own_world, undo)
        await until_output(own_world, "HEALTHY")


@covers(advice.DRAIN, advice.FORCE_REMOVE, advice.RETRY_SOON)
async def test_a_node_with_the_only_copies_is_drained_before_it_is_removed(own_world):
    other = await own_world.join("full")
    witness = await own_world.join("witness")
    await run_command(own_world, "dfs-core settings copies 1")
    await until_output(own_world, "3 of 3 voters up", "status")
    for number in range(9):  # so that some land on the other node
        await own_world.put(f"{number}", data=Random(number).randbytes(100_000))
    await until_output(own_world, "HEALTHY")
    remove = ("remove", other.node_id.short)
    with patch.object(own_world.node.full.audit.audit, "only_on", side_effect=NotLeader):
        await until_advice(own_world, advice.RETRY_SOON, *remove)
    before = copies(own_world)
    await own_world.end(other)
    await until_advice(own_world, advice.START, *remove)
    await until_advice(own_world, advice.FORCE_REMOVE, *remove)
    other = await own_world.start("n2")
    async with loses_no_copies(own_world):
        (drain,) = await until_advice(own_world, advice.DRAIN, *remove)
        await run_command(own_world, drain)
    # Old snapshots may be gone
    references = own_world.node.full.catalog.references([address.digest for address in before])
    needed = {address for address in before if references[address.digest]}
    assert needed
    assert set(own_world.chunks[own_world.node.node_id].chunks) >= needed
    assert "its disk stay readable" in await run_command(own_world, shlex.join(("dfs-core", *remove)))
    await own_world.end(witness)


@pytest.mark.parametrize("way", ["store again", "give up", "force"])
@covers(advice.REPLACE_OR_GIVE_UP, advice.REMOVE_AFTERWARDS)
async def test_a_node_whose_last_copy_has_rotted_can_be_removed(own_world, way):
    old = await own_world.join()
    await run_command(own_world, "dfs-core settings copies 1")
    await advance_until(lambda: own_world.node.context.members.layout.vault_copies)  # the vault gets the only copy
    await own_world.client.store("rotten", FILES["file 0"])
    chunks = own_world.chunks[old.node_id].chunks
    chunks[next(iter(chunks))] = b"rot"
    await own_world.client.store("sound", FILES["file 1"])
    code, output = await own_world.run("drain", old.node_id.short, "--yes")
    assert (code, "can be removed" in output, "sound" in output) == (1, False, False)
    assert "'rotten' (version 1) cannot be moved" in output
    give_up, _ = await until_advice(own_world, advice.REPLACE_OR_GIVE_UP, "drain", old.node_id.short)
    (remove,) = await until_advice(own_world, advice.REMOVE_AFTERWARDS, "remove", old.node_id.short)
    if way == "store again":
        await own_world.client.store("rotten", FILES["file 0"])
    elif way == "give up":
        await run_command(own_world, give_up)
    else:
        remove += " --force"
    await run_command(own_world, remove)
    assert await own_world.client.retrieve("sound") == FILES["file 1"]


@covers(advice.ALLOW_OFFLINE)
async def test_a_machine_that_is_often_offline_keeps_its_copies(own_world, monkeypatch):
    other, _ = await two_nodes_and_a_witness(own_world)
    monkeypatch.setattr(ReturnGrace, "is_often_offline", lambda self, node: node == other.node_id)
    async with own_world.stopped():
        pass
    async with loses_no_copies(own_world):
        (allow_offline,) = await until_advice(own_world, advice.ALLOW_OFFLINE, "doctor")
        await run_command(own_world, allow_offline)
        await advance(5)
        await until_output(own_world, "HEALTHY")


@covers(advice.RESTORE)
async def test_without_full_nodes_a_new_machine_restores_what_the_vaults_have(own_world):
    vault = await own_world.join("vault")
    await run_command(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    await run_command(own_world, "dfs-core recovery snapshot")
    await until_output(own_world, "yes, everything as of", "status")
    sheet = own_world.place / "sheet.txt"
    await run_command(own_world, f"dfs-core recovery export {sheet}")
    address = vault.ready_line["listen"]
    async with own_world.stopped():
        (restore,) = await until_advice(own_world, advice.RESTORE, at=vault)
        where = ("--from", str(address), "--listen", "127.0.0.1:0")
        await run_command(own_world, restore, str(sheet), *where, folder="new")
        new = await own_world.start("new")
        assert own_world.key("a") in (await own_world.run("ls", node=new))[1]
        assert await new.retrieve(own_world.key("a")) == FILES["file 1"]


def roll_back(world: World, folder: str) -> None:
    """Replace the data directory `folder` of a stopped node with the backup in the directory "copy"."""
    shutil.rmtree(world.place / folder)
    shutil.copytree(world.place / "copy", world.place / folder)


async def refused(world: World, monkeypatch: pytest.MonkeyPatch) -> Node:
    """Roll back the disk of the second node, so that the others refuse it. Return the restarted node."""
    monkeypatch.setattr(rollback_detection, "stamp_of", lambda _: None)  # a disk image cannot be recognized as a copy
    await until_all_vote(world)
    other = next(node for node in world.nodes.values() if node is not world.node)
    folder = world.folders[other.node_id]
    await world.end(other)
    shutil.copytree(world.place / folder, world.place / "copy")
    other = await world.start(folder)
    await until_output(world, "HEALTHY")
    await world.put("later", data=FILES["file 2"])
    await advance(3)  # let the others learn where its log ends
    await world.end(other)
    roll_back(world, folder)
    return await world.start(folder)


@covers(advice.FORCE_FIRST, advice.FORCE_NOW, advice.FORCE_THERE)
async def test_one_of_two_nodes_continues_alone_if_the_other_is_refused(own_world, monkeypatch):
    await own_world.join("full")
    await run_command(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    other = await refused(own_world, monkeypatch)
    before = copies(own_world)
    (force,) = await until_advice(own_world, advice.FORCE_FIRST, "status", at=other)
    invite, rejoin = await until_advice(own_world, advice.REJOIN_HERE, "status", at=other, option="")
    (same,) = await until_advice(own_world, advice.FORCE_NOW)
    assert force.startswith(same)
    assert same in await until_advice(own_world, advice.FORCE_THERE, "status", at=other)
    async with own_world.stopped():
        await run_command(own_world, force, folder="n1")
    await rejoin_and_start(own_world, other, invite, rejoin)
    await until_output(own_world, "HEALTHY")
    assert not before - copies(own_world)


@covers(advice.REJOIN)
async def test_a_machine_that_is_refused_joins_again(own_world, monkeypatch):
    for _ in range(2):
        await own_world.join("full")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "HEALTHY")
    other = await refused(own_world, monkeypatch)
    async with loses_no_copies(own_world):
        invite, rejoin, remove = await until_advice(own_world, advice.REJOIN)
        await rejoin_and_start(own_world, other, invite, rejoin)
        await until_output(own_world, "4 nodes", "status")
        await run_command(own_world, remove)
        await until_output(own_world, "HEALTHY")


@covers(advice.FORCE_ON)
async def test_a_moved_voter_continues_if_the_voter_that_it_waits_for_is_lost(own_world):
    lost = await own_world.join("full")
    await run_command(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "2 of 2 voters up", "status")
    await own_world.end(lost)
    async with own_world.stopped():
        shutil.copytree(own_world.place / "n1", own_world.place / "copy")
        roll_back(own_world, "n1")
    name = lost.node_id.short
    (force,) = await until_advice(own_world, advice.FORCE_ON, options=f"--destroyed {name} --last-voter")
    async with own_world.stopped():
        await run_command(own_world, force, folder="n1")
    await advance_until(lambda: own_world.node.full.consensus.leads)
    assert await own_world.node.retrieve(own_world.key("a")) == FILES["file 1"]


@covers(advice.CHECK_VOTERS, advice.SEE_TWO_HISTORIES)
async def test_a_node_that_cannot_follow_a_leader_does_not_advise_waiting(own_world, monkeypatch):
    monkeypatch.setattr(Consensus, "leader", None)
    monkeypatch.setattr(f"{Consensus.__module__}.ELECTION_S_MAX", -1.0)
    (doctor,) = await until_advice(own_world, advice.CHECK_VOTERS)
    monkeypatch.setattr(Consensus, "has_other_history", True)
    await until_advice(own_world, advice.SEE_TWO_HISTORIES, *shlex.split(doctor)[1:])


@covers(advice.AWAIT_LEADER, advice.FREE_DISK, advice.FREE_SPACE)
async def test_a_node_recovers_when_a_temporary_problem_ends(own_world, monkeypatch):
    other = await own_world.join("full")
    with monkeypatch.context() as patch:
        patch.setattr(Consensus, "leader", None)
        await until_advice(own_world, advice.AWAIT_LEADER)
    await run_command(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    store = own_world.chunks[other.node_id]
    store.set_capacity(1)
    await until_advice(own_world, advice.FREE_SPACE)
    store.set_capacity(GIB)
    save, is_full = LogStore.save, True

    def saved(self: LogStore, *args: Any) -> None:
        if is_full:
            raise StoreFull("the disk is full")
        save(self, *args)

    monkeypatch.setattr(LogStore, "save", saved)
    storing = asyncio.create_task(own_world.run("settings", "copies", "2"))
    await until_advice(own_world, advice.FREE_DISK)
    is_full = False
    await storing
    await until_output(own_world, "HEALTHY")


@covers(advice.FIT_CAPACITY, advice.SEE_HELD)
async def test_a_vault_is_advised_about_its_deletion_hold_and_capacity(own_world, monkeypatch):
    assert "hold =" not in (await own_world.run("held"))[1], "a full node does not start with this setting"
    (invite,) = await until_advice(own_world, advice.ADD_VAULT, "held")
    vault = await join_and_start(own_world, await run_command(own_world, invite))
    assert "each for 30 d" in await run_command(own_world, "dfs-core held", node=vault)
    await until_output(own_world, "can be restored for 30 d", "doctor", node=vault)
    await until_output(own_world, "2 nodes", "status")
    await run_command(own_world, f"dfs-core layout set {vault.node_id.short} --capacity 3G")
    (fit,) = await until_advice(own_world, advice.FIT_CAPACITY, "status", at=vault)
    await run_command(own_world, fit)
    await advance_until(vault.status, lambda status: "the layout expects" not in str(status.alarms))
    with monkeypatch.context() as patch:
        full = Usage(1, 1, 2, 0, held_chunks=1, held_bytes=1)
        patch.setattr(DeletionHoldStore, "usage", AsyncMock(return_value=full))
        invite, held = await until_advice(own_world, advice.SEE_HELD, "status", at=vault)
    await run_command(own_world, held, node=vault)
    await join_and_start(own_world, await run_command(own_world, invite))


@covers(advice.MAKE_VAULT_SPACE)
async def test_a_full_vault_says_itself_that_it_lacks_the_snapshot(own_world):
    await own_world.join("full")
    vault = await own_world.join("vault")
    await own_world.put("a", data=FILES["file 1"])
    await run_command(own_world, "dfs-core recovery snapshot")
    await until_output(own_world, "yes, everything as of", "status")
    await own_world.put("b", data=FILES["file 2"])
    own_world.chunks[vault.node_id].set_capacity(1)
    await until_advice(own_world, advice.FREE_SPACE, "doctor")
    await own_world.node.full.recovery.snapshot_worker.take()
    await until_output(own_world, "WRONG +snapshot ", "doctor", node=vault)
    await until_advice(own_world, advice.MAKE_VAULT_SPACE, "doctor", at=vault)


@covers(advice.REPLACE_DISK, advice.SCRUB_AGAIN, advice.SEE_WORKERS)
async def test_a_second_scrub_costs_no_copies_and_an_overdue_one_is_found_paused(own_world, monkeypatch):
    await own_world.join("vault")
    await run_command(own_world, "dfs-core settings copies 2")
    await own_world.put("a", data=FILES["file 1"])
    await until_output(own_world, "HEALTHY")
    chunks = own_world.chunks[own_world.node.node_id].chunks
    address = min(chunks)
    async with loses_no_copies(own_world):
        chunks[address] = b"damaged"
        await own_world.run("scrub", "--now")
        await until_advice(own_world, advice.REPLACE_DISK)
        await run_command(own_world, *await until_advice(own_world, advice.SCRUB_AGAIN))
        await advance_until(lambda: address in chunks)
    await run_command(own_world, "dfs-core workers pause scrub")
    monkeypatch.setattr(scrub, "LATE", -1)
    (workers,) = await until_advice(own_world, advice.SEE_WORKERS)
    assert re.search("scrub .*paused", await run_command(own_world, workers))


@covers(advice.WRITABLE)
async def test_a_folder_is_synced_once_the_home_directory_is_writable(own_world):
    folder, home = own_world.place / "tree", own_world.place / "home"
    folder.mkdir()
    home.write_text("in the way")
    sync = ("sync", str(folder), "k", "--both", "--delete")
    await until_advice(own_world, advice.WRITABLE, *sync)
    home.unlink()
    assert "come back" not in (await own_world.run(*sync))[1]


@covers(advice.GET_CERTIFICATE)
async def test_the_dashboard_explains_how_to_get_access(own_world):
    refused = view_of(
        events.SourceOpened("nas", can_run_nodes=False, attached="nas:1"),
        events.LinkLost("nas", "refused", 12.0, denied=True),
    )
    output = "\n".join(map(text_of, lost(refused, 1.0)))
    assert advice.GET_CERTIFICATE()[1:] in output
    _seen.add(advice.GET_CERTIFICATE)
    invitation = await run_command(own_world, "dfs-core invite --role operator")
    await run_command(own_world, f"dfs-core join {token_of(invitation)}", folder="laptop")
    where = ("--connect", str(own_world.node.ready_line["listen"]))
    assert "full, ready" in await run_command(own_world, "dfs-core status", *where)


# -- advice that is followed outside dfs: only check that it appears in its situation


def with_synced_folder():
    folders = [SyncedFolder("1", "/srv/letters", "letters")]
    return patch("dfs_core.sync.service.config.load_folders", return_value=folders)


@contextmanager
def with_outdated_sync_service():
    with (
        with_synced_folder(),
        patch("dfs_core.sync.service.config.daemon_is_outdated", return_value=True),
    ):
        yield


@contextmanager
def with_failing_folder(**facts):
    state = FolderState("1", "trouble", **facts)
    with (
        with_synced_folder(),
        patch("dfs_core.sync.service.state.current_state", return_value=state),
    ):
        yield


ON_MACHINES: dict[Advice, Callable[[], Any]] = {
    advice.CONNECT_DISK: lambda: patch.object(mounts, "mount_of", side_effect=OSError(5, "Input/output error")),
    advice.FREE_DISK: lambda: patch.object(disk_checks, "measure_fsync", side_effect=OSError(28, "No space left")),
    advice.MOUNT_AGAIN: lambda: patch.object(
        mount_report, "mount_statuses", return_value=[mount_report.MountStatus("/mnt", "dfs:", "stale")]
    ),
    advice.RUN_AS: lambda: patch.object(mounts, "mount_of", side_effect=PermissionError),
    advice.FIX_FOLDER: lambda: with_failing_folder(problem="No route to host"),
    advice.SEE_UNSYNCED_FILES: lambda: with_failing_folder(problems=("a.txt: Permission denied",)),
    advice.RENEW_SYNC: with_outdated_sync_service,
}


@covers(*ON_MACHINES)
async def test_doctor_says_what_is_wrong_with_the_machine(own_world):
    for piece, cause in ON_MACHINES.items():
        with cause():
            await until_advice(own_world, piece, "doctor", user="the user who runs the node")


@covers(advice.START_SERVICE, advice.MOUNT_NODE_DISK)
async def test_a_stopped_service_is_restarted_or_its_disk_is_mounted(own_world, monkeypatch):
    monkeypatch.setenv("DFS_HOME", str(own_world.place / "home"))
    data_dir, unit = own_world.place / "n1", own_world.place / "dfs.service"
    unit.touch()
    record_node(data_dir, system=False, service="dfs", service_file=unit)
    async with own_world.stopped():
        await until_advice(own_world, advice.START_SERVICE, "status", sudo="", options="")
        unmounted = data_dir.rename(own_world.place / "unmounted")
        await until_advice(own_world, advice.MOUNT_NODE_DISK, "status", sudo="", options="")
        unmounted.rename(data_dir)


@covers(advice.ADD_DISK, advice.MOUNT_DISK)
async def test_a_disk_is_added_before_the_last_one_goes_and_a_missing_one_is_given_up(own_world):
    own_world.on_disk.add("n2")
    node, disk = await own_world.join("vault"), own_world.place / "disk"
    (add,) = await until_advice(own_world, advice.ADD_DISK, "disk", "remove", str(node.data_dir), at=node)
    await run_command(own_world, add.removesuffix(" PATH"), str(disk), node=node)
    disk.rename(own_world.place / "unmounted")
    (remove,) = await until_advice(own_world, advice.MOUNT_DISK, "disk", "list", at=node)
    own_world.resume("scrub")
    code, output = await own_world.run("scrub", "--now", node=node)
    assert code == 1 and f"the disk {disk} is missing or has failed, and was not checked" in output
    await run_command(own_world, remove, node=node)
    assert str(disk) not in await run_command(own_world, "dfs-core disk list", node=node)


def read_only(*_: object) -> None:
    with translate_os_errors("disk"):
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))


@covers(advice.SAVE_CHUNKS)
async def test_a_node_that_starts_with_its_only_disk_read_only_serves_and_saves_its_chunks(own_world):
    world, disk, data = own_world, own_world.place / "disk", Random(0).randbytes(3 * CHUNK)
    async with world.stopped():
        world.on_disk.add("n1")
    for command in ("settings copies 1", f"disk add {disk} --capacity 50M", f"disk remove {world.node.data_dir}"):
        await run_command(world, f"dfs-core {command}")
    await world.node.store("file", data)
    with patch("dfs_core.store.disks.node_disk.lock_disk_directory", read_only):
        async with world.stopped():
            pass
        await until_advice(world, advice.SAVE_CHUNKS)
        assert await world.node.retrieve("file") == data
        await run_command(world, f"dfs-core disk add {world.node.data_dir} --capacity 50M")
        await until_output(world, r"^health +AT RISK; 3 chunks have no copy on working storage")
        await run_command(world, f"dfs-core recovery import {disk}")
        await run_command(world, f"dfs-core disk remove {disk}")
    await until_output(world, "HEALTHY")
    assert await world.node.retrieve("file") == data


@covers(advice.MOVE_NODE)
async def test_a_node_whose_data_directory_is_read_only_runs_from_a_copy(own_world):
    await own_world.node.store("file", b"content")
    await own_world.stop(own_world.node)
    with patch("dfs_core.cli.commands.node.enter_data_dir", read_only):
        await until_advice(own_world, advice.MOVE_NODE, "node")
    shutil.copytree(own_world.place / "n1", own_world.place / "copy")
    assert await (await own_world.start("copy")).retrieve("file") == b"content"


@covers(advice.MAKE_SPACE)
async def test_a_snapshot_without_space_names_more_remedies_than_free(own_world):
    with patch.object(catalog_snapshots, "has_room", return_value=False):
        await until_advice(own_world, advice.MAKE_SPACE, "recovery", "snapshot")


@covers(advice.STOP_AS)
async def test_nodes_of_a_local_cluster_must_be_stopped_by_the_user_who_started_them(own_world):
    root = own_world.place / "local"
    root.mkdir()
    record = NodeRecord("n1", 3000, pid=os.getpid(), mark=process.start_mark(os.getpid()) or "")
    state.save(root, ClusterRecord(made=1, nodes=(record,)))
    down = ("local", "down", "--root", str(root))
    with patch.object(process, "send_signal", side_effect=PermissionError):
        (again,) = await until_advice(own_world, advice.STOP_AS, *down)
    assert shlex.split(again)[1:] == list(down)


@pytest.mark.needs("openssl")
@covers(advice.REMOVE_PASSWORD)
async def test_the_password_is_removed_from_a_tls_key(own_world):
    certificate, locked = self_signed(own_world.place), own_world.place / "locked.pem"
    openssl = ("openssl", "pkey", "-in", str(certificate), "-aes256", "-passout", "pass:x", "-out", str(locked))
    await asyncio.to_thread(subprocess.run, openssl, check=True)
    serve = ("serve", "s3", "--listen", "127.0.0.1:0", "--certificate", str(certificate), "--key", str(locked))
    await until_advice(own_world, advice.REMOVE_PASSWORD, *serve)
    command = advice.REMOVE_PASSWORD(key=locked).split("'")[1]
    typed = [*shlex.split(command), "-passin", "pass:x"]
    await asyncio.to_thread(subprocess.run, typed, cwd=own_world.place, check=True)
    tls_context(certificate, own_world.place / "NEW.pem")


@covers(advice.CHECK_BACKUP)
async def test_a_backup_that_was_ended_on_purpose_is_no_longer_expected(own_world):
    await own_world.client.expect_backup("-laptop", 1)
    commands = await until_advice(own_world, advice.CHECK_BACKUP, "status")
    await run_command(own_world, commands[0])
    await own_world.client.expect_backup("Ann's laptop", 1)
    await run_command(own_world, await until_output(own_world, "(?<=stops the watch: ).*", "status"))
    assert "overdue" not in await run_command(own_world, "dfs-core status")


@covers(advice.FINISH_MOVE, advice.KEEP_COPIES)
async def test_an_interrupted_move_is_given_up_or_finished_and_its_files_keep_their_copies(own_world):
    await own_world.client.store("old/a", Random(1).randbytes(100_000))
    await own_world.client.store("new/b", b"b")
    await own_world.client.set_copies("new", 1)
    await until_output(own_world, "AT RISK")  # a single node is healthy only until its chunks are counted
    async with loses_no_copies(own_world):
        for choice in (1, 0):
            await own_world.client.prepare_folder_copy("old", "new", move=True, record=True)
            commands = await until_advice(own_world, advice.FINISH_MOVE, "status", folders="old new")
            output = await run_command(own_world, commands[choice])
            assert not (await own_world.client.status()).unfinished_moves
        keep = pattern_of(advice.KEEP_COPIES).search(output)
        _seen.add(advice.KEEP_COPIES)
        await run_command(own_world, keep[0].split("'")[1])
    assert (await own_world.client.copies("new/a")).folders[0].copies == 3


async def test_removing_one_of_two_nodes_with_one_name_suggests_no_removal_of_a_key(own_world):
    await own_world.join()
    shared = (await own_world.client.status()).name.rpartition("-")[0]
    code, output = await own_world.run("remove", shared)
    assert code != 0
    assert "several machines are called" in output
    assert "dfs-core rm" not in output


@pytest.mark.needs("sqlite3mc")
@covers(advice.UNLOCK, advice.UNLOCK_EACH, advice.UNLOCK_HERE)
async def test_a_locked_node_is_unlocked_from_another_node_or_on_its_machine(own_world):
    world, node = own_world, await join_with_autolock(own_world)
    await switch_off(world, node)
    assert "the node is locked" in (await world.run("doctor", node=node))[1]
    async with waiting_elsewhere(node) as waiting:
        unlock, _ = await until_advice(world, advice.UNLOCK)
        with patch.object(locked_findings, "NAMES_MAX", 0):
            await run_command(world, *await until_advice(world, advice.UNLOCK_EACH))
        (unlock_here,) = await until_advice(world, advice.UNLOCK_HERE, "doctor", at=node)
        output = (await world.run("doctor", node=node))[1]
        assert "another network" in output
        assert "damaged" not in output
        await run_command(world, unlock)
        await advance_until(waiting.done)
    await switch_off(world, await world.start("n2"))
    await run_command(world, unlock_here, node=node, given=PASSPHRASE)
    await world.start("n2")


@pytest.mark.needs("sqlite3mc")
@covers(advice.LEAVE_LOCK)
async def test_the_last_keeper_is_removed_once_its_node_has_left_the_lock(own_world):
    world, machines = own_world, await three_machines(own_world)
    await lock(world)
    await world.end(machines.node("n3"))
    await until_output(world, "removed ", "remove", "n3", "--yes")
    (leave,) = await until_advice(world, advice.LEAVE_LOCK, "remove", "n2", "--yes")
    await run_command(world, leave)
    await until_output(world, "removed ", "remove", "n2", "--yes")
