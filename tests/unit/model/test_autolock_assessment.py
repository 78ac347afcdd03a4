"""Which machines give away the files, what a power cut requires, and which swap could keep a key."""

import pytest

from dfs_core.local.swap import unencrypted_swap
from dfs_core.model.autolock_assessment import AssessedNode, Exposure, PowerCut, exposure, power_cut
from dfs_core.model.autolock_report import AutolockSetup


def on(name, keepers="", *, unrehearsed="", **ways):
    return AssessedNode(name, True, AutolockSetup(True, keepers=[*keepers], unrehearsed=[*unrehearsed], **ways))


def off(name):
    return AssessedNode(name, True, AutolockSetup())


def offline(name):
    return AssessedNode(name, True, None)


VAULT, OFFLINE_VAULT = AssessedNode("v", False, AutolockSetup()), AssessedNode("v", False, None)


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([on("a", "b", passphrase=True), on("b", "a"), VAULT], Exposure([], [], {}, [])),
        ([on("a", "b"), off("b")], Exposure(["b"], [], {}, [])),
        ([on("a", "bv", key_file=True), on("b", "av"), VAULT], Exposure([], ["a"], {"v": ["a", "b"]}, [])),
        ([on("a", "v"), on("b", unrehearsed="v"), on("c"), OFFLINE_VAULT], Exposure([], [], {"v": ["a", "b"]}, [])),
        ([on("a", "b"), offline("b")], Exposure([], [], {}, ["b"])),
    ],
)
def test_the_machines_that_give_away_the_files(nodes, expected):
    assert exposure(nodes) == expected


def test_a_replaced_sheet_unlocks_the_nodes_that_still_have_its_slot():
    assert exposure([on("a", sheet_epoch=1), on("b", sheet_epoch=2)], 2).with_replaced_sheet == ["a"]


def known(needs, passphrase_on="", sheet_on=""):
    return PowerCut(needs, needs, [*passphrase_on], [*sheet_on], [])


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([off("a"), off("b")], known("itself")),
        ([on("a", "v"), on("b", "a"), on("c", "b"), VAULT], known("itself")),
        ([on("a", "b"), off("b")], known("itself")),
        ([on("a", key_file=True), on("b", "a")], known("itself")),
        ([on("a", "b", passphrase=True), on("b", "a", passphrase=True), on("c", "a")], known("passphrase", "ab")),
        ([on("a", passphrase=True), on("b", "a", passphrase=True)], known("passphrase", "a")),
        ([on("a", unrehearsed="v", passphrase=True), VAULT], known("passphrase", "a")),
        ([on("a", passphrase=True), on("b", "c"), on("c", "b", passphrase=True)], known("passphrases", "ca")),
        ([on("a", "b"), on("b", "a")], known("sheet", sheet_on="a")),
        ([on("a", "b", passphrase=True), on("b")], known("sheet", sheet_on="b")),
        ([on("a", passphrase=True), on("b"), on("c", "v"), VAULT], known("sheet", "a", "b")),
        ([on("a", "b", passphrase=True), offline("b")], PowerCut("unknown", "passphrase", ["a"], [], ["b"])),
        ([on("a", "v"), OFFLINE_VAULT], PowerCut("unknown", "sheet", [], ["a"], ["v"])),
        ([off("a"), OFFLINE_VAULT], known("itself")),
    ],
)
def test_what_a_power_cut_requires(nodes, expected):
    assert power_cut(nodes) == expected


def test_swap_counts_as_encrypted_only_on_dm_crypt_or_in_memory(tmp_path):
    devices = {"dm-90": ("CRYPT-LUKS2-1", "sdy1"), "dm-91": ("LVM-1", "dm-90"), "dm-92": ("LVM-2", "dm-90 sdz1")}
    for name, (uuid, below) in devices.items():
        device = tmp_path / "sys/class/block" / name
        for each in ("dm", *(f"slaves/{lower}" for lower in below.split())):
            (device / each).mkdir(parents=True)
        (device / "dm/uuid").write_text(uuid)
    assert unencrypted_swap(tmp_path) == []
    lines = [f"/dev/{name} partition 1 0 -2\n" for name in (*devices, "zram9", "sdz2")]
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/swaps").write_text("".join(["Filename Type Size\n", *lines, "/dev/swap\\040file file 1 0 -3\n"]))
    assert unencrypted_swap(tmp_path) == ["/dev/dm-92", "/dev/sdz2", "/dev/swap file"]
