"""The right way to rehearse a restore, and the way back from the wrong one."""

from tests.support.emergencies import FILM, advised, await_connected, follows, invitation_in
from tests.support.manual import blocks_under
from tests.support.waiting import eventually_sync

((DRILL,),) = blocks_under("vaults.md", "Rehearsing a restore")


@follows("If a restore has taken the vault")
def test_a_cluster_that_was_offline_during_a_rehearsal_gets_both_vaults_back(site):
    desk, *vaults = map(site.machine, ("desk", "shed", "barn"))
    desk.run("dfs-core init --name desk --capacity 1G > /dev/null")
    desk.start()
    site.export_sheet(desk)
    for vault in vaults:
        vault.join(desk.run("dfs-core invite --role vault 2> /dev/null"))
    await_connected(desk, *vaults)
    desk.store(FILM)
    desk.run("dfs-core recovery snapshot")
    spare = site.machine("spare")
    eventually_sync(lambda: "restore 1 file" in spare.attempt(f"{DRILL} < sheet.txt", VAULT=vaults[0].address)[1])

    desk.stop()
    assert "takes the vault" in spare.run(f"dfs-core recovery restore --from {vaults[0].address} --capacity 1G")
    spare.start()
    await_connected(spare, *vaults)
    desk.start()
    desk.await_output("dfs-core health", "if that restore was a rehearsal")

    spare.stop()
    for vault in vaults:
        vault.stop()
        output = vault.run(f"dfs-core recovery rejoin {invitation_in(desk.follow('invite'))}")
        vault.start()
        await_connected(desk, vault)
        removal = advised(output, "remove")
        eventually_sync(lambda removal=removal: desk.attempt(removal)[0] == 0)
    desk.store("letter")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt", "OK: 2 vaults and this sheet can restore 2 files")
    assert "another restore" not in desk.attempt("dfs-core health")[1]
