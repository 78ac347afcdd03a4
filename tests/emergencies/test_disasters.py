"""The sections about rejected nodes, disasters and two histories, on four real nodes."""

import os
import shutil

import pytest

from tests.support.emergencies import FILM, content, eventually, follows, invitation_in

FORCE = "Most voters are lost, and at least one is left"


@follows("Emergencies")
@follows("Every full node is lost", blocks=1)
def test_every_full_node_is_lost(site):
    *full_nodes, vault = site.cluster("vault")
    desk = full_nodes[0]
    assert vault.address in desk.follow("peers")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "OK: 1 vault and this sheet can restore 1 file")
    for machine in full_nodes:
        machine.crash()
    new = site.machine("new")
    assert "Type 'yes'" in new.follow_block("Every full node is lost", VAULT=vault.address)
    new.start()
    eventually(new.reads)
    for name in ("second", "third"):
        site.machine(name).join(invitation_in(new.run("dfs-core invite")))
    (new.home / "photos").mkdir()
    (new.home / "photos/newer").write_bytes(content("photos/newer"))
    new.run("dfs-core store -r photos")
    new.follow("recovery lift")
    new.await_health()
    new.follow("health")
    assert site.machines[-1].reads() and site.machines[-1].reads("photos/newer")


@follows("If a forced recovery removed the node", blocks=1)
def test_files_that_only_a_node_named_as_destroyed_knows_are_recovered(site):
    desk, attic, cellar, shed = site.cluster()
    desk.stop()
    shed.stop()
    attic.store("newer")
    attic.crash()
    cellar.crash()
    desk.start()
    shed.start()
    desk.await_output("dfs-core status", "no majority of the voters can be reached")
    assert desk.reads()
    assert "every file can be read" in desk.follow_block(FORCE)
    eventually(shed.reads)
    attic.run("dfs-core node", code=15)
    for is_rejoined in (False, True):
        if is_rejoined:
            attic.follow_block("A rejected node", INVITATION=invitation_in(desk.run("dfs-core invite")))
        shutil.rmtree(attic.home / "back", ignore_errors=True)
        listing = attic.follow_block("If a forced recovery removed the node", DIR=attic.data_dir, NODE=desk.address)
        last_line = attic.run(listing.splitlines()[-1]).splitlines()[-1]
        assert attic.has("back/newer", "newer") and attic.has(f"back/{FILM}", FILM)
    attic.run(last_line)
    desk.run("dfs-core recovery lift")
    desk.await_health()
    assert desk.reads("newer")


@pytest.mark.parametrize("name", ["desk", "shed"], ids=["voter", "learner"])
@follows("If the rejected directory is all that is left of the cluster")
def test_a_removed_node_is_all_that_is_left(site, name):
    machines = site.cluster(copies=4)
    (last,) = (machine for machine in machines if machine.name == name)
    machines[1].run(f"dfs-core remove {name}")
    last.await_output("dfs-core status", "rejected")
    for machine in machines:
        if machine is not last:
            machine.crash()
    (last.data_dir / "rejected").unlink()
    last.run("dfs-core recovery force-quorum " + " ".join(f"--destroyed {m.name}" for m in machines if m is not last))
    last.start()
    eventually(last.reads)
    last.store("newer")


def disk_image(data_dir, target):
    """Copy a data directory so that moving the copy back is undetectable, like the rollback of a disk image."""
    shutil.copytree(data_dir, target, ignore=shutil.ignore_patterns("*.sock", "node.stamp", "node.start"))
    for name in ("node.stamp", "node.start"):  # the node recognises these files by their inodes
        os.link(data_dir / name, target / name)


@follows("Two histories")
def test_two_histories_are_merged(site):
    desk, attic, cellar, shed = site.cluster()
    cellar.stop()
    desk.store("common")
    process = desk.process()
    process.suspend()
    disk_image(desk.data_dir, desk.home / "image")
    process.resume()
    desk.store("first")
    eventually(lambda: shed.reads("first"))
    for machine in (desk, attic, shed):
        machine.crash()
    desk.run("rm -r node && mv image node")
    desk.start()
    cellar.start()
    desk.store("second")
    attic.start()
    shed.start()
    import time; time.sleep(12)
    for m in site.machines:
        m.attempt("dfs-core status"); m.attempt("dfs-core ls"); m.attempt("tail -5 log.dfs.service")
    assert 0
