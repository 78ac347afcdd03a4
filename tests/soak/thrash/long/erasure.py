"""The erasure of purged files, during which every full node must keep accepting uploads."""

import asyncio
import json
import time
from random import Random

from blake3 import blake3

from tests.soak.thrash.long.documents import new_name
from tests.soak.thrash.long.ledger import Ledger, Record
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import repeated, say, until

_FOLDER = "scans"
_SIZES = (300, 30_000)  # stored in the catalog and in packs, both of which an erasure rewrites
_PAUSE_S = 0.3  # between two uploads through one node
# A node logs these when it begins to rewrite a database, and when its erasure is complete.
_BEGUN = "to erase purged files"
_ENDED = "erased the files that were purged"


class Erasure:
    """One erasure on the full nodes `machines`. It reads only what they log from now on."""

    def __init__(self, ledger: Ledger, machines: list[Machine], rng: Random) -> None:
        self._ledger = ledger
        self._machines = machines
        self._rng = rng
        self._log_offsets = {machine.name: machine.log.stat().st_size for machine in machines}
        self._is_over = False
        self._durations_s: list[float] = []
        self._uploads_beside_rewrites = 0

    async def run(self) -> str:
        """Return a summary. Raises an error if an upload fails, or none completes while a node rewrites its files."""
        began = time.monotonic()
        async with asyncio.TaskGroup() as group:
            for machine in self._machines:
                group.create_task(self._keep_uploading(machine))
            await until("all nodes have erased the purged files", self._free)
            self._is_over = True
        idle = [machine.name for machine in self._machines if _ENDED not in self._new_log(machine)]
        assert not idle, f"no erasure has run on {idle}"
        assert self._uploads_beside_rewrites, "no upload was completed while a node rewrote its files"
        return (
            f"erasing took {time.monotonic() - began:.0f} s, beside {len(self._durations_s):,} uploads of at most"
            f" {max(self._durations_s):.1f} s; {self._uploads_beside_rewrites:,} ended while a node rewrote its files"
        )

    async def _free(self) -> bool:
        """Run `free`, and return whether all nodes have erased the purged files."""
        report = await repeated(lambda: self._machines[0].dfs("free", "--yes", "--json"))
        unerased = json.loads(report)["unerased"]
        for note in unerased:
            say(note)
        return not unerased

    async def _keep_uploading(self, machine: Machine) -> None:
        """Store small files. No node is down, so a failed upload is not repeated."""
        async with machine.connect() as client:
            while not self._is_over:
                key = f"{_FOLDER}/{new_name(self._rng)}"
                content = self._rng.randbytes(self._rng.choice(_SIZES))
                began = time.monotonic()
                stored = await client.store(key, content)
                self._durations_s.append(time.monotonic() - began)
                self._ledger.add(Record(key, blake3(content).hexdigest(), len(content), stored.version))
                if any(map(self._is_rewriting, self._machines)):  # `free` spends most of its time before that
                    self._uploads_beside_rewrites += 1
                await asyncio.sleep(_PAUSE_S)

    def _is_rewriting(self, machine: Machine) -> bool:
        log = self._new_log(machine)
        return log.rfind(_BEGUN) > log.rfind(_ENDED)

    def _new_log(self, machine: Machine) -> str:
        return machine.log_from(self._log_offsets[machine.name])
