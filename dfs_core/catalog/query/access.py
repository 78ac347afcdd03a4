"""Queries for S3 access keys and the drive's shared links, which are stored in the same table."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from dfs_core.catalog import (
    link_queries,
    link_rule,
)
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import counter
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.copies.layout import (
    LEVEL_IMPORTED_SECRETS,
    LEVEL_LINK_STATES,
    LEVEL_LINKS,
    LEVEL_PERMISSIONS,
    LEVEL_S3,
)
from dfs_core.model.shared_links import ID_PREFIX, LINK, is_link_id


@dataclass(frozen=True, slots=True)
class AccessKeyRecord:
    """An access key for the S3 gateway, without its plaintext secret."""

    access_key_id: str
    name: str
    read_only: bool
    bucket: str  # empty for all buckets
    epoch: int  # the secret epoch from which the key's secret is derived
    stored_ms: int
    can: str = ""  # "add" if the key may not delete; "rules" if `prefix` holds its permissions (see `stored_rules`)
    prefix: str = ""  # the key is limited to objects with this prefix
    made_by: bytes = b""  # the operator who created it
    sealed: bytes = b""  # its encrypted secret, if that was imported from another service


class GrantRecord(NamedTuple):
    """The permissions of an operator or an access key, and the member that created it."""

    can: str
    prefix: str
    made_by: bytes


UNRESTRICTED = GrantRecord("", "", b"")


class AccessQueries(ConnectionPool):
    """The queries of `CatalogReader` about access keys and links."""

    def access_keys(self, key_id: str = "") -> list[AccessKeyRecord]:
        """Return all S3 access keys ordered by name or, if `key_id` is given, only the one with that id."""
        with self._borrowed() as connection:
            if counter(connection, "level") < LEVEL_S3:
                return []
            where = "WHERE access_key_id = ?" if key_id else ""
            values = (key_id,) if key_id else ()
            rows = connection.execute(f"SELECT * FROM access {where} ORDER BY name", values).fetchall()
            grants = read_grants(connection, key_id.encode())
            imported_secrets = {}
            if counter(connection, "level") >= LEVEL_IMPORTED_SECRETS:
                imported_secrets = dict(connection.execute(f"SELECT * FROM given_secret {where}", values))
        records = []
        for id_, name, read_only, bucket, epoch, stored_ms in rows:
            grant = grants.get(id_.encode(), UNRESTRICTED)
            if grant.can != LINK:  # the drive's shared links are stored in the same table
                sealed = imported_secrets.get(id_, b"")
                records.append(AccessKeyRecord(id_, name, read_only == 1, bucket, epoch, stored_ms, *grant, sealed))
        return records

    def links(self, id_start: str = ID_PREFIX) -> list[link_queries.LinkRecord]:
        """Return the drive's shared links whose ids begin with `id_start`, newest first, including expired ones."""
        with self._borrowed() as connection:
            return link_queries.links(connection, id_start) if counter(connection, "level") >= LEVEL_LINKS else []

    def link(self, id_: str) -> link_queries.LinkRecord | None:
        """Return the link with this id, or None."""
        matches = self.links(id_) if is_link_id(id_) else []
        return matches[0] if matches else None

    def untracked_links(self) -> list[link_queries.LinkRecord]:
        """Return the links that have no row in the table `link_state`."""
        return self._links_except("SELECT id FROM link_state")

    def possibly_paused_links(self) -> list[link_queries.LinkRecord]:
        """Return the links that are paused according to the table `link_state`, or have no row in it."""
        return self._links_except("SELECT id FROM link_state WHERE until = 0")

    def _links_except(self, id_query: str) -> list[link_queries.LinkRecord]:
        with self._borrowed() as connection:
            has_rows = counter(connection, "link_state")
            excluded_ids = {id_ for (id_,) in connection.execute(id_query)} if has_rows else set()
        return [link for link in self.links() if link.id not in excluded_ids]

    def link_state(self, id_: str, path: str) -> link_rule.LinkState | None:
        """Return the state of the link to `path`, which says whether it is paused, or None if it has no record."""
        with self._borrowed() as connection:
            has_table = counter(connection, "level") >= LEVEL_LINK_STATES
            return link_queries.link_state(connection, id_, path, has_table=has_table)

    def path_exists(self, path: str, *, or_in_history: bool = False) -> bool:
        """Return whether a file, or a folder with a trailing slash, exists. `or_in_history` counts old versions too."""
        with self._borrowed() as connection:
            return link_queries.path_exists(connection.execute, path, or_in_history=or_in_history)


def read_grants(connection: SqliteConnection, only: bytes = b"") -> dict[bytes, GrantRecord]:
    """Return the permissions by the id of a member or access key. With `only`, just that id is looked up."""
    if counter(connection, "level") < LEVEL_PERMISSIONS:
        return {}
    if only:
        rows = connection.execute("SELECT * FROM granted WHERE subject = ?", (only,))
    else:
        rows = connection.execute("SELECT * FROM granted")
    return {subject: GrantRecord(*columns) for subject, *columns in rows}
