"""Background workers: rows, and the requests they accept."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from dfs_core.client import WorkerStatus
from dfs_tui.cluster.state import ClusterView, node_names
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Item, Row, Tone, cell

WORKER_COLUMNS = (
    Column("node", "NODE", 8),
    Column("worker", "WORKER", 10),
    Column("state", "STATE", 10),
    Column("waiting", "WAITING", 9, align="right"),
    Column("done", "DONE", 8, align="right", priority=1),
    Column("rate", "RATE", 11, align="right", priority=2),
    Column("oldest", "OLDEST", 8, align="right", priority=3),
    Column("pace", "PACE", 5, align="right", priority=4),
    Column("said", "", 14, flex=1),
)
_TONES: dict[str, Tone] = {"busy": "accent", "resting": "", "idle": "dim", "paused": "warn", "stopped": "bad"}


def worker_rows(view: ClusterView) -> dict[str, tuple[str, WorkerStatus]]:
    """Row id → node name and worker, of all nodes that answer. Busy ones first, idle ones without work so far last."""
    names = node_names(view)
    found: list[tuple[str, str, WorkerStatus]] = []
    for link, workers in view.workers.items():
        told = view.reports.get(link)
        if link not in view.links or told is None:
            continue
        name = names.get(told.report.node, link)
        found += [(f"{link}/{worker.name}", name, worker) for worker in workers.values()]
    rank = {"busy": 0, "paused": 1, "stopped": 1, "idle": 3}
    found.sort(key=lambda row: (rank.get(row[2].state, 2), not row[2].done, row[2].name, len(row[1]), row[1]))
    return {row: (name, worker) for row, name, worker in found}


def worker_nodes(view: ClusterView) -> list[tuple[str, str]]:
    """Link and name of every node that reports its workers."""
    found = {row.rpartition("/")[0]: name for row, (name, _) in worker_rows(view).items()}
    return sorted(found.items(), key=lambda node: (len(node[1]), node[1]))


def paused_words(view: ClusterView) -> list[str]:
    """A line for each worker that is paused."""
    nodes: dict[str, list[str]] = {}
    if any(worker.paused for workers in view.workers.values() for worker in workers.values()):
        for name, worker in worker_rows(view).values():
            if worker.paused:
                nodes.setdefault(worker.name, []).append(name)
    return [f"{worker} is paused on {fmt.listed(found, 'nodes')}" for worker, found in sorted(nodes.items())]


def worker_state(worker: WorkerStatus) -> str:
    """The state in a word. A worker that is told to pause still completes its step."""
    return "pausing" if worker.paused and worker.state not in ("paused", "stopped") else worker.state


def worker_cells(name: str, worker: WorkerStatus, glyphs: Glyphs) -> Row:
    """One row."""
    state = worker_state(worker)
    rate = fmt.rate(worker.rate_bytes) if worker.rate_bytes > 0 else f"{worker.rate:.1f}/s" if worker.rate > 0 else ""
    return {
        "node": cell(fmt.printable(name), "strong"),
        "worker": cell(fmt.printable(worker.name)),
        "state": cell(fmt.printable(state), _TONES.get(state, "warn")),
        "waiting": cell(fmt.count(worker.waiting) if worker.waiting else glyphs.dot, "" if worker.waiting else "dim"),
        "done": cell(fmt.count(worker.done), "dim"),
        "rate": cell(rate),
        "oldest": cell(fmt.age(worker.oldest_s) if worker.oldest_s >= 0 else "", "dim"),
        "pace": cell(f"{worker.pace:g}", "dim"),
        "said": _said(worker),
    }


def _said(worker: WorkerStatus) -> Cell:
    """An error of the last ten minutes, else the worker's own text."""
    if worker.last_error and 0 <= worker.last_error_s < 600:
        return cell(f"{fmt.duration(worker.last_error_s)} ago: {fmt.printable(worker.last_error)}", "warn")
    return cell(fmt.printable(worker.detail), "dim")


def workers_empty(view: ClusterView) -> list[Cell]:
    """Shown if there are no rows."""
    if not view.reports:
        return [cell("No node has reported its workers yet.", "dim")]
    return [cell("This node reports no workers.", "dim")]


EVERY = "all"
WORKER_ACTIONS = ("pause", "resume", "pace")
PACE_MAX = 1000.0
# Without these workers, missing copies are not restored.
HEALING = frozenset(("resync", "audit", "rebalance"))
_PACES = (
    ("0", "n", "never rests"),
    ("1", "h", "works half of the time"),
    ("4", "f", "works a fifth of the time"),
    ("20", "t", "works a twentieth of the time"),
    ("100", "u", "works a hundredth of the time"),
)


class WorkerAt(msgspec.Struct, frozen=True):
    """A worker of one node: the link to the node, the node's name, and the worker's name."""

    link: str
    node: str
    worker: str


class WorkerRequest(msgspec.Struct, frozen=True):
    """A parsed `workers` command: the action, a worker (or all), and a node (empty: all)."""

    action: str
    worker: str
    node: str = ""
    pace: float = 0.0


def parse_worker_request(words: Sequence[str]) -> WorkerRequest | str:
    """Parse `pause scrub [n3]`, `resume all`, `pace scrub 4 [n3]`; a text says what is wrong."""
    action, *rest = words
    if action not in WORKER_ACTIONS:
        return f"The actions on a worker are {', '.join(WORKER_ACTIONS)}; not '{action}'."
    if not rest:
        return f"{action} which worker? 'all' is each of them."
    worker, *rest = rest
    pace = 0.0
    if action == "pace":
        said = rest.pop(0) if rest else ""
        try:
            pace = float(said)
        except ValueError:
            pace = -1.0
        if not 0.0 <= pace <= PACE_MAX:
            return f"A pace is rest divided by work, 0 to {PACE_MAX:g}: 'workers pace {worker} 4'."
    if len(rest) > 1:
        return "Name one node, or none for all of them."
    return WorkerRequest(action, worker, rest[0] if rest else "", pace)


def line_of(request: WorkerRequest) -> str:
    """The same request as a command."""
    pace = f" {request.pace:g}" if request.action == "pace" else ""
    return f":workers {request.action} {request.worker}{pace} {request.node}".rstrip()


def done_words(request: WorkerRequest, chosen: Sequence[WorkerAt]) -> str:
    """The result for these workers as text."""
    names = sorted({at.worker for at in chosen})
    many = len(names) > 1
    who = f"{fmt.listed(names, 'workers')} on {fmt.listed(sorted({at.node for at in chosen}), 'nodes')}"
    if request.action == "pace":
        verb, work = ("rest", "they work") if many else ("rests", "it works")
        return f"{who} now {verb} {request.pace:g} times as long as {work}"
    if request.action == "resume":
        return f"{who} {'go' if many else 'goes'} on"
    healing = [name for name in names if name in HEALING]
    said = f"{who} {'are' if many else 'is'} paused, also after a restart"
    return f"{said}; repair needs {'them' if len(healing) > 1 else 'it'}" if healing else said


def worker_items(at: WorkerAt, *, paused: bool, nodes: int) -> list[Item]:
    """All actions on the worker of a row, on its node and on all nodes."""
    every = "" if nodes > 1 else "no other node is reached from here"
    return [
        Item("resume" if paused else "pause", "P", "Resume" if paused else "Pause", f"{at.worker} on {at.node}"),
        Item("pace", "W", "Pace", f"how much {at.worker} on {at.node} rests"),
        Item("pause_every", "a", "Pause on all", f"{at.worker}, on {nodes} nodes", every),
        Item("resume_every", "u", "Resume on all", f"{at.worker}, on {nodes} nodes", every),
        Item("pace_every", "e", "Pace on all", f"how much {at.worker} rests, on {nodes} nodes", every),
        Item("scrub", "s", "Scrub now", f"{at.node} reads all its chunks again now"),
        Item("scrub_every", "S", "Scrub on all", f"{nodes} nodes read all their chunks again at once", every),
        Item("collect", "c", "Collect now", "free chunks without references"),
        Item("free", "f", "Make room", "see what can be deleted, and what that costs"),
    ]


def pace_items() -> list[Item]:
    """The paces in the menu. `:workers pace` accepts any number."""
    return [Item(pace, key, pace, text) for pace, key, text in _PACES]
