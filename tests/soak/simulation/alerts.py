"""Live through weeks with one cluster, and have `alert_oracle.py` judge what its receivers get.

Each round causes or mends a few faults, and often lets a night or a holiday pass. It then waits until the receivers
know all that they must. At the end everything is mended, and the last message must be good. Every fifth seed has no
faults, only a day of ordinary life, and must send no alert at all. Seed 100 has a month of it.

The cluster has a receiver of each kind. Nodes crash, restart, sleep, are cut off or removed, backups stop, a laptop
overstays, and the ways to the receivers break. The things of `alert_things.py` fail, and the owner mutes some of that.
In ordinary life, a laptop sleeps, a synced disk is unplugged, and the nodes restart in turn.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from random import Random

from dfs_core.encoding.admin_messages import MemberChange
from dfs_core.errors import DfsError, NotFound
from dfs_core.problems.problem import SUGGESTION
from tests.soak.simulation.alert_cluster import ADDRESSES, AlertCluster, scaled_delays
from tests.soak.simulation.alert_oracle import DAY_S, DEADLINE_S, DUE_S, NOTICE_S, SHARE_S, WEEK_S, Group, Oracle, Truth
from tests.soak.simulation.alert_texts import (
    ABSENT,
    BACKUP,
    CLOCK,
    DISK,
    ERROR,
    FOLDER_KINDS,
    GATEWAY,
    MISSING,
    WAITING,
    WARNING,
    Trouble,
)
from tests.soak.simulation.alert_things import Things
from tests.soak.simulation.cluster import SimNode, run_seed

SHAPES = (  # none has a spare voter, so the oracle knows who votes
    {"nodes": 3},
    {"nodes": 3},
    {"nodes": 2, "vaults": 1},
    {"nodes": 3, "vaults": 1},
    {"nodes": 3, "laptop": True},
    {"nodes": 2, "witness": True, "laptop": True},
    {"nodes": 2, "laptop": True},  # that of every tenth seed: the laptop has the third copy
)
ROUNDS = 3
MONTH_SEED, MONTH_DAYS = 100, 30
NIGHT_S = 0.6 * DAY_S
DISKS_SHARE = 0.4  # of the nodes have three real disks, which cost more CPU time than one in memory
MUTED_BY = {  # the troubles that the mute of each kind of problem can cover
    "unreachable": (ABSENT,),
    "worker_paused": (ERROR, WARNING),
    "disk_lost": (DISK,),
    "gateway_certificate": (GATEWAY,),
    "folder_waiting": (WAITING,),
    "folder_failing": (MISSING,),
    "clock_wrong": (CLOCK,),
}
LAPTOP_AWAY_MS = 90 * 86_400_000  # longer than a run
BACKUP_KEY, BACKUP_EVERY_S = "last-backup", 1.5 * DAY_S
CRASHES, CRASH_DOWN_S, CRASH_UP_S = 4, 18, 1  # no single absence outlasts the delay
PAUSES_S = (0.4 * DAY_S, 2 * DAY_S, 8 * DAY_S)


class AlertSimulation:
    def __init__(self, seed: int, directory) -> None:
        self.stats = Counter()
        self.steps: list[str] = []
        self._random = Random(f"alerts {seed}")
        self._is_ordinary = seed % 5 == 0
        self._days = MONTH_DAYS if seed == MONTH_SEED else 1
        shapes = SHAPES[-1:] if seed % 10 == 0 else SHAPES[3:] if self._is_ordinary else SHAPES
        shape = dict(self._random.choice(shapes))
        self._has_laptop = shape.pop("laptop", False)
        self._cluster = AlertCluster(seed, directory, **shape)
        self._voters = {*range(1, shape["nodes"] + 1 + shape.get("witness", 0))}
        self._laptop: SimNode | None = None
        self._mail_nodes: set[int] = set()
        self._things = Things(self._cluster)
        self._is_laptop_overdue = False
        self._makes_backups = True
        self._backup_wall = 0.0
        self._mends: dict[str, Callable[[], Awaitable[bool | None]]] = {}  # False means that it cannot be done now
        self._oracle: Oracle

    async def run(self) -> Counter:
        cluster = self._cluster
        try:
            await self._set_up()
            began_wall = self._wall()
            await (self._live_ordinarily() if self._is_ordinary else self._live_with_faults())
            await self._mend_all()
            self._check_mail_command()
            self.stats["days"] = round((self._wall() - began_wall) / DAY_S)
            self.stats["seconds"] = round(cluster.loop.time())
            self.stats["duplicates"] = self._oracle.duplicates
            assert not (self._is_ordinary and self.stats["messages"]), "ordinary life has caused an alert"
            return self.stats
        except AssertionError as error:
            error.add_note("\n".join(self.steps))
            raise
        finally:
            await cluster.close()

    async def _live_with_faults(self) -> None:
        began_wall = self._wall()
        for number in range(ROUNDS):
            for _ in range(self._random.randint(1, 3)):
                await self._act()
                await self._wait(self._random.choice((0, 0, 1, 4)))
            if number == ROUNDS - 1:
                await self._all_off(max(PAUSES_S[0], began_wall + 2 * WEEK_S - self._wall()))
            elif self._random.random() < 0.3:
                await self._all_off(self._random.choice(PAUSES_S))
            await self._settle()

    async def _set_up(self) -> None:
        cluster = self._cluster
        await cluster.found()
        if self._has_laptop:
            await cluster.join("full", LAPTOP_AWAY_MS)
            self._laptop = cluster.nodes[-1]
        for node in cluster.nodes:
            has_disks = (
                node.ready.context.members.member(node.node_id).stores_chunks and self._random.random() < DISKS_SHARE
            )
            await cluster.equip(node, disks=has_disks, gateways=node in self._always_on(cluster.full_nodes))
        await asyncio.sleep(10)  # for the election
        for node in cluster.full_nodes:
            await self._things.sync_folders(node)
        await self._store_photo()
        first = cluster.nodes[0]
        await cluster.command(first, lambda client: client.confirm_recovery())
        await self._back_up(first)
        await cluster.command(first, lambda client: client.expect_backup(BACKUP_KEY, BACKUP_EVERY_S))
        for kind in ("webhook", "ntfy", "heartbeat"):
            await self._add_receiver(first, kind)
        for node in self._random.sample(self._always_on(cluster.full_nodes), self._random.randint(1, 2)):
            await self._add_receiver(node, "mail")
        numbers = {node.node_id.short: node.number for node in cluster.nodes}
        self._note(f"nodes {numbers}, voters {self._voters}, laptop {self._has_laptop}, mail on {self._mail_nodes}")
        self._oracle = Oracle(numbers, self._truth(), cluster.loop.time())
        cluster.on_arrival = self._arrived
        await self._wait(5)

    async def _add_receiver(self, node: SimNode, kind: str) -> None:
        await self._cluster.command(node, lambda client: client.add_alert(kind, ADDRESSES[kind]))
        if kind == "mail":
            self._mail_nodes.add(node.number)

    def _check_mail_command(self) -> None:
        for node in self._cluster.nodes:
            has_it = any(ADDRESSES["mail"].encode() in file.read_bytes() for file in node.data_dir.glob("state.*"))
            assert has_it == (node.number in self._mail_nodes), f"node {node.number} has the mail command: {has_it}"

    async def _back_up(self, node: SimNode) -> None:
        await self._cluster.ask(node, node.ready.store(BACKUP_KEY, b"done"))
        self._backup_wall = self._wall()

    # -- the truth

    def _wall(self) -> float:
        return self._cluster.wall()

    def _always_on(self, nodes: list[SimNode]) -> list[SimNode]:
        return [node for node in nodes if node is not self._laptop]

    def _truth(self) -> Truth:
        cluster = self._cluster
        awake = {node.number for node in cluster.nodes if cluster.is_awake(node)}
        full = frozenset(node.number for node in cluster.full_nodes)
        routes = {(node, kind) for node in full for kind in ADDRESSES if kind != "mail" or node in self._mail_nodes}
        is_overdue = self._wall() - self._backup_wall > BACKUP_EVERY_S
        expected = cluster.nodes if self._is_laptop_overdue else self._always_on(cluster.nodes)
        return Truth(
            groups=frozenset(frozenset(side) for side in (awake & cluster.cut_off, awake - cluster.cut_off) if side),
            always_on=frozenset(node.number for node in expected),
            full=full,
            voters=frozenset(self._voters),
            with_gateways=frozenset(cluster.gateways),
            troubles=frozenset(self._things.failed | ({Trouble(BACKUP)} if is_overdue else set())),
            routes=frozenset(routes - cluster.broken),
        )

    def _observe(self) -> None:
        self._oracle.observe(self._truth(), self._cluster.loop.time(), self._wall())

    def _arrived(self, node: SimNode, kind: str, text: str, is_good: bool) -> None:
        self._observe()
        self._oracle.arrived(node.number, kind, text, is_good)
        self.stats["heartbeats" if kind == "heartbeat" else "messages"] += 1
        if kind != "heartbeat":
            self._note(f"  {kind} from {node.number}, {'good' if is_good else 'bad'}: {text!r}")

    def _note(self, text: str) -> None:
        self.steps.append(f"{self._cluster.loop.time():6.1f} {text}")

    def _node(self, number: int) -> SimNode:
        return next(node for node in self._cluster.nodes if node.number == number)

    def _home(self, steady_s: float) -> Group:
        """Return the nodes that have had a majority for `steady_s`, if there are any."""
        truth = self._oracle.truth
        homes = (group for group in truth.groups if truth.has_majority(group))
        return next((group for group in homes if self._oracle.is_steady(group, steady_s)), frozenset())

    # -- waiting

    async def _wait(self, seconds: int) -> None:
        self._observe()
        for _ in range(seconds):
            await asyncio.sleep(1)
            self._observe()
            self._cluster.check_failures()
            assert not self._oracle.faults, self._oracle.faults[0]
            is_due = self._makes_backups and self._wall() - self._backup_wall > PAUSES_S[0]
            is_dated_right = all(each.kind != CLOCK for each in self._things.failed)  # otherwise it might not count
            if is_due and is_dated_right and (home := self._home(steady_s=8)):
                with suppress(DfsError):  # the nodes are still connecting
                    await self._back_up(self._node(min(home & self._oracle.truth.full)))
                    self._note("back up")
                self._observe()

    async def _settle(self, *, is_last: bool = False) -> None:
        """Wait until nothing is owed to any receiver. Often go on until the problems have outlasted their delay."""
        loop = self._cluster.loop
        began = loop.time()
        is_patient = self._random.random() < 0.6
        await self._wait(self._random.randint(2, 12))
        while True:
            debts = await self._unpaid_debts()
            if is_last:
                debts += [f"{kind} lacks the all-clear" for kind in self._oracle.without_all_clear()]
            waited_s = loop.time() - began
            if not debts and not (is_patient and waited_s <= DUE_S + 2 and self._oracle.is_unwatched()):
                return
            if waited_s >= DEADLINE_S:
                await self._note_problems()
                raise AssertionError(f"after {waited_s:.0f} s: {'; '.join(debts)}")
            await self._wait(2)

    async def _note_problems(self) -> None:
        for node in filter(self._cluster.is_awake, self._cluster.full_nodes):
            problems = (await self._cluster.ask(node, node.ready.status())).problems
            self._note(f"{node.number} lists {[each.text for each in problems if each.severity != SUGGESTION]}")

    async def _unpaid_debts(self) -> list[str]:
        unpaid = []
        for group, kind, debt in self._oracle.debts():
            if self._oracle.truth.reaches(group, kind):
                unpaid.append(f"{kind} has not got {debt} from the nodes {sorted(group)}")
            elif not await self._lists_as_unreachable(group, kind):
                unpaid.append(f"the nodes {sorted(group)} do not list that {kind} cannot get {debt}")
        return unpaid

    async def _lists_as_unreachable(self, group: Group, kind: str) -> bool:
        node = self._node(min(group & self._oracle.truth.full))
        status = await self._cluster.ask(node, node.ready.status())
        return any(each.kind == "alert_undelivered" and kind in each.summary for each in status.problems)

    # -- ordinary life

    async def _live_ordinarily(self) -> None:
        """Each night the laptop sleeps and a synced USB disk is unplugged. Now and then all nodes are upgraded."""
        cluster = self._cluster
        usb = Trouble(MISSING, self._random.choice(cluster.full_nodes).number, "usb")
        for day in range(self._days):
            await self._cause(usb)
            await self._travel()
            await self._wait(int(NOTICE_S))
            await self._store_photo()
            await self._all_off(NIGHT_S)
            await self._wait(int(DUE_S))
            await self._travel()
            await self._wait(10)
            assert await self._mend(f"end {usb}")
            await self._wait(int(NOTICE_S))
            for node in cluster.nodes if day % 7 == 0 else ():
                await self._restart(node)
            await self._all_off(DAY_S - NIGHT_S)
            await self._wait(int(NOTICE_S))

    async def _store_photo(self) -> None:
        node = self._cluster.nodes[0]
        await self._cluster.ask(node, node.ready.store(f"photo {len(self.steps)}", self._random.randbytes(20_000)))

    async def _act(self) -> None:
        actions = {self._restart: 2, self._travel: 2 * self._has_laptop, self._overstay: self._has_laptop}
        actions |= {self._lose_node: 4, self._fail_thing: 8, self._break_routes: 3, self._end_backups: 1}
        actions |= {self._mute: 2, self._remove_node: 1, self._crash_loop: 1, self._mend: 3 * len(self._mends)}
        (action,) = self._random.choices([*actions], [*actions.values()])
        self.stats[action.__name__.lstrip("_")] += 1
        await action()
        self._observe()

    def _choose_node(self) -> SimNode | None:
        """Return an awake node. The leader is likelier, because most depends on it."""
        awake = list(filter(self._cluster.is_awake, self._cluster.nodes))
        leaders = [node for node in awake if not node.is_vault and node.ready.context.consensus.leads]
        return self._random.choice(awake + 2 * leaders) if awake else None

    async def _restart(self, node: SimNode | None = None) -> None:
        """Restart a node, as for an upgrade."""
        if node := node or self._choose_node():
            self._note(f"restart {node.number}")
            await self._cluster.stop(node)
            await self._wait(1)
            await self._cluster.start(node)
            await self._wait(int(NOTICE_S) if self._is_ordinary else 0)  # the scaled delay is too short for a series

    async def _travel(self) -> None:
        if self._laptop is None:
            return
        name = f"bring back {self._laptop.number}"
        if name in self._mends:
            await self._mend(name)
        else:
            await self._lose_node(self._laptop)

    async def _all_off(self, seconds: float) -> None:
        """Let `seconds` pass while each machine sleeps or is shut down."""
        cluster = self._cluster
        self._note(f"all off for {seconds / DAY_S:.1f} days")
        awake = list(filter(cluster.is_awake, cluster.nodes))
        for node in self._random.sample(awake, len(awake)):
            if self._random.random() < 0.25:
                await cluster.stop(node)
            else:
                cluster.suspend(node)
            await self._wait(self._random.random() < 0.3)
        cluster.skip(seconds)
        await self._wait(self._random.choice((0, 15)))  # only on some systems do the links time out during a sleep
        for node in self._random.sample(awake, len(awake)):
            await self._bring_up(node)
            await self._wait(self._random.random() < 0.3)

    async def _bring_up(self, node: SimNode) -> None:
        if node.number in self._cluster.asleep:
            self._cluster.wake(node)
        elif not node.running:
            await self._cluster.start(node)

    # -- faults

    async def _lose_node(self, node: SimNode | None = None) -> None:
        cluster = self._cluster
        node = node or self._choose_node()
        if node is None or f"bring back {node.number}" in self._mends:
            return
        way = self._random.choice(("kill", "cut the power of", "put to sleep", "cut off", "cut off"))
        self._note(f"{way} {node.number}")
        if way == "cut off":
            cluster.cut_off.add(node.number)
            cluster.rewire()
        elif way == "put to sleep":
            cluster.suspend(node)
        else:
            await cluster.kill(node, silently=way != "kill")
        self._mends[f"bring back {node.number}"] = partial(self._bring_back, node)

    async def _bring_back(self, node: SimNode) -> None:
        self._cluster.cut_off.discard(node.number)
        self._cluster.rewire()
        await self._bring_up(node)

    async def _crash_loop(self) -> None:
        """Let a node die soon after each of its starts, while the others have a majority without it."""
        cluster, truth = self._cluster, self._oracle.truth
        node = self._choose_node()
        home = self._home(SHARE_S)
        if node in (None, self._laptop) or node.number not in home or not truth.has_majority(home - {node.number}):
            return
        self._note(f"crash loop of {node.number}")
        began_at = cluster.loop.time()
        for _ in range(CRASHES):
            await cluster.kill(node, silently=False)
            await self._wait(CRASH_DOWN_S)
            await cluster.start(node)
            await self._wait(CRASH_UP_S)
        self._oracle.watched_crash_loop(node.number, began_at, home - {node.number})

    async def _fail_thing(self, like: Trouble | None = None) -> None:
        """Let a thing fail, often one of the same kind and machine as a thing that has failed already."""
        failed = sorted(self._things.failed)
        if like is None and failed and self._random.random() < 0.4:
            like = self._random.choice(failed)
        node = self._node(like.node) if like else self._choose_node()
        possible = list(self._things.possible(node)) if node else []
        kinds = sorted({each.kind for each in possible})
        kinds += [DISK] * 3 * (DISK in kinds)  # only some nodes have several
        if kinds:
            kind = like.kind if like and like.kind in kinds else self._random.choice(kinds)
            await self._cause(self._random.choice([each for each in possible if each.kind == kind]))

    async def _cause(self, trouble: Trouble) -> None:
        if await self._set(trouble, fails=True):
            self._note(f"cause {trouble}")
            self.stats[trouble.kind] += 1
            self._mends[f"end {trouble}"] = partial(self._set, trouble, fails=False)

    async def _set(self, trouble: Trouble, *, fails: bool) -> bool:
        node, is_folder = self._node(trouble.node), trouble.kind in FOLDER_KINDS
        if not self._cluster.is_awake(node) or (is_folder and node.number not in self._home(steady_s=8)):
            return False
        is_done = await self._things.set(node, trouble, fails=fails)
        self._oracle.clock_set(node.clock.wall() - self._wall())
        await self._wait(2 * is_folder)  # until the other nodes know the report
        return is_done

    async def _mute(self) -> None:
        """Mute a problem after its alert. Then often another thing fails, or the same one again."""
        if not self._things.failed:
            await self._fail_thing()
        await self._settle()
        home = self._home(NOTICE_S + SHARE_S)
        visible = sorted(self._oracle.truth.visible_to(home)) if home else []
        choices = [(name, each) for name, kinds in MUTED_BY.items() for each in visible if each.kind in kinds]
        vias = [node for node in sorted(home & self._oracle.truth.full) if Trouble(CLOCK, node) not in visible]
        if not choices or not vias:
            return
        name, trouble = self._random.choice(choices)
        for_s = self._random.choice((DAY_S, 30 * DAY_S))
        with suppress(NotFound):  # it has only just begun
            await self._cluster.command(self._node(vias[0]), lambda client: client.mute_alerts(name, for_s))
            self._note(f"mute {name} for {for_s / DAY_S:.0f} days")
            self.stats["mutes"] += 1
            self._oracle.muted(MUTED_BY[name], home, for_s)
        if trouble.kind == ABSENT:
            return
        if self._random.random() < 0.6:
            await self._fail_thing(like=trouble)
            await self._settle()  # any other message would name it too
        elif await self._mend(f"end {trouble}"):
            await self._settle()
            await self._cause(trouble)

    async def _overstay(self) -> None:
        """Keep the laptop away for longer than it may be, while the others are off for most of that time."""
        laptop, home = self._laptop, self._home(NOTICE_S)
        if (
            laptop is None
            or len(home) < len(self._cluster.nodes)
            or not self._oracle.truth.knows_the_date(home - {laptop.number})
        ):
            return
        self._note("the laptop overstays")
        await self._allow_absence(DAY_S)
        await self._lose_node(laptop)
        await self._wait(int(DUE_S))  # until the start of its absence is saved
        await self._all_off(2 * DAY_S)
        self._is_laptop_overdue = True
        await self._settle()
        await self._mend(f"bring back {laptop.number}")
        await self._wait(int(NOTICE_S))
        self._is_laptop_overdue = False
        await self._allow_absence(LAPTOP_AWAY_MS / 1000)

    async def _allow_absence(self, away_s: float) -> None:
        change = MemberChange(str(self._laptop.node_id), away_s=away_s)
        await self._cluster.command(self._cluster.full_nodes[0], lambda client: client.change_layout(change))

    async def _break_routes(self) -> None:
        """Take a receiver down, or a node's internet, or only one node's way to one receiver."""
        if (node := self._choose_node()) is None:
            return
        kind = self._random.choice([*ADDRESSES])
        everyone = [each.number for each in self._cluster.full_nodes]
        nodes, kinds = self._random.choice(((everyone, [kind]), ([node.number], [*ADDRESSES]), ([node.number], [kind])))
        routes = {(each, kind) for each in nodes for kind in kinds} - self._cluster.broken
        self._note(f"break the ways from {nodes} to {kinds}")
        self._cluster.broken |= routes

        async def mend() -> None:
            self._cluster.broken -= routes

        self._mends.setdefault(f"mend the ways {sorted(routes)}", mend)

    async def _end_backups(self) -> None:
        async def resume() -> None:
            self._makes_backups = True

        self._note("end the backups")
        self._makes_backups = False
        self._mends["resume the backups"] = resume

    async def _remove_node(self) -> None:
        """Remove a node, as long as two full nodes and their majority remain."""
        cluster = self._cluster
        node = self._random.choice(cluster.nodes)
        home, voters = self._home(NOTICE_S) - {node.number}, self._voters - {node.number}
        others = [each for each in self._always_on(cluster.full_nodes) if each is not node]
        if len(others) < 2 or 2 * len(home & voters) <= len(voters):
            return
        self._note(f"remove {node.number}")
        via = next(each for each in others if each.number in home)
        storing = via.ready.context.members.layout.members
        copies = min(cluster.copies, sum(each.stores_chunks and each.node != node.node_id for each in storing))
        await cluster.command(via, lambda client: client.change_setting("copies", copies))
        await cluster.ask(via, via.ready.full.admission.remove(node.node_id))
        if node.number in cluster.asleep:
            cluster.wake(node)
        await cluster.kill(node, silently=True)
        cluster.nodes.remove(node)
        self._voters = voters
        self._laptop = None if node is self._laptop else self._laptop
        cluster.gateways.pop(node.number, None)
        gone = {each for each in self._things.failed if each.node == node.number}
        self._things.failed -= gone
        for name in (f"bring back {node.number}", *(f"end {each}" for each in gone)):
            self._mends.pop(name, None)

    async def _mend(self, name: str = "") -> bool:
        name = name or self._random.choice([*self._mends])
        if await self._mends[name]() is not False:
            self._note(name)
            del self._mends[name]
        self._observe()
        return name not in self._mends

    async def _mend_all(self) -> None:
        for name in sorted(self._mends):  # the nodes first
            while not await self._mend(name):
                await self._wait(2)
        if not self._mail_nodes & self._oracle.truth.full:
            await self._add_receiver(self._cluster.full_nodes[0], "mail")
        await self._settle(is_last=True)


def simulate_alerts(seed: int):
    """Run one seed. Return its statistics and its trace. Raises AssertionError, with the steps taken, if it fails."""
    with scaled_delays():
        return run_seed(seed, lambda directory: AlertSimulation(seed, directory).run())
