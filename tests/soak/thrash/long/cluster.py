"""Full nodes and a vault with default settings, and three spare machines for the restore."""

import asyncio
import json
from pathlib import Path

from tests.released.program import LAST_RELEASE, program
from tests.soak.thrash.long.diary import Diary
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import PATIENCE_S, say, until
from tests.soak.thrash.long.webhook import Webhook
from tests.support.cli import draw_base_port

FULL_NODES = range(6, 15)  # enough for two with several disks, and few enough for one block of ports


class Cluster:
    """The machines in the directory `root`, which may be left from an earlier run."""

    def __init__(self, root: Path, nodes: int) -> None:
        port = _base_port(root)
        self.diary = Diary(root / "diary.json")
        self.webhook = Webhook(root / "alerts.jsonl")
        self.full = [Machine(root, f"n{number}", port + number, self.diary) for number in range(1, nodes + 1)]
        self.vault = Machine(root, "vault", port, self.diary)
        self.spare = [Machine(root, f"new{number}", port + nodes + number, self.diary) for number in (1, 2, 3)]
        self.members = [*self.full, self.vault]
        self.machines = [*self.members, *self.spare]

        self.desk = self.full[0]  # has the dashboard
        self.gateway = self.full[1]
        self.syncing = self.full[2:4]
        self.backing_up = self.full[4]
        self.unreliable = self.full[-2:]
        self.with_disks = [*self.full[2::3], self.vault]

        self.s3_address = f"127.0.0.1:{self.spare[-1].port + 1}"
        self.drive_address = f"127.0.0.1:{self.spare[-1].port + 2}"
        for machine in (self.gateway, self.spare[0]):
            machine.environment |= {"DFS_S3": self.s3_address, "DFS_DRIVE": self.drive_address}
            machine.environment["DFS_DRIVE_URL"] = f"http://{self.drive_address}"
        self.sheet = root / "sheet.txt"
        self._access_key = root / "access-key.json"

    async def create(self) -> None:
        """Set the cluster up with the last release."""
        for machine in self.members:
            machine.install(program(LAST_RELEASE))
        await self.desk.dfs("init", "--zone", self.desk.name)
        await self.desk.start()
        for machine in self.full[1:]:
            await join(machine, self.desk)
        await join(self.vault, self.desk, role="vault")
        for machine in self.with_disks:
            await add_disk(machine, "a")
            await add_disk(machine, "b")
        await self.desk.dfs("recovery", "export", self.sheet)
        await self.desk.dfs("recovery", "confirm")
        all_rights = ("--all-buckets", "--admin")
        self._access_key.write_text(await self.desk.dfs("access", "create", "programs", *all_rights, "--json"))
        await self.add_webhook(self.desk)
        await until_healthy(self.desk)

    async def add_webhook(self, machine: Machine) -> None:
        await machine.type(f"dfs-core alerts add webhook {self.webhook.url}")

    async def start_existing(self) -> None:
        await asyncio.gather(*(machine.start() for machine in self.machines if machine.data_dir.exists()))

    def access_key(self) -> dict[str, str]:
        return json.loads(self._access_key.read_text())

    async def leader(self) -> Machine:
        async def names() -> list[str]:
            return [peer.name for peer in (await self.desk.status()).peers if peer.leader]

        (name,) = await until("there is a leader", names)
        return next(machine for machine in self.full if machine.name == name)


def _base_port(root: Path) -> int:
    file = root / "base-port"
    if not file.exists():
        file.write_text(str(draw_base_port()))
    return int(file.read_text())


async def join(machine: Machine, inviter: Machine, role: str = "full") -> None:
    """Let `machine` join in a zone of its own, which a separate computer would get by default."""
    invitation = json.loads(await inviter.dfs("invite", "--role", role, "--json"))
    await machine.dfs("join", invitation["line"], "--zone", machine.name)
    await machine.start()


async def add_disk(machine: Machine, name: str) -> None:
    (machine.disks / name).mkdir(parents=True)
    await machine.dfs("disk", "add", machine.disks / name)


async def until_healthy(machine: Machine, within_s: float = PATIENCE_S) -> None:
    async def is_healthy() -> bool:
        return (await machine.status()).health == "HEALTHY"

    try:
        await until("the cluster is HEALTHY", is_healthy, within_s)
    except AssertionError:
        say((await machine.attempt("dfs-core", "health")).stdout)
        raise
