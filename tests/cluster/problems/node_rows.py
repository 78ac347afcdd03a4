"""The rows for the problems that one node reports about itself."""

from tests.cluster.problems.table import Caused, row


@row("worker_paused")
async def paused_worker(world, monkeypatch):
    other = await world.join("full")
    await world.run("workers", "pause", "audit", node=other)
    yield Caused(about=other)
