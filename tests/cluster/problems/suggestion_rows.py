"""The rows for the suggestions: first those about the cluster, then those that only `doctor` makes."""

import asyncio
import socket
import time
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.db import page_checksums
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.local import disk_checks, swap
from dfs_core.model import folder_records
from dfs_core.problems import advice
from dfs_core.server.members import surplus_copy_grace
from dfs_core.server.members.port_mapping import PortMapping
from dfs_core.server.problems import suggestions
from dfs_core.server.startup import open_data_dir
from dfs_core.server.status import status_source
from tests.cluster.problems.cluster_setup import accept_invitation
from tests.cluster.problems.machine_setup import (
    Systemd,
    add_synced_folder,
    answer_for,
    configure,
    install_node_service,
    install_sync_service,
    restart_with,
    set_fuse,
    succeed,
)
from tests.cluster.problems.table import Caused, row
from tests.support.programs import require
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance_until


@row("shared_link_paused", advice.RESUME_LINK, advice.END_LINK)
async def link_to_a_replaced_folder(world, monkeypatch):
    other = await world.join("full")
    await world.client.store("Photos/party", b"shared")
    await world.client.share_path("Photos/", 3600)
    await world.client.remove("Photos/party")
    await world.client.store("Photos/passport", b"private")
    yield Caused(seen_on=other)


@row("single_node", advice.ADD_TWO)
async def first_node(world, monkeypatch):
    yield Caused(after_remedy=partial(accept_invitation, world))


@row("single_copies", advice.MORE_COPIES)
async def one_copy_on_two_nodes(world, monkeypatch):
    other = await world.join("full")
    await world.client.change_setting("copies", 1)
    yield Caused(seen_on=other)


@row("single_copy_folders")
async def folder_with_one_copy(world, monkeypatch):
    other = await world.join("full")
    await world.client.store("Films/a", b"x")
    await world.client.set_copies("Films", 1)
    yield Caused(seen_on=other)
    await succeed(world, "copies", "Films", "2")


@row("copies_exceed_nodes", advice.ADD_OR_FEWER)
async def three_copies_on_two_nodes(world, monkeypatch):
    yield Caused(seen_on=await world.join("full"))
    await succeed(world, "settings", "copies", "2")


@row("no_vault", advice.ADD_VAULT)
async def only_full_nodes(world, monkeypatch):
    yield Caused(seen_on=await world.join("full"), after_remedy=partial(accept_invitation, world))


@row("no_alerts", advice.ADD_ALERTS)
async def no_receiver(world, monkeypatch):
    yield Caused(seen_on=await world.join("full"))
    with closed_port() as address:
        await succeed(world, "alerts", "add", "webhook", f"http://{address}/")


@row("no_heartbeat", advice.ADD_HEARTBEAT)
async def single_node_with_a_receiver(world, monkeypatch):
    with closed_port() as address:
        await succeed(world, "alerts", "add", "webhook", f"http://{address}/")
        yield Caused()
        await succeed(world, "alerts", "add", "heartbeat", f"http://{address}/")


@row("no_autolock", advice.TURN_ON_AUTOLOCK)
async def one_node_without_autolock(world, monkeypatch):
    require(["sqlite3mc"])
    other = await world.join("full", autolock=True)
    sheet = RecoverySheet.parse(world.founded.recovery_sheet)
    monkeypatch.setattr("dfs_core.cli.commands.autolock.read_sheet", lambda words: sheet)  # typed on the terminal

    async def stop():  # only a node with its own process can restart to convert its files
        await world.stop(world.node)
        world.variables["DFS_DATA_DIR"] = str(world.place / "n1")

    async def start(_):
        world.node = await world.start("n1")

    await advance_until(other.status, lambda found: all(peer.autolock for peer in found.peers))
    yield Caused(about=world.node, seen_on=other, before_remedy=stop, after_remedy=start)


@row("no_keeper", advice.FIND_KEEPER)
async def autolock_on_the_only_node(world, monkeypatch):
    await turn_on_autolock(world)
    yield Caused()  # any other full node would be a keeper
    await world.join("full")


async def turn_on_autolock(world):
    require(["sqlite3mc"])
    async with world.stopped():
        await succeed(world, "autolock", "on", "--yes", given=world.founded.recovery_sheet)


@row("mixed_releases")
async def vault_of_an_older_release(world, monkeypatch):
    def report(**fields):
        if fields["role"] == "vault":
            fields["version"] = "0.17.0"
        return NodeReport(**fields)

    with patch.object(status_source, "NodeReport", report):
        await world.join("vault")
        yield Caused()


@row("two_voters", advice.LET_VOTE)
async def two_full_nodes_and_a_vault(world, monkeypatch):
    vault = await world.join("vault")
    other = await world.join("full")
    await advance_until(lambda: vault.node_id in other.context.peers.alive())
    yield Caused(seen_on=other)


@row("shared_machine", advice.SHARE_ZONE)
async def two_zones_on_one_machine(world, monkeypatch):
    world.machines.update(n2="nas", n3="nas")
    monkeypatch.setattr(open_data_dir, "has_automatic_zone", lambda *_: False)  # as on nodes of older releases
    await world.join("vault", zone="cellar")
    yield Caused(about=await world.join("vault"))


@row("often_offline", advice.ALLOW_OFFLINE)
async def returning_node(world, monkeypatch):
    monkeypatch.setattr(surplus_copy_grace, "OFTEN_RETURNS", 1)
    await world.client.change_setting("out_ms", 1000)
    vault = await world.join("vault")
    await world.end(vault)
    await advance_until(world.client.peers, lambda peers: any(peer.member_state == "out" for peer in peers))
    yield Caused(about=await world.start("n2"))


@row("no_placement_groups", advice.USE_GROUPS)
async def grown_cluster_of_an_older_release(world, monkeypatch):
    await world.found_again(placement_groups=False)
    monkeypatch.setattr(suggestions, "GROUPS_FROM_NODES", 2)
    yield Caused(seen_on=await world.join("full"))


@row("no_compression", advice.TURN_ON_COMPRESSION)
async def compression_off(world, monkeypatch):
    await world.client.change_setting("compress", 0)
    yield Caused(seen_on=await world.join("full"))


@row("no_hold", advice.HOLD)
async def vault_without_hold(world, monkeypatch):
    vault = await world.join("vault")
    await restart_with(world, vault, "hold", '"off"')
    yield Caused(about=vault)
    await restart_with(world, vault, "hold", '"30d"')


@row("relaxed_durability")
async def node_without_flushes(world, monkeypatch):
    vault = await world.join("vault")
    await restart_with(world, vault, "durability", '"relaxed"')
    yield Caused(about=vault)
    await restart_with(world, vault, "durability", None)


@row("folder_silent")
async def stopped_sync_service(world, monkeypatch):
    machine = Machine(world, world.place / "laptop")
    machine.add(world.place / "letters")
    async with machine.running():
        await advance_until(world.client.remembered_folders)
    monkeypatch.setattr(folder_records, "SILENT_AFTER_MS", 0)
    yield Caused()
    await world.client.forget_folders(world.node.node_id.short)


@row("no_service", advice.INSTALL_SERVICE)
async def node_started_by_hand(world, monkeypatch):
    Systemd(world, monkeypatch)
    yield Caused()
    install_node_service(world)


@row("sync_ends_at_logout", advice.KEEP_RUNNING)
async def user_without_lingering(world, monkeypatch):
    systemd = Systemd(world, monkeypatch)
    add_synced_folder(world)
    install_sync_service(world)
    systemd.linger = "no"
    yield Caused()
    systemd.linger = "yes"


@contextmanager
def closed_port():
    """Yield an address at which no program can listen meanwhile."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


@row("port_closed", advice.OPEN_PORT)
async def wrong_advertised_port(world, monkeypatch):
    vault = await world.join("vault")
    with closed_port() as address:
        await restart_with(world, vault, "advertise", f'["{address}"]')
        yield Caused(seen_on=vault)
        await restart_with(world, vault, "advertise", None)


class LoopbackMapping(PortMapping):
    """Stands for the port mapping of a router, whose public address a test must not dial."""

    def __init__(self, port, *arguments):
        super().__init__(port, *arguments)
        self.addresses = (f"127.0.0.1:{port}",)

    async def run(self):
        await asyncio.Event().wait()


@row("address_may_change", advice.USE_DYNAMIC_DNS)
async def node_behind_a_router(world, monkeypatch):
    monkeypatch.setattr("dfs_core.server.node.PortMapping", LoopbackMapping)
    monkeypatch.setattr("dfs_core.server.node.check_mapping", lambda host: None)  # it refuses a loopback address
    vault = await world.join("vault")
    await restart_with(world, vault, "map_port", '"on"')
    yield Caused(seen_on=vault)
    address = world.nodes[vault.node_id].ready_line["listen"]
    configure(vault, "listen", f'"{address}"')
    await restart_with(world, vault, "advertise", f'["{address.replace("127.0.0.1", "localhost")}"]')


@row("slow_fsync", advice.FASTER_DISK)
async def slow_disk(world, monkeypatch):
    monkeypatch.setattr(disk_checks, "time", SimpleNamespace(perf_counter=time.monotonic))  # the virtual clock
    with patch.object(disk_checks, "fsync_file", lambda file: time.sleep(0.2)):
        yield Caused()


@row("unencrypted_swap", advice.ENCRYPT_SWAP)
async def swap_partition(world, monkeypatch):
    answer_for(monkeypatch, swap, "read_whole_text", "/proc/swaps", "Filename Type\n/dev/sdz2 partition\n")
    _, output = await world.run("doctor")
    assert "/dev/sdz2" not in output, "without autolock, the disk has the keys anyway"
    await turn_on_autolock(world)
    yield Caused()
    answer_for(monkeypatch, swap, "read_whole_text", "/proc/swaps", "Filename Type\n/dev/zram0 partition\n")


@row("no_page_checksums", advice.INSTALL_APSW)
async def sqlite_without_the_extension(world, monkeypatch):
    await world.stop(world.node)
    monkeypatch.setattr(page_checksums, "MISSING", "it was not installed")  # a process cannot unload the extension
    yield Caused()
    monkeypatch.setattr(page_checksums, "MISSING", "")


@row("no_fuse")
async def machine_without_fuse(world, monkeypatch):
    set_fuse(monkeypatch, is_installed=False)
    yield Caused()
    set_fuse(monkeypatch, is_installed=True)
