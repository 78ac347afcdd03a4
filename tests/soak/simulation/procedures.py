"""The owner of a simulated cluster, who follows docs/emergencies.md and checks the files after every step.

The owner decides by what the nodes report and by the advice in errors. The checks are:

- A file that a running node could read before a step can be read after it, with the same content.
- A file that a remaining catalog lists, and whose chunks are on remaining disks, is readable at the end.
- No version number is given to two uploads.
- The cluster itself returns or names every file that `recovery_oracle.py` finds on the surviving disks.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from random import Random
from unittest.mock import patch

from dfs_core.client import Client, MemberChange
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import DfsError, InvalidInput, Refused
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.files.previous_version import REUSE_BYTES_MIN
from dfs_core.server.quorum_recovery import force_quorum
from dfs_core.server.recovery import rejoin
from tests.soak.simulation.cluster import NodeDied, SimNode
from tests.soak.simulation.contents import edited, new_content
from tests.soak.simulation.recovery_cluster import RecoveryCluster
from tests.soak.simulation.recovery_oracle import RecoveryOracle

WITHIN_S = 60.0
ELECTION_S = 15.0  # after this time without a leader, the owner gives up on the missing voters
NAMED_WITHIN_S = 90.0  # a comparison with a vault that has crashed is repeated after a minute
POLL_S = 0.25
CRASH_PROBABILITY = 0.2
SIZES = (100, 5_000, 140_000)  # in the catalog, one chunk, and three chunks


class PowerCut(Exception):
    """A command was interrupted."""


def _sheet_on(node: SimNode) -> RecoverySheet:
    return RecoverySheet(node.ready.cluster, node.ready.full.recovery.keyring.secrets)


class Owner:
    """Stores files, carries out the recovery procedures, and raises AssertionError if one of them loses a file."""

    def __init__(
        self, cluster: RecoveryCluster, random: Random, oracle: RecoveryOracle, sheet: RecoverySheet | None = None
    ) -> None:
        self.cluster, self._random, self.oracle = cluster, random, oracle
        self.sheet = sheet or _sheet_on(cluster.nodes[0])
        self.steps: list[str] = []
        self.readable: set[str] = set()
        self._recoverable: set[str] = set()
        self._fetched: set[str] = set()
        self._contents: dict[str, bytes] = {}
        self._drafts: dict[str, bytes] = {}  # the first versions of edited files, which need not survive
        self._chunks: dict[str, set[Address]] = {}
        self._numbers: set[int] = set()

    def successor(self, random: Random) -> "Owner":
        """Return an owner who continues with other random numbers, and leaves the earlier files to the oracle."""
        owner = Owner(self.cluster, random, self.oracle, self.sheet)
        owner.steps = self.steps
        return owner

    def note(self, step: str, *nodes: SimNode) -> None:
        self.steps.append(" ".join([step, *(str(node.number) for node in nodes)]))

    @property
    def serving(self) -> list[SimNode]:
        """The running full nodes that have a catalog."""
        return [node for node in self.cluster.full_nodes if node.instance and node not in self.cluster.rejected]

    @property
    def leader(self) -> SimNode:
        """The node that leads the newest generation of the log. Raises NodeDied if there is none."""
        newest = max((node.ready.context.members.known.generation for node in self.serving), default=0)
        for node in self.serving:
            if node.ready.full.consensus.leads and node.ready.context.members.known.generation == newest:
                return node
        raise NodeDied("there is no leader")

    # -- waiting

    async def pause(self, seconds: float = POLL_S) -> None:
        await asyncio.sleep(seconds)
        self.cluster.check_failures()
        for node in list(self.cluster.rejected):
            await self.cluster.stop(node)
            await self.cluster.kill(node, silently=False)

    async def retry(self, attempt: Callable[[], Awaitable], what: str, within_s: float = WITHIN_S):
        """Repeat `attempt` until it neither fails nor returns False, and return its result."""
        deadline, failure = self.cluster.loop.time() + within_s, None
        while True:
            try:
                if (result := await attempt()) is not False:
                    return result
            except (DfsError, NodeDied) as error:
                failure = error
            if self.cluster.loop.time() >= deadline:
                raise AssertionError(f"not within {within_s:g} virtual seconds: {what}") from failure
            await self.pause()

    async def until(self, condition: Callable[[], object], what: str, within_s: float = WITHIN_S) -> None:
        async def attempt() -> bool:
            return bool(condition())

        await self.retry(attempt, what, within_s)

    async def until_all_follow(self) -> None:
        """Wait until each running node follows the leader, or is told to rejoin."""

        async def follow() -> bool:
            leader = self.leader.ready
            for node in self.cluster.nodes:
                if not node.running or self._is_told_to_rejoin(node):
                    continue
                if node.node_id not in {leader.node_id, *leader.context.peers.alive()}:
                    return False
                if node.ready.context.members.revision != leader.context.members.revision:
                    return False
                if not node.is_vault and node.ready.full.applier.digest != leader.full.applier.digest:
                    return False
            return await self.cluster.ask(self.leader, leader.full.consensus.catch_up())

        await self.retry(follow, "all nodes follow the leader")

    def _is_told_to_rejoin(self, node: SimNode) -> bool:
        """Return whether `node` keeps running, but has another history or is refused by a vault after a restore."""
        if node.is_vault or node is self.leader:
            return False
        differs = node.ready.full.applier.digest != self.leader.ready.full.applier.digest
        if differs and self._has_alarm(node, "Two histories"):
            return True
        is_older = node.ready.context.members.known.generation < self.leader.ready.context.members.known.generation
        others = [each.node_id for each in self.cluster.nodes if each.running and each is not node]
        if is_older and not any(map(node.ready.context.members.member, others)):
            return True  # it knows nobody who could refuse it, so only the guide says that a lost node must rejoin
        return is_older and self._has_alarm(node, "'dfs-core recovery rejoin INVITATION'")

    def _has_alarm(self, node: SimNode, text: str) -> bool:
        return any(text in alarm for alarm in node.ready.alarms())

    # -- files

    async def store_new(self, size: int = 0) -> str:
        """Store a new file. Most large ones are saved twice, so that they consist of deltas and reused chunks."""
        key, size = f"file {len(self._contents)}", size or self._random.choice(SIZES)
        random = Random(self._random.random())
        self._contents[key] = new_content(random, size)
        if size >= REUSE_BYTES_MIN and random.random() < 0.7:
            await self._store(key)
            self._drafts[key] = draft = self._contents[key]
            self._contents[key] = (edited(random, draft) + draft)[: size + 1]
        await self._store(key)
        return key

    async def _store(self, key: str) -> None:
        async def attempt() -> None:
            node = self.leader
            stored = await self.cluster.ask(node, node.ready.store(key, self._contents[key]))
            assert stored.version not in self._numbers, f"version number {stored.version} is used twice"
            self._numbers.add(stored.version)
            catalog = node.ready.full.catalog
            self._chunks[key] = {Address(each) for each, _ in catalog.chunks_of(catalog.current(key).version_id)}

        self.oracle.record(key, self._contents[key])
        await self.retry(attempt, "the cluster can store")
        self.readable.add(key)

    async def _read(self, keys: Collection[str], nodes: Sequence[SimNode]) -> set[str]:
        """Return those of `keys` that one of `nodes` can read."""
        found: set[str] = set()

        async def read(node: SimNode, key: str) -> None:
            with suppress(DfsError, NodeDied):
                content = await self.cluster.ask(node, node.ready.retrieve(key))
                assert content == self._contents[key], f"{key} has the wrong content"
                found.add(key)

        for node in self._random.sample(nodes, len(nodes)):
            listed = [key for key in sorted(keys) if key not in found and self._lists(node, key)]
            await asyncio.gather(*(read(node, key) for key in listed))
        return found

    def _lists(self, node: SimNode, key: str) -> bool:
        """Return whether `node` lists the last version of `key`, which is longer than its draft."""
        version = node.instance.full.catalog.current(key) if node.instance else None
        return version is not None and version.size == len(self._contents[key])

    def _with_all_chunks(self, disks: Sequence[SimNode]) -> set[str]:
        chunks = {address for node in disks for address in node.store.chunks}
        return {key for key, needed in self._chunks.items() if needed <= chunks}

    def is_on(self, nodes: Sequence[SimNode]) -> bool:
        """Return whether `nodes` have all chunks of the readable files."""
        return self.readable <= self._with_all_chunks(nodes)

    async def assess_damage(self, kept: Sequence[SimNode] = ()) -> None:
        """Find out what an emergency has left. `kept` are the stopped machines whose chunks will be available."""
        self.look_at_disks(is_new_emergency=True)
        running = [node for node in self.cluster.nodes if node.running]
        self.readable = await self._read(self._with_all_chunks(running), self.serving)
        self._recoverable = set()
        self.expect_listed_files(kept)

    def expect_listed_files(self, kept: Sequence[SimNode] = ()) -> None:
        """Require that the files which a running node lists can be read at the end, if all their chunks exist."""
        complete = self._with_all_chunks([*(node for node in self.cluster.nodes if node.running), *kept])
        self._recoverable |= {key for key in complete if any(self._lists(node, key) for node in self.serving)}

    async def check(self, *, only_on: Sequence[SimNode] = ()) -> None:
        """Check that no readable file has been lost, and add those that have become readable."""
        missing = self.readable - self._fetched

        async def attempt() -> bool:
            missing.difference_update(await self._read(missing, only_on or self.serving))
            return not missing

        try:
            await self.retry(attempt, "all files are readable", 20.0)
        except AssertionError as error:
            error.add_note(f"unreadable: {sorted(missing)}")
            raise
        running = [node for node in self.cluster.nodes if node.running]
        self.readable |= await self._read(self._with_all_chunks(running) - self.readable, self.serving)

    def look_at_disks(self, *returning: SimNode, is_new_emergency: bool = False) -> None:
        """Show the oracle the running machines, and those that are about to start."""
        machines = [node for node in self.cluster.nodes if node.running or node in returning]
        self.oracle.look_at(self.sheet, machines, is_new_emergency=is_new_emergency)

    async def _missing_files(self) -> dict[str, str]:
        found = await self._command(lambda client: client.missing_files(), "the missing files are listed")
        return {each.key: each.state for each in found.files}

    async def _newest_readable(self, key: str) -> bytes | None:
        """Read a file. If chunks are missing, its history counts too, unless a restore has failed to name the file."""
        node, restored = self.leader, self.cluster.restored
        is_named = restored is None or any(each.key == key for each in restored.lost_files)
        for version in node.ready.full.catalog.history(key, 100 if is_named else 1):
            if version.removed:
                break
            with suppress(DfsError):
                return await self.cluster.ask(node, node.ready.retrieve(key, version=version.number))
        return None

    async def check_recovery(self) -> None:
        """Check that the leader returns each file that the oracle expects, or names it as recoverable."""
        self.look_at_disks()
        returned: dict[str, bytes | None] = {}
        deadline = self.cluster.loop.time() + NAMED_WITHIN_S
        while True:
            for key, contents in self.oracle.owed().items():
                with suppress(DfsError, NodeDied):
                    if returned.get(key) not in contents:
                        returned[key] = await self._newest_readable(key)
            missing = await self._missing_files()
            named = {key for key, state in missing.items() if state == "recoverable"}
            running = [node for node in self.cluster.nodes if node.running]
            unmet = self.oracle.unmet(self.sheet, running, returned, named)
            if not unmet:
                return
            assert self.cluster.loop.time() < deadline, (
                f"on the disks, but neither returned nor named with a way to get them: {unmet}; named: {missing}"
            )
            await self.pause(1.0)

    # -- crashes

    async def maybe_crash(self) -> None:
        """Sometimes, let a random node crash within the next moments, and start it again."""
        if self._random.random() < CRASH_PROBABILITY:
            await self.pause(self._random.uniform(0.0, 1.5))
            ids = [node.node_id for node in self.cluster.nodes if node.running]
            nodes = [node for node in self.cluster.nodes if node.running and ids.count(node.node_id) == 1]
            node = self._random.choice(nodes)
            self.note("crash", node)
            await self.cluster.kill(node, silently=self._random.random() < 0.3)
            if node not in self.cluster.rejected and not (node.data_dir / "rejected").exists():
                await self.cluster.start(node)
            elif node not in self.cluster.rejected:
                self.cluster.rejected.append(node)

    @contextmanager
    def _maybe_power_cut(self, module, *functions: str) -> Iterator[None]:
        """Sometimes, raise PowerCut instead of a call of one of these functions."""
        if self._random.random() >= CRASH_PROBABILITY:
            yield
            return
        with patch.object(module, self._random.choice(functions), side_effect=PowerCut):
            yield

    # -- procedures

    async def regain_majority(self) -> SimNode | None:
        """Wait for a leader, and force the quorum if there will be none. Return the node on which it was forced."""
        deadline = self.cluster.loop.time() + ELECTION_S
        while self.cluster.loop.time() < deadline and (not self.serving or self._most_voters_run()):
            with suppress(NodeDied):
                if await self.cluster.ask(self.leader, self.leader.ready.full.consensus.catch_up()):
                    return None
            await self.pause()
        return await self._force_quorum()

    def _most_voters_run(self) -> bool:
        running = {node.node_id for node in self.cluster.nodes if node.running}
        return any(2 * len(running & set(node.ready.voters)) > len(node.ready.voters) for node in self.serving)

    async def _force_quorum(self) -> SimNode | None:
        """Stop a voter, or another full node if none is left, and add the options that the command asks for."""
        await self.until(lambda: self.serving, "a full node has a catalog")
        voters = [node for node in self.serving if node.node_id in node.ready.voters]
        whole = [node for node in voters if node.ready.full.log.is_whole()]
        node = self._random.choice(whole or voters or self.serving)
        await self.cluster.stop(node)
        destroyed: list[SimNode] = []
        last_voter = False
        for _ in range(20):
            try:
                with self._maybe_power_cut(force_quorum, "move_catalog", "_switch_to_next_log", "move_aside"):
                    await self.cluster.force_quorum(node, destroyed, last_voter=last_voter)
                break
            except PowerCut:
                self.note("power cut", node)
            except InvalidInput as error:
                if "no force is needed" in str(error):
                    self.note("no force needed", node)
                    await self.cluster.start(node)
                    await self.pause(2.0)
                    return await self.regain_majority()
                names = re.findall(r"--destroyed (\w+)", str(error))
                if not names and (last_voter or "--last-voter" not in str(error)):
                    raise
                last_voter |= not names
                destroyed += [each for each in self.cluster.nodes if each.node_id.short in names]
        else:
            raise AssertionError("force-quorum keeps refusing")
        self.cluster.restored = None
        self.note("force-quorum --last-voter" if last_voter else "force-quorum", node, *destroyed)
        await self.cluster.start(node)
        return node

    async def replace_machine(self, role: str) -> None:
        async def invite():
            return self.cluster.invite(self.leader, role)

        newcomer = await self.retry(invite, "a node is invited")
        await self.retry(lambda: self.cluster.admit(newcomer), "a new machine joins")
        self.note("join", self.cluster.nodes[-1])
        await self.maybe_crash()

    async def remove(self, node_id: NodeId) -> None:
        """Remove a member that is gone. Use --force only if the cluster says that it cannot be avoided."""

        async def attempt() -> None:
            node = self._other_than(node_id)
            try:
                await self.cluster.command(node, lambda client: client.remove_member(str(node_id)))
            except Refused as error:
                if error.reason in ("last_copies", "one_copy"):
                    await self.cluster.command(node, lambda client: client.remove_member(str(node_id), force=True))
                elif error.reason != "unknown":  # a forced recovery has removed it
                    raise

        await self.retry(attempt, "the member is removed")
        self.note("remove")
        await self.maybe_crash()
        await self.check()

    def _other_than(self, node_id: NodeId) -> SimNode:
        """Return a node on which `node_id` can be removed, preferably the leader."""
        for node in (self.leader, *self.serving):
            if node.node_id != node_id:
                return node
        raise NodeDied("no other full node is ready")

    async def _command(self, use: Callable[[Client], Awaitable], what: str):
        return await self.retry(lambda: self.cluster.command(self.leader, use), what)

    async def remove_running(self, node: SimNode) -> None:
        self.note("remove --force", node)

        async def attempt() -> None:
            other = self._other_than(node.node_id)
            await self.cluster.command(other, lambda client: client.remove_member(str(node.node_id), force=True))

        await self.retry(attempt, "the node is removed")

    async def drain(self, node: SimNode) -> None:
        self.note("drain", node)
        change = MemberChange(str(node.node_id), state="draining")
        await self._command(lambda client: client.change_layout(change), "the node is draining")
        await self.maybe_crash()
        needed = set().union(*(self._chunks[key] for key in self.readable))
        await self.until(lambda: not needed & node.stored.keys(), "the node is empty")

    async def rotate(self) -> None:
        self.note("rotate")
        await self._command(lambda client: client.rotate_secret(), "the secrets are rotated")
        await self.maybe_crash()
        await self.until_all_follow()
        self.sheet = _sheet_on(self.leader)

    async def fetch_from_vaults(self, key: str, vaults: Sequence[SimNode]) -> None:
        self.note("recovery files", *vaults)
        assert await self.cluster.file_on_vaults(vaults, self.sheet, key) == self._contents[key], f"{key} is lost"
        self._fetched.add(key)

    async def import_chunks(self, source: SimNode) -> None:
        await self.retry(lambda: self.cluster.import_chunks(source, self.leader), "the chunks are imported")
        self.note("import", source)
        await self.maybe_crash()
        await self.check()

    async def fetch_back(self, node: SimNode) -> None:
        """Get the files that only the catalogs in the directory of `node` list. `finish` stores them again."""
        await self.until_all_follow()
        missing = [key for key in self._chunks if not self._lists(self.leader, key)]
        for key, content in (await self.cluster.files_in_directory(node, self.sheet, missing)).items():
            if content == self._drafts.get(key):
                continue
            assert content == self._contents[key], f"{key} has the wrong content"
            self.note("recovery files", node)
            self._fetched.add(key)

    async def rejoin(self, node: SimNode, *, is_clone: bool = False) -> None:
        """Let a stopped node rejoin, and remove its former self."""
        former = node.node_id
        if not node.is_vault and not is_clone:
            await self.fetch_back(node)

        async def attempt() -> bool:
            with suppress(PowerCut), self._maybe_power_cut(rejoin, "_write_durably", "write_member_files"):
                await self.cluster.rejoin(node, self.leader)
                return True
            self.note("power cut", node)
            return False

        await self.retry(attempt, "the node rejoins")
        if node in self.cluster.rejected:
            self.cluster.rejected.remove(node)
        self.note("rejoin", node)
        await self.maybe_crash()
        await self.until_all_follow()
        await (self.check() if is_clone else self.remove(former))

    async def follow_alarms(self) -> None:
        """Do what the nodes ask for: rejoin those that were rejected or have another history, and fetch files back."""
        await self.until_all_follow()
        for node in self.serving:
            if self._is_told_to_rejoin(node):
                self.note("is told to rejoin", node)
                await self.cluster.stop(node)
                self.cluster.rejected.append(node)
        while self.cluster.rejected:
            await self.pause(0.0)
            await self.regain_majority()
            await self.rejoin(self.cluster.rejected[0])
        await self.pause(0.5)  # a node that has just rejoined is counting its files
        for node in self.serving:
            if self._has_alarm(node, f"--from {node.data_dir}"):
                await self.fetch_back(node)

    async def finish(self) -> None:
        """Check that everything that could be recovered is readable through the leader, and lift the GC pause."""
        await self.follow_alarms()
        await self.check_recovery()
        for key in sorted(self._fetched):
            await self._store(key)
        self._fetched.clear()
        self.readable |= self._recoverable
        await self.until_all_follow()
        await self.check(only_on=[self.leader])
        await self.lift()

    async def lift(self) -> None:
        self.oracle.give_up(await self._missing_files())

        async def lift() -> bool:
            if self.leader.ready.full.recovery.gc_pause.reason:
                await self.cluster.command(self.leader, lambda client: client.lift_hold())
                self.note("lift")
            return not self.leader.ready.full.recovery.gc_pause.reason

        await self.retry(lift, "the GC pause is lifted")

    async def purge(self, key: str) -> None:
        """Purge a file, and wait until garbage collection has deleted its chunks and every older orphan."""
        self.note("purge")
        self.readable.remove(key)
        self.oracle.record(key, None)
        garbage = self._chunks.pop(key)
        await self._command(lambda client: client.remove(key, purge=True), "a file is purged")
        running = [node for node in self.cluster.nodes if node.running]
        await self.until(lambda: not any(garbage & node.stored.keys() for node in running), "garbage is deleted")
        await self.pause(1.5)
        await self.check()
