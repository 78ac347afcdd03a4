"""Build the entry of the sync base for a file that was just uploaded, downloaded or compared."""

from __future__ import annotations

import stat
import time
from pathlib import Path

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found, has_mtime, mtime_of
from dfs_core.client.local_files.symlink_following import stat_followed
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.model.history.file_version import stored_mode
from dfs_core.sync.change_detection import UNKNOWN_NS, ContentMatch, compare
from dfs_core.sync.comparison_policy import ReadPolicy
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

_TICK_S = 2  # the coarsest resolution of file times


def uploaded_version(found: Found, outcome: FileStored, mode: int | None = None) -> KeyEntry:
    """Return the version that the upload of `found` has created. `mode` is the mode that was sent, if not its own."""
    mode = stored_mode(found.facts.st_mode) if mode is None else mode
    return KeyEntry(found.key, outcome.version, outcome.size, mtime_of(found.facts), mode, 0, 0, hash=outcome.hash)


def read_entry(found: Found, stored: KeyEntry, began_ns: int) -> SyncBaseEntry:
    """Return the entry for a file that was read after `began_ns` and had the content of the version `stored`."""
    now = SyncBaseEntry.of(stored.key, stored.version, found.facts)
    if stored.size != now.size:  # it grew after the `stat`; the entry needs the version's size to count as that version
        now = now._replace(size=stored.size, ctime_ns=UNKNOWN_NS)
    return now.known_at(began_ns).with_stored(stored)


def downloaded_entry(entry: KeyEntry, path: Path) -> SyncBaseEntry:
    """Return the entry for a downloaded file, allowing for edits since the download. Does blocking I/O."""
    file_stat = disk.lstat(path)
    if stat.S_ISLNK(file_stat.st_mode) and not stat.S_ISLNK(entry.mode):
        file_stat = stat_followed(path)  # the symlink points to the stored content
    now = SyncBaseEntry.of(entry.key, entry.version, file_stat).with_stored(entry)
    if is_folder_key(entry.key):
        return now
    local_file = Found(str(path), entry.key, file_stat)
    if compare(local_file, entry, reads=ReadPolicy.ALL) is ContentMatch.NO:
        return now._replace(size=entry.size, mtime_ns=entry.mtime_ns, ctime_ns=UNKNOWN_NS)
    return now.known_at(time.time_ns(), _TICK_S) if has_mtime(local_file, entry) else now._replace(ctime_ns=UNKNOWN_NS)
