"""The policies by which `store -r`, `check` and `sync` differ when they compare a directory with a folder."""

from __future__ import annotations

from enum import Enum, StrEnum, auto
from typing import NamedTuple


class Direction(StrEnum):
    """The direction in which a sync copies changes: to the cluster (UP), to the local directory (DOWN), or both."""

    UP = "up"
    DOWN = "down"
    BOTH = "both"


class ReadPolicy(Enum):
    """Says which local files are read and hashed, among those that have the same size as their stored version."""

    POSSIBLY_CHANGED = auto()
    ALL = auto()


class SymlinkPolicy(Enum):
    """The ways in which a command can treat a local symlink."""

    FOLLOW = auto()  # as the file that it points to
    AS_STORED = auto()  # as a symlink if the stored version is or was one, otherwise followed
    KEEP = auto()  # as a symlink


class VanishedPolicy(Enum):
    """What to do if a local file disappears after it was compared but before it is uploaded."""

    IGNORE = auto()
    REPORT = auto()  # report an error, since the file may have been renamed


class FolderPolicy(NamedTuple):
    """The settings that determine how a command compares and transfers the files of a directory.

    With `removes`, a file that is gone on one side is removed on the other. `shared_only` limits this to files that
    both sides had at the last sync. With `conditional_writes`, an upload succeeds only if the current version is still
    the one that was compared. With `outside_links`, stored symlinks are created even if they lead out of the directory.
    """

    direction: Direction = Direction.UP
    removes: bool = False
    shared_only: bool = False
    reads: ReadPolicy = ReadPolicy.POSSIBLY_CHANGED
    links: SymlinkPolicy = SymlinkPolicy.FOLLOW
    conditional_writes: bool = False
    vanished: VanishedPolicy = VanishedPolicy.IGNORE
    outside_links: bool = False

    @property
    def mirrors(self) -> bool:
        """Whether a sync removes whatever its source lacks, even without a sync base."""
        return self.removes and not self.shared_only


STORE = FolderPolicy()
CHECK = FolderPolicy(reads=ReadPolicy.ALL, links=SymlinkPolicy.AS_STORED, vanished=VanishedPolicy.REPORT)
SYNC = {
    Direction.UP: FolderPolicy(links=SymlinkPolicy.AS_STORED, vanished=VanishedPolicy.REPORT),
    Direction.DOWN: FolderPolicy(Direction.DOWN, links=SymlinkPolicy.AS_STORED, vanished=VanishedPolicy.REPORT),
    Direction.BOTH: FolderPolicy(
        Direction.BOTH,
        shared_only=True,
        links=SymlinkPolicy.AS_STORED,
        conditional_writes=True,
        vanished=VanishedPolicy.REPORT,
    ),
}


def sync_policy(
    direction: Direction,
    *,
    delete: bool = False,
    checksum: bool = False,
    keep_links: bool = False,
    outside_links: bool = False,
) -> FolderPolicy:
    """Return the policy for `dfs-core sync` with these command line options."""
    policy = SYNC[direction]._replace(removes=delete, outside_links=outside_links)
    policy = policy._replace(reads=ReadPolicy.ALL) if checksum else policy
    return policy._replace(links=SymlinkPolicy.KEEP) if keep_links else policy
