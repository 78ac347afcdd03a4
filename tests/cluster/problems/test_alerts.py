"""Which problems of real nodes cause an alert. `tests/unit/server/test_alerts.py` tests who sends it."""

import asyncio

import pytest_asyncio

from dfs_core.client.api.gateway_sync_registration import FolderAnnouncement
from dfs_core.encoding.control_messages import WatchedFolder
from dfs_core.model import alerts as alert_rules
from dfs_core.server.maintenance import alerts
from dfs_core.server.problems import member_checks
from tests.support.virtual_time import advance, advance_until

OUT_S = 10
QUIET_S = 3 * OUT_S  # long enough for any alert that was due


@pytest_asyncio.fixture(loop_scope="module")
async def sent(own_world, monkeypatch):
    """The texts that a webhook receives from a cluster of three full nodes."""
    texts = []

    async def send(kind, address, text, **_):
        texts.append(text)
        return ""

    monkeypatch.setattr(alerts, "send", send)
    monkeypatch.setattr(alert_rules, "RESOLVE_AFTER_S", 4.0)
    for name in ("n2", "n3"):
        node = await own_world.join("full")
        await own_world.client.rename_node(str(node.node_id), name)
    own_world.resume()
    await advance_until(lambda: len(own_world.node.voters) == 3 and own_world.node.health.state == "HEALTHY")
    await own_world.put("file", data=bytes(range(256)) * 100)
    await own_world.client.change_setting("out_ms", OUT_S * 1000)
    await own_world.client.add_alert("webhook", "http://127.0.0.1:9/")
    return texts


def node_in(world, folder):
    return next(node for node in world.nodes.values() if world.folders[node.node_id] == folder)


async def next_alert(sent):
    await advance_until(lambda: sent)
    return sent.pop(0)


async def test_the_problem_of_another_node_is_sent_once_and_its_absence_does_not_resolve_it(own_world, sent):
    other = node_in(own_world, "n2")
    await own_world.run("workers", "pause", "audit", node=other)
    assert (await next_alert(sent)).startswith("on n2: the worker audit is paused → ")
    await own_world.end(other)
    await advance(QUIET_S)
    assert "audit" not in str(sent)
    problems = (await own_world.client.status()).problems
    assert "on n2, when last seen: the worker audit is paused" in [each.summary for each in problems]
    await own_world.run("workers", "resume", "audit", node=await own_world.start("n2"))
    await advance_until(lambda: "resolved (was: on n2: the worker audit is paused)" in str(sent))


async def test_a_rolling_restart_and_a_sleeping_laptop_send_nothing(own_world, sent):
    laptop = await own_world.join("full")
    code, output = await own_world.run("layout", "set", laptop.node_id.short, "--away", "3d", "--yes")
    assert code == 0, output
    await own_world.end(laptop)
    for folder in ("n3", "n2", "n1"):
        await own_world.stop(node_in(own_world, folder))
        await advance(1)
        node = await own_world.start(folder)
        await advance_until(lambda node=node: node.health.state == "HEALTHY")
        await advance(3)
    await advance(QUIET_S)
    assert sent == []
    assert [each.kind for each in (await node.status()).problems if each.severity != "suggestion"] == [
        "sheet_unconfirmed"
    ]


async def test_a_dead_node_sends_one_alert_and_is_not_reported_as_back_once_it_is_removed(own_world, sent):
    await own_world.client.change_setting("out_ms", 2 * OUT_S * 1000)
    await own_world.end(node_in(own_world, "n3"))
    assert "1 node cannot be reached: n3" in await next_alert(sent)
    await advance(QUIET_S)
    code, output = await own_world.run("remove", "n3", "--yes", "--force")
    assert code == 0, output
    await advance(OUT_S)
    assert sent == []


async def test_a_nearly_full_node_needs_more_space_to_end_its_alert_than_to_cause_it(sent, monkeypatch):
    monkeypatch.setattr(member_checks, "RESOLVED_FRACTION", 2)
    monkeypatch.setattr(member_checks, "NEARLY_FULL_FRACTION", 2)
    assert "n2 is nearly full" in await next_alert(sent)
    monkeypatch.setattr(member_checks, "NEARLY_FULL_FRACTION", 0.1)
    await advance(OUT_S)
    assert sent == []
    monkeypatch.setattr(member_checks, "RESOLVED_FRACTION", 0.15)
    assert "n2 has free space again" in await next_alert(sent)


async def test_a_waiting_folder_alerts_once_whichever_nodes_its_machine_uses(own_world, sent):
    folder = WatchedFolder("/home/letters", "letters", waits_on="laptop")
    clients = [await own_world.client_of(node) for node in own_world.nodes.values()]
    syncs = [asyncio.create_task(FolderAnnouncement(client, folder).run()) for client in clients]
    (line,) = (await next_alert(sent)).splitlines()
    assert line.count("a synced folder on laptop is waiting for confirmation") == 1
    for sync in syncs:
        sync.cancel()
    assert (await next_alert(sent)).startswith("no synced folder on laptop is waiting")


async def test_a_lost_disk_is_sent_although_the_files_are_healthy(own_world, sent):
    own_world.on_disk.add("n4")
    vault = await own_world.join("vault")
    disk = own_world.place / "disk"
    await own_world.run("disk", "add", str(disk), "--capacity", "50M", node=vault)
    disk.rename(own_world.place / "unmounted")
    assert f"'dfs-core disk remove {disk}'" in await next_alert(sent)
    assert own_world.node.health.state == "HEALTHY"
