"""Raise the cluster's feature level to BASE_LEVEL, which every node that can connect supports.

No other command may be proposed before that, since a lower level would ignore some fields, such as the limits of an
access key. The level must rise in the log, and never when a catalog is opened: nodes stop at different entries, and
must apply each entry at the same level.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.commands import RaiseLevel
from dfs_core.model.copies.layout import BASE_LEVEL


class BaseLevel:
    """The gate that each proposal of this node passes."""

    def __init__(
        self, catalog: CatalogReader, propose: Callable[[RaiseLevel], Awaitable[object]], token: Callable[[int], bytes]
    ) -> None:
        self._catalog, self._propose, self._token = catalog, propose, token
        self._is_reached = catalog.level() >= BASE_LEVEL

    async def reach(self) -> None:
        """Return once this node's catalog is at BASE_LEVEL. Raises the errors of `Consensus.propose`."""
        while not self._is_reached:
            level, layout = await asyncio.to_thread(lambda: (self._catalog.level(), self._catalog.layout()))
            self._is_reached = level >= BASE_LEVEL
            if not self._is_reached:  # after a refusal, this node has applied the change that caused it
                await self._propose(RaiseLevel(self._token(16), BASE_LEVEL, layout.revision))
