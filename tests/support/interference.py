"""Disturb one changing request of a command, by a lost connection or by another writer, and record who changed what."""

import asyncio
from contextlib import suppress
from typing import NamedTuple

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.encoding.control_messages import SettleStore
from dfs_core.encoding.folder_move_messages import AnnounceFolderMove
from dfs_core.errors import NotFound

THEIRS = b"the work of the other writer"  # no other content has this length


class Fault(NamedTuple):
    """What happens to the changing request with the index `request`.

    `loses` is "request", "reply" or "", and the node stays out of reach if `is_final`. The other writer `does` "store",
    "remove" or "rename" to the file `name`: right after the loss, or with `is_late` right before the repetition.
    """

    request: int = -1
    loses: str = ""
    is_final: bool = False
    does: str = ""
    name: str = ""
    is_late: bool = False


async def catalog_rows(world):
    """Return the versions and tombstones of this test's files by number."""
    catalog = world.node.full.context.catalog
    latest = catalog.names_with_history(world.key(), "", 1000)
    keys = [key for key in (*latest, *catalog.earlier_keys(latest, 1000)) if not is_folder_key(key)]
    return {row.number: row for key in keys for row in catalog.history(key, 1000, 0)}


def changes_keys(request):
    if isinstance(request, SettleStore | AnnounceFolderMove) or not getattr(request, "kinds", True):
        return False
    return request.right != "read"


class Interference:
    """The value for `World.around` that carries out a `Fault`. The other writer is `World.client`.

    `requests` has the command's changing requests, and `foreign` the rows that the other writer has added.
    """

    def __init__(self, world, fault):
        self._world, self._fault = world, fault
        self._own_link = world.link  # the caller has just used `world.client`
        self._turn = asyncio.Lock()  # one change at a time, so that each row has a known author
        self._is_gone = self._is_due = False
        self.requests = []
        self.foreign = {}

    async def __call__(self, exchange, handler):
        if exchange.link is self._own_link:
            await handler(exchange)
        elif self._is_gone:
            exchange.link.drop("dropped by the test")
        elif changes_keys(exchange.request):
            # The loss of its link cancels a handler, but must not cancel the other writer.
            await asyncio.shield(self._change(exchange, handler))
        else:
            async with self._turn:
                pass
            await handler(exchange)

    async def _change(self, exchange, handler):
        fault = self._fault
        async with self._turn:
            if exchange.link.ended:
                return
            is_hit = len(self.requests) == fault.request
            self.requests.append(exchange.request)
            if self._is_due or (is_hit and not fault.loses):
                await self._write()
            if not (is_hit and fault.loses):
                await handler(exchange)
                return
            if fault.loses == "reply":
                exchange.respond = lambda _: asyncio.sleep(0)
                await handler(exchange)
            self._is_due = fault.is_late
            if not fault.is_late:
                await self._write()
            self._is_gone = fault.is_final
            exchange.link.drop("dropped by the test")

    async def _write(self):
        world, does = self._world, self._fault.does
        key = world.key(self._fault.name)
        self._is_due = False
        before = await catalog_rows(world)
        if does == "store":
            await world.client.store(key, THEIRS)
        elif does == "remove":
            await world.client.remove(key)
        elif does == "rename":
            with suppress(NotFound):
                await world.client.move(key, world.key("elsewhere"))
        self.foreign = {number: row for number, row in (await catalog_rows(world)).items() if number not in before}
