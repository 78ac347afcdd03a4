"""The connection to one node, and how its failures are reported."""

from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from dfs_core.client import ConfigError, KeyEntry, NotAdmitted, NotAllowed, Transfer
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.encoding import control_messages as told
from dfs_core.encoding.admin_messages import GetWorkers
from dfs_core.errors import PeerUnreachable
from dfs_tui.cluster import events
from dfs_tui.cluster import node_link as link_module
from dfs_tui.cluster.node_link import NodeLink
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SystemClock
from tests.support.virtual_time import advance, advance_until
from tests.unit.tui.cluster.watched import Heard, hearing


def key(name, version, *, removed=False):
    return KeyEntry(name, version, 5, 0, 0, 1_700_000_000_000, 1, removed=removed)


@asynccontextmanager
async def linked(control, dial=None):
    """A link, what it tells, its clock, and how often it says that keys or nodes have moved."""
    heard, clock, moves = Heard(), SystemClock(), Counter[str]()
    link = NodeLink(
        "n1",
        str(control),
        emit=heard.append,
        clock=clock,
        events_dropped=lambda: moves.update(["dropped"]),
        nodes_changed=lambda: moves.update(["nodes"]),
        resolve_names=lambda text: text.replace("abababababab", "n7"),
        dial=dial,
    )
    async with hearing(lambda _: link.run()):
        yield link, heard, clock, moves


async def test_workers_are_requested_after_subscribing_and_after_lost_events(world):
    async with linked(world.control) as (_, heard, _, _):
        await heard.has(events.WorkersReported)
        asked = [type(request) for request in world.requests]
        assert asked.index(told.Watch) < asked.index(GetWorkers), "what changed in between would never be told"
        world.node.events.publish(told.EventsDropped(3))
        await heard.has(events.WorkersReported, 2)


async def test_a_node_is_connected_and_its_events_are_reported(world):
    say = world.node.events.publish
    async with linked(world.control) as (link, heard, _, moves):
        await heard.has(events.NodeReported)
        assert link.client is not None
        assert moves["nodes"] == 1
        (watch,) = world.asked(told.Watch)
        assert watch.interval_s < watch.quiet_s < link_module.SILENCE_S / 2, "an idle node is not a silent one"
        say(told.KeyChanged(key("a", 1)))
        say(told.KeyChanged(key("a", 2, removed=True)))
        say(told.TransferReported(Transfer("t", "store", "a", "active", 1, 2, 0.0, 0.0)))
        for folder in ("a", "a/b"):  # what they are like; no files
            say(told.KeyChanged(key(folder_key(folder), 3)))
            say(told.TransferReported(Transfer("u", "store", folder_key(folder), "active", 0, 0, 0.0, 0.0)))
        say(told.EventRecorded(1000, "warning", "lost abababababab: reset"))
        say(told.EventsDropped(3))
        say(told.PeerLost("x", "gone"))
        await heard.has(events.Noted)
        await advance_until(lambda: moves["nodes"] == 2)
        assert heard[0] == events.LinkOpened("n1")
        stored, *folder_entries = heard.of(events.KeyStored)
        assert len(folder_entries) == 2, "the list of files needs them for its empty folders"
        assert (stored.entry.key, stored.entry.stored_ms / 1000) == ("a", 1_700_000_000.0)
        assert heard.of(events.KeyRemoved) == [events.KeyRemoved("a", 2)]
        assert events.Noted(Level.WARNING, "lost n7: reset", "n1", 1.0) in heard
        assert len(heard.of(events.TransferReported)) == 1
        assert moves["dropped"] == 1
    assert heard[-1] == events.LinkDropped("n1"), "it is no longer needed"
    assert not heard.of(events.LinkLost)


async def test_a_lost_node_is_reported_with_the_next_attempt_and_reconnected(tmp_path, world):
    async with linked(tmp_path / "s") as (link, heard, clock, _):
        await heard.has(events.LinkLost)
        (lost,) = heard.of(events.LinkLost)
        assert "no node is running" in lost.reason
        assert lost.retry_at == pytest.approx(clock.now() + link_module.BACKOFF_FIRST_S, abs=0.01)
        (tmp_path / "s").symlink_to(world.control)
        await advance(link_module.BACKOFF_FIRST_S)
        await heard.has(events.NodeReported)
        world.link.drop("the node was stopped")
        await heard.has(events.LinkLost, 2)
        assert link.client is None
        (said,) = heard.of(events.Noted)
        assert (said.level, said.node) == (Level.WARNING, "n1")
        assert "does not answer any more" in said.text


async def test_the_pauses_between_attempts_grow_up_to_a_limit(tmp_path):
    async with linked(tmp_path / "s") as (_, heard, clock, _):
        pauses: list[float] = []
        for count in range(1, 9):
            await heard.has(events.LinkLost, count)
            lost = heard.of(events.LinkLost)[-1]
            pauses.append(round(lost.retry_at - clock.now(), 2))
            await advance(pauses[-1])
        assert pauses[:3] == [0.5, 1.0, 2.0]
        assert max(pauses) == pauses[-1] == link_module.BACKOFF_MAX_S


async def test_a_silent_node_is_treated_like_a_disconnected_one(world):
    world.hold(told.Watch)
    async with linked(world.control) as (_, heard, _, _):
        await heard.has(events.LinkLost)
        assert "nothing received for" in heard.of(events.LinkLost)[0].reason


async def test_an_abandoned_node_is_dialled_only_on_request(tmp_path, world):
    async with linked(tmp_path / "s") as (link, heard, _, _):
        await heard.has(events.LinkLost)
        link.stop_retrying()
        await heard.has(events.LinkLost, 2)
        assert heard.of(events.LinkLost)[-1].retry_at < 0
        (tmp_path / "s").symlink_to(world.control)
        await advance(2 * link_module.BACKOFF_MAX_S)
        assert world.requests == []
        link.retry_now()
        await heard.has(events.NodeReported)
        link.stop_retrying()  # has no effect on an open connection
        world.link.drop("the node was stopped")
        await heard.has(events.LinkLost, 3)
        await advance(link_module.BACKOFF_FIRST_S)
        await heard.has(events.NodeReported, 2)


@pytest.mark.parametrize(
    ("error", "denied"),
    [
        (NotAdmitted("nas:1", "this operator is refused"), True),
        (ConfigError("/x is not an operator directory"), True),
        (NotAllowed("/s is another user's"), True),
        (PeerUnreachable("nas:1", "Connection refused"), False),
    ],
)
async def test_a_refusal_is_distinguished_from_a_missing_node(error, denied):
    async def dial():
        raise error

    async with linked(Path("/nowhere"), dial) as (_, heard, _, _):
        await heard.has(events.LinkLost)
        (lost,) = heard.of(events.LinkLost)
        assert (lost.reason, lost.denied) == (str(error), denied)
