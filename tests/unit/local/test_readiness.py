"""What `local up` counts as progress while it waits for the nodes to connect."""

from dfs_core.local import LocalNode
from dfs_core.local.readiness import Readiness


async def test_the_links_of_other_nodes_are_progress_while_the_first_node_does_not_respond(world, tmp_path):
    silent = LocalNode("n1", "1" * 64, 1, "running", "", str(tmp_path / "control"), "")
    responding = LocalNode("n2", str(world.node.node_id), 1, "running", "", str(world.control), "")
    readiness = Readiness()
    await readiness.why_not_ready([silent, responding])
    before = readiness.progress
    await world.join()
    waiting = await readiness.why_not_ready([silent, responding])
    assert waiting is not None and waiting.node == "n1"
    assert readiness.progress > before
