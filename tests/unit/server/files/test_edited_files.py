"""After random edits, every version and byte range comes back, whatever happens to the files and the cluster."""

import json
import re
from dataclasses import dataclass, field
from random import Random

import pytest

from dfs_core.client import Client, FileVersion, SmallFile
from dfs_core.limits import KIB, PAGE_BASES_MAX, PAGE_CHUNKS_MAX
from tests.support.contents import noise, text
from tests.support.virtual_time import advance_until, settle
from tests.world import CHUNK, World

COPIES = 2  # one on the vault and one on either full node, so that uploads and downloads also fetch their bases


def mixed(size, seed):
    pieces = [
        (text, noise, lambda size, _: bytes(size))[n % 3](50 * KIB, seed + n) for n in range(size // KIB // 50 + 1)
    ]
    return b"".join(pieces)[:size]


KINDS = {"text": text, "noise": noise, "mixed": mixed}


def edited(random, versions, make):
    """Return the newest of `versions` after one random edit. `make` creates new content."""
    content = versions[-1]
    at = random.choice([0, len(content) // CHUNK * CHUNK, *(random.randint(0, len(content)) for _ in range(3))])
    new = make(random.choice([1, 100, 5 * KIB, CHUNK, CHUNK + 7]), random.getrandbits(32))
    edits = [
        content[:at] + new + content[at:],
        content[:at] + content[at + len(new) :],
        content[:at] + new + content[at + len(new) :],
        content + new,
        content[: len(content) - random.randint(0, len(content) // 2)],
        random.choice(versions),
    ]
    return random.choice(edits)


async def blocks_of(content):
    for start in range(0, len(content), 50 * KIB):
        yield content[start : start + 50 * KIB]


@dataclass
class Files:
    """The files of a cluster as they should be: for each key, the content of each version."""

    random: Random
    clients: list[Client]
    versions: dict[str, dict[int, bytes]] = field(default_factory=dict)

    @property
    def client(self):
        return self.random.choice(self.clients)

    def current(self, key):
        return self.versions[key][max(self.versions[key])]

    def record(self, stored, content):
        self.versions.setdefault(stored.key, {})[stored.version] = content

    async def store(self, contents):
        """Store each content in a batch, as a stream of known size, or as a stream of unknown size."""
        batch = []
        for key, content in contents.items():
            if size := self.random.choice([0, len(content), -1]):
                self.record(await self.client.store_stream(blocks_of(content), key, size=size), content)
            else:
                batch.append(SmallFile(key, self.random.randbytes(16), 0, 0, content))
        for stored in await self.client.store_files(batch) if batch else ():
            self.record(stored, contents[stored.key])

    async def edit(self, rounds):
        for _ in range(rounds):
            await self.store(
                {
                    key: edited(self.random, list(versions.values()), KINDS[key.partition("/")[0]])
                    for key, versions in self.versions.items()
                }
            )

    async def check(self):
        """Read every version whole and in a range, and the current versions in one batch."""
        for key, versions in self.versions.items():
            for version, content in versions.items():
                assert await self.client.retrieve(key, version=version) == content, (key, version)
                start, end = sorted(self.random.randint(0, len(content)) for _ in range(2))
                found = await self.client.retrieve(key, version=version, start=start, end=end)
                assert found == content[start:end], (key, version, start, end)
        entries = [entry async for entry in self.client.keys("")]
        assert {entry.key for entry in entries} == set(self.versions)
        found = await self.client.retrieve_files(entries)
        assert [bytes(each.content) for each in found] == [self.current(entry.key) for entry in entries]

    async def chunks(self):
        """Return the chunks of all versions with their holders. Bases have the length 0."""
        details = [
            await self.client.stat(key, version, chunk_list=True)
            for key, versions in self.versions.items()
            for version in versions
        ]
        return [chunk for detail in details for chunk in detail.chunks]


async def move_copy_and_compose(files):
    for kind in KINDS:
        key, moved = f"{kind}/a", f"{kind}/moved"
        older = files.random.choice(list(files.versions[key]))
        files.record(await files.client.copy(key, f"{kind}/copy", older), files.versions[key][older])
        files.versions[moved] = files.versions.pop(key)
        files.record(await files.client.move(key, moved), files.current(moved))
    parts = [(key, max(versions)) for key, versions in files.versions.items() if key.endswith("/moved")]
    composed = await files.client.compose("mixed/composed", [FileVersion(*part) for part in parts])
    files.record(composed, b"".join(files.versions[key][version] for key, version in parts))


async def expire_and_collect(files, world):
    """Keep only the two newest versions of each file, and delete the chunks that they do not need."""
    copied = await advance_until(files.chunks, lambda chunks: all(len(chunk.holders) >= COPIES for chunk in chunks))
    before = {chunk.address for chunk in copied}
    for name, value in (("history_versions", 2), ("history_ms", 0), ("grace_ms", 0)):
        await world.client.change_setting(name, value)
    for key, versions in files.versions.items():

        async def kept(key=key):
            return [entry async for entry in world.client.history(key) if not entry.removed]

        entries = await advance_until(kept, lambda found: len([each for each in found if not each.renamed_from]) <= 2)
        files.versions[key] = {entry.version: versions[entry.version] for entry in entries}
    await world.client.change_setting("history_versions", 100)
    await world.client.collect()
    chunks = await files.chunks()
    garbage = before - {chunk.address for chunk in chunks}
    await advance_until(
        lambda: not any(str(address) in garbage for each in world.chunks.values() for address in each.chunks)
    )
    bases, others = ({chunk.address for chunk in chunks if bool(chunk.length) == is_own} for is_own in (False, True))
    assert garbage and bases - others, "no base has outlived its version"
    assert all(len(chunk.holders) >= COPIES for chunk in await files.chunks())


async def lose_and_repair(files, world, vault):
    """The full nodes lose every chunk, and `verify` replaces them from the vault."""
    # A full node has stood in for the vault in the uploads that began before the two were connected.
    await advance_until(files.chunks, lambda chunks: all(str(vault.node_id) in chunk.holders for chunk in chunks))
    for store in world.chunks.values():
        store.chunks.clear()
    for key, versions in files.versions.items():
        for version in versions:
            assert not (await files.client.verify(key, version)).lost
    await advance_until(files.chunks, lambda chunks: all(len(chunk.holders) >= COPIES for chunk in chunks))


async def restore_from_the_vault(files, world: World, vault):
    async def run(*arguments):
        code, output = await world.run("recovery", *map(str, arguments))
        assert code == 0, output
        return output

    sheet, address = world.place / "sheet.txt", vault.ready_line["listen"]
    await run("export", sheet)
    await run("snapshot")
    await advance_until(world.client.snapshots, lambda found: found.snapshots[-1].known == len(world.nodes))
    for node in [node for node in world.nodes.values() if node is not vault]:
        await world.stop(node)
    assert json.loads(await run("drill", sheet, "--from", address, "--all", "--json"))["ok"]
    from_disk = ("files", sheet, "--from", world.place / world.folders[vault.node_id])
    arrived = re.findall(r"^[\d-]+ [\d:]+", await run(*from_disk), re.MULTILINE)[-1]
    await run(*from_disk, "--at", arrived, "--to", world.place / "files")
    for key in files.versions:
        assert (world.place / "files" / key).read_bytes() == files.current(key), key
    await run("restore", sheet, "--from", address, "--data-dir", world.place / "restored", "--yes")
    client = await world.client_of(await world.start("restored"))
    await advance_until(client.peers, lambda peers: "up" in {peer.liveness for peer in peers})
    await advance_until(client.status, lambda status: status.leader)
    files.clients = [client]


@pytest.mark.model
@pytest.mark.parametrize("seed", [1])
async def test_every_version_and_range_comes_back(own_world, seed):
    """Runs two full nodes and a vault, and stores some fifty versions."""
    own_world.resume("collect", "expire", "resync", "rebalance")
    world, random = own_world, Random(seed)
    await world.client.change_setting("copies", COPIES)
    world.on_disk.add("n2")
    vault, second = await world.join("vault"), await world.join("full")
    files = Files(random, [world.client, await world.client_of(second)])
    await files.store({f"{kind}/a": make(random.randint(3 * CHUNK, 6 * CHUNK), seed) for kind, make in KINDS.items()})
    await files.edit(5)
    await move_copy_and_compose(files)
    await files.edit(1)
    await world.client.rotate_secret()
    await files.edit(3)
    await files.check()
    await expire_and_collect(files, world)
    await files.check()
    await lose_and_repair(files, world, vault)
    await files.edit(1)
    await restore_from_the_vault(files, world, vault)
    await files.check()


async def test_a_file_of_two_pages_comes_back_although_one_has_reached_its_limit_of_bases(own_world):
    """Stores 70 MiB twice. Each new chunk is made of two old chunks that lie 100 chunks apart."""
    client, count, apart, half = own_world.client, PAGE_CHUNKS_MAX + 6, 100, CHUNK // 2
    old = noise((count + apart) * CHUNK)
    starts = (start for at in range(0, count * CHUNK, CHUNK) for start in (at, at + apart * CHUNK + half))
    new = b"".join(old[start : start + half] for start in starts)
    await client.store("a", old)
    await client.store("a", new)
    await client.copy("a", "b")
    await client.remove("a", purge=True)
    await client.change_setting("grace_ms", 0)
    await client.collect()
    await settle()  # the chunks that the copy does not need are deleted
    lengths = [chunk.length for chunk in (await client.stat("b", chunk_list=True)).chunks]
    assert lengths == [CHUNK] * PAGE_CHUNKS_MAX + [0] * PAGE_BASES_MAX + [CHUNK] * 6 + [0] * 12
    assert await client.retrieve("b") == new
    boundary = PAGE_CHUNKS_MAX * CHUNK
    assert await client.retrieve("b", start=boundary - 9, end=boundary + 9) == new[boundary - 9 : boundary + 9]
