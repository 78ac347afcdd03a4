"""Guess which deleted file lives on in a new one, because it was renamed and edited: the new file's *predecessor*.

The guess rests on the sizes, since an edit changes nearly every byte of a compressed document. A wrong guess only
delays a removal (`execute.quota_room`). No removal is the predecessor of two files.
"""

from __future__ import annotations

import stat
from bisect import bisect_left
from collections.abc import Iterable, Sequence

from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.limits import KIB
from dfs_core.sync.plan.similar_files import DELTA_BYTES_MIN, SIZE_DIFFERENCE_MAX, SOURCE_BYTES_MIN
from dfs_core.sync.plan.steps import Step

_SMALL_EDIT_BYTES = 4 * KIB

Predecessors = dict[str, Step]  # removals, by the key of the new file


def find_predecessors(uploads: Iterable[Step], removals: Iterable[Step]) -> Predecessors:
    """Return the predecessors of the new files among `uploads`: their `similar` files, or else by size."""
    new = [step for step in uploads if step.pair.entry is None and step.size]
    # An empty file has nothing to lose, and the removal of an ignore file must precede the uploads.
    deleted = {step.pair.key: step for step in removals if step.size and not is_ignore_file(step.pair.key)}
    predecessors: Predecessors = {}
    for step in new:
        if step.similar in deleted:
            predecessors[step.pair.key] = deleted.pop(step.similar)
    new = [step for step in new if step.pair.key not in predecessors]
    for kind in set(map(_kind, new)):
        predecessors |= _pair_by_size(_sorted_of_kind(new, kind), _sorted_of_kind(deleted.values(), kind))
    return predecessors


def _predecessor_sizes(new: Step) -> range:
    """Return the sizes that the predecessor of `new` may have.

    They differ by a tenth of the new file or by `_SMALL_EDIT_BYTES`, whichever is more. From `DELTA_BYTES_MIN` on, they
    differ by `SIZE_DIFFERENCE_MAX`.
    """
    if new.size >= DELTA_BYTES_MIN:
        return range(max(SOURCE_BYTES_MIN, new.size - SIZE_DIFFERENCE_MAX), new.size + SIZE_DIFFERENCE_MAX + 1)
    difference = max(new.size // 10, _SMALL_EDIT_BYTES)
    return range(new.size - difference, new.size + difference + 1)


def _kind(step: Step) -> str:
    """Return what no rename or edit changes about a file."""
    _, found, entry = step.pair
    if step.repository:
        return "file of git"
    mode = found.facts.st_mode if found is not None else entry.mode if entry is not None else 0
    return "symlink" if stat.S_ISLNK(mode) else "file"


def _sorted_of_kind(steps: Iterable[Step], kind: str) -> list[Step]:
    return sorted((step for step in steps if _kind(step) == kind), key=lambda step: (step.size, step.pair.key))


def _pair_by_size(new: Sequence[Step], deleted: Sequence[Step]) -> Predecessors:
    """Pair as many files as possible, and otherwise those of the nearest sizes. Both lists are sorted by size.

    If many files have all grown a little, each is nearest to the predecessor of its neighbour, and the last one finds
    none. It then takes the one that it has in `_pair_in_order`. So does the file that loses its own thereby, and so on.
    """
    pairs = _pair_nearest(new, deleted)
    in_order = _pair_in_order(new, deleted)
    successors = {removal.pair.key: key for key, removal in pairs.items()}
    for unpaired in in_order.keys() - pairs.keys():
        chain: Predecessors = {}
        key: str | None = unpaired
        while key is not None and key in in_order:
            chain[key] = in_order[key]
            key = successors.get(in_order[key].pair.key)
        if key is None:  # the chain has ended at a deleted file that was still free
            pairs |= chain
    return pairs


def _pair_nearest(new: Sequence[Step], deleted: Sequence[Step]) -> Predecessors:
    """Give each new file the free deleted file of the nearest size. The best matches are made first."""
    if not deleted:
        return {}

    def difference_to_nearest(step: Step) -> int:
        return abs(deleted[_nearest_index(deleted, step.size)].size - step.size)

    pairs: Predecessors = {}
    free = list(deleted)
    for step in sorted(new, key=difference_to_nearest):
        if not free:
            break
        index = _nearest_index(free, step.size)
        if free[index].size in _predecessor_sizes(step):
            pairs[step.pair.key] = free.pop(index)
    return pairs


def _pair_in_order(new: Sequence[Step], deleted: Sequence[Step]) -> Predecessors:
    """Give each new file the smallest free deleted file that suits it, which leaves the most for the larger ones."""
    pairs: Predecessors = {}
    index = 0
    for step in new:
        sizes = _predecessor_sizes(step)
        index = max(index, _first_index(deleted, sizes.start))
        if index < len(deleted) and deleted[index].size in sizes:
            pairs[step.pair.key] = deleted[index]
            index += 1
    return pairs


def _nearest_index(files: Sequence[Step], size: int) -> int:
    """Return the index of the first file that has the size nearest to `size`."""
    index = _first_index(files, size)
    neighbours = files[max(0, index - 1) : index + 1]
    nearest = min(neighbours, key=lambda step: abs(step.size - size))
    return _first_index(files, nearest.size)


def _first_index(files: Sequence[Step], size: int) -> int:
    """Return the index of the first file of at least `size`."""
    return bisect_left(files, size, key=lambda step: step.size)
