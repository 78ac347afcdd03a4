"""Handle a client's request to copy, move or restore many keys at once.

The handler of `CopyKey` owns all special cases and all errors of single files. This one only selects the requests to
which none applies, and leaves out the others, which the client then sends alone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from dfs_core.catalog.query import VERSION_MAX
from dfs_core.encoding.control_messages import CopyKey, FileStored
from dfs_core.encoding.folder_move_messages import COPIES_PER_REQUEST_MAX, CopyKeys, KeysCopied
from dfs_core.errors import IntegrityError, InvalidInput, NotEnoughCopies, Refused
from dfs_core.model.ids import VersionId, check_key, is_hidden
from dfs_core.model.s3.bucket_settings import bucket_of_entry
from dfs_core.replication.files.batch_copier import BatchCopier, Copy
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.version_operations import copy_request
from dfs_core.server.dispatch import answers
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.request_author import author_of
from dfs_core.transport.exchange import Exchange


class BatchCopiesApi:
    def __init__(self, lookup: Lookup, reader: FileReader, copier: BatchCopier, buckets: BucketSettings) -> None:
        self._lookup, self._copier = lookup, copier
        self._reader, self._buckets = reader, buckets

    @answers(CopyKeys)
    async def _copy_keys(self, exchange: Exchange, request: CopyKeys) -> None:
        if len(request.copies) > COPIES_PER_REQUEST_MAX:
            raise InvalidInput(f"at most {COPIES_PER_REQUEST_MAX} keys can be copied in one request")
        if len({each.id for each in request.copies}) < len(request.copies):
            raise InvalidInput("each copy in a request needs an id of its own")
        wanted = [each for each in request.copies if _is_ordinary(each)]
        transfers = [each for each in wanted if each.source != each.target]
        found = await self._lookup.find_currents_for_change([each.source for each in transfers])
        copies = [
            _copy_of(source, each, exchange)
            for each, source in zip(transfers, found, strict=True)
            if isinstance(source, OpenVersion) and _names(each, source)
        ]
        if restores := [each for each in wanted if _is_restore(each)]:  # the lookup has caught up with the log
            copies += await asyncio.to_thread(self._restoring_copies, restores, exchange)
        stored: dict[bytes, FileStored] = {}
        with suppress(NotEnoughCopies, IntegrityError, Refused):  # nothing was proposed, and some files may pass alone
            stored = await self._copier.copy(copies)
        await exchange.respond(KeysCopied([stored.get(each.id) for each in request.copies]))

    def _restoring_copies(self, restores: Sequence[CopyKey], exchange: Exchange) -> list[Copy]:
        """Return the copies for the `restores` that need no special treatment. Does blocking I/O."""
        versions = self._reader.catalog.versions_to_restore((each.source, each.version) for each in restores)
        copies = []
        for request, version in zip(restores, versions, strict=True):
            # The return of a bucket's settings needs the right `manage`, which is checked only for a `CopyKey`.
            if version is None or self._buckets.returning_with(version.key, version.number):
                continue
            with suppress(IntegrityError):
                source = OpenVersion(version, self._reader.head_of(version), stale=False)
                copies.append(_copy_of(source, request, exchange))
        return copies


def _copy_of(source: OpenVersion, request: CopyKey, exchange: Exchange) -> Copy:
    version_id, author = VersionId(request.id), author_of(exchange, request.access_key)
    write = copy_request(source, request.target, version_id, move=request.move, expects=request.expects, author=author)
    return Copy(source, write)


def _is_ordinary(request: CopyKey) -> bool:
    """Return whether a request is valid, and concerns neither a hidden key, nor a bucket's entry.

    The latter may need the right `manage`, which is checked only for a `CopyKey`.
    """
    try:
        keys = check_key(request.source), check_key(request.target)
        VersionId(request.id)
    except InvalidInput:
        return False
    return not any(is_hidden(key) or bucket_of_entry(key) for key in keys)


def _is_restore(request: CopyKey) -> bool:
    return request.source == request.target and not request.move and 0 <= request.version <= VERSION_MAX


def _names(request: CopyKey, current: OpenVersion) -> bool:
    """Return whether `request` names the `current` version, and spells its key in the same Unicode normal form."""
    return current.version.key == request.source and request.version in (0, current.version.number)
