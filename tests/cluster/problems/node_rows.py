"""The rows for the problems that one node reports about itself."""

import asyncio
import re
import signal
import socket
from dataclasses import replace
from random import Random
from unittest.mock import AsyncMock, patch

import pytest

from dfs_core.catalog.log import LogStore
from dfs_core.errors import StoreError
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.run import serve_drive
from dfs_core.limits import KIB
from dfs_core.problems import advice
from dfs_core.replication.log import witness
from dfs_core.replication.workers import scrub
from dfs_core.server import Node, NodeConfig
from dfs_core.server.alerts import delivery
from dfs_core.server.databases import db_repair
from dfs_core.server.maintenance import vault_hold
from dfs_core.server.problems import gateway_watch
from dfs_core.server.s3_process import GatewayProcess
from dfs_core.util.child_python import python_command
from tests.cluster.problems.cluster_setup import (
    add_node,
    back_up,
    fill_disk,
    force_quorum,
    join_voters,
    node_on_old_disk_image,
    rejoin_and_remove,
    restore_backup,
    start_again,
    store_everywhere,
    use_disk_images,
)
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import Caused, listed_on, row, until_gone
from tests.support.dated_certificates import dated_chain
from tests.support.virtual_time import advance, advance_until
from tests.world import back_up_running

# -- the log and the catalog


@row("catalog_differs")
async def two_histories(world, monkeypatch):
    use_disk_images(monkeypatch)
    other, third = await join_voters(world, "full", "full")
    await world.end(third)
    back_up(world.node)
    await other.store("first history", b"x")
    async with world.stopped():
        await world.stop(other)
        restore_backup(world.node)
    await start_again(world, third)
    await advance_until(lambda: world.node.full.consensus.leader)
    for number in range(5):
        await world.node.store(f"second history {number}", b"x")
    other = await start_again(world, other)
    yield Caused(about=other)
    await rejoin_and_remove(world, other)


@row("log_split")
async def two_forced_recoveries(world, monkeypatch):
    (other,) = await join_voters(world, "full")
    vault = await world.join("vault")
    await advance(2)
    async with world.stopped():
        await world.stop(other)
        await force_quorum(world, world.node, other)
        await force_quorum(world, other, world.node)
    await advance(3)
    other = await world.start("n2")
    await advance(5)
    yield Caused(about=vault, seen_on=vault)
    for node in (other, world.node):
        with pytest.RaisesGroup(pytest.RaisesExc(StoreError, match="begun twice")):
            await world.stop(node)
    await world.stop(vault)
    await start_again(world, vault)
    await start_again(world, world.node)
    await advance_until(lambda: vault.node_id in world.node.context.peers.alive())


@row("cloned", advice.STOP_CLONE)
async def copy_of_a_running_vault(world, monkeypatch):
    other = await world.join("full")
    vault = await world.join("vault")
    await advance(2)
    back_up_running(vault.data_dir, world.place / "copy")
    async with Node(NodeConfig.load(world.place / "copy")):
        yield Caused(about=other)


@row("refused")
async def restored_disk_image(world, monkeypatch):
    other = await node_on_old_disk_image(world, monkeypatch)
    yield Caused(about=other, seen_on=other)
    await rejoin_and_remove(world, other)


@row("clock_wrong")
async def clock_that_is_set_back(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    other.context.clock.ahead_s = -301
    yield Caused(about=other)
    other.context.clock.ahead_s = 0


@row("catalog_missing")
async def lost_databases_on_a_full_disk(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    await world.end(other)
    for name in (db_repair.CATALOG_NAME, db_repair.LOG_NAME):
        db_repair.quarantine_database(other.data_dir / name)
    with monkeypatch.context() as disk:
        fill_disk(disk, other)
        other = await start_again(world, other)
        yield Caused(about=other)
    await advance(3)
    with pytest.RaisesGroup(db_repair.RestartRequired):  # its process would restart it
        await world.stop(other)
    await start_again(world, other)


@row("catch_up_failed")
async def long_absence_and_a_full_disk(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    await world.end(other)
    await world.put("a", "b")
    for node in world.nodes.values():  # as they do once their logs are large
        await node.full.replica.compact_log(node.full.consensus.applied_index)
    with monkeypatch.context() as disk:
        fill_disk(disk, other)
        yield Caused(about=await start_again(world, other))


@row("witness_stopped")
async def witness_without_its_log(world, monkeypatch):
    _, voter = await join_voters(world, "full", "witness")
    await world.end(voter)
    for path in voter.data_dir.glob("witness.sqlite*"):
        path.unlink()
    yield Caused(about=await start_again(world, voter))
    await succeed(world, "layout", "set", voter.node_id, "--no-witness")


@row("witness_filling")
async def uploads_while_a_full_node_is_off(world, monkeypatch):
    other, voter = await join_voters(world, "full", "witness")
    monkeypatch.setattr(witness, "LOG_BYTES_MAX", 32 * KIB)
    monkeypatch.setattr(witness, "SPARE_BYTES", 0)
    await world.end(other)
    while voter.witness.log.size_bytes <= 16 * KIB:
        await world.put("a", data=Random(voter.witness.log.size_bytes).randbytes(1000))
    yield Caused(about=voter)
    await start_again(world, other)


# -- the scrub


@row("database_unchecked")
async def read_error_in_a_database(world, monkeypatch):
    with patch.object(LogStore, "check") as check:
        other = await world.join("full")
    check.side_effect = StoreError("disk I/O error")
    await world.run("scrub", "--now", node=other)
    check.side_effect = lambda: LogStore.check(other.full.log)
    yield Caused(about=other)


@row("scrub_incomplete")
async def unreadable_chunk(world, monkeypatch):
    other = await world.join("full")
    await store_everywhere(world, chunks=20)
    store = world.chunks[other.node_id]
    get = store.get

    async def get_others(address, **options):
        if address == max(store.chunks):
            raise StoreError("Permission denied")
        return await get(address, **options)

    with patch.object(store, "get", get_others):
        await world.run("scrub", "--now", node=other)
    yield Caused(about=other)


@row("scrub_overdue")
async def forgotten_pause_of_the_scrub(world, monkeypatch):
    vault = await world.join("vault")
    await succeed(world, "workers", "pause", "scrub", node=vault)
    await world.end(vault)
    vault = await start_again(world, vault)
    await succeed(world, "settings", "scrub_ms", "1m")
    monkeypatch.setattr(scrub, "LATE", 0.6)  # just after the first pass is due
    yield Caused(about=vault)
    await succeed(world, "workers", "resume", "scrub", node=vault)


@row("damaged_copies")
async def overwritten_chunk(world, monkeypatch):
    other = await world.join("full")
    await store_everywhere(world)
    chunks = world.chunks[other.node_id].chunks
    chunks[min(chunks)] = b"damaged"
    await world.run("scrub", "--now", node=other)
    yield Caused(about=other)


# -- vaults


async def watchful_vault(world, monkeypatch):
    monkeypatch.setattr(vault_hold, "CHECK_INTERVAL_S", 1.0)
    return await world.join("vault")


async def store_and_purge(world):
    await store_everywhere(world, chunks=32)
    await world.client.remove("file", purge=True)
    world.resume("collect", "expire")
    await succeed(world, "free", "deleted")


@row("mass_deletion", advice.CHECK_DELETION)
async def everything_purged(world, monkeypatch):
    monkeypatch.setattr(vault_hold, "SNAPSHOTS_BYTES", 0)
    vault = await watchful_vault(world, monkeypatch)
    await store_and_purge(world)
    yield Caused(about=vault)
    monkeypatch.setattr(vault_hold, "DAY_S", 1.0)


@row("no_snapshots")
async def paused_snapshots(world, monkeypatch):
    monkeypatch.setattr(vault_hold, "NO_SNAPSHOT_S", 15.0)
    yield Caused(about=await watchful_vault(world, monkeypatch))
    await succeed(world, "recovery", "snapshot")


@row("vault_isolated")
async def only_full_node_off(world, monkeypatch):
    monkeypatch.setattr(vault_hold, "ISOLATED_S", 5.0)
    vault = await watchful_vault(world, monkeypatch)
    await advance(2)
    async with world.stopped():
        yield Caused(about=vault, seen_on=vault)


@row("hold_full")
async def vault_filled_with_a_purged_file(world, monkeypatch):
    vault = await watchful_vault(world, monkeypatch)
    await store_and_purge(world)
    await succeed(world, "layout", "set", vault.node_id, "--capacity", "2M")
    yield Caused(about=vault)
    await add_node(world, "--role", "vault")
    await succeed(world, "held", "--release", "--deleted-after", "1h", node=vault)


@row("capacity_exceeded")
async def layout_larger_than_the_vault(world, monkeypatch):
    vault = await watchful_vault(world, monkeypatch)
    await succeed(world, "layout", "set", vault.node_id, "--capacity", "3G")
    yield Caused(about=vault)
    await succeed(world, "layout", "set", vault.node_id, "--capacity", "1G")


# -- services and background work


@row("gateway_down", marks=[pytest.mark.real_time])
async def port_of_the_drive_is_taken(world, monkeypatch):
    other = await world.join("full")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        config = replace(NodeConfig.load(other.data_dir), drive=f"127.0.0.1:{taken.getsockname()[1]}")
        async with GatewayProcess(config).running(other.set_gateway_alarm):  # as the node's process does
            yield Caused(about=other)
            taken.close()
            await until_gone(world.node, "gateway_down")


@row("gateway_frozen", advice.KILL_GATEWAY, marks=[pytest.mark.real_time])
async def stopped_process_of_a_drive(world, monkeypatch):
    monkeypatch.setattr(gateway_watch, "CHECK_INTERVAL_S", 0.5)
    other = await world.join("full")
    command = python_command("dfs_core", "serve", "drive", "--listen", "127.0.0.1:0", "--data-dir", str(other.data_dir))
    drive = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        await advance_until(other.status, lambda status: any(peer.drives for peer in status.peers))
        drive.send_signal(signal.SIGSTOP)
        monkeypatch.setattr(gateway_watch, "FROZEN_AFTER_S", 1.0)
        yield Caused(about=other)
        assert f"kill -KILL {drive.pid}'" in (await listed_on(world.node, "gateway_frozen"))[0].remedy.text
    finally:
        drive.kill()
        await drive.wait()


@row("gateway_certificate", advice.RENEW_CERTIFICATE)
async def expired_certificate(world, monkeypatch):
    other = await world.join("full")
    file = dated_chain(world.place, (-90, -1))
    async with running(serve_drive(await world.client_of(other), Endpoint("127.0.0.1", 0, file), lambda _: None)):
        yield Caused(about=other)
        assert not re.search(r"ok +drive", (await world.run("doctor"))[1])
        dated_chain(world.place, (-1, 89))
        await until_gone(world.node, "gateway_certificate")
        assert re.search(r"ok +drive", (await world.run("doctor"))[1])


@row("worker_paused")
async def paused_worker(world, monkeypatch):
    other = await world.join("full")
    await succeed(world, "workers", "pause", "audit", node=other)
    yield Caused(about=other)


@row("peer_banned")
async def banned_vault(world, monkeypatch):
    vault = await world.join("vault")
    other = await world.join("full")
    await advance(2)
    await succeed(world, "peers", "ban", vault.node_id, "--for", "1h", node=other)
    yield Caused(about=other)


@row("alert_undelivered", advice.TEST_ALERTS)
async def webhook_that_is_down(world, monkeypatch):
    send = AsyncMock(return_value="Connection refused")
    monkeypatch.setattr(delivery, "send", send)
    other = await world.join("full")
    await world.client.change_setting("out_ms", 2000)
    await world.client.add_alert("webhook", "http://127.0.0.1:9/")
    await world.put("with too few copies")

    async def repair_webhook():
        send.return_value = ""

    yield Caused(seen_on=other, before_remedy=repair_webhook)
