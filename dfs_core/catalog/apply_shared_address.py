"""Record the cluster's shared address. Its authorities are opaque here (`server/api/shared_address.py`)."""

from __future__ import annotations

from dfs_core.catalog.apply_context import ApplyContext, SharedAddressChanged, require_level
from dfs_core.catalog.schema import SHARED_ADDRESS
from dfs_core.encoding.commands import Outcome, SetSharedAddress
from dfs_core.errors import Refused
from dfs_core.model.copies.layout import LEVEL_SHARED_ADDRESS


def set_shared_address(context: ApplyContext, command: SetSharedAddress) -> Outcome:
    """Replace the record, unless that would drop an authority which another command has just added."""
    require_level(context, LEVEL_SHARED_ADDRESS)
    before = context.rows.get(SHARED_ADDRESS, 1)
    if command.expects != (before[-1] if before else 0):
        raise Refused("state", "the shared address was changed in the meantime: check it, and try again")
    context.rows.put(SHARED_ADDRESS, (1, command.address, command.name, command.authorities, context.index))
    context.changes.append(SharedAddressChanged())
    return context.applied()
