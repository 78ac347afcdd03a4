"""Clients that watch a node receive its events, including one for each key that changes."""

import asyncio
import logging
from contextlib import aclosing
from unittest.mock import Mock

import pytest

from dfs_core.catalog import apply_context
from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.encoding.commands import Outcome
from dfs_core.encoding.control_messages import EventRecorded, EventsDropped, KeyChanged, PeerConnected
from dfs_core.limits import EVENTS_PENDING_MAX
from dfs_core.replication.event_bus import EventBus
from tests.support.clock import ManualClock
from tests.support.virtual_time import settle


def event(number: int) -> PeerConnected:
    return PeerConnected(str(number), "")


@pytest.fixture
def bus() -> EventBus:
    return EventBus(ManualClock(wall=12.5))


async def test_a_watcher_gets_only_events_during_its_subscription(bus):
    bus.publish(event(1))
    watcher = bus.subscribe()
    bus.publish(event(2))
    bus.unsubscribe(watcher)
    bus.unsubscribe(watcher)
    bus.publish(event(3))
    assert await watcher.next() == event(2)
    waiting = asyncio.create_task(watcher.next())
    await settle()
    assert not waiting.done()
    waiting.cancel()


async def test_a_slow_watcher_alone_loses_its_oldest_events_and_gets_their_number_once(bus):
    slow, quick = bus.subscribe(), bus.subscribe()
    heard = []
    for number in range(EVENTS_PENDING_MAX + 7):
        bus.publish(event(number))
        heard.append(await quick.next())
    assert heard == [event(number) for number in range(EVENTS_PENDING_MAX + 7)]
    assert [await slow.next(), await slow.next()] == [EventsDropped(7), event(7)]
    for number in (-1, -2):
        bus.publish(event(number))
    assert [await slow.next(), await slow.next()] == [EventsDropped(1), event(9)]
    *_, last = [await slow.next() for _ in range(EVENTS_PENDING_MAX - 1)]
    assert last == event(-2)


@pytest.mark.parametrize("level", ["info", "warning", "error"])
async def test_a_recorded_line_goes_to_the_log_and_all_watchers(bus, caplog, level):
    watcher = bus.subscribe()
    with caplog.at_level(logging.INFO):
        bus.record(level, "100 % is no format")
    assert await watcher.next() == EventRecorded(12_500, level, "100 % is no format")
    (line,) = caplog.records
    assert (line.name, line.levelname, line.message) == (EventBus.__module__, level.upper(), "100 % is no format")


async def test_watchers_are_notified_of_new_removed_and_purged_keys(world):
    key = world.key("a")
    async with aclosing(world.client.watch(60)) as events:
        assert await anext(events)
        changes = (event.entry async for event in events if isinstance(event, KeyChanged))
        stored = await world.client.store(key, b"one")
        found = [await anext(changes)]
        for purge in (False, True):  # wait for each event: a version that is already gone causes none
            await world.client.remove(key, purge=purge)
            found.append(await anext(changes))
    assert {entry.key for entry in found} == {key}
    told = [(entry.version, entry.size, entry.removed) for entry in found]
    assert told == [(stored.version, 3, False), (stored.version + 1, 0, True), (0, 0, True)]


async def test_versions_are_read_for_watchers_only(world, monkeypatch):
    """Reading each one again would cost a tenth of storing it."""
    read = Mock(wraps=world.node.full.catalog.version)
    monkeypatch.setattr(world.node.full.catalog, "version", read)
    await world.put("unseen")
    await world.client.settings()
    watcher = world.node.events.subscribe()
    await world.put("seen")
    while not isinstance(event := await watcher.next(), KeyChanged):
        pass
    assert (event.entry.key, read.call_count) == (world.key("seen"), 1)
    world.node.events.unsubscribe(watcher)


async def test_changes_beyond_a_limit_are_counted(world):
    watcher, changes = world.node.events.subscribe(), range(1, EVENTS_PENDING_MAX + 4)
    news = [
        ApplyResult(0, b"", Outcome(), (apply_context.KeyChanged("no such key", number, False),)) for number in changes
    ]
    world.node.full.apply_listener.applied(news)
    while not isinstance(event := await watcher.next(), EventsDropped):  # workers report, too
        pass
    assert event == EventsDropped(3)
    world.node.events.unsubscribe(watcher)
