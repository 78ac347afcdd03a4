"""Damage chunks on every disk of a node, and check that the node finds and replaces each of them."""

import asyncio
import json
from collections import defaultdict
from functools import partial
from pathlib import Path
from random import Random

from blake3 import blake3

from dfs_core.client import Client
from dfs_core.limits import INLINE_BYTES_MAX
from dfs_core.store.disks.disk_list import store_directories
from tests.soak.thrash.long.diary import DAMAGE, Trouble
from tests.soak.thrash.long.ledger import Ledger
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import repeated, say, until
from tests.support.chunks_on_disk import PackedChunk, chunks_on_disk

_DAMAGED_PER_PLACE = 3  # each disk has two places: its packs and its chunk files


async def scrub(machine: Machine) -> dict[str, int]:
    """Run a scrub pass, and return its result."""

    async def attempt() -> str:
        done = await machine.attempt("dfs-core", "scrub", "--now", "--json")
        return done.stdout or machine.output_of(done)  # a pass that finds damage exits with 1

    return json.loads(await repeated(attempt))


class Damage:
    def __init__(self, ledger: Ledger, full_node: Machine, rng: Random) -> None:
        """`full_node` is asked where chunks belong."""
        self._ledger = ledger
        self._full_node = full_node
        self._rng = rng
        self.addresses: set[str] = set()  # of all nodes, so that no chunk loses a second copy

    async def inflict_and_scrub(self, machine: Machine) -> None:
        damage = Trouble(DAMAGE, machine.name)
        machine.diary.begin(damage)
        victims = await self._inflict(machine)
        result = await scrub(machine)
        machine.diary.make_evident(damage)
        missed = victims - _quarantined(machine)
        assert not missed, f"not found: {missed}; {result}"
        say(f"{machine.name} has found all; its scrub found {result['last_damaged']} in {result['last_checked']:,}")
        await until(f"{victims} are replaced", lambda: asyncio.to_thread(_are_intact, machine, victims))
        assert not (result["last_skipped"] or result["missing"] or result["catalog"]), result

    async def _inflict(self, machine: Machine) -> set[str]:
        needed = await self._some_needed_chunks(machine)
        on_disk = await asyncio.to_thread(chunks_on_disk, machine.data_dir)
        places = defaultdict(list)
        for address in sorted((needed & on_disk.keys()) - self.addresses):
            places[_place_of(on_disk[address])].append(address)
        victims = {address for found in places.values() for address in self._rng.choices(found, k=_DAMAGED_PER_PLACE)}
        assert victims, "the node has nothing to damage"
        self.addresses |= victims
        for address in victims:
            _flip_a_bit(on_disk[address], self._rng)
        say(f"damaged {len(victims)} chunks in {len(places)} places on {machine.name}")
        return victims

    async def _some_needed_chunks(self, machine: Machine) -> set[str]:
        """Return chunks that belong on the node. It may delete any other copy without ever reading it."""
        files = [each for each in self._ledger.records if each.size > INLINE_BYTES_MAX]
        mostly_small = self._rng.choices(files, k=100)
        mostly_large = self._rng.choices(files, [each.size for each in files], k=15)
        node = (await machine.status()).node
        needed = set()
        for file in {*mostly_small, *mostly_large}:
            detail = await self._full_node.ask(partial(Client.stat, key=file.key, chunk_list=True))
            needed.update(chunk.address for chunk in detail.chunks if node in chunk.placed)
        return needed


def _place_of(chunk: Path | PackedChunk) -> Path:
    return chunk.pack.parent if isinstance(chunk, PackedChunk) else chunk.parents[1]


def _flip_a_bit(chunk: Path | PackedChunk, rng: Random) -> None:
    content = bytearray(chunk.read_bytes())
    content[rng.randrange(len(content))] ^= 1
    chunk.write_bytes(content)


def _quarantined(machine: Machine) -> set[str]:
    return {path.stem for disk in store_directories(machine.data_dir) for path in disk.glob("quarantine/*")}


def _are_intact(machine: Machine, addresses: set[str]) -> bool:
    on_disk = chunks_on_disk(machine.data_dir)
    return all(each in on_disk and blake3(on_disk[each].read_bytes()).hexdigest() == each for each in addresses)
