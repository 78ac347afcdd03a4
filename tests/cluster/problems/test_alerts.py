"""Which problems of real nodes cause an alert, and who delivers it. `tests/unit/model/test_alerts.py` has the rules."""

import asyncio
import os
import re
import time
from collections import Counter, defaultdict
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.client.api.gateway_sync_registration import FolderAnnouncement
from dfs_core.encoding.control_messages import WatchedFolder
from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.errors import InvalidInput, NotFound
from dfs_core.model import incidents
from dfs_core.model.alerts import format_time
from dfs_core.model.folder_records import NO_DIRECTORY
from dfs_core.replication import clock_trust
from dfs_core.server.alerts import delivery, outbox, service
from dfs_core.server.maintenance import vault_hold
from dfs_core.server.problems import alert_conditions, member_checks
from dfs_core.server.problems.problem_list import ProblemList
from dfs_core.server.records.record_store import RECORDS
from dfs_core.store.node_state import NodeState
from dfs_core.sync.service.connections import SharedClient
from dfs_core.util.format import format_wall
from dfs_core.util.rate_estimator import TimeLeft
from tests.cluster.problems.health_rows import full_log_disk
from tests.cluster.problems.node_rows import store_and_purge, watchful_vault
from tests.support.virtual_time import advance, advance_until

OUT_S = 10
QUIET_S = 3 * OUT_S  # long enough for any alert that was due
HOOK = "http://127.0.0.1:9/"


class Internet:
    """The texts that each address has received. `blocked` has the names of the nodes that reach none."""

    def __init__(self):
        self.received = defaultdict(list)
        self.blocked = set()

    async def send(self, kind, address, text, *, is_good, **_):
        if any(f"sent by {name} at" in text for name in self.blocked):
            return "no connection"
        self.received[address].append(text)
        return ""


@pytest.fixture
def internet(monkeypatch):
    internet = Internet()
    monkeypatch.setattr(delivery, "send", internet.send)
    monkeypatch.setattr(incidents, "RESOLVE_AFTER_S", 4.0)
    monkeypatch.setattr(service, "SETTLE_S", 3.0)
    return internet


@pytest_asyncio.fixture(loop_scope="module")
async def sent(internet, own_world):
    """The texts that a webhook receives from a cluster of three full nodes."""
    await own_world.client.rename_node(str(own_world.node.node_id), "n1")
    for name in ("n2", "n3"):
        node = await own_world.join("full")
        await own_world.client.rename_node(str(node.node_id), name)
    own_world.resume()
    await advance_until(lambda: len(own_world.node.voters) == 3 and own_world.node.health.state == "HEALTHY")
    await own_world.put("file", data=bytes(range(256)) * 100)
    await own_world.run("recovery", "confirm")
    await own_world.client.change_setting("out_ms", OUT_S * 1000)
    await advance(QUIET_S)
    await own_world.client.add_alert("webhook", HOOK)
    return internet.received[HOOK]


def node_in(world, folder):
    return next(node for node in world.nodes.values() if world.folders[node.node_id] == folder)


async def next_alert(sent):
    await advance_until(lambda: sent)
    return sent.pop(0)


async def listed(node, kind):
    return [each for each in (await node.status()).problems if each.kind == kind]


async def test_only_the_coordinator_lists_the_problems_after_each_change(own_world, monkeypatch):
    nodes = [own_world.node, await own_world.join("full")]
    lists, health = Counter(), ProblemList.health
    monkeypatch.setattr(ProblemList, "health", lambda self, **more: lists.update([self]) or health(self, **more))
    for _ in range(24):
        for node in nodes:
            node.full.context.changes.notify()
        await advance(1)
    of_follower, of_leader = sorted(lists.values())
    assert of_follower <= 3 < 10 <= of_leader


async def test_the_problem_of_another_node_is_sent_once_and_its_absence_does_not_resolve_it(own_world, sent):
    other = node_in(own_world, "n2")
    await own_world.run("workers", "pause", "audit", node=other)
    assert (await next_alert(sent)).startswith("on n2: the worker audit is paused (since ")
    await own_world.end(other)
    await advance(QUIET_S)
    assert "resolved" not in str(sent)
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
    assert [each.kind for each in (await node.status()).problems if each.severity != "suggestion"] == []


async def test_a_dead_node_sends_one_alert_and_is_not_reported_as_back_once_it_is_removed(own_world, sent):
    await own_world.client.change_setting("out_ms", 2 * OUT_S * 1000)
    await own_world.end(node_in(own_world, "n3"))
    assert "1 node cannot be reached: n3" in await next_alert(sent)
    await advance(QUIET_S)
    code, output = await own_world.run("remove", "n3", "--yes", "--force")
    assert code == 0, output
    text = await next_alert(sent)
    assert "the machine was removed" in text and "is back" not in text


async def test_a_nearly_full_node_needs_more_space_to_end_its_alert_than_to_cause_it(sent, monkeypatch):
    monkeypatch.setattr(member_checks, "RESOLVED_FRACTION", 2)
    monkeypatch.setattr(member_checks, "NEARLY_FULL_FRACTION", 2)
    assert "n2 is nearly full" in await next_alert(sent)
    monkeypatch.setattr(member_checks, "NEARLY_FULL_FRACTION", 0.1)
    await advance(OUT_S)
    assert sent == []
    monkeypatch.setattr(member_checks, "RESOLVED_FRACTION", 0.15)
    assert "n2 has free space again" in await next_alert(sent)


async def test_a_failing_folder_alerts_while_its_machine_is_off_and_names_only_that(own_world, sent, monkeypatch):
    monkeypatch.setattr(alert_conditions, "DAY_S", 2.0 * OUT_S)
    desktop = node_in(own_world, "n3")
    report = ReportFolder("1", "/home/letters", "letters", result="failing", error="Permission denied")
    await SharedClient(await own_world.client_of(desktop)).send(report)
    await advance_until(own_world.client.remembered_folders)
    await own_world.stop(desktop)
    await advance_until(lambda: any("a synced folder on n3 is not up to date" in text for text in sent))
    await advance(QUIET_S)
    assert not any("letters" in text or "resolved" in text for text in sent)


async def test_a_waiting_folder_alerts_once_whichever_nodes_its_machine_uses(own_world, sent):
    folder = WatchedFolder("/home/letters", "letters", waits_on="laptop")
    clients = [await own_world.client_of(node) for node in own_world.nodes.values()]
    syncs = [asyncio.create_task(FolderAnnouncement(client, folder).run()) for client in clients]
    line, _ = (await next_alert(sent)).splitlines()
    assert line.count("a synced folder on laptop is waiting for confirmation") == 1
    for sync in syncs:
        sync.cancel()
    assert (await next_alert(sent)).startswith("resolved (was: a synced folder on laptop is waiting")


async def test_a_lost_disk_is_sent_although_the_files_are_healthy(own_world, sent):
    own_world.on_disk.add("n4")
    vault = await own_world.join("vault")
    disk = own_world.place / "disk"
    await own_world.run("disk", "add", str(disk), "--capacity", "50M", node=vault)
    disk.rename(own_world.place / "unmounted")
    assert f"'dfs-core disk remove {disk}'" in await next_alert(sent)
    assert own_world.node.health.state == "HEALTHY"


async def test_another_node_delivers_if_the_leader_cannot_and_only_deliveries_are_listed(own_world, internet, sent):
    client = own_world.client
    internet.blocked = {"n1", "n2", "n3"}
    await own_world.run("workers", "pause", "audit", node=node_in(own_world, "n3"))
    await advance_until(lambda: listed(node_in(own_world, "n2"), "alert_undelivered"))
    assert (await client.alerts()).sent == []

    internet.blocked = {"n1", "n3"}
    code, output = await own_world.run("alerts", "test")
    assert code == 0 and "from n1: no connection" in output and "from n2: sent" in output
    assert not await listed(own_world.node, "alert_undelivered")
    assert "still wrong: on n3: the worker audit is paused" in await next_alert(sent)
    text = await next_alert(sent)
    assert text.startswith("on n3: the worker audit is paused (since ") and "\nsent by n2 at " in text
    (receiver,), (entry,) = (found := await client.alerts()).receivers, found.sent
    assert found.delivered_to == [[receiver.id]] and text.startswith(entry.text)


async def test_a_receiver_that_never_responds_in_time_is_tried_less_and_less_often(own_world, internet, monkeypatch):
    times = []

    async def send(*_, **__):
        times.append(asyncio.get_running_loop().time())
        await asyncio.sleep(1.5)
        return "no response"

    monkeypatch.setattr(delivery, "send", send)
    for name in ("TIMEOUT_S", "RETRY_S", "RETRY_S_MAX"):
        monkeypatch.setattr(outbox, name, 1.0)
    await own_world.client.change_setting("out_ms", 1000)
    await own_world.client.add_alert("webhook", HOOK)
    await own_world.run("workers", "pause", "audit")
    await advance_until(lambda: len(times) == 5)
    assert times[-1] - times[-2] >= 8


async def test_the_start_and_what_was_told_outlast_the_leader_and_a_new_receiver_hears_it(own_world, internet, sent):
    second, third = node_in(own_world, "n2"), node_in(own_world, "n3")
    await own_world.client.change_setting("copies", 2)
    await own_world.run("workers", "pause", "audit", node=own_world.node)
    assert "audit" in await next_alert(sent)
    (before,) = await listed(second, "worker_paused")
    await own_world.stop(own_world.node)
    first = await own_world.start("n1")
    await (await own_world.client_of(third)).add_alert("mail", "true")
    assert "audit" in await next_alert(internet.received["true"])
    await advance(QUIET_S)
    assert sent == []
    assert [each.since_ms for each in await listed(first, "worker_paused")] == [before.since_ms]

    await own_world.stop(third)
    (problem,) = await advance_until(lambda: listed(second, "alert_undelivered"))
    assert "no machine on which it was added is reachable" in problem.text


async def test_a_node_without_a_majority_says_only_whom_it_misses_and_stops_the_heartbeat(
    own_world, internet, sent, monkeypatch
):
    monkeypatch.setattr(outbox, "HEARTBEAT_S", 5.0)
    await own_world.client.add_alert("heartbeat", f"{HOOK}ping")
    beats = internet.received[f"{HOOK}ping"]
    await advance_until(lambda: len(beats) >= 2)
    await own_world.client.expect_backup("backup", 8)
    for name in ("n2", "n3"):
        await own_world.stop(node_in(own_world, name))
    problem, _ = (await next_alert(sent)).splitlines()
    assert problem.startswith("n1 cannot reach n2, n3, and so has no majority (since ") and "recovery" not in problem
    beats.clear()
    await advance(QUIET_S)
    assert sent == beats == []
    assert "force-quorum" in (await listed(own_world.node, "no_majority"))[0].remedy.text
    assert not await listed(own_world.node, "backup_overdue")
    await own_world.start("n2")
    await advance_until(lambda: beats and "n1, which could not reach n2, n3, has a majority again" in str(sent))


async def test_a_laptop_on_a_trip_sends_nothing_and_its_long_absence_outlasts_a_restart(own_world, internet):
    await own_world.run("recovery", "confirm")
    laptop = await own_world.join("full")
    code, output = await own_world.run("layout", "set", laptop.node_id.short, "--away", "30s", "--yes")
    assert code == 0, output
    await own_world.client.change_setting("out_ms", OUT_S * 1000)
    await own_world.client.add_alert("webhook", HOOK)
    await advance_until(lambda: len(own_world.node.voters) == 1)
    async with own_world.stopped():
        await advance(QUIET_S)
        assert internet.received[HOOK] == []
        await own_world.stop(laptop)
    assert "1 node cannot be reached" in await next_alert(internet.received[HOOK])
    await advance(QUIET_S)
    async with own_world.stopped():
        pass
    assert await listed(own_world.node, "away_too_long")


async def test_a_muted_problem_stays_listed_and_alerts_when_it_spreads_or_the_mute_ends(own_world, sent):
    client = own_world.client
    for kind, error in (("worker_paused", NotFound), ("mass_deletion", InvalidInput), ("data_lost", InvalidInput)):
        with pytest.raises(error):
            await client.mute_alerts(kind, 60)
    await own_world.run("workers", "pause", "audit", node=node_in(own_world, "n2"))
    await advance_until(lambda: listed(own_world.node, "worker_paused"))
    await client.mute_alerts("worker_paused", QUIET_S + OUT_S)
    await advance(QUIET_S)
    assert sent == [] and await listed(own_world.node, "worker_paused")
    assert (await next_alert(sent)).startswith("on n2")
    assert (await client.alerts()).muted == []

    await client.mute_alerts("worker_paused", 3600)
    await own_world.run("workers", "pause", "audit", node=node_in(own_world, "n3"))
    assert (await next_alert(sent)).startswith("on n3")


async def test_muting_a_dead_node_mutes_the_state_that_it_causes_and_no_later_cause(own_world, sent):
    client = own_world.client
    await client.change_setting("out_ms", QUIET_S * 1000)
    await own_world.end(node_in(own_world, "n3"))
    await advance(3)
    await client.mute_alerts("unreachable", 3600)
    await advance(2 * QUIET_S)
    assert sent == [] and own_world.node.health.state != "HEALTHY"
    await own_world.start("n3")
    await advance(QUIET_S)
    sent.clear()
    await client.change_setting("copies", 4)
    assert "should have 4 copies" in await next_alert(sent)
    await client.unmute_alerts("unreachable")
    assert (await client.alerts()).muted == []


async def test_the_commands_and_the_alert_show_since_when_each_problem_exists(own_world, sent):
    await own_world.run("workers", "pause", "resync", node=node_in(own_world, "n2"))
    await advance(60)
    await own_world.end(node_in(own_world, "n3"))
    await advance(60)
    (paused,), (dead,) = [await listed(own_world.node, kind) for kind in ("worker_paused", "unreachable")]
    assert round((dead.since_ms - paused.since_ms) / 60_000) == 1
    printed = [(await own_world.run(command))[1] for command in ("status", "health", "doctor")]
    for text in (*printed, sent[-1]):
        assert f"resync is paused (since {format_wall(paused.since_ms)})" in text
        assert re.search(rf"n3[^→\n]* \(since {format_wall(dead.since_ms)}\)", text)


async def test_a_removed_machine_that_still_runs_sends_nothing(own_world, sent):
    await own_world.client.change_setting("copies", 2)
    await own_world.stop(node_in(own_world, "n3"))
    code, output = await own_world.run("remove", "n3", "--yes", "--force")
    assert code == 0, output
    await advance(QUIET_S)
    sent.clear()
    await own_world.start("n3")
    await advance(QUIET_S)
    assert sent == []


async def test_an_alert_of_the_health_names_no_folder(own_world, sent):
    for folder, copies in (("diary", "1"), ("letters", "4")):
        await own_world.client.store(f"{folder}/file", b"text")
        code, output = await own_world.run("copies", folder, copies, "--yes")
        assert code == 0, output
    text = await next_alert(sent)
    assert "diary" not in text and "letters" not in text
    assert "too few nodes for 4 copies of some files" in text and "add a node" in text
    assert "letters should have 4 copies" in (await own_world.run("health"))[1]


@pytest.mark.parametrize("with_backup", [False, True])
async def test_the_settings_of_a_single_node_outlast_its_state_file_or_a_problem_names_them(
    own_world, internet, with_backup
):
    for kind, address in (("webhook", HOOK), ("heartbeat", HOOK), ("mail", "owner@example.org")):
        await own_world.client.add_alert(kind, address)
    await own_world.client.mute_alerts("sheet_unconfirmed", 3600)
    before = await own_world.client.alerts()
    async with own_world.stopped():
        for file in own_world.node.data_dir.glob("state.*" if with_backup else "state.sqlite*"):
            file.unlink()
    if with_backup:
        (problem,) = await advance_until(lambda: listed(own_world.node, "alerts_lost"))
        assert "receivers of alerts, heartbeats, mutes" in problem.summary
    else:
        client = await own_world.client_of(own_world.node)
        assert await client.alerts() == before
        assert [each.error for each in await client.try_alerts()] == ["", "", ""]
        assert not await listed(own_world.node, "alerts_lost")


async def test_removing_the_last_vault_does_not_make_its_backup_up_to_date(own_world, sent, monkeypatch):
    monkeypatch.setattr(alert_conditions, "DAY_S", 2.0 * OUT_S)
    vault = await own_world.join("vault")
    await own_world.end(vault)
    await advance_until(lambda: "vault backup: no" in str(sent))
    code, output = await own_world.run("remove", vault.node_id.short, "--yes", "--force")
    assert code == 0, output
    await advance_until(lambda: "nothing else is wrong" in sent[-1])
    assert "up to date" not in str(sent) and "because the cluster has no vault" in str(sent)


@pytest_asyncio.fixture(loop_scope="module")
async def sent_by_one(internet, own_world):
    """The texts that a webhook receives from a single node."""
    await own_world.client.rename_node(str(own_world.node.node_id), "n1")
    await own_world.client.change_setting("copies", 1)
    await own_world.run("recovery", "confirm")
    await own_world.client.change_setting("out_ms", OUT_S * 1000)
    await own_world.client.add_alert("webhook", HOOK)
    return internet.received[HOOK]


async def report_folder(world, name, result, error=""):
    await SharedClient(world.client).send(ReportFolder(name, f"/home/{name}", name, "host", result=result, error=error))


async def test_a_waiting_folder_hides_no_other_even_if_it_is_muted(own_world, sent_by_one):
    sent = sent_by_one
    await report_folder(own_world, "diary", "waiting", "a change")
    await next_alert(sent)
    await own_world.client.mute_alerts("folder_waiting", 3600)
    for name in ("letters", "photos"):
        await report_folder(own_world, name, "waiting", "a change")
    text = await next_alert(sent)
    assert text.startswith("a synced folder on n1 is waiting") and "letters" not in text

    await report_folder(own_world, "letters", "synced")
    text = await next_alert(sent)
    assert text.startswith("resolved") and "still wrong: a synced folder" in text and "muted" not in text
    for name in ("diary", "photos"):
        await report_folder(own_world, name, "synced")
    _, note, all_clear, _ = (await next_alert(sent)).splitlines()
    (mute,) = (await own_world.client.alerts()).muted
    assert format_time(mute.until_ms) in note and "'dfs-core alerts unmute folder_waiting'" in note
    assert all_clear == "nothing else is wrong"

    await report_folder(own_world, "diary", "waiting", "a change")
    await advance(QUIET_S)
    assert sent == []
    await own_world.run(*note.split("'")[1].split()[1:])
    assert (await next_alert(sent)).startswith("a synced folder on n1 is waiting")


async def test_a_lost_disk_or_a_paused_worker_of_a_vault_hides_no_other(own_world, sent_by_one):
    own_world.on_disk.add("n2")
    vault = await own_world.join("vault")
    for name in ("first", "second"):
        await own_world.run("disk", "add", str(own_world.place / name), "--capacity", "50M", node=vault)
    for name in ("first", "second"):
        (own_world.place / name).rename(own_world.place / f"unmounted {name}")
        assert (await next_alert(sent_by_one)).startswith(f"the disk {own_world.place / name} ")
        await own_world.client.mute_alerts("disk_lost", 3600)
    own_world.resume()
    for name in ("resync", "rebalance"):
        await own_world.run("workers", "pause", name, node=vault)
        assert f"the worker {name} is paused" in (await next_alert(sent_by_one)).splitlines()[0]


async def test_a_folder_whose_directory_is_missing_says_so_after_a_day(own_world, sent_by_one, monkeypatch):
    async def switch_off_for(hours):
        async with own_world.stopped():
            monkeypatch.setattr(time, "time", lambda before=time.time: before() + hours * 3600)
        await advance(2 * QUIET_S)

    await report_folder(own_world, "photos", "waiting", NO_DIRECTORY)
    await advance(QUIET_S)
    await switch_off_for(23)
    assert sent_by_one == []
    await switch_off_for(1)
    (text,) = sent_by_one
    assert text.startswith("a synced folder on n1 is not up to date: its directory is missing") and "photos" not in text
    assert [each.state for each in await own_world.client.remembered_folders()] == ["waiting"]


async def test_an_address_on_standard_input_may_be_saved_as_utf_16(own_world):
    given = f"{HOOK}\r\n".encode("utf-16-le").decode()
    code, output = await own_world.run("alerts", "add", "webhook", "-", given=given)
    assert code == 0, output
    assert "alerts go to webhook http://127.0.0.1:9" in output


async def with_laptop(world, copies, away="3d"):
    """Add nodes until there is one for each copy, and return the last, which is intermittent."""
    for _ in range(copies - 1):
        laptop = await world.join("full")
    code, output = await world.run("layout", "set", laptop.node_id.short, "--away", away, "--yes")
    assert code == 0, output
    await world.client.change_setting("copies", copies)
    world.resume()
    await world.put("file", data=bytes(range(256)) * 100)
    await advance_until(lambda: world.node.health.state == "HEALTHY" and laptop.node_id not in world.node.voters)
    return laptop


@pytest.mark.parametrize(("copies", "state"), [(2, "AT RISK"), (3, "DEGRADED")])
async def test_a_laptop_that_takes_a_needed_copy_along_sends_nothing_and_wakes_no_disk(
    own_world, sent_by_one, monkeypatch, copies, state
):
    laptop = await with_laptop(own_world, copies)
    await advance(QUIET_S)
    sent_by_one.clear()
    await own_world.stop(laptop)
    await advance(QUIET_S)
    saved, put = [], NodeState.put
    monkeypatch.setattr(NodeState, "put", lambda self, name, value: saved.append(name) or put(self, name, value))
    await advance(2 * QUIET_S)
    assert sent_by_one == [] and RECORDS not in saved
    assert own_world.node.health.state == state

    await own_world.client.change_setting("copies", copies + 1)
    assert f"should have {copies + 1} copies" in await next_alert(sent_by_one)
    await advance(QUIET_S)
    assert sent_by_one == [], "the absence does not make that worse"
    await own_world.client.change_setting("copies", copies)
    text = await next_alert(sent_by_one)
    assert "only intermittent nodes lack copies" in text and "HEALTHY" not in text and "AT RISK" not in text


async def test_a_laptop_that_is_back_sends_nothing_while_it_fetches_its_copies(own_world, sent_by_one):
    laptop = await with_laptop(own_world, 2)
    await advance(QUIET_S)
    sent_by_one.clear()
    own_world.pause("resync", "rebalance")
    await own_world.stop(laptop)
    await own_world.put("night", data=os.urandom(50_000))
    with patch.object(TimeLeft, "at", return_value=3600.0):
        await own_world.start("n2")
        await advance(QUIET_S)
        assert sent_by_one == [] and own_world.node.health.state == "AT RISK"
    assert (await next_alert(sent_by_one)).startswith("AT RISK"), "it makes no progress"


async def test_the_only_vault_may_be_away_for_longer_than_a_day(own_world, sent_by_one, monkeypatch):
    monkeypatch.setattr(alert_conditions, "DAY_S", 2.0 * OUT_S)
    vault = await own_world.join("vault")
    await own_world.run("layout", "set", vault.node_id.short, "--away", "14d", "--yes")
    await own_world.end(vault)
    await advance(2 * QUIET_S)
    assert sent_by_one == []


async def test_an_open_alert_of_the_health_does_not_hide_a_lagging_node(own_world, sent):
    await own_world.client.change_setting("copies", 4)
    assert (await next_alert(sent)).startswith("DEGRADED")
    with full_log_disk(node_in(own_world, "n2")):
        await own_world.put("a")
        await advance_until(lambda: any("not catching up" in text.splitlines()[0] for text in sent), within_s=120)


async def test_an_absence_is_overdue_by_its_date_and_sends_one_alert(own_world, sent_by_one, monkeypatch):
    monkeypatch.setattr(clock_trust, "ALONE_S", OUT_S)  # by default, too, it equals the usual delay
    laptop = await with_laptop(own_world, 2)
    await advance(QUIET_S)
    sent_by_one.clear()
    await own_world.stop(laptop)
    await advance(QUIET_S)
    async with own_world.stopped():
        monkeypatch.setattr(time, "time", lambda before=time.time: before() + 3 * 86_400)
    await advance(OUT_S)
    assert sent_by_one == []
    await advance(2 * QUIET_S)
    (text,) = sent_by_one
    assert "has been offline for more than 3" in text and "AT RISK" in text


async def test_a_long_usual_delay_does_not_hold_back_a_mass_deletion(own_world, sent_by_one, monkeypatch):
    monkeypatch.setattr(alert_conditions, "USUAL_S", OUT_S)
    monkeypatch.setattr(vault_hold, "SNAPSHOTS_BYTES", 0)
    await own_world.client.change_setting("out_ms", 86_400_000)
    await watchful_vault(own_world, monkeypatch)
    await store_and_purge(own_world)
    await advance_until(lambda: "deleted" in str(sent_by_one))
