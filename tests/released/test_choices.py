"""The suggestion to upgrade can be dismissed while a node of 0.13.0 is a member."""

from dfs_core.client import Client, problems_of
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port

from ..process.helpers import eventually
from .program import RELEASES
from .program import program as released


async def test_choices_are_made_beside_an_old_node_and_reach_it_after_its_upgrade(tmp_path):
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(released(RELEASES["0.13.0"]))})
    new = LocalCluster(tmp_path / "local")

    async def upgrade(name: str) -> Client:
        await new.stop(name)
        await new.start(name)
        await new.wait_ready()
        return await Client.connect(new.node(name).control)

    try:
        await old.up(2, base_port=draw_base_port())
        async with await upgrade("n2") as client, await Client.connect(new.node("n1").control) as of_old_node:
            await client.dismiss_suggestion("mixed_releases")
            await client.expect_backup("last-backup/laptop", 1)
            await eventually(client.status, lambda now: "backup_overdue" in [each.kind for each in problems_of(now)])
            await of_old_node.store("last-backup/laptop", b"done")
            await eventually(client.expected_backups, lambda backups: backups[0].stored_ms)
        async with await upgrade("n1") as client:
            await eventually(client.dismissed_suggestions, lambda kinds: kinds == ["mixed_releases"])
    finally:
        await new.down()
