"""The rows in which this machine's node does not run. Terminals are closed midway, and the next one continues."""

import shutil

from tests.support.autolock import encrypt_stopped_nodes, reboot
from tests.support.emergencies import FILM
from tests.system.emergencies.dashboard.follow_up_steps import finish_recovery
from tests.system.emergencies.dashboard.screen import ESC, RETURN
from tests.system.emergencies.dashboard.table import cluster, row


def start(screen, then):
    screen.sees("STOPPED .* ▸ Start the node")
    screen.enter("Start using this machine's node")
    screen.enter(then)


def give_sheet(screen, then):
    screen.sees("type or paste the recovery sheet")
    screen.press((screen.machine.home / "sheet.txt").read_text(), then)


@row("stopped", "removed", "A node exits with code 15")
def a_node_that_force_quorum_left_out(site, dashboard):
    desk, attic, cellar = cluster(site, "full", "full", copies=2)
    desk.run("dfs-core settings copies 3")
    desk.await_copies(files=1)
    desk.stop()
    attic.store("letter")
    attic.stop()
    cellar.stop()
    desk.run("dfs-core recovery force-quorum --destroyed attic --destroyed cellar")
    desk.start()
    desk.await_leader()
    desk.run("dfs-core settings copies 2")
    invitation = desk.run("dfs-core invite 2> /dev/null")

    def get_files():
        screen.sees("REMOVED .* ▸ Get its files back")
        screen.enter(r"\(\*\) get its files back")
        screen.paste(invitation)
        screen.enter()
        give_sheet(screen, "Write the files of")

    screen = dashboard(attic)
    start(screen, f"REMOVED|{RETURN}")
    screen.close()
    screen = dashboard(attic)
    get_files()
    screen.close()
    screen = dashboard(attic)
    get_files()
    assert "ARRIVED" not in screen.text
    screen.enter("Write the files of .* Write the files of")
    screen.type("y")
    screen.comes_back("1 file .* written")
    screen.sees("Store the recovered files")
    screen.close()
    screen = dashboard(attic)
    screen.sees("Store the recovered files")
    assert list(attic.home.rglob("recovered-*/letter"))
    screen.press("y", "Stored the recovered files")
    assert not list(attic.home.rglob("recovered-*")), "no lock covers these copies"
    assert list(attic.data_dir.glob("former-1/catalog.sqlite"))
    finish_recovery(screen, is_replaced=False)
    return screen


@row("missing", "no node", "unfinished")
def a_fire(site, dashboard):
    desk, vault = cluster(site, "vault")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "OK: .* restore 1 file")
    desk.stop()
    desk.run(f"dfs-core service install -- --listen {desk.address}")
    desk.stop()
    shutil.rmtree(desk.data_dir)

    def restore():
        screen.sees("Only if all full nodes are lost")
        screen.type(vault.address)
        give_sheet(screen, "Type 'yes'")

    screen = dashboard(desk)
    screen.sees("MISSING .* ▸ Join with an invitation")
    screen.enter("Give up the old node")
    screen.enter("Enter does not confirm")
    screen.press("y", "To get an invitation")
    screen.close()
    screen = dashboard(desk)
    screen.sees("UNFINISHED .* ▸ Join with an invitation")
    screen.enter("To get an invitation")
    screen.paste((desk.home / "sheet.txt").read_text(), "This is a recovery sheet")
    screen.enter()
    restore()
    screen.close()
    screen = dashboard(desk)
    screen.sees("UNFINISHED .* ▸ Restore from a vault")
    screen.enter()
    restore()
    screen.type("yes")
    screen.comes_back()
    screen.sees("The cluster is restored")
    assert desk.reads(FILM)
    finish_recovery(screen, restored=True)
    return screen


@row("locked")
def a_power_cut(site, dashboard):
    (desk,) = cluster(site)
    desk.stop()
    encrypt_stopped_nodes([desk.data_dir])
    reboot(desk.data_dir)
    desk.run("sudo systemctl start dfs")
    screen = dashboard(desk)
    screen.sees("Type or paste the recovery sheet")
    screen.press(ESC, "LOCKED .* ▸ Unlock it")
    screen.enter("Type or paste the recovery sheet")
    screen.paste((desk.home / "sheet.txt").read_text())
    screen.enter("Unlocked this machine")
    return screen
