"""Dismissed suggestions and expected backups apply to the whole cluster."""

import logging
import os
from unittest.mock import AsyncMock

import pytest

from dfs_core.client import Client, problems_of
from dfs_core.encoding.choice_messages import MergeRecords
from dfs_core.errors import InvalidInput
from dfs_core.model import incidents
from dfs_core.problems.problem import Problem
from dfs_core.replication import clock_trust
from dfs_core.server.alerts import delivery
from dfs_core.server.api import expected_backups
from dfs_core.server.records import shared_state
from dfs_core.transport.mesh import Mesh
from tests.support.virtual_time import advance, advance_until

KEY = "last-backup/laptop"


async def shown(client: Client, kind: str = "backup_overdue") -> list[Problem]:
    return [each for each in problems_of(await client.status()) if each.kind == kind]


async def test_choices_survive_restarts_and_reach_every_full_node_but_no_vault(own_world):
    world = own_world
    await world.client.expect_backup(KEY, 1)
    async with world.stopped():
        pass
    second = await world.join("full")
    vault = await world.join("vault")
    client = await world.client_of(second)
    await advance_until(lambda: shown(client, "no_alerts"))
    await world.client.dismiss_suggestion("no_alerts")
    assert not await shown(client, "no_alerts")
    assert await shown(client, "no_autolock")

    await world.end(second)
    await world.client.dismiss_suggestion("no_alerts", undo=True)
    await world.client.dismiss_suggestion("no_autolock")
    for node in (await world.start("n2"), await world.join("full"), world.node):
        client = await world.client_of(node)
        await advance_until(client.dismissed_suggestions, lambda kinds: kinds == ["no_autolock"])
        await advance_until(lambda client=client: shown(client))
        assert await shown(client, "no_alerts")

    assert not await shown(await world.client_of(vault))
    assert not [path for path in (world.place / "n3").rglob("*") if path.is_file() and b"laptop" in path.read_bytes()]


async def test_a_record_reaches_all_nodes_although_each_passes_it_to_only_a_few(own_world, monkeypatch):
    monkeypatch.setattr(shared_state, "PARTNERS_MAX", 1)
    nodes = [own_world.node, *[await own_world.join("full") for _ in range(4)]]
    await advance(2)
    merges, call = [], Mesh.call

    def noted(mesh, node, request, **more):
        merges.extend([node] * isinstance(request, MergeRecords))
        return call(mesh, node, request, **more)

    monkeypatch.setattr(Mesh, "call", noted)
    topics = [node.full.alerts.records.incidents for node in nodes]
    topics[0].note({"test": incidents.Incident("test", "", "", 1)})
    await advance_until(lambda: all("test" in topic.all() for topic in topics))
    assert len(merges) <= 2 * len(nodes)


async def test_an_overdue_backup_is_named_in_an_alert_and_ends_with_its_next_version(
    own_world, tmp_path, monkeypatch, caplog
):
    send = AsyncMock(return_value="")
    monkeypatch.setattr(delivery, "send", send)
    monkeypatch.setattr(incidents, "RESOLVE_AFTER_S", 1.0)
    caplog.set_level(logging.INFO)
    client = own_world.client
    await own_world.run("settings", "out_ms", "2s")
    await own_world.run("settings", "copies", "1")
    await own_world.run("recovery", "confirm")
    await client.add_alert("mail", "true")
    marker = tmp_path / "marker"
    marker.write_text("done")
    os.utime(marker, (1, 1))

    await own_world.run("put", str(marker), "--key", KEY)
    await client.expect_backup(KEY, 20)
    assert not await shown(client)
    await advance_until(lambda: send.call_count == 1)
    assert f"the backup {KEY} is overdue" in send.call_args.args[2]

    await own_world.run("put", str(marker), "--key", KEY)
    assert not await shown(client)
    await advance_until(lambda: send.call_count == 2)
    assert KEY in send.call_args.args[2] and send.call_args.kwargs["is_good"]
    assert "alert sent" in caplog.text and KEY not in caplog.text


@pytest.mark.parametrize("fate", ["never stored", "removed", "purged"])
async def test_a_missing_key_stays_overdue_even_if_it_is_expected_again(own_world, fate):
    client = own_world.client
    if fate == "never stored":
        assert not (await client.expect_backup(KEY, 5)).overdue
        await advance(6)
    else:
        await client.store(KEY, b"done")
        await advance(6)
        assert (await client.expect_backup(KEY, 5)).overdue
        await client.remove(KEY, purge=fate == "purged")
    await client.expect_backup(KEY, 5)

    (problem,) = await shown(client)
    assert "does not exist" in problem.details


async def test_a_backup_that_is_dated_in_the_future_counts_as_overdue(own_world, monkeypatch):
    monkeypatch.setattr(clock_trust, "ALONE_S", 0.0)
    clock = type(own_world.node.context.clock)
    wall = clock.wall
    with monkeypatch.context() as wrong:
        wrong.setattr(clock, "wall", lambda self: wall(self) + 5 * 86_400)
        await own_world.client.store(KEY, b"done")
    assert (await own_world.client.expect_backup(KEY, 86_400)).overdue
    (problem,) = await shown(own_world.client)
    assert "clock" in problem.details
    await own_world.client.store(KEY, b"done again")
    assert not await shown(own_world.client)


async def test_at_the_limit_of_expected_backups_the_existing_ones_can_still_be_changed(own_world, monkeypatch):
    monkeypatch.setattr(expected_backups, "EXPECTED_MAX", 1)
    await own_world.client.expect_backup(KEY, 5)
    with pytest.raises(InvalidInput, match="limit"):
        await own_world.client.expect_backup("another", 5)
    await own_world.client.expect_backup(KEY, 7)
    assert [(each.key, each.every_ms) for each in await own_world.client.expected_backups()] == [(KEY, 7000)]
