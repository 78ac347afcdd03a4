"""Actions on the nodes of the local cluster: add, start, stop and kill them. Also the menu of all nodes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import OperatorStatus
from dfs_core.problems.name_lists import some_names
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller_base import TASK_ORIGIN, Controller
from dfs_tui.cluster.events import OperatorsListed
from dfs_tui.cluster.shared_value_types import NOT_RUNNING, Level, NewNode, NodeProposal
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import BOARD
from dfs_tui.nodes.new_node_form import AddRequested
from dfs_tui.nodes.render import Consequences, consequences, is_or_are, it_or_them, log_line, names_of
from dfs_tui.nodes.state import NodeRow, NodeState, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import ask_name
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.cluster.node_processes import Supervisor

NODES_DEFAULT = 3  # the size of a new local cluster
NODES_MAX = 9  # local nodes share one machine's disk and memory
NODE_VIEWS = ("cluster", "nodes")  # the views whose rows are nodes
LOG_LINES = 1000


class NodeActions(Controller):
    """The controller for actions on nodes.

    An action applies to the marked nodes, or to the node under the cursor if none is marked. Nodes are passed by id, so
    a list that is reordered in the meantime cannot cause an action to hit the wrong node.
    """

    def chosen(self) -> list[NodeRow]:
        """Return the selected nodes, visible rows first. Unlike `selected`, it never warns, and so suits `can_...`."""
        if self.app.list_name not in NODE_VIEWS:
            return []
        rows = {row.id: row for row in node_rows(self.bridge.view)}
        return [rows[row] for row in self.app.lists.selected_rows() if row in rows]

    def selected(self) -> list[NodeRow]:
        """Return the selected nodes, and show a warning if there are none."""
        rows = self.chosen()
        if not rows:
            self.show_message("No node is selected.", Level.WARNING)
        return rows

    def _local(self, rows: Sequence[NodeRow]) -> list[NodeRow]:
        """Return those of `rows` whose processes this dashboard controls."""
        return [row for row in rows if row.local and not row.creation_failed and self.bridge.view.can_run_nodes]

    def _local_or_warn(self, rows: Sequence[NodeRow], verb: str) -> list[NodeRow]:
        """Return those of `rows` whose processes this dashboard controls. If it controls none of them, show why.

        `verb` names the action in the warning.
        """
        local = self._local(rows)
        if local or not rows:
            return local
        is_one = len(rows) == 1
        if all(row.creation_failed for row in rows):
            was = "was" if is_one else "were"
            message = (
                f"{names_of(rows)} {was} never created: press {KEY_OF['add']} to edit and retry {it_or_them(rows)},"
                f" or {KEY_OF['actions']} to discard {it_or_them(rows)}."
            )
        else:
            where = "it where it runs" if is_one else "them where they run"
            message = f"{names_of(rows)} {is_or_are(rows)} not in the local cluster: {verb} {where}."
        self.show_message(message, Level.WARNING)
        return []

    def _selected_running(self, verb: str) -> list[NodeRow]:
        """Return the selected local nodes that run, or show why there are none. `verb` names the action."""
        rows = self.selected()
        local = self._local_or_warn(rows, verb)
        running = [row for row in local if not row.has_ended]
        if local and not running:
            self.show_message(f"{names_of(local)} {is_or_are(rows)} not running.", Level.WARNING)
        return running

    def _show_why_none_can_start(self, rows: Sequence[NodeRow]) -> None:
        local = self._local_or_warn(rows, "start")
        if local and not any(row.has_ended for row in local):
            self.show_message(f"{names_of(local)} {is_or_are(rows)} already running.", Level.WARNING)

    def _run_node(self, operation: str, name: str) -> None:
        self.run(run_node(self.bridge, operation, name), operation, "nodes")

    def _one_by_one(
        self, operation: str, rows: Sequence[NodeRow], action: Callable[[Bridge, NodeRow], Awaitable[object]]
    ) -> None:
        """Run `action` on each node in turn, in the background. Each call reports its own result.

        All calls use the current cluster's bridge, even if the user switches clusters before the last one starts.
        """
        bridge = self.bridge

        async def go_through() -> None:
            for row in rows:
                await action(bridge, row)

        self.run(go_through(), operation, "nodes")
        self.app.lists.unmark()

    def _run_nodes(self, operation: str, rows: Sequence[NodeRow]) -> None:
        """Run `operation` (see `run_node`) on all `rows` concurrently. Each reports its own result."""
        for row in rows:
            self._run_node(operation, row.id)
        self.app.lists.unmark()

    def bring_up(self, words: Sequence[str]) -> None:
        """Handle `:up N`: bring the number of running local nodes to N, starting stopped nodes before adding new
        ones. Without N, start the nodes that exist.
        """
        local = self.bridge.view.local
        existing = {name: node for name, node in local.items() if node.wish is None}  # the others were never created
        if not words:
            wanted = len(existing) or NODES_DEFAULT
        elif words[0].isdecimal():
            wanted = int(words[0])
        else:
            wanted = 0  # refused below
        stopped = [name for name, node in existing.items() if node.state in NOT_RUNNING]
        running = sum(node.state not in NOT_RUNNING for node in local.values())
        if self.app.read_only:
            self.show_message("Cannot start nodes: this dashboard was opened with --read-only.", Level.WARNING)
        elif not self.bridge.view.can_run_nodes:
            self.show_message("This is not the local cluster: start its nodes where they run.", Level.WARNING)
        elif not 1 <= wanted <= max(NODES_MAX, len(existing)) or len(words) > 1:
            self.show_message(f"Give the number of nodes to run, such as ':up 5' (at most {NODES_MAX}).", Level.WARNING)
        elif running >= wanted:
            nodes_are = "node is" if running == 1 else "nodes are"
            advice = "; ':node stop' or ':node rm' reduces the number" if running > wanted else ""
            self.show_message(f"{running} {nodes_are} already running{advice}.", Level.WARNING)
        else:
            more_needed = wanted - running
            to_start = stopped[:more_needed]
            self.run(bring_up(self.bridge, wanted, to_start, new=more_needed - len(to_start)), "up", "nodes")

    def can_start(self) -> bool:
        if self.app.own_node.is_selected:
            return self.bridge.view.connection is not ConnectionState.LIVE and not self.app.machine_page.prevents_start
        return bool(self._to_start())

    def do_start(self) -> None:
        if self.app.own_node.is_selected:
            self.app.own_node.ask_start()
        elif rows := self._to_start():
            self.start(rows)
            if self.app.pane.part in NODE_VIEWS:
                self.app.lists.unmark()
        elif selection := self._selection_in_any_view():
            self._show_why_none_can_start(selection)
        else:
            self.show_message("No node is selected.", Level.WARNING)

    def start(self, rows: Sequence[NodeRow]) -> None:
        for row in rows:
            self._run_node("start", row.id)

    def names_to_start(self) -> list[str]:
        return [row.name for row in self._to_start()]

    def _to_start(self) -> list[NodeRow]:
        """Return the stopped local nodes that are selected, or all of them if none is."""
        stopped = self.stopped()
        if not stopped:
            return []
        selection = self._selection_in_any_view()
        return [row for row in stopped if row in selection] or stopped

    def _selection_in_any_view(self) -> list[NodeRow]:
        """Return the selected nodes or, in a view that lists none, the node that the user was last on."""
        if self.app.pane.part in NODE_VIEWS:
            return self.chosen()
        return [row for row in node_rows(self.bridge.view) if row.id == self.app.views.node]

    def stopped(self) -> list[NodeRow]:
        """Return the local nodes that this dashboard can start."""
        return [row for row in self._local(node_rows(self.bridge.view)) if row.has_ended]

    def _consequences(self, rows: Sequence[NodeRow]) -> Consequences:
        moving = sum(not transfer.ended for transfer in self.bridge.transfers.values())
        return consequences(self.bridge.view, *rows, moving=moving)

    def can_stop(self) -> bool:
        return any(not row.has_ended for row in self._local(self.chosen()))

    can_kill = can_restart = can_stop

    def do_stop(self) -> None:
        rows = self._selected_running("stop")
        if not rows:
            return
        effects = self._consequences(rows)
        stops = "stops cleanly and keeps its data" if len(rows) == 1 else "stop cleanly and keep their data"
        text = [f"{names_of(rows)} {stops}. {KEY_OF['start']} starts {it_or_them(rows)} again."]
        if effects.grave:
            text += ["", *effects.lines]
        stop = Answer(f"Stop {it_or_them(rows)}", lambda: self._run_nodes("stop", rows))
        self.confirm(f"Stop {names_of(rows)}?", text, stop, danger=effects.grave)

    def do_kill(self) -> None:
        rows = self._selected_running("kill")
        if not rows:
            return
        effects = self._consequences(rows)
        names = names_of(rows)
        them = it_or_them(rows)
        if len(rows) == 1:
            processes, keep_data, copies = "process", "keeps its data", "its copies"
        else:
            processes, keep_data, copies = "processes", "keep their data", "their copies"
        text = [
            f"The {processes} of {names} will end abruptly, as in a crash.",
            "",
            *effects.lines,
            f"{names} {keep_data}: {KEY_OF['start']} restarts {them}, and {copies} are available again immediately.",
        ]
        kill = partial(self._run_nodes, "kill", rows)
        if effects.grave:  # data would become unreadable, or the cluster would stop
            names_to_type = " ".join(row.name for row in rows)
            self.ask(ask_name(names_to_type, text, self.glyphs, verb="Kill"), lambda _: kill())
            return
        drain = partial(self.app.removal.ask_drain, rows, undo=False)
        answers = (Answer(f"Kill {them}", kill, key="x"), Answer(f"Drain {them} instead", drain, harmless=True))
        self.confirm(f"Kill {names}?", text, *answers, danger=True)

    def do_restart(self) -> None:
        rows = self._local_or_warn(self.selected(), "restart")
        if not rows:
            return
        if len(rows) == 1:
            text = [f"{rows[0].name} stops cleanly and starts again with its data. It takes a few seconds."]
        else:
            text = [f"{names_of(rows)} stop cleanly and start again with their data, one after the other."]

        def restart() -> None:
            self._one_by_one("restart", rows, lambda bridge, row: run_node(bridge, "restart", row.id))

        self.confirm(f"Restart {names_of(rows)}?", text, Answer(f"Restart {it_or_them(rows)}", restart))

    def can_node_log(self) -> bool:
        rows = [row for row in node_rows(self.bridge.view) if row.id == self.app.pane.selected_node()]
        return self.app.own_node.is_selected or bool(self._local(rows))

    def do_node_log(self) -> None:
        """Show the log of the node under the cursor."""
        if self.app.own_node.is_selected:
            self.app.own_node.open_log()
            return
        rows = [row for row in node_rows(self.bridge.view) if row.id == self.app.pane.selected_node()]
        if not rows:
            self.show_message("No node is selected.", Level.WARNING)
        elif local := self._local_or_warn(rows, "read the log of"):
            self.run(self._show_log(local[0].id), "log")

    async def _show_log(self, name: str) -> None:
        log = await node_log(self.bridge, name)
        if isinstance(log, str):
            self.show_message(f"The log of {name} cannot be read: {log}", Level.ERROR)
            return
        lines = [log_line(line) for line in log]
        dialog = TextDialog(f"Log of {name}", lines, self.glyphs, start="end", reload_hint="r reloads")
        if origin := TASK_ORIGIN.get():
            # A task's dialog is not opened if keys were pressed since the task began. This one only shows text, so
            # it may open anyway.
            TASK_ORIGIN.set(origin._replace(last_key_at=self.app.last_key_at))
        self.ask(dialog, lambda _: self.run(self._show_log(name), "log"))

    def can_actions(self) -> bool:
        """The action opens the menu of the selected row, which on Home may be a transfer instead of a node."""
        return self.app.can_do("hold") if self.app.pane.selected_transfer() else bool(self.chosen())

    def do_actions(self) -> None:
        if self.app.pane.selected_transfer():
            self.ask_action("Transfer", self.menu_items("hold", "cancel"), self.app.do)
            return
        rows = self.selected()
        if not rows:
            return
        items = self.menu_items("unlock") if any(row.state is NodeState.LOCKED for row in rows) else []
        if any(row.has_ended for row in rows):
            items += self.menu_items("start")
        items += self.menu_items("node_log", "add", "stop", "restart", "kill", "drain", "remove_node")
        if len(rows) == 1 and rows[0].node:
            items += self.menu_items("disks", "autolock", "rename_node")
        if self.app.key_context == BOARD:  # Home during an outage, when it shows the repair
            items += self.menu_items("limit_less", "limit_more")
        items += self.menu_items("settings", "alerts", "recovery", "lock", "drill", "doctor", "operators")
        self.ask_action(f"What to do with {names_of(rows)}, or the cluster", items, self.app.do)

    def open_add(self, new: NewNode, error: str = "") -> None:
        """Open the dialog for adding a node, prefilled from `new`. `error` is the reason why an earlier attempt
        failed.
        """
        if not self.bridge.view.can_run_nodes:
            self.app.machines.add("node")
            return
        if self.bridge.view.live and self.refuse_without_majority("add a node"):  # the first node needs none
            return
        from dfs_tui.nodes.add_dialog import AddNodeDialog

        dialog = AddNodeDialog(
            new,
            propose=partial(propose_node, self.bridge),
            list_directory=local_fs.list_directory,
            glyphs=self.glyphs,
            error=error,
        )
        self.ask(dialog, lambda wanted: self.run(add_node(self.bridge, wanted), "add", "nodes"))

    def edit_failed_node(self, name: str) -> bool:
        """Reopen the add dialog for a node whose creation failed, with its values and the error.

        Returns False if `name` is not such a node, or the dashboard is read-only.
        """
        failed = self.bridge.view.local.get(name)
        if failed is None or failed.wish is None or self.app.read_only:
            return False
        self.open_add(failed.wish, failed.error)
        return True


# -- background tasks: each stays with the cluster (`bridge`) on which it was started


async def run_node(bridge: Bridge, what: str, name: str) -> None:
    """Apply the operation `what` to the local node `name`, and report the result.

    `what` is "start", "stop", "restart", "kill" or "forget". The last one discards a node whose creation failed.
    """
    operations: dict[str, tuple[Callable[[Supervisor], Awaitable[None]], str, str]] = {
        "start": (lambda nodes: nodes.start(name), f"Started {name}", f"{name} did not start"),
        "stop": (lambda nodes: nodes.stop(name), f"Stopped {name}", f"{name} did not stop"),
        "restart": (lambda nodes: nodes.restart(name), f"Restarted {name}", f"{name} was not restarted"),
        "kill": (lambda nodes: nodes.kill(name), f"Killed {name}", f"{name} was not killed"),
        "forget": (lambda nodes: nodes.remove(name), f"Discarded {name}: it was never created", f"{name} was kept"),
    }
    operation, success_message, error_prefix = operations[what]
    command = "remove" if what == "forget" else what
    with bridge.track_action(f":node {command} {name}", error_prefix) as action:
        await bridge.source.manage(operation)
        action.message = success_message
        action.stops = "" if what == "start" else name  # the node that this action takes offline
        if what == "kill":
            action.advice = f"{KEY_OF['start']} starts it again"


async def freeze_node(bridge: Bridge, name: str, pid: int, for_s: float) -> None:
    """Suspend a local node's process for `for_s` seconds. It resumes immediately if this task is cancelled."""
    bridge.note(Level.WARNING, f"{name} is frozen for {for_s:.0f} s")
    line = f"kill -STOP {pid}; sleep {for_s:.0f}; kill -CONT {pid}  # {name}"
    with bridge.track_action(line, f"{name} was not frozen") as action:
        await bridge.source.manage(lambda nodes: nodes.freeze(name, for_s))
        action.message = f"{name} has resumed"


async def propose_node(bridge: Bridge, new: NewNode) -> NodeProposal | str:
    """Preview adding the node `new`. Return the proposal with any problems found, or an error message if that fails."""
    return await bridge.result_or_error(bridge.source.manage(lambda nodes: nodes.propose(new)))


async def add_node(bridge: Bridge, wanted: AddRequested) -> None:
    """Create a local node, join it to the cluster and start it. Its row shows the progress, or the error."""
    bridge.announce(f"Adding {wanted.new.name or 'a node'} ...")
    with bridge.track_action(wanted.line, "no node was added") as action:
        action.outcome = await bridge.source.manage(lambda nodes: nodes.add(wanted.new))
        action.message = f"Added {action.outcome}"


async def bring_up(bridge: Bridge, wanted: int, stopped: Sequence[str], new: int) -> None:
    """Start the nodes in `stopped`, then add `new` more, so that `wanted` are running. Stops at the first failure."""
    bridge.announce(f"Starting nodes: {_describe_bring_up(stopped, new)} ...")
    started: list[str] = []

    async def start(nodes: Supervisor) -> None:
        for name in stopped:
            await nodes.start(name)
            started.append(name)
        for _ in range(new):
            started.append(await nodes.add(NewNode()))
            bridge.announce(f"Added {started[-1]}")

    with bridge.track_action(f":up {wanted}", "not all nodes are up") as action:
        try:
            await bridge.source.manage(start)
        except SourceError as error:
            message = f"started {some_names(started)}, then failed: {error}" if started else str(error)
            raise SourceError(message) from error
        action.message = f"{some_names(started)} {'is' if len(started) == 1 else 'are'} now running"


async def node_log(bridge: Bridge, name: str) -> tuple[str, ...] | str:
    """Return the last lines of a local node's log file, or an error message if it cannot be read."""
    return await bridge.result_or_error(bridge.source.manage(lambda nodes: nodes.log(name, LOG_LINES)))


async def list_operators(bridge: Bridge) -> tuple[OperatorStatus, ...] | str:
    """Return the operators, and post them as an `OperatorsListed` event. On failure, return the error message."""

    async def fetch_with_names_of_inviters(client: Client) -> tuple[OperatorStatus, ...]:
        statuses = await client.operators()
        names = {peer.node: peer.name for peer in await client.peers()}
        names |= {operator.node: operator.name for operator in statuses}
        return tuple(
            replace(operator, invited_by=names.get(operator.invited_by, fmt.short_id(operator.invited_by)))
            for operator in statuses
        )

    operators = await bridge.result_or_error(bridge.source.call(fetch_with_names_of_inviters))
    if not isinstance(operators, str):
        bridge.receive(OperatorsListed(operators))
    return operators


def _describe_bring_up(stopped: Sequence[str], new: int) -> str:
    steps = []
    if stopped:
        steps.append(f"start {some_names(stopped)}")
    if new:
        steps.append(f"add {fmt.plural(new, 'node')}")
    return " and ".join(steps)
