"""Keep the keys and differences of a comparison in a temporary database, so that memory does not grow with a bucket.

Two listings cannot simply be merged: dfs escapes some keys, which changes their order, and not every service sorts.
"""

from __future__ import annotations

import pickle
import zlib
from collections.abc import Iterable, Iterator

import apsw

from dfs_core.errors import DfsError
from dfs_core.s3_import.key_diff import KeyDiff


class Spool:
    def __init__(self) -> None:
        self._database = apsw.Connection(":memory:")
        self._database.execute(  # for temporary tables, SQLite creates a private file, and unlinks it at once
            "PRAGMA temp_store = FILE; PRAGMA temp.journal_mode = OFF;"
            " CREATE TEMP TABLE seen (key TEXT PRIMARY KEY) WITHOUT ROWID; CREATE TEMP TABLE diff (data BLOB);"
            " CREATE TEMP TABLE ledger (fingerprint BLOB PRIMARY KEY) WITHOUT ROWID; BEGIN"
        ).fetchall()

    def close(self) -> None:
        self._database.close()

    def add_key(self, key: str) -> bool:
        """Note that `key` is being compared. Returns False if it was noted before."""
        self._write("INSERT OR IGNORE INTO seen VALUES (?)", [key])
        return self._database.changes() > 0

    def add_diff(self, diff: KeyDiff) -> None:
        self._write("INSERT INTO diff VALUES (?)", [zlib.compress(pickle.dumps(diff), 1)])

    def diffs(self) -> Iterator[KeyDiff]:
        for (data,) in self._database.execute("SELECT data FROM diff ORDER BY rowid"):
            yield pickle.loads(zlib.decompress(data))

    def add_fingerprints(self, fingerprints: Iterable[bytes]) -> None:
        self._write("INSERT OR IGNORE INTO ledger VALUES (?)", sorted(fingerprints))

    def has_fingerprint(self, fingerprint: bytes) -> bool:
        return bool(self._database.execute("SELECT 1 FROM ledger WHERE fingerprint = ?", (fingerprint,)).fetchall())

    def _write(self, statement: str, values: Iterable[str | bytes]) -> None:
        try:
            self._database.executemany(statement, ((value,) for value in values))
        except (apsw.FullError, apsw.IOError, apsw.CantOpenError) as error:
            raise DfsError(f"the comparison cannot write its temporary file: {error}; set TMPDIR") from None
