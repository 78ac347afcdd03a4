"""Read-only catalog queries, callable from any thread.

`CatalogReader` has all queries. It inherits them from one class for each subject, and the module of that class also has
the records that its queries return. `connection_pool.py` says which state a query sees, and `catalog/schema.py` defines
the tables. The queries use these terms:

- A *key* is the path of a file. Its history has *versions*, and *tombstones* that mark it as deleted. Both are rows of
  the table `version`, and are numbered by one counter for the whole cluster.
- A version's manifest has a *head* (its encrypted metadata) and *pages* (the list of its chunks).
- A chunk is *referenced* while a page lists it. Garbage collection *condemns* an unreferenced chunk, which lets the
  nodes delete it.
- *Log time* is a clock that advances only with the log (`log_ms`).
- A *counter* is a named integer. The counter "version" is the newest version number, and "versions" counts the rows.
- Some tables exist only from a certain *feature level* of the cluster on, so their queries check the level first, or
  the counter that has the table's name, which is 0 while the table has no rows.
"""

from __future__ import annotations

from dfs_core.catalog.query.access import AccessKeyRecord, AccessQueries, GrantRecord
from dfs_core.catalog.query.chunks import ChunkedVersion, ChunkQueries, UnfinishedUpload, by_address
from dfs_core.catalog.query.cluster import ClusterInfo, ClusterQueries, SharedAddressRecord
from dfs_core.catalog.query.copies import CopiesQueries
from dfs_core.catalog.query.counters import VERSION_MAX, count_deleted_versions, counter
from dfs_core.catalog.query.garbage import DeletionRecord, GarbageQueries, PendingDeletions
from dfs_core.catalog.query.histories import HistoryQueries
from dfs_core.catalog.query.listings import ListingQueries, RecordedMove
from dfs_core.catalog.query.locks import LockQueries
from dfs_core.catalog.query.newest import NewestQueries
from dfs_core.catalog.query.recovery import GenerationRecord, KeptSnapshot, RecoveryQueries, SecretEpochRecord
from dfs_core.catalog.query.sync_checkpoints import SyncCheckpointQueries
from dfs_core.catalog.query.totals import INDEXED_ROWS_MIN, Counts, TotalQueries

__all__ = [
    "INDEXED_ROWS_MIN",
    "VERSION_MAX",
    "AccessKeyRecord",
    "CatalogReader",
    "ChunkedVersion",
    "ClusterInfo",
    "Counts",
    "DeletionRecord",
    "GenerationRecord",
    "GrantRecord",
    "KeptSnapshot",
    "PendingDeletions",
    "RecordedMove",
    "SecretEpochRecord",
    "SharedAddressRecord",
    "UnfinishedUpload",
    "by_address",
    "count_deleted_versions",
    "counter",
]


class CatalogReader(
    AccessQueries,
    ChunkQueries,
    CopiesQueries,
    ClusterQueries,
    GarbageQueries,
    HistoryQueries,
    ListingQueries,
    LockQueries,
    NewestQueries,
    RecoveryQueries,
    SyncCheckpointQueries,
    TotalQueries,
):
    """Read-only access to a node's catalog. Several readers may be open at a time; each must be closed.

    All methods may be called from any thread, and raise StoreError if the file cannot be read.
    """
