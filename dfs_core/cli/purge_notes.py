"""Notes that `rm --purge` prints about renamed files, whose history is spread over several keys."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING

from dfs_core.cli.terminal import printable
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.read_scope import confirmed_reads
from dfs_core.errors import DfsError
from dfs_core.limits import PURGE_NAMES_MAX
from dfs_core.util.format import shell_word

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.encoding.control_messages import KeysRemoved

_SHOWN_MAX = 20


async def purge_notes(client: Client, outcomes: Sequence[KeysRemoved]) -> AsyncIterator[str]:
    """Yield the notes to print after a purge that involved renamed files.

    They list the earlier names of purged files, whose versions were deleted too. They also list the versions that were
    kept because their file has since been renamed.
    """
    earlier = [key for each in outcomes for key in each.earlier_keys if not is_folder_key(key)]
    for key in earlier[:_SHOWN_MAX]:
        yield f"also purged the versions under the earlier name {printable(key)}"
    if more := earlier[_SHOWN_MAX:]:
        at_least = "at least " * any(len(each.earlier_keys) == PURGE_NAMES_MAX for each in outcomes)
        yield f"also purged the versions under more earlier names ({at_least}{len(more)})"
    kept = [(old, now) for each in outcomes for now, old in each.kept.items() if not is_folder_key(old)]
    for old, now in kept[:_SHOWN_MAX]:
        remain = f"versions stored as {printable(old)} remain, because that file was renamed to {printable(now)}"
        if await _has_only_versions_of(client, now, old):
            yield f"{remain}; to delete {printable(now)} permanently too: dfs-core rm --purge {shell_word(now)}"
        else:
            yield (
                f"{remain}. Purging {printable(now)} would also delete other content, which may be that of another"
                f" file; see 'dfs-core history {shell_word(now)}'. To keep only its current version, copy it to a new"
                " key, purge it, and move the copy back"
            )
    if kept[_SHOWN_MAX:]:
        yield "versions of more renamed files remain; they are listed once those above are purged"


async def _has_only_versions_of(client: Client, key: str, old: str) -> bool:
    """Return whether every version in the history of `key` was stored under the file's earlier name `old`.

    Any other version may be the content of a different file, for example one that the rename overwrote. Returns False
    if the history cannot be confirmed.
    """
    with contextlib.suppress(DfsError), confirmed_reads():
        async with contextlib.aclosing(client.history(key)) as entries:
            async for entry in entries:
                if not (entry.removed or entry.renamed_from or entry.key == old):
                    return False
        return True
    return False
