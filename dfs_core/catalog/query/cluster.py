"""Queries for the position in the log, and for the cluster's settings and members."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from dfs_core.catalog.apply_context import find_outcome
from dfs_core.catalog.query.access import UNRESTRICTED, GrantRecord, read_grants
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import counter
from dfs_core.db.connection import SqliteConnection, record_damage
from dfs_core.encoding.commands import Outcome
from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_DEFAULT
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.model.copies.layout import (
    LEVEL_CLUSTER_LOCK,
    LEVEL_INTERMITTENT_NODES,
    LEVEL_SHARED_ADDRESS,
    Layout,
)
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import STATES, Member, check_role, decode_permission
from dfs_core.model.settings import default_settings


@dataclass(frozen=True, slots=True)
class ClusterInfo:
    """The cluster's identity and settings. `settings` includes those that have their default value."""

    id: bytes
    founder: bytes  # the id of the node that created the cluster
    founded_at: int  # log index
    copies: int
    chunk_bytes: int
    settings: Mapping[str, int]
    log_ms: int  # log time since the cluster was created


@dataclass(frozen=True, slots=True)
class SharedAddressRecord:
    """The address that the gateways share, as the last `SetSharedAddress` command has set it at `log_index`."""

    address: str = ""
    name: str = ""
    authorities: bytes = b""
    log_index: int = 0


class ClusterQueries(ConnectionPool):
    """The queries of `CatalogReader` about the log and the cluster."""

    def applied(self) -> tuple[int, int]:
        """Return the index and term of the newest applied log entry, or (0, 0) for an empty catalog."""
        with self._borrowed() as connection:
            index, term = connection.execute("SELECT log_index, term FROM applied").fetchone()
        return index, term

    def outcome(self, command_id: bytes) -> Outcome | None:
        """Return the outcome of a command, or None if it has not been applied yet or its outcome has expired."""
        with self._borrowed() as connection:
            return find_outcome(connection.execute, command_id)

    def cluster(self) -> ClusterInfo | None:
        """Return the cluster's identity and settings, or None if the cluster has not been created yet."""
        with self._borrowed() as connection:
            row = connection.execute("SELECT cluster, founder, log_index FROM cluster").fetchone()
            changed_settings = dict(connection.execute("SELECT name, value FROM setting"))
            log_ms = counter(connection, "log_ms")
        if row is None:
            return None
        cluster, founder, founded_at = row
        settings = default_settings(cluster) | changed_settings
        return ClusterInfo(cluster, founder, founded_at, settings["copies"], settings["chunk_bytes"], settings, log_ms)

    def members(self) -> tuple[int, tuple[Member, ...]]:
        """Return the log index of the layout's revision, and all members ordered by node id.

        Removed members are included (see `Member.listed`).
        """
        layout = self.layout()
        return layout.revision, layout.members

    def layout(self) -> Layout:
        """Return the layout: the member list and the target number of copies."""
        with self._borrowed() as connection:
            revision = counter(connection, "layout")
            rows = connection.execute("SELECT * FROM member ORDER BY node").fetchall()
            copies = copies_setting(connection)
            vault_copies = counter(connection, "vault_copies")
            placement_groups = bool(counter(connection, "placement_groups"))
            grants = read_grants(connection)
            presence = _presence(connection)
        try:
            members = tuple(_member(row, grants, presence) for row in rows)
        except InvalidInput as error:  # only valid members are ever written
            raise record_damage(self._path, str(error)) from error
        return Layout(revision, members, copies, vault_copies, placement_groups)

    def operator_folders(self, operator: NodeId) -> tuple[int, list[str]]:
        """Return the log index of the layout's revision, and the folders to which `operator` is limited in it."""
        with self._borrowed() as connection:
            grant = read_grants(connection, operator.digest).get(operator.digest, UNRESTRICTED)
            return counter(connection, "layout"), grant.prefix.split("\0") if grant.prefix else []

    def level(self) -> int:
        """Return the cluster's feature level (see `model/copies/layout.py`)."""
        with self._borrowed() as connection:
            return counter(connection, "level")

    def cluster_lock(self) -> ClusterLock:
        """Return the state of the cluster lock, with the newest proof of a recovery sheet."""
        with self._borrowed() as connection:
            has_table = counter(connection, "level") >= LEVEL_CLUSTER_LOCK
            rows = connection.execute("SELECT * FROM cluster_lock").fetchall() if has_table else []
        return ClusterLock(*rows[0][1:]) if rows else ClusterLock()

    def shared_address(self) -> SharedAddressRecord:
        """Return the record of the shared address, which is empty if the cluster has never had one."""
        with self._borrowed() as connection:
            has_table = counter(connection, "level") >= LEVEL_SHARED_ADDRESS
            rows = connection.execute("SELECT * FROM shared_address").fetchall() if has_table else []
        return SharedAddressRecord(*rows[0][1:]) if rows else SharedAddressRecord()


def copies_setting(connection: SqliteConnection) -> int:
    row = connection.execute("SELECT value FROM setting WHERE name = 'copies'").fetchone()
    return row[0] if row else COPIES_DEFAULT


def _presence(connection: SqliteConnection) -> dict[bytes, tuple[int, bool]]:
    """Return by node id how many milliseconds a member may be offline, and whether it is a witness."""
    if counter(connection, "level") < LEVEL_INTERMITTENT_NODES:
        return {}
    rows = connection.execute("SELECT node, away_ms, witness FROM presence")
    return {node: (away_ms, witness == 1) for node, away_ms, witness in rows}


def _member(
    row: tuple[Any, ...], grants: Mapping[bytes, GrantRecord], presence: Mapping[bytes, tuple[int, bool]]
) -> Member:
    node, certificate, role, zone, capacity, state, addresses, joined_at = row
    grant = grants.get(node, UNRESTRICTED)
    away_ms, witness = presence.get(node, (0, False))
    can, is_limited = decode_permission(grant.can)
    return Member(
        NodeId(node),
        certificate,
        check_role(role),
        zone,
        capacity,
        next(known for known in STATES if known == state),
        tuple(addresses.split()),
        joined_at,
        can,
        NodeId(grant.made_by) if grant.made_by else None,
        away_ms,
        witness,
        is_limited,
    )
