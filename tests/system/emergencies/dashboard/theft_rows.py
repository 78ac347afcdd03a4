"""The rows in which somebody else has a machine or the sheet, or in which files were purged or lost."""

import json
import time

from tests.support.emergencies import invitation_in
from tests.system.emergencies.dashboard.follow_up_steps import (
    answer,
    finish_recovery,
    finished,
    get_files_back,
    replace_secret_and_sheet,
    review,
)
from tests.system.emergencies.dashboard.screen import PAGE
from tests.system.emergencies.dashboard.table import cluster, row


@row("If a machine is stolen or taken over")
def a_stolen_full_node(site, dashboard):
    desk, attic, cellar = cluster(site, "full", "full", copies=2)
    desk.run("dfs-core access create phone --bucket home/one --bucket family")
    desk.run("dfs-core access create restic --no-delete --bucket restic")
    desk.run("dfs-core shared-address set 192.0.2.100 && dfs-core shared-address unset")  # its authority stays
    attic.crash()
    screen = dashboard(desk)
    screen.sees("attic is down")
    screen.to_do("attic")
    screen.choose("Report attic as stolen", "Type attic")
    screen.type("attic", "Removed attic")
    screen.close()

    screen = dashboard(cellar)
    desk.run("dfs-core invite --role vault")
    listed = "Nodes .* cellar: full .* 1 open from desk, role vault .* phone: .* Alerts go to none"
    review(screen, "Theft, step 1 of 5", "somebody else may have attic", shows=listed)
    replace_secret_and_sheet(screen)
    desk.run("dfs-core access create tablet --bucket family")
    screen.step("Theft, step 4 of 5", "Revoke the older")
    screen.choose("Revoke all 2", "locks out the programs and devices that use phone, restic,")
    screen.sees("phone .permissions: objects only; folders: home/one/, family. .*restic .permissions: read, add;")
    screen.press("y", "Revoked the access key restic")
    screen.leave_page()
    finished(screen, "may know the access key")
    screen.step("Theft, step 5 of 5", "Secure the shared address")
    screen.choose("Replace the authority", "Every device")
    screen.press("y", "Replaced the authority")
    finished(screen, "pose as the shared address")
    assert json.loads(desk.run("dfs-core access list --json"))["name"] == "tablet"
    return screen


@row("Files were purged by mistake", "Somebody else has seen the recovery sheet")
def purged_files_and_a_copied_sheet(site, dashboard):
    desk, _ = cluster(site, "vault", copies=2)
    desk.store("letter")
    desk.run("echo old > draft && dfs-core put draft --key notes/edited && dfs-core put draft --key reused")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "OK: 1 vault and this sheet can restore 4 files")
    before = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(1)  # that time has whole seconds
    desk.run("dfs-core rm -r --purge photos letter reused")
    desk.store("notes/edited")  # the table's test checks that these two keep their new content
    desk.store("reused")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "can restore 2 files")

    screen = dashboard(desk)
    screen.search("purged", "Purged files", "Have the recovery sheet ready")
    screen.enter("paste the recovery sheet")
    screen.paste((desk.home / "sheet.txt").read_text())
    screen.enter(r"▸ [\d :-]+ 4 files.{0,30}look here")
    screen.enter()
    get_files_back(screen, only="photos")

    screen.search("sheet seen", "New secrets", "Switch to new secrets")
    answer(screen, "Begin", f"Theft, step 1 of 5 .* not checked .* {PAGE}")
    screen.press("f", "When did it happen")
    screen.type("some day", "nvalid time")
    screen.type(before, "3 files changed .* purged: letter")
    answer(screen, "Recover them", "")
    get_files_back(screen, shows="1 lost file.* name is taken: 1 file .* dfs-core restore -r .*notes")
    review(screen, "Theft, step 1 of 5", "somebody else may have the cluster's secrets")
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
    screen.to_do("Recovery, step 1 of 7: files are missing", "1 file missing: newer")
    screen.choose("Check the files", "Get the files back")
    screen.choose("Get the files back", "Have the recovery sheet ready")
    screen.enter("paste the recovery sheet")
    screen.paste((attic.home / "sheet.txt").read_text())
    screen.enter("Write the files of")
    screen.type("y")
    screen.comes_back("1 file .* written")
    screen.sees("Store the recovered files")
    screen.press("y", "Stored the recovered files")
    finished(screen, "knows 1 file")
    finish_recovery(screen, is_replaced=False)
    return screen
