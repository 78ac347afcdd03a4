"""The recovery simulation: a random cluster has one or two emergencies, and its owner recovers from each.

This module causes the emergencies. `procedures.py` has the owner's steps and the checks. The grace period is seconds
instead of a day, so that garbage collection deletes whatever it would ever delete before a run ends.

The hardest cases need a node without a vote that knows more than the remaining voters. Chance rarely produces them, so
every tenth seed does (`VoterEmergencies`). Odd seeds end with `fires.py`.

A cluster has one to six nodes with one to three copies. Nodes crash and commands are interrupted while the owner
recovers. At the end, the cluster must store and collect garbage. A failure lists the steps taken.
"""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import patch

from dfs_core.client.transfers import upload
from dfs_core.limits import LOG_KEPT_BYTES
from dfs_core.model.ids import VersionId
from tests.soak.simulation.cluster import SimNode, has_groups, run_seed
from tests.soak.simulation.fires import Fires
from tests.soak.simulation.procedures import SIZES, Owner
from tests.soak.simulation.recovery_cluster import RecoveryCluster
from tests.soak.simulation.recovery_oracle import DiskReader, RecoveryOracle

SETTINGS = {"grace_ms": 2_000}


def random_cluster(seed: int, folder: Path, random: Random) -> RecoveryCluster:
    """Return a cluster of one to six nodes with one to three copies."""
    size = random.choice((1, 2, 2, 2, 3, 3, 3, 3, 4, 4, 4, 5, 6))
    vaults = int(size > 1 and random.random() < 0.35)
    intermittent = int(size - vaults > 1 and random.random() < 0.3)
    witness = size - vaults - intermittent == 3 and random.random() < 0.3
    return RecoveryCluster(
        seed,
        folder,
        nodes=size - vaults - intermittent - witness,
        vaults=vaults,
        witness=witness,
        intermittent=intermittent,
        copies=random.randint(1, 3),
        settings=SETTINGS,
        log_kept_bytes=random.choice((LOG_KEPT_BYTES, 500)),
        placement_groups=has_groups(seed),
    )


class Emergencies:
    """The emergencies of one run. Each method causes one, and lets the owner recover from it."""

    def __init__(self, owner: Owner, random: Random) -> None:
        self._owner, self._cluster, self._random = owner, owner.cluster, random

    @property
    def _running(self) -> list[SimNode]:
        return [node for node in self._cluster.nodes if node.running]

    def _some(self, nodes: Sequence[SimNode], at_least: int = 1) -> list[SimNode]:
        return self._random.sample(nodes, self._random.randint(min(at_least, len(nodes)), len(nodes)))

    def _exposed(self, nodes: Sequence[SimNode]) -> Sequence[SimNode]:
        return nodes

    def _victims(self, nodes: Sequence[SimNode]) -> list[SimNode]:
        return self._some(nodes)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    async def strike(self) -> None:
        """Cause a random emergency that is possible in this cluster, and recover from it."""
        possible = [self.roll_back] * 5 + [self.change_addresses]
        if len(self._running) > 1:
            possible += [self.lose_machines] * 8 + [self.remove_by_mistake, self.retire_machine] * 2
        if len(self._owner.serving) > 1:
            possible += [self.start_clone] * 2
        if self._storing_vaults():
            possible += [self.lose_all_full_nodes] * 6 + [self.purge_by_mistake] * 2
        await self._random.choice(possible)()
        await self._owner.finish()

    async def _kill(self, what: str, nodes: Sequence[SimNode]) -> None:
        if nodes:
            self._owner.note(what, *nodes)
        for node in nodes:
            await self._cluster.kill(node, silently=self._chance(0.2))

    async def _store_without(self, node: SimNode) -> list[SimNode]:
        """Store a file, if possible while `node` is off. Return the nodes that were switched off for that."""
        layout, voters = self._owner.leader.ready.full.catalog.layout(), self._owner.leader.ready.voters
        can_store = len(layout.storing()) > 2 and (len(voters) > 2 or node.node_id not in voters)
        off = [node] if can_store and self._chance(0.6) else []
        await self._kill("lags", off)
        await self._owner.store_new()
        await self._owner.pause(self._random.choice((0.0, 0.3, 1.5)))
        return off

    async def lose_machines(self) -> None:
        """Machines die. Some of the others are offline, and some of the dead ones or their disks turn up again."""
        owner = self._owner
        survivor = self._random.choice(self._exposed(owner.serving))
        others = [node for node in self._running if node is not survivor]
        lagging = await self._store_without(survivor)
        dead = self._victims(others)
        offline = [node for node in others if node not in dead and self._chance(0.3)]
        await self._kill("die", dead)
        await self._kill("offline", offline)
        for node in lagging:
            await self._cluster.start(node)
            await owner.pause(1.0)
        fates = {node: self._random.choice(("gone", "disk", "returns")) for node in dead}
        kept = [*offline, *(node for node in dead if fates[node] != "gone")]
        await owner.assess_damage(kept)
        forced = await owner.regain_majority()
        if forced is not None and len(owner.serving) > 1 and self._chance(0.3):
            await self._lose_forced_node(forced, kept)
            fates[forced] = "disk"
        await owner.maybe_crash()
        await owner.until_all_follow()
        await owner.check()
        for node in [*offline, *(node for node in fates if fates[node] == "returns")]:
            await self._bring_back(node)
        await owner.follow_alarms()
        await self._replace([node for node in fates if fates[node] != "returns"], fates)

    async def _lose_forced_node(self, forced: SimNode, kept: Sequence[SimNode]) -> None:
        """The node on which the quorum was forced dies too, often just as a survivor begins to rejoin."""
        owner = self._owner
        for _ in range(self._random.choice((20, 400, 400))):
            if any(node.running and node.instance is None for node in self._cluster.full_nodes):
                break
            await owner.pause(0.005)
        await self._kill("forced node dies", [forced])
        await owner.pause(1.5)
        await owner.until(lambda: all(node.instance for node in self._running), "every survivor has a catalog")
        await owner.pause(1.0)
        await owner.assess_damage([*kept, forced])
        await owner.regain_majority()

    async def _bring_back(self, node: SimNode) -> None:
        self._owner.note("returns", node)
        self._owner.look_at_disks(node)
        await self._cluster.start(node)
        self._owner.expect_listed_files()
        await self._owner.maybe_crash()
        await self._owner.follow_alarms()

    async def _replace(self, dead: Sequence[SimNode], fates: dict[SimNode, str]) -> None:
        """Replace one of the dead machines, remove all of them, and import the disks that are left."""
        owner = self._owner
        if dead:
            await owner.replace_machine(dead[0].role)
        for node in dead:
            await owner.remove(node.node_id)
        for node in dead:
            if fates[node] == "disk":
                await owner.import_chunks(node)

    async def roll_back(self) -> None:
        """Data directories are restored from backups, or just moved to other disks. Another machine may die."""
        owner, cluster = self._owner, self._cluster
        nodes = self._victims(self._running)
        is_move = self._chance(0.25)
        if is_move:
            await self._kill("move", nodes)
        backups = [cluster.back_up(node) for node in nodes]
        if not is_move:
            for _ in range(self._random.choice((1, 3))):
                await owner.store_new()
            await owner.pause(1.2)
            await self._kill("roll back", nodes)
        voters = {voter for node in owner.serving for voter in node.ready.voters}
        others = [node for node in self._running if node.node_id in voters]
        is_last = len(owner.serving) == 1 and all(node.is_vault for node in nodes)
        dead = self._random.sample(others, 1) if others and not is_last and self._chance(0.3) else []
        offline = [node for node in owner.serving if node.node_id not in voters and self._chance(0.5)]
        await self._kill("die", dead)
        await self._kill("offline", offline)
        for node, put_back in zip(nodes, backups, strict=True):
            put_back()
            await cluster.start(node)
        await owner.assess_damage([*dead, *offline])
        await owner.maybe_crash()
        await owner.regain_majority()
        await owner.follow_alarms()
        await owner.check()
        if offline:  # the log grows and may be compacted in the meantime
            for _ in range(6):
                await owner.store_new(SIZES[0])
            await owner.pause(1.5)
        for node in offline:
            await self._bring_back(node)
        await self._replace(dead, dict.fromkeys(dead, "disk"))

    async def change_addresses(self) -> None:
        """All machines are switched off, and start with new addresses and one `bootstrap` line."""
        nodes = self._running
        await self._kill("new addresses", nodes)
        self._cluster.renumber(nodes, self._random.choice(nodes))
        for node in self._random.sample(nodes, len(nodes)):
            await self._cluster.start(node)
        await self._owner.maybe_crash()

    async def retire_machine(self) -> None:
        """A machine is replaced: it is drained first, or it is stolen and the secrets are rotated afterwards."""
        owner = self._owner
        node = self._random.choice([node for node in self._running if node is not owner.leader])
        await owner.replace_machine(node.role)
        await owner.until_all_follow()
        layout = owner.leader.ready.full.catalog.layout()
        can_drain = sum(each.role == node.role for each in layout.storing()) > layout.copies
        if can_drain and self._chance(0.7):
            await owner.drain(node)
            await owner.remove(node.node_id)
            await self._kill("retired", [node])
        else:
            await owner.remove_running(node)
            await self._kill("stolen", [node])
            await owner.assess_damage()
            await owner.rotate()
        self._cluster.nodes.remove(node)
        if node in self._cluster.rejected:
            self._cluster.rejected.remove(node)

    async def purge_by_mistake(self) -> None:
        """A file is purged and collected, and comes back from the deletion hold of the vaults."""
        key = await self._owner.store_new(SIZES[-1])
        vaults = await self._snapshot_on_vaults()
        await self._owner.purge(key)
        await self._owner.fetch_from_vaults(key, vaults)

    async def start_clone(self) -> None:
        """A copy of a running node's data directory is started by mistake, and then becomes a node of its own."""
        owner, cluster = self._owner, self._cluster
        original = self._random.choice(self._running)
        clone = cluster.copy_machine(original)
        owner.note("clone", original, clone)
        for _ in range(self._random.randint(0, 2)):
            await cluster.start(clone)
            await owner.pause(0.5)
            await cluster.stop(clone)
        await cluster.start(clone)
        await owner.until(lambda: cluster.rejected, "the clone is rejected")
        await owner.pause(0.0)
        assert cluster.rejected == [clone], "the original was rejected"
        await owner.rejoin(clone, is_clone=True)

    async def remove_by_mistake(self) -> None:
        """A running node is removed with --force, although it may have the last copies of files."""
        owner, leader = self._owner, self._owner.leader
        node = self._random.choice([node for node in self._running if node is not leader])
        await owner.remove_running(node)
        await owner.until(lambda: not node.running, "the removed node exits")
        await owner.assess_damage([node])

    def _storing_vaults(self) -> list[SimNode]:
        storing = {each.node for each in self._owner.leader.ready.full.catalog.layout().storing()}
        return [node for node in self._running if node.is_vault and node.node_id in storing]

    async def _snapshot_on_vaults(self) -> list[SimNode]:
        """Wait until the vaults could restore all files, and return the vaults."""
        owner, cluster, vaults = self._owner, self._cluster, self._storing_vaults()

        async def snapshot() -> bool:
            await cluster.command(owner.leader, lambda client: client.take_snapshot())
            await owner.pause(1.5)
            return all(vault.ready.pointers.newest >= owner.leader.ready.pointers.newest for vault in vaults)

        await owner.until(lambda: owner.leader.ready.full.catalog.layout().vault_copies, "copies belong on vaults")
        await owner.retry(snapshot, "the vaults have a snapshot")
        await owner.until(lambda: owner.is_on(vaults), "the vaults have all files")
        return vaults

    async def lose_all_full_nodes(self) -> None:
        """The cluster is restored from its vaults. Full nodes that were only unreachable return afterwards."""
        owner, cluster, vaults = self._owner, self._cluster, await self._snapshot_on_vaults()
        in_snapshot = set(owner.readable)
        await owner.store_new()
        full = owner.serving
        await self._kill("all full nodes fail", full)
        await owner.assess_damage()
        node = await cluster.restore(owner.sheet, vaults)
        owner.note("restore", node)
        await cluster.start(node)
        owner.readable = in_snapshot
        await owner.maybe_crash()
        await owner.until_all_follow()
        await owner.check()
        for each in self._some(full, 0)[:2]:
            await self._bring_back(each)


class VoterEmergencies(Emergencies):
    """One emergency that strikes the voters only, in a cluster that also has a node without a vote."""

    @staticmethod
    def cluster(seed: int, folder: Path, random: Random) -> RecoveryCluster:
        nodes = random.choice((1, 1, 3, 3))
        options = {"intermittent": 1, "vaults": int(nodes == 1 and random.random() < 0.5), "log_kept_bytes": 500}
        return RecoveryCluster(
            seed,
            folder,
            nodes=nodes,
            copies=random.randint(1, 3),
            settings=SETTINGS,
            placement_groups=has_groups(seed),
            **options,
        )

    def _exposed(self, nodes: Sequence[SimNode]) -> list[SimNode]:
        voters = self._owner.serving[0].ready.voters
        return [node for node in nodes if node.node_id in voters]

    def _victims(self, nodes: Sequence[SimNode]) -> list[SimNode]:
        return self._exposed(nodes)

    async def strike(self) -> None:
        has_several = len(self._exposed(self._running)) > 1
        await (self.lose_machines() if has_several and self._chance(0.7) else self.roll_back())
        await self._owner.finish()


async def _run(seed: int, folder: Path) -> list[str]:
    random = Random(f"emergencies {seed}")
    strikes_voters = seed % 10 == 0
    cluster = (VoterEmergencies.cluster if strikes_voters else random_cluster)(seed, folder, random)
    await cluster.found()
    owner = Owner(cluster, random, RecoveryOracle(DiskReader(folder)))
    try:
        with cluster.sheet_connections():
            for size in SIZES:
                await owner.store_new(size)
            await owner.pause(1.5)
            for _ in range(1 if strikes_voters else random.choice((1, 1, 2))):
                await (VoterEmergencies if strikes_voters else Emergencies)(owner, random).strike()
            await owner.purge(await owner.store_new(SIZES[1]))
            situations = await Fires(seed, owner).run() if seed % 2 else []
    except Exception as error:
        error.add_note(f"after: {', '.join(owner.steps)}")
        for node in cluster.nodes:
            alarms = node.instance.alarms() if node.instance else "not ready" * node.running
            error.add_note(f"node {node.number} ({node.role} {node.node_id.short}): {alarms}")
        raise
    finally:
        await cluster.close()
    return [*owner.steps, *situations]


def simulate_recovery(seed: int) -> tuple[list[str], str]:
    """Run one seed, and return its steps and situations, and its trace. Raises AssertionError if a check fails."""
    with patch.object(upload, "new_upload_id", partial(Random(f"uploads {seed}").randbytes, VersionId.size)):
        return run_seed(seed, lambda folder: _run(seed, folder))
