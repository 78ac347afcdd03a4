"""What can happen to a simulated cluster, each event one method; the seed's own chances say when and to whom.

Some misfortunes would be too much together, because no store survives them: a disk that is lost and a copy that rots
elsewhere before the loss was mended may have been the only two. So a run has either disks that are lost, or copies that
rot, or a member that is removed with what it holds, and each only so often as copies allow. Where folders may want a
single copy, it has none of these.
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
from dfs_core.model.layout import LEVEL_FOLDER_COPIES, LEVEL_INTERMITTENT_NODES
from dfs_core.model.member import State
from tests.simulation.cluster import AWAY_MS, CAPACITY_BYTES, Newcomer, NodeDied, SimCluster, SimNode
from tests.simulation.rollback import put_back

CALM_WITHIN_S = 60.0
JOINS_MAX, NODES_MAX = 2, 6
_SILENTLY, _IN_ORDER = 0.4, 0.2


class BadLuck:
    """Strikes one cluster. `strike` lets one thing happen."""

    def __init__(self, cluster: SimCluster, chances: Random) -> None:
        self._cluster, self._random = cluster, chances
        self.figures = Counter[str]()  # what has happened
        self._one_copy_is_enough = cluster.copies_at_first < 2
        self._harm = chances.choice((self.lose_disk, self.rot, self.remove, self.choose_copies))
        self._rotten: set[Address] = set()
        self._damaged: SimNode | None = None
        self._copies = 0
        # A node's files, as this start of it had them, and the newest node by then.
        self._copy: tuple[SimNode, tuple[int, int], Path, int] | None = None
        self._newcomers: list[Newcomer] = []
        self._leaving: SimNode | None = None

    async def strike(self) -> None:
        kinds: tuple[tuple[Callable[[], Awaitable[None]], int], ...] = (
            (self.kill_or_start, 6),
            (self.part, 2),
            (self.cut, 1),
            (self.wall_off, 1),
            (self.slow_line, 2),
            (self.heal, 4),
            (self.break_links, 2),
            (self.weather, 2),
            (self.fill, 1),
            (self.slow_down, 1),
            (self._harm, 3),
            (self.damage, 3),
            (self.put_back, 3),
            (self.change_layout, 1),
            (self.join, 2),
            (self.drain, 1),
            (self.mark, 2),
            (self.sleep_or_wake, 2),
            (self.choose_copies, 2),
        )
        events, weights = zip(*kinds, strict=True)
        await self._random.choices(events, weights)[0]()

    async def end(self) -> None:
        """Nothing is cut, full, slow or down any more, and who came or went in between has come or gone."""
        self._cluster.network.heal()
        self._cluster.network.set_weather()
        for place in self._cluster.nodes:
            place.store.set_capacity(CAPACITY_BYTES)
            place.store.slow_s = 0.0
            if not place.running:
                await self._cluster.start(place)
        calm_at = self._cluster.loop.time() + CALM_WITHIN_S
        while self._newcomers or self._leaving is not None:
            assert self._cluster.loop.time() < calm_at, "nobody can join or leave in calm weather"
            await self._see_in()
            await self._see_off()
            await asyncio.sleep(0.1)
        await self._cluster.until(self._all_know_the_same, "all have read who is in", CALM_WITHIN_S)
        await self._cluster.until(self._all_are_linked, "all nodes have links to each other again", CALM_WITHIN_S)
        catalog = self._cluster.full_nodes[0].ready.full.catalog
        if len(catalog.layout().storing()) < max(self._cluster.copies, *catalog.folder_copies().values(), 0):
            await self._stop_draining()

    def _anybody(self) -> SimNode:
        return self._random.choice(self._cluster.nodes)

    async def kill_or_start(self) -> None:
        """A node dies, with its machine or without, or stops in order; or one that is dead comes back."""
        place = self._anybody()
        if not place.running:
            await self._cluster.start(place)
        elif self._random.random() < _IN_ORDER:
            await self._cluster.stop(place)
        else:
            self.figures["kills"] += 1
            await self._cluster.kill(place, silently=self._random.random() < _SILENTLY)

    async def part(self) -> None:
        names = [place.node_id for place in self._cluster.nodes]
        self._random.shuffle(names)
        at = self._random.randint(0, len(names))
        self._cluster.network.part(names[:at], names[at:])
        self.figures["cuts"] += 1

    async def cut(self) -> None:
        if len(self._cluster.nodes) > 1:
            one, other = self._random.sample(self._cluster.nodes, 2)
            self._cluster.network.cut(one.node_id, other.node_id)
            self.figures["cuts"] += 1

    async def wall_off(self) -> None:
        """Two nodes cannot reach each other, though others may reach both."""
        if len(self._cluster.nodes) > 1:
            one, other = self._random.sample(self._cluster.nodes, 2)
            self._cluster.network.part([one.node_id], [other.node_id])
            self._cluster.network.break_links(one.node_id, other.node_id)
            self.figures["cuts"] += 1

    async def slow_line(self) -> None:
        """The way from one node to another takes longer; the way back does not, or by another time."""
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

    async def weather(self) -> None:
        slowest = self._random.choice((0.002, 0.02, 0.3))
        loss = self._random.choice((0.0, 0.0, 0.05, 0.3))
        self._cluster.network.set_weather(delay_s=(0.0002, slowest), loss=loss)

    async def fill(self) -> None:
        self._anybody().store.set_capacity(0 if self._random.random() < 0.5 else CAPACITY_BYTES)

    async def slow_down(self) -> None:
        """A node's disk takes its time over every chunk, or no more."""
        place = self._anybody()
        place.store.slow_s = 0.0 if place.store.slow_s else self._random.choice((0.05, 0.3))
        self.figures["slowed"] += bool(place.store.slow_s)

    async def rot(self) -> None:
        """One copy of a chunk is damaged; never two copies of the same."""
        place = self._anybody()
        others = [each.store.chunks for each in self._cluster.nodes if each is not place]
        held = [address for address in sorted(place.store.chunks) if any(address in chunks for chunks in others)]
        held = [address for address in held if address not in self._rotten]
        if held:
            address = self._random.choice(held)
            self._rotten.add(address)
            self.figures["rotten"] += 1
            data = bytearray(place.store.chunks[address])
            data[self._random.randrange(len(data))] ^= 1 << self._random.randrange(8)
            place.store.chunks[address] = bytes(data)

    async def damage(self) -> None:
        """A database of one node is gone or damaged. The next one only after this one has everything again."""
        if not self._is_whole():
            return
        place = self._anybody()
        name = self._random.choice(("state",) if place.is_vault else ("state", "log", "catalog"))
        if name != "state" and self._is_alone(place):
            return
        await self._cluster.kill(place, silently=self._random.random() < _SILENTLY)
        how = self._random.choice((self._delete, self._flip, self._flip, self._flip, self._cut_short))
        files = sorted(place.folder.glob(f"{name}.sqlite*"))
        how(files)
        self._damaged = place
        self.figures["damaged"] += 1
        self._cluster.loop.note(f"damage {place.number} {name} {how.__name__}")
        await self._cluster.start(place)

    def _is_whole(self) -> bool:
        """Whether the node that was damaged last has everything again."""
        last = self._damaged
        if last is None or last.node is None:
            return last is None
        if last.is_vault:
            return last.node.witness is None or last.node.witness.log.is_whole()
        return last.node.full.log.is_whole()

    def _is_alone(self, place: SimNode) -> bool:
        """Whether nobody else who is up has the catalog as it was where the log of `place` begins."""
        others = [each.node.full for each in self._cluster.full_nodes if each is not place and each.node is not None]
        cut = 0 if place.node is None else place.node.full.log.first_index - 1
        return all(other.applier.applied_index < cut for other in others)

    def _votes_alone(self, place: SimNode) -> bool:
        """Whether only guests know what this node may forget: if they sleep, it does not wait for them."""
        return place.node is None or (not place.is_vault and len(place.node.full.consensus.possible_voters()) < 2)

    async def put_back(self) -> None:
        """Somebody copies the files of a node, and later puts some or all of them back."""
        if self._copy is None:
            place = self._anybody()
            self._copies += 1
            target = place.folder.with_name(f"copy {self._copies}")
            shutil.copytree(place.folder, target)
            newest = max(each.number for each in self._cluster.nodes)
            self._copy = place, (place.life, place.repairs), target, newest
            return
        place, start, copy, newest = self._copy
        if place not in self._cluster.nodes:
            self._copy = None
        if place not in self._cluster.nodes or not self._is_whole() or (not place.is_vault and self._is_alone(place)):
            return
        up = [each.number for each in self._cluster.full_nodes if each is not place and each.node is not None]
        if up and all(number > newest for number in up):  # a case that docs/operating.md excludes
            return
        databases = ["witness", "state"] if place.is_vault else ["log", "catalog", "state"]
        names = self._random.sample(databases, self._random.randint(1, len(databases)))
        if start == (place.life, place.repairs) and self._random.random() < 0.5 and not self._votes_alone(place):
            names = [""]  # all files. Those of an earlier start would be refused for good
        await self._cluster.kill(place, silently=self._random.random() < _SILENTLY)
        put_back(place.folder, copy, names)
        self._copy, self._damaged = None, place
        self.figures["older"] += 1
        self._cluster.loop.note(f"put back {place.number} {names}")
        await self._cluster.start(place)

    def _delete(self, files: list[Path]) -> None:
        for file in files:
            file.unlink()

    def _flip(self, files: list[Path]) -> None:
        """Some random bytes, in places that follow each other."""
        file = self._random.choice([file for file in files if not file.name.endswith("-shm")])
        data = bytearray(file.read_bytes())
        if data:
            at = self._random.randrange(len(data))
            for place in range(at, min(len(data), at + self._random.choice((1, 8, 4096)))):
                data[place] ^= self._random.randrange(1, 256)
            file.write_bytes(data)

    def _cut_short(self, files: list[Path]) -> None:
        file = files[0]
        os.truncate(file, self._random.randrange(file.stat().st_size + 1))

    async def lose_disk(self) -> None:
        """A node's chunks are gone with its disk, once in a run: whatever was acknowledged has a copy elsewhere.

        That does not hold for what a node took in while it was alone, or the only one that was expected to be there.
        """
        if self.figures["lost_disks"] or len(self._cluster.nodes) < 3 or self._one_copy_is_enough:
            return
        place = self._anybody()
        await self._cluster.kill(place, silently=True)
        place.lose_disk()
        self.figures["lost_disks"] += 1

    async def change_layout(self) -> None:
        """A node is given another capacity, and copies move."""
        place, asked = self._anybody(), self._random.choice(self._cluster.full_nodes)
        capacity = self._random.choice((CAPACITY_BYTES // 4, CAPACITY_BYTES, 4 * CAPACITY_BYTES))
        command = SetMember(self._random.randbytes(16), place.node_id.digest, capacity=capacity)
        try:
            await self._cluster.ask(asked, asked.ready.full.consensus.propose(command, timeout_s=2.0))
            self.figures["moved"] += 1
        except (DfsError, NodeDied):
            pass

    async def mark(self) -> None:
        """A node comes and goes from now on, or is expected to be there again; a vault may vote, or no more."""
        place, asked = self._anybody(), self._random.choice(self._cluster.full_nodes)
        away_ms = self._random.choice((0, 0, 1_000, 4_000, AWAY_MS))
        witness = place.is_vault and self._random.random() < 0.6
        if asked.node is None:
            return
        if witness or away_ms:
            self._one_copy_is_enough = True
        full = asked.node.full
        command = SetPresence(self._random.randbytes(16), place.node_id.digest, away_ms, witness)
        with suppress(DfsError, NodeDied):
            await self._cluster.ask(asked, full.levels.require(LEVEL_INTERMITTENT_NODES))
            await self._cluster.ask(asked, full.consensus.propose(command, timeout_s=2.0))
            self.figures["marked"] += 1

    async def choose_copies(self) -> None:
        """A folder or a key gets another number of copies, or none of its own."""
        asked = self._random.choice(self._cluster.full_nodes)
        least = 1 if self._harm == self.choose_copies else 2
        path, copies = self._random.choice(("a", "b", "a/1", "churn")), self._random.choice((0, least, least, 2, 3, 4))
        if asked.node is None:
            return
        command = SetCopies(self._random.randbytes(16), path, copies)
        with suppress(DfsError, NodeDied):
            await self._cluster.ask(asked, asked.node.full.levels.require(LEVEL_FOLDER_COPIES))
            await self._cluster.ask(asked, asked.ready.full.consensus.propose(command, timeout_s=2.0))
            self.figures["chosen"] += 1

    async def sleep_or_wake(self) -> None:
        """It is night, and all that come and go are switched off; or morning."""
        knows = next((place.node.full for place in self._cluster.full_nodes if place.node is not None), None)
        if knows is None:
            return
        guests = {each.node for each in knows.catalog.layout().members if each.is_intermittent}
        places = [place for place in self._cluster.nodes if place.node_id in guests]
        if asleep := [place for place in places if not place.running]:
            for place in asleep:
                await self._cluster.start(place)
            return
        for place in places:
            self.figures["slept"] += 1
            await self._cluster.kill(place, silently=True)

    async def join(self) -> None:
        """Somebody new is invited and joins, or one who could not tries again."""
        if not self._newcomers and self.figures["joined"] < JOINS_MAX and len(self._cluster.nodes) < NODES_MAX:
            inviter = self._random.choice(self._cluster.full_nodes)
            if inviter.node is not None and inviter is not self._leaving:
                with suppress(NodeDied):
                    role, away_ms = self._random.choice((("full", 0), ("full", 0), ("full", AWAY_MS), ("vault", 0)))
                    self._newcomers.append(self._cluster.invite(inviter, role, away_ms))
        await self._see_in()

    async def _see_in(self) -> None:
        for newcomer in list(self._newcomers):
            try:
                await self._cluster.take_in(newcomer)
            except (DfsError, NodeDied):
                continue
            self._newcomers.remove(newcomer)
            self.figures["joined"] += 1

    async def drain(self) -> None:
        """A node is to be emptied, or after all not; if there is room for the copies elsewhere."""
        asked = self._random.choice(self._cluster.full_nodes)
        if asked.node is None:
            return
        members = [each for each in asked.node.full.catalog.layout().members if each.listed]
        draining = [each for each in members if each.state == "draining"]
        if draining:
            command = _state(self._random, draining[0].node, "draining", "joined")
        elif len(members) > self._cluster.copies:
            command = _state(self._random, self._random.choice(members).node, "joined", "draining")
        else:
            return
        with suppress(DfsError, NodeDied):
            await self._cluster.ask(asked, asked.ready.full.consensus.propose(command, timeout_s=2.0))

    def _all_are_linked(self) -> bool:
        """A node that was cut off from others tries to reach them ever less often."""
        ids = {place.node_id for place in self._cluster.nodes}
        return all(ids - {place.node_id} <= set(place.ready.context.peers.alive()) for place in self._cluster.nodes)

    def _all_know_the_same(self) -> bool:
        parts = [place.ready.full for place in self._cluster.full_nodes]
        newest = max(part.consensus.last_index for part in parts)
        return all(part.consensus.applied_index == newest and part.consensus.leader is not None for part in parts)

    async def _stop_draining(self) -> None:
        """A member was removed while another was drained, and no place is left for so many copies."""
        asked = self._cluster.full_nodes[0]
        for member in asked.ready.full.catalog.layout().members:
            if member.state == "draining":
                command = _state(self._random, member.node, "draining", "joined")
                await self._cluster.ask(asked, asked.ready.full.consensus.propose(command))

    async def remove(self) -> None:
        """A member is removed for good, once in a run, as far as `dfs-core remove` allows."""
        if self._leaving is not None or self.figures["removed"]:
            return
        place = self._anybody()
        asked = self._random.choice(self._cluster.full_nodes)
        if asked is place or asked.node is None or len(self._cluster.nodes) <= self._cluster.copies:
            return
        if not place.is_vault and len(self._cluster.full_nodes) < 2:
            return
        if any(newcomer.inviter == place.node_id for newcomer in self._newcomers):
            return  # its invitations would be worth nothing
        try:
            await self._cluster.ask(asked, asked.ready.full.removal.check(place.node_id, False))
        except (DfsError, NodeDied):
            return
        self._leaving = place
        await self._see_off()

    async def _see_off(self) -> None:
        """Its removal may have been decided though nobody could say so: then it is said again."""
        place = self._leaving
        others = [each for each in self._cluster.full_nodes if each is not place and each.node is not None]
        if place is None or not others:
            return
        asked = self._random.choice(others)
        try:
            await self._cluster.ask(asked, asked.ready.full.admission.remove(place.node_id))
        except (NoMajority, OutcomeUnknown, NodeDied):
            return
        except Refused:
            pass  # it is no member any more
        await self._cluster.kill(place, silently=self._random.random() < _SILENTLY)
        self._cluster.nodes.remove(place)
        self._leaving = None
        self.figures["removed"] += 1


def _state(chances: Random, node: NodeId, before: State, after: State) -> SetMember:
    return SetMember(chances.randbytes(16), node.digest, state=after, expects=before)
