"""The section about a stolen machine, on three full nodes and a vault."""

import json
import time

from tests.support.autolock import also_with_autolock
from tests.support.emergencies import PROCEDURES, follows, invitation_in
from tests.support.waiting import eventually_sync

THEFT = "If a machine is stolen or taken over"
LOCKED_OUT = "If the thief has locked you out of a vault"
PHONE = "--bucket home/one --bucket family"
BACKUP = "--no-delete --bucket restic/laptop/"


def limits_by_name(machine) -> dict[str, list[object]]:
    keys = map(json.loads, machine.run("dfs-core access list --json").splitlines())
    return {key["name"]: [key[field] for field in ("can", "read_only", "bucket", "prefix", "buckets")] for key in keys}


def replace_the_keys_of_a_phone_and_a_backup(desk) -> None:
    """Revoke all keys, and run the printed commands for the two that the owner recognises."""
    before = limits_by_name(desk)
    outputs = {name: desk.follow_block("New secrets", 1, NAME=name) for name in before}
    assert limits_by_name(desk) == {}
    for name in ("phone", "backup"):
        desk.run(outputs[name].partition("replace it with: ")[2].splitlines()[0])
    del before["backdoor"]
    assert limits_by_name(desk) == before


def purge_after_a_snapshot(owner, thief, vault) -> str:
    """Let `thief` purge everything once the vault can restore it. Return a time before that, for --at."""
    owner.run("dfs-core recovery snapshot")
    owner.await_output("dfs-core recovery drill sheet.txt", "OK: 1 vault and this sheet can restore 1 file")
    before = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(1.5)  # --at has whole seconds
    thief.run("dfs-core settings grace_ms 0 && dfs-core rm -r --purge photos")

    def is_collected() -> bool:
        thief.run("dfs-core collect")
        return json.loads(vault.run("dfs-core held --json"))["chunks"] >= 40

    eventually_sync(is_collected)
    owner.run("dfs-core recovery snapshot")
    assert not owner.reads()
    return before


@follows("Files were purged by mistake")
@follows("Somebody else has seen the recovery sheet")
@follows(THEFT, blocks=4)
@follows("New secrets", blocks=2)
@follows("Invitations after a theft")
@also_with_autolock
def test_the_files_that_a_thief_has_purged_are_recovered(site):
    desk, attic, _, vault = site.cluster("vault")
    desk.run(f"dfs-core access create phone {PHONE}")
    desk.run(f"dfs-core access create backup {BACKUP}")
    attic.run("dfs-core access create backdoor --all-buckets --admin")
    before = purge_after_a_snapshot(desk, attic, vault)
    unused = invitation_in(desk.run("dfs-core invite"))
    assert "backdoor" in desk.follow_block(THEFT, 0, STOLEN="attic")
    assert "had a theft since" in site.machine("thief").attempt(f"dfs-core join {unused}")[1]
    attic.await_output("dfs-core status", "rejected")
    assert "look here" in desk.follow("recovery files", SHEET="sheet.txt", VAULT=vault.data_dir)
    assert "purged: photos/film" in desk.follow_block(THEFT, 1, BEFORE=before)
    assert "look here" in desk.follow_block(THEFT, 2, VAULT=vault.address)
    assert "written to back" in desk.follow_block(THEFT, 3, VAULT=vault.address, BEFORE=before)
    assert desk.reads()
    desk.follow("dismiss")
    assert "'dfs-core rotate'" in desk.attempt("dfs-core health")[1]
    (desk.home / "new-sheet.txt").write_text(desk.follow_block("New secrets"))
    replace_the_keys_of_a_phone_and_a_backup(desk)
    assert "thief" not in desk.attempt("dfs-core health")[1]
    desk.store("secret")
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill new-sheet.txt", "OK: 1 vault and this sheet can restore 2 files")
    assert "cannot be decrypted" in desk.run(f"dfs-core recovery files sheet.txt --from {vault.data_dir}")


@follows("If somebody controls all full nodes", blocks=1)
def test_a_cluster_whose_full_nodes_were_taken_over_is_restored(site):
    *full_nodes, vault = site.cluster("vault")
    before = purge_after_a_snapshot(full_nodes[0], full_nodes[1], vault)
    for machine in full_nodes:
        machine.crash()
    new = site.machine("new")
    new.follow_block("If somebody controls all full nodes", VAULT=vault.address, BEFORE=before)
    new.start()
    # A read would itself take the chunks out of the hold.
    eventually_sync(lambda: json.loads(vault.run("dfs-core held --json"))["chunks"] < 40)
    eventually_sync(new.reads)


@follows(LOCKED_OUT, blocks=1)
def test_a_vault_that_a_thief_has_removed_returns_to_the_restored_cluster(site):
    *full_nodes, vault = site.cluster("vault")
    before = purge_after_a_snapshot(full_nodes[0], full_nodes[1], vault)
    full_nodes[1].run("dfs-core rotate && dfs-core remove shed --yes")
    vault.await_output("dfs-core status", "rejected")
    for machine in full_nodes:
        machine.crash()
    new = site.machine("new")
    restore, invite = PROCEDURES[LOCKED_OUT].blocks[0]
    site.executed |= {restore, invite}
    assert "recovery rejoin" in new.run(restore, DIR=vault.data_dir, BEFORE=before)
    new.start()  # only a system node starts by itself
    vault.stop()
    vault.run(f"dfs-core recovery rejoin {invitation_in(new.run(invite))}")
    vault.start()
    eventually_sync(lambda: json.loads(vault.run("dfs-core held --json"))["chunks"] < 40)
    eventually_sync(new.reads)
