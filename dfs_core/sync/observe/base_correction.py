"""Correct the unreliable parts of a file's entry in the sync base before a comparison uses it."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from dfs_core.client.filename_key_mapping import folders_above, is_folder_key, to_nfc
from dfs_core.sync.attribute_merge import usual_mode
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry


@dataclass(slots=True)
class BaseCorrector:
    """Corrects the entries for one comparison."""

    sent: Mapping[str, SyncBaseEntry]  # the uploads whose outcome was never recorded
    without_modes: Collection[int]  # the devices that store no permissions
    without_ctime: Collection[int]  # the devices that store no real ctime
    changed: Collection[str] | None  # the `normalize_key` of each file to read on such a device, or None for all
    reads_all: bool
    recovered_uploads: dict[str, SyncBaseEntry] = field(default_factory=dict)  # those of `sent` that did succeed

    def corrected(self, pair: Pair, row: SyncBaseEntry | None) -> SyncBaseEntry | None:
        """Return `row`, the file's recorded state at the last sync, with its unreliable parts corrected.

        If the response to the file's last upload was lost, and `pair` has the stored hash, the result reflects the
        outcome of that upload. The version number is cleared if the cluster has reused it for other content. The ctime
        may be cleared if the file system does not store a real one. A provisional entry counts only if the local file
        still matches it.
        """
        if row is not None and row.is_provisional:
            is_here = pair.found and row.probably_unchanged(SyncBaseEntry.of(pair.key, 0, pair.found.facts))
            row = row._replace(shared=row.version > 0) if is_here else None
        if pair.key in self.sent:
            before, row = row, self.sent[pair.key].resolve_upload(row, pair.entry)
            if row is not None and row is not before:
                self.recovered_uploads[pair.key] = row
        if row is not None and row.is_version_reused(pair.entry):
            row = row.without_version()
        if row is None or pair.found is None:
            return row
        if row.was_refused:  # the user has created the file since
            return None
        if self.without_modes and pair.found.facts.st_dev in self.without_modes:
            row = row._replace(mode=usual_mode(row.mode))
        if self.reads_all and not is_folder_key(pair.key):
            return row.without_ctime()
        if pair.found.facts.st_dev not in self.without_ctime:
            return row
        # Such file systems also invent inode numbers, so a new one counts only after an event for a directory above.
        inode = SyncBaseEntry.of(pair.key, 0, pair.found.facts).inode
        names = [pair.found.key, *(folders_above(pair.found.key) if inode != row.inode else ())]
        named = self.changed is None or any(normalize_key(name) in self.changed for name in names if self.changed)
        row = row._replace(inode=inode)
        # A file that may be deleted or replaced is always read first.
        is_still = pair.entry is not None and row.matches_both_sides(pair.found, pair.entry)
        return row.without_ctime() if named or not is_still else row


def normalize_key(key: str) -> str:
    """Normalize the case and Unicode form of `key`, for comparing names that a file system may treat as the same."""
    return to_nfc(key).casefold()
