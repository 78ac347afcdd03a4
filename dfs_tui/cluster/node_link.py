"""NodeLink watches one node. When the node is gone, it reports that and dials again until cancelled.

A watched node sends something at least every QUIET_S seconds, so the link ends after SILENCE_S without a message. Every
wait has a deadline.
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
    KeyEntry,
    NodeStatus,
    NotAdmitted,
    NotAllowed,
    PeerConnected,
    PeerLost,
    ProtocolError,
    StatusReported,
    Transfer,
    TransferReported,
    WorkerReported,
    WorkerStatus,
)
from dfs_core.client.filenames import is_folder_key
from dfs_core.util.format import short_id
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
from dfs_tui.cluster.source import Clock, Emit
from dfs_tui.cluster.types import Level

WATCH_S = 0.5  # a status is sent at least this often
QUIET_S = 2.0  # also if nothing has changed, to show that the node lives
SILENCE_S = 5.0
DIAL_S = 3.0
BACKOFF_FIRST_S, BACKOFF_MAX_S = 0.5, 10.0
NEVER = -1.0  # in place of the time of the next try
DENIED = (NotAdmitted, NotAllowed, ConfigError)  # there is no certificate, or not an accepted one


class NodeLink:
    """Keep one node watched until cancelled. `client` is set while the link is up."""

    def __init__(
        self,
        name: str,
        control: str,
        *,
        emit: Emit,
        clock: Clock,
        keys_moved: Callable[[], None],
        nodes_moved: Callable[[], None],
        named: Callable[[str], str],
        dial: Callable[[], Awaitable[Client]] | None = None,
    ) -> None:
        """`dial`: connects to the node, if not through the socket `control`.

        `keys_moved` is called when copies may have changed or events were missed, `nodes_moved` when a node came or
        went. `named` replaces node ids in a text by names.
        """
        self.name = name
        self.control = control
        self.client: Client | None = None
        self._emit = emit
        self._clock = clock
        self._keys_moved = keys_moved
        self._nodes_moved = nodes_moved
        self._named = named
        self._hurried = asyncio.Event()
        self._halted = asyncio.Event()
        self._knows_past = False  # a dashboard that was opened again shows what happened before
        self._dial = dial or (lambda: Client.connect(self.control, timeout_s=DIAL_S))

    async def run(self) -> None:
        """Dial, watch, dial again. If cancelled, the link is closed and a LinkDropped is sent."""
        backoff_s = BACKOFF_FIRST_S
        try:
            while True:
                reason = "the node closed the connection"
                was_up = denied = False
                try:
                    async with await self._dial() as client:
                        self.client = client
                        was_up = True
                        self._emit(LinkOpened(self.name))
                        self._nodes_moved()
                        backoff_s = BACKOFF_FIRST_S
                        self._halted.clear()
                        await self._watch(client)
                except DfsError as error:
                    reason, denied = str(error), isinstance(error, DENIED)
                except TimeoutError:
                    reason = f"silent for {SILENCE_S:.0f} s"
                finally:
                    self.client = None
                self._emit(LinkLost(self.name, reason, self._clock.now() + backoff_s, denied))
                if was_up:
                    why = reason.removeprefix("the node: ")  # its name stands in front
                    self._emit(Noted(Level.WARNING, f"does not answer any more: {why}", self.name))
                self._nodes_moved()
                await self._rest(backoff_s)
                if self._halted.is_set():
                    self._emit(LinkLost(self.name, reason, NEVER, denied))
                    await self._hurried.wait()
                    self._halted.clear()
                    backoff_s = BACKOFF_FIRST_S
                backoff_s = min(backoff_s * 2, BACKOFF_MAX_S)
        finally:
            self._emit(LinkDropped(self.name))

    def retry_now(self) -> None:
        """Dial at once if the link waits for the next try, or had stopped dialling."""
        self._halted.clear()
        self._hurried.set()

    def stop_retrying(self) -> None:
        """Stop dialling until `retry_now`. Does not affect an open link or a dial under way."""
        if self.client is None:
            self._hurried.clear()
            self._halted.set()

    async def _rest(self, seconds: float) -> None:
        """Return after this time, or earlier if `retry_now` or `stop_retrying` was called."""
        self._hurried.clear()
        waits = {
            asyncio.create_task(wait)
            for wait in (self._clock.sleep(seconds), self._hurried.wait(), self._halted.wait())
        }
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()

    async def _ask_workers(self, client: Client) -> None:
        """Ask for the state of the workers; later, events report changes. An older node may not support this."""
        try:
            async with asyncio.timeout(SILENCE_S):
                workers = await client.workers()
        except ProtocolError:
            return
        self._emit(WorkersReported(self.name, tuple(map(self._worker, workers))))

    def _worker(self, worker: WorkerStatus) -> WorkerStatus:
        return replace(worker, last_error=self._named(worker.last_error), detail=self._named(worker.detail))

    async def _ask_alerts(self, client: Client) -> None:
        """Add what people were told before the dashboard looked. Vaults and older nodes do not know."""
        with suppress(DfsError):
            async with asyncio.timeout(SILENCE_S):
                for message in (await client.alerts()).sent:
                    self._emit(Noted(Level.INFO, self._named(message.line), self.name, message.at_ms / 1000))

    async def _watch(self, client: Client) -> None:
        events = client.watch(WATCH_S, QUIET_S, recorded=not self._knows_past)
        self._knows_past = True
        missed = True  # worker changes were missed: before the first event, or when events were dropped
        try:
            while True:
                async with asyncio.timeout(SILENCE_S):
                    event = await anext(events, None)
                if event is None:
                    return
                self._take(event)
                if missed or isinstance(event, EventsDropped):
                    await self._ask_workers(client)
                    await self._ask_alerts(client)
                    missed = False
        finally:
            await events.aclose()

    def _take(self, event: object) -> None:
        match event:
            case StatusReported(status=status):
                self._emit(NodeReported(self.name, with_names(status, self._named)))
            case WorkerReported(worker=worker):
                self._emit(WorkersReported(self.name, (self._worker(worker),)))
            case TransferReported(transfer=Transfer(key=key)) | KeyChanged(entry=KeyEntry(key=key)) if is_folder_key(
                key
            ):
                pass  # a folder entry; there is no file to show
            case TransferReported(transfer=transfer):
                self._emit(ReportedTransfer(self.name, transfer))
            case KeyChanged(entry=entry) if entry.removed:
                self._emit(KeyRemoved(entry.key, entry.version))
            case KeyChanged(entry=entry):
                self._emit(KeyStored(entry))
                self._keys_moved()
            case EventRecorded():
                text = self._named(event.text)
                self._emit(Noted(_LEVELS.get(event.level, Level.WARNING), text, self.name, event.wall_ms / 1000))
            case EventsDropped():
                self._keys_moved()
            case PeerConnected() | PeerLost():
                self._nodes_moved()
            case _:
                pass  # sent by a newer node


_LEVELS = {level.value: level for level in Level}
Named = Callable[[str], str]  # replaces node ids in a text by names


def with_names(status: NodeStatus, named: Named) -> NodeStatus:
    """The status with names in its texts, without transfers, and with the wanted number of copies.

    Older nodes tell neither their names nor that number.
    """
    peers = [replace(peer, name=peer.name or short_id(peer.node), error=named(peer.error)) for peer in status.peers]
    copies = status.wanted_copies or status.copies
    return replace(status, copies=copies, reasons=list(map(named, status.reasons)), peers=peers, transfers=[])
