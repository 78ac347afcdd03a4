"""Publish this node's events to subscribers.

Each subscriber has a bounded queue. A slow subscriber loses the oldest events and is notified of how many it lost.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable

from dfs_core.clock import Clock
from dfs_core.encoding.control_messages import EventRecorded, EventsDropped
from dfs_core.encoding.message_base import Message
from dfs_core.limits import EVENTS_KEPT_MAX, EVENTS_PENDING_MAX

_log = logging.getLogger(__name__)

_LEVELS = {"info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}


class Subscription:
    """The bounded event queue of one subscriber."""

    def __init__(self, size_max: int) -> None:
        self._events: deque[Message] = deque()
        self._size_max, self._dropped = size_max, 0
        self._wake = asyncio.Event()

    def put(self, event: Message) -> None:
        """Queue `event`. If the queue is full, drop the oldest one."""
        if len(self._events) >= self._size_max:
            self._events.popleft()
            self._dropped += 1
        self._events.append(event)
        self._wake.set()

    async def next(self) -> Message:
        """Wait for the next event and return it. If events were dropped, return an EventsDropped message first."""
        while True:
            if self._dropped:
                count, self._dropped = self._dropped, 0
                return EventsDropped(count)
            if self._events:
                return self._events.popleft()
            self._wake.clear()
            await self._wake.wait()


class EventBus:
    """Delivers this node's events to all subscribers. Publishing never blocks."""

    def __init__(self, clock: Clock, name_nodes: Callable[[str], str] = str) -> None:
        """Create the event bus. `name_nodes` replaces the node ids in a text with the nodes' names."""
        self._clock, self.name_nodes = clock, name_nodes
        self.recent: deque[EventRecorded] = deque(maxlen=EVENTS_KEPT_MAX)  # the latest events from `record`
        self._subscriptions: set[Subscription] = set()

    @property
    def watched(self) -> bool:
        """Whether there is at least one subscriber."""
        return bool(self._subscriptions)

    def publish(self, event: Message) -> None:
        """Queue `event` for every subscriber."""
        for subscription in self._subscriptions:
            subscription.put(event)

    def record(self, level: str, text: str, *, details: str = "") -> None:
        """Write `text` to the node's log and publish it as an event. `level` is "info", "warning" or "error".

        The dashboard shows the event, so `text` speaks of files and nodes. `details` takes its place in the log.
        """
        text = self.name_nodes(text)
        _log.log(_LEVELS[level], "%s", self.name_nodes(details) or text)
        event = EventRecorded(int(self._clock.wall() * 1000), level, text)
        self.recent.append(event)
        self.publish(event)

    def subscribe(self) -> Subscription:
        """Return a new subscription to all future events. End it with `unsubscribe`."""
        subscription = Subscription(EVENTS_PENDING_MAX)
        self._subscriptions.add(subscription)
        return subscription

    def unsubscribe(self, subscription: Subscription) -> None:
        self._subscriptions.discard(subscription)
