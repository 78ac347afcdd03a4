"""Handlers for `dfs-core status` and `dfs-core peers`, and for clients that watch for events."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractContextManager, ExitStack, aclosing, suppress

import msgspec

from dfs_core.encoding.control_messages import (
    CancelTransfer,
    EventsDropped,
    GetStatus,
    KeyChanged,
    ListPeers,
    Load,
    NodeStatus,
    OperatorStatus,
    PeersListed,
    StatusReported,
    Watch,
    WatchStarted,
)
from dfs_core.encoding.job_messages import JobReported
from dfs_core.encoding.message_base import Message
from dfs_core.encoding.space_messages import Room
from dfs_core.errors import NotFound
from dfs_core.model.ids import NodeId
from dfs_core.replication.event_bus import EventBus
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.server.client_registry import ClientRegistry
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange
from dfs_core.util.traffic_meter import ClientTraffic

WATCH_INTERVAL_S_MIN, WATCH_INTERVAL_S_MAX = 0.1, 60.0


class StatusApi:
    """Handles clients' requests to get the status, list the peers, cancel a transfer and watch for events."""

    def __init__(
        self,
        *,
        status: Callable[[], Awaitable[NodeStatus]],
        events: EventBus,
        transfers: Transfers,
        node: NodeId,
        clients: ClientRegistry,
        operators: Callable[[], Awaitable[list[OperatorStatus]]],
        traffic: Callable[[], dict[str, ClientTraffic]] = dict,
        missed: Callable[[int], AsyncGenerator[KeyChanged, None]] | None = None,
    ) -> None:
        """`missed(since)` yields the changes of keys after the version number `since`, for a watcher that resumes."""
        self._status, self._events, self._transfers = status, events, transfers
        self._node, self._clients = node, clients
        self._operators, self._missed = operators, missed
        self._traffic = traffic

    @answers(GetStatus)
    async def _get_status(self, exchange: Exchange, _: GetStatus) -> None:
        await exchange.respond(await self._status())

    @answers(ListPeers)
    async def _list_peers(self, exchange: Exchange, _: ListPeers) -> None:
        await exchange.respond(PeersListed((await self._status()).peers, await self._operators()))

    @answers(CancelTransfer)
    async def _cancel_transfer(self, exchange: Exchange, request: CancelTransfer) -> None:
        if not self._transfers.cancel(request.id):
            raise NotFound(f"nothing to cancel: no transfer {request.id!r} is in progress")

    @staticmethod
    async def _keep_registered(exchange: Exchange, registration: AbstractContextManager[None]) -> None:
        """Keep a client's gateway, drive or synced folder registered until the client stops watching."""
        with registration:
            await exchange.event(WatchStarted())
            await asyncio.Event().wait()

    @answers(Watch)
    async def _watch(self, exchange: Exchange, request: Watch) -> None:
        if request.gateway:
            await self._keep_registered(exchange, self._clients.gateway(request.gateway))
        if request.drive.url:
            await self._keep_registered(exchange, self._clients.drive(request.drive))
        if request.folder.path:
            machine = exchange.link.peer or self._node
            await self._keep_registered(exchange, self._clients.folder(machine, request.folder))
        # With the arguments in this order, NaN becomes the minimum.
        interval = min(max(WATCH_INTERVAL_S_MIN, request.interval_s), WATCH_INTERVAL_S_MAX)
        quiet = min(max(0.0, request.quiet_s), WATCH_INTERVAL_S_MAX)
        past = [*self._events.recent] if request.recorded else []
        subscription, jobs = self._events.subscribe(), self._transfers.jobs
        with ExitStack() as watching:
            watching.callback(self._events.unsubscribe, subscription)
            if request.jobs:
                watching.enter_context(jobs.watching())
            jobs_since = self._transfers.clock.now()
            await exchange.event(WatchStarted())
            last_sent = await self._status_event(request)
            await exchange.event(last_sent)
            for recorded in past:
                await exchange.event(recorded)
            for job in jobs.listing(jobs_since) if request.jobs else ():
                await exchange.event(JobReported(job))
            since = request.since
            if since and self._missed is not None:
                async with aclosing(self._missed(since)) as missed:
                    async for change in missed:
                        await exchange.event(change)
                        since = change.entry.version
            loop = asyncio.get_running_loop()
            sent_at = loop.time()
            due = sent_at + interval
            while True:
                event: Message | None = None
                if loop.time() < due:
                    with suppress(TimeoutError):
                        async with asyncio.timeout_at(due):
                            event = await subscription.next()
                if isinstance(event, JobReported) and not request.jobs:
                    continue
                if event is None:
                    jobs.stop_abandoned()
                    event = await self._status_event(request)
                    now = loop.time()
                    due = now + interval
                    if now < sent_at + quiet and _is_repetition(event, last_sent):
                        continue
                    last_sent = event
                    sent_at = now
                if not (isinstance(event, KeyChanged) and 0 < event.entry.version <= since):
                    await exchange.event(event)
                if isinstance(event, EventsDropped) and request.jobs:  # the end of a job may be among them
                    for job in jobs.listing(jobs_since):
                        await exchange.event(JobReported(job))

    async def _status_event(self, request: Watch) -> StatusReported:
        return StatusReported(await self._status(), self._traffic() if request.jobs else {})


def _is_repetition(event: StatusReported, before: StatusReported) -> bool:
    return event.traffic == before.traffic and comparable(event.status) == comparable(before.status)


def comparable(status: NodeStatus) -> NodeStatus:
    """Return `status` without the values that change constantly, such as uptimes, so that two can be compared.

    The time since a peer was last seen is kept for peers that are not up, because users watch it grow.
    """
    peers = [
        msgspec.structs.replace(
            peer,
            seen_s=0.0 if peer.liveness in ("self", "up") else peer.seen_s,
            rtt_ms=0.0,
            up_s=0.0,
            sent_bytes=0,
            received_bytes=0,
            free=0,
            load=Load(),
            disks=[msgspec.structs.replace(disk, free=0) for disk in peer.disks],
        )
        for peer in status.peers
    ]
    return msgspec.structs.replace(status, up_s=0.0, health_age_s=0.0, free=0, room=Room(), peers=peers)
