"""Ask the node whether a mistyped command names a folder, because most commands need -r for one.

The answer only improves a hint, so a node that is absent or slow neither causes an error nor holds up the message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import click

from dfs_core.cli.key_lookup import file_entry, is_folder
from dfs_core.cli.options import node_options
from dfs_core.cli.run import NodeSelector, connected, run_async
from dfs_core.errors import DfsError

_WAIT_S = 1.0


def is_stored_folder(key: str, node: Sequence[str], *, removed: bool) -> bool:
    """Return whether `key` is a folder and no file, on the node that the options `node` select. False if unknown.

    With `removed`, only a folder with removed files counts.
    """

    async def ask(where: NodeSelector) -> bool:
        async with asyncio.timeout(_WAIT_S), await connected(where) as client:
            if await file_entry(client, key):
                return False
            if removed:
                return bool((await client.page_keys(f"{key}/", limit=1, removed=True, folders=True)).entries)
            return await is_folder(client, key)

    try:
        options = click.command()(node_options(lambda: None)).make_context("", list(node))
        return bool(key) and run_async(ask(options.params["where"]))
    except (DfsError, OSError, click.UsageError):  # a TimeoutError is an OSError
        return False
