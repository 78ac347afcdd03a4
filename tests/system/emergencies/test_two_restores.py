"""The section about a cluster that was restored twice."""

from tests.support.emergencies import FILM, advised, follows, invitation_in
from tests.support.waiting import eventually_sync

TWICE = "If the cluster was restored twice"


@follows(TWICE, blocks=1)
def test_a_vault_moves_to_the_restore_that_the_owner_chooses(site):
    desk, vault = site.machine("desk"), site.machine("shed")
    desk.run("dfs-core init --name desk --capacity 1G > /dev/null")
    desk.start()
    site.export_sheet(desk)
    vault.join(desk.run("dfs-core invite --role vault 2> /dev/null"))
    desk.store(FILM)
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "can restore 1 file")
    desk.crash()
    trial, wanted = site.machine("trial"), site.machine("wanted")
    for machine in (trial, wanted):
        machine.run(f"dfs-core recovery restore --from {vault.address} --capacity 1G")
    trial.start()
    eventually_sync(lambda: len(trial.reached()) == 2)
    wanted.start()
    assert "belongs to another restore" in wanted.attempt("dfs-core store sheet.txt")[1]
    trial.stop()
    output = vault.follow_block(TWICE, INVITATION=invitation_in(wanted.follow("invite")))
    wanted.store("letter")
    eventually_sync(wanted.reads)
    eventually_sync(lambda: wanted.attempt(advised(output, "remove"))[0] == 0)
    eventually_sync(lambda: "another restore" not in wanted.attempt("dfs-core health")[1])
