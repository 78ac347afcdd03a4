"""Actions on background workers, repair and its rate limit, and garbage collection."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from typing import TYPE_CHECKING

from dfs_core.client import InvalidInput, WorkerStatus
from dfs_core.client.texts.rate_text import refuse_bits
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import RepairLimitAsked
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.repair.render import format_limit, next_limit
from dfs_tui.repair.state import (
    ALL_WORKERS,
    WorkerAt,
    WorkerRequest,
    WorkerRow,
    command_line_of,
    link_of,
    pace_items,
    parse_worker_request,
    result_message,
    worker_items,
    worker_nodes,
    worker_rows,
)
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.confirm_dialogs import MenuDialog
from dfs_tui.widgets.filter import parse_size

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_REPAIR_ACTIONS = ("repair_now", "limit_less", "limit_more")
LIMIT_SETTING = "repair_bytes_s"  # the name of the cluster setting that limits the repair rate


class RepairActions(Controller):
    """The controller of the box Repair. A worker action applies to the marked workers, or to the one under the
    cursor.
    """

    def prepare(self) -> None:
        self._limiting = asyncio.Lock()  # so that two quick changes of the limit are applied in order

    # -- workers

    def _workers(self) -> dict[WorkerAt, WorkerStatus]:
        """Return the selected workers with their status. Shows a warning if there are none."""
        rows = worker_rows(self.bridge.view)
        row_ids = [row_id for row_id in self.app.lists.selected_rows() if row_id in rows]
        if not row_ids:
            self.show_message("No worker is selected.", Level.WARNING)
        return {_worker_at(row_id, rows[row_id]): rows[row_id].status for row_id in row_ids}

    def _matching_workers(self, worker: str, node: str = "") -> list[WorkerAt]:
        """Return the workers named `worker` (or all, for "all") on the node `node`, or on every node if `node` is
        empty.
        """
        matching = [_worker_at(row_id, row) for row_id, row in worker_rows(self.bridge.view).items()]
        if worker != ALL_WORKERS:
            matching = [at for at in matching if at.worker == worker]
        if node:
            matching = [at for at in matching if at.node == node]
        return matching

    def can_pause_worker(self) -> bool:
        return self.app.pane.main_table().cursor_id in worker_rows(self.bridge.view)

    can_pace_worker = can_worker_actions = can_pause_worker

    def label_pause_worker(self) -> str:
        rows = worker_rows(self.bridge.view) if self.app.list_name == "repair" else {}
        if not rows:
            return ""
        workers = [rows[row_id].status for row_id in self.app.lists.selected_rows() if row_id in rows]
        return "Resume" if workers and all(worker.paused for worker in workers) else ""

    def do_pause_worker(self) -> None:
        workers = self._workers()
        running = [at for at, worker in workers.items() if not worker.paused]
        if running:
            self._apply("pause", running)
        else:
            self._apply("resume", list(workers))
        self.app.lists.unmark()

    def do_pace_worker(self) -> None:
        workers = self._workers()
        if workers:
            first = next(iter(workers.values()))
            self._ask_pace(list(workers), current_pace=first.pace)

    def _ask_pace(self, chosen: list[WorkerAt], *, current_pace: float = -1.0, everywhere: bool = False) -> None:
        first = chosen[0]
        if len(chosen) == 1:
            subject = f"{first.worker} on {first.node}"
        else:
            subject = f"{first.worker} and others ({len(chosen)} in all)"
        title = f"Throttle {subject}: idle time / work time"
        dialog = MenuDialog(title, pace_items(), self.glyphs, chosen=f"{current_pace:g}")

        def set_pace(pace: str) -> None:
            self._apply("pace", chosen, float(pace), everywhere=everywhere)
            self.app.lists.unmark()

        self.ask(dialog, set_pace)

    def _apply(self, action: str, chosen: Sequence[WorkerAt], pace: float = 0.0, *, everywhere: bool = False) -> None:
        """Apply `action` to the workers `chosen`.

        If `everywhere` is true, this is one command for the whole cluster. Otherwise there is one command per worker.
        """
        if everywhere and chosen:
            request = WorkerRequest(action, chosen[0].worker, pace=pace)
            self.run(set_workers(self.bridge, request, chosen), "workers")
            return
        for at in chosen:
            request = WorkerRequest(action, at.worker, at.node, pace)
            self.run(set_workers(self.bridge, request, [at]), "workers")

    def do_worker_actions(self) -> None:
        rows = worker_rows(self.bridge.view)
        row_id = self.app.pane.main_table().cursor_id
        if row_id not in rows:
            self.show_message("No worker is selected.", Level.WARNING)
            return
        at = _worker_at(row_id, rows[row_id])
        items = self.menu_items("pause_worker", "pace_worker")
        items += worker_items(at, nodes=len(worker_nodes(self.bridge.view)))
        items += self.menu_items(*_REPAIR_ACTIONS)
        title = f"What to do with {at.worker} on {at.node}"
        self.ask_action(title, items, lambda chosen: self._after_worker_actions(chosen, at))

    def _after_worker_actions(self, chosen: str, at: WorkerAt) -> None:
        """Run the menu item with the id `chosen`. An id that ends with "_every" stands for the action on all nodes."""
        action = chosen.removesuffix("_every")
        everywhere = chosen.endswith("_every")
        workers = self._matching_workers(at.worker) if everywhere else [at]
        if chosen in (*_REPAIR_ACTIONS, "pause_worker", "pace_worker"):
            self.app.do(chosen)
        elif action == "pace":
            self._ask_pace(workers, everywhere=everywhere)
        elif action == "scrub":
            nodes = worker_nodes(self.bridge.view) if everywhere else [(at.link, at.node)]
            self.run(scrub(self.bridge, nodes, everywhere=everywhere), "scrub")
        elif action in ("collect", "free"):
            self.run_worker_command(action, ())
        else:
            self._apply(action, workers, everywhere=everywhere)

    def run_worker_command(self, name: str, words: tuple[str, ...]) -> None:
        """Run the command `:workers ACTION WORKER [NODE]`, `:scrub [NODE]`, `:collect` or `:free`."""
        if not self.app.is_available("pause_worker"):
            self.show_message(f"Cannot run :{name}: this dashboard was opened with --read-only.", Level.WARNING)
        elif name == "collect":
            self.run(collect(self.bridge), "collect")
        elif name == "free":
            self.app.perform("free_space", context="space")
        elif name == "scrub":
            self._run_scrub_command(words)
        else:
            self._run_workers_command(words)

    def _run_scrub_command(self, words: tuple[str, ...]) -> None:
        nodes = worker_nodes(self.bridge.view)
        if words:
            nodes = [(link, name) for link, name in nodes if name == words[0]]
        if nodes:
            self.run(scrub(self.bridge, nodes, everywhere=not words), "scrub")
        else:
            self.show_message(self._unknown_node_message(words[0] if words else ""), Level.WARNING)

    def _run_workers_command(self, words: tuple[str, ...]) -> None:
        request = parse_worker_request(words)
        if isinstance(request, str):
            self.show_message(request, Level.WARNING)
            return
        chosen = self._matching_workers(request.worker, request.node)
        if chosen:
            self.run(set_workers(self.bridge, request, chosen), "workers")
        elif not self._matching_workers(ALL_WORKERS, request.node):
            self.show_message(self._unknown_node_message(request.node), Level.WARNING)
        else:
            names = ", ".join(sorted({at.worker for at in self._matching_workers(ALL_WORKERS)}))
            self.show_message(f"There is no worker {request.worker}; choose from {names}.", Level.WARNING)

    @staticmethod
    def _unknown_node_message(node: str) -> str:
        return f"Node {node} is unknown, or not connected to this dashboard." if node else "No node answers."

    # -- repair

    def do_repair_now(self) -> None:
        self.run(repair_now(self.bridge), "repair")

    def can_give_up_lost(self) -> bool:
        report = self.bridge.view.reference
        return report is not None and report.lost_chunks > 0

    def do_give_up_lost(self) -> None:
        from dfs_tui.repair.giving_up import GivingUp  # imported late, to keep startup fast

        self.run(GivingUp(self.app).begin(self.bridge), "list lost files")

    async def set_repair_rate(self, rate: str) -> None:
        """Run the command `:repair RATE`, which sets the repair rate limit."""
        try:
            refuse_bits(rate)
        except InvalidInput as error:
            self.show_message(f"{error}.", Level.WARNING)
            return
        bytes_s = parse_size(rate)
        if bytes_s is None:
            self.show_message(f"'{rate}' is not a rate: use 80M for 80 MiB/s, or 0 for no limit.", Level.WARNING)
        elif self.app.read_only:
            self.show_message("Cannot set the repair limit: this dashboard was opened with --read-only.", Level.WARNING)
        else:
            await limit_repair(self.bridge, bytes_s)

    def do_limit_less(self) -> None:
        self._step_limit(-1)

    def do_limit_more(self) -> None:
        self._step_limit(1)

    def _step_limit(self, step: int) -> None:
        """Change the repair limit to the next lower (`step` -1) or higher (`step` 1) one."""
        self.app.pump()  # apply pending events: the last key press may have changed the limit
        view = self.bridge.view
        report = view.reference
        if report is None or view.repair_limit < 0:
            self.show_message("The repair limit is not known yet.", Level.WARNING)
            return
        limit = next_limit(view.repair_limit, step, report.repair.rate)
        if limit == view.repair_limit:
            direction = "faster" if step > 0 else "slower"
            self.show_message(f"Repair cannot go {direction}: the limit is {format_limit(limit)}.")
            return
        self.bridge.receive(RepairLimitAsked(limit))  # show it without waiting for the nodes to confirm
        self.run(self._set_limit(limit), "limit")
        self.app.pump()

    async def _set_limit(self, limit: int) -> None:
        async with self._limiting:
            await limit_repair(self.bridge, limit)


def _worker_at(row_id: str, row: WorkerRow) -> WorkerAt:
    return WorkerAt(link=link_of(row_id), node=row.node_name, worker=row.status.name)


# -- background tasks: each stays with the cluster (`bridge`) on which it was started, and reports its result in one
# line


async def repair_now(bridge: Bridge) -> None:
    """Make the nodes start all pending repairs now, without waiting for their retry delays."""
    with bridge.track_action("dfs-core repair", "nothing was started", ":repair") as action:
        started = await bridge.source.call(lambda client: client.repair())
        action.message = f"Repair started on {fmt.plural(len(started.hurried), 'node')}, skipping retry delays"


async def limit_repair(bridge: Bridge, bytes_s: int) -> None:
    """Set the cluster's repair rate limit to `bytes_s` per node. 0 means no limit."""
    shell_command = f"dfs-core settings {LIMIT_SETTING} {bytes_s}"
    with bridge.track_action(shell_command, "the repair limit was not changed", f":repair rate {bytes_s}") as action:
        await bridge.source.call(lambda client: client.change_setting(LIMIT_SETTING, bytes_s))
        action.message = f"Repair is limited to {fmt.rate(bytes_s)} on each node" if bytes_s else "Repair has no limit"
    if action.failed:
        bridge.receive(RepairLimitAsked(-1))  # stop showing the limit that was asked for


async def set_workers(bridge: Bridge, request: WorkerRequest, chosen: Sequence[WorkerAt]) -> None:
    """Send `request` to the workers `chosen` concurrently, and report the result."""
    activity_id = bridge.begin(command_line_of(request))
    errors = await _collect_failures([(at.node, _set_worker(bridge, at, request)) for at in chosen])
    changed = [at for at in chosen if at.node not in errors]
    success = result_message(request, changed) if changed else ""
    _report_result(bridge, activity_id, success, errors, warn=request.action == "pause")


async def _set_worker(bridge: Bridge, at: WorkerAt, request: WorkerRequest) -> None:
    await bridge.source.call(lambda client: client.set_worker(at.worker, request.action, request.pace), at.link)


async def scrub(bridge: Bridge, nodes: Sequence[tuple[str, str]], *, everywhere: bool) -> None:
    """Start a scrub pass on each of `nodes`, which are (link name, node name) pairs, and report the result."""
    names = [name for _, name in nodes]
    activity_id = bridge.begin(":scrub" if everywhere else f":scrub {names[0]}")
    calls = [(name, bridge.source.call(lambda client: client.start_scrub(), link)) for link, name in nodes]
    errors = await _collect_failures(calls)
    scrubbing = [name for name in names if name not in errors]
    success = ""
    if scrubbing:
        verb = "is scrubbing its chunks" if len(scrubbing) == 1 else "are scrubbing their chunks"
        success = f"{fmt.names_or_count(scrubbing, 'nodes')} {verb}; :repair shows the progress"
    _report_result(bridge, activity_id, success, errors)


async def collect(bridge: Bridge) -> None:
    """Run garbage collection now, freeing the unreferenced chunks whose grace period has ended."""
    with bridge.track_action("dfs-core collect", "garbage collection did not run", ":collect") as action:
        report = await bridge.source.call(lambda client: client.collect())
        if report.off:
            action.message = f"Cannot collect garbage now: {report.off}"
            return
        action.message = f"{fmt.plural(report.chunks, 'chunk')} ({fmt.size(report.bytes)}) are being freed"
        waiting = report.pending.chunks - report.pending.condemned_chunks
        if waiting:
            action.message += f"; {fmt.plural(waiting, 'more')} still in the grace period"


async def _collect_failures(calls: Sequence[tuple[str, Awaitable[object]]]) -> dict[str, str]:
    """Await the (node name, call) pairs concurrently. Return the error message of each node whose call failed."""
    results = await asyncio.gather(*(call for _, call in calls), return_exceptions=True)
    errors: dict[str, str] = {}
    for (name, _), result in zip(calls, results, strict=True):
        if isinstance(result, SourceError):
            errors[name] = str(result)
        elif isinstance(result, BaseException):
            raise result
    return errors


def _report_result(
    bridge: Bridge, activity_id: str, success: str, errors: dict[str, str], *, warn: bool = False
) -> None:
    """Report the error message of each node in `errors`, and `success` for the other nodes unless it is empty."""
    for name, error in errors.items():
        bridge.note(Level.ERROR, f"{name}: {error}")
    if success:
        bridge.note(Level.WARNING if warn else Level.INFO, success)
    first_error = next(iter(errors.values()), "")
    bridge.end(activity_id, first_error or success, failed=bool(errors))
