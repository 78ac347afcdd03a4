"""`dfs-core history` without a key: list the newest changes of all files."""

from __future__ import annotations

from functools import partial

from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.terminal import say
from dfs_core.client import Client, KeyEntry
from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.client.texts.author_text import author_text
from dfs_core.client.texts.rename_text import rename_note
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.util.format import counted, format_size, format_wall


async def list_newest(client: Client, limit: int, *, as_json: bool) -> int:
    """Print the newest `limit` changes, and return the exit code."""
    titles = ("VERSION", "SIZE", "STORED", "BY", "KEY", "")
    left = limit
    fetch = partial(client.page_newest, limit=min(limit + 1, LIST_PAGE_MAX))  # the last one shows that more follow
    async for page in pages_before(fetch):
        entries = page.entries[:left]
        left -= len(entries)
        if as_json:
            out_json(*entries)
        elif entries:
            out_table(titles, map(_row, entries), right=frozenset((0, 1)))
            titles = ("", "", "", "", "", "")
        if len(entries) < len(page.entries):
            say(f"older changes are not shown; --limit lists more than {counted(limit, 'change')}")
            break
    if left == limit:
        say("there are no changes yet")
    return 0


def _row(entry: KeyEntry) -> tuple[str, ...]:
    size = "renamed" if entry.renamed_to else "removed" if entry.removed else format_size(entry.size)
    note = rename_note(entry, entry.key)
    return str(entry.version), size, format_wall(entry.stored_ms), author_text(entry), entry.key, note
