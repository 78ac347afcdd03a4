"""Read-only queries of the catalog, from any thread.

Each query borrows a connection, so queries run in parallel with each other and with the applier, whose open transaction
they do not see. All statements of a query see the same state. Listings are index ranges: a page costs the same in a
catalog of a thousand keys and of ten million.
"""

from __future__ import annotations

import re
import threading
from bisect import bisect_right
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from dfs_core.catalog import content_index
from dfs_core.catalog import folder_copies as copies
from dfs_core.catalog.apply_context import find_outcome
from dfs_core.catalog.folder_queries import FolderSum, changes, hidden, sums
from dfs_core.catalog.listing import behind, chosen, rows_of_level, silent_parts
from dfs_core.catalog.schema import GIVEN_UP_BEFORE, LOST_BEFORE, VERSION, check_rows, open_catalog
from dfs_core.catalog.settings import SETTINGS
from dfs_core.db.connection import Connection, damaged, in_groups, snapshot, translated
from dfs_core.encoding.commands import ManifestPage, Outcome
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.limits import COPIES_DEFAULT
from dfs_core.model.ids import NodeId, split_addresses
from dfs_core.model.layout import COMES_AND_GOES, LIMITS_RIGHTS, LOCKS_VERSIONS, SERVES_OBJECTS, TAKES_SECRETS, Layout
from dfs_core.model.member import STATES, Member, check_right, check_role
from dfs_core.model.version import Version, VersionsLost
from dfs_core.model.version_retention import Aged

_COLUMNS = ", ".join(f"version.{name}" for name in VERSION.names)
_WITH_HEAD = f"SELECT {_COLUMNS}, head.sealed FROM version LEFT JOIN head USING (number)"
_NUMBER, _ID, _REMOVED = (VERSION.names.index(name) for name in ("number", "version_id", "removed"))
_NUMBER_MAX = 2**63 - 1  # of a version: what a column holds
_LOST = re.compile(f"({LOST_BEFORE}|{GIVEN_UP_BEFORE})([0-9]{{1,18}})")
_AHEAD = 10**6  # no node is so many versions behind the others
VERSION_MAX = 2**53 - 1  # that programs read exactly in JSON
_PAGES_AT_ONCE = 16  # of a manifest: at most 3 MB
_FORGOTTEN_AT_ONCE = 4096  # verdicts that one entry deletes, approximately


class CatalogReader:
    """Reads a node's catalog. There may be several; close each.

    All methods may be called from any thread and raise StoreError if the file cannot be read.
    """

    def __init__(self, path: Path | str) -> None:
        """Open an existing catalog. StoreError: there is none, or it cannot be read."""
        self._path = Path(path)
        self._guard = threading.Lock()
        self._closed = False
        self._checking: set[Connection] = set()
        self._idle: list[Connection] = [self._open()]

    def _open(self) -> Connection:
        return open_catalog(self._path)

    @contextmanager
    def _borrowed(self) -> Iterator[Connection]:
        """A connection for one query, in a read transaction."""
        with self._guard:
            if self._closed:
                raise StoreError(f"the reader of {self._path} is closed")
            connection = self._idle.pop() if self._idle else None
        if connection is None:
            connection = self._open()
        try:
            with translated(self._path), snapshot(connection):
                yield connection
        finally:
            with self._guard:
                keep = not self._closed
                if keep:
                    self._idle.append(connection)
            if not keep:
                connection.close()

    def close(self) -> None:
        """Close the file. Running queries finish first, except `check`."""
        with self._guard:
            self._closed = True
            idle, self._idle = self._idle, []
        for connection in idle:
            connection.close()
        for connection in list(self._checking):
            with suppress(StoreError), translated(self._path):  # it may have ended just now
                connection.interrupt()

    def check(self) -> None:
        """Check all rows against the digest; takes seconds per million rows. FileDamaged.

        StoreError: `close` was called.
        """
        with self._borrowed() as connection:
            self._checking.add(connection)
            try:
                check_rows(connection, self._path.name)
            except StoreError as error:
                raise damaged(self._path, str(error)) from error
            finally:
                self._checking.remove(connection)

    # -- log position and cluster

    def applied(self) -> tuple[int, int]:
        """Index and term of the newest applied entry; (0, 0) in an empty catalog."""
        with self._borrowed() as connection:
            index, term = connection.execute("SELECT log_index, term FROM applied").fetchone()
        return index, term

    def cluster(self) -> ClusterFacts | None:
        """The cluster and its settings; None before it was created."""
        with self._borrowed() as connection:
            row = connection.execute("SELECT cluster, founder, log_index FROM cluster").fetchone()
            settings = {name: setting.default for name, setting in SETTINGS.items()}
            settings.update(connection.execute("SELECT name, value FROM setting"))
            log_ms = counter(connection, "log_ms")
        if row is None:
            return None
        cluster, founder, founded_at = row
        return ClusterFacts(cluster, founder, founded_at, settings["copies"], settings["chunk_bytes"], settings, log_ms)

    def members(self) -> tuple[int, tuple[Member, ...]]:
        """The member list by node id, removed members included (`Member.listed`), and the log index of its revision."""
        layout = self.layout()
        return layout.revision, layout.members

    def layout(self) -> Layout:
        """The member list and the wanted copies."""
        with self._borrowed() as connection:
            revision = counter(connection, "layout")
            rows = connection.execute("SELECT * FROM member ORDER BY node").fetchall()
            copies = connection.execute("SELECT value FROM setting WHERE name = 'copies'").fetchone()
            on_vaults = counter(connection, "vault_copies")
            granted, presence = _granted(connection), _presence(connection)
        try:
            members = tuple(
                _member(row, granted.get(row[0], _EVERYTHING), *presence.get(row[0], (0, False))) for row in rows
            )
        except InvalidInput as error:  # only valid ones were written
            raise damaged(self._path, str(error)) from error
        return Layout(revision, members, copies[0] if copies else COPIES_DEFAULT, on_vaults)

    def level(self) -> int:
        """The cluster's level (`model/layout.py`)."""
        with self._borrowed() as connection:
            return counter(connection, "level")

    def lock(self, number: int) -> tuple[str, int, bool]:
        """The mode of a version's lock, its end by the clock that set it, and whether it is held without an end."""
        with self._borrowed() as connection:
            if counter(connection, "level") < LOCKS_VERSIONS:
                return "", 0, False
            row = connection.execute("SELECT mode, until_ms, hold FROM locked WHERE number = ?", (number,)).fetchone()
        return (row[0], row[1], row[2] == 1) if row else ("", 0, False)

    def locked(self) -> frozenset[int]:
        """The versions that may not be deleted yet."""
        with self._borrowed() as connection:
            if not counter(connection, "locked"):
                return frozenset()
            question = "SELECT number FROM locked WHERE hold = 1 OR ends_ms > ?"
            return frozenset(number for (number,) in connection.execute(question, (counter(connection, "log_ms"),)))

    def access_keys(self, key_id: str = "") -> list[AccessFacts]:
        """All access keys by name, or the one with this id."""
        with self._borrowed() as connection:
            if counter(connection, "level") < SERVES_OBJECTS:
                return []
            where = "WHERE access_key_id = ?" if key_id else "WHERE ? = ''"
            rows = connection.execute(f"SELECT * FROM access {where} ORDER BY name", (key_id,)).fetchall()
            granted = _granted(connection)
            has_given = counter(connection, "level") >= TAKES_SECRETS
            given = dict(connection.execute("SELECT * FROM given_secret").fetchall()) if has_given else {}
        return [
            AccessFacts(
                id_,
                name,
                read_only == 1,
                bucket,
                epoch,
                at_ms,
                *granted.get(id_.encode(), _EVERYTHING),
                sealed=given.get(id_, b""),
            )
            for id_, name, read_only, bucket, epoch, at_ms in rows
        ]

    # -- recovery

    def secret_epochs(self) -> list[SecretEpochFacts]:
        """All secret epochs, the current one last."""
        with self._borrowed() as connection:
            rows = connection.execute("SELECT * FROM secret_epoch ORDER BY number").fetchall()
        return [
            SecretEpochFacts(number, hash_, cert, confirmed == 1, at) for number, hash_, cert, confirmed, at in rows
        ]

    def generation(self, at: int = _NUMBER_MAX) -> GenerationFacts:
        """The newest generation of the log, as of log index `at`."""
        question = "SELECT number, generation_id, lifted = 0 FROM generation WHERE log_index <= ? ORDER BY number DESC"
        with self._borrowed() as connection:
            row = connection.execute(question, (at,)).fetchone()
        return GenerationFacts(row[0], row[1], bool(row[2])) if row else GenerationFacts()

    def snapshots(self) -> list[KeptSnapshot]:
        """The kept catalog snapshots, newest last."""
        with self._borrowed() as connection:
            return [KeptSnapshot(*row) for row in connection.execute("SELECT * FROM snapshot ORDER BY number")]

    def newest_version(self, at: int = _NUMBER_MAX) -> int:
        """The number of the newest version or tombstone that exists, as of log index `at`; 0 if there is none.

        If two results are equal, nothing was stored or removed in between.
        """
        question = "SELECT number FROM version WHERE log_index <= ? ORDER BY log_index DESC, number DESC LIMIT 1"
        with self._borrowed() as connection:
            row = connection.execute(question, (at,)).fetchone()
        return row[0] if row else 0

    def stored_since(self, at: int) -> int:
        """How many version numbers were given out after log index `at`."""
        newest, before = self.newest_version(), self.newest_version(at)
        jumps = (lost for lost in self.counts().lost if before < lost.first and lost.last < newest)
        return newest - before - sum(lost.last + 1 - lost.first for lost in jumps)

    def newest_stored_ms(self) -> int:
        """When the newest version was stored, by its node's clock; 0 if there is none. Reads all versions."""
        with self._borrowed() as connection:
            (newest,) = connection.execute("SELECT max(stored_ms) FROM version").fetchone()
        return newest or 0

    # -- keys and versions

    def current(self, key: str) -> Version | None:
        """The current version of a key, with its head, or None."""
        return self._version(f"{_WITH_HEAD} JOIN current USING (key, number) WHERE key = ?", key)

    def currents(self, keys: Sequence[str]) -> list[Version | None]:
        """As `current`, for several keys."""
        question = f"{_WITH_HEAD} JOIN current USING (key, number) WHERE key = ?"
        with self._borrowed() as connection:
            rows = [connection.execute(question, (key,)).fetchone() for key in keys]
        return [_as_version(row) if row else None for row in rows]

    def version(self, key: str, number: int) -> Version | None:
        """A version or tombstone of a key, with its head; None if it does not exist or was deleted."""
        return self._version(f"{_WITH_HEAD} WHERE key = ? AND number = ?", key, number)

    def versions(self, wanted: Iterable[tuple[str, int]]) -> list[Version | None]:
        """As `version`, for many keys and numbers."""
        question = f"{_WITH_HEAD} WHERE key = ? AND number = ?"
        with self._borrowed() as connection:
            rows = [connection.execute(question, one).fetchone() for one in wanted]
        return [_as_version(row) if row else None for row in rows]

    def stored_after(self, number: int, limit: int) -> Sequence[Version]:
        """Up to `limit` versions and tombstones with greater numbers, in the order of the log."""
        first = "SELECT number FROM version WHERE log_index >= ? ORDER BY log_index, number LIMIT 1"
        with self._borrowed() as connection:
            (applied,) = connection.execute("SELECT log_index FROM applied").fetchone()
            begins = bisect_right(  # numbers grow with the log, and only its index finds them quickly
                range(applied + 1),
                number,
                key=lambda index: (connection.execute(first, (index,)).fetchone() or (_NUMBER_MAX,))[0],
            )
            question = f"{_WITH_HEAD} WHERE log_index >= ? AND number > ? ORDER BY log_index, number LIMIT ?"
            rows = connection.execute(question, (begins - 1, number, limit)).fetchall()
        return [_as_version(row) for row in rows]

    def newest(self, key: str) -> Version | None:
        """The newest version of a key, with its head; a tombstone if the key was removed; None without history."""
        return self._version(f"{_WITH_HEAD} WHERE key = ? ORDER BY number DESC LIMIT 1", key)

    def by_content(self, token: bytes) -> Version | None:
        """The newest version with this content, with its head. Current versions are preferred."""
        return self._version(
            f"{_WITH_HEAD} JOIN ({content_index.FIND}) USING (key, number) LEFT JOIN current USING (key, number)"
            " ORDER BY current.number IS NULL, version.number DESC LIMIT 1",
            token,
        )

    def _version(self, question: str, *values: Any) -> Version | None:
        with self._borrowed() as connection:
            row = connection.execute(question, values).fetchone()
        return _as_version(row) if row else None

    def history(self, key: str, limit: int, before: int = 0, *, heads: bool = False) -> list[Version]:
        """At most `limit` versions of the key, newest first, tombstones included.

        With `before`, those with smaller numbers. Heads are included only if `heads` is set.
        """
        rows = _WITH_HEAD if heads else f"SELECT {_COLUMNS} FROM version"
        question = f"{rows} WHERE key = ? AND number < ? ORDER BY number DESC LIMIT ?"
        with self._borrowed() as connection:
            return [_as_version(row) for row in connection.execute(question, (key, before or _NUMBER_MAX, limit))]

    def names(self, prefix: str, after: str, limit: int, *, at_ms: int = 0) -> Sequence[str]:
        """At most `limit` current keys after `after` that start with `prefix`, sorted. `at_ms`: as for `list`."""
        where, values = behind(prefix, after)
        question = chosen("key", at_ms=at_ms) if at_ms else "SELECT key FROM current WHERE "
        with self._borrowed() as connection:
            rows = connection.execute(f"{question}{where} ORDER BY key LIMIT ?", (*values, limit))
            return [key for (key,) in rows]

    def remembered(self, prefix: str, after: str, limit: int) -> Sequence[str]:
        """As `names`, including removed keys that still have a history."""
        where, values = behind(prefix, after)
        question = f"SELECT DISTINCT key FROM version WHERE {where} ORDER BY key LIMIT ?"
        with self._borrowed() as connection:
            return [key for (key,) in connection.execute(question, (*values, limit))]

    def changed_ms(self, prefix: str) -> int:
        """The log time of the newest version or removal below `prefix`; -1: there is none. Reads all of them."""
        where, values = behind(prefix, "")
        with self._borrowed() as connection:
            (found,) = connection.execute(f"SELECT max(log_ms) FROM version WHERE {where}", values).fetchone()
        return -1 if found is None else int(found)

    def one_level(
        self,
        prefix: str,
        after: str,
        limit: int,
        *,
        delimiter: str = "/",
        heads: bool = False,
        known: Container[bytes] = (),
        removed: bool = False,
        at_ms: int = 0,
    ) -> Sequence[Version | str]:
        """One level below `prefix`: at most `limit` current versions (or tombstones) and names of folders, sorted.

        `heads`, `known`, `at_ms`: as for `list`.
        """
        question = chosen(at_ms=at_ms, removed=removed)
        with self._borrowed() as connection:
            rows = rows_of_level(connection, question, prefix, after, delimiter)
            with closing(rows):
                found = [*islice(rows, limit)]
            sealed = _heads(connection, [row for row in found if not isinstance(row, str)], known) if heads else {}
        return [row if isinstance(row, str) else _as_version((*row, sealed.get(row[_NUMBER]))) for row in found]

    def find(self, text: str, after: str, limit: int, *, at_ms: int = 0) -> Sequence[Version]:
        """The current versions of at most `limit` keys after `after` that contain `text`, sorted, without heads.

        ASCII letters match in either case. `at_ms`: as for `list`. Reads keys in order until it has found enough, so a
        search without matches is the slowest. A trigram index would slow down every store and not help with short
        texts.
        """
        pattern = "%" + text.replace("\\", "\\\\").replace("%", "\\%").replace("_", "\\_") + "%"
        question = f"{chosen(at_ms=at_ms)}key > ? AND key LIKE ? ESCAPE '\\' ORDER BY key LIMIT ?"
        with self._borrowed() as connection:
            return [_as_version(row) for row in connection.execute(question, (after, pattern, limit))]

    def folder_sums(
        self, prefix: str, after: str = "", keys: int = 200_000, *, at_ms: int = 0
    ) -> tuple[Sequence[FolderSum], str]:
        """The sizes of folders (`folders.sums`), from about `keys` keys; two seconds for a million."""
        with self._borrowed() as connection:
            return sums(connection, prefix, after, keys, at_ms)

    def changes(
        self, prefix: str, after: str, limit: int, *, from_ms: int, to_ms: int = 0
    ) -> Sequence[tuple[Version | None, Version | None]]:
        """The versions, with heads, of at most `limit` keys after `after` at two moments at which they differ.

        None: the key did not exist. `to_ms` 0: the present. Reads all versions behind `after` until it has found
        enough.
        """
        found: list[tuple[Version | None, Version | None]] = []
        with self._borrowed() as connection, closing(changes(connection, prefix, after, from_ms, to_ms)) as rows:
            for row in rows:
                before, now = (_as_version(one) if one and not one[_REMOVED] else None for one in row)
                if before != now:
                    found.append((before, now))
                if len(found) == limit:
                    break
        return found

    def histories(self, after: str, rows: int) -> tuple[Sequence[tuple[str, Sequence[Aged]]], str]:
        """The complete histories of the next keys after `after`, about `rows` versions, and the next `after` ("":
        done).

        Keys with a single version and no tombstone are omitted.
        """
        question = "SELECT key, number, log_ms, removed FROM version WHERE key > ? ORDER BY key, number LIMIT ?"
        go_on = ""
        with self._borrowed() as connection:
            read = connection.execute(question, (after, rows)).fetchall()
            if len(read) == rows:  # the last key may have more versions
                last = read[-1][0]
                whole = [row for row in read if row[0] != last]
                go_on = whole[-1][0] if whole else last
                read = (
                    whole
                    or connection.execute(
                        "SELECT key, number, log_ms, removed FROM version WHERE key = ? ORDER BY number", (last,)
                    ).fetchall()
                )
        found: dict[str, list[Aged]] = {}
        for key, number, log_ms, removed in read:
            found.setdefault(key, []).append(Aged(number, log_ms, removed == 1))
        return [(key, aged) for key, aged in found.items() if len(aged) > 1 or aged[0].removed], go_on

    def counts(self) -> Counts:
        """Totals of the catalog. Reads no keys but the hidden ones."""
        with self._borrowed() as connection:
            known: dict[str, int] = dict(connection.execute("SELECT name, value FROM counter"))
            hidden_keys, hidden_bytes = hidden(connection)
        return Counts(
            keys=known.get("keys", 0),
            versions=known.get("versions", 0),
            logical_bytes=known.get("bytes", 0),
            chunks=known.get("chunks", 0),
            chunk_bytes=known.get("chunk_bytes", 0),
            history_bytes=known.get("history_bytes", 0),
            uploads=known.get("uploads", 0),
            unreferenced=known.get("unreferenced", 0),
            unreferenced_bytes=known.get("unreferenced_bytes", 0),
            condemned=known.get("condemned", 0),
            condemned_bytes=known.get("condemned_bytes", 0),
            hidden=hidden_keys,
            hidden_bytes=hidden_bytes,
            lost=_lost_versions(known),
        )

    def keeps_files(self) -> bool:
        """Whether there is any version with content."""
        counts = self.counts()
        return counts.keys > 0 or counts.history_bytes > 0

    # -- manifests, references, uploads

    def pages(self, version_id: bytes, first: int = 1, limit: int = -1) -> list[ManifestPage]:
        """At most `limit` manifest pages (-1: all) of a version or an upload, from page number `first` on.

        A page takes up to 200 KB: request a few at a time for a very large file.
        """
        question = (
            "SELECT number, addresses, chunk_bytes, tail_bytes, sealed FROM page"
            " WHERE version_id = ? AND number >= ? ORDER BY number LIMIT ?"
        )
        with self._borrowed() as connection:
            return [ManifestPage(*row) for row in connection.execute(question, (version_id, first, limit))]

    def chunks_of(self, version_id: bytes) -> Iterator[tuple[bytes, int]]:
        """The chunks of a version or an upload in order, with their encrypted sizes. Reads some pages at once."""
        number = 1
        while pages := self.pages(version_id, number, _PAGES_AT_ONCE):
            for page in pages:
                yield from zip(split_addresses(page.addresses), page.sizes(), strict=True)
            number = pages[-1].number + 1

    def first_pages(self, version_ids: Iterable[bytes]) -> list[ManifestPage | None]:
        """The first manifest page of each of these versions."""
        question = (
            "SELECT number, addresses, chunk_bytes, tail_bytes, sealed FROM page WHERE version_id = ? AND number = 1"
        )
        with self._borrowed() as connection:
            rows = [connection.execute(question, (version_id,)).fetchone() for version_id in version_ids]
        return [ManifestPage(*row) if row else None for row in rows]

    def references(self, addresses: Iterable[bytes]) -> dict[bytes, int]:
        """The number of references to each of these chunks, by versions and uploads."""
        counts = dict.fromkeys(addresses, 0)
        with self._borrowed() as connection:
            return counts | by_address(connection, "SELECT address, count FROM reference", counts)

    def chunk_copies(self, first: bytes, last: bytes) -> dict[bytes, int]:
        """How many copies the chunks from address `first` to `last` need; the setting for those that are left out."""
        with self._borrowed() as connection:
            return self._chunk_copies(connection, "BETWEEN ? AND ?", (first, last))

    def copies_of(self, addresses: Iterable[bytes]) -> dict[bytes, int]:
        """As `chunk_copies`, for these chunks."""
        found: dict[bytes, int] = {}
        with self._borrowed() as connection:
            for among, some in in_groups(addresses):
                found |= self._chunk_copies(connection, among, some)
        return found

    def _chunk_copies(self, connection: Connection, where: str, values: Iterable[bytes]) -> dict[bytes, int]:
        if not counter(connection, "chunk_copies"):
            return {}
        row = connection.execute("SELECT value FROM setting WHERE name = 'copies'").fetchone()
        return dict(copies.numbers(connection, row[0] if row else COPIES_DEFAULT, where, values))

    def copies_for(self, keys: Iterable[str]) -> list[int]:
        """How many copies the chunks of each of these keys need, by its nearest folder; 0: the setting."""
        with self._borrowed() as connection:
            if not counter(connection, "folder_copies"):
                return [0 for _ in keys]
            return [copies.copies_for(connection.execute, key) for key in keys]

    def folder_copies(self) -> dict[str, int]:
        """The folders and keys with a number of copies of their own, in order."""
        with self._borrowed() as connection:
            if not counter(connection, "folder_copies"):
                return {}
            return dict(connection.execute("SELECT path, copies FROM folder_copies ORDER BY path"))

    def with_one_copy(self, limit: int = 10) -> Sequence[str]:
        """The first folders and keys that want a single copy."""
        with self._borrowed() as connection:
            if not counter(connection, "folder_copies"):
                return ()
            rows = connection.execute("SELECT path FROM folder_copies WHERE copies = 1 ORDER BY path LIMIT ?", (limit,))
            return [path for (path,) in rows]

    def is_recounting(self) -> bool:
        """Whether references wait to be counted for another number of copies."""
        with self._borrowed() as connection:
            return counter(connection, "recount") > 0

    def known_chunks(self, addresses: Iterable[bytes]) -> set[bytes]:
        """Those of these chunks that something refers to, or that wait since their last reference is gone."""
        with self._borrowed() as connection:
            return set(by_address(connection, "SELECT address, count FROM reference", addresses))

    def referenced(self, first: bytes, last: bytes, limit: int) -> Sequence[tuple[bytes, int]]:
        """At most `limit` referenced chunks from address `first` to `last`, with their sizes."""
        question = "SELECT address, bytes FROM reference WHERE address BETWEEN ? AND ? AND count > 0 ORDER BY 1 LIMIT ?"
        with self._borrowed() as connection:
            return connection.execute(question, (first, last, limit)).fetchall()

    def chunked(self, key: str, number: int, limit: int) -> Sequence[ChunkedVersion]:
        """At most `limit` versions with chunks, after this one in the order of key and number."""
        question = (
            "SELECT key, number, version_id, size, chunks FROM version"
            " WHERE (key, number) > (?, ?) AND page_count > 0 ORDER BY key, number LIMIT ?"
        )
        with self._borrowed() as connection:
            return [ChunkedVersion(*row) for row in connection.execute(question, (key, number, limit))]

    def sample(self, limit: int) -> Sequence[tuple[bytes, int]]:
        """A sample of referenced chunks, with their sizes: the first ones by address, since addresses are random."""
        question = "SELECT address, bytes FROM reference WHERE count > 0 ORDER BY address LIMIT ?"
        with self._borrowed() as connection:
            return connection.execute(question, (limit,)).fetchall()

    def uploads(self) -> list[Upload]:
        """The unfinished uploads, by version id."""
        with self._borrowed() as connection:
            return [Upload(*row) for row in connection.execute("SELECT * FROM upload ORDER BY version_id")]

    def silent_parts(self, latest_ms: int, limit: int) -> list[str]:
        """At most `limit` parts of uploads that have got no new part since log time `latest_ms`."""
        with self._borrowed() as connection:
            return silent_parts(connection, latest_ms, limit)

    # -- chunks to delete

    def unreferenced(self, limit: int) -> list[tuple[bytes, int, int]]:
        """Unreferenced chunks: address, size, and the log time since when, oldest first."""
        question = (
            "SELECT address, bytes, unreferenced_ms FROM reference WHERE count = 0 AND unreferenced_ms >= 0"
            " ORDER BY unreferenced_ms, address LIMIT ?"
        )
        with self._borrowed() as connection:
            return connection.execute(question, (limit,)).fetchall()

    def verdict(self, after: int) -> Verdict:
        """The oldest verdict after log index `after` that is in force; if there is none, an empty one."""
        with self._borrowed() as connection:
            (index,) = connection.execute(
                "SELECT min(log_index) FROM condemned WHERE log_index > ?", (after,)
            ).fetchone()
            if index is None:
                return Verdict(max(after, counter(connection, "condemned_at")), ())
            rows = connection.execute("SELECT address FROM condemned WHERE log_index = ? ORDER BY address", (index,))
            return Verdict(index, tuple(address for (address,) in rows))

    def condemned(self, addresses: Iterable[bytes]) -> dict[bytes, int]:
        """The condemned ones of these chunks, each with the log index of its verdict."""
        with self._borrowed() as connection:
            return by_address(connection, "SELECT address, log_index FROM condemned", addresses)

    def forgettable(self, up_to: int) -> int:
        """A horizon up to `up_to` that deletes a limited number of verdicts; 0 if there is none to delete."""
        with self._borrowed() as connection:
            rows = connection.execute(
                "SELECT log_index FROM condemned WHERE log_index <= ? ORDER BY log_index LIMIT ?",
                (up_to, _FORGOTTEN_AT_ONCE),
            ).fetchall()
        return int(rows[-1][0]) if rows else 0

    def collectable(self, latest_ms: int) -> tuple[int, int]:
        """The number and size of chunks that lost their last reference up to that log time. Reads each of them."""
        question = "SELECT count(*), coalesce(sum(bytes), 0) FROM reference WHERE count = 0 AND unreferenced_ms <= ?"
        with self._borrowed() as connection:
            chunks, size_bytes = connection.execute(question, (latest_ms,)).fetchone()
        return chunks, size_bytes

    def pending(self, carried_out: int) -> Pending:
        """The unreferenced chunks that still exist, if all verdicts up to `carried_out` are carried out."""
        with self._borrowed() as connection:
            condemned, condemned_bytes = connection.execute(
                "SELECT count(*), coalesce(sum(bytes), 0) FROM condemned WHERE log_index > ?", (carried_out,)
            ).fetchone()
            oldest = connection.execute(
                "SELECT unreferenced_ms FROM reference WHERE count = 0 AND unreferenced_ms >= 0"
                " ORDER BY unreferenced_ms LIMIT 1"
            ).fetchone()
            return Pending(
                unreferenced=counter(connection, "unreferenced"),
                unreferenced_bytes=counter(connection, "unreferenced_bytes"),
                oldest_ms=oldest[0] if oldest else -1,
                condemned=condemned,
                condemned_bytes=condemned_bytes,
            )

    # -- commands

    def outcome(self, command_id: bytes) -> Outcome | None:
        """The outcome of a command; None if it was not applied yet, or long ago."""
        with self._borrowed() as connection:
            return find_outcome(connection.execute, command_id)

    # Last in the class: after it, `list` means this method to type checkers.
    def list(
        self,
        prefix: str = "",
        after: str = "",
        limit: int = 1000,
        *,
        heads: bool = False,
        known: Container[bytes] = (),
        removed: bool = False,
        at_ms: int = 0,
    ) -> list[Version]:
        """The current versions of at most `limit` keys after `after` that start with `prefix`, sorted by UTF-8 bytes.

        To continue, pass the last key as `after`. Heads are included only if `heads` is set, and not of versions whose
        ids are in `known`. `removed`: the tombstones of removed keys instead. `at_ms`: the versions that were current
        at that moment, by the clocks of the nodes that stored them. Both read all versions behind `after` until they
        have found enough.
        """
        where, values = behind(prefix, after)
        question = f"{chosen(at_ms=at_ms, removed=removed)}{where} ORDER BY key LIMIT ?"
        with self._borrowed() as connection:
            rows = connection.execute(question, (*values, limit)).fetchall()
            sealed = _heads(connection, rows, known) if heads else {}
        return [_as_version((*row, sealed.get(row[_NUMBER]))) for row in rows]


def _heads(connection: Connection, rows: Iterable[tuple[Any, ...]], known: Container[bytes]) -> Mapping[int, bytes]:
    """The heads of these versions by number, unless their ids are in `known`."""
    found: dict[int, bytes] = {}
    for among, some in in_groups(row[_NUMBER] for row in rows if row[_ID] not in known):
        found.update(connection.execute(f"SELECT number, sealed FROM head WHERE number {among}", some))
    return found


def _as_version(row: tuple[Any, ...]) -> Version:
    values = list(row)
    values[_REMOVED] = row[_REMOVED] == 1
    if values[-1] is None:  # a tombstone has no head
        values[-1] = b""
    return Version(*values)


def _granted(connection: Connection) -> dict[bytes, Granted]:
    if counter(connection, "level") < LIMITS_RIGHTS:
        return {}
    return {subject: Granted(*rest) for subject, *rest in connection.execute("SELECT * FROM granted")}


def _presence(connection: Connection) -> dict[bytes, tuple[int, bool]]:
    if counter(connection, "level") < COMES_AND_GOES:
        return {}
    rows = connection.execute("SELECT node, away_ms, witness FROM presence")
    return {node: (away_ms, witness == 1) for node, away_ms, witness in rows}


def _member(row: tuple[Any, ...], granted: Granted, away_ms: int, witness: bool) -> Member:
    node, certificate, role, zone, capacity, state, addresses, joined_at = row
    return Member(
        NodeId(node),
        certificate,
        check_role(role),
        zone,
        capacity,
        next(known for known in STATES if known == state),
        tuple(addresses.split()),
        joined_at,
        check_right(granted.can or "manage"),
        NodeId(granted.made_by) if granted.made_by else None,
        away_ms,
        witness,
    )


def by_address(connection: Connection, question: str, addresses: Iterable[bytes]) -> dict[bytes, int]:
    """The results of `question`, a query for address and number, for these addresses."""
    found: dict[bytes, int] = {}
    for among, some in in_groups(addresses):
        found.update(connection.execute(f"{question} WHERE address {among}", some))
    return found


def counter(connection: Connection, name: str) -> int:
    """The value of a counter; 0 if it has no row."""
    row = connection.execute("SELECT value FROM counter WHERE name = ?", (name,)).fetchone()
    return int(row[0]) if row else 0


# -- Results


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """The cluster and its settings; `settings` includes the defaults."""

    id: bytes
    founder: bytes  # node id
    founded_at: int  # log index
    copies: int
    chunk_bytes: int
    settings: Mapping[str, int]
    log_ms: int  # log time since the cluster was created


def _lost_versions(counters: Mapping[str, int]) -> tuple[VersionsLost, ...]:
    """In order. Numbers far above the newest are of a restored cluster that was lost, too, before others met it."""
    found = sorted(
        VersionsLost(first, int(is_of[2]) - 1, first - 1 if is_of[1] == LOST_BEFORE else 0)
        for name, first in counters.items()
        if (is_of := _LOST.fullmatch(name))
    )
    if found:
        found.append(VersionsLost(counters.get("version", 0) + _AHEAD, VERSION_MAX, found[-1].kept))
    return tuple(found)


@dataclass(frozen=True, slots=True)
class Counts:
    """Totals, which are updated with each command."""

    keys: int  # with a current version
    versions: int  # kept, tombstones included
    logical_bytes: int  # of the current versions' files
    chunks: int  # referenced ones, each counted once
    chunk_bytes: int  # encrypted size of those, one copy of each
    history_bytes: int  # of all versions' files
    uploads: int  # unfinished ones
    unreferenced: int  # chunks that lost their last reference
    unreferenced_bytes: int
    condemned: int  # chunks that may be deleted, and may still exist on some node
    condemned_bytes: int
    hidden: int = 0  # keys that are no files: entries of folders, parts of uploads
    hidden_bytes: int = 0
    lost: tuple[VersionsLost, ...] = ()

    @property
    def files(self) -> int:
        """The number of files, as in a listing of all keys."""
        return self.keys - self.hidden


@dataclass(frozen=True, slots=True)
class Verdict:
    """The chunks that the entry at `index` condemned and whose verdicts are in force, sorted by address.

    Without addresses, `index` is that of the newest verdict.
    """

    index: int
    addresses: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SecretEpochFacts:
    """A secret epoch. `authority`: certificate of its recovery authority; `confirmed`: its sheet was printed."""

    number: int
    hash: bytes
    authority: bytes
    confirmed: bool
    started_at: int  # log index


@dataclass(frozen=True, slots=True)
class KeptSnapshot:
    """A catalog snapshot stored as chunks. `root` is the address of the chunk that lists the others."""

    number: int
    taken_at: int  # log index
    epoch: int
    snapshot_id: bytes
    root: bytes
    root_bytes: int
    size: int  # before encryption
    log_index: int  # of the entry that added it
    log_ms: int  # log time of that entry


@dataclass(frozen=True, slots=True)
class Pending:
    """Unreferenced chunks: those in their grace time, and condemned ones that may still exist."""

    unreferenced: int
    unreferenced_bytes: int  # one copy of each
    oldest_ms: int  # log time since when the oldest waits; -1: there is none
    condemned: int
    condemned_bytes: int


@dataclass(frozen=True, slots=True)
class AccessFacts:
    """An access key of object storage, without its secret."""

    access_key_id: str
    name: str
    read_only: bool
    bucket: str  # empty: all
    epoch: int  # of the cluster secret that its own is derived from
    stored_ms: int
    can: str = ""  # "add": it deletes nothing
    prefix: str = ""  # with which all its objects begin
    made_by: bytes = b""  # the operator who created it
    sealed: bytes = b""  # its secret, if it comes from another service


class Granted(NamedTuple):
    """The limits of an operator or an access key, and who created it."""

    can: str
    prefix: str
    made_by: bytes


_EVERYTHING = Granted("", "", b"")


@dataclass(frozen=True, slots=True)
class GenerationFacts:
    """A generation of the log; 0 unless a recovery was forced. While `held`, nothing is deleted."""

    number: int = 0
    generation_id: bytes = b""
    held: bool = False


@dataclass(frozen=True, slots=True)
class ChunkedVersion:
    """A version whose content is stored in chunks."""

    key: str
    number: int
    version_id: bytes
    size: int
    chunks: int


@dataclass(frozen=True, slots=True)
class Upload:
    """An unfinished store, with the log times of its start and of its last entry."""

    version_id: bytes
    pages: int
    chunks: int
    started_ms: int
    touched_ms: int
