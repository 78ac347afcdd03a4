"""Actions on nodes: add, start, stop and kill local ones; drain and remove any node of the cluster.

The nodes preview changes that move or risk data, and the question shows the result. Removing is asked separately for
each node.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import LayoutPreviewed, MemberChange, OperatorStatus
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller import BEGUN, Controller
from dfs_tui.cluster.events import OperatorsListed
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import SAFE, node_names
from dfs_tui.cluster.types import RESTING, Level, NewNode, NodeProposal
from dfs_tui.nodes.new_node_form import AddRequested
from dfs_tui.nodes.render import (
    SHARES_MAX,
    Consequences,
    consequences,
    log_line,
    node_items,
    preview_line,
    preview_lines,
)
from dfs_tui.nodes.state import GONE, NodeRow, NodeState, node_rows, takers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import MenuDialog, ask_name
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.cluster.node_processes import Supervisor

NODES_WANTED = 3  # the default number of local nodes
NODES_MAX = 9  # local nodes share one disk and one memory
NODE_VIEWS = ("cluster", "nodes")  # their rows are nodes
LOG_LINES = 1000
NODE_ID_LENGTH = 64
HEIGHT_FOR_SHARES = 30  # lines of the screen; with fewer, the question leaves out the shares of the nodes
Text = list[str | Cell]
Found = LayoutPreviewed | str


class Nodes(Controller):
    """Actions apply to the marked nodes, else to the one under the cursor. Nodes are passed by id, so a moving list
    does no harm.
    """

    def selected(self) -> list[NodeRow]:
        """The selected nodes, those on screen first. Says so if there are none."""
        rows = {row.id: row for row in node_rows(self.bridge.view)}
        found = [rows[row] for row in self.app.lists.selected_rows() if row in rows]
        if not found:
            self.say("No node is selected.", Level.WARNING)
        return found

    def _here(self, verb: str, *, gone: bool | None = None, among: Sequence[NodeRow] | None = None) -> list[NodeRow]:
        """The selected local nodes; says why if there are none. `gone`: only stopped ones, or only running ones."""
        found = self.selected() if among is None else among
        here = [row for row in found if row.local and row.wish is None and self.bridge.view.can_run_nodes]
        fit = [row for row in here if gone is None or (row.state in GONE) is gone]
        one = len(found) == 1
        if found and all(row.wish is not None for row in found):
            was, what = "was" if one else "were", _it(found)
            said = f"{_named(found)} {was} never created: a edits {what} and tries again, ctrl+d forgets {what}."
            self.say(said, Level.WARNING)
        elif found and not here:
            was, where = ("was", "it where it runs") if one else ("were", "them where they run")
            self.say(f"{_named(found)} {was} not started on this machine: {verb} {where}.", Level.WARNING)
        elif here and not fit:
            does = ("runs" if one else "run") + " already" if gone else ("does not run" if one else "do not run")
            self.say(f"{_named(here)} {does}.", Level.WARNING)
        return fit

    def _run_node(self, what: str, name: str) -> None:
        self.run(run_node(self.bridge, what, name), what, "nodes")

    def _one_by_one(
        self, what: str, rows: Sequence[NodeRow], action: Callable[[Bridge, NodeRow], Awaitable[object]]
    ) -> None:
        """Do something to one node after the other. Each reports its own result.

        Another cluster may be on screen before the last node's turn.
        """
        bridge = self.bridge

        async def go_through() -> None:
            for row in rows:
                await action(bridge, row)

        self.run(go_through(), what, "nodes")
        self.app.lists.unmark()

    def _run_nodes(self, what: str, rows: Sequence[NodeRow]) -> None:
        """Do something to all nodes at the same time. Each reports its own result."""
        for row in rows:
            self._run_node(what, row.id)
        self.app.lists.unmark()

    def bring_up(self, words: Sequence[str]) -> None:
        """Run this many nodes on this machine: start stopped ones first, then add new ones."""
        wanted = int(words[0]) if words and words[0].isdecimal() else (0 if words else NODES_WANTED)
        here = self.bridge.view.local
        resting = [name for name, node in here.items() if node.state in RESTING and node.wish is None]
        running = sum(node.state not in RESTING for node in here.values())
        if not self.app.offers("add"):
            self.say("No node is started: this dashboard was opened with --read-only.", Level.WARNING)
        elif not self.bridge.view.can_run_nodes:
            self.say("The nodes of this cluster run elsewhere: start them where they are.", Level.WARNING)
        elif not 1 <= wanted <= NODES_MAX or len(words) > 1:
            self.say(f"How many? ':up 5' brings it to five nodes; up to {NODES_MAX} on one machine.", Level.WARNING)
        elif running >= wanted:
            more = "; ':node stop' or ':node rm' makes them fewer" if running > wanted else ""
            self.say(f"{running} {'node runs' if running == 1 else 'nodes run'} already{more}.", Level.WARNING)
        else:
            starts = resting[: wanted - running]
            work = bring_up(self.bridge, starts, wanted - running - len(starts))
            self.run(work, "up", "nodes")

    def do_start(self) -> None:
        listed = self.app.view_name in NODE_VIEWS
        found = self._here("start", gone=True, among=self._to_start(listed=listed))
        for row in found:
            self._run_node("start", row.id)
        if found and listed:
            self.app.lists.unmark()

    def _to_start(self, *, listed: bool) -> Sequence[NodeRow]:
        """The marked or selected nodes. If the selected one runs and only one other does not: that one."""
        rows = node_rows(self.bridge.view)
        found = self.selected() if listed else [row for row in rows if row.id == self.app.views.node]
        gone = [row for row in rows if row.local and row.wish is None and row.state in GONE]
        if len(found) != 1 or not found[0].local or found[0].wish is not None or found[0] in gone or not gone:
            return found
        if len(gone) == 1:
            return gone
        self.say(f"{_named(found)} runs already, and {_named(gone)} do not: select the one to start.", Level.WARNING)
        return []

    def _consequences(self, rows: Sequence[NodeRow]) -> Consequences:
        moving = sum(not transfer.ended for transfer in self.bridge.transfers.values())
        return consequences(self.bridge.view, *rows, moving=moving)

    def do_stop(self) -> None:
        found = self._here("stop", gone=False)
        if not found:
            return
        after = self._consequences(found)
        one = len(found) == 1
        ends = "stops cleanly and keeps its data" if one else "stop cleanly and keep their data"
        text = [f"{_named(found)} {ends}. S starts {_it(found)} again.", *(("", *after.lines) if after.grave else ())]
        stop = ("s", f"Stop {_it(found)}", lambda: self._run_nodes("stop", found))
        self.confirm(f"Stop {_named(found)}?", text, stop, danger=after.grave)

    def do_kill(self) -> None:
        found = self._here("kill", gone=False)
        if not found:
            return
        after = self._consequences(found)
        whose = fmt.named([f"{row.name} (pid {row.pid})" for row in found])
        one = len(found) == 1
        keeps, freezes = ("keeps its disk", "its chunks count") if one else ("keep their disks", "their chunks count")
        text = [
            f"The process{'' if one else 'es'} of {whose} {'ends' if one else 'end'} at once, as in a crash (SIGKILL).",
            "",
            *after.lines,
            f"{_named(found)} {keeps}: S starts {_it(found)} again, and {freezes} at once.",
        ]
        kill = partial(self._run_nodes, "kill", found)
        if after.grave:  # data would become unreadable, or the cluster would stop
            self.ask(ask_name(" ".join(row.name for row in found), text, self.glyphs, verb="Kill"), lambda _: kill())
            return
        drain = (f"Drain {_it(found)} instead", partial(self.ask_drain, found, undo=False))
        self.confirm(f"Kill {_named(found)}?", text, ("k", f"Kill {_it(found)}", kill), ("D", *drain), danger=True)

    def do_restart(self) -> None:
        found = self._here("restart")
        if not found:
            return
        if len(found) == 1:
            text = [f"{found[0].name} stops cleanly and starts again with its data. It takes a few seconds."]
        else:
            text = [f"{_named(found)} stop cleanly and start again with their data, one after the other."]

        def restart() -> None:
            self._one_by_one("restart", found, lambda bridge, row: run_node(bridge, "restart", row.id))

        self.confirm(f"Restart {_named(found)}?", text, ("r", f"Restart {_it(found)}", restart))

    def do_node_log(self) -> None:
        """Show the log of the node under the cursor."""
        rows = [row for row in node_rows(self.bridge.view) if row.id == self.app.pane.selected_node()]
        found = self._here("read the log of", among=rows)
        if found:
            self.run(self._show_log(found[0].id), "log")
        elif not rows:
            self.say("No node is selected.", Level.WARNING)

    async def _show_log(self, name: str) -> None:
        said = await node_log(self.bridge, name)
        if isinstance(said, str):
            self.say(f"The log of {name} cannot be read: {said}", Level.ERROR)
            return
        lines = [log_line(line) for line in said]
        dialog = TextDialog(f"Log of {name}", lines, self.glyphs, start="end", again="r reads again")
        if begun := BEGUN.get():
            BEGUN.set(begun._replace(key_at=self.app.key_at))  # keys that were pressed meanwhile do no harm to a text
        self.ask(dialog, lambda _: self.run(self._show_log(name), "log"))

    def do_actions(self) -> None:
        if self.app.pane.selected_transfer():
            self.app.perform("cancel")
            return
        found = self.selected()
        if not found:
            return
        items = node_items(found, can_run_nodes=self.bridge.view.can_run_nodes)
        self.ask(MenuDialog(f"What to do with {_named(found)}", items, self.glyphs), self.app.do)

    def do_add(self) -> None:
        if not self.edit_unmade(self.app.pane.selected_node()):
            self.open_add(NewNode())

    def open_add(self, new: NewNode, trouble: str = "") -> None:
        """Open the dialog for a new node, filled in with `new`. `trouble`: why adding it failed before."""
        if not self.bridge.view.can_run_nodes:
            self.say("Nodes are added where they run: 'dfs-core invite' prints a line to join with.", Level.WARNING)
            return
        from dfs_tui.nodes.add_dialog import AddNodeDialog

        dialog = AddNodeDialog(
            new,
            propose=partial(propose_node, self.bridge),
            list_folder=local_fs.list_folder,
            glyphs=self.glyphs,
            trouble=trouble,
        )
        self.ask(dialog, lambda wanted: self.run(add_node(self.bridge, wanted), "add", "nodes"))

    def edit_unmade(self, name: str) -> bool:
        """Open the dialog of a node that could not be created again, with the reason. False: it is no such node."""
        failed = self.bridge.view.local.get(name)
        if failed is None or failed.wish is None or self.app.read_only:
            return False
        self.open_add(failed.wish, failed.error)
        return True

    # -- any node of the cluster

    def _members(self, rows: Sequence[NodeRow]) -> list[NodeRow]:
        found = [row for row in rows if row.node]
        if not found:
            self.say("No node that the cluster knows is selected.", Level.WARNING)
        return found

    def _preview(self, rows: Sequence[NodeRow], state: str, ask: Callable[[list[NodeRow], Text], None]) -> None:
        """Preview a change, then ask. If the key is pressed again meanwhile, only the last preview counts."""
        self.run(self._find_out(rows, state, ask), "preview", "preview", exclusive=True)

    async def _find_out(self, rows: Sequence[NodeRow], state: str, ask: Callable[[list[NodeRow], Text], None]) -> None:
        found: list[tuple[NodeRow, Found]] = []
        for row in rows:
            change = MemberChange(row.node, state=state)
            would = await self.bridge.answer(self.bridge.source.ask(methodcaller("preview_layout", change)))
            if isinstance(would, LayoutPreviewed) and would.refused:
                self.say(f"{row.name} cannot be {state}: {would.refused}", Level.WARNING)
                return
            found.append((row, would))
        ask([row for row, _ in found], self._told(found))

    def _told(self, found: Sequence[tuple[NodeRow, Found]]) -> Text:
        if len(found) > 1:
            return [
                *(preview_line(row.name, would) for row, would in found),
                *self._few_left([row for row, _ in found]),
            ]
        would = found[0][1]
        if isinstance(would, str):
            return [cell(f"The effect is not known: {fmt.printable(would)}", "warn")]
        seen = max((sample.repair for sample in self.bridge.picture(self.glyphs).samples), default=0.0)
        shares = SHARES_MAX if self.app.size.height >= HEIGHT_FOR_SHARES else 0
        return list(preview_lines(would, node_names(self.bridge.view), seen, shares))

    def _few_left(self, chosen: Sequence[NodeRow]) -> Text:
        """Each preview is for a single node. For several, only their number is checked."""
        left, wanted = self._left_without(chosen), self.bridge.picture(self.glyphs).copies_wanted
        if left >= wanted:
            return [cell("Each figure is for one node alone; together they move more.", "dim")]
        return [cell(f"Only {fmt.plural(left, 'node')} would be left to hold {wanted} copies: too few.", "bad")]

    def _left_without(self, chosen: Sequence[NodeRow]) -> int:
        """How many other nodes can take copies."""
        ids = {row.id for row in chosen}
        return takers(row for row in node_rows(self.bridge.view) if row.id not in ids)

    # -- emptying

    def do_drain(self) -> None:
        self.ask_drain(self.selected())

    def ask_drain(self, rows: Sequence[NodeRow], *, undo: bool | None = None) -> None:
        """Preview draining these nodes, or ending it (`undo`), and ask. None: what the key D does."""
        found = self._members(rows)
        drained = [row for row in found if row.state is NodeState.DRAINING]
        if undo is None:
            undo = len(drained) == len(found)
        chosen = drained if undo else [row for row in found if row not in drained]
        if chosen:
            self._preview(chosen, "joined" if undo else "draining", self._ask_undrain if undo else self._ask_drain)
        elif found:
            said = f"{'is' if len(found) == 1 else 'are'} {'not being drained' if undo else 'being drained already'}"
            self.say(f"{_named(found)} {said}.", Level.WARNING)

    def _ask_drain(self, rows: list[NodeRow], told: Text) -> None:
        names, one = _named(rows), len(rows) == 1
        goes = f"Everything on {names} is copied to the other nodes, then deleted from {'it' if one else 'them'}."
        if one and self._left_without(rows) < self.bridge.picture(self.glyphs).copies_wanted:
            goes = f"The copies on {names} are given up: there is no other node that could take them."
        text: Text = [
            goes,
            "",
            *told,
            "",
            f"{'Its row shows' if one else 'Their rows show'} the progress, and when "
            f"{names if one else 'each'} may be removed. D again ends it.",
        ]
        self.confirm(f"Drain {names}?", text, ("d", f"Drain {_it(rows)}", partial(self._drain, rows, undo=False)))

    def _ask_undrain(self, rows: list[NodeRow], told: Text) -> None:
        names, one = _named(rows), len(rows) == 1
        again = "gets chunks again and keeps those it" if one else "get chunks again and keep those they"
        text: Text = [f"{names} {again} still {'holds' if one else 'hold'}.", "", *told]
        self.confirm(f"End draining {names}?", text, ("d", "End it", partial(self._drain, rows, undo=True)))

    def _drain(self, rows: Sequence[NodeRow], *, undo: bool) -> None:
        self._one_by_one("drain", rows, lambda bridge, row: drain_node(bridge, row.node, row.name, undo=undo))

    # -- for ever

    def do_remove_node(self) -> None:
        chosen = self.selected()
        unmade = [row for row in chosen if row.wish is not None]
        for row in unmade:
            self._run_node("forget", row.id)
        if len(unmade) < len(chosen) or not chosen:
            self._remove_first(self._members(self.selected()))

    def _remove_first(self, rows: Sequence[NodeRow]) -> None:
        """Ask about the first node; after its name was typed, ask about the next one."""
        if rows:
            self._preview(rows[:1], "removed", lambda asked, told: self._ask_remove(asked[0], told, rows[1:]))

    def _ask_remove(self, row: NodeRow, told: Text, rest: Sequence[NodeRow]) -> None:
        ends = (
            "its process ends, and its folder is deleted" if row.local else "its process has to be ended where it runs"
        )
        text: Text = [f"{row.name} leaves the cluster for ever: {ends}.", "", *told, ""]
        if row.safe:
            text.append(cell(f"It is {SAFE}.", "good"))
        elif row.state is NodeState.DRAINING:
            text.append(f"{', '.join(filter(None, (f'{row.name} is draining', row.note)))}: wait until it is empty.")
        else:
            text.append("Better: drain it first (D), until its row says that it is empty.")
        text.append("Refused if the last copies would be lost. This cannot be undone.")
        if rest:
            text.append(f"After it, {_named(rest)} {'is' if len(rest) == 1 else 'are'} asked for.")
        self.ask(ask_name(row.name, text, self.glyphs), lambda _: self._remove(row, rest))

    def _remove(self, row: NodeRow, rest: Sequence[NodeRow]) -> None:
        self._run_node("remove", row.id)
        if rest:
            self._remove_first(rest)
        else:
            self.app.lists.unmark()


def _named(rows: Sequence[NodeRow]) -> str:
    return fmt.named([row.name for row in rows])


def _it(rows: Sequence[NodeRow]) -> str:
    return "it" if len(rows) == 1 else "them"


# -- the work, with the cluster where it began


async def run_node(bridge: Bridge, what: str, name: str) -> None:
    """Start, stop, restart, kill or remove a local node, or forget one that could not be created.

    A node that runs elsewhere is only removed, and given by its id.
    """
    acts: dict[str, tuple[Callable[[Supervisor], Awaitable[None]], str, str]] = {
        "start": (lambda nodes: nodes.start(name), f"Started {name}", f"{name} did not start"),
        "stop": (lambda nodes: nodes.stop(name), f"Stopped {name}", f"{name} did not stop"),
        "restart": (lambda nodes: nodes.restart(name), f"Restarted {name}", f"{name} was not restarted"),
        "kill": (lambda nodes: nodes.kill(name), f"Killed {name}; S starts it again", f"{name} was not killed"),
        "remove": (lambda nodes: nodes.remove(name), f"Removed {name} for ever", f"{name} was not removed"),
        "forget": (lambda nodes: nodes.remove(name), f"Forgot {name}: it was never created", f"{name} is kept"),
    }
    act, done, trouble = acts[what]
    with bridge.doing(f":node {'remove' if what == 'forget' else what} {name}", trouble) as doing:
        if what == "remove" and len(name) == NODE_ID_LENGTH:
            await bridge.source.ask(lambda client: client.remove_member(name))
        else:
            await bridge.source.manage(act)
        doing.said = done


async def freeze_node(bridge: Bridge, name: str, pid: int, for_s: float) -> None:
    """Freeze a local node's process for a while. It continues at once if this is cancelled."""
    bridge.note(Level.WARNING, f"{name} is frozen for {for_s:.0f} s (SIGSTOP)")
    line = f"kill -STOP {pid}; sleep {for_s:.0f}; kill -CONT {pid}  # {name}"
    with bridge.doing(line, f"{name} was not frozen") as doing:
        await bridge.source.manage(lambda nodes: nodes.freeze(name, for_s))
        doing.said = f"{name} continues"


async def drain_node(bridge: Bridge, node: str, name: str, *, undo: bool) -> None:
    """Drain a node, wherever it runs, or end the draining (`undo`)."""
    change = MemberChange(node, state="joined" if undo else "draining")
    trouble = f"{name} is {'still draining' if undo else 'not draining'}"
    with bridge.doing(f":node {'undrain' if undo else 'drain'} {name}", trouble) as doing:
        await bridge.source.ask(lambda client: client.change_layout(change))
        doing.said = f"{name} {'is no longer draining' if undo else 'is draining: its chunks move to the others'}"


async def propose_node(bridge: Bridge, new: NewNode) -> NodeProposal | str:
    """Preview adding this node, with everything that is wrong; a text says why there is no preview."""
    return await bridge.answer(bridge.source.manage(lambda nodes: nodes.propose(new)))


async def add_node(bridge: Bridge, wanted: AddRequested) -> None:
    """Create, join and start a local node. Its row shows the progress, or why it failed."""
    bridge.note(Level.INFO, f"Adding {wanted.new.name or 'a node'} ...")
    with bridge.doing(wanted.line, "no node was added") as doing:
        doing.outcome = await bridge.source.manage(lambda nodes: nodes.add(wanted.new))
        doing.said = f"Added {doing.outcome}"


async def bring_up(bridge: Bridge, resting: Sequence[str], new: int) -> None:
    """Start the stopped nodes, then add new ones, one after the other. Stops at the first failure."""
    bridge.note(Level.INFO, f"Starting nodes: {_counted(resting, new)} ...")
    done: list[str] = []

    async def start(nodes: Supervisor) -> None:
        for name in resting:
            await nodes.start(name)
            done.append(name)
        for _ in range(new):
            done.append(await nodes.add(NewNode()))
            bridge.note(Level.INFO, f"Added {done[-1]}")

    again = "Say how many nodes are to run: :up 3"
    with bridge.doing(f":up, {_counted(resting, new)}", "not all nodes are up", again) as doing:
        try:
            await bridge.source.manage(start)
        except SourceError as error:
            raise SourceError(f"{', '.join(done)} up, then: {error}" if done else str(error)) from error
        doing.said = f"{', '.join(done)} {'runs' if len(done) == 1 else 'run'} now"


async def node_log(bridge: Bridge, name: str) -> tuple[str, ...] | str:
    """The last lines of a node's own log, or why they cannot be read."""
    return await bridge.answer(bridge.source.manage(lambda nodes: nodes.log(name, LOG_LINES)))


async def list_operators(bridge: Bridge) -> None:
    """Ask for the operators. The answer is an event; without one, the last ones stay."""

    async def named(client: Client) -> tuple[OperatorStatus, ...]:
        found, peers = await client.operators(), await client.peers()
        names = {peer.node: peer.name for peer in peers} | {one.node: one.name for one in found}
        return tuple(replace(one, invited_by=names.get(one.invited_by, fmt.short_id(one.invited_by))) for one in found)

    with suppress(SourceError):
        bridge.receive(OperatorsListed(await bridge.source.ask(named)))


def _counted(resting: Sequence[str], new: int) -> str:
    parts = [f"start {', '.join(resting)}"] if resting else []
    parts += [f"add {fmt.plural(new, 'node')}"] if new else []
    return " and ".join(parts)
