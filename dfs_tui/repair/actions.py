"""Actions on background workers, repair and its rate limit, and garbage collection."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from typing import TYPE_CHECKING

from dfs_core.client import WorkerStatus
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import RepairLimitAsked
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.repair.render import format_limit, next_limit
from dfs_tui.repair.state import (
    ALL_WORKERS,
    WorkerAt,
    WorkerRequest,
    command_line_of,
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
        found = [row for row in self.app.lists.selected_rows() if row in rows]
        if not found:
            self.show_message("No worker is selected.", Level.WARNING)
        return {_worker_at(row, rows[row]): rows[row][1] for row in found}

    def _matching_workers(self, worker: str, node: str = "") -> list[WorkerAt]:
        """Return the workers named `worker` (or all, for "all") on the node `node`, or on every node if `node` is
        empty.
        """
        every = [_worker_at(row, entry) for row, entry in worker_rows(self.bridge.view).items()]
        return [at for at in every if worker in (ALL_WORKERS, at.worker) and node in ("", at.node)]

    def can_pause_worker(self) -> bool:
        return self.app.pane.main_table().cursor_id in worker_rows(self.bridge.view)

    can_pace_worker = can_worker_actions = can_pause_worker

    def label_pause_worker(self) -> str:
        rows = worker_rows(self.bridge.view) if self.app.list_name == "repair" else {}
        found = [rows[row][1] for row in self.app.lists.selected_rows() if row in rows] if rows else []
        return "Resume" if found and all(worker.paused for worker in found) else ""

    def do_pause_worker(self) -> None:
        found = self._workers()
        running = [at for at, worker in found.items() if not worker.paused]
        self._set("pause" if running else "resume", running or list(found))
        self.app.lists.unmark()

    def do_pace_worker(self) -> None:
        found = self._workers()
        if found:
            self._ask_pace(list(found), now=next(iter(found.values())).pace)

    def _ask_pace(self, chosen: list[WorkerAt], *, now: float = -1.0, everywhere: bool = False) -> None:
        whose = chosen[0].worker + (
            f" on {chosen[0].node}" if len(chosen) == 1 else f" and others ({len(chosen)} in all)"
        )
        dialog = MenuDialog(f"Throttle {whose}: idle time / work time", pace_items(), self.glyphs, chosen=f"{now:g}")

        def after(pace: str) -> None:
            self._set("pace", chosen, float(pace), everywhere=everywhere)
            self.app.lists.unmark()

        self.ask(dialog, after)

    def _set(self, action: str, chosen: Sequence[WorkerAt], pace: float = 0.0, *, everywhere: bool = False) -> None:
        """Apply `action` to the workers `chosen`.

        If `everywhere` is true, this is one command for the whole cluster. Otherwise there is one command per worker.
        """
        groups = [(chosen, "")] if everywhere and chosen else [([at], at.node) for at in chosen]
        for group, node in groups:
            self.run(set_workers(self.bridge, WorkerRequest(action, group[0].worker, node, pace), group), "workers")

    def do_worker_actions(self) -> None:
        rows = worker_rows(self.bridge.view)
        row = self.app.pane.main_table().cursor_id
        if row not in rows:
            self.show_message("No worker is selected.", Level.WARNING)
            return
        at = _worker_at(row, rows[row])
        items = self.menu_items("pause_worker", "pace_worker")
        items += worker_items(at, nodes=len(worker_nodes(self.bridge.view)))
        items += self.menu_items(*_REPAIR_ACTIONS)
        title = f"What to do with {at.worker} on {at.node}"
        self.ask_action(title, items, lambda chosen: self._after_worker_actions(chosen, at))

    def _after_worker_actions(self, chosen: str, at: WorkerAt) -> None:
        action, everywhere = chosen.removesuffix("_every"), chosen.endswith("_every")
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
            self._set(action, workers, everywhere=everywhere)

    def run_worker_command(self, name: str, words: tuple[str, ...]) -> None:
        """Run the command `:workers ACTION WORKER [NODE]`, `:scrub [NODE]`, `:collect` or `:free`."""
        if not self.app.is_available("pause_worker"):
            self.show_message(f"Cannot run :{name}: this dashboard was opened with --read-only.", Level.WARNING)
        elif name == "collect":
            self.run(collect(self.bridge), "collect")
        elif name == "free":
            self.app.perform("free_space", context="space")
        elif name == "scrub":
            nodes = [node for node in worker_nodes(self.bridge.view) if not words or words[0] == node[1]]
            if nodes:
                self.run(scrub(self.bridge, nodes, everywhere=not words), "scrub")
            else:
                self.show_message(self._unknown_node_message(words[0] if words else ""), Level.WARNING)
        else:
            self._run_workers_command(words)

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
        bytes_s = parse_size(rate)
        if bytes_s is None:
            self.show_message(f"'{rate}' is not a rate: use 80M for 80 MiB/s, or 0 for no limit.", Level.WARNING)
        elif self.app.read_only:
            self.show_message("Cannot set the repair limit: this dashboard was opened with --read-only.", Level.WARNING)
        else:
            await limit_repair(self.bridge, bytes_s)

    def do_limit_less(self) -> None:
        self._limit(-1)

    def do_limit_more(self) -> None:
        self._limit(1)

    def _limit(self, step: int) -> None:
        self.app.pump()  # apply pending events: the last key press may have changed the limit
        view = self.bridge.view
        report = view.reference
        if report is None or view.repair_limit < 0:
            self.show_message("The repair limit is not known yet.", Level.WARNING)
            return
        limit = next_limit(view.repair_limit, step, report.repair.rate)
        if limit == view.repair_limit:
            self.show_message(
                f"Repair cannot go {'faster' if step > 0 else 'slower'}: the limit is {format_limit(limit)}."
            )
            return
        self.bridge.receive(RepairLimitAsked(limit))  # show it without waiting for the nodes to confirm
        self.run(self._set_limit(limit), "limit")
        self.app.pump()

    async def _set_limit(self, limit: int) -> None:
        async with self._limiting:
            await limit_repair(self.bridge, limit)


def _worker_at(row: str, entry: tuple[str, WorkerStatus]) -> WorkerAt:
    return WorkerAt(row.rpartition("/")[0], entry[0], entry[1].name)


# -- background tasks: each stays with the cluster (`bridge`) on which it was started, and reports its result in one
# line


async def repair_now(bridge: Bridge) -> None:
    """Make the nodes start all pending repairs now, without waiting for their retry delays."""
    with bridge.track_action("dfs-core repair", "nothing was started", ":repair") as action:
        started = await bridge.source.call(lambda client: client.repair())
        action.message = f"Repair started on {fmt.plural(len(started.hurried), 'node')}, skipping retry delays"


async def limit_repair(bridge: Bridge, bytes_s: int) -> None:
    """Set the cluster's repair rate limit to `bytes_s` per node. 0 means no limit."""
    line, again = f"dfs-core settings {LIMIT_SETTING} {bytes_s}", f":repair rate {bytes_s}"
    with bridge.track_action(line, "the repair limit was not changed", again) as action:
        await bridge.source.call(lambda client: client.change_setting(LIMIT_SETTING, bytes_s))
        action.message = f"Repair is limited to {fmt.rate(bytes_s)} on each node" if bytes_s else "Repair has no limit"
    if action.failed:
        bridge.receive(RepairLimitAsked(-1))


async def set_workers(bridge: Bridge, request: WorkerRequest, chosen: Sequence[WorkerAt]) -> None:
    """Send `request` to the workers `chosen` concurrently, and report the result."""
    activity_id = bridge.begin(command_line_of(request))
    failed = await _collect_failures([(at.node, _set(bridge, at, request)) for at in chosen])
    done = [at for at in chosen if at.node not in failed]
    _report_result(
        bridge, activity_id, result_message(request, done) if done else "", failed, warn=request.action == "pause"
    )


async def _set(bridge: Bridge, at: WorkerAt, request: WorkerRequest) -> None:
    await bridge.source.call(lambda client: client.set_worker(at.worker, request.action, request.pace), at.link)


async def scrub(bridge: Bridge, nodes: Sequence[tuple[str, str]], *, everywhere: bool) -> None:
    """Start a scrub pass on each of `nodes`, which are (link name, node name) pairs, and report the result."""
    activity_id = bridge.begin(":scrub" if everywhere else f":scrub {nodes[0][1]}")
    failed = await _collect_failures(
        [(name, bridge.source.call(lambda client: client.start_scrub(), link)) for link, name in nodes]
    )
    done = [name for _, name in nodes if name not in failed]
    verb = "is scrubbing its chunks" if len(done) == 1 else "are scrubbing their chunks"
    _report_result(
        bridge,
        activity_id,
        f"{fmt.names_or_count(done, 'nodes')} {verb}; :repair shows the progress" if done else "",
        failed,
    )


async def collect(bridge: Bridge) -> None:
    """Run garbage collection now, freeing the unreferenced chunks whose grace period has ended."""
    with bridge.track_action("dfs-core collect", "garbage collection did not run", ":collect") as action:
        found = await bridge.source.call(lambda client: client.collect())
        amount = f"{fmt.plural(found.chunks, 'chunk')} ({fmt.size(found.bytes)})"
        waiting = found.pending.chunks - found.pending.condemned_chunks
        waits = f"; {fmt.plural(waiting, 'more')} still in the grace period" if waiting else ""
        action.message = f"Cannot collect garbage now: {found.off}" if found.off else f"{amount} are being freed{waits}"


async def _collect_failures(calls: Sequence[tuple[str, Awaitable[object]]]) -> dict[str, str]:
    """Await the (node name, call) pairs concurrently. Return the error message of each node whose call failed."""
    found = await asyncio.gather(*(call for _, call in calls), return_exceptions=True)
    failed: dict[str, str] = {}
    for (name, _), error in zip(calls, found, strict=True):
        if isinstance(error, SourceError):
            failed[name] = str(error)
        elif isinstance(error, BaseException):
            raise error
    return failed


def _report_result(bridge: Bridge, activity_id: str, done: str, failed: dict[str, str], *, warn: bool = False) -> None:
    for name, why in failed.items():
        bridge.note(Level.ERROR, f"{name}: {why}")
    if done:
        bridge.note(Level.WARNING if warn else Level.INFO, done)
    first = next(iter(failed.values()), "")
    bridge.end(activity_id, first or done, failed=bool(failed))
