"""The working life of the cluster: all workloads run at once, while things happen to the machines.

The first half has the fill, the upgrade, the new features, a power cut and a lost disk, and lasts longer if they need
it. In the second half most processes keep running, so that a leak can show. Pauses are in minutes of a run of one hour,
and shrink with a shorter one.
"""

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from random import Random

from tests.soak.thrash.long import events, switches
from tests.soak.thrash.long.backups import REAL_FILES, Backups
from tests.soak.thrash.long.cluster import Cluster, until_healthy
from tests.soak.thrash.long.damage import Damage, scrub
from tests.soak.thrash.long.dashboard import Dashboard
from tests.soak.thrash.long.diary import WRITING, Trouble
from tests.soak.thrash.long.erasure import Erasure
from tests.soak.thrash.long.ledger import Ledger
from tests.soak.thrash.long.links import Links
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.purges import Purges
from tests.soak.thrash.long.report import PATIENCE_S, Failures, repeated, say
from tests.soak.thrash.long.resources import Resources
from tests.soak.thrash.long.restic import Restic
from tests.soak.thrash.long.synced_folder import SyncedFolder
from tests.soak.thrash.long.webdav import WebDav


@dataclass(frozen=True)
class Plan:
    seconds: float
    size_bytes: float
    sources: list[Path]
    nodes: int


class Life:
    def __init__(self, plan: Plan, cluster: Cluster, ledger: Ledger, failures: Failures) -> None:
        self._plan = plan
        self._minute_s = plan.seconds / 60
        self._cluster = cluster
        self._ledger = ledger
        self._recorded = failures.recorded
        self._rng = Random(1)
        self._halves_over = asyncio.Event()
        self._over = asyncio.Event()
        self._damage = Damage(ledger, cluster.desk, self._rng)
        self._dashboard = Dashboard(cluster.desk)
        self._drive = WebDav(ledger, cluster, self._rng)
        self.links = Links(ledger, cluster, self._drive, self._rng)
        self.backups = Backups(ledger, cluster.backing_up, self._rng)
        self.purges = Purges(ledger, cluster, self._rng)
        self.restic = Restic(cluster, self._rng)

    async def run(self) -> None:
        folder = SyncedFolder(self._ledger, self._cluster.syncing, self._drive, self._rng)
        for workload in (self._drive, folder, self.restic, self.links):
            await workload.set_up()
        with contextlib.closing(self._dashboard), self._cluster.diary.during(Trouble(WRITING)):
            await asyncio.gather(
                self._repeat("WebDAV", self._drive.round, pause=1),
                self._repeat("the synced folder", folder.round, pause=1.5),
                self._repeat("backups", self.backups.round, pause=2),
                self._repeat("restic", self.restic.round, pause=4),
                self._purge_and_erase(),
                self._repeat("the dashboard", lambda: self._dashboard.round(self._minute_s / 2), pause=0.01),
                self._both_halves(),
            )

    async def _repeat(
        self, name: str, round_: Callable[[], Awaitable[None]], pause: float, over: asyncio.Event | None = None
    ) -> None:
        over = over or self._over
        rounds = 0
        while not over.is_set():
            with self._recorded(name):
                await round_()
                rounds += 1
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(over.wait(), pause * self._minute_s)
        say(f"{name}: {rounds} rounds")

    async def _pause(self, minutes: float) -> None:
        await asyncio.sleep(minutes * self._minute_s)

    async def _both_halves(self) -> None:
        say("the first half begins")
        await asyncio.gather(self._fill(), self._modernise(), self._pause(30))
        say("the second half begins")
        await asyncio.gather(self._wear_out(), self._watch_resources())
        self._halves_over.set()

    async def _purge_and_erase(self) -> None:
        """Purge files throughout both halves. Then erase them, while all other workloads continue."""
        await self._repeat("purges", self.purges.round, pause=2, over=self._halves_over)
        with self._recorded("erasing the purged files"):
            erasure = Erasure(self._ledger, self._cluster.full, self._rng)
            say(f"right: {await erasure.run()}")
        self._over.set()

    # -- the first half

    async def _fill(self) -> None:
        stored = 0
        for source, machine in zip(self._plan.sources, itertools.cycle(reversed(self._cluster.full))):
            with self._recorded(f"storing {source}"):
                await self.backups.store_real_files(machine, source)
            stored = self._ledger.distinct_bytes(REAL_FILES)
            say(f"{source} is stored through {machine.name}; the distinct real files have {stored:,} bytes")
            if stored >= self._plan.size_bytes:
                break
        with self._recorded("the size"):
            assert stored >= self._plan.size_bytes, "the sources are too small"

    async def _modernise(self) -> None:
        await self._upgrade_between_crashes()
        await self._use_links()  # these must outlast the new secret
        await self._turn_everything_on()
        await self._use_links()
        await self._reboot_one_and_all()
        await asyncio.gather(self._lose_a_disk(), self._pause(5))  # new processes fill their caches meanwhile

    async def _upgrade_between_crashes(self) -> None:
        cluster = self._cluster
        await self._pause(2)
        with self._recorded("scrub before the upgrade"):
            await scrub(cluster.with_disks[0])
        await self._crash(cluster.unreliable[0])
        await self._pause(4)
        for machine in cluster.members:
            with self._recorded(f"health before the upgrade of {machine.name}"):
                await until_healthy(cluster.desk, 2 * PATIENCE_S)  # during the fill, the leader's count can lag
            with self._recorded(f"the upgrade of {machine.name}"):
                await events.upgrade(machine)
        with self._recorded("finding the leader"):
            await self._crash(await cluster.leader())
        for machine in (cluster.gateway, cluster.syncing[0], cluster.vault):
            await self._crash(machine)

    async def _use_links(self) -> None:
        with self._recorded("links"):
            await self.links.share_and_end()

    async def _turn_everything_on(self) -> None:
        cluster = self._cluster
        with self._recorded("health after the upgrade"):
            await until_healthy(cluster.desk, 2 * PATIENCE_S)
        with self._recorded("freeing space"):
            await repeated(lambda: cluster.desk.type("dfs-core free"))
        with self._recorded("the new secret"):
            await switches.rotate(cluster)
        with self._recorded("the cluster lock"):
            await switches.lock_cluster(cluster)

    async def _reboot_one_and_all(self) -> None:
        cluster = self._cluster
        with self._recorded("finding the leader"):
            await self._reboot(await cluster.leader())
        with self._recorded("the status before the power cut"):
            await switches.until_safe_from_power_cuts(cluster.desk)
        await asyncio.gather(*map(self._reboot, cluster.members))
        with self._recorded("health after the power cut"):
            await until_healthy(cluster.desk, 2 * PATIENCE_S)

    async def _lose_a_disk(self) -> None:
        with self._recorded("the loss of a disk"):
            await events.lose_a_disk(self._cluster.with_disks[1], self._cluster.webhook)

    async def _reboot(self, machine: Machine) -> None:
        with self._recorded(f"the reboot of {machine.name}"):
            await events.reboot(machine, down_s=self._minute_s / 2)

    async def _crash(self, machine: Machine) -> None:
        with self._recorded(f"the crash of {machine.name}"):
            await events.crash(machine, down_s=self._minute_s / 2)

    # -- the second half

    async def _wear_out(self) -> None:
        cluster = self._cluster
        with self._recorded("health before the damage"):
            await until_healthy(cluster.desk)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._damage_and_crash(cluster.unreliable))
            for machine in reversed(cluster.members):  # the vault's scrub takes longest
                if machine not in cluster.unreliable:
                    group.create_task(self._damage_chunks(machine))
                    await self._pause(1.5)
        say(f"{len(self._damage.addresses)} chunks were damaged")

    async def _damage_and_crash(self, machines: list[Machine]) -> None:
        for machine in machines:
            await self._damage_chunks(machine)
        for event, machine in itertools.product((self._crash, self._reboot), machines):
            await self._pause(2)
            await event(machine)

    async def _damage_chunks(self, machine: Machine) -> None:
        with self._recorded(f"damage on {machine.name}"):
            await self._damage.inflict_and_scrub(machine)

    async def _watch_resources(self) -> None:
        resources = Resources()
        with self._recorded("memory and open files"):
            for _ in range(60):
                await asyncio.gather(asyncio.to_thread(resources.sample, self._pids()), self._pause(0.5))
            resources.check()

    def _pids(self) -> dict[str, int]:
        pids = {"the dashboard": self._dashboard.terminal.child.pid}
        for machine in self._cluster.members:
            if machine.process:
                pids[machine.name] = machine.process.pid
            if machine.sync_service:
                pids[f"the sync service of {machine.name}"] = machine.sync_service.pid
        return pids
