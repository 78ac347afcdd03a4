"""Messages of `rm --purge` about versions that renamed files have under other names."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from dfs_core.cli.terminal import printable
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.limits import PURGE_NAMES_MAX
from dfs_core.util.format import shell_word

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import KeysRemoved

_SHOWN_MAX = 20


def purge_notes(outcomes: Sequence[KeysRemoved]) -> Iterator[str]:
    """Yield the lines that name what a purge deleted under other names, and what it left under the given ones."""
    earlier = [key for each in outcomes for key in each.earlier_keys if not is_folder_key(key)]
    for key in earlier[:_SHOWN_MAX]:
        yield f"also purged the versions under the earlier name {printable(key)}"
    if more := earlier[_SHOWN_MAX:]:
        at_least = "at least " * any(len(each.earlier_keys) == PURGE_NAMES_MAX for each in outcomes)
        yield f"also purged the versions under more earlier names ({at_least}{len(more)})"
    kept = [(old, now) for each in outcomes for now, old in each.kept.items() if not is_folder_key(old)]
    for old, now in kept[:_SHOWN_MAX]:
        yield (
            f"versions stored as {printable(old)} remain, because that file was renamed to {printable(now)};"
            f" to purge it with all its versions: dfs-core rm --purge {shell_word(now)}"
        )
    if kept[_SHOWN_MAX:]:
        yield "versions of more renamed files remain; purge those above, then repeat this command to list the next"
