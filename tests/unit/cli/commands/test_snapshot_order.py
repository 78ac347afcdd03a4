"""Which of a vault's snapshots is the newest, whatever its wall clock shows."""

import os
import shutil
import time
from contextlib import closing
from datetime import datetime

import pytest

from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.model.ids import Address
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, DeletionHoldIndex
from tests.unit.client.conftest import on_disk

from .test_recovery_files import Vault, states

YEAR_S = 365 * 86_400
BEGAN_S = int(time.time()) - 86_400


def take(vault: Vault, number: int, taken_s: float, **lies) -> Address:
    """Store one more file and a snapshot, whose arrival is not recorded yet. Return its root."""
    before = {*vault.folder.glob("chunks/*/*")}
    vault.store({f"{vault.index}": b"x"})
    vault.number = number - 1
    vault.snapshot(0, taken_ms=int(1000 * taken_s), **lies)
    (root,) = (path for path in {*vault.folder.glob("chunks/*/*")} - before if path.read_bytes()[:5] == ROOT_MARKER)
    return Address.parse(root.name)


def arrive(folder, root: Address, wall_s: float) -> None:
    """Let a root arrive on a vault that is then killed. Each run is shorter than the one before."""
    with closing(DeletionHoldIndex(folder / HELD_NAME)) as index:
        index.add_root(root, 100, 100.0 - len(index.arrival_files.read()), wall_s)
        index.arrival_files.finish()


def file_counts(run, vault: Vault) -> list[int]:
    return [state["files"] for state in states(run, vault)]


@pytest.mark.parametrize("loses_index", [False, True])
@pytest.mark.parametrize("years", [(0, -1, -1), (1, 0, 0)])
def test_the_order_of_arrival_survives_kills_and_a_jumping_clock(run, tmp_path, years, loses_index):
    vault = Vault(tmp_path)
    for at, (number, year) in enumerate(zip((7, 5, 6), years, strict=True)):  # a recovery uses numbers again
        arrive(vault.folder, take(vault, number, BEGAN_S + at), BEGAN_S + at + year * YEAR_S)
    if loses_index:
        (vault.folder / HELD_NAME).unlink()
    assert file_counts(run, vault) == [1, 2, 3]


@pytest.mark.parametrize("year", [-1, 1])
def test_number_and_date_reorder_the_snapshots_of_a_new_vault_unless_the_date_is_impossible(run, tmp_path, year):
    vault = Vault(tmp_path)
    first, second = (take(vault, number, BEGAN_S + number) for number in (1, 2))
    forged, last = take(vault, 400, BEGAN_S + YEAR_S / 2), take(vault, 3, BEGAN_S + 3)
    for at, root in enumerate((second, first, forged, last)):
        arrive(vault.folder, root, BEGAN_S + 10 + at + year * YEAR_S)
    assert file_counts(run, vault) == [1, 2, 3, 4]


@pytest.mark.parametrize("days", [2, 365], ids=["some seem to be in the future", "all do"])
@pytest.mark.parametrize("is_vault_ahead", [True, False], ids=["this clock is behind", "the cluster's is ahead"])
def test_the_snapshots_of_a_new_vault_are_reordered_whichever_clock_is_wrong(run, tmp_path, is_vault_ahead, days):
    vault, newest_s = Vault(tmp_path), BEGAN_S + days * 86_400
    roots = [take(vault, 1 + at, newest_s - (2 - at) * 3 * 86_400) for at in range(3)]
    for at, root in enumerate(reversed(roots)):
        arrive(vault.folder, root, (newest_s if is_vault_ahead else BEGAN_S) + at)
    assert file_counts(run, vault) == [1, 2, 3]


@pytest.mark.parametrize("years", [0, 1], ids=["", "this clock is behind"])
def test_a_snapshot_with_a_forged_number_log_index_and_date_does_not_pass_a_later_one(run, tmp_path, years):
    vault, real_s = Vault(tmp_path), BEGAN_S + years * YEAR_S
    arrive(vault.folder, take(vault, 400, real_s + YEAR_S, taken_at=10**6), real_s)
    arrive(vault.folder, take(vault, 2, real_s + 60), real_s + 60)
    assert file_counts(run, vault) == [1, 2]


@pytest.mark.parametrize("is_bucket", [False, True])
def test_scanned_roots_keep_their_order_on_a_machine_whose_clock_is_behind(run, tmp_path, is_bucket):
    vault = Vault(tmp_path)
    for at in range(5):
        real_s = BEGAN_S + YEAR_S + at
        root = take(vault, 9 - at, real_s)
        os.utime(next(vault.folder.glob(f"chunks/*/{root}")), (real_s, real_s))
    if is_bucket:
        (vault.folder / "dfs-owner.json").write_text('{"format": 1, "node": "vault"}')
        vault.arguments = (*vault.arguments[:-1], f"file://{vault.folder}")
    assert file_counts(run, vault) == [1, 2, 3, 4, 5]


def test_the_clocks_of_two_vaults_are_not_compared(run, tmp_path):
    vault, other = Vault(tmp_path), tmp_path / "other"
    roots = [take(vault, 9 - at, BEGAN_S + at) for at in range(4)]
    shutil.copytree(vault.folder, other)
    for at in (0, 1, 3):
        arrive(vault.folder, roots[at], BEGAN_S + at)
    for at in (1, 2):
        arrive(other, roots[at], BEGAN_S + at - YEAR_S)
    vault.arguments += ("--from", str(other))
    assert file_counts(run, vault) == [1, 2, 3, 4]


def test_at_does_not_select_a_later_snapshot_after_the_clock_was_set_back(run, tmp_path):
    vault = Vault(tmp_path)
    arrive(vault.folder, take(vault, 1, BEGAN_S), BEGAN_S)
    arrive(vault.folder, take(vault, 2, BEGAN_S + 120), BEGAN_S + 120 - YEAR_S)
    between = f"{datetime.fromtimestamp(BEGAN_S + 60):%Y-%m-%d %H:%M:%S}"
    assert run("recovery", "files", *vault.arguments, "--at", between, "--to", str(tmp_path / "to")).code == 0
    assert len(on_disk(tmp_path / "to")) == 1
