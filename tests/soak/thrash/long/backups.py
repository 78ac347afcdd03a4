"""Backups with `store -r`: one of the real files that fill the cluster, and many of a directory that changes."""

import asyncio
import json
from pathlib import Path
from random import Random

from tests.soak.thrash.long.documents import work_in
from tests.soak.thrash.long.ledger import Ledger, Record, digest_of
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import repeated

REAL_FILES = "system"  # their folder in the cluster


class Backups:
    def __init__(self, ledger: Ledger, machine: Machine, rng: Random) -> None:
        self._ledger = ledger
        self._machine = machine
        self._rng = rng
        self._directory = machine.directory / "papers"

    async def round(self) -> None:
        work_in(self._directory, self._rng)
        await self.store_papers(self._machine)

    async def store_papers(self, machine: Machine) -> None:
        await repeated(lambda: self._store(machine, self._directory, "backup"))

    async def store_real_files(self, machine: Machine, source: Path) -> None:
        prefix = Path(REAL_FILES, *source.parent.parts[1:])
        await repeated(lambda: self._store(machine, source, str(prefix)))

    async def _store(self, machine: Machine, directory: Path, prefix: str) -> None:
        """Each file that the command prints is acknowledged, even if the command fails later."""
        done = await machine.attempt("dfs-core", "store", "-r", directory, "--prefix", prefix, "--links=keep", "--json")
        self._ledger.add(*await asyncio.to_thread(_regular_files_in, done.stdout))
        machine.output_of(done)


def _regular_files_in(output: str) -> list[Record]:
    records = []
    for stored in map(json.loads, output.splitlines()):
        path = Path(stored["path"])
        if path.is_file() and not path.is_symlink():
            records.append(Record(stored["key"], digest_of(path), path.stat().st_size, stored["version"]))
    return records
