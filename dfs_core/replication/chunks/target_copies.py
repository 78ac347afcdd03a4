"""How many copies chunks need, where folders have a number of their own (`catalog/folder_copies.py`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.query import CatalogReader
from dfs_core.model.ids import Address
from dfs_core.model.layout import Layout


class WantedCopies:
    """What the catalog of this node says. A vault has none: it takes the setting, unless a message names a number."""

    def __init__(self, layout: Callable[[], Layout]) -> None:
        self._layout = layout
        self._source: tuple[Applier, CatalogReader] | None = None

    def follow(self, applier: Applier, catalog: CatalogReader) -> None:
        """Use this catalog."""
        self._source = applier, catalog

    def _catalog(self) -> CatalogReader | None:
        """None: no folder has a number, so that nothing must be read."""
        return self._source[1] if self._source is not None and self._source[0].chooses_copies else None

    async def of(self, addresses: Sequence[Address]) -> Mapping[Address, int]:
        """The numbers of those of these chunks that may need others than the setting."""
        if (catalog := self._catalog()) is None:
            return {}
        found = await asyncio.to_thread(catalog.copies_of, [address.digest for address in addresses])
        return {Address(address): copies for address, copies in found.items()}

    async def for_keys(self, keys: Sequence[str]) -> int:
        """How many the chunks of new files need that are stored together: the largest number. 0: the setting."""
        if (catalog := self._catalog()) is None:
            return 0
        usual = self._layout().copies
        return max(await asyncio.to_thread(catalog.copies_for, keys), key=lambda copies: copies or usual)
