"""The rows in which this machine's node runs, and the cluster is in trouble."""

import time

from tests.support.emergencies import FILM
from tests.system.emergencies.dashboard.follow_up_steps import finish_recovery
from tests.system.emergencies.dashboard.machine_rows import start
from tests.system.emergencies.dashboard.screen import ESC, MENU
from tests.system.emergencies.dashboard.table import cluster, row


def start_them(screen, *machines):
    """Press only enter, and switch on the machines that the screen names."""
    screen.sees("enter/C To do")
    screen.enter("enter: Start")
    screen.enter(MENU)
    screen.enter(f"Switch on {' and '.join(each.name for each in machines)},")
    screen.enter()
    for machine in machines:
        machine.start()


def add_machine(screen, machine):
    """Go on from the choice of the role."""
    screen.sees(r"\(\*\) full")
    screen.enter()
    machine.join(screen.invitation())


@row("running", "A machine is unreachable", "A machine is dead")
def a_machine_is_off_and_later_dead(site, dashboard):
    desk, attic, _ = cluster(site, "full", "full")
    screen = dashboard(desk)
    attic.crash()
    screen.sees("attic is down")
    start_them(screen, attic)
    screen.sees_no_problem()

    attic.crash()
    screen.to_do("attic is offline")
    screen.choose("Add a machine", "full")
    add_machine(screen, site.machine("new"))
    screen.sees("It holds its share")
    screen.enter("May somebody else have attic")
    screen.press("d", r"Remove attic\?")
    screen.type("attic", "Removed attic")
    return screen


@row("Several machines failed within a minute", "`health` reports AT RISK")
def most_machines_are_off_and_later_destroyed(site, dashboard):
    desk, *others = cluster(site, "full", "full")
    desk.stop()
    desk.run("dfs-core service install")
    screen = dashboard(desk)
    for machine in others:
        machine.crash()
    screen.sees("AT RISK .* nothing can be stored")
    start_them(screen, *others)
    screen.sees_no_problem()

    for machine in others:
        machine.crash()
    screen.sees("nothing can be stored")
    screen.press("A", "Cannot add a machine yet")
    screen.enter(MENU)
    force_until_the_question(screen)
    screen.close()

    screen = dashboard(desk)
    start(screen, "nothing can be stored")
    screen.to_do("too few nodes can be reached")
    force_until_the_question(screen)
    screen.type("yes")
    screen.comes_back("has begun generation")
    for name in ("second", "third"):
        screen.press("1", r"nodes (\d)/\1")
        screen.press("A")
        add_machine(screen, site.machine(name))
        screen.sees(f"{name} has joined")
        screen.press(ESC)
    finish_recovery(screen)
    return screen


def force_until_the_question(screen):
    screen.choose("Go on without them", "Which machines are destroyed")
    screen.type("attic", "If cellar can still run")
    screen.type(" and cellar", "The dashboard stops desk")
    screen.enter("Enter does not confirm")
    screen.press("y", "every file can be read .* Type 'yes'")


@row("A node exits because its disk is failing", "`health` reports LOST")
def a_failing_disk_has_the_only_copies(site, dashboard):
    desk, _, cellar = cluster(site, "full", "full", copies=1)
    cellar.crash()
    old_disk = cellar.data_dir.rename(site.folder / "old")
    for path in old_disk.glob("*.sqlite"):
        path.write_bytes(b"damaged")
    screen = dashboard(desk)
    screen.to_do("cellar is offline")
    screen.choose("Remove cellar", "cellar cannot be removed yet")
    screen.press("f", "May somebody else have cellar")
    screen.press("d", "This is forced")
    screen.type("cellar", "Removed cellar")
    screen.press("1", "LOST")
    screen.to_do("no copy anywhere")
    screen.choose("Import an old disk", "The data directory of a former node")
    screen.type(str(old_disk), "recovery import")
    screen.enter()
    screen.comes_back("every file can be read")
    return screen


@row("Files were overwritten or deleted, for example by ransomware")
def ransomware_has_encrypted_a_folder(site, dashboard):
    (desk,) = cluster(site)
    time.sleep(1)  # the next time has whole seconds
    before = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(1)
    desk.run(f"echo pay | dfs-core put - --key {FILM}")
    screen = dashboard(desk)
    screen.press("4", "photos/")
    screen.search("as of", "As of", "enter")
    screen.type(before, f"as of {before[:16]}")
    screen.press("U", "Restore")
    screen.press("y", "Restored")
    return screen


@row("All machines have new addresses and cannot find each other")
def all_machines_have_moved(site, dashboard):
    desk, attic = machines = cluster(site, "full")
    for machine in machines:
        machine.stop()
    for machine in machines:
        machine.address = machine.environment["DFS_LISTEN"] = site.free_address()
        machine.start()
    screen = dashboard(desk)
    screen.to_do("too few nodes can be reached")
    screen.choose("Enter new addresses", f"This node is at {desk.address}")
    screen.type(attic.address)
    return screen


@row("A file cannot be decrypted although its chunks are there (`SealBroken`)")
def no_node_has_the_newest_secret(site, dashboard):
    (desk,) = cluster(site)
    desk.run("cp -a node/secrets old-secrets && dfs-core rotate")
    sheet = desk.run("dfs-core recovery confirm > /dev/null && dfs-core recovery show 2> /dev/null")
    desk.store("newer")
    desk.stop()
    desk.run("rm -r node/secrets && mv old-secrets node/secrets")
    desk.start()
    assert not desk.reads("newer")
    screen = dashboard(desk)
    screen.to_do("no full node has version", "The dashboard stops desk")
    screen.press("y", "paste the recovery sheet")
    screen.press(f"{sheet}\n\x04")
    screen.comes_back("the secrets are restored")
    return screen
