"""The table of background workers, and the commands and menus that control them."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from dfs_core.client import WorkerStatus
from dfs_core.natural_order import natural_key, sorted_naturally
from dfs_tui.cluster.state import ClusterView, node_names
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, MenuItem, Row, Tone, cell

WORKER_COLUMNS = (
    Column("node", "NODE", 8),
    Column("worker", "WORKER", 10),
    Column("state", "STATE", 10),
    Column("waiting", "WAITING", 9, align="right"),
    Column("done", "DONE", 8, align="right", priority=1),
    Column("rate", "RATE", 11, align="right", priority=2),
    Column("oldest", "OLDEST", 8, align="right", priority=3),
    Column("pace", "THROTTLE", 8, align="right", priority=4),
    Column("said", "", 14, flex=1),
)
_TONES: dict[str, Tone] = {"busy": "accent", "resting": "", "idle": "dim", "paused": "warn", "stopped": "bad"}


def worker_rows(view: ClusterView) -> dict[str, tuple[str, WorkerStatus]]:
    """Return (node name, worker status) by row id, for all nodes that the dashboard has a link to.

    Busy workers come first, and idle workers that have done nothing yet come last.
    """
    names = node_names(view)
    found: list[tuple[str, str, WorkerStatus]] = []
    for link, workers in view.workers.items():
        received = view.reports.get(link)
        if link not in view.links or received is None or (view.live and not view.is_up(link)):
            continue  # the workers of a silent node are unknown; if all are silent, the whole table is marked as stale
        name = names.get(received.report.node, link)
        found += [(f"{link}/{worker.name}", name, worker) for worker in workers.values()]
    rank = {"busy": 0, "paused": 1, "stopped": 1, "idle": 3}
    found.sort(key=lambda row: (rank.get(row[2].state, 2), not row[2].done, row[2].name, natural_key(row[1])))
    return {row: (name, worker) for row, name, worker in found}


def worker_nodes(view: ClusterView) -> list[tuple[str, str]]:
    """Return the (link name, node name) of every node that reports its workers."""
    found = {row.rpartition("/")[0]: name for row, (name, _) in worker_rows(view).items()}
    return sorted(found.items(), key=lambda node: natural_key(node[1]))


def worker_state(worker: WorkerStatus) -> str:
    """Return a worker's state as one word. It is "pausing" while a paused worker is still finishing its current
    step.
    """
    return "pausing" if worker.paused and worker.state not in ("paused", "stopped") else worker.state


def worker_cells(name: str, worker: WorkerStatus, glyphs: Glyphs) -> Row:
    """Return the cells of one row of the worker table. `name` is the name of the worker's node."""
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
        "said": _status_cell(worker),
    }


def _status_cell(worker: WorkerStatus) -> Cell:
    """Return the worker's last error if it is less than ten minutes old, or else the worker's status text."""
    if worker.last_error and 0 <= worker.last_error_s < 600:
        return cell(f"{fmt.duration(worker.last_error_s)} ago: {fmt.printable(worker.last_error)}", "warn")
    return cell(fmt.printable(worker.detail), "dim")


def workers_empty(view: ClusterView) -> list[Cell]:
    """Return the placeholder text for an empty worker table."""
    if not view.reports:
        return [cell("No node has reported its workers yet.", "dim")]
    return [cell("This node reports no workers.", "dim")]


ALL_WORKERS = "all"
WORKER_ACTIONS = ("pause", "resume", "pace")
PACE_MAX = 1000.0
# Missing copies are not repaired while these workers are paused.
REPAIR_WORKERS = frozenset(("resync", "audit", "rebalance"))
_PACES = (
    ("0", "works without pausing"),
    ("1", "works half of the time"),
    ("4", "works a fifth of the time"),
    ("20", "works a twentieth of the time"),
    ("100", "works a hundredth of the time"),
)


class WorkerAt(msgspec.Struct, frozen=True):
    """Identifies one background worker on one node.

    `link` is the name of the dashboard's connection to that node. `node` and `worker` are names too.
    """

    link: str
    node: str
    worker: str


class WorkerRequest(msgspec.Struct, frozen=True):
    """A parsed `:workers` command. `worker` may be "all", and an empty `node` means all nodes."""

    action: str
    worker: str
    node: str = ""
    pace: float = 0.0


def parse_worker_request(words: Sequence[str]) -> WorkerRequest | str:
    """Parse the arguments of `:workers`, such as `pause scrub [n3]`, `resume all` or `pace scrub 4 [n3]`.

    Returns an error message if they are not valid.
    """
    action, *rest = words
    if action not in WORKER_ACTIONS:
        return f"Unknown worker action '{action}': use one of {', '.join(WORKER_ACTIONS)}."
    if not rest:
        return f"Name the worker to {action}, or use 'all'."
    worker, *rest = rest
    pace = 0.0
    if action == "pace":
        text = rest.pop(0) if rest else ""
        try:
            pace = float(text)
        except ValueError:
            pace = -1.0
        if not 0.0 <= pace <= PACE_MAX:
            return f"Give a pace (idle time / work time) from 0 to {PACE_MAX:g}, like 'workers pace {worker} 4'."
    if len(rest) > 1:
        return "Name only one node, or leave it out to select all nodes."
    return WorkerRequest(action, worker, rest[0] if rest else "", pace)


def command_line_of(request: WorkerRequest) -> str:
    """Return the `:workers` command line that is equivalent to `request`."""
    pace = f" {request.pace:g}" if request.action == "pace" else ""
    return f":workers {request.action} {request.worker}{pace} {request.node}".rstrip()


def result_message(request: WorkerRequest, chosen: Sequence[WorkerAt]) -> str:
    """Return the message that confirms that `request` was applied to the workers `chosen`."""
    names = sorted({at.worker for at in chosen})
    many = len(names) > 1
    nodes = sorted_naturally({at.node for at in chosen})
    who = f"{fmt.names_or_count(names, 'workers')} on {fmt.names_or_count(nodes, 'nodes')}"
    if request.action == "pace":
        verb, work = ("idle", "they work") if many else ("idles", "it works")
        return f"{who} now {verb} {request.pace:g} times as long as {work}"
    if request.action == "resume":
        return f"{who} {'have' if many else 'has'} resumed"
    needed_for_repair = [name for name in names if name in REPAIR_WORKERS]
    text = f"{who} {'are' if many else 'is'} paused, even across restarts"
    return f"{text}; repair needs {'them' if len(needed_for_repair) > 1 else 'it'}" if needed_for_repair else text


def worker_items(at: WorkerAt, *, nodes: int) -> list[MenuItem]:
    """Return the menu items for the worker `at` that are no actions of the keymap. There are `nodes` nodes."""
    items = [
        MenuItem("pause_every", "Pause on all", f"{at.worker}, on {nodes} nodes"),
        MenuItem("resume_every", "Resume on all", f"{at.worker}, on {nodes} nodes"),
        MenuItem("pace_every", "Throttle on all", f"{at.worker}, on {nodes} nodes"),
        MenuItem("scrub", "Scrub now", f"read and verify all chunks on {at.node}"),
        MenuItem("scrub_every", "Scrub on all", f"read and verify all chunks on {nodes} nodes"),
        MenuItem("collect", "Collect now", "garbage-collect unreferenced chunks"),
        MenuItem("free", "Free up", "see what can be deleted, and what you would lose"),
    ]
    return [item for item in items if nodes > 1 or not item.id.endswith("_every")]


def pace_items() -> list[MenuItem]:
    """Return the menu of preset paces. The command `:workers pace` also accepts other values."""
    return [MenuItem(pace, pace, text) for pace, text in _PACES]
