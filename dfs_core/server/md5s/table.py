"""Keep the MD5s that this node has computed, encrypted, in the table `md5` of its `state.sqlite`.

A row is found by the content's token, so it cannot be outdated, and serves all copies and names of that content. An MD5
would confirm a guess at a content, so a row is sealed with the cluster secret, and must not outlast the erasure of the
last version that has its token. Any row may be lost, which only costs a read of the file.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress

from dfs_core.crypto.seal import content_tokens, seal_manifest_part
from dfs_core.db.connection import SqliteConnection
from dfs_core.errors import SealBroken
from dfs_core.model.ids import ClusterId, VersionId
from dfs_core.replication.files.reader import FileReader
from dfs_core.store.node_state import NodeState

PAGE_ROWS = 512
NEIGHBOURS = 4  # so about one row in four may be unused

_KEY = "‛md5"  # takes the place of the file key when an MD5 is encrypted
# The first MD5 creates the table, because an upgraded node must be able to start on a full disk.
_SCHEMA = "CREATE TABLE IF NOT EXISTS md5 (token BLOB PRIMARY KEY, sealed BLOB NOT NULL) STRICT, WITHOUT ROWID"


class Md5Table:
    """The MD5s of one full node. All methods do blocking I/O, and raise StoreError if a database is unusable."""

    def __init__(self, state: NodeState, reader: FileReader, cluster: ClusterId) -> None:
        self._file, self._reader, self._cluster = state.file, reader, cluster

    def get(self, content_hash: bytes) -> bytes:
        """Return the MD5 of the content with this BLAKE3 hash, or b"" if there is none."""
        with self._file.reading() as connection:
            for token in content_tokens(content_hash, self._reader.secrets()) if _exists(connection) else ():
                for (sealed,) in connection.execute("SELECT sealed FROM md5 WHERE token = ?", (token,)).fetchall():
                    with suppress(SealBroken):
                        return self._reader.open_sealed(sealed, _KEY, _as_version_id(token), 0)
        return b""

    def add(self, md5s: Mapping[bytes, bytes]) -> None:
        """Save MD5s by the tokens of their contents.

        Versions also expire without an erasure, so the rows that follow each new one are deleted if they are unused.
        Tokens look random, which makes these rows a fair sample, and they are mostly on the page that changes anyway.
        """
        with self._file.writing() as connection:
            connection.execute(_SCHEMA)
            rows = [(token, self._sealed(token, md5)) for token, md5 in md5s.items()]
            connection.executemany("INSERT OR REPLACE INTO md5 VALUES (?, ?)", rows)
            neighbours = {each for token in md5s for each in _tokens_after(connection, token, NEIGHBOURS)}
            # The new rows are checked too, and in this transaction: a file may have been erased while it was read.
            _delete(connection, self._unused({*md5s, *neighbours}))

    def delete_unused(self, after: bytes) -> bytes | None:
        """Delete the unused rows in the page that follows the token `after`. Return its last token, or None."""
        with self._file.reading() as connection:
            tokens = _tokens_after(connection, after, PAGE_ROWS) if _exists(connection) else []
        if unused := self._unused(tokens):
            with self._file.writing() as connection:
                _delete(connection, unused)
        return tokens[-1] if tokens else None

    def _unused(self, tokens: Collection[bytes]) -> set[bytes]:
        return set(tokens).difference(self._reader.catalog.by_contents(list(tokens))) if tokens else set()

    def _sealed(self, token: bytes, md5: bytes) -> bytes:
        secrets = self._reader.secrets()
        return seal_manifest_part(
            md5,
            secrets=secrets,
            epoch=secrets.current,
            cluster_id=self._cluster,
            key=_KEY,
            version_id=_as_version_id(token),
            part=0,
        )


def _as_version_id(token: bytes) -> VersionId:
    """Return the value that binds a sealed MD5 to its row."""
    return VersionId(token[: VersionId.size])


def _exists(connection: SqliteConnection) -> bool:
    return bool(connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'md5'").fetchall())


def _tokens_after(connection: SqliteConnection, after: bytes, limit: int) -> list[bytes]:
    query = "SELECT token FROM md5 WHERE token > ? ORDER BY token LIMIT ?"
    return [token for (token,) in connection.execute(query, (after, limit)).fetchall()]


def _delete(connection: SqliteConnection, tokens: Collection[bytes]) -> None:
    connection.executemany("DELETE FROM md5 WHERE token = ?", [(token,) for token in tokens])
