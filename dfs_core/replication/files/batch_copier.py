"""Copy or move many files with one admission and one proposal.

Each file gets the same commit as from `FileCopier.copy`, so nodes of every release apply it. Only the plain case is
handled here: a file that needs more than one log command, more copies or another attempt is left to `FileCopier`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from dfs_core.encoding.commands import Commit
from dfs_core.encoding.control_messages import FileStored
from dfs_core.model.content.manifest import encode_page
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.version_operations import with_source
from dfs_core.replication.files.writer import FileWriter, WriteRequest


class Copy(NamedTuple):
    """A current version, and the result of `copy_request` for it."""

    source: OpenVersion
    request: WriteRequest


class BatchCopier:
    def __init__(self, reader: FileReader, writer: FileWriter) -> None:
        self._reader, self._writer = reader, writer

    async def copy(self, copies: Sequence[Copy]) -> dict[bytes, FileStored]:
        """Commit the plain ones among `copies`, and return their results by version id. The others change nothing.

        Raises the errors of `FileWriter.admit` and `Consensus.propose_all`.
        """
        writer = self._writer
        copies = await self._plain(copies)
        if not copies:
            return {}
        # The catalog checks that each source still exists. Its chunks were then in use all the time since this index.
        as_of = writer.chunks.fence.newest
        async with writer.admit([each.request for each in copies]) as admitted:
            copies = [Copy(each.source, request) for each, request in zip(copies, admitted, strict=True)]
            commits = await asyncio.to_thread(self._commits, copies, writer.epoch, as_of)
            outcomes = await writer.consensus.propose_all([commit for _, commit in commits])
        return {
            commit.id: _result(source, commit.key, outcome.version)
            for (source, commit), outcome in zip(commits, outcomes, strict=True)
            if not outcome.reason
        }

    async def _plain(self, copies: Sequence[Copy]) -> list[Copy]:
        """Return the copies that have one manifest page at most, and change nothing about the number of copies."""
        targets = self._writer.chunks.target_copies
        sources = [each.source.version.key for each in copies]
        before = await targets.of_each(sources)
        after = await targets.of_each([each.request.key for each in copies])
        with_own_number = await targets.with_own_number(sources)
        return [
            each
            for each, old, new in zip(copies, before, after, strict=True)
            if each.source.head.pages <= 1
            and (new <= old or not each.source.version.chunks)
            and each.request.moved_from not in with_own_number
        ]

    def _commits(self, copies: Sequence[Copy], epoch: int, as_of: int) -> list[tuple[OpenVersion, Commit]]:
        """Encrypt each manifest for its new key, and return the commits with their sources. Does blocking I/O."""
        reader, writer = self._reader, self._writer
        commits = []
        for source, request in copies:
            stored = reader.catalog.pages(source.version.version_id) if source.head.pages else []
            is_deleted = len(stored) != source.head.pages
            if is_deleted:
                continue
            pages = []
            for page in stored:
                plain = encode_page(reader.open_page(source, page))
                sealed = writer.seal_part(plain, request.key, request.version_id, page.number, epoch)
                pages.append(page.reencrypted(page.number, sealed))
            head = replace(source.head, attributes=request.attributes())
            commit = writer.make_commit(request, epoch, head, pages, head.pages, as_of)
            commits.append((source, with_source(request, commit)))
        return commits


def _result(source: OpenVersion, key: str, number: int) -> FileStored:
    head = source.head
    return FileStored(
        key=key,
        version=number,
        size=head.size,
        hash=head.content_hash.hex(),
        chunks=source.version.chunks,
        new_chunks=0,
        sent_bytes=0,
        copies=0,
    )
