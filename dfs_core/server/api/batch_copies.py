"""Handle a client's request to copy or move many keys at once.

The handler of `CopyKey` owns all special cases and all errors of single files. This one only selects the requests to
which none applies, and leaves out the others, which the client then sends alone.
"""

from __future__ import annotations

from contextlib import suppress

from dfs_core.encoding.control_messages import CopyKey, FileStored
from dfs_core.encoding.folder_move_messages import COPIES_PER_REQUEST_MAX, CopyKeys, KeysCopied
from dfs_core.errors import IntegrityError, InvalidInput, NotEnoughCopies, Refused
from dfs_core.model.copies.layout import LEVEL_MOVES
from dfs_core.model.ids import VersionId, check_key, is_hidden
from dfs_core.model.s3.bucket_settings import bucket_of_entry
from dfs_core.replication.files.batch_copier import BatchCopier, Copy
from dfs_core.replication.files.reader import OpenVersion
from dfs_core.replication.files.version_operations import copy_request
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.server.dispatch import answers
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.transport.exchange import Exchange


class BatchCopiesApi:
    def __init__(self, lookup: Lookup, copier: BatchCopier, levels: FeatureLevels) -> None:
        self._lookup, self._copier, self._levels = lookup, copier, levels

    @answers(CopyKeys)
    async def _copy_keys(self, exchange: Exchange, request: CopyKeys) -> None:
        if len(request.copies) > COPIES_PER_REQUEST_MAX:
            raise InvalidInput(f"at most {COPIES_PER_REQUEST_MAX} keys can be copied in one request")
        if len({each.id for each in request.copies}) < len(request.copies):
            raise InvalidInput("each copy in a request needs an id of its own")
        wanted = [each for each in request.copies if _is_ordinary(each)]
        found = await self._lookup.find_currents_for_change([each.source for each in wanted])
        copies = [
            Copy(source, copy_request(source, each.target, VersionId(each.id), move=each.move, expects=each.expects))
            for each, source in zip(wanted, found, strict=True)
            if isinstance(source, OpenVersion) and _names(each, source)
        ]
        if any(each.request.moved_from for each in copies):
            await self._levels.raise_if_supported(LEVEL_MOVES)
        stored: dict[bytes, FileStored] = {}
        with suppress(NotEnoughCopies, IntegrityError, Refused):  # nothing was proposed, and some files may pass alone
            stored = await self._copier.copy(copies)
        await exchange.respond(KeysCopied([stored.get(each.id) for each in request.copies]))


def _is_ordinary(request: CopyKey) -> bool:
    """Return whether a request is valid, and concerns neither a hidden key, nor a restore, nor a bucket's entry.

    The last two may need the right `manage`, which is checked only for a `CopyKey`.
    """
    try:
        keys = check_key(request.source), check_key(request.target)
        VersionId(request.id)
    except InvalidInput:
        return False
    return request.source != request.target and not any(is_hidden(key) or bucket_of_entry(key) for key in keys)


def _names(request: CopyKey, current: OpenVersion) -> bool:
    """Return whether `request` names the `current` version, and spells its key in the same Unicode normal form."""
    return current.version.key == request.source and request.version in (0, current.version.number)
