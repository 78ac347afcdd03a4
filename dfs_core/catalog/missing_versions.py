"""Take versions whose chunks never reached the vaults out of a catalog that was restored from a snapshot.

Such a version is lost just like one that was stored after the snapshot, and is recorded in the same way. It must not
stay in its file's history: a synced folder that still has the content would take the earlier version for a newer one.
Clients learn of only some of these versions, so the checkpoints of their syncs are lowered below the others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from msgspec.structs import replace

from dfs_core.catalog.apply_context import ApplyContext, Outcomes
from dfs_core.catalog.apply_files import commit, end_version_of_key
from dfs_core.catalog.apply_sync_checkpoints import lower_checkpoints
from dfs_core.catalog.schema import DROPPED_BEFORE, LOST_BEFORE, VERSION, References, Rows, open_catalog_for_writing
from dfs_core.db.connection import SqliteConnection, transaction, translate_errors
from dfs_core.encoding.commands import Commit

LOST_RANGES_MAX = (
    100  # every status lists them; a sync looks further versions up, and keeps its file as a conflict copy
)
RANGES_MAX = 1000  # all counters are read often, so the last range also covers the versions between any further ones
STEP_VERSIONS = 2000  # in one transaction, which keeps all its changed pages in memory


def drop_missing_versions(
    catalog: Path, missing: Collection[tuple[str, int]], copies: Sequence[Commit], *, is_chosen: bool = False
) -> None:
    """Commit `copies` in a catalog that is not in use, and delete the `missing` versions, given by key and number.

    The newest remaining row of a key becomes its current one. `is_chosen` is as for `move_catalog`, which must be
    called first if the catalog is to continue. Raises StoreError if the catalog cannot be written; it may then be
    partly changed, and must be discarded.
    """
    with closing(open_catalog_for_writing(catalog, durable=True)) as connection, translate_errors(catalog):
        for start in range(0, len(copies), STEP_VERSIONS):
            with _changing(connection) as context:
                for command in copies[start : start + STEP_VERSIONS]:
                    commit(context, replace(command, as_of=context.rows.applied_index))
        in_order = sorted(missing)
        for start in range(0, len(in_order), STEP_VERSIONS):
            with _changing(connection) as context:
                for key, number in in_order[start : start + STEP_VERSIONS]:
                    version = context.rows.get(VERSION, key, number)
                    assert version is not None, "internal error: a missing version is not in the catalog"
                    end_version_of_key(context, version)
        ranges = _ranges(number for _, number in missing)
        with _changing(connection) as context:
            if unreported := ranges[0 if is_chosen else LOST_RANGES_MAX :]:  # they would look purged
                lower_checkpoints(context.rows, unreported[0][0] - 1)
            for at, (first, last) in enumerate([] if is_chosen else ranges):
                context.rows.set_counter(f"{LOST_BEFORE if at < LOST_RANGES_MAX else DROPPED_BEFORE}{last + 1}", first)


@contextmanager
def _changing(connection: SqliteConnection) -> Iterator[ApplyContext]:
    """Run the block in a transaction that changes rows without a log entry."""
    with transaction(connection):
        rows = Rows(connection)
        context = ApplyContext(rows, References(rows), Outcomes(rows), rows.applied_index + 1, rows.counter("log_ms"))
        yield context
        context.references.flush()
        rows.finish(rows.applied_index, rows.applied_term)


def _ranges(numbers: Iterable[int]) -> list[list[int]]:
    """Return the first and the last number of each run of consecutive `numbers`, in ascending order."""
    found: list[list[int]] = []
    for number in sorted(numbers):
        if found and (found[-1][1] == number - 1 or len(found) == RANGES_MAX):
            found[-1][1] = number
        else:
            found.append([number, number])
    return found
