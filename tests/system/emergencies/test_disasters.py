"""The sections about rejected nodes, disasters and two histories, on four real nodes."""

import os
import re
import shutil
import time

from dfs_core.client.connections.operator_connection import Operator
from dfs_core.server.maintenance.catalog_check import COMPARE_INTERVAL_S
from tests.support.autolock import also_with_autolock
from tests.support.emergencies import FILM, advised, await_connected, content, follows, invitation_in
from tests.support.waiting import eventually_sync

FORCE = "Most voters are lost, and at least one is left"
ALL_THAT_IS_LEFT = "If the rejected directory is all that is left of the cluster"


@follows("Emergencies")
@follows("Every full node is lost", blocks=1)
@follows("After a recovery", blocks=1)
@follows("Laptops and other operators")
@also_with_autolock
def test_every_full_node_is_lost(site):
    *full_nodes, vault = site.cluster("vault")
    desk = full_nodes[0]
    assert vault.address in desk.follow("peers")
    laptop = site.machine("laptop")
    laptop.run(f"dfs-core join {invitation_in(desk.run('dfs-core invite --role operator'))}")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "OK: 1 vault and this sheet can restore 1 file")
    for machine in full_nodes:
        machine.crash()
    new = site.machine("new")
    messages = new.follow_block("Every full node is lost", VAULT=vault.address)
    assert "Type 'yes'" in messages
    new.start()
    eventually_sync(new.reads)
    await_connected(vault, new)
    laptop.follow("status --connect", VAULT=vault.address)
    assert new.address in Operator.load(laptop.home / "operator").addresses()
    laptop.follow("status")
    for name in ("second", "third"):
        site.machine(name).join(invitation_in(new.follow("invite")))
    await_connected(vault, *site.machines[-3:])
    (new.home / "photos").mkdir()
    (new.home / "photos/newer").write_bytes(content("photos/newer"))
    new.run("dfs-core store -r photos")
    messages += new.follow_block("After a recovery")
    assert not re.search(r"(?i)\d keys?\b|generation|log index|garbage", messages)
    assert "sends no alerts" in new.run("dfs-core status")
    new.run("dfs-core dismiss alerts_lost")
    assert not re.search("recovery has|the recovery may|restored cluster|before the recovery", new.await_health())
    assert site.machines[-1].reads() and site.machines[-1].reads("photos/newer")


@follows("A node exits with code 15")
@follows("A rejected node", blocks=1)
@also_with_autolock
def test_a_rejected_node_rejoins_with_the_last_copies_of_a_file(site):
    desk, *_, shed = machines = site.cluster(copies=1)
    for machine in machines:  # the only copy of a later snapshot's chunk would be missing from the backup
        machine.run("dfs-core workers pause snapshot")
    shed.stop()
    shed.run("cp -a node backup")
    for _ in range(2):
        shed.start()
        eventually_sync(desk.reads)
        shed.stop()
    shed.run("rm -r node && mv backup node")
    for _ in range(2):
        shed.run("dfs-core node", code=15)
    assert "rejected" in shed.follow("status", code=13)
    assert not desk.reads()
    output = shed.follow_block("A rejected node", INVITATION=invitation_in(desk.follow("invite")))
    await_connected(*machines)
    desk.run(advised(output, "remove"))
    desk.await_health()
    assert desk.reads() and shed.status()["name"] == "shed"


@follows("If a forced recovery removed the node", blocks=1)
@also_with_autolock
def test_files_that_only_a_node_named_as_destroyed_knows_are_recovered(site):
    desk, attic, cellar, shed = site.cluster()
    desk.stop()
    shed.stop()
    attic.store("newer")
    attic.crash()
    cellar.crash()
    desk.start()
    shed.start()
    await_connected(desk, shed)
    desk.await_output("dfs-core status", "no majority of the voters can be reached")
    assert desk.reads()
    assert "every file can be read" in desk.follow_block(FORCE)
    eventually_sync(shed.reads)
    shed.await_leader()
    attic.run("dfs-core node", code=15)
    for is_rejoined in (False, True):
        if is_rejoined:
            attic.follow_block("A rejected node", INVITATION=invitation_in(desk.run("dfs-core invite")))
            await_connected(desk, attic, shed)
            attic.await_output("dfs-core status", "knows 1 file")
            attic.await_leader()
        shutil.rmtree(attic.home / "back", ignore_errors=True)
        listing = attic.follow_block("If a forced recovery removed the node", DIR=attic.data_dir, NODE=desk.address)
        last_line = attic.run(listing.splitlines()[-1]).splitlines()[-1]
        assert attic.has("back/newer", "newer")
    attic.run(last_line)
    desk.run("dfs-core recovery lift")
    desk.await_health()
    assert desk.reads("newer")


def test_only_a_node_that_is_no_voter_is_left(site):
    *voters, shed = site.cluster(copies=4)
    for machine in voters:
        machine.crash()
    shed.stop()
    command = "dfs-core recovery force-quorum --destroyed desk --destroyed attic --destroyed cellar"
    assert "add --last-voter" in shed.run(command, code=2)
    plan = shed.run(f"{command} --last-voter")
    assert "stored files may be missing" in plan
    assert "every file can be read" in plan
    shed.start()
    shed.store("newer")
    assert shed.reads()


@follows(ALL_THAT_IS_LEFT, blocks=1)
@also_with_autolock
def test_only_removed_nodes_are_left(site):
    """The removal of `shed` is in its own catalog. `desk` is off while it is removed, so its catalog lacks that."""
    desk, attic, cellar, shed = site.cluster(copies=4)
    attic.run("dfs-core remove shed")
    desk.stop()
    attic.await_leader()
    attic.run("dfs-core remove desk")
    desk.run("dfs-core node", code=15)
    shed.await_output("dfs-core status", "permanently rejected")
    shed.stop()  # waits until its process has released the data directory
    attic.crash()
    cellar.crash()
    refusal = shed.run("rm node/rejected && dfs-core recovery force-quorum --last-voter", code=2)
    assert "this node was removed" in refusal
    shed.run(shed.follow("recovery files", SHEET="sheet.txt", DIR=shed.data_dir).splitlines()[-1])
    assert shed.has(f"back/{FILM}", FILM)
    desk.follow_block(ALL_THAT_IS_LEFT, DIR=desk.data_dir)
    desk.store("newer")
    assert desk.reads()


def disk_image(data_dir, target):
    """Copy a data directory so that moving the copy back is undetectable, like the rollback of a disk image."""
    shutil.copytree(data_dir, target, ignore=shutil.ignore_patterns("*.sock", "node.stamp", "node.start"))
    for name in ("node.stamp", "node.start"):  # the node recognises these files by their inodes
        os.link(data_dir / name, target / name)


@follows("Two histories", blocks=2)
@also_with_autolock
def test_two_histories_are_merged(site):
    desk, attic, cellar, shed = site.cluster()
    cellar.stop()
    desk.store("common")
    process = desk.process()
    process.suspend()
    disk_image(desk.data_dir, desk.home / "image")
    process.resume()
    desk.store("first")
    eventually_sync(lambda: shed.reads("first"))
    for machine in (desk, attic, shed):
        machine.crash()
    desk.run("rm -r node && mv image node")
    desk.start()
    cellar.start()
    desk.store("second")
    attic.start()
    shed.start()
    for machine in (attic, shed):
        machine.await_output("dfs-core status", "a node's disk was rolled back")
    time.sleep(3 * COMPARE_INTERVAL_S)  # an outnumbered node must not take its catalog for damaged, and replace it
    desk.await_leader()
    assert not desk.reads("first")
    for machine in (attic, shed):
        listing = machine.follow_block("Two histories", 0, DIR=machine.data_dir, NODE=desk.address)
    if shed.attempt(listing.splitlines()[-1])[0]:
        attic.start()
        shed.run(listing.splitlines()[-1])
        attic.stop()
    assert shed.has("back/first", "first")
    desk.run(f"dfs-core store {shed.home}/back/first")
    for machine in (attic, shed):
        output = machine.follow_block("Two histories", 1, INVITATION=invitation_in(desk.follow("invite")))
        await_connected(desk, cellar, attic, machine)
        desk.run(advised(output, "remove"))
    desk.await_health()
    for machine in site.machines:
        assert all(machine.reads(key) for key in (FILM, "common", "first", "second"))
        eventually_sync(lambda machine=machine: "rolled back" not in machine.attempt("dfs-core status")[1])
