"""The nodes that the kernel refers to by their inode numbers.

The kernel keeps every name that a program has looked up for as long as the machine has free memory, and the mount must
keep a node for each. To bound its own memory, the mount makes the kernel drop the least recently used names.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections import OrderedDict
from itertools import islice
from pathlib import Path

from dfs_core.mount.connection import os_error
from dfs_core.mount.tree import Directory, Node

_NODES_MAX = 40_000
_DROPPED_AT_ONCE = 4_000


class InodeTable:
    """Nodes by inode number, least recently used first."""

    def __init__(self, root: Directory, mount_point: Path) -> None:
        self._nodes: OrderedDict[int, Node] = OrderedDict({root.inode: root})
        self._mount_point = mount_point
        self._added = 0  # since the last call of `surplus` that returned nodes
        root.references = root.uses = 1

    def __getitem__(self, inode: int) -> Node:
        try:
            return self._nodes[inode]
        except KeyError:
            raise os_error(errno.ESTALE) from None

    def add_reference(self, found: Node) -> Node:
        """Count a lookup that has returned `found`, and return the node that the table has for it."""
        node = self._nodes.setdefault(found.inode, found)
        if node is found:
            self._added += 1
            if node.parent is not None:
                node.parent.uses += 1
        node.mode = found.mode
        node.references += 1
        self._nodes.move_to_end(node.inode)
        return node

    def forget(self, inode: int, references: int) -> None:
        """Subtract lookups that the kernel has dropped, and remove the node after the last one."""
        node = self._nodes.get(inode)
        if node is not None and node.parent is not None:
            node.references -= references
            if node.references <= 0:
                del self._nodes[inode]
                node.parent.uses -= 1

    def has_room(self, count: int) -> bool:
        return len(self._nodes) + count <= _NODES_MAX

    def surplus(self) -> list[Node]:
        """Return the unused nodes that the kernel should drop now. Usually there are none."""
        if len(self._nodes) <= _NODES_MAX or self._added < _DROPPED_AT_ONCE // 2:
            return []
        self._added = 0
        unused = list(islice((node for node in self._nodes.values() if not node.uses), _DROPPED_AT_ONCE))
        for node in unused:
            self._nodes.move_to_end(node.inode)
        return unused

    def without_working_directories(self, nodes: list[Node]) -> list[Node]:
        """Leave out the working directories of processes, for which `getcwd` would fail. Does blocking I/O."""
        if not any(isinstance(node, Directory) for node in nodes):
            return nodes
        working = set()
        for process in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                working.add(os.readlink(f"/proc/{process}/cwd"))
        return [node for node in nodes if not isinstance(node, Directory) or self._path_of(node) not in working]

    def _path_of(self, node: Node) -> str:
        names = []
        while node.parent is not None:
            names.append(node.name)
            node = node.parent
        return "/".join([str(self._mount_point), *reversed(names)])
