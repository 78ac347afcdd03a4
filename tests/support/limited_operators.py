"""Operators that are limited to folders, and a recording of all that a client receives."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from dfs_core.server.creation.cluster_join import join
from tests.world import World


async def admit_operator(world: World, directory: Path, folders: Sequence[str], can: str = "store") -> None:
    """Let an operator join that is limited to `folders`. It has the name of its `directory`."""
    invited = await world.client.invite("operator", 600, can=can, folders=folders)
    await asyncio.to_thread(join, invited.line, directory, name=directory.name)


def address_of(world: World) -> str:
    return str(world.node.ready_line["listen"])
