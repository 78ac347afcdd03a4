"""The space account: every byte of a data directory is in one category, and all commands show the same figures."""

import asyncio
import json
import os
import subprocess

import pytest

from dfs_core.client import Client, SpaceAccount
from dfs_core.client.api import administration
from dfs_core.limits import KIB, MIB, PACKED_BYTES_MAX
from dfs_core.model.ids import UPLOADS, Address
from dfs_core.server.maintenance import chunk_census, reclaimable, space_survey
from dfs_core.transport import progress
from dfs_core.util.format import format_size
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

OF_CHUNKS = ("current", "versions", "removed", "unfinished", "snapshots", "surplus", "orphans", "unlisted")


async def accounts(client: Client) -> dict[str, SpaceAccount]:
    return {each.node: each for each in (await client.space()).accounts}


def in_chunks(account: SpaceAccount) -> dict[str, int]:
    """The number of whole chunks in each category of chunks."""
    found = {name: size // CHUNK for name, size in account.used.items() if name in (*OF_CHUNKS, "held")}
    return {name: count for name, count in found.items() if count and name != "snapshots"}


def chunk_bytes(account: SpaceAccount) -> int:
    return sum(account.used.get(name, 0) for name in OF_CHUNKS)


async def store_every_kind(client: Client) -> None:
    shared, in_both = os.urandom(CHUNK), os.urandom(CHUNK)
    await client.store("film", os.urandom(2 * CHUNK) + shared + in_both)
    await client.store("film", os.urandom(5 * CHUNK) + shared)
    await client.move("film", "renamed")
    await client.store("gone", os.urandom(4 * CHUNK) + in_both)
    await client.remove("gone")
    await client.store("purged", os.urandom(7 * CHUNK))
    await client.remove("purged", purge=True)
    await client.store(f"{UPLOADS}id/1", os.urandom(CHUNK))


EVERY_KIND = {"current": 6, "versions": 3, "removed": 4, "unfinished": 1, "orphans": 7}


@pytest.mark.parametrize("chunks_in_memory", [1000, 3])
async def test_a_chunk_is_in_its_most_valuable_category(own_world, monkeypatch, chunks_in_memory):
    monkeypatch.setattr(reclaimable, "CHUNKS_MAX", chunks_in_memory)
    monkeypatch.setattr(chunk_census, "STEP_CHUNKS", chunks_in_memory)
    await store_every_kind(own_world.client)
    found = await own_world.client.space()
    assert in_chunks(*found.accounts) == EVERY_KIND
    freed = {each.kind: each.disk_bytes // CHUNK for each in found.kinds if each.count}
    assert freed == {"deleted": 7, "removed": 4, "versions": 2}, "neither kind alone frees the chunk that both use"


async def test_a_long_count_on_the_leader_shows_progress_instead_of_timing_out(own_world, monkeypatch):
    client, run = await own_world.client_of(await own_world.join("full")), chunk_census.ChunkCensus.run

    async def run_slowly(census, nodes, progress):
        for number in range(4):
            progress(f"step {number}")
            await asyncio.sleep(0.5)
        await run(census, nodes, progress)

    monkeypatch.setattr(chunk_census.ChunkCensus, "run", run_slowly)
    monkeypatch.setattr(progress, "INTERVAL_S", 0.1)
    monkeypatch.setattr(administration, "FREE_TIMEOUT_S", 1.0)
    monkeypatch.setattr(space_survey, "SURVEY_TIMEOUT_S", 1.0)
    shown = []
    assert len((await client.space(progress=shown.append)).accounts) == 2
    assert shown[:4] == [f"step {number}" for number in range(4)] and shown.count("step 0") == 1


async def test_free_spares_what_was_removed_or_replaced_while_its_question_was_open(own_world, monkeypatch):
    client = own_world.client
    for key in ("counted", "removed later", "replaced later"):
        await client.store(key, b"first")
    await client.remove("counted")
    await client.store("replaced later", b"second")
    measure = Client.space

    async def measure_and_change(asking, **options):
        found = await measure(asking, **options)
        await client.remove("removed later")
        await client.store("replaced later", b"third")
        return found

    monkeypatch.setattr(Client, "space", measure_and_change)
    assert (await own_world.run("free", "all", "--yes"))[0] == 0
    assert [entry.key for entry in (await client.page_deleted("")).entries] == ["removed later"]
    assert len([entry async for entry in client.history("replaced later")]) == 3


async def test_the_chunks_of_a_running_upload_are_not_orphans_on_any_node(own_world):
    other = await own_world.join("full")
    client, go_on = await own_world.client_of(other), asyncio.Event()
    await advance_until(client.status, lambda status: status.copies == 2)
    await advance_until(lambda: other.full.writer.chunk_bytes() == CHUNK)

    async def endless():
        yield os.urandom(9 * MIB)
        while not go_on.is_set():
            yield b"x"
            await asyncio.sleep(0.2)

    storing = asyncio.create_task(client.store_stream(endless(), "film"))
    await advance_until(lambda: all(len(store.chunks) > 4 for store in own_world.chunks.values()))
    assert [set(in_chunks(each)) for each in (await accounts(own_world.client)).values()] == [{"unfinished"}] * 2
    assert "S3 parts can be freed an hour after" in (await own_world.run("free", "unfinished"))[1]
    assert {each.kind: each.expiry for each in (await client.space()).kinds}["unfinished"].endswith("S3 parts 7 d")
    go_on.set()
    await storing


async def test_a_copy_is_surplus_only_while_the_intended_holder_has_its_own(own_world):
    client, other = own_world.client, await own_world.join("full")
    await client.change_setting("copies", 1)
    await client.set_worker("audit", "pause")
    await advance_until(client.status, lambda status: status.copies == 1)
    await client.store("film", os.urandom(CHUNK))
    holder, second = sorted(own_world.nodes.values(), key=lambda node: not own_world.chunks[node.node_id].chunks)
    ((address, data),) = own_world.chunks[holder.node_id].chunks.items()
    await second.chunk_service.store.put(address, data)
    assert in_chunks((await accounts(client))[str(second.node_id)]) == {"surplus": 1}
    await holder.chunk_service.store.delete(address)
    assert in_chunks((await accounts(await own_world.client_of(other)))[str(second.node_id)]) == {"current": 1}


async def test_an_unreachable_node_shows_what_is_known_and_marks_the_rest(own_world):
    own_world.resume("resync")
    leader, follower, vault = own_world.node, await own_world.join("full"), await own_world.join()
    client = await own_world.client_of(follower)
    await advance_until(client.status, lambda status: status.copies == 3)
    await client.store("film", os.urandom(2 * CHUNK))
    await advance_until(client.status, lambda status: all(peer.bytes > 2 * CHUNK for peer in status.peers))
    await own_world.end(vault)
    found = await accounts(client)
    seen = [found[str(node.node_id)] for node in (follower, leader, vault)]
    assert [(in_chunks(each), each.reachable, each.complete) for each in seen] == [
        ({"current": 2}, True, True),
        ({"current": 2}, True, True),
        ({"unlisted": 2}, False, False),
    ]
    _, shown = await own_world.run("free", node=follower)
    assert f"{seen[2].name}: not connected" in shown
    assert next(line for line in shown.splitlines() if line.startswith("other")).count("?") == 1


def du(directory) -> int:
    return int(subprocess.run(["du", "-sB1", directory], capture_output=True, check=True).stdout.split()[0])


async def test_the_account_adds_up_to_the_directory_and_all_commands_agree(tmp_path):
    """Runs a full node, a vault and a witness on real files, and waits for their reports."""
    async with World.running(tmp_path) as world:
        world.on_disk |= {"n1", "n2", "n3"}
        world.resume("resync")
        async with world.stopped():
            pass
        client, vault, witness = await world.client_of(world.node), await world.join(), await world.join("witness")
        await advance_until(client.status, lambda status: status.copies == 2)
        await store_every_kind(client)
        await client.store("packed", os.urandom(40 * CHUNK))  # so that too little is dead for compaction
        await client.store("inline", os.urandom(KIB))
        large = os.urandom(PACKED_BYTES_MAX + 1)  # it gets a file of its own
        await world.node.chunk_service.store.put(Address.of(large), large)
        (tmp_path / "n1" / "quarantine" / "damaged").write_bytes(os.urandom(MIB))
        await client.change_setting("grace_ms", 0)
        await client.set_worker("audit", "pause")
        await client.collect()

        async def differences() -> list[int]:
            found = await accounts(client)
            return [found[str(node)].used_bytes - du(tmp_path / name) for node, name in world.folders.items()]

        there = await world.client_of(vault)
        await advance(5)  # the deletions are done and reported, which saves many of the costly comparisons below
        assert (await there.status()).held.chunks >= 7
        await advance_until(differences, lambda found: found == [0, 0, 0])  # the log grows in between, now and then

        async def disagreements() -> list[tuple]:
            found, pairs = await accounts(client), []
            for node in (world.node, vault, witness):
                account, status = found[str(node.node_id)], await (await world.client_of(node)).status()
                peer = next(each for each in (await client.status()).peers if each.node == account.node)
                pairs += [(chunk_bytes(account), size) for size in (status.bytes, peer.bytes)]
                pairs += [(account.used.get("held", 0), status.held.bytes), (account.used.get("dead", 0), status.dead)]
                pairs += [(account.free, status.free), (account.free, peer.free), (account.reserve, status.reserve)]
            return [pair for pair in pairs if pair[0] != pair[1]]

        await advance_until(disagreements, lambda found: not found)
        found = await accounts(client)
        full, held, voting = (found[str(node.node_id)] for node in (world.node, vault, witness))
        assert full.used["dead"] > 7 * CHUNK and full.used["other"] > MIB
        assert in_chunks(held) == {"current": 46, "versions": 3, "removed": 4, "unfinished": 1, "held": 7}
        assert (voting.role, chunk_bytes(voting)) == ("witness", 0)
        _, shown = await world.run("free", "removed", given="no\n")
        row = next(line for line in shown.splitlines() if line.startswith("current files"))
        assert row.count(format_size(full.used["current"])) == 2
        assert f"about to free {format_size(full.used['removed'])} in" in shown, "the vault keeps its copies"
        printed = json.loads((await world.run("free", "--json"))[1])["accounts"]
        assert {each["node"]: each["used"].get("current") for each in printed}[full.node] == full.used["current"]


async def test_free_prints_its_json_object_even_if_there_is_nothing_to_free(own_world):
    code, printed = await own_world.run("free", "--yes", "--json")
    assert (code, json.loads(printed)["unerased"]) == (0, [])
