"""Drain nodes and remove them from the cluster, with the previews and warnings of the command line.

Nothing is offered without a preview, or against its refusal. Nodes are removed one at a time, each in these steps:

1. `_preview_removal` fetches the effects.
2. If the preview refuses the removal, `_show_refusal` offers a remedy and, where that is allowed, to force it.
3. `_ask_name` asks whether an absent machine may be stolen, and then has the user type the node's name.
4. `_remove` removes the node, and starts again with the next one.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import LayoutPreviewed, MemberChange
from dfs_core.client.texts.removal_preview import RemovalPreview, preview_removal
from dfs_core.problems.text_parsers import decode_message
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ClusterView, node_names
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.actions import run_node
from dfs_tui.nodes.render import SHARES_MAX, is_or_are, it_or_them, names_of, preview_lines
from dfs_tui.nodes.state import RESPONDING, NodeRow, full_node_besides, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import Choice, ask_name

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge

HEIGHT_FOR_SHARES = 30  # in a window with fewer lines, the preview omits how much each node would store
_THIEF_CAN_READ = "The files on its disk stay readable for the thief, unless a lock protects them."


class _Removal(NamedTuple):
    """The previewed removal of one node, which is passed from one dialog to the next."""

    row: NodeRow
    preview: RemovalPreview
    next_rows: Sequence[NodeRow]  # the nodes to ask about once this one is removed
    stolen: bool | None  # whether somebody else may have the machine; None until the user has said so


class RemovalActions(Controller):
    """The controller that drains and removes nodes. A new preview cancels one that is still running."""

    def _members(self, rows: Sequence[NodeRow]) -> list[NodeRow]:
        members = [row for row in rows if row.node]
        if not members:
            self.show_message("Select a node that has joined the cluster.", Level.WARNING)
        return members

    def _preview_lines(self, layout: LayoutPreviewed, *, is_drain: bool = False) -> list[Cell]:
        view = self.bridge.view
        repair_rate = max((sample.repair for sample in self.bridge.view_model(self.glyphs).samples), default=0.0)
        shares_max = SHARES_MAX if self.app.size.height >= HEIGHT_FOR_SHARES else 0
        bytes_by_node = {row.node: row.size_bytes for row in node_rows(view) if row.size_bytes >= 0}
        return preview_lines(layout, node_names(view), repair_rate, shares_max, bytes_by_node, is_drain=is_drain)

    # -- draining

    def can_drain(self) -> bool:
        """A drain can always be cancelled, but needs another node to take the data."""
        chosen = {row.id: row for row in self.app.nodes.chosen() if row.node}
        others = [row for row in node_rows(self.bridge.view) if row.node and row.id not in chosen]
        has_target = any(row.role == "full" and not row.is_draining for row in others)
        return bool(chosen) and (has_target or all(row.is_draining for row in chosen.values()))

    def do_drain(self) -> None:
        self.ask_drain(self.app.nodes.selected())

    def ask_drain(self, rows: Sequence[NodeRow], *, undo: bool | None = None) -> None:
        """Preview draining `rows`, or cancelling their drain if `undo` is true, and ask for confirmation.

        If `undo` is None, toggle: cancel if all the nodes are already draining, and otherwise drain the rest.
        """
        members = self._members(rows)
        if not members:
            return
        draining = [row for row in members if row.is_draining]
        not_draining = [row for row in members if not row.is_draining]
        if undo is None:
            undo = len(draining) == len(members)
        to_change = draining if undo else not_draining
        if to_change:
            self.run(self._preview_drain(self.bridge, to_change, undo=undo), "preview", "preview", exclusive=True)
        else:
            state = "not being drained" if undo else "already being drained"
            self.show_message(f"{names_of(members)} {is_or_are(members)} {state}.", Level.WARNING)

    async def _preview_drain(self, bridge: Bridge, rows: list[NodeRow], *, undo: bool) -> None:
        changes = _drain_changes(rows, undo=undo)

        async def fetch(client: Client) -> LayoutPreviewed:
            await client.check_layout(changes)
            return await client.preview_layout(changes)

        layout = await bridge.result_or_error(bridge.source.call(fetch))
        if isinstance(layout, str):  # the message of an error
            self.show_message(f"{_drain_failure(rows, undo=undo)}: {layout}", Level.WARNING)
        elif layout.refused:
            self.show_message(f"{_drain_failure(rows, undo=undo)}: {layout.refused}", Level.WARNING)
        else:
            self._confirm_drain(bridge, rows, layout, undo=undo)

    def _confirm_drain(self, bridge: Bridge, rows: list[NodeRow], layout: LayoutPreviewed, *, undo: bool) -> None:
        def begin() -> None:
            self.run(drain_nodes(bridge, rows, layout.revision, undo=undo), "drain", "nodes")
            self.app.lists.unmark()

        names = names_of(rows)
        effects = self._preview_lines(layout, is_drain=not undo)
        if undo:
            summary = f"New copies go to {names} again."
            answer = Answer("Stop draining", begin, harmless=True)
            self.confirm(f"Stop draining {names}?", [summary, "", *effects], answer)
        else:
            summary = f"Each copy on {names} is deleted once another node has taken it over."
            hint = f"Nodes shows the progress. Press {KEY_OF['drain']} again to cancel."
            answer = Answer(f"Drain {it_or_them(rows)}", begin)
            self.confirm(f"Drain {names}?", [summary, "", *effects, "", hint], answer)

    # -- permanent removal

    def can_remove_node(self) -> bool:
        """The action is also offered without a majority, and then leads to the ways to get one back."""
        return any(row.creation_failed or row.node for row in self.app.nodes.chosen())

    def label_remove_node(self) -> str:
        rows = self.app.nodes.chosen()
        return "Discard" if rows and all(row.creation_failed for row in rows) else ""

    def do_remove_node(self) -> None:
        rows = self.app.nodes.selected()
        never_created = [row for row in rows if row.creation_failed]
        for row in never_created:
            self.run(run_node(self.bridge, "forget", row.id), "forget", "nodes")
        if len(never_created) < len(rows):
            self.ask_remove(self._members(rows))

    def ask_remove(self, rows: Sequence[NodeRow], *, stolen: bool | None = None) -> None:
        """Ask to confirm the removal of the first node in `rows`. Once it is removed, continue with the next."""
        if not rows:
            return
        if self.app.to_do.divert_without_majority(f"remove {names_of(rows)}"):
            return
        self.run(self._preview_removal(self.bridge, rows, stolen), "preview", "preview", exclusive=True)

    def ask_if_stolen(self, name: str, then: Callable[[bool], object]) -> None:
        text = ["If it is stolen or lost, or you are not sure, To do leads you through the steps after a theft."]
        stolen = Answer("Somebody may have it", partial(then, True), key="s")
        safe = Answer("Destroyed, or with me", partial(then, False), key="d")
        self.confirm(f"May somebody else have {name}?", text, stolen, safe)

    async def _preview_removal(self, bridge: Bridge, rows: Sequence[NodeRow], stolen: bool | None) -> None:
        """Preview the removal of the first node in `rows`, and open the dialog that the result calls for."""
        row = rows[0]

        async def fetch(client: Client) -> RemovalPreview:
            for peer in await client.peers():
                if peer.node == row.node:
                    return await preview_removal(client, peer, self.show_message)
            raise SourceError("it is no longer a member")

        self.show_message(f"Checking which files need {row.name} ...")
        link = _link_besides(bridge.view, row)
        preview = await bridge.result_or_error(bridge.source.call(fetch, link, wait_s=None))
        self.app.status.notices.end_information()
        if isinstance(preview, str):  # the message of an error
            self.show_message(f"{row.name} cannot be removed: {preview}", Level.WARNING)
            return
        if stolen:
            preview = preview.for_theft()
        removal = _Removal(row, preview, next_rows=rows[1:], stolen=stolen)
        if preview.peer.liveness == "self":  # the node itself has answered, as no other full node is connected
            self._offer_command(bridge.view, removal)
        elif preview.refusal:
            self._show_refusal(removal)
        else:
            self._ask_name(removal)

    def _offer_command(self, view: ClusterView, removal: _Removal) -> None:
        """Show the command that removes the node, to be run on another machine."""
        row = removal.row
        command = remove_command(row.node, stolen=bool(removal.stolen))
        command = command._replace(machine=full_node_besides(view, row.node))
        text = "A node cannot remove itself. The dashboard of another full node can."
        self.app.terminal.offer(f"Remove {row.name} from another node", [text], command)

    def _show_refusal(self, removal: _Removal) -> None:
        """Show why the node cannot be removed. Advice that the dashboard can follow becomes an answer."""
        row = removal.row
        preview = removal.preview
        layout = preview.layout
        # A drain helps if the node still holds copies of the files that its removal would lose.
        can_be_drained = row.state in RESPONDING and any(file.copies for file in layout.lost_files)
        may_lose_files = layout.lost_files or layout.lost_unknown
        needs_new_node = layout.storing_after == 1 and not may_lose_files  # only one node would still store copies
        problem_without_advice = decode_message(preview.refusal).problem
        ask_again = partial(self.ask_remove, [row, *removal.next_rows], stolen=removal.stolen)
        check_again = Answer("Check again", ask_again, harmless=True)

        if preview.is_last_keeper or (preview.can_force and needs_new_node):
            reason = problem_without_advice
            remedy = Answer(self.app.label_of("add"), partial(self.app.machines.add, "node"), harmless=True)
        elif preview.can_force and can_be_drained and row.is_draining:
            reason = problem_without_advice
            remedy = check_again
        elif preview.can_force and can_be_drained:
            reason = problem_without_advice
            remedy = Answer("Drain it first", partial(self.ask_drain, [row], undo=False), harmless=True)
        else:
            reason = preview.refusal  # with its advice, which the dashboard cannot follow
            remedy = check_again

        answers = [remedy]
        if preview.can_force and not preview.peer.too_old:  # an upgrade brings its files back
            answers.append(Answer("Force it", partial(self._ask_name, removal)))
        if preview.is_last_keeper:
            answers.append(Answer("Turn off a lock", partial(self._leave_lock, row), harmless=True))
            answers.append(Answer("It is stolen", partial(ask_again, stolen=True), key="s"))
        lines = [cell(fmt.sentence(reason), "warn"), (), *self._preview_lines(layout)]
        self.confirm(f"{row.name} cannot be removed yet", lines, *answers)

    def _leave_lock(self, keeper: NodeRow) -> None:
        """Let the user take a node that depends on `keeper` out of the cluster lock."""
        rows = [row for row in node_rows(self.bridge.view) if row.role == "full" and row.node != keeper.node]
        choices = [Choice(row.name, partial(self.app.upkeep.leave_lock, row)) for row in rows]
        if len(choices) == 1:
            choices[0].run()
        else:
            self.choose_from("Turn off the lock of which node?", choices)

    def _ask_name(self, removal: _Removal) -> None:
        """Have the user confirm the removal by typing the node's name. For an absent machine, ask about theft first."""
        row = removal.row
        if self.refuse_without_majority(f"remove {row.name}"):
            return
        is_absent_machine = not row.local and removal.preview.peer.liveness != "up"
        if is_absent_machine and removal.stolen is None:
            self.ask_if_stolen(row.name, lambda stolen: self._ask_name(removal._replace(stolen=stolen)))
            return
        text: list[str | Cell] = [*_fate_of_node(removal), "", *self._preview_lines(removal.preview.layout)]
        if removal.next_rows:
            text += ["", f"Next, you will be asked about {names_of(removal.next_rows)}."]
        dialog = ask_name(row.name, text, self.glyphs)
        self.ask(dialog, lambda _: self.run(self._remove(self.bridge, removal), "remove", "nodes"))

    async def _remove(self, bridge: Bridge, removal: _Removal) -> None:
        if not removal.next_rows:
            self.app.lists.unmark()
        is_removed = await remove_node(bridge, removal.row, removal.preview, stolen=bool(removal.stolen))
        if is_removed and removal.next_rows:  # previewed only now, or the preview would still count on this node
            await self._preview_removal(bridge, removal.next_rows, stolen=None)


def _fate_of_node(removal: _Removal) -> list[str | Cell]:
    """Return the lines of the confirmation that say what becomes of the node and its disk."""
    row = removal.row
    preview = removal.preview
    text: list[str | Cell] = []
    if preview.refusal:
        text.append(cell(fmt.sentence(f"this is forced: {decode_message(preview.refusal).problem}"), "bad"))
    if row.local:
        text.append(f"{row.name} leaves the cluster permanently: it is stopped, and its data directory is deleted.")
    elif removal.stolen:
        text.append(f"{row.name} is locked out permanently. To do then leads you through the steps after a theft.")
        if row.role == "full":
            text.append(cell(_THIEF_CAN_READ, "warn"))
    else:
        text.append(f"{row.name} leaves the cluster permanently; {preview.aftermath}.")
        if preview.old_disk_warning:
            text.append(cell(fmt.sentence(preview.old_disk_warning), "warn"))
    if row.safe and not preview.refusal:
        text.append(cell("It is empty: safe to remove.", "good"))
    return text


def remove_command(member: str, *, stolen: bool = False) -> CoreCommand:
    """Return the command that removes a member. Its id comes from a node, so only hex digits are passed on."""
    short_id = fmt.short_id(bytes.fromhex(member).hex())
    if stolen:
        return CoreCommand(("remove", short_id, "--stolen"))
    return CoreCommand(("remove", short_id))


def _link_besides(view: ClusterView, row: NodeRow) -> str:
    """Return a connection to a full node, if possible not to that of `row`, which would refuse to remove itself."""
    for link, received in view.reports.items():
        if view.is_up(link) and received.report.role == "full" and received.report.node != row.node:
            return link
    return view.reference_link


def _drain_changes(rows: Sequence[NodeRow], *, undo: bool) -> list[MemberChange]:
    return [MemberChange(row.node, state="joined" if undo else "draining") for row in rows]


def _drain_failure(rows: Sequence[NodeRow], *, undo: bool) -> str:
    return f"The drain of {names_of(rows)} was not {'cancelled' if undo else 'started'}"


async def drain_nodes(bridge: Bridge, rows: Sequence[NodeRow], revision: int, *, undo: bool) -> None:
    """Start draining the nodes, or cancel that, unless the layout has changed since the preview of `revision`."""
    line = f":node {'undrain' if undo else 'drain'} {' '.join(row.name for row in rows)}"
    with bridge.track_action(line, _drain_failure(rows, undo=undo)) as action:
        await bridge.source.call(lambda client: client.change_layout(_drain_changes(rows, undo=undo), revision))
        subject = f"{names_of(rows)} {is_or_are(rows)}"
        action.message = f"{subject} no longer draining" if undo else f"{subject} draining"


async def remove_node(bridge: Bridge, row: NodeRow, preview: RemovalPreview, *, stolen: bool = False) -> bool:
    """Remove a node, with force if the confirmed preview has a refusal. Return whether it was removed."""
    force = bool(preview.refusal)
    with bridge.track_action(f":node remove {row.name}", f"{row.name} was not removed") as action:
        action.message = f"Removed {row.name} permanently"
        action.stops = row.name
        if row.local:
            await bridge.source.manage(lambda nodes: nodes.remove(row.id, force=force))
        elif stolen:
            link = _link_besides(bridge.view, row)
            await bridge.source.call(lambda client: client.report_theft(row.node, force), link, wait_s=None)
            action.message += f". {KEY_OF['to_do']} shows the next step"
            action.level = Level.WARNING
        else:
            link = _link_besides(bridge.view, row)
            await bridge.source.call(lambda client: client.remove_member(row.node, force), link, wait_s=None)
            if preview.old_disk_warning:
                action.message += f"; {preview.old_disk_warning}"
                action.level = Level.WARNING
    return not action.failed
