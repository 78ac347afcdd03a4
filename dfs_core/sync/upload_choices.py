"""Apply a caller's choices to the files of an upload: skip a file, rename it, or protect its stored version.

The dashboard uploads with the walk and the comparison of `store_roots`. Its choices are a filter after them.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Protocol

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.tree import Problem
from dfs_core.errors import VersionChanged
from dfs_core.sync.batch_listing_and_hashing import has_stored_content
from dfs_core.sync.change_detection import ContentMatch

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.client.local_files.found_files import Found
    from dfs_core.encoding.control_messages import KeyEntry
    from dfs_core.sync.folder_uploader import UploadCandidate
    from dfs_core.sync.store import ChangeScanner
    from dfs_core.sync.unit_uploads import UnitUploads


class UploadChoices(Protocol):
    """The decisions of the caller of `store_chosen`. They are also requested for folder entries."""

    @property
    def is_conditional(self) -> bool:
        """Whether a file fails with VersionChanged if its key changes after the comparison."""
        ...

    def turn(self, size_bytes: int, /) -> AbstractAsyncContextManager[None]:
        """Return the context in which a file or a batch is uploaded."""
        ...

    async def key_for(self, found: Found, current: KeyEntry | None) -> str:
        """Return the key to store `found` under, or "" to skip it. `current` is the version of its usual key."""
        ...

    def is_taken(self, key: str, current: KeyEntry | None) -> bool:
        """Return whether the other key that `key_for` has returned is in use. `key_for` must then return another."""
        ...

    def may_write(self, found: Found, current: KeyEntry | None) -> bool:
        """Return whether `found` may replace `current`. If not, it fails with VersionChanged unless they are equal."""
        ...

    def renews(self, key: str) -> bool:
        """Return whether `key` gets a new version even if its file is unchanged."""
        ...


async def chosen(
    client: Client,
    candidates: AsyncIterator[UploadCandidate],
    choices: UploadChoices,
    scanner: ChangeScanner,
    units: UnitUploads,
) -> AsyncIterator[UploadCandidate]:
    """Yield the `candidates` as `choices` want them, and report those that may not be written to `units`."""
    async for candidate in candidates:
        wanted = await _placed(candidate, choices, scanner)
        if wanted != [candidate]:
            units.spare(candidate.found)
        for one in wanted:
            try:
                yield await _writable(client, one, choices)
            except PER_FILE_ERRORS as error:
                units.failed(Problem(one.found.path, error, one.found.key))


async def _placed(candidate: UploadCandidate, choices: UploadChoices, scanner: ChangeScanner) -> list[UploadCandidate]:
    """Return `candidate` under the key that is chosen for it, or nothing if it is skipped."""
    while key := await choices.key_for(candidate.found, candidate.entry):
        if key == candidate.found.key:
            return [candidate]
        renamed = [one async for one in scanner.scan_files([candidate.found._replace(key=key)])]
        if not any(choices.is_taken(key, one.entry) for one in renamed):
            return renamed
    return []


async def _writable(client: Client, candidate: UploadCandidate, choices: UploadChoices) -> UploadCandidate:
    """Return `candidate` ready for the upload. Raises VersionChanged if it differs and may not be written."""
    found, entry, same = candidate[:3]
    is_renewed = choices.renews(found.key)
    if same is ContentMatch.SURE and not is_renewed:
        return candidate
    if choices.may_write(found, entry):
        return candidate._replace(content_match=ContentMatch.NO) if is_renewed else candidate
    if same is ContentMatch.SURE:
        return candidate
    if entry is not None and same is ContentMatch.LIKELY and await has_stored_content(client, found, entry):
        return candidate._replace(content_match=ContentMatch.SURE)
    raise VersionChanged(f"{found.key!r} has changed in the cluster")
