"""Name the dashboard's unfinished jobs when it exits, and offer to continue them when it starts again."""

from __future__ import annotations

import asyncio
from pathlib import Path

from dfs_core.client.progress.job_progress import RUNNING, amount_text
from dfs_core.util.format import escaped
from dfs_tui.cluster.connect import DEMO
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.key_names import KEY_OF
from dfs_tui.transfers.job_records import JobRecords
from dfs_tui.transfers.own_job import OwnJob
from dfs_tui.transfers.progress import with_hint
from dfs_tui.transfers.render import problem_text
from dfs_tui.transfers.tasks import OwnTransfers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

CONNECTED_POLL_S = 0.25
LISTED_MAX = 5


class UnfinishedJobs(Controller):
    """The controller for the jobs that outlast a dashboard."""

    def prepare(self) -> None:
        self.directory: Path | None = None  # of the records; without it, none are kept
        self._by_cluster: dict[str, OwnTransfers] = {}

    def attach(self) -> None:
        """Take care of the jobs of the cluster on screen."""
        self._by_cluster[self.app.clusters.shown] = self.bridge.own_transfers
        if self.directory is not None and self.app.clusters.location != DEMO:
            self.run(self._offer(self.directory), "unfinished", "watch")

    async def _offer(self, directory: Path) -> None:
        bridge, own = self.bridge, self.bridge.own_transfers
        while (report := bridge.view.reference) is None or not report.cluster.isalnum():
            await bridge.clock.sleep(CONNECTED_POLL_S)
        if not bridge.source.counts_on_request:  # a recording
            return
        own.records = JobRecords(directory / report.cluster)
        found = own.adopt(await asyncio.to_thread(own.records.take_all))
        if not found:
            return
        what = fmt.plural(len(found), "unfinished transfer")
        lines = [fmt.printable(_with_next_step(each)) for each in found[:LISTED_MAX]]
        lines += [f"and {fmt.count(len(found) - LISTED_MAX)} more"] * (len(found) > LISTED_MAX)
        rows = [each.row for each in found]
        if all(each.work is None for each in found):
            forget = Answer("Forget", lambda: own.forget(rows))
            self.confirm(what, lines, forget, missed=lines[0])
            return
        may_be_unwanted = any(each.state.state == "cancelled" for each in found)  # see `JobRecord.read`
        how_to_continue = f"{KEY_OF['retry']} in Transfers ({KEY_OF['view_transfers']}) continues."
        self.confirm(
            f"Continue {what}?",
            [*lines, "", "Only what is missing is transferred. What others have changed since is kept."],
            Answer("Continue", lambda: self.app.transfers.continue_jobs(rows), harmless=not may_be_unwanted),
            Answer("Forget", lambda: own.forget(rows)),
            missed=f"{what}: {found[0].state.name}. {how_to_continue}",
        )

    def last_lines(self) -> list[str]:
        """Return a line for each unfinished job, to print at the exit."""
        every = (job for own in self._by_cluster.values() for job in own.jobs.values())
        jobs = [job for job in every if not (job.is_temporary or job.is_cancelled)]
        lines = [f"dfs-tui: {escaped(describe(job))}" for job in jobs]
        if any(job.record is not None and job.work is not None for job in jobs):
            lines.append(f"dfs-tui: the next start offers to continue {'it' if len(jobs) == 1 else 'them'}")
        return lines


def _with_next_step(own: OwnJob) -> str:
    """Describe a job, and how to start it again if it cannot be continued."""
    return with_hint(f"T{describe(own)[1:]}", own.advice if own.work is None else "")


def describe(own: OwnJob) -> str:
    """Return one sentence about an unfinished job."""
    job = own.state
    what = "sync" if job.syncs else "upload" if job.direction == "store" else "download"
    # The record of a dashboard that was killed has only the state at the start.
    amount = f" at {amount_text(job)}" if job.state not in RUNNING and job.size >= 0 else ""
    if amount and own.history.in_flight:
        amount += " or more"
    first = next((problem_text(one) for one in job.problems if not one.skipped), "")
    if job.files_failed > 1:
        first = f"{fmt.plural(job.files_failed, 'file')} failed, such as {first}"
    ended = {"failed": "failed", "cancelled": "was cancelled or stopped"}.get(job.state, "stopped")
    if job.state == "failed" and job.files_done == job.files:  # the total lacks the files that it could not list
        ended, amount = "is incomplete", ""
    outcome = f"the {what} of {job.name} {ended}{amount}"
    return ": ".join(filter(None, (outcome, job.error or first)))
