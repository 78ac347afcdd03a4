"""A node's status and list of peers, the events that it sends to watchers, and bans of peers."""

import asyncio
import os
from contextlib import aclosing
from itertools import pairwise

import pytest
from msgspec.structs import replace

from dfs_core import __version__
from dfs_core.client import RunningDrive
from dfs_core.encoding.control_messages import (
    EventRecorded,
    KeyChanged,
    NodeStatus,
    PeerLost,
    StatusReported,
    WatchedFolder,
)
from dfs_core.errors import InvalidInput, NotFound, Refused
from dfs_core.limits import BAN_S_MAX, GIB
from dfs_core.server.api import status as status_module
from dfs_core.server.api.status import WATCH_INTERVAL_S_MIN, comparable
from dfs_core.server.creation.cluster_join import join
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, recorded

GONE = PeerLost("ab", "gone")


async def test_a_node_describes_itself_and_counts_no_hidden_files(own_world):
    client = own_world.client
    config = own_world.place / "n1" / "node.toml"
    config.write_text(config.read_text() + 'durability = "relaxed"\n')
    assert (await client.status()).durability == "durable"
    async with own_world.stopped():
        pass
    node = own_world.node
    await client.store("a", os.urandom(CHUNK))
    await client.store("a", b"123")
    await client.store("private/‛folder", b"")
    await client.store("‛uploads/photos~1/00001", b"a part")
    status = await client.status()
    assert (status.node, status.cluster, status.version) == (str(node.node_id), str(node.cluster), __version__)
    assert (status.role, status.state, status.durability, status.pid) == ("full", "ready", "relaxed", os.getpid())
    assert {"listen": status.listen, "control": status.control}.items() <= node.ready_line.items()
    assert status.data_dir == str(own_world.place / "n1")
    assert (status.keys, status.versions, status.logical_bytes) == (1, 2, 3)
    assert (status.chunks, status.capacity) == (1, GIB) and CHUNK < status.bytes < 2 * CHUNK
    assert (status.leader, status.voters) == (status.node, [status.node])
    assert status.term > 0 and status.applied_index == status.commit_index > 4


async def test_every_node_is_listed_with_its_link_and_its_last_report(own_world):
    client, vault = own_world.client, await own_world.join()
    me, other = str(own_world.node.node_id), str(vault.node_id)
    await client.rename_node(me, "attic")
    await client.store("a", os.urandom(CHUNK))
    there = await own_world.client_of(vault)

    def peers(status):
        return {peer.node: peer for peer in status.peers}

    near = await advance_until(
        client.status, lambda status: peers(status)[other].chunks and peers(status)[other].rtt_ms >= 0
    )
    own, peer = peers(near)[me], peers(near)[other]
    assert (own.liveness, own.seen_s, own.rtt_ms, own.error) == ("self", 0, 0, "")
    assert (own.voter, own.leader, own.applied, own.chunks) == (True, True, near.applied_index, 1)
    assert (peer.liveness, peer.role, peer.voter, peer.leader, peer.error) == ("up", "vault", False, False, "")
    assert (peer.chunks, peer.capacity, peer.version) == (1, GIB, __version__)
    assert 0 < peer.free < GIB and 0 <= peer.seen_s < 5 and peer.up_s > 0
    assert peer.sent_bytes > CHUNK and peer.received_bytes > 0
    assert (own.addresses, peer.addresses) == ([near.listen], [vault.ready_line["listen"]])
    far = await advance_until(there.status, lambda now: peers(now)[me].applied >= own.applied)
    near, far = await advance_until(
        lambda: asyncio.gather(client.status(), there.status()),
        lambda both: (both[0].health, both[0].copies_found) == (both[1].health, both[1].copies_found),
    )
    assert (far.leader, far.term, far.voters, far.keys) == ("", 0, [], 0), "a vault has no log"
    seen = peers(far)[me]
    assert (seen.name, own.name, seen.bytes) == ("attic", "attic", own.bytes)

    await own_world.end(vault)
    lost = peers(await client.status())[other]
    assert (lost.liveness, lost.rtt_ms) != ("up", peer.rtt_ms) and lost.error
    await client.remove_member(other, force=True)
    assert peers(await client.status()).keys() == {me}

    line = await own_world.node.invite("vault", 600.0)
    joined = await asyncio.to_thread(join, line, own_world.place / "new", listen="127.0.0.1:0", capacity=GIB)
    new = peers(await client.status())[joined.node_id]
    assert (new.chunks, new.version, new.up_s, new.rtt_ms) == (-1, "", 0.0, -1.0), "it has never run"


async def test_folders_and_gateways_are_listed_while_their_programs_run(world):
    folders = {WatchedFolder(f"/home/{n}", "a", "both", 1, problem="the disk is full") for n in range(40)}
    gateways = {f"http://127.0.0.1:{port}" for port in range(7480, 7490)}

    def listed(status):
        return set(status.folders), set(status.peers[0].gateways)

    running = [
        *(asyncio.create_task(world.client.announce_folder(folder)) for folder in folders),
        *(asyncio.create_task(world.client.announce_gateway(gateway)) for gateway in gateways),
    ]
    await advance_until(world.client.status, lambda status: listed(status) == (folders, gateways))
    for task in running:
        task.cancel()
    await asyncio.wait(running)
    await advance_until(world.client.status, lambda status: listed(status) == (set(), set()))


async def test_the_drive_of_another_node_is_listed_unless_that_is_a_vault(own_world):
    """People send their secrets to a listed drive, and a vault is not trusted."""
    running = []
    for role in ("vault", "full"):
        there = await own_world.client_of(await own_world.join(role))
        running.append(asyncio.create_task(there.announce_drive(RunningDrive(f"https://{role}"))))
    peers = await advance_until(own_world.client.peers, lambda found: any(peer.drives for peer in found))
    assert [drive.url for peer in peers for drive in peer.drives] == ["https://full"]
    for task in running:
        task.cancel()


async def test_a_watcher_gets_the_state_what_was_recorded_before_and_every_event_since(world, monkeypatch):
    catalog, loop = world.node.full.catalog, asyncio.get_running_loop()

    def counts():  # it is asked in a thread while the state is collected
        loop.call_soon_threadsafe(world.node.events.publish, GONE)
        return found

    found = catalog.counts()
    world.node.events.record("warning", "something happened")
    with monkeypatch.context() as patch:
        patch.setattr(catalog, "counts", counts)
        events = world.client.watch(60, recorded=True)
        assert isinstance(await anext(events), StatusReported)
    async with aclosing(events):
        told = []
        while (event := await anext(events)) != GONE:  # workers report, too
            told.append(event)
        assert "something happened" in [event.text for event in told if isinstance(event, EventRecorded)]
        await world.put("a")
        changed = await anext(event async for event in events if isinstance(event, KeyChanged))
        assert changed.entry.key == world.key("a")
    await advance_until(lambda: not world.node.events.watched)


@pytest.mark.parametrize(("interval_s", "quiet_s"), [(0.0, 0.0), (-1.0, 0.0), (0.1, 0.3)])
async def test_the_state_is_reported_again_and_again_also_between_many_events(world, interval_s, quiet_s):
    async def talk():
        while True:
            world.node.events.publish(GONE)
            await asyncio.sleep(0.01)

    talking = asyncio.create_task(talk())
    async with asyncio.timeout(30), aclosing(world.client.watch(interval_s, quiet_s)) as events:
        for _ in range(3):
            assert await anext(event async for event in events if isinstance(event, StatusReported))
    talking.cancel()


@pytest.mark.parametrize("interval_s", [float("nan"), 0.0, -5.0, float("-inf")])
async def test_the_shortest_interval_is_limited(world, interval_s):
    async with aclosing(world.client.watch(interval_s)) as events:
        assert isinstance(await anext(events), StatusReported)
        await advance(status_module.WATCH_INTERVAL_S_MIN / 2)
        world.node.events.publish(GONE)
        async for event in events:  # workers report, too
            assert not isinstance(event, StatusReported)
            if event == GONE:
                break


async def test_an_unchanged_state_is_omitted_during_quiet_s(world, monkeypatch):
    compared, told = [], list[NodeStatus]()

    async def listen():
        async for event in world.client.watch(WATCH_INTERVAL_S_MIN, quiet_s=60.0):
            if isinstance(event, StatusReported):
                told.append(event.status)

    monkeypatch.setattr(status_module, "comparable", lambda status: (compared.append(status), comparable(status))[1])
    listening = asyncio.create_task(listen())
    await advance_until(lambda: len(compared) > 6)  # two at each look
    assert all(comparable(one) != comparable(next_) for one, next_ in pairwise(told))
    await world.put("a")
    await advance_until(lambda: told[-1].keys == told[0].keys + 1)
    listening.cancel()


async def test_a_growing_age_is_a_change_of_the_state_only_if_a_peer_is_silent(world):
    status = await world.client.status()

    def after(seconds, liveness):
        peer = replace(status.peers[0], liveness=liveness, seen_s=seconds)
        return comparable(replace(status, up_s=seconds, health_age_s=seconds, free=int(seconds), peers=[peer]))

    news = {liveness: after(1, liveness) != after(2, liveness) for liveness in ("up", "self", "suspect", "down")}
    assert news == {"up": False, "self": False, "suspect": True, "down": True}
    assert comparable(replace(status, keys=status.keys + 1)) != comparable(status)


async def test_a_peer_is_disconnected_or_banned_for_a_time_and_allowed_again(own_world):
    client, vault, watcher = own_world.client, await own_world.join(), own_world.node.events.subscribe()
    node = str(vault.node_id)
    await client.disconnect_peer(node)
    await recorded(watcher, "was closed on request")
    await client.ban_peer(node, 60.0)
    await recorded(watcher, "is banned on this node for 60 s")
    (alarm,) = (await client.status()).alarms
    assert "is banned on this node for another" in alarm and "peers allow" in alarm
    with pytest.raises(NotFound, match="no connection to"):
        await client.disconnect_peer(node)
    await client.ban_peer(node, 500.0)
    assert (await client.status()).alarms[0].count("for another 8 min")
    await client.allow_peer(node)
    await recorded(watcher, "was lifted on request")
    assert (await client.status()).alarms == []
    with pytest.raises(NotFound, match="not banned"):
        await client.allow_peer(node)
    for for_s in (0.0, 0.5, -1.0, BAN_S_MAX + 1, float("nan"), float("inf")):
        with pytest.raises(InvalidInput, match="a ban can last 1 to 86400 s"):
            await client.ban_peer(node, for_s)
    operator = await asyncio.to_thread(join, (await client.invite("operator")).line, own_world.place / "operator")
    wrong = {str(own_world.node.node_id): InvalidInput, "n": InvalidInput, operator.node_id: NotFound}
    for who, error in (wrong | {"ab" * 32: NotFound}).items():
        for act in (client.ban_peer, client.allow_peer, client.disconnect_peer):
            with pytest.raises(error):
                await act(who)


async def test_no_node_separates_itself_from_a_majority(own_world):
    vault, other = await own_world.join(), await own_world.join("full")
    there, first, second = await own_world.client_of(vault), str(own_world.node.node_id), str(other.node_id)
    await advance_until(lambda: len(own_world.node.voters) == 2)
    with pytest.raises(Refused, match="this node would reach only 1 of 2 voters and needs 2"):
        await own_world.client.ban_peer(second)
    await advance_until(there.status, lambda status: [peer.liveness for peer in status.peers].count("up") == 2)
    with pytest.raises(Refused, match="would reach only 1 of 2"):  # it takes all full nodes as voters
        await there.ban_peer(first)
    await own_world.end(other)
    await own_world.client.ban_peer(str(vault.node_id))  # it has no vote
