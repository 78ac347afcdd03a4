"""A practice cluster gives no warnings about disasters until it is used in earnest."""

from dfs_core import paths
from tests.support.virtual_time import advance, advance_until
from tests.world import World


async def test_the_sheet_is_asked_for_only_once_a_vault_has_joined(tmp_path, monkeypatch):
    monkeypatch.setattr(paths, "DATA_NAME", "n1")
    (tmp_path / "cluster.json").touch()
    (tmp_path / "nodes").mkdir()
    async with World.running(tmp_path / "nodes") as world:

        async def kinds() -> set[str]:
            return {problem.kind for problem in (await world.client.status()).problems}

        await advance(5)
        assert not {"sheet_unconfirmed", "no_vault"} & await kinds()
        assert [each.kind for each in (await world.client.status()).lock_obstacles] == ["practice"]
        await world.join("vault")
        await advance_until(kinds, lambda found: "sheet_unconfirmed" in found)
