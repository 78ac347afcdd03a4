"""Publish the health of the cluster.

The leader builds a health report from the audit's counts and sends it to all nodes. Every node shows the latest report
together with its age.
"""

from __future__ import annotations

import datetime
import math
from collections.abc import Callable, Iterable, Mapping

import msgspec

from dfs_core.encoding.admin_messages import HealthChanged, HealthFound, HealthReport, ShareHealth
from dfs_core.encoding.control_messages import Drilled, Repair, VaultCover, VaultFill, VaultReceipt
from dfs_core.limits import SHARE_PACKET_S
from dfs_core.model.audit.count_basis import CountBasis
from dfs_core.model.audit.health import (
    DEGRADED,
    HEALTHY,
    LOST,
    OUTDATED_S,
    STATES,
    LatestSnapshot,
    Totals,
    cluster_health,
    displayed_health,
    is_named_as_failed,
    restorable,
    with_storage_reasons,
)
from dfs_core.model.audit.health_finding import as_finding
from dfs_core.model.audit.locked_findings import with_locked_nodes
from dfs_core.model.autolock_report import UnlockRefusal
from dfs_core.model.ids import NodeId
from dfs_core.model.receipt import Receipt
from dfs_core.model.storage_state import SLOW
from dfs_core.problems.advice import INVITE, RESTORE, START, Explanation, explained, with_advice
from dfs_core.problems.health_kinds import COUNTING, NO_LEADER, NO_MAJORITY, STORAGE_FAILED
from dfs_core.problems.kinds import without_names
from dfs_core.problems.problem import Problem
from dfs_core.problems.wordings import fill_progress
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.replication.workers.audit import Audit, RepairProgress
from dfs_core.server.status.too_old_machines import corrected_reasons, too_old_reasons
from dfs_core.util.format import format_duration
from dfs_core.util.rate_estimator import TimeLeft

SHARE_S = 1.0  # the minimum time between two reports

REPEAT_S = 3.0  # an unchanged report is repeated this often, to show that the leader is still auditing

_OVERDUE_S = 2 * REPEAT_S  # from then on, the leader's silence matters

SILENT_S = 12.0  # after this long without a report, a vault assumes that there is no leader

CHECK_INTERVAL_S = 1.0

WORSE_STATE_DELAY_S = 10.0  # a worse state must last this long before it is recorded as an event

EXPECT_S = 600.0  # how long after an upload has left a copy for later its commit may still come

COUNT_WAIT_S = 6.0  # how long a request waits for a count of the latest changes; less than the client's timeout

COUNT_POLL_S = 0.1

_EVENT_LEVELS = ("info", "warning", "error", "error")  # for each of STATES


class HealthBoard:
    """Hold the latest health report that this node received. Reports are ordered by Raft term, then by number."""

    def __init__(
        self,
        context: NodeContext,
        leaderless: Callable[[], Explanation] | None = None,
        *,
        voters_wait: Callable[[], Explanation] = Explanation,
        lost_disks: Callable[[], list[Problem]] = list,
        voters: Callable[[], Iterable[NodeId]] | None = None,
        locked: Callable[[], Mapping[NodeId, UnlockRefusal]] = dict,
        basis: Callable[[], CountBasis] = CountBasis,
        is_sending: Callable[[], bool] = bool,
    ) -> None:
        """On a full node, `leaderless()` returns why there is no leader, which is empty if there is one.

        A vault passes None, and infers a missing leader from missing reports. `voters_wait()` then returns which voters
        wait for other nodes, if any do. `basis()` returns the circumstances that a report must include to be HEALTHY.
        `is_sending()` returns whether uploads on this node are still sending copies. A full node passes its
        log's `voters`. `locked()` returns the nodes that wait for their keys.
        """
        self._context = context
        self._clock = context.clock
        self._events = context.events
        self._leaderless = leaderless
        self._voters_wait = voters_wait
        self._lost_disks = lost_disks
        self._voters = voters or (lambda: context.members.voters)
        self._locked = locked
        self._basis = basis
        self._is_sending = is_sending
        self._report = HealthReport()
        self._received_at = context.clock.now()
        self._alive_at_report: frozenset[NodeId] = frozenset()
        self._expects_missing_until = -math.inf
        self._published_state = ""

    def receive(self, report: HealthReport) -> None:
        """Accept `report` as the latest one, unless it is older or from an earlier leader."""
        if report.state not in STATES or (report.term, report.number) < (self._report.term, self._report.number):
            return
        if not _has_same_content(report, self._report):
            self._context.changes.notify()
        self._report = report
        self._received_at = self._clock.now()
        self._alive_at_report = self._context.peers.alive()

    def expect_missing_copies(self) -> None:
        """Record that this node has done something after which copies may be missing, before the audit can know."""
        self._expects_missing_until = self._clock.now() + EXPECT_S

    def current(self) -> HealthFound:
        """Return the latest report, its age, and the health state to display given that age.

        Its `problems` are only the reasons for that state; `ProblemList` has all.
        """
        has_report = bool(self._report.state)
        silent_s = self._clock.now() - self._received_at
        report = self._report
        age_s = silent_s + report.behind_s
        leaderless = self._leaderless_reason(silent_s)
        state, reasons = displayed_health(report.state, self._reasons(), age_s, leaderless=leaderless)
        first = 1 if leaderless else 0  # errors and alerts quote the first reason as that for the missing leader
        reasons[first:first] = too_old_reasons(self._context)
        state, reasons = with_storage_reasons(state, reasons, self._context.failed_nodes(), self._slow_nodes())
        if report.chunks:
            state, reasons = self.with_later_changes(state, reasons, report.basis)
        if state == HEALTHY and self._may_overlook_absence():
            state, reasons = DEGRADED, [COUNTING("copies are being counted again"), *reasons]
        reasons += self._lost_disks()
        if locked := self._locked():
            reasons = with_locked_nodes(reasons, list(locked.values()))
        reasons = [reason.map(self._events.name_nodes) for reason in reasons]
        texts = [reason.text for reason in reasons]
        findings = [as_finding(reason) for reason in reasons]
        return HealthFound(self._report_to_show(), state, texts, age_s if has_report else -1.0, findings, reasons)

    def _report_to_show(self) -> HealthReport:
        """Return the latest report with the names of nodes in its texts, and without outdated claims about vaults."""
        name_nodes = self._events.name_nodes
        report = msgspec.structs.replace(self._report, vaults=self.vault_cover())
        if report.surplus_copies:
            report = msgspec.structs.replace(report, surplus_wait=name_nodes(report.surplus_wait))
        if report.repair.waits_for:
            names = [name_nodes(node) for node in report.repair.waits_for]
            report = msgspec.structs.replace(report, repair=msgspec.structs.replace(report.repair, waits_for=names))
        return report

    def last_counted(self) -> list[Problem]:
        """Return the problems of an outdated report, which `current` only sums up. Their remedies may not work now."""
        return [
            reason.without_remedy().prefixed("as last counted, ").map(self._events.name_nodes)
            for reason in self._reasons()
            if reason.kind not in (COUNTING.name, STORAGE_FAILED.name)
        ]

    def vault_cover(self) -> VaultCover:
        """Return what the vaults could restore, as far as the latest report still shows it."""
        cover = self._report.vaults
        age_s = self._clock.now() - self._received_at + self._report.behind_s
        why = self._why_vaults_are_unknown(age_s) if cover.restorable else ""
        if why:
            return msgspec.structs.replace(
                cover, restorable=False, text=f"not known: {why}", summary=f"not known: {why}", fills={}
            )
        if not cover.receipts and not cover.fills:
            return cover
        name_nodes = self._events.name_nodes
        return msgspec.structs.replace(cover, text=name_nodes(cover.text), summary=name_nodes(cover.summary))

    @property
    def has_no_files(self) -> bool:
        return self._report.state == HEALTHY and not self._report.most_copies

    def _reasons(self) -> list[Problem]:
        return corrected_reasons(self._context, self._report.problems, self._report.absent_chunks)

    def with_later_changes(self, state: str, reasons: list[Problem], basis: CountBasis) -> tuple[str, list[Problem]]:
        """Lower HEALTHY if this node knows of a change that may have cost copies, and that `basis` does not include."""
        if state == HEALTHY and basis.copies and not basis.covers(self._basis()):
            return DEGRADED, [COUNTING("copies are being counted again"), *reasons]
        return state, reasons

    def _may_overlook_absence(self) -> bool:
        """Return whether a node with copies is absent, and the report may be older than that.

        The last report before an outage is still here when the majority returns, until the next leader has sent one.
        """
        context = self._context
        is_of_earlier_term = isinstance(context, FullContext) and self._report.term < context.consensus.term
        for absent_node in context.peers.silences():
            if not is_of_earlier_term and absent_node not in self._alive_at_report:
                continue  # the report already counts without it
            member = context.members.member(absent_node)
            if member and member.placed and not member.is_intermittent:
                return True
        return False

    def _slow_nodes(self) -> list[NodeId]:
        slow = self._context.nodes_with_storage(SLOW)
        return sorted(slow.keys() & self._context.usable_nodes()) if slow else []

    def _why_vaults_are_unknown(self, age_s: float) -> str:
        """Return why the report no longer shows that the vaults could restore the cluster, or "" if it still does."""
        if age_s >= OUTDATED_S:
            return f"the copies were last counted {age_s:.0f} s ago"
        failed = [node for node in self._context.failed_nodes() if self._context.members.layout.has_role(node, "vault")]
        if any(not is_named_as_failed(node, self._reasons()) for node in failed):
            return "the storage of a vault has just failed"
        return ""

    async def wait_for_count(self) -> None:
        """Wait a few seconds while the report is older than a change that would make it misleading."""
        may_lack_copies = self._is_sending() or self._clock.now() < self._expects_missing_until
        log_index = self._basis().log_index if may_lack_copies else 0
        deadline = self._clock.now() + COUNT_WAIT_S
        while (self._is_healthy_before(log_index) or self._names_removed_node()) and self._clock.now() < deadline:
            await self._clock.sleep(COUNT_POLL_S)

    def _is_healthy_before(self, log_index: int) -> bool:
        """Return whether the state is HEALTHY by a report that does not include the log up to `log_index`.

        To show DEGRADED at once would be a false alarm whenever the last copies of an upload follow in time.
        """
        # The report's index is 0 if it does not say what it includes, so that waiting would be in vain.
        return 0 < self._report.basis.log_index < log_index and self.current().state == HEALTHY

    def _names_removed_node(self) -> bool:
        """Return whether the report still has advice on a removed node, and the leader's next one is to be expected."""
        if self._clock.now() - self._received_at > _OVERDUE_S:
            return False
        removed = {member.node.short for member in self._context.members.layout.members if not member.listed}
        return any(removed.intersection(reason.nodes) for reason in self._report.problems)

    def _leaderless_reason(self, silent_s: float) -> Problem | None:
        why = self._why_leaderless(silent_s)
        if not why:
            return None
        summary = why.summary or why.problem
        details = why.problem if why.summary else ""
        if why.kind != "unreachable":
            return NO_LEADER(summary, why.advice, details=details)
        absent = set(self._voters()) - self._context.peers.alive() - {self._context.node}
        problem = NO_MAJORITY(summary, why.advice, details=details, nodes=sorted(absent))
        return self._context.peers.absence(sorted(absent)).advising(problem)

    def _why_leaderless(self, silent_s: float) -> Explanation:
        if self._leaderless is not None:
            return self._leaderless()
        if silent_s > _OVERDUE_S or not self._report.state:
            why = self._voters_wait()
            if why:
                return why
        if silent_s < SILENT_S:
            return Explanation()
        fact = f"no leader has reported to this vault for {silent_s:.0f} s"
        absence = self._context.absence_of_full_nodes()
        steps = absence.steps() if absence.to_upgrade else [START(it="the full nodes"), RESTORE()]
        return explained(fact, *steps, kind="unreachable")

    async def run(self) -> None:
        """Notify watchers of each change in the health state until cancelled.

        A change for the worse is written to the event log only after it has lasted for a while, because nodes that are
        starting or joining are briefly missing. A recovery is logged only if the change for the worse was logged.
        """
        recorded_state = ""  # the state that the event log shows; at first it shows none, which stands for HEALTHY
        worse_since = math.inf
        watch = self._context.watch(CHECK_INTERVAL_S)
        while True:
            health = self.current()
            now = self._clock.now()
            self._publish_change(health)
            severity = STATES.index(health.state)
            recorded_severity = STATES.index(recorded_state or HEALTHY)
            if severity > recorded_severity:
                worse_since = min(worse_since, now)
                must_record = health.state == LOST or now - worse_since >= WORSE_STATE_DELAY_S
            else:
                worse_since = math.inf
                must_record = severity < recorded_severity
            if must_record:
                self._record_change(health, recorded_state)
                recorded_state = health.state
            if health.state == HEALTHY:
                recorded_state = HEALTHY  # also without an event, so that the next one says "before: HEALTHY"
            else:
                watch.check_soon()
            await watch.wait(self._received_at + _OVERDUE_S)

    def _publish_change(self, health: HealthFound) -> None:
        """Notify watchers if the state differs from the last one."""
        if health.state == self._published_state:
            return
        if self._published_state:
            self._events.publish(HealthChanged(self._published_state, health.state, health.reasons))
        self._published_state = health.state
        self._context.changes.notify()

    def _record_change(self, health: HealthFound, former_state: str) -> None:
        change = f"the cluster is {health.state}"
        if former_state:
            change += f" (before: {former_state})"
        summaries = [with_advice(problem.summary, problem.remedy.text) for problem in health.problems]
        text = "; ".join((change, *summaries))
        details = "; ".join((change, *health.reasons))
        self._events.record(_EVENT_LEVELS[STATES.index(health.state)], text, details=details)


def _has_same_content(report: HealthReport, other: HealthReport) -> bool:
    """Return whether two reports differ at most in their numbers."""
    return msgspec.structs.replace(report, number=other.number) == other


def describe_drill(drilled: Drilled) -> str:
    """Describe the result of the last restore drill."""
    day = f"{datetime.datetime.fromtimestamp(drilled.at_ms / 1000, datetime.UTC):%Y-%m-%d}"
    if drilled.ok:
        caveat = f", but {drilled.text}" if drilled.text else ""
        return f"a restore test on {day} could restore all {drilled.files:,} files{caveat}"
    return f"a restore test on {day} failed: {drilled.text}"


class HealthSharer:
    """Build the health report from the audit's counts and send it to all nodes. Only the leader does this."""

    def __init__(
        self,
        context: FullContext,
        board: HealthBoard,
        *,
        without_space: Callable[[], list[NodeId]],
        crowded: Callable[[], list[NodeId]] = list,
        has_room: Callable[[NodeId, int], bool] = lambda _node, _size: True,
        sealed: Callable[[], LatestSnapshot] = LatestSnapshot,
        drilled: Callable[[], Drilled] = Drilled,
        behind: Callable[[], list[NodeId]] = list,
        add_command: str = INVITE,
        chunk_bytes: Callable[[], int] = int,
    ) -> None:
        """The callbacks supply the parts of the report that do not come from the audit.

        - `without_space()` returns the nodes with no free space for chunks.
        - `crowded()` returns the nodes whose disks other data has filled.
        - `has_room(node, size)` returns whether a node can take that many more bytes.
        - `sealed()` returns the newest catalog snapshot that the vaults know of.
        - `drilled()` returns the result of the last restore drill.
        - `behind()` returns the nodes that have stopped following the log.
        - `chunk_bytes()` returns the cluster's setting.

        `add_command` is the command that the advice names for adding a node.
        """
        self._context = context
        self._node = context.node
        self._members = context.members
        self._peers = context.peers
        self._clock = context.clock
        self._consensus = context.consensus
        self._board = board
        self._without_space = without_space
        self._crowded = crowded
        self._has_room = has_room
        self._sealed = sealed
        self._drilled = drilled
        self._behind = behind
        self._add_command = add_command
        self._chunk_bytes = chunk_bytes
        self._progress = RepairProgress()
        self._fill_times: dict[NodeId, TimeLeft] = {}
        self._report = HealthReport()
        self._recipients: frozenset[NodeId] = frozenset()
        self._shared_at = -REPEAT_S

    def share(self, audit: Audit) -> float:
        """Send the health report if it is due: every second while it changes, otherwise every three seconds.

        The audit calls this after each step. Returns the time by which it must call again.
        """
        now = self._clock.now()
        if now - self._shared_at < SHARE_S:
            return self._shared_at + SHARE_S
        alive = self._peers.alive()
        report = self._build_report(audit, now)
        is_repeat = _has_same_content(report, self._report) and alive == self._recipients
        # A repeat may be a little early, because the audit's next step would be late.
        if is_repeat and now - self._shared_at < REPEAT_S - SHARE_S / 2:
            return self._shared_at + REPEAT_S
        self._report = report
        self._recipients = alive
        self._shared_at = now
        self._board.receive(report)
        for_vaults = _with_reasons(report, [without_names(problem) for problem in report.problems])
        for node in sorted(alive):
            for_node = report if self._members.layout.has_role(node, "full") else for_vaults
            self._peers.notify(node, ShareHealth(for_node), within_s=SHARE_PACKET_S if is_repeat else 0.0)
        return now + REPEAT_S

    def _build_report(self, audit: Audit, now: float) -> HealthReport:
        totals = audit.totals()
        if totals.lost:
            totals.lost_of_snapshots = len(audit.lost() & self._sealed().chunks)
        reachable = self._peers.alive() | {self._node}
        state, reasons = cluster_health(
            totals,
            self._members.layout,
            reachable,
            audit.counted_nodes(),
            self._without_space(),
            self._behind(),
            self._peers.rejected(),
            self._add_command,
            self._crowded(),
            self._chunk_bytes(),
            self._peers.of_other_restore(),
        )
        reasons = [*too_old_reasons(self._context), *corrected_reasons(self._context, reasons, totals.absent)]
        if totals.chunks:  # other nodes may not hear from the node that has lost copies
            state, reasons = self._board.with_later_changes(state, reasons, audit.basis)
        report = HealthReport(
            state=state,
            term=self._consensus.term,
            number=self._report.number + 1,
            chunks=totals.chunks,
            bytes=totals.chunk_bytes,
            copies_found=totals.histogram(),
            under_chunks=totals.under_chunks,
            under_bytes=totals.under_bytes,
            absent_chunks=totals.absent,
            lost_chunks=totals.lost,
            surplus_copies=totals.surplus,
            surplus_wait=audit.why_surplus_waits(totals),
            most_copies=totals.most_copies(self._members.layout),
            unknown_chunks=totals.orphan_chunks,
            unknown_bytes=totals.orphan_bytes,
            uncounted_buckets=totals.uncounted_partitions,
            behind_s=int(totals.behind_s),
            basis=audit.basis,
            repair=Repair() if totals.uncounted_partitions else self._repair(totals, now),
            vaults=self._vault_cover(totals, now),
        )
        return _with_reasons(report, reasons)

    def _repair(self, totals: Totals, now: float) -> Repair:
        nodes_without_space = [node for node in self._without_space() if node in totals.left_on]
        fits = not nodes_without_space and all(self._has_room(node, size) for node, size in totals.left_on.items())
        stalled = len(nodes_without_space) == len(totals.left_on)
        progress = self._progress.at(now, totals.left, totals.left_bytes, fits=fits, stalled=stalled)
        return msgspec.structs.replace(progress, waits_for=[node.short for node in nodes_without_space])

    def _fills(self, totals: Totals, now: float) -> dict[NodeId, VaultFill]:
        """Return the progress of each vault that still lacks chunks, once all partitions are counted."""
        filling_vaults = []
        if not totals.uncounted_partitions:
            filling_vaults = sorted(self._members.layout.vaults & totals.left_on.keys())
        self._fill_times = {vault: self._fill_times.get(vault) or TimeLeft() for vault in filling_vaults}
        fills = {}
        for vault, time_left in self._fill_times.items():
            left_bytes = totals.left_on[vault]
            fits = vault not in self._without_space() and self._has_room(vault, left_bytes)
            eta_s = time_left.at(now, left_bytes if fits else 0)  # 0 discards the estimate
            fills[vault] = VaultFill(totals.on_vault.get(vault, 0), left_bytes, eta_s)
        return fills

    def _vault_cover(self, totals: Totals, now: float) -> VaultCover:
        layout = self._members.layout
        snapshot = self._sealed()
        vault_count = len(layout.vaults)
        full_node_count = sum(1 for member in layout.members if member.holds_secrets)
        missing_chunks = -1 if totals.uncounted_partitions else totals.off_vaults
        age_s = self._clock.wall() - snapshot.taken_ms / 1000
        age = format_duration(age_s) if age_s >= 60 else "under a minute"
        is_restorable, text, summary = restorable(vault_count, full_node_count, missing_chunks, snapshot, age)
        fills = self._fills(totals, now)
        text += "".join(f"; {fill_progress(vault.short, fill)}" for vault, fill in fills.items())
        drilled = self._drilled()
        if drilled.at_ms and vault_count:
            text += f"; {describe_drill(drilled)}"
        complete_on = {str(vault): number for vault, number in snapshot.complete_on.items()}
        return VaultCover(
            is_restorable,
            snapshot.taken_ms,
            snapshot.newer,
            vault_count,
            missing_chunks,
            text,
            drilled,
            snapshot.current,
            complete_on,
            snapshot.deleted,
            {str(vault): _as_vault_receipt(receipt) for vault, receipt in snapshot.receipts.items()},
            summary,
            {str(vault): fill for vault, fill in fills.items()},
        )


def _with_reasons(report: HealthReport, reasons: list[Problem]) -> HealthReport:
    """Return `report` with its reasons in the forms of all releases."""
    texts = [reason.text for reason in reasons]
    findings = [as_finding(reason) for reason in reasons]
    return msgspec.structs.replace(report, reasons=texts, findings=findings, problems=reasons)


def _as_vault_receipt(receipt: Receipt) -> VaultReceipt:
    vaults = [vault.hex() for vault in receipt.vaults]
    return VaultReceipt(
        receipt.number, receipt.taken_ms, receipt.completed_ms, receipt.chunks, receipt.is_intact, vaults
    )
