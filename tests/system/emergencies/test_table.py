"""The rows of the table "What happened?", on four real nodes."""

import re
import shutil
import time

from tests.support.autolock import also_with_autolock
from tests.support.emergencies import FILM, await_connected, follows, invitation_in
from tests.support.manual import blocks_under
from tests.support.waiting import eventually_sync
from tests.system.emergencies.dashboard.table import cluster

RANSOMWARE = "Ransomware or a mass deletion"


@follows("A machine is unreachable")
@follows("`health` reports AT RISK")
@follows("Several machines failed within a minute")
def test_machines_fail_and_are_started_or_removed(site):
    desk, attic, cellar, shed = site.cluster()
    shed.crash()
    assert desk.reads()
    cellar.crash()
    desk.await_health(r"(?s)AT RISK.*(cellar, shed|shed, cellar)[^→]*→ start them")
    assert desk.reads()
    cellar.start()
    shed.start()
    desk.await_health()
    shed.crash()
    cellar.crash()
    desk.await_health("AT RISK")
    for name in ("shed", "cellar"):
        desk.follow("remove", NAME=name)
    desk.await_health("DEGRADED")
    attic.stop()
    assert desk.reads(), "both remaining nodes have every chunk"


@follows("A machine is dead")
def test_a_dead_machine_is_replaced(site):
    desk, attic, cellar, shed = site.cluster()
    attic.crash()
    desk.await_health("DEGRADED")
    (invite,), _ = blocks_under("machines.md", "Adding a machine")
    ((peers, remove, _),) = blocks_under("machines.md", "Replacing a machine")
    (new := site.machine("new")).join(invitation_in(desk.run(invite)))
    await_connected(desk, cellar, shed, new)
    desk.run(f"{peers} && {remove}", OLD="attic")
    eventually_sync(lambda: "attic" not in desk.await_health())  # the last report may be from before the removal
    assert new.reads() and "attic" not in desk.run("dfs-core peers")


@follows("Files were overwritten or deleted, for example by ransomware")
@follows(RANSOMWARE, blocks=1)
def test_a_folder_that_ransomware_has_encrypted_is_put_back(site):
    (desk,) = cluster(site)
    desk.store("photos/renamed")
    time.sleep(1)  # the next time has whole seconds
    before = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(1)
    desk.run(f"echo pay | dfs-core put - --key {FILM} && dfs-core mv photos/renamed photos/renamed.locked")
    desk.await_health()
    assert re.search(rf"desk +{FILM}$", desk.follow("history"), re.MULTILINE)
    desk.follow_block(RANSOMWARE, FOLDER="photos", BEFORE=before)
    assert desk.reads() and desk.reads("photos/renamed")
    assert "locked" not in desk.run("dfs-core ls photos/")


@follows("`health` reports LOST")
@follows("A data directory that cannot run", blocks=1)
@also_with_autolock
def test_lost_files_are_imported_from_a_former_node(site):
    desk, _, _, shed = site.cluster(copies=1)
    shed.crash()
    desk.run("dfs-core remove shed --force")
    assert "recovery import" in desk.await_health("LOST")
    assert FILM in desk.follow("lost", code=1)
    assert "every file can be read" in desk.follow_block("A data directory that cannot run", DIR=shed.data_dir)
    desk.await_health()
    assert desk.reads()


@follows("A node exits because its disk is failing")
@also_with_autolock
def test_a_failing_disk_is_replaced(site):
    desk, *_, shed = machines = site.cluster(copies=1)
    old_name = f"shed-{shed.status()['node'][:4]}"
    shed.crash()
    old_disk = shed.data_dir.rename(site.folder / "old-disk")
    for path in old_disk.glob("*.sqlite"):
        path.write_bytes(b"damaged")
    shutil.rmtree(old_disk / "identity")
    shed.join(invitation_in(desk.run("dfs-core invite")))
    await_connected(desk, shed)  # only these, so that the next steps run as early as possible
    desk.follow_block("A data directory that cannot run", DIR=old_disk)
    assert old_name in desk.follow("peers")
    desk.follow("remove", NAME=old_name)
    await_connected(*machines)
    desk.await_health()
    assert shed.reads()


@follows("All machines have new addresses and cannot find each other")
def test_machines_with_new_addresses_find_each_other(site):
    desk, *_ = machines = site.cluster()
    for machine in machines:
        machine.stop()
    for machine in machines:
        machine.address = machine.environment["DFS_LISTEN"] = site.free_address()
        machine.start()
    desk.await_output("dfs-core status", "no majority")
    addresses = ", ".join(f'"{machine.address}"' for machine in machines)
    for machine in machines:
        settings = machine.data_dir / "node.toml"
        settings.touch()
        kept = re.sub(r"(?m)^bootstrap = .*\n", "", settings.read_text())
        settings.write_text(f"{kept}bootstrap = [{addresses}]\n")
        machine.stop()
        machine.start()
    await_connected(*machines)
    desk.await_health()
    assert all(machine.reads() for machine in machines)


@follows("A file cannot be decrypted although its chunks are there (`SealBroken`)")
@also_with_autolock
def test_a_node_that_lacks_a_secret_fetches_it(site):
    desk, attic, cellar, shed = site.cluster(copies=4)
    shed.run("cp -a node/secrets old-secrets")
    desk.run("dfs-core rotate")
    desk.store("newer")
    eventually_sync(lambda: shed.reads("newer"))
    desk.await_copies(files=2)
    for machine in (shed, desk, attic, cellar):
        machine.stop()
    shed.run("rm -r node/secrets && mv old-secrets node/secrets")
    shed.start()
    assert "secret" in shed.attempt("dfs-core cat newer > download")[1]
    for machine in (desk, attic, cellar):
        machine.start()
    eventually_sync(lambda: desk.reads("newer"))
    eventually_sync(lambda: shed.reads("newer"))
