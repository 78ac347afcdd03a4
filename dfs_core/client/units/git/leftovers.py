"""Recognise the files that a stored git directory has only because an earlier release never removed them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from dfs_core.client.routine_notes import Routine
from dfs_core.client.units.git.names import HEAD, PACKED_REFS, GitFileRole, role_of
from dfs_core.client.units.git.state import Read, logged_tips, packed_refs, tip_in
from dfs_core.encoding.control_messages import KeyEntry

_OPERATION = re.compile(r"(?:MERGE|CHERRY_PICK|REVERT)_HEAD$|MERGE_(?:MSG|MODE)$|rebase-(?:merge|apply)/")


async def leftover_names(files: Mapping[str, KeyEntry], read: Read) -> set[str]:
    """Return the names of the locks among `files`, and of the files that git had deleted when the others were stored.

    `files` are the stored files of a git directory by name. Objects may be left out.
    """
    names = {name for name in files if role_of(name) is GitFileRole.TRANSIENT}
    if HEAD in files:
        names.update(await _packed_since(files, read), await _finished(files, read))
    return names


def leftover_notes(repository: str, names: Iterable[str]) -> Iterator[str]:
    """Yield the sentence that reports the leftovers, apart from locks, that a download omits."""
    if state := sorted(name for name in names if role_of(name) is GitFileRole.STATE):
        yield Routine(
            f"{repository}: not downloaded, because git had deleted them before the last upload: {', '.join(state)}"
        )


def _is_before(entry: KeyEntry, other: KeyEntry | None) -> bool:
    """Return whether `entry` was both written and stored before `other`."""
    return other is not None and entry.mtime_ns <= other.mtime_ns and entry.version < other.version


async def _packed_since(files: Mapping[str, KeyEntry], read: Read) -> list[str]:
    """Return the loose refs that hide a newer packed ref.

    The dates alone do not show this, because git also rewrites `packed-refs` when it deletes another ref.
    """
    packed_file = files.get(PACKED_REFS)
    older = [name for name, entry in files.items() if name.startswith("refs/") and _is_before(entry, packed_file)]
    if packed_file is None or not older:
        return []
    packed = packed_refs(await read(packed_file.key, packed_file.version))
    names = []
    for name in filter(packed.__contains__, older):
        loose = tip_in(await read(files[name].key, files[name].version))
        log = files.get(f"logs/{name}")
        tips = logged_tips(await read(log.key, log.version)) if log is not None and loose != packed[name] else []
        # After a conflict, the log may be that of the other machine, whose branch never was at the loose ref.
        has_moved_on = tips[-1:] == [packed[name]] and loose in tips
        was_collected = _is_before(files[name], files.get("objects/info/packs"))  # `git gc` packs all refs
        if loose != packed[name] and (has_moved_on or (tips[-1:] != [loose] and was_collected)):
            names.append(name)
    return names


async def _finished(files: Mapping[str, KeyEntry], read: Read) -> list[str]:
    """Return the files of a merge or rebase after which HEAD has moved on."""
    log = files.get(f"logs/{HEAD}")
    names = [name for name in files if _OPERATION.match(name)]
    running = {name.partition("/")[0] for name in names if not _is_before(files[name], log)}
    names = [name for name in names if name.partition("/")[0] not in running]
    head = await read(files[HEAD].key, files[HEAD].version) if names else b""
    return names if head.startswith(b"ref:") else []  # a rebase detaches HEAD
