"""Note in the cluster what has become of some versions, for the syncs that cannot tell from their history.

A note is a hidden key, which the cluster deletes after a while. It lists versions, each as a short hash of a name, such
as its key, and its number. A file that was stored again later is therefore not covered.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.paged_history import history_rows
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.connections.read_scope import confirmed_if
from dfs_core.errors import NotAllowed, NotEnoughCopies
from dfs_core.limits import INLINE_BYTES_MAX, METADATA_OPS_IN_FLIGHT
from dfs_core.model.history.version_note import CONFIRMED_DELETION, GIVEN_UP, NOTE_ITEM, NoteKind, short_hash

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry

NOTES_PER_REQUEST = 512


async def _store_notes(client: Client, kind: NoteKind, versions: Iterable[tuple[str, int]]) -> None:
    async def store(note: tuple[str, bytes]) -> None:
        await client.store(*note)

    await run_concurrently(as_async(kind.encode(versions)), store)


async def _find_noted(client: Client, kind: NoteKind, versions: Collection[tuple[str, int]]) -> set[tuple[str, int]]:
    """Return those pairs of a name and a number whose name was noted with that number or a higher one."""
    if not versions:
        return set()
    highest_noted = {short_hash(name): 0 for name, _ in versions}
    async for note in _notes_after(client, kind, min(number for _, number in versions)):
        for name_hash, number in NOTE_ITEM.iter_unpack(note):
            if name_hash in highest_noted:
                highest_noted[name_hash] = max(highest_noted[name_hash], number)
    return {(name, number) for name, number in versions if number <= highest_noted[short_hash(name)]}


async def _notes_after(client: Client, kind: NoteKind, number: int) -> AsyncIterator[bytes]:
    """Yield the notes that are newer than the version `number`. An older note cannot list that version."""
    async for page in pages_after(partial(client.page_keys, kind.prefix, limit=NOTES_PER_REQUEST)):
        notes = [entry for entry in page.entries if entry.version > number and kind.allows_size(entry.size)]
        small_notes = [entry for entry in notes if entry.size <= INLINE_BYTES_MAX]
        left_to_fetch = [entry for entry in notes if entry.size > INLINE_BYTES_MAX]
        contents = await client.retrieve_files(small_notes) if small_notes else []
        for entry, content in zip(small_notes, contents, strict=True):
            if content.known:
                yield content.content
            else:
                left_to_fetch.append(entry)
        for entry in left_to_fetch:
            yield await client.retrieve(entry.key, version=entry.version)


class VersionNotes:
    """Notes that are kept for a week. They only decide whether a sync asks, so they may fail to be stored or read."""

    def __init__(self, kind: NoteKind) -> None:
        self._kind = kind

    async def add(self, client: Client, entries: Iterable[KeyEntry]) -> None:
        # A full cluster must still allow deletions, and an operator that is limited to folders may not write notes.
        with contextlib.suppress(*PER_FILE_ERRORS, NotEnoughCopies, NotAllowed):
            await _store_notes(client, self._kind, ((entry.key, entry.version) for entry in entries))

    async def find(self, client: Client, versions: Mapping[str, int]) -> set[str]:
        """Return the keys that were noted at their version in `versions`, or at a later one."""
        wanted = [(key, number) for key, number in versions.items() if number > 0]
        try:
            return {key for key, _ in await _find_noted(client, self._kind, wanted)}
        except PER_FILE_ERRORS:
            return set()


# A user has confirmed their removal, so the other machines do not ask again. Note them before they are removed.
CONFIRMED_DELETIONS = VersionNotes(CONFIRMED_DELETION)


def _names_of_version(key: str, content_hash: str) -> list[str]:
    """Return the names under which a given-up version is noted. Its content identifies it even after a rename."""
    return [key, f"\0{content_hash}"] if content_hash else [key]


async def note_given_up(client: Client, versions: Mapping[str, Collection[int]]) -> None:
    """Note these version numbers, by key, as given up. If this raises an error, the versions must not be deleted.

    A synced folder may have the last intact copy of such a version, which would otherwise look like an expired one.
    """
    names: set[tuple[str, int]] = set()

    async def look_up(key: str) -> None:
        missing = set(versions[key])
        for follow in (False, True):  # a version may be from before a rename
            if not missing:
                return
            async for row in history_rows(client, key, first=min(missing), hashes=True, follow=follow):
                if row.version in missing and not row.removed:
                    missing.remove(row.version)
                    names.update((name, row.version) for name in _names_of_version(row.key, row.hash))

    with confirmed_if(True):
        await run_concurrently(as_async(versions), look_up, METADATA_OPS_IN_FLIGHT)
    await _store_notes(client, GIVEN_UP, names)


async def find_given_up(client: Client, files: Mapping[str, tuple[int, str]]) -> set[str]:
    """Return the keys among `files` whose version, or a later one with the same key or content, was given up.

    `files` has the version number and the content hash of each key. Raises DfsError unless all notes could be read.
    """
    names_by_key = {
        key: [(name, number) for name in _names_of_version(key, content_hash)]
        for key, (number, content_hash) in files.items()
    }
    with confirmed_if(True):
        noted = await _find_noted(client, GIVEN_UP, [name for names in names_by_key.values() for name in names])
    return {key for key, names in names_by_key.items() if not noted.isdisjoint(names)}
