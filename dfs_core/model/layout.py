"""The layout: the cluster's members at one log index and the number of copies of each chunk.

This is all that placement needs, as one immutable value. Nodes that have applied the same entries have equal layouts
and therefore place every chunk alike. `revision` is the log index of the last change.

**Levels.** Nodes of several releases work in one cluster while it is upgraded, and all must apply each log entry alike.
Commands and placement rules that an older release does not know belong to a level. `LEVEL` is the newest one that this
program knows; each node reports its own. The leader raises the cluster's level once every member knows it and the
cluster needs it (`replication/workers/feature_level.py`). From that log entry on, older releases cannot join, apply the
log or open the catalog; a cluster that does not need the level can still go back to an older release.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property

from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_DEFAULT, COPIES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.member import Member, Role


@dataclass(frozen=True)
class Layout:
    """The member list at log index `revision`, and how many copies of each chunk are wanted."""

    revision: int
    members: tuple[Member, ...]
    copies: int = COPIES_DEFAULT
    vault_copies: int = 0  # how many of them belong on vaults; 0: vaults and full nodes are treated alike

    def __post_init__(self) -> None:
        if not 1 <= self.copies <= COPIES_MAX:
            raise InvalidInput(f"copies are 1 to {COPIES_MAX}, not {self.copies}")
        if not 0 <= self.vault_copies <= COPIES_MAX:
            raise InvalidInput(f"copies on vaults are 0 to {COPIES_MAX}, not {self.vault_copies}")
        if len({member.node for member in self.members}) != len(self.members):
            raise InvalidInput("a layout names each member once")

    # The cache in placement.py hashes layouts often; this avoids hashing every certificate.
    def __hash__(self) -> int:
        return hash((self.revision, self.copies, self.vault_copies, len(self.members)))

    @cached_property
    def _by_node(self) -> dict[NodeId, Member]:
        return {member.node: member for member in self.members}

    @cached_property
    def _storing(self) -> tuple[Member, ...]:
        return tuple(member for member in self.members if member.placed)

    @cached_property
    def witnesses(self) -> frozenset[NodeId]:
        """The vaults that may vote."""
        return frozenset(each.node for each in self.members if each.witness and each.listed)

    @cached_property
    def guests(self) -> frozenset[NodeId]:
        """The storing nodes that come and go. Their copies are additional ones, as far as there are enough others."""
        guests = frozenset(each.node for each in self._storing if each.comes_and_goes)
        return guests if len(guests) < len(self._storing) else frozenset()

    @cached_property
    def without_guests(self) -> Layout:
        """The layout of the nodes that are expected to be there."""
        return replace(self, members=tuple(each for each in self.members if each.node not in self.guests))

    @cached_property
    def vaults(self) -> frozenset[NodeId]:
        """The vaults that store chunks, in any state except removed."""
        return frozenset(
            each.node for each in self.members if each.role == "vault" and each.listed and each.stores_chunks
        )

    def member(self, node: NodeId) -> Member | None:
        """The member with this id; it may be a removed one."""
        return self._by_node.get(node)

    def has_role(self, node: NodeId, role: Role) -> bool:
        """Whether this is a known member with this role."""
        member = self.member(node)
        return member is not None and member.role == role

    def storing(self) -> tuple[Member, ...]:
        """The members that chunks are placed on: joined full and vault nodes with capacity, in list order."""
        return self._storing

    @cached_property
    def keeping(self) -> frozenset[NodeId]:
        """The members that may have chunks, also while they are out or draining."""
        return frozenset(member.node for member in self.members if member.stores_chunks and member.listed)

    def wanted_copies(self, copies: int = 0) -> int:
        """R: the setting `copies`, or the number that a folder has chosen, limited to the number of storing members.

        Members that are out or draining count, so losing a node does not lower R.
        """
        return min(copies or self.copies, len(self.keeping))

    def copies_by_kind(self) -> tuple[int, int]:
        """How many copies of each chunk belong on vaults and how many on full nodes, if `vault_copies` is set.

        With several copies, at least one is on a full node, so losing all vaults loses no chunk. If there are too few
        nodes of one kind, the other gets more.
        """
        vaults = sum(member.role == "vault" for member in self._storing)
        others = len(self._storing) - vaults
        copies = min(self.wanted_copies(), len(self._storing))
        wanted = min(self.vault_copies, max(1, copies - 1))
        on_vaults = min(vaults, max(wanted, copies - others))
        return on_vaults, copies - on_vaults

    def expected_copies(self, copies: int = 0) -> int:
        """R without the nodes that come and go, unless there are no others."""
        holding = [member for member in self.members if member.stores_chunks and member.listed]
        return min(copies or self.copies, sum(not member.comes_and_goes for member in holding) or len(holding))

    def durable_copies(self, copies: int = 0) -> int:
        """W = ⌊R/2⌋+1: the copies of each chunk that must be on disk before a version is committed.

        R is that of the nodes that are expected to be there, so nobody misses the others.
        """
        return self.expected_copies(copies) // 2 + 1


KEEPS_ON_VAULTS = 1  # the log sets how many copies of a chunk belong on vaults
SERVES_OBJECTS = 2  # versions with attributes or several parts, and access keys; raised by the first of them
LIMITS_RIGHTS = 3  # operators and access keys with limited rights, and who created them
COMES_AND_GOES = 4  # nodes that are often away, and witnesses; raised by the first of them
LOCKS_VERSIONS = 5  # versions that nobody may delete before a time, and removals of keys that do not exist
CHOOSES_COPIES = 6  # folders with a number of copies of their own; raised by the first of them
TAKES_SECRETS = 7  # access keys whose secret comes from another service; raised by the first of them
LEVEL = TAKES_SECRETS


def needed_level(layout: Layout) -> int:
    """The level that this cluster's members need. What is stored may need a higher one."""
    if any(each.role == "operator" and each.listed for each in layout.members):
        return LIMITS_RIGHTS
    return KEEPS_ON_VAULTS if any(each.role == "vault" and each.listed for each in layout.members) else 0


def members_below(layout: Layout, level: int, levels: Mapping[NodeId, int]) -> tuple[NodeId, ...]:
    """The members that have not reported `level` or a higher one. Includes members that are out: they may return."""
    nodes = (each.node for each in layout.members if each.is_node)
    return tuple(node for node in nodes if levels.get(node, 0) < level)
