"""Tells peers every second how this node is, and new peers the addresses of all nodes.

If every node told all others every second, the traffic of a node would grow with the cluster. So a report without
urgent news goes to ten peers at a time, in turn. Urgent is what other nodes act on; it goes to all at once.

Where no log brings it, the heartbeat also keeps the member list up to date: on a vault, and on a full node that hears
no leader. The leader may be a node that joined while this one was away.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from pathlib import Path

import msgspec

from dfs_core.encoding.control_messages import Load
from dfs_core.encoding.peer_messages import AskMembers, MembersKnown, NodeReport, ReportNode, ShareAddresses, Silence
from dfs_core.errors import DfsError
from dfs_core.limits import COPIES_DEFAULT, DOWN_AFTER_S, PING_INTERVAL_S
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import NodeContext
from dfs_core.server.api.node_names import NAMES_NAME, NameBook
from dfs_core.server.config import MEMBERS_NAME
from dfs_core.server.members.addresses import AddressBook
from dfs_core.store.node_state import NodeState

ASK_MEMBERS_TIMEOUT_S = 5.0

TOLD_AT_ONCE = 10  # peers that hear a report without urgent news


class Heartbeat:
    """Sends the reports."""

    def __init__(
        self,
        context: NodeContext,
        *,
        book: AddressBook,
        names: NameBook,
        report: Callable[[], Awaitable[NodeReport]],
        follows_log: Callable[[], bool],
    ) -> None:
        """`follows_log()`: the member list currently comes from this node's own catalog."""
        self._peers, self._members, self._clock = context.peers, context.members, context.clock
        self._book, self._names, self._report, self._follows_log = book, names, report, follows_log
        self._last: NodeReport | None = None
        self._told_last: NodeId | None = None
        self._asked_last: NodeId | None = None

    def greet(self, node: NodeId) -> None:
        """Tell a new peer the addresses and names of all nodes, and this node's last report.

        Some requests wait until all members have reported, such as the first one for an access key.
        """
        self._peers.notify(node, ShareAddresses(self._book.to_share(), self._names.to_share()))
        if self._last is not None:
            self._peers.notify(node, ReportNode(self._last))

    async def tell(self, node: NodeId) -> None:
        """Send this node a report now, or make one if it is this one."""
        report = await self._report()
        if node in self._peers.alive():
            self._peers.notify(node, ReportNode(report))

    async def run(self) -> None:
        """Report every second, until cancelled."""
        while True:
            report = await self._report()
            for node in self._recipients(report):
                self._peers.notify(node, ReportNode(report))
            if not self._follows_log():
                await self._ask_members()
            await self._clock.sleep(PING_INTERVAL_S)

    def _recipients(self, report: NodeReport) -> list[NodeId]:
        """The peers for this report: all if it is urgent, else the next ones in turn."""
        alive = sorted(self._peers.alive())
        urgent = self._last is None or _relevant(report) != _relevant(self._last)
        self._last = report
        if urgent or len(alive) <= TOLD_AT_ONCE:
            return alive
        told = [node for node in alive if self._told_last is not None and node <= self._told_last]
        chosen = [*alive[len(told) :], *told][:TOLD_AT_ONCE]
        self._told_last = chosen[-1]
        return chosen

    async def _ask_members(self) -> None:
        """Ask one full node for a newer member list; each time another one, because the last may be out of date too."""
        alive = sorted(self._peers.alive())
        passed = [node for node in alive if self._asked_last is not None and node <= self._asked_last]
        for node in [*alive[len(passed) :], *passed]:
            member = self._members.member(node)
            if member is None or not member.holds_secrets:
                continue
            self._asked_last = node
            try:
                known = await self._peers.call(
                    node, AskMembers(self._members.revision), timeout_s=ASK_MEMBERS_TIMEOUT_S
                )
                assert isinstance(known, MembersKnown)
                self._members.offer(known, node)
            except DfsError:
                continue
            return


def _relevant(report: NodeReport) -> NodeReport:
    """The report without the figures that no node acts on."""
    return msgspec.structs.replace(
        report,
        started_s=0.0,
        applied=0,
        digests=[],
        chunks=0,
        bytes=0,
        free=min(report.free, 1),
        disk_free=0,
        coming=0,
        left_over=0,
        held=0,
        stored_bytes=0,
        served_bytes=0,
        resync_length=min(report.resync_length, 1),
        operators=[],
        load=Load(),
        silences=[Silence(each.node, float(each.silent_s >= DOWN_AFTER_S)) for each in report.silences],
    )


_log = logging.getLogger(__name__)


def remembered_members(state: NodeState) -> MembersKnown:
    """The member list as it was saved last; at the first start an empty one. Blocks."""
    kept = state.get(MEMBERS_NAME)
    if kept is None:
        return MembersKnown(0, COPIES_DEFAULT, [])
    return msgspec.msgpack.decode(kept, type=MembersKnown)


def save_members(folder: Path, known: MembersKnown) -> None:
    """Save the member list of a node that is not running. Blocks."""
    with closing(NodeState(folder / "state.sqlite")) as state:
        state.put(MEMBERS_NAME, msgspec.msgpack.encode(known))


class PeerRecords:
    """Saves what others told this node: the member list, signed addresses and signed names.

    It writes in the background. A lost write costs a question to a peer, not data.
    """

    def __init__(self, node: NodeId, state: NodeState, book: AddressBook, names: NameBook) -> None:
        self._node, self._state, self._book, self._names = node, state, book, names

    def keep_members(self, known: MembersKnown) -> None:
        """Save a newer member list."""
        if known.revision:
            value = msgspec.msgpack.encode(known)
            task = asyncio.get_running_loop().run_in_executor(None, self._state.put, MEMBERS_NAME, value)
            task.add_done_callback(_log_failure)

    def hear_address(self, data: bytes) -> None:
        """Take over a signed address record, and save it if it is newer and not this node's own."""
        record = self._book.receive(data)
        if record is not None and record.node != self._node:
            asyncio.get_running_loop().run_in_executor(
                None, self._state.keep_address_record, record.node, data, record.sequence
            ).add_done_callback(_log_failure)

    def hear_names(self, records: Sequence[bytes]) -> None:
        """Take over signed name records, and save all if a name is new."""
        changed = [self._names.receive(record) for record in records]
        if any(changed):
            asyncio.get_running_loop().run_in_executor(
                None, self._state.put, NAMES_NAME, self._names.to_save()
            ).add_done_callback(_log_failure)


def _log_failure(done: asyncio.Future[None]) -> None:
    error = None if done.cancelled() else done.exception()
    if isinstance(error, DfsError):
        _log.warning("not saved: %s", error)
    elif error is not None:
        raise error
