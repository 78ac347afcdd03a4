"""Look up a chunk's target number of copies, which folders can override (`catalog/folder_target_copies.py`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.query import CatalogReader
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import Address
from dfs_core.store.blocking_io import InlineRunner


class TargetCopies:
    """Looks up the target number of copies for chunks and keys in this node's catalog.

    A vault has no catalog, so it uses the cluster's setting unless a message specifies a number.
    """

    def __init__(self, layout: Callable[[], Layout]) -> None:
        self._layout = layout
        self._source: tuple[Applier, CatalogReader] | None = None
        self._inline = InlineRunner()  # for the lookups that each copy or move of a file makes

    def use_catalog(self, applier: Applier, catalog: CatalogReader) -> None:
        """Use `catalog` for all later lookups. Until this is called, every chunk gets the cluster's setting."""
        self._source = applier, catalog

    def _catalog(self) -> CatalogReader | None:
        """Return the catalog, or None if no lookup is needed.

        No lookup is needed if this node has no catalog, or if no folder has its own number of copies.
        """
        return self._source[1] if self._source is not None and self._source[0].chooses_copies else None

    async def for_chunks(self, addresses: Sequence[Address]) -> Mapping[Address, int]:
        """Return the target number of copies by address. Chunks that are omitted use the cluster's setting."""
        if (catalog := self._catalog()) is None:
            return {}
        found = await asyncio.to_thread(catalog.copies_of, [address.digest for address in addresses])
        return {Address(address): copies for address, copies in found.items()}

    async def of_each(self, keys: Sequence[str]) -> list[int]:
        """Return the target number of copies of each key. Unlike `for_keys`, this never returns 0."""
        catalog, default = self._catalog(), self._layout().copies
        found = await self._inline.run(catalog.copies_for, keys) if catalog is not None else [0] * len(keys)
        return [copies or default for copies in found]

    async def with_own_number(self, paths: Sequence[str]) -> set[str]:
        """Return those of `paths` for which a number of copies is set, and not only inherited."""
        catalog = self._catalog()
        return set() if catalog is None else await self._inline.run(catalog.with_own_copies, paths)

    async def for_keys(self, keys: Sequence[str]) -> int:
        """Return the target number of copies for a batch of new files: the highest among `keys`.

        A result of 0 means the cluster's setting.
        """
        if (catalog := self._catalog()) is None:
            return 0
        default = self._layout().copies
        return max(await asyncio.to_thread(catalog.copies_for, keys), key=lambda copies: copies or default)
