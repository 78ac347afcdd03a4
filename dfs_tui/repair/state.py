"""The table of background workers, and the commands and menus that control them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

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
_RANKS = {"busy": 0, "paused": 1, "stopped": 1, "resting": 2, "idle": 3}  # the order of the table
_ERROR_SHOWN_S = 600


class WorkerRow(NamedTuple):
    """One row of the worker table. Its id is "LINK/WORKER", where LINK names the dashboard's connection to the node."""

    node_name: str
    status: WorkerStatus


def link_of(row_id: str) -> str:
    """Return the name of the connection through which the worker in this row is reached."""
    return row_id.rpartition("/")[0]


def worker_rows(view: ClusterView) -> dict[str, WorkerRow]:
    """Return the rows by their ids, for all nodes that the dashboard has a link to.

    Busy workers come first, and idle workers that have done nothing yet come last.
    """
    names = node_names(view)
    rows: list[tuple[str, WorkerRow]] = []
    for link, workers in view.workers.items():
        received = view.reports.get(link)
        if link not in view.links or received is None:
            continue
        if view.live and not view.is_up(link):
            continue  # the workers of a silent node are unknown; if all are silent, the whole table is marked as stale
        node_name = names.get(received.report.node, link)
        rows += [(f"{link}/{worker.name}", WorkerRow(node_name, worker)) for worker in workers.values()]
    return dict(sorted(rows, key=_table_order))


def _table_order(entry: tuple[str, WorkerRow]) -> tuple[object, ...]:
    _, (node_name, worker) = entry
    rank = _RANKS.get(worker.state, _RANKS["resting"])
    has_done_nothing = not worker.done
    return rank, has_done_nothing, worker.name, natural_key(node_name)


def worker_nodes(view: ClusterView) -> list[tuple[str, str]]:
    """Return the (link name, node name) of every node that reports its workers."""
    names_by_link = {link_of(row_id): row.node_name for row_id, row in worker_rows(view).items()}
    links = sorted(names_by_link, key=lambda link: natural_key(names_by_link[link]))
    return [(link, names_by_link[link]) for link in links]


def worker_state(worker: WorkerStatus) -> str:
    """Return a worker's state as one word. It is "pausing" while a paused worker is still finishing its current
    step.
    """
    return "pausing" if worker.paused and worker.state not in ("paused", "stopped") else worker.state


def worker_cells(name: str, worker: WorkerStatus, glyphs: Glyphs) -> Row:
    """Return the cells of one row of the worker table. `name` is the name of the worker's node."""
    state = worker_state(worker)
    return {
        "node": cell(fmt.printable(name), "strong"),
        "worker": cell(fmt.printable(worker.name)),
        "state": cell(fmt.printable(state), _TONES.get(state, "warn")),
        "waiting": cell(fmt.count(worker.waiting) if worker.waiting else glyphs.dot, "" if worker.waiting else "dim"),
        "done": cell(fmt.count(worker.done), "dim"),
        "rate": cell(_rate_text(worker)),
        "oldest": cell(fmt.age(worker.oldest_s) if worker.oldest_s >= 0 else "", "dim"),
        "pace": cell(f"{worker.pace:g}", "dim"),
        "said": _status_cell(worker),
    }


def _rate_text(worker: WorkerStatus) -> str:
    """Return the bytes per second, or the items per second for a worker that moves no data."""
    if worker.rate_bytes > 0:
        return fmt.rate(worker.rate_bytes)
    if worker.rate > 0:
        return f"{worker.rate:.1f}/s"
    return ""


def _status_cell(worker: WorkerStatus) -> Cell:
    """Return the worker's last error if it is recent, or else the worker's status text."""
    if worker.last_error and 0 <= worker.last_error_s < _ERROR_SHOWN_S:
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
            pace = -1.0  # refused below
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
    are_several = len(names) > 1
    nodes = sorted_naturally({at.node for at in chosen})
    subject = f"{fmt.names_or_count(names, 'workers')} on {fmt.names_or_count(nodes, 'nodes')}"
    if request.action == "pace":
        verb, work = ("idle", "they work") if are_several else ("idles", "it works")
        return f"{subject} now {verb} {request.pace:g} times as long as {work}"
    if request.action == "resume":
        return f"{subject} {'have' if are_several else 'has'} resumed"
    needed_for_repair = [name for name in names if name in REPAIR_WORKERS]
    text = f"{subject} {'are' if are_several else 'is'} paused, even across restarts"
    if needed_for_repair:
        text += f"; repair needs {'them' if len(needed_for_repair) > 1 else 'it'}"
    return text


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
    if nodes > 1:
        return items
    return [item for item in items if not item.id.endswith("_every")]


def pace_items() -> list[MenuItem]:
    """Return the menu of preset paces. The command `:workers pace` also accepts other values."""
    return [MenuItem(pace, pace, text) for pace, text in _PACES]
