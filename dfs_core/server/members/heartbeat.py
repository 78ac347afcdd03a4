"""Send this node's status report to its peers every second, and the addresses of all nodes to each new peer.

If every node reported to all others every second, each node's traffic would grow with the cluster. A routine report
therefore goes to ten peers at a time, round-robin. A report is urgent if a value that other nodes act on has changed,
and then goes to all peers immediately. In a large cluster, a report without news goes to fewer peers, and waits for the
next ping on its link.

The heartbeat also polls peers for the member list on nodes that do not get it from the log. These are vaults, and full
nodes without a leader or without space for the log. A full node may lack a leader only because the leader joined while
it was offline, and so is not on its list.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from itertools import count
from pathlib import Path

import msgspec

from dfs_core.encoding.control_messages import Load
from dfs_core.encoding.job_messages import ClientActivity
from dfs_core.encoding.peer_messages import AskMembers, MembersKnown, NodeReport, ShareAddresses
from dfs_core.errors import DfsError
from dfs_core.limits import COPIES_DEFAULT, MIB, PING_INTERVAL_S, RESERVE_BYTES_MIN, SHARE_PACKET_S
from dfs_core.model.disk_report import DiskReport
from dfs_core.model.ids import NodeId
from dfs_core.model.space.fullness import is_full
from dfs_core.model.storage_state import FAILED
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.config import MEMBERS_NAME
from dfs_core.server.members.addresses import AddressBook
from dfs_core.server.members.report_deltas import ReportSender, has_news
from dfs_core.server.node_names import NameRegistry, names_document
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

ASK_MEMBERS_TIMEOUT_S = 5.0

EXTRA_POLLS = 10  # after a change and one poll of each member, since a node loads its list after it applies the entry

ROUTINE_RECIPIENTS = 10  # the number of peers that receive a routine report
IDLE_RECIPIENTS = 3  # the same in a larger cluster, while no peer has a use for it
WAIT_FOR_PING_S = 2.5  # a link without other traffic carries a PING or a PONG about every two seconds

FOLLOWER_CHECK_BEATS = 10  # while a member is silent, the checks of a follower run after this many reports


class Heartbeat:
    """Send this node's report to its peers every second, and poll for the member list if the log does not supply it."""

    def __init__(
        self,
        context: NodeContext,
        *,
        book: AddressBook,
        names: NameRegistry,
        report: Callable[[], Awaitable[NodeReport]],
        follows_log: Callable[[], bool],
    ) -> None:
        """`follows_log()` returns whether the member list currently comes from this node's own catalog."""
        self._peers, self._members = context.peers, context.members
        self._address_book, self._names, self._report, self._follows_log = book, names, report, follows_log
        self._peer_reports = context.reports
        self._changes = context.changes
        self._next_beat = context.next_beat
        self.sender = ReportSender()
        self._last: NodeReport | None = None
        self._last_recipient: NodeId | None = None
        self._lacking_news = 0  # how many peers have not had their turn since the last news
        self._last_polled: NodeId | None = None

    def greet(self, node: NodeId) -> None:
        """Send a newly connected peer the addresses and names of all nodes, and this node's last report.

        The report is sent right away because some requests, such as creating the first access key, wait until all
        members have reported.
        """
        self._peers.notify(node, ShareAddresses(self._address_book.to_share(), self._names.to_share()))
        if self._last is not None:
            self._send(node, self._last)

    async def send_report(self, node: NodeId) -> None:
        """Refresh this node's report now, and send it to `node` if that is a reachable peer."""
        self._changes.notify()  # so that nothing in the report is an earlier measurement
        report = await self._report()
        if node in self._peers.alive():
            self._send(node, report)

    def report_failure(self, reason: str) -> None:
        """Send all peers a last report, with the `reason` why this node's storage has failed. This does no I/O."""
        if self._last is not None:
            report = msgspec.structs.replace(self._last, storage=FAILED, storage_reason=reason)
            for node in sorted(self._peers.alive()):
                self._send(node, report)

    def _send(self, node: NodeId, report: NodeReport, within_s: float = SHARE_PACKET_S) -> None:
        if not self._members.layout.has_role(node, "full"):  # a vault must not learn keys, or pose as a neighbour
            report = msgspec.structs.replace(
                report,
                reservations=[],
                kernel="",
                waiting=[],
                disks=[],
                activity=None,
                autolock=None,
                lock_readiness=None,
                problems=[],
                choices="",
                records="",
            )
        if (link := self._peers.link(node)) is not None:
            self.sender.send(link, report, within_s)

    async def run(self) -> None:
        """Send a report every second until cancelled."""
        changes_seen = polls_left = 0
        for beat in count():
            report = await self._report()
            alive = sorted(self._peers.alive())
            is_news = has_news(report, self._last)
            self._lacking_news = len(alive) if is_news else max(0, self._lacking_news - ROUTINE_RECIPIENTS)
            if is_news or self._is_silence_due(report, alive, beat):
                self._changes.notify()
            within_s = WAIT_FOR_PING_S if len(alive) > ROUTINE_RECIPIENTS else SHARE_PACKET_S
            for node in self._recipients(report, alive):
                self._send(node, report, within_s)
            if changes_seen != self._changes.count:
                changes_seen = self._changes.count
                polls_left = len(self._members.layout.members) + EXTRA_POLLS
            if polls_left and not self._follows_log():
                polls_left -= 1
                await self._poll_members()
            await self._next_beat(PING_INTERVAL_S)

    def _is_silence_due(self, report: NodeReport, alive: list[NodeId], beat: int) -> bool:
        """Return whether the checks must run because a member has been silent for longer.

        Deadlines for silent members are kept by the leader, and by nodes that know no leader. The others check rarely.
        """
        if report.leader not in (b"", report.node):
            return bool(report.silences) and beat % FOLLOWER_CHECK_BEATS == 0
        reports = [report, *filter(None, map(self._peer_reports.get, alive))]
        return any(each.silences for each in reports)

    def _recipients(self, report: NodeReport, alive: list[NodeId]) -> list[NodeId]:
        """Choose the peers that receive `report`: all if it is urgent, otherwise the next ones in round-robin order."""
        urgent = self._last is None or _relevant(report) != _relevant(self._last)
        has_new_activity = self._last is not None and report.activity != self._last.activity
        has_new_silences = self._last is not None and _silent_nodes(report) != _silent_nodes(self._last)
        self._last = report
        if urgent or len(alive) <= ROUTINE_RECIPIENTS:
            return alive
        served = [node for node in alive if self._last_recipient is not None and node <= self._last_recipient]
        watched = [node for node in alive if _is_watched(self._peer_reports.get(node))]
        is_idle = not (self._lacking_news or watched or report.silences)
        chosen = [*alive[len(served) :], *served][: IDLE_RECIPIENTS if is_idle else ROUTINE_RECIPIENTS]
        self._last_recipient = chosen[-1]
        if has_new_activity or has_new_silences:  # a dashboard must not wait for its node's turn
            chosen += watched
        if has_new_silences:  # only the leader acts on them
            chosen += [node for node in alive if node.digest == report.leader]
        return list(dict.fromkeys(chosen))

    async def _poll_members(self) -> None:
        """Request a newer member list from one full node, rotating among them because any one may be out of date."""
        alive = sorted(self._peers.alive())
        passed = [node for node in alive if self._last_polled is not None and node <= self._last_polled]
        for node in [*alive[len(passed) :], *passed]:
            member = self._members.member(node)
            if member is None or not member.holds_secrets:
                continue
            self._last_polled = node
            try:
                known = await self._peers.call(
                    node, AskMembers(self._members.revision), timeout_s=ASK_MEMBERS_TIMEOUT_S
                )
                self._members.offer(known, node)
            except DfsError:
                continue
            return


def _silent_nodes(report: NodeReport) -> list[bytes]:
    return [each.node for each in report.silences]


def _is_watched(report: NodeReport | None) -> bool:
    return report is not None and report.activity is not None and report.activity.watched


def _relevant(report: NodeReport) -> NodeReport:
    """Return `report` with only the values that other nodes act on. A report is urgent if this result has changed."""
    return msgspec.structs.replace(
        report,
        started_s=0.0,
        failed_s=0.0,
        applied=0,
        digests=[],
        chunks=0,
        bytes=0,
        free=int(not is_full(report.free, report.capacity, report.chunk_bytes)),
        disk_free=0,
        log_room=min(report.log_room, RESERVE_BYTES_MIN) // MIB,  # a small room must not be overestimated
        coming=0,
        reservations=[],
        left_over=0,
        left_over_on=[],
        held=0,
        dead=0,
        metadata=0,
        reserve_used=0,
        stored_bytes=0,
        served_bytes=0,
        resync_length=min(report.resync_length, 1),
        operators=[],
        load=Load(),
        activity=ClientActivity(watched=_is_watched(report)),
        disks=[DiskReport(disk.path, disk.state, leaving=disk.leaving) for disk in report.disks],
        silences=[],
        records="",  # the nodes pass each change on by themselves
        problems=[each.without_texts() for each in report.problems],
    )


_log = logging.getLogger(__name__)


def _saved_members(state: NodeState) -> SavedDocument[MembersKnown]:
    return SavedDocument(state, MEMBERS_NAME, MembersKnown, refuse_empty=True)


def load_members(state: NodeState) -> MembersKnown:
    """Load the last saved member list, or an empty one on the first start. Does blocking I/O."""
    return _saved_members(state).load() or MembersKnown(0, COPIES_DEFAULT, [])


def save_members(data_dir: Path, known: MembersKnown) -> None:
    """Save the member list in the data directory of a node that is not running. Does blocking I/O."""
    with closing(NodeState(data_dir / "state.sqlite")) as state:
        _saved_members(state).save(known)


class PeerRecords:
    """Save what this node learns from its peers: the member list, signed addresses and signed names.

    Writes happen in the background. A lost write loses no data, because the peers can supply the records again.
    """

    def __init__(self, node: NodeId, state: NodeState, book: AddressBook, names: NameRegistry) -> None:
        self._node, self._state, self._address_book, self._names = node, state, book, names

    def on_members(self, known: MembersKnown) -> None:
        """Save a newer member list in the background."""
        if known.revision:
            saving = _saved_members(self._state).save_in_background(known)
            saving.add_done_callback(_log_failure)

    def on_address_record(self, data: bytes) -> None:
        """Process a signed address record, and save it if it is newer and belongs to another node."""
        record = self._address_book.receive(data)
        if record is not None and record.node != self._node:
            asyncio.get_running_loop().run_in_executor(
                None, self._state.save_address_record, record.node, data, record.sequence
            ).add_done_callback(_log_failure)

    def on_name_records(self, records: Sequence[bytes]) -> None:
        """Process signed name records, and save all names if any of them changed."""
        changed = [self._names.receive(record) for record in records]
        if any(changed):
            saving = names_document(self._state).save_in_background(self._names.to_save())
            saving.add_done_callback(_log_failure)


def _log_failure(done: asyncio.Future[None]) -> None:
    error = None if done.cancelled() else done.exception()
    if isinstance(error, DfsError):
        _log.warning("cannot save the members, addresses or names received from peers: %s", error)
    elif error is not None:
        raise error
