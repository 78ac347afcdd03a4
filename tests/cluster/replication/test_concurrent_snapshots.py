"""A snapshot of a large catalog takes minutes, so another full node may register one meanwhile."""

from dfs_core.encoding.commands import KeepSnapshot


async def test_a_requested_snapshot_succeeds_although_another_node_takes_its_number(own_world, monkeypatch):
    world = own_world
    other = await world.client_of(await world.join("full"))
    await world.put("a")
    writer = world.node.full.writer
    commit = writer.commit_references

    async def commit_after_the_other(command, recount):
        if isinstance(command, KeepSnapshot) and command.number == 1:
            await other.take_snapshot()
        return await commit(command, recount)

    monkeypatch.setattr(writer, "commit_references", commit_after_the_other)
    listed = await world.client.take_snapshot()
    assert [snapshot.number for snapshot in listed.snapshots] == [1, 2]
