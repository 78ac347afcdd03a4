"""Run a few seeds of the vault simulation, with and without the rules of restore points.

`make soak WHAT=vault-restores` runs more.
"""

import asyncio

import pytest

from dfs_core.errors import NotFound
from dfs_core.server.maintenance.restore_points import RestorePoints
from dfs_core.store.hold import deletion_hold_index, restore_point_index
from tests.soak.simulation.vault_copies import simulate_vaults

pytestmark = pytest.mark.model

SCRIPT = ("starve_vault", "take_over", "starve_vault", "take_over")
ABLATIONS = {
    "complete only with all chunks": (RestorePoints, "_lacking", lambda *_: asyncio.sleep(0, [])),
    "the newest has no time limit": (deletion_hold_index, "IS_KEPT", "0"),
    "the hold begins when it is superseded": (restore_point_index, "RESTART_HOLD", "SELECT ?, ?"),
}


# In seed 48, a vault with newer files returns after the first restore was lifted, and a second fire follows.
@pytest.mark.parametrize(("seed", "script"), [(1, SCRIPT), (2, ()), (3, ()), (48, ())])
def test_each_copy_of_a_vault_restores_the_files_of_its_receipt(seed, script):
    simulate_vaults(seed, script)


@pytest.mark.parametrize("rule", ABLATIONS)
@pytest.mark.ablation
def test_without_each_rule_a_restore_point_is_incomplete(rule, monkeypatch):
    monkeypatch.setattr(*ABLATIONS[rule])
    with pytest.raises((AssertionError, NotFound), match=r"cannot (be )?restore|no catalog snapshot can be used"):
        simulate_vaults(1, SCRIPT)
