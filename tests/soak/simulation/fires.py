"""The end of a vault or recovery simulation: the full nodes burn at a bad moment, and often a second time.

Before a fire, a new vault is being filled, vaults are off or full, and clocks are set wrong by a year. Some survivors
are off during the recovery, and return later. The owner stores no missing file again, so each must stay named until it
is given up. `recovery_oracle.py` judges every step.

A run of many seeds counts how many had each of these situations.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random

from dfs_core.client import Client
from dfs_core.errors import DfsError, PeerUnreachable
from dfs_core.limits import CHUNK_BYTES_MIN
from tests.soak.simulation.cluster import CAPACITY_BYTES, NodeDied, SimClock, SimNode
from tests.soak.simulation.contents import edited, new_content
from tests.soak.simulation.procedures import Owner

YEAR_S = 365 * 86_400.0
KEYS = tuple(f"photos/{name}" for name in "abcd")
SIZES = (100, 5_000, 5_000, 2 * CHUNK_BYTES_MIN)
CONNECT_S = 8.0  # after this time, the owner lets a vault rejoin that has not connected

PARTLY_FILLED = "a partly filled vault"  # the restore had a catalog with complete and with incomplete files
LATE_SURVIVOR = "a survivor that was off"  # its return has added to the files that are owed
AHEAD, BEHIND = "a clock a year ahead", "a clock a year behind"  # when a snapshot was taken or arrived
SECOND_RESTORE = "a second restore"
SITUATIONS = (PARTLY_FILLED, LATE_SURVIVOR, AHEAD, BEHIND, SECOND_RESTORE)


class Fires:
    """The fires of one run. They have random numbers of their own, and so change nothing that happens before them."""

    def __init__(self, seed: int, earlier: Owner) -> None:
        self._random, self._cluster, self._oracle = Random(f"fires {seed}"), earlier.cluster, earlier.oracle
        self._owner = earlier.successor(self._random)
        self._files: dict[str, bytes] = {}
        self._vaults: list[SimNode] = []
        self._absent: list[SimNode] = []  # full nodes that have survived
        self._restores = 0
        self._situations: set[str] = set()

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    async def run(self) -> list[str]:
        """Return those of `SITUATIONS` that have occurred."""
        owner = self._owner
        await owner.until_all_follow()
        storing = {each.node for each in owner.leader.ready.full.catalog.layout().members if each.capacity}
        self._vaults = [node for node in self._cluster.nodes if node.is_vault and node.running]
        self._vaults = [node for node in self._vaults if node.node_id in storing]
        await self._work()
        if not self._vaults:
            await self._begin_first_fill()
        if len(self._vaults) == 1 and self._chance(0.6):
            await self._begin_first_fill()
        for is_last in self._random.choice(((True,), (False, True))):
            for _ in range(self._random.choice((1, 2, 3))):
                await self._cause_trouble()
                await self._work()
            if not await self._recover(await self._burn()):
                break
            if self._chance(0.2):
                await owner.lift()
            if is_last or self._chance(0.5):
                await self._bring_back_survivors()
        return sorted(self._situations)

    # -- before a fire

    async def _attempt(self, use: Callable[[Client], Awaitable]) -> bool:
        """Run a command once, and return whether it succeeded. Too many machines may be off or full."""
        with suppress(DfsError, NodeDied):
            await self._cluster.command(self._owner.leader, use)
            return True
        return False

    async def _work(self) -> None:
        for key in self._random.sample(KEYS, 2):
            await self._change(key)
        if await self._attempt(lambda client: client.take_snapshot()):
            involved = [self._owner.leader, *(vault for vault in self._vaults if vault.running)]
            self._situations |= {AHEAD if node.clock.skew_s > 0 else BEHIND for node in involved if node.clock.skew_s}
        await self._owner.pause(self._random.choice((0.0, 0.3, 2.0)))

    async def _change(self, key: str) -> None:
        before = self._files.pop(key, b"")
        if before and self._chance(0.2):
            purge = self._chance(0.5)
            self._owner.note(f"remove {key}")
            self._oracle.record(key, None)
            await self._attempt(lambda client: client.remove(key, purge=purge))
            return
        is_edit = len(before) > CHUNK_BYTES_MIN and self._chance(0.5)
        content = edited(self._random, before) if is_edit else new_content(self._random, self._random.choice(SIZES))
        self._files[key] = content
        self._owner.note(f"store {key}")
        self._oracle.record(key, content)
        await self._attempt(lambda client: client.store(key, content, mtime_ns=1))

    async def _begin_first_fill(self) -> None:
        """Let a vault join, and mostly end its fill early."""
        await self._owner.replace_machine("vault")
        vault = self._cluster.nodes[-1]
        self._vaults.append(vault)
        vault.store.slow_s = 0.2
        wanted = self._random.uniform(0.3, 1.0) * max(len(node.store.chunks) for node in self._cluster.full_nodes)
        for _ in range(200):
            if len(vault.store.chunks) < wanted:
                await self._owner.pause(0.05)
        vault.store.slow_s = 0.0
        if self._chance(0.7):
            await self._pause_repairs()
        if self._chance(0.3):
            await self._switch_off(vault)

    async def _cause_trouble(self) -> None:
        owner, vault = self._owner, self._random.choice(self._vaults)
        running = [each for each in self._vaults if each.running]
        if self._chance(0.6):
            node = self._random.choice((*running, *running, owner.serving[0]))
            self._set_wrong(node.clock, f"clock of {node.number}")
        trouble = self._random.choice(("off", "off", "off", "full", "full", "lags"))
        if not running or (not vault.running and self._chance(0.2)):
            await self._start(vault)
        elif trouble == "off" and len(running) > 1:
            await self._switch_off(self._random.choice(running))
        elif trouble != "lags":
            await self._starve(self._random.choice(running))
        elif len(owner.serving) > 2:
            self._absent.append(self._random.choice(owner.serving))
            await self._switch_off(self._absent[-1])
            await owner.regain_majority()

    def _set_wrong(self, clock: SimClock, name: str) -> None:
        clock.skew_s = self._random.choice([each for each in (-YEAR_S, 0.0, YEAR_S) if each != clock.skew_s])
        self._owner.note(f"{name}: {clock.skew_s / YEAR_S:+.0f} years")

    async def _starve(self, vault: SimNode) -> None:
        """Let a vault miss some files, which it will not get before the fire."""
        self._owner.note("starve", vault)
        await self._pause_repairs()
        vault.store.set_capacity(0)
        for key in self._random.sample(KEYS, 2):
            await self._change(key)
        vault.store.set_capacity(CAPACITY_BYTES)
        await self._owner.pause(2.0)

    async def _pause_repairs(self) -> None:
        for node in [node for node in self._cluster.nodes if node.instance]:
            for worker in ("resync", "rebalance"):
                await self._cluster.ask(node, node.ready.chunk_service.worker_pool.set(worker, "pause"))

    async def _switch_off(self, node: SimNode) -> None:
        self._owner.note("off", node)
        await self._cluster.kill(node, silently=False)

    async def _start(self, node: SimNode) -> None:
        self._owner.note("on", node)
        await self._cluster.start(node)

    # -- a fire, and the recovery

    async def _burn(self) -> list[SimNode]:
        """Destroy the running full nodes, and return the vaults that are on afterwards."""
        self._owner.note("fire", *self._owner.serving)
        for node in self._cluster.full_nodes:
            await self._cluster.kill(node, silently=False)
        chosen = self._random.sample(self._vaults, self._random.choice((1, 1, len(self._vaults))))
        outdated = [vault for vault in self._vaults if not vault.running]
        if outdated and self._chance(0.7):
            chosen = outdated
        if self._oracle.disks.files(self._owner.sheet, chosen) is None:
            chosen = self._vaults
        for vault in self._vaults:
            if vault.running != (vault in chosen):
                await (self._switch_off(vault) if vault.running else self._start(vault))
        return chosen

    async def _recover(self, vaults: list[SimNode]) -> bool:
        """Force the quorum on a full node that was off, or restore. Return False if no catalog has survived."""
        owner, cluster = self._owner, self._cluster
        if self._absent and self._chance(0.6):
            await self._start(self._absent.pop())
            owner.look_at_disks(is_new_emergency=True)
            await owner.regain_majority()
        elif self._oracle.disks.files(owner.sheet, vaults) is None:
            return False
        else:
            owner.look_at_disks(is_new_emergency=True)
            if self._chance(0.3):
                self._set_wrong(cluster.owners_clock, "clock of the new machine")
            try:
                node = await cluster.restore(owner.sheet, vaults)
            except PeerUnreachable:  # a vault that went off right after its join does not accept the sheet yet
                others = [vault for vault in self._vaults if not vault.running]
                if not others:
                    raise
                for vault in others:
                    await self._start(vault)
                return await self._recover(self._vaults)
            node.clock.skew_s = cluster.owners_clock.skew_s
            owner.note("restore", node)
            await cluster.start(node)
            unlisted = {str(vault.node_id) for vault in vaults if not node.ready.context.members.member(vault.node_id)}
            assert unlisted == set(cluster.restored.unlisted), "the restore does not say which vaults must rejoin"
            self._restores += 1
            self._situations |= {SECOND_RESTORE} if self._restores > 1 else set()
            self._situations |= {PARTLY_FILLED} if self._oracle.has_incomplete_files and self._oracle.owed() else set()
        await self._connect_and_check()
        return True

    async def _bring_back_survivors(self) -> None:
        late = [node for node in (*self._vaults, *self._absent) if not node.running]
        self._absent = []
        for node in self._random.sample(late, len(late)):
            before = self._oracle.owed()
            self._owner.look_at_disks(node)
            self._situations |= {LATE_SURVIVOR} if self._oracle.owed() != before else set()
            await self._start(node)
            await self._connect_and_check()

    async def _connect_and_check(self) -> None:
        owner = self._owner
        await owner.maybe_crash()
        await owner.regain_majority()
        vaults = [node for node in self._cluster.nodes if node.is_vault and node.running]
        unconnected = [vault for vault in vaults if not await self._connects(vault)]
        for vault in unconnected:
            await self._cluster.stop(vault)
        for vault in unconnected:
            await owner.rejoin(vault)
        await owner.follow_alarms()
        await owner.check_recovery()

    async def _connects(self, vault: SimNode) -> bool:
        """Return False if the restored snapshot does not list `vault`, or the vault belongs to another restore."""
        deadline = self._cluster.loop.time() + CONNECT_S
        while self._cluster.loop.time() < deadline:
            with suppress(NodeDied):
                if vault.node_id in self._owner.leader.ready.context.peers.alive():
                    return True
            await self._owner.pause()
        return False
