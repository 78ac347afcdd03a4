"""The dashboard's connection to one node, which reports the node's events and reconnects until cancelled.

A watched node sends a message at least every QUIET_S seconds, so the connection counts as lost after SILENCE_S without
one. Every wait for the node has a timeout, which does not count the time in which the dashboard itself was held up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from msgspec.structs import replace

from dfs_core.client import (
    Client,
    ConfigError,
    DfsError,
    EventRecorded,
    EventsDropped,
    KeyChanged,
    NoCommonProtocol,
    NodeLocked,
    NodeStatus,
    NotAdmitted,
    NotAllowed,
    PeerConnected,
    PeerError,
    PeerLost,
    StatusReported,
    Transfer,
    TransferReported,
    WorkerReported,
    WorkerStatus,
)
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.progress.job_progress import JobReported
from dfs_core.clock import awake_timeout
from dfs_core.util.format import short_id
from dfs_tui.cluster.events import JobReported as ReportedJob
from dfs_tui.cluster.events import (
    KeyRemoved,
    KeyStored,
    LinkDropped,
    LinkLost,
    LinkOpened,
    NodeReported,
    Noted,
    WorkersReported,
)
from dfs_tui.cluster.events import TransferReported as ReportedTransfer
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import Clock, Emit

WATCH_S = 0.5  # interval of status reports
QUIET_S = 2.0  # interval while nothing changes, as a heartbeat
SILENCE_S = 5.0
DIAL_S = 3.0
BACKOFF_FIRST_S, BACKOFF_MAX_S = 0.5, 10.0
DROPPED_NOTE_S = 60.0  # minimum time between two log lines about dropped events
NEVER = -1.0  # value of `retry_at` when no retry is planned
DENIED = (NotAdmitted, NotAllowed, ConfigError)  # the operator certificate is missing or was rejected


class NodeLink:
    """Watches one node and reconnects with backoff. `client` is set while the link is open.

    The link opens with the node's first event, and not with the connection: a locked node accepts connections too.
    """

    def __init__(
        self,
        name: str,
        control: str,
        *,
        emit: Emit,
        clock: Clock,
        events_dropped: Callable[[], None],
        nodes_changed: Callable[[], None],
        resolve_names: Callable[[str], str],
        dial: Callable[[], Awaitable[Client]] | None = None,
    ) -> None:
        """Prepare a connection through `dial`, or through the control socket `control` if `dial` is None.

        `events_dropped` is called when events were missed, and `nodes_changed` when a node connects, disconnects, or
        gains or loses its leader. `resolve_names` replaces the node ids in a text with names.
        """
        self.name = name
        self.control = control
        self.client: Client | None = None
        self.has_leader = True  # until a report of the node says otherwise
        self.has_catalog, self.leads = True, False
        self._emit = emit
        self._clock = clock
        self._events_dropped = events_dropped
        self._nodes_changed = nodes_changed
        self._resolve_names = resolve_names
        self._retry_requested = asyncio.Event()
        self._retries_stopped = asyncio.Event()
        self._has_history = False  # the first watch also fetches the events from before the dashboard started
        self._dropped_noted_at = float("-inf")
        self._limited_to: list[str] = []
        self._dial = dial or (lambda: Client.connect(self.control, timeout_s=DIAL_S))

    async def run(self) -> None:
        """Connect to the node, watch it and reconnect in a loop. When cancelled, disconnect and emit LinkDropped."""
        backoff_s = BACKOFF_FIRST_S
        try:
            while True:
                reason = why = "the node closed the connection"
                denied = is_system_node = advised = locked = too_old = False
                try:
                    async with await self._dial() as client:
                        backoff_s = BACKOFF_FIRST_S
                        await self._watch(client)
                except NodeLocked as error:
                    reason, locked = error.problem, True
                except NoCommonProtocol as error:
                    reason, advised, too_old = str(error), True, True
                except DfsError as error:
                    reason, denied = str(error), isinstance(error, DENIED)
                    is_system_node, advised = isinstance(error, NotAllowed) and error.is_system_node, bool(error.advice)
                    # The log line already starts with the node's name.
                    why = error.reason if isinstance(error, PeerError) and error.node == "the node" else reason
                except TimeoutError:
                    reason = why = f"nothing received for {SILENCE_S:.0f} s"
                finally:
                    was_open = self.client is not None
                    self.client = None
                lost = LinkLost(
                    self.name, reason, self._clock.now() + backoff_s, denied, is_system_node, advised, locked, too_old
                )
                self._emit(lost)
                if was_open:
                    self._emit(Noted(Level.WARNING, f"does not answer any more: {why}", self.name, news=""))
                self._nodes_changed()
                await self._wait_for_retry(backoff_s)
                if self._retries_stopped.is_set():
                    self._emit(replace(lost, retry_at=NEVER))
                    await self._retry_requested.wait()
                    self._retries_stopped.clear()
                    backoff_s = BACKOFF_FIRST_S
                backoff_s = min(backoff_s * 2, BACKOFF_MAX_S)
        finally:
            self._emit(LinkDropped(self.name))

    def retry_now(self) -> None:
        """Reconnect immediately if the connection is waiting to retry or retries were stopped."""
        self._retries_stopped.clear()
        self._retry_requested.set()

    def stop_retrying(self) -> None:
        """Stop reconnecting until `retry_now` is called. An open connection or a running attempt is not affected."""
        if self.client is None:
            self._retry_requested.clear()
            self._retries_stopped.set()

    async def _wait_for_retry(self, seconds: float) -> None:
        """Sleep for `seconds`, or until `retry_now` or `stop_retrying` is called."""
        self._retry_requested.clear()
        waits = {
            asyncio.create_task(wait)
            for wait in (self._clock.sleep(seconds), self._retry_requested.wait(), self._retries_stopped.wait())
        }
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()

    async def _fetch_workers(self, client: Client) -> None:
        """Fetch and emit the status of all of the node's workers."""
        async with awake_timeout(SILENCE_S):
            workers = await client.workers()
        self._emit(WorkersReported(self.name, tuple(map(self._worker, workers))))

    def _worker(self, worker: WorkerStatus) -> WorkerStatus:
        return replace(
            worker, last_error=self._resolve_names(worker.last_error), detail=self._resolve_names(worker.detail)
        )

    async def _fetch_alerts(self, client: Client) -> None:
        """Fetch the alerts that the node has sent so far, and add them to the dashboard's log.

        Does nothing for vaults, which cannot list alerts.
        """
        with suppress(DfsError):
            async with awake_timeout(SILENCE_S):
                for message in (await client.alerts()).sent:
                    text = self._resolve_names(message.line)
                    self._emit(Noted(Level.INFO, text, self.name, message.at_ms / 1000, news=""))

    async def _watch(self, client: Client) -> None:
        sees_all = not client.is_limited  # the event log, jobs, workers and alerts may name any file
        events = client.watch(WATCH_S, QUIET_S, recorded=sees_all and not self._has_history, jobs=sees_all)
        missed = True  # worker changes may have been missed before the first event, or when events were dropped
        try:
            while True:
                async with awake_timeout(SILENCE_S):
                    event = await anext(events, None)
                if event is None:
                    return
                if self.client is None:
                    self._open(client)
                self._handle_event(event)
                if sees_all and (missed or isinstance(event, EventsDropped)):
                    await self._fetch_workers(client)
                    await self._fetch_alerts(client)
                    missed = False
        finally:
            await events.aclose()

    def _open(self, client: Client) -> None:
        self.client = client
        self._has_history = True
        self._retries_stopped.clear()
        self._emit(LinkOpened(self.name))
        self._nodes_changed()

    def _note_dropped(self) -> None:
        if self._clock.now() - self._dropped_noted_at >= DROPPED_NOTE_S:
            self._dropped_noted_at = self._clock.now()
            text = "had too many events to send them all; lines may be missing here"
            self._emit(Noted(Level.INFO, text, self.name, news=""))

    def _handle_event(self, event: object) -> None:
        match event:
            case StatusReported(status=status):
                self._emit(NodeReported(self.name, with_names(status, self._resolve_names), event.traffic))
                self.has_catalog, self.leads = status.role != "vault", status.leader == status.node
                if self._limited_to and self._limited_to != status.limited_to:
                    self._events_dropped()  # no event has announced the files of an added folder
                self._limited_to = status.limited_to
                if self.has_leader != bool(status.leader):
                    self.has_leader = bool(status.leader)
                    self._nodes_changed()
            case WorkerReported(worker=worker):
                self._emit(WorkersReported(self.name, (self._worker(worker),)))
            case TransferReported(transfer=Transfer(key=key)) if is_folder_key(key):
                pass  # a folder entry, which is not shown as a file
            case TransferReported(transfer=transfer):
                self._emit(ReportedTransfer(self.name, transfer))
            case JobReported(job=job):
                self._emit(ReportedJob(self.name, replace(job, error=self._resolve_names(job.error))))
            case KeyChanged(entry=entry) if entry.removed:
                self._emit(KeyRemoved(entry.key, entry.version))
            case KeyChanged(entry=entry):
                self._emit(KeyStored(entry))
            case EventRecorded():
                text = self._resolve_names(event.text)
                self._emit(Noted(_LEVELS.get(event.level, Level.WARNING), text, self.name, event.wall_ms / 1000))
            case EventsDropped():
                self._events_dropped()
                self._note_dropped()
            case PeerConnected() | PeerLost():
                self._nodes_changed()
            case _:
                pass  # an unknown event from a newer node


_LEVELS = {level.value: level for level in Level}
NameResolver = Callable[[str], str]  # replaces the node ids in a text with names


def with_names(status: NodeStatus, resolve_names: NameResolver) -> NodeStatus:
    """Return a copy of `status` for display, with node names instead of ids and without the transfers.

    Its `copies` field is set to the target number of copies.
    """
    peers = [
        replace(peer, name=peer.name or short_id(peer.node), error=resolve_names(peer.error)) for peer in status.peers
    ]
    problems = [each.map(resolve_names) for each in status.problems]
    return replace(status, copies=status.wanted_copies, peers=peers, transfers=[], problems=problems)
