"""Keep the table `author`, which gives the ids in `version.stored_by` their names.

No row is ever deleted, so that a name outlasts its access key or machine. An access key gets its row when it is
created. The names of members are not known to the applier, so the leader proposes them (`server/author_names.py`).
"""

from __future__ import annotations

from dfs_core.catalog.apply_context import ApplyContext, require, require_level
from dfs_core.catalog.schema import Rows
from dfs_core.encoding.commands import NameAuthor, Outcome
from dfs_core.limits import AUTHOR_NAME_BYTES_MAX
from dfs_core.model.copies.layout import LEVEL_AUTHORS
from dfs_core.model.history.authors import ANYONE, access_key_author
from dfs_core.model.ids import NodeId
from dfs_core.model.shared_links import LINK


def name_author(context: ApplyContext, command: NameAuthor) -> Outcome:
    """Record the name of a member, in place of its earlier one."""
    require_level(context, LEVEL_AUTHORS)
    require(len(command.author) == NodeId.size, "malformed command: an author's id must be 32 bytes")
    require(
        0 < len(command.name.encode()) <= AUTHOR_NAME_BYTES_MAX,
        f"malformed command: an author's name must be 1 to {AUTHOR_NAME_BYTES_MAX} bytes",
    )
    context.rows.name_authors({command.author: command.name})
    return context.applied()


def access_key_created(rows: Rows, name: str) -> None:
    if rows.counter("level") >= LEVEL_AUTHORS:
        rows.name_authors({access_key_author(name): name})


def name_existing_access_keys(rows: Rows) -> None:
    """Fill the new table with the access keys that were created before the cluster reached LEVEL_AUTHORS."""
    links = "SELECT subject FROM granted WHERE can = ?"
    query = f"SELECT name FROM access WHERE CAST(access_key_id AS BLOB) NOT IN ({links})"
    names = [ANYONE, *(name for (name,) in rows.execute(query, (LINK,)))]
    rows.name_authors({access_key_author(name): name for name in names})
