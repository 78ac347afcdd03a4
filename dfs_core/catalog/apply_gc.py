"""Commands that allow chunks to be deleted, and the hold on deletion after a forced recovery.

A *verdict* is a row of `condemned`: by the entry with this index, every holder may delete the chunk. Applying `Condemn`
checks that nothing refers to the chunk at that entry. A verdict ends when something refers to the chunk again, which
needs fresh copies (`apply_files.py` checks this), or when all nodes have carried it out and the log forgets it.

    unknown, or count 0 ──Condemn──▶ condemned ──Refer, Commit──▶ referenced
                                         └───────Forget──▶ unknown

No chunk has a verdict and a reference at once. A reference that ends a verdict removes no protection: the counted
copies existed at that time, and only a newer verdict can condemn the chunk again.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from dfs_core.catalog.apply_context import Condemned, RecoveryChanged, Step, require
from dfs_core.catalog.schema import CONDEMNED, GENERATION, Row
from dfs_core.encoding.commands import BeginGeneration, Condemn, Forget, LiftHold, Outcome
from dfs_core.errors import Refused
from dfs_core.limits import CONDEMN_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import Address, split_addresses

ID_BYTES = 16
_LIFTED = GENERATION.names.index("lifted")
_AT_ONCE = 1024  # rows in one query


def condemn(step: Step, command: Condemn) -> Outcome:
    """Allow the named chunks to be deleted, except referenced ones. Refused("referenced"): all are referenced."""
    check_not_held(step)
    count, rest = divmod(len(command.addresses), Address.size)
    require(rest == 0 and 0 < count <= CONDEMN_CHUNKS_MAX, f"1 to {CONDEMN_CHUNKS_MAX} addresses are condemned at once")
    addresses = split_addresses(command.addresses)
    require(all(one < other for one, other in pairwise(addresses)), "addresses ascend")
    require(len(command.sizes) == count, "every address has a size")
    require(all(0 < size <= SEALED_BYTES_MAX for size in command.sizes), f"a chunk has 1 to {SEALED_BYTES_MAX} bytes")
    told = dict(zip(addresses, command.sizes, strict=True))
    taken = take_unreferenced(step, addresses)
    if not taken:
        raise Refused("referenced", "something refers to all of these chunks")
    sizes = {address: told[address] if known is None else known for address, known in taken.items()}
    clear_verdicts(step, list(sizes))  # the new verdict replaces an older one
    for address, size in sizes.items():
        step.rows.insert(CONDEMNED, (address, step.index, size))
    step.rows.count("condemned", len(sizes))
    step.rows.count("condemned_bytes", sum(sizes.values()))
    step.rows.set_counter("condemned_at", step.index)
    step.changes.append(Condemned(step.index, len(sizes), sum(sizes.values())))
    return step.applied()


def take_unreferenced(step: Step, addresses: Sequence[bytes]) -> dict[bytes, int | None]:
    """Remove the chunks without references from the `reference` table, and return them with their sizes."""
    return step.references.take_out(addresses)


def forget(step: Step, command: Forget) -> Outcome:
    """Delete the verdicts up to the horizon. Answers of holders with an older `as_of` are no longer accepted."""
    rows = step.rows
    require(0 < command.horizon <= rows.counter("condemned_at"), "the horizon is at or before the newest verdict")
    if command.horizon <= rows.counter("horizon"):
        raise Refused("forgotten", "all up to there is forgotten already")
    rows.set_counter("horizon", command.horizon)
    question = f"SELECT * FROM condemned WHERE log_index <= ? ORDER BY log_index, address LIMIT {_AT_ONCE}"
    while found := rows.execute(question, (command.horizon,)).fetchall():
        _drop(step, found)
    return step.applied()


def verdicts(step: Step, addresses: Sequence[bytes]) -> list[Row]:
    """The verdicts on these chunks, by address."""
    found: list[Row] = []
    for start in range(0, len(addresses), _AT_ONCE):
        some = addresses[start : start + _AT_ONCE]
        marks = ", ".join("?" * len(some))
        found += step.rows.execute(f"SELECT * FROM condemned WHERE address IN ({marks}) ORDER BY address", some)
    return found


def clear_verdicts(step: Step, addresses: Sequence[bytes]) -> None:
    """Delete the verdicts on these chunks."""
    if step.rows.counter("condemned"):
        _drop(step, verdicts(step, addresses))


def _drop(step: Step, found: Sequence[Row]) -> None:
    for row in found:
        step.rows.delete(CONDEMNED, row)
    step.rows.count("condemned", -len(found))
    step.rows.count("condemned_bytes", -sum(size for _, _, size in found))


# -- Generations
#
# A generation of the log begins when an operator has given up a majority of the voters. Decisions that only these had
# are lost, so chunks that they referred to may look unreferenced. Nothing is condemned and nothing expires until an
# operator lifts this hold.


def begin_generation(step: Step, command: BeginGeneration) -> Outcome:
    """Start a generation of the log, with a hold on deletion."""
    require(len(command.generation_id) == ID_BYTES, f"a generation's id is {ID_BYTES} bytes")
    newest = _newest_generation(step)
    if command.number != newest + 1:
        raise Refused("generation", f"this log is of generation {newest}, so the next one is {newest + 1}")
    step.rows.insert(GENERATION, (command.number, command.generation_id, 0, step.index))
    step.changes.append(RecoveryChanged())
    return step.applied()


def lift_hold(step: Step, command: LiftHold) -> Outcome:
    """Allow deletion again in this generation. Idempotent."""
    row = step.rows.get(GENERATION, command.number)
    if row is None or command.number != _newest_generation(step):
        raise Refused("generation", f"this log is of generation {_newest_generation(step)}, not {command.number}")
    if not row[_LIFTED]:
        step.rows.replace(GENERATION, row, (*row[:_LIFTED], 1, *row[_LIFTED + 1 :]))
        step.changes.append(RecoveryChanged())
    return step.applied()


def check_not_held(step: Step) -> None:
    """Refused("held"): the hold of the newest generation was not lifted."""
    row = step.rows.get(GENERATION, _newest_generation(step))
    if row is not None and not row[_LIFTED]:
        raise Refused("held", "nothing is deleted after a forced recovery, until 'dfs-core recovery lift'")


def _newest_generation(step: Step) -> int:
    (newest,) = step.rows.execute("SELECT coalesce(max(number), 0) FROM generation").fetchone()
    return int(newest)
