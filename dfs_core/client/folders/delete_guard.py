"""What `sync` does not do without a question: removing nearly everything at once.

A disk that is not mounted, a new one, or a wrong key look like a folder from which somebody has removed all files. Two
signs tell them from a deletion:

- A file system was mounted or unmounted since the last run, or has none of its files any more. Nothing is changed where
  files are missing because of it, in either direction.
- Nothing is left of what both sides had, or hardly anything. A deleted folder counts as one deletion, whatever was in
  it, as long as something is left beside it. A renamed file is not gone, and as many new files replace a few old ones.
  Only the removals wait for an answer.
"""

from __future__ import annotations

import contextlib
import os
import shlex
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.client import Client
from dfs_core.client.filenames import folders_above, is_below, key_part
from dfs_core.client.folders.delete_confirmation import asked_about
from dfs_core.client.folders.plan import Act, Step, SyncOptions
from dfs_core.client.folders.restore import removed_below
from dfs_core.client.folders.scan import Pair
from dfs_core.client.folders.state_db import SyncBase
from dfs_core.client.folders.tree_overlap import GONE_MIN, Overlap
from dfs_core.client.tree import Root, has_date, has_files
from dfs_core.disk.mounts import mounts_of
from dfs_core.errors import DfsError, NoMajority, Unconfirmed

_NAMED = 3
_COARSE_NS = 2 * 10**9  # the coarsest resolution of dates


def removed(steps: Sequence[Step], act: Act) -> list[Step]:
    """The files that would be removed by such steps, and are neither renamed nor replaced by a folder, or in one by a
    file.
    """
    adds = Act.STORE if act is Act.REMOVE else Act.RETRIEVE
    new = {step.pair.key: step.pair for step in steps if step.act is adds and None in step.pair and not step.is_folder}
    folders = {above for key in new for above in folders_above(key)}
    alike: defaultdict[tuple[int, int], list[Pair]] = defaultdict(list)
    for pair in new.values():
        alike[_looks(pair)].append(pair)
    found = []
    for step in steps:
        key = step.pair.key
        if step.act is not act or step.is_folder or key in folders or any(above in new for above in folders_above(key)):
            continue
        others = alike.get(_looks(step.pair), [])
        same = next((number for number, other in enumerate(others) if _may_be_renamed(step.pair, other)), None)
        if same is None:
            found.append(step)
        else:
            others.pop(same)
    return found


def _looks(pair: Pair) -> tuple[int, int]:
    """Size and rounded date, to find renamed files quickly."""
    _, found, entry = pair
    if found is not None:
        return found.facts.st_size, found.facts.st_mtime_ns // _COARSE_NS
    assert entry is not None
    return entry.size, entry.mtime_ns // _COARSE_NS


def _may_be_renamed(one: Pair, other: Pair) -> bool:
    found, entry = one.found or other.found, one.entry or other.entry
    return found is not None and entry is not None and has_date(found, entry)


def _is_missing(step: Step) -> bool:
    """Whether a file was on disk at the last run, and is not now."""
    return step.pair.found is None and step.agreed is not None and not step.is_folder


def _was_excluded(step: Step) -> bool:
    """Whether a file would be removed that may have gone on one side to save space."""
    return step.act in (Act.REMOVE, Act.DELETE) and step.agreed is not None and step.agreed.was_excluded


async def first_removal(client: Client, key: str, gone: Sequence[Step]) -> str:
    """When the first of these files was removed from the key folder `key`, as `restore --since` takes it.

    Without it, `restore -r` also brings back what was removed or renamed on purpose before. Empty: unknown.
    """
    keys = {step.pair.key for step in gone}
    first_ms = 0
    with contextlib.suppress(DfsError):
        async for entry in removed_below(client, key):
            if entry.key in keys:
                first_ms = min(first_ms or entry.stored_ms, entry.stored_ms)
    return datetime.fromtimestamp(first_ms // 1000).isoformat() if first_ms else ""


class Checked(NamedTuple):
    """What a run may do. `held`: parts of the folder that are left alone. `doubt`: why `gone` must not be removed, or
    nothing may be done if that is empty.

    `mounts`: to remember for the next run.
    """

    steps: list[Step]
    held: list[Unconfirmed]
    doubt: Unconfirmed | None
    mounts: set[Path]
    gone: Sequence[Step] = ()


class Guard:
    """Looks at the steps of a run before the first one is done."""

    def __init__(self, root: Root, agreement: SyncBase, options: SyncOptions) -> None:
        self._folder, self._key, self._agreement = Path(os.path.realpath(root.path)), root.key, agreement
        self._confirmed, self._most = options.confirmed, options.confirmed or options.max_delete
        self._answer = options.answer
        self.left_alone = set[str]()  # the key folders of disks where nothing is changed

    def check(self, steps: list[Step], survivors: Overlap | None) -> Checked:
        """`survivors`: None if only a part was compared. Blocks."""
        now = {mount.path for mount in mounts_of(self._folder)}
        known = self._agreement.mounts() or now
        held: list[Unconfirmed] = []
        same = {
            path for path in known & now if survivors is not None and not survivors.has_files_below(self._key_of(path))
        }
        for before, after in self._changed_mounts(known, now, same):
            mount = max(before | after, key=lambda path: len(path.parts))
            rest = [step for step in steps if not self._is_in(step, mount)]
            if survivors is None:
                steps = rest  # until everything is compared
                self.left_alone.add(self._key_of(mount))
                continue
            gone = [step for step in steps if self._is_in(step, mount) and _is_missing(step)]
            if self._confirmed or not gone:
                known = known - before | after  # its files are here all the same
                continue
            gone = [step for step in gone if step.act is not Act.KEEP]
            if not gone:
                continue
            if self._answer.holds(_keys(gone)):
                known = known - before | after
                continue
            state = "is mounted, unlike at" if mount in after else "is not mounted, as it was at"
            if before == after:
                state = "may be another disk than at"
            text = f"{state} the last run, and lacks {_files(gone)}. Nothing was changed there"
            doubt = self._doubt(mount, text, gone, "--yes")
            if self._folder.is_relative_to(mount):
                return Checked(steps, held, doubt, known)
            held.append(doubt)
            steps = rest
            self.left_alone.add(self._key_of(mount))
        excluded = [step for step in steps if _was_excluded(step)]
        if excluded and not self._confirmed and not self._answer.holds(_keys(excluded)):
            fact = f"{self._named(excluded)} were excluded at the last run, so the other side keeps them"
            text, wish = f"{fact}. To remove them, run sync once with --yes", f"remove {_files(excluded)} there, too"
            about = asked_about(_keys(excluded))
            held.append(Unconfirmed(str(self._folder), text, len(excluded), wish, fact, about))
            steps = [step for step in steps if not _was_excluded(step)]
        gone = [step for act in (Act.REMOVE, Act.DELETE) for step in self._in_doubt(steps, act, survivors)]
        if self._answer.holds(_keys(gone)):
            gone = []
        return Checked(steps, held, self.too_many(gone) if gone else None, known, gone)

    def _changed_mounts(
        self, known: set[Path], now: set[Path], lost: set[Path]
    ) -> Iterator[tuple[set[Path], set[Path]]]:
        """What was mounted at the last run, and what is now. First comes the file system with the folder itself.

        `lost`: file systems without any known file, as after another disk was mounted there.
        """
        before, after = ({path for path in some if self._folder.is_relative_to(path)} for some in (known, now))
        if before != after:
            yield before, after
        for mount in sorted((known - before) ^ (now - after) | lost - before):
            yield known & {mount}, now & {mount}

    def _key_of(self, mount: Path) -> str:
        """The key folder of a file system."""
        if self._folder.is_relative_to(mount):
            return self._key
        return "/".join((self._key, *map(key_part, mount.relative_to(self._folder).parts)))

    def _is_in(self, step: Step, mount: Path) -> bool:
        return is_below(step.pair.key, self._key_of(mount))

    def _in_doubt(self, steps: Sequence[Step], act: Act, survivors: Overlap | None) -> list[Step]:
        """The files that must not be removed by this act without a confirmation."""
        gone = removed(steps, act)
        if self._most is not None:
            return gone if len(gone) > self._most else []
        if len(gone) < GONE_MIN:
            if act is Act.DELETE and all(step.agreed is None for step in gone):
                return []  # these were probably never in the store, so they will be kept
            adds = Act.STORE if act is Act.REMOVE else Act.RETRIEVE
            new = sum(step.act is adds and None in step.pair and not step.is_folder for step in steps)
            if len(gone) <= new and not any(step.is_strange for step in gone):
                return []
        if survivors is None:
            are_few = 0 < self._agreement.files() <= len(gone)
        else:
            are_few = survivors.are_few([step.pair.key for step in gone], on_disk=act is Act.REMOVE)
        return gone if are_few else [step for step in gone if step.agreed is not None and step.agreed.was_doubted]

    def too_many(self, gone: Sequence[Step], removed_at: str = "") -> Unconfirmed:
        """Why these files must not be removed without a confirmation. `removed_at`: as of `first_removal`."""
        if self._most is not None:
            reason = f"more than {self._most:,} files would be removed at once. None of them was"
        elif gone[0].act is Act.DELETE:
            reason = f"has {_files(gone)} that {self._key}/ in the store has lost. They were not deleted"
        else:
            state = f"lacks {_files(gone)}" if has_files(self._folder) else "is empty"
            reason = f"{state}, as if a disk were not mounted or another one were. Nothing was removed from the store"
        option = "--yes" if self._most is None else f"--max-delete {len(gone)}"
        return self._doubt(self._folder, reason, gone, option, removed_at)

    def _doubt(self, path: Path, reason: str, gone: Sequence[Step], option: str, removed_at: str = "") -> Unconfirmed:
        """Say what a confirmation does, and how to get the files back instead."""
        does, instead, wish = [], [], []
        if lost := [step for step in gone if step.act is Act.REMOVE]:
            does.append(f"removes {self._named(lost)} from {self._key}/ in the store, too")
            command = f"dfs-core sync {shlex.quote(str(self._folder))} {shlex.quote(self._key)} --down --yes"
            instead.append(f". To bring them back onto the disk instead, run '{command}'")
            wish.append(f"remove {_files(lost)} from {self._key}/ in the store, too")
        if lost := [step for step in gone if step.act is Act.DELETE]:
            does.append(f"deletes {self._named(lost)} here, too")
            command = f"dfs-core restore -r {shlex.quote(self._key)}{f' --since {removed_at}' if removed_at else ''}"
            instead.append(f". To bring them back to the store instead, run '{command}'")
            wish.append(f"delete {_files(lost)} in {path}, too")
        if lost := [step for step in gone if step.act is Act.RETRIEVE]:
            does.append(f"retrieves {self._named(lost)} again")
            wish.append(f"retrieve {_files(lost)} to {path}")
        text = f"{reason}. With {option}, sync {' and '.join(does)}{''.join(instead)}"
        return Unconfirmed(str(path), text, len(gone), " and ".join(wish), reason, asked_about(_keys(gone)))

    def _named(self, steps: Sequence[Step]) -> str:
        """ "5 files (a.jpg, b/c.jpg, d.jpg, …)"."""
        names = [step.pair.key.removeprefix(f"{self._key}/") for step in steps[:_NAMED]]
        more = ["…"] if len(steps) > _NAMED else []
        return f"{_files(steps)} ({', '.join([*names, *more])})"


def _keys(steps: Sequence[Step]) -> list[str]:
    return [step.pair.key for step in steps]


def _files(steps: Sequence[Step]) -> str:
    return f"{len(steps):,} file{'s' * (len(steps) != 1)}"


async def unconfirmed(client: Client) -> NoMajority:
    """The error for a change that needs a complete list of keys, if no leader has confirmed it."""
    status = await client.status()
    up = {peer.node for peer in status.peers if peer.liveness in ("self", "up")}
    missing = [voter for voter in status.voters if voter not in up]
    why = "" if status.leader else next(iter(status.reasons), "")
    return NoMajority(missing, "; the list of stored files may be out of date", why=why)
