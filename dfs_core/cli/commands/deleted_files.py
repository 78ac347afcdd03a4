"""`dfs-core ls --deleted`: list the deleted files and folders that can still be restored."""

from __future__ import annotations

import sys
from functools import partial

from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import Client, DeletedEntry
from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.util.format import format_size, format_wall


async def list_deleted(client: Client, prefix: str, *, null: bool, as_json: bool) -> int:
    """Print the deleted files that begin with `prefix`, newest first, and return the exit code."""
    titles = ("DELETED", "BY", "FILES", "SIZE", "KEY")
    has_files = False
    async for page in pages_before(partial(client.page_deleted, prefix)):
        if not page.entries:
            break
        has_files = True
        if as_json:
            out_json(*page.entries)
        elif null:
            for entry in page.entries:
                out(printable(entry.key) if sys.stdout.isatty() else entry.key, end="\0")
        else:
            out_table(titles, map(_row, page.entries), right=frozenset((2, 3)))
            titles = ("", "", "", "", "")
    if not has_files:
        say(f"no deleted file begins with {prefix!r}" if prefix else "there are no deleted files")
    return 0


def _row(entry: DeletedEntry) -> tuple[str, ...]:
    files = "" if entry.last else f"{entry.files:,}"
    return format_wall(entry.deleted_ms), entry.author, files, format_size(entry.size), entry.key
