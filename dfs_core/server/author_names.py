"""Give the authors of changes their names, and keep the names of members in the catalog's table `author` current.

A member owns its name, and announces it outside the log (`node_names.py`). The table has a copy, so that the name
outlasts the member, and comes back with a restore.
"""

from __future__ import annotations

from dfs_core.catalog.apply import Applier
from dfs_core.encoding.commands import NameAuthor
from dfs_core.model.copies.layout import LEVEL_AUTHORS
from dfs_core.model.history.authors import access_key_author
from dfs_core.model.ids import NodeId
from dfs_core.model.members.node_names import ID_SUFFIX_HEX
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.node_names import NameRegistry


class AuthorNames:
    def __init__(self, context: NodeContext, applier: Applier, members: NameRegistry) -> None:
        self._context = context
        self._applier = applier
        self._members = members

    def name_of(self, author: bytes) -> str:
        """Return the name for a version's `stored_by`, or "" if that is empty. May be called from any thread."""
        if name := self._applier.author_names.get(author):
            return name
        return self._members.label(NodeId(author)) if author else ""  # the table is missing, or a moment behind

    def next_change(self) -> NameAuthor | None:
        """Return the command for a member whose name the table lacks, or None if the table is current."""
        if self._applier.level < LEVEL_AUTHORS:
            return None
        recorded = self._applier.author_names
        for member in self._context.members.layout.members:
            node = member.node
            if member.role == "vault" or (node.digest in recorded and not member.listed):
                continue
            name = self._members.label(node) if member.listed else self._members.labels_among([node])[str(node)]
            if name == node.short:  # this node has not learned its name
                continue
            if access_key_author(name) in recorded:  # a machine chooses its own name, and must not pass for the key
                name = f"{name}-{str(node)[:ID_SUFFIX_HEX]}"
            if name != recorded.get(node.digest):
                return NameAuthor(self._context.token(16), node.digest, name)
        return None
