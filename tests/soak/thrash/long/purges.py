"""Somebody who stores files and purges them, and the search for their names on the full nodes."""

import asyncio
from random import Random

from tests.soak.thrash.long.cluster import Cluster
from tests.soak.thrash.long.documents import new_content, new_name
from tests.soak.thrash.long.ledger import REMOVED, Ledger, Record, digest_of
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.name_search import files_naming
from tests.soak.thrash.long.report import repeated

_NOT_FOUND = 3  # the exit code
_FOLDER = "letters"
# One of these is part of each name.
_PURGED = "to-be-purged"
_KEPT = "to-be-kept"


class Purges:
    def __init__(self, ledger: Ledger, cluster: Cluster, rng: Random) -> None:
        self._ledger = ledger
        self._cluster = cluster
        self._rng = rng

    async def round(self) -> None:
        """Store a file that stays. Beside it, purge a folder, and a file that was edited, renamed and removed."""
        machine = self._rng.choice(self._cluster.full)
        kept, folder, draft, renamed = (self._new_key(mark) for mark in (_KEPT, _PURGED, _PURGED, _PURGED))
        in_folder = [f"{folder}/{new_name(self._rng)}" for _ in range(2)]
        self._ledger.add(Record(kept, await self._put(machine, kept)))
        for key in (*in_folder, draft, draft):
            await self._put(machine, key)
        await repeated(lambda: _unless_gone(machine, "mv", draft, renamed))
        await repeated(lambda: _unless_gone(machine, "rm", renamed))
        await repeated(lambda: _unless_gone(machine, "rm", "--purge", renamed))
        await repeated(lambda: _unless_gone(machine, "rm", "--purge", "-r", folder))
        self._ledger.add(*(Record(key, REMOVED) for key in (*in_folder, draft, renamed)))

    def _new_key(self, mark: str) -> str:
        return f"{_FOLDER}/{self._rng.randbytes(4).hex()}-{mark}"

    async def _put(self, machine: Machine, key: str) -> str:
        """Store new content, and return its digest."""
        file = machine.directory / "letter"
        file.write_bytes(new_content(self._rng))
        await repeated(lambda: machine.dfs("put", file, "--key", key))
        return digest_of(file)

    async def check_absent(self, machines: list[Machine]) -> str:
        """Return a summary. Raises AssertionError if a node has a purged name, or the search misses the other names."""
        purged = {each.key for each in self._ledger.records if _PURGED in each.key}
        assert purged
        for machine in machines:
            kept = await asyncio.to_thread(files_naming, machine.data_dir, _KEPT, machine.disk_key())
            assert any(path.name.startswith("catalog.sqlite") for path in kept), f"{machine.name}: the search is blind"
        found = [
            str(path)
            for machine in machines
            for directory in (machine.data_dir, machine.disks)
            for path in await asyncio.to_thread(files_naming, directory, _PURGED, machine.disk_key())
        ]
        assert not found, found
        return f"none of {len(purged)} purged names is on {len(machines)} full nodes, and the kept ones are on each"


async def _unless_gone(machine: Machine, *arguments: str) -> None:
    """Run a command that may find its work done, because it is repeated."""
    done = await machine.attempt("dfs-core", *arguments)
    if done.returncode != _NOT_FOUND:
        machine.output_of(done)
