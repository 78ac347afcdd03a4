"""The rows in which somebody else has a machine or the sheet, or in which files were purged or lost."""

import json
import time

from tests.emergencies.dashboard.follow_up_steps import (
    answer,
    check_cluster,
    finish_recovery,
    finished,
    get_files_back,
    replace_secret_and_sheet,
)
from tests.emergencies.dashboard.table import cluster, row
from tests.support.emergencies import invitation_in


@row("If a machine is stolen or taken over")
def a_stolen_full_node(site, dashboard):
    desk, attic, cellar = cluster(site, "full", "full", copies=2)
    desk.run("dfs-core access create phone && dfs-core access create restic")
    desk.run("dfs-core shared-address set 192.0.2.100 && dfs-core shared-address unset")  # its authority stays
    attic.crash()
    screen = dashboard(desk)
    screen.sees("attic is down")
    screen.to_do("attic")
    screen.choose("Remove attic", "May somebody else have attic")
    screen.choose("Yes", "Type attic")
    screen.type("attic", "Removed attic")
    screen.close()

    screen = dashboard(cellar)
    check_cluster(screen, "somebody else may have attic", pages=4)
    replace_secret_and_sheet(screen)
    desk.run("dfs-core access create tablet")
    screen.to_do("access key phone")
    screen.choose("Revoke all 2", "locks out the programs and devices that use phone, restic,")
    screen.press("y", "Revoked the access key restic")
    finished(screen, "may know the access key")
    screen.to_do("pose as the shared address")
    screen.choose("Replace the authority", "Every device")
    screen.press("y", "Replaced the authority")
    finished(screen, "pose as the shared address")
    assert json.loads(desk.run("dfs-core access list --json"))["name"] == "tablet"
    return screen


@row("Files were purged by mistake", "Somebody else has seen the recovery sheet")
def purged_files_and_a_copied_sheet(site, dashboard):
    desk, _ = cluster(site, "vault", copies=2)
    desk.store("unwanted")
    site.stored.remove("unwanted")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "OK: 1 vault and this sheet can restore 2 files")
    before = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(1)  # that time has whole seconds
    desk.run("dfs-core rm -r --purge photos unwanted && dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "can restore 0 files")

    screen = dashboard(desk)
    screen.search("purged", "Purged files", "Have the recovery sheet ready")
    get_files_back(screen, "2 files", only="photos")

    screen.search("sheet seen", "New secrets", "Switch to new secrets")
    answer(screen, "Begin", "needs new secrets")
    check_cluster(
        screen,
        "somebody else may have the cluster's secrets",
        pages=4,
        theft=before,
        names="1 file changed .* purged: unwanted",
    )
    replace_secret_and_sheet(screen)
    assert "out of date" in desk.run("dfs-core recovery check sheet.txt", code=2)
    return screen


@row("After a recovery")
def files_that_a_forced_recovery_has_lost(site, dashboard):
    desk, attic, cellar = cluster(site, "full", "full", copies=2)
    desk.stop()
    attic.store("newer")
    attic.stop()
    cellar.crash()
    desk.run("dfs-core recovery force-quorum --destroyed attic --destroyed cellar")
    desk.start()
    attic.run(f"dfs-core recovery rejoin {invitation_in(desk.run('dfs-core invite'))}")
    attic.start()
    attic.await_output("dfs-core status", "knows 1 file")

    screen = dashboard(attic)
    screen.to_do("attic knows 1 file")
    screen.sees("First finish 3 other steps")
    screen.choose("Get the files back", "Have the recovery sheet ready")
    screen.enter("paste the recovery sheet")
    screen.paste((attic.home / "sheet.txt").read_text())
    screen.enter("Write the files of")
    screen.type("y")
    screen.comes_back("1 file .* written")
    screen.sees("Store the recovered files")
    screen.press("y", "Stored the recovered files")
    finished(screen, "knows 1 file")
    finish_recovery(screen, skipped=("and had",))
    return screen
