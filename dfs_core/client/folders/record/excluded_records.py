"""Remember the excluded files and directories, and apply that to `store -r` (see `excluded_paths`)."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from dfs_core.client.folders.excluded_paths import MovedExclusions, describe, rules_for
from dfs_core.client.folders.state_db import ExcludedPath, SyncBase
from dfs_core.client.kept_copies import write_kept_copy
from dfs_core.client.tree import Found, Problem, Root
from dfs_core.errors import FileUnusable


def record_excluded(sync_base: SyncBase, root: Root, compared_keys: Iterable[str], paths: Iterable[str]) -> None:
    """Record that `paths` are all that is excluded at or below `compared_keys`. Does blocking I/O.

    The record of a path that is gone stays for a while, because its new name may be found only by a later pass.
    """
    now, before = describe(root, paths), dict[str, ExcludedPath]()
    for key in compared_keys:
        before |= sync_base.excluded_paths(key)
    changes = {key: record for key, record in now.items() if before.get(key) != record}
    lifted = [key for key in before.keys() - now.keys() if sync_base.has(key, or_below=True)]
    changes |= {
        key: before[key]._replace(is_gone=True) for key in before.keys() - now.keys() if not before[key].is_gone
    }
    if changes or lifted:
        sync_base.write_excluded_paths(changes, lifted)


def without_moved(
    cluster: str, root: Root, files: Iterator[Found | Problem], excluded: list[str], *, writes: bool
) -> Iterator[Found | Problem]:
    """Yield the `files` of a walk, and a Problem in place of anything that was excluded under another path.

    With `writes`, that gets a kept ignore file, and the paths that the walk adds to `excluded` are recorded.
    Does blocking I/O.
    """
    open_base = partial(SyncBase, cluster, Path(root.path), root.key, for_transfer=True)
    with contextlib.closing(open_base()) as sync_base:
        records = sync_base.excluded_paths(root.key)
        moved = MovedExclusions(root, records, partial(sync_base.has, or_below=True))
        for item in files:
            if not (records and isinstance(item, Found) and moved.covers(item)):
                yield item
        for path, old_path in moved.found.items():
            advice = "Add a pattern for it"
            with contextlib.suppress(OSError):
                if writes:
                    advice = f"To store it, delete {write_kept_copy(path, rules_for(path))}"
                    excluded.append(path)
            yield Problem(path, FileUnusable(path, f"was not stored, because it was excluded as {old_path}. {advice}"))
        if writes:
            record_excluded(sync_base, root, [root.key], excluded)
