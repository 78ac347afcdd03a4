"""The `:chaos` command: kill or freeze local nodes and cut connections for a while, to watch the cluster recover."""

from __future__ import annotations

import asyncio
import math
import random
import re
from collections.abc import Sequence

import msgspec

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.actions import freeze_node, run_node
from dfs_tui.nodes.render import consequences
from dfs_tui.nodes.state import GONE, node_rows
from dfs_tui.peers.actions import allow, ban
from dfs_tui.peers.state import PeerLink, peer_links
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

NODES_MIN = 3
SECONDS_DEFAULT = 30
SECONDS_MIN, SECONDS_MAX = 10, 3600
CUTS, FREEZES = 0.3, 0.3  # fractions of the rounds that cut a connection or freeze a node
_UNITS = {"": 1, "s": 1, "m": 60, "h": 3600}


class ChaosError(Exception):
    """A chaos run is not possible. The message explains why."""


class Step(msgspec.Struct, frozen=True):
    """One step of a chaos plan, due `at_s` seconds after the start.

    `action` is "kill", "start" or "freeze", which apply to `node`, or else "cut" or "mend" (restore), which apply to
    the connection between `node` and `other`. A cut connection or frozen process recovers by itself after `for_s`
    seconds.
    """

    at_s: float
    action: str
    node: str
    other: str = ""
    for_s: float = 0.0


class Plan(msgspec.Struct, frozen=True):
    """A chaos run: its duration, its random seed and its steps in order."""

    seconds: float
    seed: int
    steps: tuple[Step, ...]

    def steps_of(self, action: str) -> list[Step]:
        """Return the steps whose action is `action`."""
        return [step for step in self.steps if step.action == action]

    def describe_steps(self, action: str, limit: int = 4) -> str:
        """Describe the steps whose action is `action` in one line, listing at most `limit` of them."""
        steps = self.steps_of(action)
        each = (
            f"{step.node}{f' from {step.other}' * bool(step.other)} after {step.at_s:.0f} s" for step in steps[:limit]
        )
        return ", ".join(each) + (f" and {len(steps) - limit} more" if len(steps) > limit else "")


def plan(nodes: Sequence[str], seconds: float, seed: int) -> Plan:
    """Plan rounds of random failures among `nodes`. The first round kills nodes. The same seed gives the same plan.

    At most a minority of the nodes is down at any time, and all are started again before the next round. Raises
    ChaosError if there are too few nodes.
    """
    if len(nodes) < NODES_MIN:
        raise ChaosError(
            f"it needs {NODES_MIN} running local nodes; {KEY_OF['add']} adds one, {KEY_OF['start']} starts one"
        )
    rng = random.Random(seed)
    max_down = (len(nodes) - 1) // 2
    steps: list[Step] = []
    at = 1.0
    while at + 4 <= seconds:
        down = min(rng.uniform(4, 9), seconds - at)
        roll = rng.random() if steps else 1.0
        if roll < CUTS:
            one, other = rng.sample(sorted(nodes), 2)
            steps.append(Step(round(at, 1), "cut", one, other, math.ceil(down) + 1.0))
            steps.append(Step(round(at + down, 1), "mend", one, other))
        elif roll < CUTS + FREEZES:
            steps.append(Step(round(at, 1), "freeze", rng.choice(sorted(nodes)), for_s=round(down, 1)))
        else:
            victims = rng.sample(sorted(nodes), rng.randint(1, max_down))
            steps += [Step(round(at, 1), "kill", node) for node in victims]
            steps += [Step(round(at + down, 1), "start", node) for node in victims]
        at += down + rng.uniform(3, 6)
    return Plan(seconds, seed, tuple(steps))


def parse_duration(text: str) -> int:
    """Convert 30, 30s, 2m or 1h to seconds. Raises ChaosError if the text is invalid or the duration out of range."""
    found = re.fullmatch(r"([0-9]{1,6})([smh]?)", text.strip().casefold())
    seconds = int(found[1]) * _UNITS[found[2]] if found is not None else -1
    if not SECONDS_MIN <= seconds <= SECONDS_MAX:
        raise ChaosError(f"the duration must be {SECONDS_MIN}s to {SECONDS_MAX // 3600}h, like 30s or 2m; not '{text}'")
    return seconds


def describe_plan(chaos_plan: Plan) -> list[str]:
    """Return the paragraphs that describe a chaos plan in the confirmation dialog."""
    cuts, frozen = chaos_plan.describe_steps("cut"), chaos_plan.describe_steps("freeze")
    return [
        f"For {chaos_plan.seconds:.0f} s, nodes of this machine are killed, as in a crash, and started "
        "again some seconds later:",
        f"{chaos_plan.describe_steps('kill', 8)}.",
        *((f"Connections are cut for some seconds (a ban): {cuts}.",) if cuts else ()),
        *((f"A node is frozen for some seconds: {frozen}.",) if frozen else ()),
        "",
        "Most nodes always stay up, and no node is killed if files would become unreadable. At the end "
        "all nodes run again.",
        f"':chaos stop' ends it early; ':chaos {chaos_plan.seconds:.0f}s {chaos_plan.seed}' repeats this run.",
    ]


class Chaos(Controller):
    """Runs one chaos plan at a time.

    However the run ends, killed nodes are started again, frozen nodes resume and cut connections are restored.
    """

    def prepare(self) -> None:
        self._plan: Plan | None = None
        self._killed: list[str] = []  # killed by the plan and not started again yet
        self._cut: list[tuple[PeerLink, float]] = []  # each with the time at which its ban expires

    def run_command(self, arguments: tuple[str, ...]) -> None:
        """Handle `:chaos [30s] [SEED]` or `:chaos stop`. A run starts only after the user confirms it."""
        if arguments == ("stop",):
            self._stop_chaos()
            return
        try:
            chaos_plan = self._make_plan(arguments)
        except ChaosError as error:
            self.show_message(f"Cannot run :chaos: {error}", Level.WARNING)
            return
        self.confirm("Chaos?", describe_plan(chaos_plan), Answer("Do it", lambda: self._begin(chaos_plan)), danger=True)

    def _make_plan(self, arguments: tuple[str, ...]) -> Plan:
        if self.app.read_only:
            raise ChaosError("this dashboard was opened with --read-only")
        if not self.bridge.view.can_run_nodes:
            raise ChaosError("it works only on clusters whose nodes run on this machine")
        if self._plan is not None:
            raise ChaosError("it is already running; ':chaos stop' ends it")
        duration, seed = (*arguments, "", "")[:2]
        if seed and not seed.isdecimal():
            raise ChaosError(f"the seed must be a number, not '{seed}'")
        running = [row.id for row in node_rows(self.bridge.view) if row.local and row.node and row.state not in GONE]
        seconds = parse_duration(duration) if duration else SECONDS_DEFAULT
        return plan(running, seconds, int(seed) if seed else int(self.bridge.wall()) % 10_000)

    def _begin(self, chaos_plan: Plan) -> None:
        self._plan = chaos_plan
        self.app.enter("cluster")
        self.run(self._run_plan(chaos_plan), "chaos", "chaos", exclusive=True)

    async def _run_plan(self, chaos_plan: Plan) -> None:
        bridge, began = self.bridge, self.bridge.now()
        bridge.note(Level.WARNING, f"The chaos run begins: {chaos_plan.seconds:.0f} s, seed {chaos_plan.seed}")
        for step in chaos_plan.steps:
            await bridge.clock.sleep(max(began + step.at_s - bridge.now(), 0.0))
            await self._run_step(step)
        self._plan = None
        planned = ", ".join(
            fmt.plural(len(found), w) for w in ("kill", "freeze", "cut") if (found := chaos_plan.steps_of(w))
        )
        bridge.note(Level.INFO, f"Chaos is over (planned: {planned}); every node is running again")

    async def _run_step(self, step: Step) -> None:
        match step.action:
            case "kill" | "freeze":
                await self._kill_or_freeze(step)
            case "cut":
                await self._cut_link(step)
            case "mend":
                await self._restore_links()
            case _ if step.node in self._killed:
                await self._start_again(step.node)

    async def _kill_or_freeze(self, step: Step) -> None:
        """Kill the step's node or freeze it for a while, unless files would become unreadable or uploads would fail."""
        name = step.node
        row = next((row for row in node_rows(self.bridge.view) if row.id == name and row.state not in GONE), None)
        if row is None or consequences(self.bridge.view, row).grave:
            self.bridge.note(Level.INFO, f"The chaos run skips {name}: reads or uploads would fail without it")
        elif step.action == "kill":
            self._killed.append(name)
            await run_node(self.bridge, "kill", name)
        else:  # the node resumes immediately if the run or the dashboard ends
            await freeze_node(self.bridge, name, row.pid, step.for_s)

    async def _cut_link(self, step: Step) -> None:
        """Cut the connection between two nodes by making one ban the other.

        The node refuses the ban if it could then no longer reach a majority of the voters.
        """
        links = peer_links(self.bridge.view)
        link = next((each for each in links if (each.seen_by, each.name) == (step.node, step.other)), None)
        if link is not None and not link.peer.banned_s:
            self._cut.append((link, self.bridge.now() + step.for_s))
            await ban(self.bridge, link, (step.for_s, f"{step.for_s:.0f}s"))

    async def _restore_links(self) -> None:
        cut, self._cut = self._cut, []
        for link, until in cut:
            if self.bridge.now() < until:
                await allow(self.bridge, link)

    async def _start_again(self, name: str) -> None:
        self._killed.remove(name)
        await run_node(self.bridge, "start", name)

    def _stop_chaos(self) -> None:
        if self._plan is None:
            self.show_message("No chaos run is in progress.", Level.WARNING)
            return
        self.bridge.note(Level.INFO, "Chaos run stopped: restarting killed nodes and restoring cut connections")
        self.run(self.end(), "calm", "nodes")

    async def end(self, *, restore: bool = True) -> None:
        """Cancel the current chaos run, if any. If `restore` is true, restart killed nodes and restore connections."""
        self._plan = None
        self.app.workers.cancel_group(self.app, "chaos")
        if restore:
            await asyncio.gather(self._restore_links(), *(self._start_again(name) for name in list(self._killed)))
