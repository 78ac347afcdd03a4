"""The first-minute guide: its steps, when each is complete, and the line that shows it."""

from __future__ import annotations

import msgspec

from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.shared_value_types import Direction, TransferState
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import GONE, NodeState, is_creating_nodes, node_rows
from dfs_tui.repair.render import is_unreadable
from dfs_tui.transfers.state import TransferRow
from dfs_tui.widgets.cells import Cell

STORE, KILL, RETRIEVE, START, CLOSING = range(1, 6)
_TEXTS = {
    STORE: "Drop a file here, or press {store} and enter twice for samples.",
    KILL: "Press {kill}, then x, to kill the selected node.",
    RETRIEVE: "The node is dead. Press {retrieve}, then enter, to retrieve a file.",
    START: "The other nodes had it. Press {start} to start the dead node.",
    CLOSING: "Nothing was lost. {to_do} leads from practice to a real cluster.",
}
_VIEWS = {KILL: ("cluster", "nodes"), RETRIEVE: ("cluster", "keys"), START: ("cluster", "nodes")}  # where its keys work
_DIRECTIONS = {STORE: Direction.STORE, RETRIEVE: Direction.RETRIEVE}


def guide_text(step: int) -> str:
    return _TEXTS[step].format_map(KEY_OF)


class Guide(msgspec.Struct, frozen=True):
    """The user's progress in the first-minute guide, a tutorial on a local cluster.

    `step` is 0 when the guide is finished. A step is complete once the cluster is in the expected state, no matter how
    it got there. `earlier` are the transfers that were done when the step began, and so do not complete it.
    """

    step: int = STORE
    earlier: frozenset[str] = frozenset()

    def advance(self, view_model: ViewModel, *, left: bool) -> Guide:
        """Return the guide at the step that the state of the cluster calls for.

        `left` is true if the user has done anything during this step, which removes the closing line.
        """
        states = [row.state for row in node_rows(view_model.view) if row.local]
        are_all_up = all(state is NodeState.UP for state in states)
        is_transferred = any(each.state is TransferState.DONE for each in self._transfers(view_model))
        if self.step == RETRIEVE and are_all_up:
            return Guide(KILL)
        if self.step == CLOSING:
            return Guide(0) if left else self
        is_complete = {
            STORE: is_transferred,
            KILL: any(state in GONE for state in states),
            RETRIEVE: is_transferred,
            START: are_all_up,
        }
        if not is_complete[self.step]:
            return self
        done = (each.id for each in view_model.transfers.values() if each.state is TransferState.DONE)
        return Guide(self.step + 1, frozenset(done))

    def line(self, view_model: ViewModel, view: str) -> Cell:
        """Render the instruction for the guide's current step, given that `view` is on screen."""
        position = view_model.glyphs.done if self.step == CLOSING else f"{self.step}/{START}"
        return ((f" First minute {position} ", "accent"), (f" {self._text(view_model, view)}", "strong"))

    def _text(self, view_model: ViewModel, view: str) -> str:
        cluster = view_model.view
        if is_creating_nodes(cluster) or any(row.state is NodeState.STARTING for row in node_rows(cluster)):
            return "One moment: nodes are starting."
        if any(not each.ended for each in self._transfers(view_model)):
            return f"The transfer is not finished yet. {KEY_OF['view_transfers']} shows its progress."
        if self._is_blocked(view_model) and view_model.start_phrase:
            return f"Too few nodes are running. {view_model.start_phrase}."
        if self.step in _VIEWS and view not in _VIEWS[self.step]:
            return f"Press {KEY_OF['view_cluster']} to go back to Home."
        report = cluster.reference
        if self.step == CLOSING and report is not None and is_unreadable(report):
            return "Some data cannot be read now. :repair shows which files."
        return guide_text(self.step)

    def _is_blocked(self, view_model: ViewModel) -> bool:
        """Return whether so many nodes are dead that the keys of the current step would be refused."""
        if self.step == STORE:
            return not view_model.view.can_store
        return self.step != START and not view_model.view.live

    def _transfers(self, view_model: ViewModel) -> list[TransferRow]:
        """Return the transfers that can complete the current step."""
        own = (each for each in view_model.transfers.values() if each.own and each.id not in self.earlier)
        return [each for each in own if each.direction is _DIRECTIONS.get(self.step)]
