"""Decide which recovery sheets open a running node. Each sheet also contains the secrets of all earlier ones.

With autolock, the slots follow the newest confirmed sheet. Under the cluster lock they follow only the sheet that the
owner has proved to have, because a confirmation may be no more than a typed "yes".
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from dfs_core.autolock.slots import KeySlots, SheetSlot
from dfs_core.replication.log.node_context import FullContext

SecretOf = Callable[[int, bytes], bytes | None]  # `Keyring.get`
SheetSlots = tuple[SheetSlot, ...]


async def wanted_sheet_slots(
    context: FullContext, slots: KeySlots, disk_key: bytes, secret_of: SecretOf
) -> SheetSlots | None:
    """Return the sheet slots that the node should have, or None if that is not known yet."""
    if not slots.is_cluster_lock:
        return await _for_confirmed_sheet(context, slots.sheets, disk_key, secret_of)
    wanted = await _for_proved_sheet(context, slots.sheets, disk_key, secret_of)
    if wanted is None or wanted == slots.sheets:
        return wanted
    if not await context.consensus.catch_up():  # a catalog that is behind would bring back a sheet that was replaced
        return None
    return await _for_proved_sheet(context, slots.sheets, disk_key, secret_of)


async def _for_confirmed_sheet(
    context: FullContext, sheets: SheetSlots, disk_key: bytes, secret_of: SecretOf
) -> SheetSlots | None:
    epochs = await asyncio.to_thread(context.catalog.secret_epochs)
    confirmed = next((each for each in reversed(epochs) if each.confirmed), None)
    if confirmed is None or any(slot.epoch > epochs[-1].number for slot in sheets):
        return sheets  # in the second case the catalog is behind, and would bring back a sheet that was replaced
    secret = secret_of(confirmed.number, confirmed.hash)
    if secret is None:  # it is being fetched
        return None
    sheets = tuple(slot for slot in sheets if slot.epoch >= confirmed.number)
    if not any(slot.open({confirmed.number: secret}) for slot in sheets):
        sheets += (SheetSlot.new(disk_key, confirmed.number, secret),)
    return sheets


async def _for_proved_sheet(
    context: FullContext, sheets: SheetSlots, disk_key: bytes, secret_of: SecretOf
) -> SheetSlots | None:
    lock = await asyncio.to_thread(context.catalog.cluster_lock)
    if lock.state != "locked":
        return sheets
    secret = secret_of(lock.epoch, lock.hash)
    if secret is None:  # it is being fetched
        return None
    kept = next((slot for slot in sheets if slot.open({lock.epoch: secret})), None)
    return (kept or SheetSlot.new(disk_key, lock.epoch, secret),)
