"""Apply garbage collection (GC) commands, and pause or resume GC after a forced recovery.

To *condemn* a chunk is to write a *deletion record* for it, a row of the table `condemned`. From that log entry on,
every node may delete its copy. `Condemn` writes the record only if nothing references the chunk at that entry. `Forget`
drops the record once all nodes have deleted their copies. The record is also dropped when an upload references the
chunk again, for which it must have stored fresh copies (`apply_files.py` checks this).

    unknown, or count 0 ──Condemn──▶ condemned ──Refer, Commit──▶ referenced
                                         └───────Forget──▶ unknown

A chunk never has a deletion record and a reference at the same time. It is safe for a new reference to drop the record:
the upload counted only copies that still existed after the record was written, and only a newer record can condemn
them.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from dfs_core.catalog.apply_context import ApplyContext, DeletionRecorded, RecoveryChanged, require
from dfs_core.catalog.schema import CONDEMNED, GENERATION, LIFTED, PAUSED, PAUSED_AGAIN, Row
from dfs_core.encoding.commands import BeginGeneration, Condemn, Forget, LiftHold, Outcome
from dfs_core.errors import Refused
from dfs_core.limits import CONDEMN_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import Address, split_addresses

ID_BYTES = 16
_LIFTED = GENERATION.names.index("lifted")
_QUERY_ROWS = 1024  # rows per query


def condemn(context: ApplyContext, command: Condemn) -> Outcome:
    """Mark the listed chunks for deletion by writing deletion records. Chunks that are still referenced are skipped.

    Raises Refused("referenced") if all of them are referenced.
    """
    check_gc_not_paused(context)
    count, rest = divmod(len(command.addresses), Address.size)
    require(
        rest == 0 and 0 < count <= CONDEMN_CHUNKS_MAX,
        f"malformed command: a deletion must list 1 to {CONDEMN_CHUNKS_MAX} chunks",
    )
    addresses = split_addresses(command.addresses)
    require(
        all(one < other for one, other in pairwise(addresses)),
        "malformed command: chunk addresses must be in ascending order",
    )
    require(len(command.sizes) == count, "malformed command: every chunk address must have a size")
    require(
        all(0 < size <= SEALED_BYTES_MAX for size in command.sizes),
        f"malformed command: a chunk must have 1 to {SEALED_BYTES_MAX} bytes",
    )
    proposed_sizes = dict(zip(addresses, command.sizes, strict=True))
    taken = take_unreferenced(context, addresses)
    if not taken:
        raise Refused("referenced", "no chunk was marked for deletion: all proposed chunks are still referenced")
    sizes = {address: proposed_sizes[address] if known is None else known for address, known in taken.items()}
    clear_deletion_records(context, list(sizes))  # the new record replaces an older one
    for address, size in sizes.items():
        context.rows.insert(CONDEMNED, (address, context.index, size))
    context.rows.count("condemned", len(sizes))
    context.rows.count("condemned_bytes", sum(sizes.values()))
    context.rows.set_counter("condemned_at", context.index)
    context.changes.append(DeletionRecorded(context.index, len(sizes), sum(sizes.values())))
    return context.applied()


def take_unreferenced(context: ApplyContext, addresses: Sequence[bytes]) -> dict[bytes, int | None]:
    """Delete the rows of these chunks from the `reference` table, skipping chunks that are still referenced.

    Returns the size of each unreferenced chunk by address. The size is None for a chunk that the catalog does not know.
    """
    return context.references.remove_unreferenced(addresses)


def forget(context: ApplyContext, command: Forget) -> Outcome:
    """Drop the deletion records up to the log index `command.horizon`, which all nodes have carried out.

    From then on, an upload is refused if it checked its chunks before that index, since the catalog can no longer tell
    whether they were deleted.
    """
    rows = context.rows
    require(
        0 < command.horizon <= rows.counter("condemned_at"),
        "malformed command: the log index up to which to drop the records of deleted chunks is out of range",
    )
    if command.horizon <= rows.counter("horizon"):
        raise Refused(
            "forgotten", "nothing to do: the records of chunks deleted up to the given log index were already dropped"
        )
    rows.set_counter("horizon", command.horizon)
    query = f"SELECT * FROM condemned WHERE log_index <= ? ORDER BY log_index, address LIMIT {_QUERY_ROWS}"
    while found := rows.execute(query, (command.horizon,)).fetchall():
        _drop(context, found)
    return context.applied()


def deletion_records(context: ApplyContext, addresses: Sequence[bytes]) -> list[Row]:
    """Return the deletion records of these chunks, as rows of the table `condemned`."""
    found: list[Row] = []
    for start in range(0, len(addresses), _QUERY_ROWS):
        batch = addresses[start : start + _QUERY_ROWS]
        marks = ", ".join("?" * len(batch))
        found += context.rows.execute(f"SELECT * FROM condemned WHERE address IN ({marks}) ORDER BY address", batch)
    return found


def clear_deletion_records(context: ApplyContext, addresses: Sequence[bytes]) -> None:
    """Drop the deletion records of these chunks."""
    if context.rows.counter("condemned"):
        _drop(context, deletion_records(context, addresses))


def _drop(context: ApplyContext, found: Sequence[Row]) -> None:
    for row in found:
        context.rows.delete(CONDEMNED, row)
    context.rows.count("condemned", -len(found))
    context.rows.count("condemned_bytes", -sum(size for _, _, size in found))


# -- Generations
#
# A new generation of the log begins with a forced recovery, when an operator gives up on a majority of the voters.
# Entries that only those voters had are lost, so the chunks that they referenced may look unreferenced. Garbage
# collection is therefore paused: no chunk is condemned and no version expires until an operator lifts the pause.


def begin_generation(context: ApplyContext, command: BeginGeneration) -> Outcome:
    """Record a forced recovery by starting a new generation of the log, with garbage collection paused."""
    require(
        len(command.generation_id) == ID_BYTES, f"malformed command: a log generation's id must be {ID_BYTES} bytes"
    )
    newest = _newest_generation(context)
    if command.number != newest + 1:
        raise Refused(
            "generation", f"cannot record forced recovery number {command.number}: the next number must be {newest + 1}"
        )
    context.rows.insert(GENERATION, (command.number, command.generation_id, PAUSED, context.index))
    context.changes.append(RecoveryChanged())
    return context.applied()


def pause_gc(context: ApplyContext) -> None:
    """Pause garbage collection within the current generation of the log, until `lift_hold`."""
    number = _newest_generation(context)
    row = context.rows.get(GENERATION, number)
    if row is None:  # generation 0 has no row otherwise
        context.rows.insert(GENERATION, (number, b"", PAUSED_AGAIN, context.index))
    elif row[_LIFTED] == LIFTED:
        context.rows.replace(GENERATION, row, (*row[:_LIFTED], PAUSED_AGAIN, *row[_LIFTED + 1 :]))
    context.changes.append(RecoveryChanged())


def lift_hold(context: ApplyContext, command: LiftHold) -> Outcome:
    """Resume garbage collection, which the latest forced recovery has paused. Idempotent."""
    row = context.rows.get(GENERATION, command.number)
    if row is None or command.number != _newest_generation(context):
        raise Refused(
            "generation",
            f"cannot resume deletions: the latest forced recovery is number {_newest_generation(context)},"
            f" not {command.number}",
        )
    if row[_LIFTED] != LIFTED:
        context.rows.replace(GENERATION, row, (*row[:_LIFTED], LIFTED, *row[_LIFTED + 1 :]))
        context.changes.append(RecoveryChanged())
    return context.applied()


def check_gc_not_paused(context: ApplyContext) -> None:
    """Raise Refused("held") if garbage collection is still paused after a forced recovery."""
    row = context.rows.get(GENERATION, _newest_generation(context))
    if row is not None and row[_LIFTED] != LIFTED:
        raise Refused("held", "deletions are paused after a forced recovery; 'dfs-core recovery lift' resumes them")


def _newest_generation(context: ApplyContext) -> int:
    (newest,) = context.rows.execute("SELECT coalesce(max(number), 0) FROM generation").fetchone()
    return int(newest)
