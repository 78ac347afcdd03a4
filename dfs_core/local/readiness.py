"""Find out whether the running nodes of a local cluster have connected to each other, and how far they have come.

A node that has been ready once is not asked again. On a busy machine, some of dozens of nodes are always late with a
ping, and asking all of them again and again would slow them down further. So each poll ends at the first
node that is not ready. But that node may be the last to connect, or too busy to respond, as the leader often is. If it
shows no progress, the poll therefore asks one of the others, in turn.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count

from dfs_core.client import Client, DfsError
from dfs_core.errors import NoCommonProtocol, NodeFailed
from dfs_core.local.nodes import LocalNode
from dfs_core.problems.name_lists import some_names


class Readiness:
    """The state of one wait for a local cluster."""

    def __init__(self) -> None:
        self._ready: set[str] = set()
        self._links: set[tuple[str, str]] = set()
        self._voters = 0
        self._turns = count()

    @property
    def progress(self) -> int:
        """A number that rises with each step. A link that breaks and returns counts once, so that every wait ends."""
        return len(self._ready) + len(self._links) + self._voters

    async def why_not_ready(self, nodes: Sequence[LocalNode]) -> NodeFailed | None:
        """Return an error that explains why the first unready node is not ready, or None if all running nodes are."""
        running = [node for node in nodes if node.state == "running"]
        names = {node.node_id: node.name for node in running}
        unready = [node for node in running if node.name not in self._ready]
        before = self.progress
        for position, node in enumerate(unready):
            if reason := await self._ask(node, names):
                others = unready[position + 1 :]
                if others and self.progress == before:
                    await self._ask(others[next(self._turns) % len(others)], names)
                return NodeFailed(node.name, reason)
            self._ready.add(node.name)
        return None

    async def _ask(self, node: LocalNode, names: Mapping[str, str]) -> str:
        """Return why `node` is not ready, or "". `names` has the names of the running nodes, by id."""
        try:
            async with await Client.connect(node.control) as client:
                status = await client.status()
        except NoCommonProtocol as error:  # waiting does not help
            raise NodeFailed(node.name, str(error)) from error
        except DfsError as error:
            return str(error)
        self._links.update((node.name, peer.node) for peer in status.peers if peer.liveness in ("self", "up"))
        self._voters = max(self._voters, len(status.voters))
        missing = [name for other, name in names.items() if (node.name, other) not in self._links]
        if missing:
            return f"no connection to {some_names(missing)}"
        if not status.leader:
            return "no leader is known"
        expected = _expected_voters(len(names))
        if len(status.voters) < expected:  # before that, losing one node could stop the cluster
            return f"{len(status.voters)} of {expected} nodes have become voters so far"
        return ""


def _expected_voters(running: int) -> int:
    """Return how many of `running` full nodes become voters: all of them up to two, otherwise three or five."""
    return running if running <= 2 else min(5, running - 1 + running % 2)
