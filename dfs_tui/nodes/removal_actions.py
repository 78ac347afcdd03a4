"""Drain nodes and remove them from the cluster, with the previews and warnings of the command line.

Nothing is offered without a preview, or against its refusal. Removal is confirmed separately for each node. For an
absent machine, the user says whether it may be stolen; `stolen` is None until then.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import LayoutPreviewed, MemberChange
from dfs_core.client.texts.lasting_invitations import lasting_after_theft
from dfs_core.client.texts.removal_preview import STEPS_NOT_REMEMBERED, RemovalPreview, preview_removal, remove_stolen
from dfs_core.problems.released_texts import decode_message
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ClusterView, node_names
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.actions import run_node
from dfs_tui.nodes.render import SHARES_MAX, it_or_them, names_of, preview_lines
from dfs_tui.nodes.state import RESPONDING, NodeRow, full_node_besides, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import ask_name

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge

HEIGHT_FOR_SHARES = 30  # in a window with fewer lines, the preview omits how much each node would store
_READABLE = "The files on its disk stay readable for the thief, unless autolock protects them."


class RemovalActions(Controller):
    """The controller that drains and removes nodes. A new preview cancels one that is still running."""

    def _members(self, rows: Sequence[NodeRow]) -> list[NodeRow]:
        found = [row for row in rows if row.node]
        if not found:
            self.show_message("Select a node that has joined the cluster.", Level.WARNING)
        return found

    def _preview_lines(self, found: LayoutPreviewed, *, is_drain: bool = False) -> list[Cell]:
        view = self.bridge.view
        repair_rate = max((sample.repair for sample in self.bridge.view_model(self.glyphs).samples), default=0.0)
        shares = SHARES_MAX if self.app.size.height >= HEIGHT_FOR_SHARES else 0
        held = {row.node: row.size_bytes for row in node_rows(view) if row.size_bytes >= 0}
        return preview_lines(found, node_names(view), repair_rate, shares, held, is_drain=is_drain)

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
        found = self._members(rows)
        if undo is None:
            undo = all(row.is_draining for row in found)
        if chosen := [row for row in found if row.is_draining == undo]:
            self.run(self._preview_drain(self.bridge, chosen, undo=undo), "preview", "preview", exclusive=True)
        elif found:
            message = f"{'is' if len(found) == 1 else 'are'} {'not being drained' if undo else 'already being drained'}"
            self.show_message(f"{names_of(found)} {message}.", Level.WARNING)

    async def _preview_drain(self, bridge: Bridge, rows: list[NodeRow], *, undo: bool) -> None:
        changes = _drain_changes(rows, undo=undo)

        async def fetch(client: Client) -> LayoutPreviewed:
            await client.check_layout(changes)
            return await client.preview_layout(changes)

        found = await bridge.result_or_error(bridge.source.call(fetch))
        if isinstance(found, str) or found.refused:
            why = found if isinstance(found, str) else found.refused
            self.show_message(f"{_drain_failure(rows, undo=undo)}: {why}", Level.WARNING)
            return

        def begin() -> None:
            self.run(drain_nodes(bridge, rows, found.revision, undo=undo), "drain", "nodes")
            self.app.lists.unmark()

        names = names_of(rows)
        preview = self._preview_lines(found, is_drain=not undo)
        if undo:
            again = f"New copies go to {names} again."
            self.confirm(
                f"Stop draining {names}?", [again, "", *preview], Answer("Stop draining", begin, harmless=True)
            )
        else:
            moves = f"Each copy on {names} is deleted once another node has taken it over."
            later = f"Nodes shows the progress. Press {KEY_OF['drain']} again to cancel."
            self.confirm(
                f"Drain {names}?", [moves, "", *preview, "", later], Answer(f"Drain {it_or_them(rows)}", begin)
            )

    # -- permanent removal

    def can_remove_node(self) -> bool:
        """Without a majority, it leads to the ways to get one back."""
        return any(row.wish is not None or row.node for row in self.app.nodes.chosen())

    def label_remove_node(self) -> str:
        rows = self.app.nodes.chosen()
        return "Discard" if rows and all(row.wish is not None for row in rows) else ""

    def do_remove_node(self) -> None:
        chosen = self.app.nodes.selected()
        unmade = [row for row in chosen if row.wish is not None]
        for row in unmade:
            self.run(run_node(self.bridge, "forget", row.id), "forget", "nodes")
        if len(unmade) < len(chosen):
            self.ask_remove(self._members(chosen))

    def ask_remove(self, rows: Sequence[NodeRow], *, stolen: bool | None = None) -> None:
        """Ask to confirm the removal of the first node in `rows`. Once it is removed, continue with the next."""
        if rows and not self.app.to_do.divert_without_majority(f"remove {names_of(rows)}"):
            preview = self._preview_removal(self.bridge, rows[0], rows[1:], stolen)
            self.run(preview, "preview", "preview", exclusive=True)

    def ask_if_stolen(self, name: str, then: Callable[[bool], object]) -> None:
        text = ["If it is stolen or lost, or you are not sure, To do leads you through the steps after a theft."]
        stolen = Answer("Somebody may have it", partial(then, True), key="s")
        safe = Answer("Destroyed, or with me", partial(then, False), key="d")
        self.confirm(f"May somebody else have {name}?", text, stolen, safe)

    async def _preview_removal(
        self, bridge: Bridge, row: NodeRow, rest: Sequence[NodeRow], stolen: bool | None
    ) -> None:
        async def fetch(client: Client) -> RemovalPreview:
            for peer in await client.peers():
                if peer.node == row.node:
                    return await preview_removal(client, peer, self.show_message)
            raise SourceError("it is no longer a member")

        self.show_message(f"Checking which files need {row.name} ...")
        found = await bridge.result_or_error(bridge.source.call(fetch, _link_besides(bridge.view, row), wait_s=None))
        self.app.status.notices.end_information()
        if isinstance(found, str):
            self.show_message(f"{row.name} cannot be removed: {found}", Level.WARNING)
        elif found.peer.liveness == "self":
            command = remove_command(row.node, stolen=bool(stolen))._replace(
                machine=full_node_besides(bridge.view, row.node)
            )
            text = "A node cannot remove itself. The dashboard of another full node can."
            self.app.terminal.offer(f"Remove {row.name} from another node", [text], command)
        elif found.refusal:
            self._show_refusal(row, found, rest, stolen)
        else:
            self._ask_name(row, found, rest, stolen)

    def _show_refusal(self, row: NodeRow, found: RemovalPreview, rest: Sequence[NodeRow], stolen: bool | None) -> None:
        """Show why the node cannot be removed. Advice that the dashboard can follow becomes an answer."""
        can_be_moved = row.state in RESPONDING and any(item.copies for item in found.layout.lost_files)
        needs_node = found.layout.storing_after == 1 and not (found.layout.lost_files or found.layout.lost_unknown)
        text = decode_message(found.refusal).problem
        remedy = Answer("Check again", partial(self.ask_remove, [row, *rest], stolen=stolen), harmless=True)
        if not found.can_force or not (can_be_moved or needs_node):
            text = found.refusal
        elif needs_node:
            remedy = Answer(self.app.label_of("add"), partial(self.app.machines.add, "node"), harmless=True)
        elif not row.is_draining:
            remedy = Answer("Drain it first", partial(self.ask_drain, [row], undo=False), harmless=True)
        force = [Answer("Force it", partial(self._ask_name, row, found, rest, stolen))] if found.can_force else []
        lines = [cell(fmt.sentence(text), "warn"), (), *self._preview_lines(found.layout)]
        self.confirm(f"{row.name} cannot be removed yet", lines, remedy, *force)

    def _ask_name(self, row: NodeRow, found: RemovalPreview, rest: Sequence[NodeRow], stolen: bool | None) -> None:
        if self.refuse_without_majority(f"remove {row.name}"):
            return
        if stolen is None and not row.local and found.peer.liveness != "up":
            self.ask_if_stolen(row.name, partial(self._ask_name, row, found, rest))
            return
        text: list[str | Cell] = []
        if found.refusal:
            text.append(cell(fmt.sentence(f"this is forced: {decode_message(found.refusal).problem}"), "bad"))
        if row.local:
            text.append(f"{row.name} leaves the cluster permanently: it is stopped, and its data directory is deleted.")
        elif stolen:
            text.append(f"{row.name} is locked out permanently. To do then leads you through the steps after a theft.")
            if row.role == "full":
                text.append(cell(_READABLE, "warn"))
        else:
            text.append(f"{row.name} leaves the cluster permanently; {found.aftermath}.")
            if found.old_disk_warning:
                text.append(cell(fmt.sentence(found.old_disk_warning), "warn"))
        if row.safe and not found.refusal:
            text.append(cell("It is empty: safe to remove.", "good"))
        text += ["", *self._preview_lines(found.layout)]
        if rest:
            text += ["", f"Next, you will be asked about {names_of(rest)}."]
        dialog = ask_name(row.name, text, self.glyphs)
        self.ask(
            dialog, lambda _: self.run(self._remove(self.bridge, row, found, rest, bool(stolen)), "remove", "nodes")
        )

    async def _remove(
        self, bridge: Bridge, row: NodeRow, found: RemovalPreview, rest: Sequence[NodeRow], stolen: bool
    ) -> None:
        if not rest:
            self.app.lists.unmark()
        is_removed = await remove_node(bridge, row, found, stolen=stolen)
        if is_removed and rest:  # an earlier preview would still count on this node
            await self._preview_removal(bridge, rest[0], rest[1:], None)


def remove_command(member: str, *, stolen: bool = False) -> CoreCommand:
    """Return the command that removes a member. Its id comes from a node, so only hex digits are passed on."""
    return CoreCommand(("remove", fmt.short_id(bytes.fromhex(member).hex()), *["--stolen"] * stolen))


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
        subject = f"{names_of(rows)} {'is' if len(rows) == 1 else 'are'}"
        action.message = f"{subject} no longer draining" if undo else f"{subject} draining"


async def remove_node(bridge: Bridge, row: NodeRow, found: RemovalPreview, *, stolen: bool = False) -> bool:
    """Remove a node, with force if the confirmed preview has a refusal. Return whether it was removed."""
    force = bool(found.refusal)
    with bridge.track_action(f":node remove {row.name}", f"{row.name} was not removed") as action:
        action.message = f"Removed {row.name} permanently"
        action.stops = row.name
        if row.local:
            await bridge.source.manage(lambda nodes: nodes.remove(row.id, force=force))
        elif stolen:
            link = _link_besides(bridge.view, row)
            is_noted = await bridge.source.call(
                lambda client: remove_stolen(client, row.node, force), link, wait_s=None
            )
            action.message += f". {KEY_OF['to_do']} shows the next step" if is_noted else f"; {STEPS_NOT_REMEMBERED}"
            report = bridge.view.reference
            remaining = [peer for peer in report.peers if peer.node != row.node] if report else []
            action.message = ". ".join((action.message, *lasting_after_theft(remaining)))
            action.level = Level.WARNING
        else:
            link = _link_besides(bridge.view, row)
            await bridge.source.call(lambda client: client.remove_member(row.node, force), link, wait_s=None)
            if found.old_disk_warning:
                action.message += f"; {found.old_disk_warning}"
                action.level = Level.WARNING
    return not action.failed
