"""`:chaos`: kill or freeze local nodes and cut links for a while, to watch the cluster recover."""

from __future__ import annotations

import asyncio
import math
import random
import re
from collections.abc import Sequence

import msgspec

from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.types import Level
from dfs_tui.nodes.actions import freeze_node, run_node
from dfs_tui.nodes.render import consequences
from dfs_tui.nodes.state import GONE, node_rows
from dfs_tui.peers.actions import allow, ban
from dfs_tui.peers.state import PeerLink, peer_links
from dfs_tui.widgets import format as fmt

NODES_LEAST = 3
SECONDS_DEFAULT = 30
SECONDS_LEAST, SECONDS_MOST = 10, 3600
CUTS, FREEZES = 0.3, 0.3  # shares of the rounds that cut a link or freeze a node
_UNITS = {"": 1, "s": 1, "m": 60, "h": 3600}


class NoPlan(Exception):
    """There can be no plan; the text says why."""


class Step(msgspec.Struct, frozen=True):
    """After `at_s` seconds: kill, start or freeze `node`, or cut or mend its link to `other`.

    `for_s`: after this time, a cut link or a frozen process recovers by itself.
    """

    at_s: float
    action: str
    node: str
    other: str = ""
    for_s: float = 0.0


class Plan(msgspec.Struct, frozen=True):
    """All steps in order."""

    seconds: float
    seed: int
    steps: tuple[Step, ...]

    def of(self, action: str) -> list[Step]:
        """The steps of this kind."""
        return [step for step in self.steps if step.action == action]

    def listed(self, action: str, most: int = 4) -> str:
        """The same as text."""
        steps = self.of(action)
        each = (
            f"{step.node}{f' from {step.other}' * bool(step.other)} after {step.at_s:.0f} s" for step in steps[:most]
        )
        return ", ".join(each) + (f" and {len(steps) - most} more" if len(steps) > most else "")


def plan(nodes: Sequence[str], seconds: float, seed: int) -> Plan:
    """Rounds of trouble among `nodes`; the first one kills a node. The same seed gives the same plan.

    At most a minority of the nodes is down at a time, and each is started again before the next trouble. NoPlan: there
    are too few nodes.
    """
    if len(nodes) < NODES_LEAST:
        raise NoPlan(f"it takes {NODES_LEAST} local nodes that run; a adds one, S starts one")
    dice = random.Random(seed)
    most = (len(nodes) - 1) // 2
    steps: list[Step] = []
    at = 1.0
    while at + 4 <= seconds:
        down = min(dice.uniform(4, 9), seconds - at)
        round_is = dice.random() if steps else 1.0
        if round_is < CUTS:
            one, other = dice.sample(sorted(nodes), 2)
            steps.append(Step(round(at, 1), "cut", one, other, math.ceil(down) + 1.0))
            steps.append(Step(round(at + down, 1), "mend", one, other))
        elif round_is < CUTS + FREEZES:
            steps.append(Step(round(at, 1), "freeze", dice.choice(sorted(nodes)), for_s=round(down, 1)))
        else:
            victims = dice.sample(sorted(nodes), dice.randint(1, most))
            steps += [Step(round(at, 1), "kill", node) for node in victims]
            steps += [Step(round(at + down, 1), "start", node) for node in victims]
        at += down + dice.uniform(3, 6)
    return Plan(seconds, seed, tuple(steps))


def seconds_of(text: str) -> int:
    """Convert 30, 30s, 2m or 1h to seconds. NoPlan: the text is something else, or the time too short or too long."""
    found = re.fullmatch(r"([0-9]{1,6})([smh]?)", text.strip().casefold())
    seconds = int(found[1]) * _UNITS[found[2]] if found is not None else -1
    if not SECONDS_LEAST <= seconds <= SECONDS_MOST:
        raise NoPlan(f"for how long? {SECONDS_LEAST}s to {SECONDS_MOST // 3600}h, like 30s or 2m; not '{text}'")
    return seconds


def words(made: Plan) -> list[str]:
    """The plan as text."""
    cuts, frozen = made.listed("cut"), made.listed("freeze")
    return [
        f"For {made.seconds:.0f} s, nodes of this machine are ended at once, as in a crash (SIGKILL), and started "
        "again some seconds later:",
        f"{made.listed('kill', 8)}.",
        *((f"Links are cut for some seconds (a ban): {cuts}.",) if cuts else ()),
        *((f"A node is frozen for some seconds (SIGSTOP): {frozen}.",) if frozen else ()),
        "",
        "Never more than a minority is down, and no node is killed if files would become unreadable. At the end "
        "all run again.",
        f"':chaos stop' ends it before; ':chaos {made.seconds:.0f}s {made.seed}' repeats this run.",
    ]


class Chaos(Controller):
    """One plan at a time. However it ends, killed nodes start again, frozen ones continue and cut links are mended."""

    def prepare(self) -> None:
        self._plan: Plan | None = None
        self._killed: list[str] = []  # killed by the plan and not started again yet
        self._cut: list[tuple[PeerLink, float]] = []  # with the end of each ban

    def obey(self, arguments: tuple[str, ...]) -> None:
        """Carry out `:chaos [30s] [SEED]` or `:chaos stop`. Asks before anything happens."""
        if arguments == ("stop",):
            self._stop_chaos()
            return
        try:
            made = self._planned(arguments)
        except NoPlan as error:
            self.say(f"No chaos: {error}", Level.WARNING)
            return
        self.confirm("Chaos?", words(made), ("c", "Do it", lambda: self._begin(made)), danger=True)

    def _planned(self, arguments: tuple[str, ...]) -> Plan:
        if self.app.read_only:
            raise NoPlan("this dashboard was opened with --read-only")
        if not self.bridge.view.can_run_nodes:
            raise NoPlan("it is for clusters whose nodes run on this machine")
        if self._plan is not None:
            raise NoPlan("it is already running; ':chaos stop' ends it")
        duration, seed = (*arguments, "", "")[:2]
        if seed and not seed.isdecimal():
            raise NoPlan(f"the seed is a number, not '{seed}'")
        running = [row.id for row in node_rows(self.bridge.view) if row.local and row.node and row.state not in GONE]
        seconds = seconds_of(duration) if duration else SECONDS_DEFAULT
        return plan(running, seconds, int(seed) if seed else int(self.bridge.wall()) % 10_000)

    def _begin(self, made: Plan) -> None:
        self._plan = made
        self.app.enter("cluster")
        self.run(self._carry_out(made), "chaos", "chaos", exclusive=True)

    async def _carry_out(self, made: Plan) -> None:
        bridge, began = self.bridge, self.bridge.now()
        bridge.note(Level.WARNING, f"Chaos begins: {made.seconds:.0f} s, seed {made.seed}")
        for step in made.steps:
            await bridge.clock.sleep(max(began + step.at_s - bridge.now(), 0.0))
            await self._take(step)
        self._plan = None
        planned = ", ".join(fmt.plural(len(found), w) for w in ("kill", "freeze", "cut") if (found := made.of(w)))
        bridge.note(Level.INFO, f"Chaos is over ({planned} planned), every node runs again")

    async def _take(self, step: Step) -> None:
        match step.action:
            case "kill" | "freeze":
                await self._stop(step)
            case "cut":
                await self._part(step)
            case "mend":
                await self._mend()
            case _ if step.node in self._killed:
                await self._start_again(step.node)

    async def _stop(self, step: Step) -> None:
        """Kill a node, or freeze it for a while, if the cluster can spare it."""
        name = step.node
        row = next((row for row in node_rows(self.bridge.view) if row.id == name and row.state not in GONE), None)
        if row is None or consequences(self.bridge.view, row).grave:
            self.bridge.note(Level.INFO, f"Chaos spares {name}: without it, some files could not be read or stored")
        elif step.action == "kill":
            self._killed.append(name)
            await run_node(self.bridge, "kill", name)
        else:  # it continues at once when the plan or this program ends
            await freeze_node(self.bridge, name, row.pid, step.for_s)

    async def _part(self, step: Step) -> None:
        """Cut a link. The node refuses if it would lose the majority."""
        links = peer_links(self.bridge.view)
        link = next((each for each in links if (each.seen_by, each.name) == (step.node, step.other)), None)
        if link is not None and not link.peer.banned_s:
            self._cut.append((link, self.bridge.now() + step.for_s))
            await ban(self.bridge, link, (step.for_s, f"{step.for_s:.0f}s"))

    async def _mend(self) -> None:
        cut, self._cut = self._cut, []
        for link, until in cut:
            if self.bridge.now() < until:
                await allow(self.bridge, link)

    async def _start_again(self, name: str) -> None:
        self._killed.remove(name)
        await run_node(self.bridge, "start", name)

    def _stop_chaos(self) -> None:
        if self._plan is None:
            self.say("There is no chaos to stop.", Level.WARNING)
            return
        self.bridge.note(Level.INFO, "Chaos is stopped; killed nodes start again, cut links are restored")
        self.run(self.end(), "calm", "nodes")

    async def end(self, *, restore: bool = True) -> None:
        """End the plan, if there is one. `restore`: undo what it did."""
        self._plan = None
        self.app.workers.cancel_group(self.app, "chaos")
        if restore:
            await asyncio.gather(self._mend(), *(self._start_again(name) for name in list(self._killed)))
