"""The state of an SQLite database and its side files on both sides (see `plan.database_units`)."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.units.sqlite.journals import was_set_aside
from dfs_core.client.units.sqlite.snapshot import with_journal_time
from dfs_core.client.units.sqlite.stored_journals import fitting_journals
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.sync.attribute_merge import with_usual_mode
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.journal_owners import has_foreign_journal
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry


@dataclass
class Database:
    """A database with its side files. The dicts are by suffix, and "" stands for the database file."""

    key: str
    path: Path
    found: Found | None  # the database file on this disk
    journals: list[str]  # `live_journals` on this disk
    stored: dict[str, KeyEntry]
    bases: dict[str, SyncBaseEntry]
    foreign_journals: list[str]  # those that belong to a file which this one has replaced
    content: str = ""  # the hash of the local snapshot, if it was needed
    is_edited: bool = True  # the local content differs from that of the last sync
    is_settled: bool = False  # it was stored with its journals, and neither side has changed since

    @property
    def stored_journals(self) -> dict[str, KeyEntry]:
        return fitting_journals(self.stored.get(""), self.stored)

    @property
    def is_plain(self) -> bool:
        """Whether the database file alone shows the content on both sides, and has not been compared otherwise."""
        return not (self.journals or self.stored_journals or self.content)


def local_database(seen: Observation, key: str, path: Path, compared: Pair | None) -> Database:
    """Return a database with its local files and their entries in the sync base. Does blocking I/O.

    `compared` is the pair of the database file, if the comparison has found a difference in it.
    """
    journals = sqlite.live_journals(path)
    found = compared.found if compared is not None else None
    if compared is None and disk.lexists(path):
        found = Found(str(path), seen.key_on_disk(key), disk.lstat(path))
        found = with_usual_mode(found, seen.without_modes)
    foreign = list[str]()
    if found is not None and has_foreign_journal(seen, key, path, journals):
        journals, foreign = [], journals
    if found is not None and journals:
        found = with_journal_time(found)
    suffixes = sqlite.SIDE_FILES if compared is not None else ("", *sqlite.SIDE_FILES)
    rows = {suffix: seen.base.below(key + suffix).finish().get(key + suffix) for suffix in suffixes}
    bases = {suffix: row for suffix, row in rows.items() if row is not None}
    return Database(key, path, found, journals, {}, bases, foreign)


def may_hold_new_rows(side_file: Found) -> bool:
    """Return whether a side file is a journal with a content, and not one that a sync has set aside."""
    name = Path(side_file.path).name
    return name.endswith(sqlite.JOURNALS) and side_file.facts.st_size > 0 and not was_set_aside(name)


def replaced_text(unit: Database) -> str:
    """Describe a database whose journal belongs to another file."""
    journal = sqlite.side_file(unit.path, unit.foreign_journals[0])
    return f"this database was replaced, and {journal.name} belongs to the previous file"


def require_unused_journal(unit: Database) -> None:
    """Raise FileUnusable if a program uses the database or its foreign journal. Does blocking I/O."""
    # A program that still has the previous file open shows only by its journal.
    journal = sqlite.side_file(unit.path, unit.foreign_journals[0])
    if program := sqlite.program_using(unit.path) or sqlite.program_using(journal):
        raise FileUnusable(str(unit.path), f"{replaced_text(unit)}. It is not synced until you close {program}")


def combined_version(entry: KeyEntry) -> int:
    """Return the version number that the sync base records for the stored file `entry` combined with its journals.

    It ranks just before `entry`, so that the file is downloaded again if the journals are removed.
    """
    return entry.version - 1
