"""Run the locking of the cluster, and show it node by node. The work goes on when its dialog is closed."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from textual.app import ComposeResult

from dfs_tui.cluster.source import SourceError
from dfs_tui.nodes.state import node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer, Question
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import Prose

if TYPE_CHECKING:
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.encoding.cluster_lock_messages import LockProgress
    from dfs_tui.app.event_bridge import Bridge

_POLL_S = 0.25
_LOCKED = "The cluster is locked: any two machines open it, and so does the new sheet."
_OLD_SHEET = "Keep the new sheet away from the machines. Destroy the old one, which still decrypts the earlier files."
_HEARTBEAT = "A locked node sends no alert, so add a heartbeat: a service that tells you when the cluster is off."
_NO_READER = "An heir needs the current reader, on a USB stick beside the sheet."
_MEANWHILE = (
    "Leave the machines on. Each node is offline while it encrypts. If you quit the dashboard, To do continues with the"
    " same sheet."
)


class LockRun:
    """One attempt to lock the cluster of `bridge`. It keeps the sheet only for another attempt after an error."""

    def __init__(self, bridge: Bridge, sheet: RecoverySheet, *, has_reader: bool) -> None:
        self.bridge, self.has_reader = bridge, has_reader
        self.sheet: RecoverySheet | None = sheet
        self.step = self.error = ""
        self.is_running, self.is_done, self.has_heartbeat = True, False, False
        self.answered = asyncio.Event()  # the node has accepted the sheet, or the attempt has ended

    async def run(self) -> None:
        assert self.sheet is not None
        code, source = self.sheet.code(), self.bridge.source
        try:
            with self.bridge.track_action("dfs-core lock", "The locking has stopped") as action:
                try:
                    await source.call(lambda client: client.lock_cluster(code, self._advance), wait_s=None)
                except SourceError as error:
                    self.error = str(error)
                    if not self.step:
                        action.error_prefix = "The sheet has locked nothing"
                    raise
                action.message = "The cluster is locked"
                self.sheet = None
                alerts = await self.bridge.result_or_error(source.call(lambda client: client.alerts(), wait_s=None))
                receivers = () if isinstance(alerts, str) else alerts.receivers
                self.has_heartbeat = any(each.kind == "heartbeat" for each in receivers)
                self.is_done = True
        finally:
            self.is_running = False
            self.answered.set()

    def _advance(self, progress: LockProgress) -> None:
        self.step = progress.text
        self.answered.set()


class LockProgressDialog(Question[str]):
    """The progress of `run`, and what remains afterwards. Its result is "heartbeat", "reader" or "again"."""

    heading = "Lock the cluster"
    cancel_label = "Close"

    def __init__(self, run: LockRun, glyphs: Glyphs) -> None:
        super().__init__(glyphs)
        self._run_shown = run
        self._locked: set[str] = set()  # a node that restarts reports nothing for a moment
        self._text, self._below = Prose("confirm-text"), Prose("confirm-below")

    def compose(self) -> ComposeResult:
        self.draw()
        yield self.frame(self.heading, self._text, self._below)

    def on_mount(self) -> None:
        self.run_worker(self._follow(), group="progress", exit_on_error=False)

    async def _follow(self) -> None:
        while self._run_shown.is_running:
            await self._run_shown.bridge.clock.sleep(_POLL_S)
            self.draw()
        self.draw()

    def answers(self) -> Sequence[Answer]:
        run = self._run_shown
        wanted = {
            ("Add a heartbeat", "heartbeat", "a"): run.is_done and not run.has_heartbeat,
            ("Renew the reader", "reader", "r"): run.is_done and not run.has_reader,
            ("Try again", "again", "t"): not (run.is_done or run.is_running),
        }
        return [
            Answer(label, partial(self.dismiss, result), harmless=True, key=key)
            for (label, result, key), applies in wanted.items()
            if applies
        ]

    def draw(self) -> None:
        self._text.set_lines([*([] if self._run_shown.is_done else [*self._node_lines(), ()]), *self._state_lines()])
        self._below.set_lines(self.answer_lines())

    def _node_lines(self) -> list[Cell]:
        rows = [row for row in node_rows(self._run_shown.bridge.view) if row.role == "full"]
        self._locked |= {row.node for row in rows if row.is_cluster_lock}
        return [
            cell(f"{self.glyphs.done} {fmt.printable(row.name)} is encrypted", "good")
            if row.node in self._locked
            else cell(f"{self.glyphs.queued} {fmt.printable(row.name)} is not encrypted yet")
            for row in rows
        ]

    def _state_lines(self) -> list[str | Cell]:
        run = self._run_shown
        if run.is_done:
            remaining = [_HEARTBEAT] * (not run.has_heartbeat) + [_NO_READER] * (not run.has_reader)
            return [
                cell(_LOCKED, "good"),
                "",
                _OLD_SHEET,
                *(line for text in remaining for line in ((), cell(text, "warn"))),
            ]
        if not run.is_running:
            return [cell(fmt.sentence(f"the locking has stopped: {run.error or 'see the log'}"), "bad")]
        return [cell(fmt.sentence(run.step or "checking the sheet"), "accent"), "", _MEANWHILE]
