"""What each command does with the files of a folder, as data. Everything else is the same for all of them."""

from __future__ import annotations

from enum import Enum, StrEnum, auto
from typing import NamedTuple


class Direction(StrEnum):
    """Which side follows the other."""

    UP = "up"  # the store follows the folder
    DOWN = "down"
    BOTH = "both"


class Reads(Enum):
    """Which files of the stored size are read, to know whether they have the stored content."""

    DOUBTFUL = auto()
    ALL = auto()


class Links(Enum):
    """What a symbolic link on disk is."""

    FOLLOW = auto()  # the file that it leads to
    AS_STORED = auto()  # a link if the store has it as a link
    KEEP = auto()  # a link


class Gone(Enum):
    """What happens if a file is deleted between the comparison and its turn."""

    IGNORE = auto()
    TELL = auto()  # it may have been renamed


class FolderPolicy(NamedTuple):
    """`removes`: what one side no longer has is removed on the other.

    `agreed_only`: but only what both sides had.
    `expects`: a version is only replaced if it is the one that was compared.
    """

    leads: Direction = Direction.UP
    removes: bool = False
    agreed_only: bool = False
    reads: Reads = Reads.DOUBTFUL
    links: Links = Links.FOLLOW
    expects: bool = False
    gone: Gone = Gone.IGNORE


STORE = FolderPolicy()
CHECK = FolderPolicy(reads=Reads.ALL, links=Links.AS_STORED, gone=Gone.TELL)
SYNC = {
    Direction.UP: FolderPolicy(links=Links.AS_STORED, gone=Gone.TELL),
    Direction.DOWN: FolderPolicy(Direction.DOWN, links=Links.AS_STORED, gone=Gone.TELL),
    Direction.BOTH: FolderPolicy(Direction.BOTH, agreed_only=True, links=Links.AS_STORED, expects=True, gone=Gone.TELL),
}


def sync_policy(
    leads: Direction, *, delete: bool = False, checksum: bool = False, keep_links: bool = False
) -> FolderPolicy:
    """The policy of `sync` with these options."""
    policy = SYNC[leads]._replace(removes=delete)
    policy = policy._replace(reads=Reads.ALL) if checksum else policy
    return policy._replace(links=Links.KEEP) if keep_links else policy
