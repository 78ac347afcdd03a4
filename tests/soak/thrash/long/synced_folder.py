"""A folder with a git repository, which two machines sync, and into which the drive also writes."""

import asyncio
from functools import partial
from pathlib import Path
from random import Random

from dfs_core.sync.service.config import daemon_pid
from tests.soak.thrash.long.documents import digests_in, new_name, work_in
from tests.soak.thrash.long.ledger import REMOVED, Ledger, Record
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import say, until
from tests.soak.thrash.long.webdav import WebDav

_FOLDER = "shared"


class SyncedFolder:
    """A change counts as acknowledged once both machines have it."""

    def __init__(self, ledger: Ledger, machines: list[Machine], drive: WebDav, rng: Random) -> None:
        self._ledger = ledger
        self._machines = machines
        self._drive = drive
        self._rng = rng
        self._agreed: dict[str, str] = {}

    async def set_up(self) -> None:
        await self._machines[0].dfs("mkdir", _FOLDER)
        for machine in self._machines:
            (machine.directory / _FOLDER).mkdir()
            machine.start_sync_service()  # or `folder add` would start one that has no log
            state = Path(machine.environment["DFS_HOME"], "client", "synced")
            await until("the sync service runs", partial(asyncio.to_thread, daemon_pid, state))
            await machine.dfs("folder", "add", _FOLDER)

    async def round(self) -> None:
        machine = self._rng.choice(self._machines)
        directory = machine.directory / _FOLDER
        work_in(directory, self._rng)
        await self._commit(machine, directory / "project")
        expected = await asyncio.to_thread(digests_in, directory)
        name = new_name(self._rng)
        expected[name] = await self._drive.put(f"{_FOLDER}/{name}")
        await self._until_all_have(expected)

        changes = dict.fromkeys(self._agreed.keys() - expected.keys(), REMOVED)
        changes.update(expected.items() - self._agreed.items())
        self._ledger.add(*(Record(f"{_FOLDER}/{name}", digest) for name, digest in changes.items()))
        self._agreed = expected

    async def _commit(self, machine: Machine, repository: Path) -> None:
        if not repository.exists():
            await machine.run("git", "init", "--quiet", repository)
        (repository / "notes").write_text(new_name(self._rng))
        await machine.run("git", "-C", repository, "add", "notes")
        await machine.run("git", "-C", repository, "commit", "--message", "Edit the notes")

    async def _until_all_have(self, expected: dict[str, str]) -> None:
        for machine in self._machines:
            directory = machine.directory / _FOLDER
            try:
                await until(f"{machine.name} is in sync", partial(asyncio.to_thread, _has, directory, expected))
            except AssertionError:
                say(f"differences: {sorted(digests_in(directory).items() ^ expected.items())}")
                raise


def _has(directory: Path, expected: dict[str, str]) -> bool:
    try:
        return digests_in(directory) == expected
    except FileNotFoundError:  # the sync is at work
        return False
