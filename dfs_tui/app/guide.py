"""The first-minute guide: its steps, when each is complete, and the line that shows it."""

from __future__ import annotations

import msgspec

from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.shared_value_types import Direction, TransferState
from dfs_tui.nodes.state import GONE, NodeState, is_creating_nodes, node_rows
from dfs_tui.repair.render import readability
from dfs_tui.widgets.cells import Cell

GUIDE_STEPS = (
    "Press s and enter twice to store pictures, or drop yours.",
    "Press ctrl+k, then k, to kill a node during the upload.",
    "Press A, then enter, to replace the dead node.",
    "Watch the repair",
    "Press S to start the dead node again.",
    "Nothing was lost. 4 lists your files, ? the shortcuts.",
)
_NODE_STEPS = range(2, 6)  # steps whose shortcuts work only in the Home and Nodes views
_KILL_STEP, _REPAIR_STEP = 2, 4


class Guide(msgspec.Struct, frozen=True):
    """The user's progress in the first-minute guide, a tutorial on a local cluster.

    `step` counts from 1 and is 0 when the guide is finished. A step is complete once the cluster is in the expected
    state, no matter how it got there. So a step may be skipped: in a cluster of four nodes, the user need not add one
    to replace the killed node.
    """

    step: int = 1

    def advance(self, view_model: ViewModel, *, stores: bool, left: bool) -> Guide:
        """Return the tutorial advanced to its next step if the current step is complete, and otherwise unchanged.

        `stores` is true if the user has started an upload in this dashboard. `left` is true if the user has moved on to
        another feature, which completes the last step.
        """
        rows = [row for row in node_rows(view_model.view) if row.local]
        up = sum(row.state is NodeState.UP for row in rows)
        incidents = view_model.timeline.incidents
        done = (
            stores,
            any(row.state in GONE for row in rows),
            up >= min(view_model.copies_wanted, len(rows)),
            bool(incidents) and not incidents[-1].open,
            up == len(rows),
            left,
        )
        return Guide((self.step + 1) % (len(GUIDE_STEPS) + 1)) if done[self.step - 1] else self

    def line(self, view_model: ViewModel, view: str) -> Cell:
        """Render the instruction for the guide's current step, given that `view` is on screen."""
        text = GUIDE_STEPS[self.step - 1]
        if is_creating_nodes(view_model.view) or any(
            row.state is NodeState.STARTING for row in node_rows(view_model.view)
        ):
            text = "One moment: nodes are starting."
        elif self.step in _NODE_STEPS and view not in ("cluster", "nodes"):
            text = "Press 1 to see the nodes."
        elif self.step == _KILL_STEP and _last_upload(view_model) is not TransferState.ACTIVE:
            text = "Press ctrl+k, then k, to kill the selected node."
        elif self.step == len(GUIDE_STEPS):
            text = _why_not_done(view_model) or text
        elif self.step == _REPAIR_STEP and (report := view_model.view.reference) is not None:
            text += f": {readability(report)}."
        return ((f" First minute {self.step}/{len(GUIDE_STEPS)} ", "accent"), (f" {text}", "strong"))


def _last_upload(view_model: ViewModel) -> TransferState | None:
    """Return the state of this dashboard's latest upload, or None if there was none. A waiting one counts as active."""
    uploads = [each for each in view_model.transfers.values() if each.own and each.direction is Direction.STORE]
    last = max(uploads, key=lambda each: each.id, default=None)
    return None if last is None else last.state if last.ended else TransferState.ACTIVE


def _why_not_done(view_model: ViewModel) -> str:
    """Return the guide's last line if it cannot say that nothing was lost, or else ""."""
    report, upload = view_model.view.reference, _last_upload(view_model)
    if report is not None and (report.absent_chunks or report.lost_chunks):
        return "Some data cannot be read now. :repair shows which files."
    if upload in (TransferState.FAILED, TransferState.CANCELLED):
        return "The upload is incomplete. Press 5, then R, to retry it."
    if upload is TransferState.ACTIVE:
        return "The upload is not finished yet. 5 shows its progress."
    if report is None or not report.keys:
        return "No files are stored. s stores some, ? lists shortcuts."
    return ""
