"""Fault injection for a simulated cluster. Each fault is one method; the seed determines when and where it occurs.

No storage system survives every combination of faults: if a disk is lost and another copy is corrupted before the
repair, those may have been the only two copies. So each run gets only one kind of fault that destroys copies (a lost
disk, corrupted chunks, or a member that is removed with its chunks), and only as often as the number of copies allows.
Runs in which a folder may be set to a single copy get none of them.
"""

import asyncio
import os
import shutil
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from random import Random

from dfs_core.encoding.commands import SetCopies, SetMember, SetPresence
from dfs_core.errors import DfsError, NoMajority, OutcomeUnknown, Refused
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.member import State
from tests.soak.simulation.cluster import AWAY_MS, CAPACITY_BYTES, Newcomer, NodeDied, SimCluster, SimNode
from tests.soak.simulation.rollback import restore_files

RECOVER_WITHIN_S = 60.0
JOINS_MAX, NODES_MAX = 2, 6
_POWER_CUT_PROBABILITY, _GRACEFUL_STOP_PROBABILITY = 0.4, 0.2


class FaultInjector:
    """Injects random faults and configuration changes into one cluster, one for each call of `inject`."""

    def __init__(self, cluster: SimCluster, rng: Random) -> None:
        self._cluster, self._random = cluster, rng
        self.stats = Counter[str]()  # how often each kind of fault was injected
        self._one_copy_is_enough = cluster.initial_write_quorum < 2
        self._destructive_fault = rng.choice((self.lose_disk, self.corrupt_chunk, self.remove, self.set_copies))
        self._corrupted: set[Address] = set()
        self._damaged: SimNode | None = None
        self._backup_count = 0
        # The backup for `roll_back`: the node, its (starts, repairs) at that time, the path, and the highest node
        # number at that time.
        self._backup: tuple[SimNode, tuple[int, int], Path, int] | None = None
        self._newcomers: list[Newcomer] = []
        self._leaving: SimNode | None = None

    async def inject(self) -> None:
        kinds: tuple[tuple[Callable[[], Awaitable[None]], int], ...] = (
            (self.kill_or_start, 6),
            (self.partition, 2),
            (self.cut_one_way, 1),
            (self.cut_both_ways, 1),
            (self.delay_link, 2),
            (self.heal, 4),
            (self.break_links, 2),
            (self.change_network_conditions, 2),
            (self.fill_disk, 1),
            (self.slow_disk, 1),
            (self._destructive_fault, 3),
            (self.damage_database, 3),
            (self.roll_back, 3),
            (self.change_layout, 1),
            (self.join, 2),
            (self.drain, 1),
            (self.change_presence, 2),
            (self.toggle_intermittent_nodes, 2),
            (self.set_copies, 2),
        )
        events, weights = zip(*kinds, strict=True)
        await self._random.choices(events, weights)[0]()

    async def end(self) -> None:
        """End all faults, restart stopped nodes, finish pending joins and removals, and wait until all nodes agree."""
        self._cluster.network.heal()
        self._cluster.network.set_weather()
        for node in self._cluster.nodes:
            node.store.set_capacity(CAPACITY_BYTES)
            node.store.slow_s = 0.0
            if not node.running:
                await self._cluster.start(node)
        deadline = self._cluster.loop.time() + RECOVER_WITHIN_S
        while self._newcomers or self._leaving is not None:
            assert self._cluster.loop.time() < deadline, "a join or removal does not finish although the faults ended"
            await self._admit_newcomers()
            await self._finish_removal()
            await asyncio.sleep(0.1)
        await self._cluster.until(self._all_caught_up, "all have applied the whole log", RECOVER_WITHIN_S)
        await self._cluster.until(self._all_are_linked, "all nodes are connected to each other again", RECOVER_WITHIN_S)
        catalog = self._cluster.full_nodes[0].ready.full.catalog
        if len(catalog.layout().storing()) < max(self._cluster.copies, *catalog.folder_copies().values(), 0):
            await self._stop_draining()

    def _random_node(self) -> SimNode:
        return self._random.choice(self._cluster.nodes)

    async def kill_or_start(self) -> None:
        """Pick a random node. Start it if it is down; otherwise stop it, kill its process or cut its power."""
        node = self._random_node()
        if not node.running:
            await self._cluster.start(node)
        elif self._random.random() < _GRACEFUL_STOP_PROBABILITY:
            await self._cluster.stop(node)
        else:
            self.stats["kills"] += 1
            await self._cluster.kill(node, silently=self._random.random() < _POWER_CUT_PROBABILITY)

    async def partition(self) -> None:
        names = [node.node_id for node in self._cluster.nodes]
        self._random.shuffle(names)
        at = self._random.randint(0, len(names))
        self._cluster.network.part(names[:at], names[at:])
        self.stats["cuts"] += 1

    async def cut_one_way(self) -> None:
        if len(self._cluster.nodes) > 1:
            one, other = self._random.sample(self._cluster.nodes, 2)
            self._cluster.network.cut(one.node_id, other.node_id)
            self.stats["cuts"] += 1

    async def cut_both_ways(self) -> None:
        """Disconnect two nodes from each other. Other nodes may still reach both."""
        if len(self._cluster.nodes) > 1:
            one, other = self._random.sample(self._cluster.nodes, 2)
            self._cluster.network.part([one.node_id], [other.node_id])
            self._cluster.network.break_links(one.node_id, other.node_id)
            self.stats["cuts"] += 1

    async def delay_link(self) -> None:
        """Add latency to one direction between two nodes. The other direction is not changed."""
        if len(self._cluster.nodes) > 1:
            one, other = self._random.sample(self._cluster.nodes, 2)
            more_s = self._random.choice((0.05, 0.3, 1.0))
            self._cluster.network.slow_down(one.node_id, other.node_id, more_s)

    async def heal(self) -> None:
        self._cluster.network.heal()

    async def break_links(self) -> None:
        if len(self._cluster.nodes) > 1:
            one, other = self._random.sample(self._cluster.nodes, 2)
            self._cluster.network.break_links(one.node_id, other.node_id)

    async def change_network_conditions(self) -> None:
        slowest = self._random.choice((0.002, 0.02, 0.3))
        loss = self._random.choice((0.0, 0.0, 0.05, 0.3))
        self._cluster.network.set_weather(delay_s=(0.0002, slowest), loss=loss)

    async def fill_disk(self) -> None:
        self._random_node().store.set_capacity(0 if self._random.random() < 0.5 else CAPACITY_BYTES)

    async def slow_disk(self) -> None:
        """Add latency to every chunk read and write of a random node, or remove that latency."""
        node = self._random_node()
        node.store.slow_s = 0.0 if node.store.slow_s else self._random.choice((0.05, 0.3))
        self.stats["slowed"] += bool(node.store.slow_s)

    async def corrupt_chunk(self) -> None:
        """Flip one bit in a copy of a chunk that has other copies. No chunk is corrupted twice."""
        node = self._random_node()
        others = [each.store.chunks for each in self._cluster.nodes if each is not node]
        held = [address for address in sorted(node.store.chunks) if any(address in chunks for chunks in others)]
        held = [address for address in held if address not in self._corrupted]
        if held:
            address = self._random.choice(held)
            self._corrupted.add(address)
            self.stats["corrupted"] += 1
            data = bytearray(node.store.chunks[address])
            data[self._random.randrange(len(data))] ^= 1 << self._random.randrange(8)
            node.store.chunks[address] = bytes(data)

    async def damage_database(self) -> None:
        """Delete or corrupt a database of a random node, unless the previously damaged node is still recovering."""
        if not self._last_damaged_has_recovered():
            return
        node = self._random_node()
        name = self._random.choice(("state",) if node.is_vault else ("state", "log", "catalog"))
        if name != "state" and self._is_only_catalog_source(node):
            return
        await self._cluster.kill(node, silently=self._random.random() < _POWER_CUT_PROBABILITY)
        corrupt = self._random.choice((self._delete, self._flip, self._flip, self._flip, self._cut_short))
        files = sorted(node.data_dir.glob(f"{name}.sqlite*"))
        corrupt(files)
        self._damaged = node
        self.stats["damaged"] += 1
        self._cluster.loop.note(f"damage {node.number} {name} {corrupt.__name__}")
        await self._cluster.start(node)

    def _last_damaged_has_recovered(self) -> bool:
        """Return whether the most recently damaged node, if any, is running and has a complete log again."""
        last = self._damaged
        if last is None or last.instance is None:
            return last is None
        if last.is_vault:
            return last.instance.witness is None or last.instance.witness.log.is_whole()
        return last.instance.full.log.is_whole()

    def _is_only_catalog_source(self, node: SimNode) -> bool:
        """Return whether no other running node has applied the entries that `node` has compacted out of its log."""
        others = [
            each.instance.full for each in self._cluster.full_nodes if each is not node and each.instance is not None
        ]
        cut = 0 if node.instance is None else node.instance.full.log.first_index - 1
        return all(other.applier.applied_index < cut for other in others)

    def _votes_alone(self, node: SimNode) -> bool:
        """Return whether `node` is down or is the only voter.

        Only intermittent nodes know what a single voter forgets in a rollback, and it does not wait for them if they
        are offline.
        """
        return node.instance is None or (not node.is_vault and len(node.instance.full.consensus.possible_voters()) < 2)

    async def roll_back(self) -> None:
        """Back up a random node's files, or, if a backup exists, restore some or all of its files."""
        if self._backup is None:
            node = self._random_node()
            self._backup_count += 1
            target = node.data_dir.with_name(f"copy {self._backup_count}")
            shutil.copytree(node.data_dir, target)
            newest = max(each.number for each in self._cluster.nodes)
            self._backup = node, (node.starts, node.repairs), target, newest
            return
        node, start, copy, newest = self._backup
        if node not in self._cluster.nodes:
            self._backup = None
        if (
            node not in self._cluster.nodes
            or not self._last_damaged_has_recovered()
            or (not node.is_vault and self._is_only_catalog_source(node))
        ):
            return
        up = [each.number for each in self._cluster.full_nodes if each is not node and each.instance is not None]
        if up and all(number > newest for number in up):  # a case that recovery-cases.md excludes
            return
        databases = ["witness", "state"] if node.is_vault else ["log", "catalog", "state"]
        names = self._random.sample(databases, self._random.randint(1, len(databases)))
        if start == (node.starts, node.repairs) and self._random.random() < 0.5 and not self._votes_alone(node):
            names = [""]  # all files; those of an earlier incarnation would be refused permanently
        await self._cluster.kill(node, silently=self._random.random() < _POWER_CUT_PROBABILITY)
        restore_files(node.data_dir, copy, names)
        self._backup, self._damaged = None, node
        self.stats["rolled_back"] += 1
        self._cluster.loop.note(f"put back {node.number} {names}")
        await self._cluster.start(node)

    def _delete(self, files: list[Path]) -> None:
        for file in files:
            file.unlink()

    def _flip(self, files: list[Path]) -> None:
        """Corrupt a run of consecutive bytes at a random offset in one of `files`."""
        file = self._random.choice([file for file in files if not file.name.endswith("-shm")])
        data = bytearray(file.read_bytes())
        if data:
            at = self._random.randrange(len(data))
            for offset in range(at, min(len(data), at + self._random.choice((1, 8, 4096)))):
                data[offset] ^= self._random.randrange(1, 256)
            file.write_bytes(data)

    def _cut_short(self, files: list[Path]) -> None:
        file = files[0]
        os.truncate(file, self._random.randrange(file.stat().st_size + 1))

    async def lose_disk(self) -> None:
        """Wipe the chunks of a random node, at most once per run. Every acknowledged chunk must have another copy.

        Does nothing if the write quorum may have been 1, as for a node that was alone or the only one expected to be
        online.
        """
        if self.stats["lost_disks"] or len(self._cluster.nodes) < 3 or self._one_copy_is_enough:
            return
        node = self._random_node()
        await self._cluster.kill(node, silently=True)
        node.lose_disk()
        self.stats["lost_disks"] += 1

    async def change_layout(self) -> None:
        """Change the capacity of a random node, which makes copies move."""
        node, via = self._random_node(), self._random.choice(self._cluster.full_nodes)
        capacity = self._random.choice((CAPACITY_BYTES // 4, CAPACITY_BYTES, 4 * CAPACITY_BYTES))
        command = SetMember(self._random.randbytes(16), node.node_id.digest, capacity=capacity)
        try:
            await self._cluster.ask(via, via.ready.full.consensus.propose(command, timeout_s=2.0))
            self.stats["moved"] += 1
        except (DfsError, NodeDied):
            pass

    async def change_presence(self) -> None:
        """Mark a random node as intermittent or always-on. A vault may also become a witness or cease to be one."""
        node, via = self._random_node(), self._random.choice(self._cluster.full_nodes)
        away_ms = self._random.choice((0, 0, 1_000, 4_000, AWAY_MS))
        witness = node.is_vault and self._random.random() < 0.6
        if via.instance is None:
            return
        if witness or away_ms:
            self._one_copy_is_enough = True
        full = via.instance.full
        command = SetPresence(self._random.randbytes(16), node.node_id.digest, away_ms, witness)
        with suppress(DfsError, NodeDied):
            await self._cluster.ask(via, full.consensus.propose(command, timeout_s=2.0))
            self.stats["presence_set"] += 1

    async def set_copies(self) -> None:
        """Set or clear the target number of copies of a folder or a key."""
        via = self._random.choice(self._cluster.full_nodes)
        minimum = 1 if self._destructive_fault == self.set_copies else 2
        path = self._random.choice(("a", "b", "a/1", "churn"))
        copies = self._random.choice((0, minimum, minimum, 2, 3, 4))
        if via.instance is None:
            return
        command = SetCopies(self._random.randbytes(16), path, copies)
        with suppress(DfsError, NodeDied):
            await self._cluster.ask(via, via.ready.full.consensus.propose(command, timeout_s=2.0))
            self.stats["copies_set"] += 1

    async def toggle_intermittent_nodes(self) -> None:
        """Start the intermittent nodes that are down or, if all are running, power all of them off."""
        full = next((node.instance.full for node in self._cluster.full_nodes if node.instance is not None), None)
        if full is None:
            return
        intermittent = {each.node for each in full.catalog.layout().members if each.is_intermittent}
        nodes = [node for node in self._cluster.nodes if node.node_id in intermittent]
        if offline := [node for node in nodes if not node.running]:
            for node in offline:
                await self._cluster.start(node)
            return
        for node in nodes:
            self.stats["powered_off"] += 1
            await self._cluster.kill(node, silently=True)

    async def join(self) -> None:
        """Invite and admit a new node, or retry a join that failed earlier."""
        if not self._newcomers and self.stats["joined"] < JOINS_MAX and len(self._cluster.nodes) < NODES_MAX:
            inviter = self._random.choice(self._cluster.full_nodes)
            if inviter.instance is not None and inviter is not self._leaving:
                with suppress(NodeDied):
                    role, away_ms = self._random.choice((("full", 0), ("full", 0), ("full", AWAY_MS), ("vault", 0)))
                    self._newcomers.append(self._cluster.invite(inviter, role, away_ms))
        await self._admit_newcomers()

    async def _admit_newcomers(self) -> None:
        for newcomer in list(self._newcomers):
            try:
                await self._cluster.admit(newcomer)
            except (DfsError, NodeDied):
                continue
            self._newcomers.remove(newcomer)
            self.stats["joined"] += 1

    async def drain(self) -> None:
        """Cancel a running drain, or start draining a random member if enough others remain for all copies."""
        via = self._random.choice(self._cluster.full_nodes)
        if via.instance is None:
            return
        members = [each for each in via.instance.full.catalog.layout().members if each.listed]
        draining = [each for each in members if each.state == "draining"]
        if draining:
            command = _change_state(self._random, draining[0].node, "draining", "joined")
        elif len(members) > self._cluster.copies:
            command = _change_state(self._random, self._random.choice(members).node, "joined", "draining")
        else:
            return
        with suppress(DfsError, NodeDied):
            await self._cluster.ask(via, via.ready.full.consensus.propose(command, timeout_s=2.0))

    def _all_are_linked(self) -> bool:
        """Return whether every node has a link to every other. Reconnects back off, so this can take a while."""
        ids = {node.node_id for node in self._cluster.nodes}
        return all(ids - {node.node_id} <= set(node.ready.context.peers.alive()) for node in self._cluster.nodes)

    def _all_caught_up(self) -> bool:
        parts = [node.ready.full for node in self._cluster.full_nodes]
        newest = max(part.consensus.last_index for part in parts)
        return all(part.consensus.applied_index == newest and part.consensus.leader is not None for part in parts)

    async def _stop_draining(self) -> None:
        """Cancel all drains. This is needed if a removal during a drain has left too few nodes for the copies."""
        via = self._cluster.full_nodes[0]
        for member in via.ready.full.catalog.layout().members:
            if member.state == "draining":
                command = _change_state(self._random, member.node, "draining", "joined")
                await self._cluster.ask(via, via.ready.full.consensus.propose(command))

    async def remove(self) -> None:
        """Remove a random member permanently, at most once per run and only if `dfs-core remove` would allow it."""
        if self._leaving is not None or self.stats["removed"]:
            return
        node = self._random_node()
        via = self._random.choice(self._cluster.full_nodes)
        if via is node or via.instance is None or len(self._cluster.nodes) <= self._cluster.copies:
            return
        if not node.is_vault and len(self._cluster.full_nodes) < 2:
            return
        if any(newcomer.inviter == node.node_id for newcomer in self._newcomers):
            return  # its invitations would become invalid
        try:
            await self._cluster.ask(via, via.ready.full.removal.check(node.node_id, False))
        except (DfsError, NodeDied):
            return
        self._leaving = node
        await self._finish_removal()

    async def _finish_removal(self) -> None:
        """Request the pending removal, and kill the node once it is confirmed.

        If the outcome is unknown, the removal stays pending and the next call repeats the request.
        """
        node = self._leaving
        others = [each for each in self._cluster.full_nodes if each is not node and each.instance is not None]
        if node is None or not others:
            return
        via = self._random.choice(others)
        try:
            await self._cluster.ask(via, via.ready.full.admission.remove(node.node_id))
        except (NoMajority, OutcomeUnknown, NodeDied):
            return
        except Refused:
            pass  # an earlier request has already removed it
        await self._cluster.kill(node, silently=self._random.random() < _POWER_CUT_PROBABILITY)
        self._cluster.nodes.remove(node)
        self._leaving = None
        self.stats["removed"] += 1


def _change_state(rng: Random, node_id: NodeId, before: State, after: State) -> SetMember:
    return SetMember(rng.randbytes(16), node_id.digest, state=after, expects=before)
