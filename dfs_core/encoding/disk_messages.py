"""Requests that list, add and remove the disks of a node (`store/disks/node_disks.py`)."""

from __future__ import annotations

from dfs_core.encoding.message_base import LOCAL, ClientRequest, Message
from dfs_core.model.disk_report import DiskReport


class DisksListed(Message, frozen=True, tag="disks_listed"):
    """The response to ListDisks."""

    disks: list[DiskReport]


class ListDisks(ClientRequest, frozen=True, tag="list_disks"):
    """A request for the disks on which the node keeps chunks."""

    reply = DisksListed
    right = "read"


class DiskChanged(Message, frozen=True, tag="disk_changed"):
    """The disk that a node has added or is removing, and the node's `capacity` from now on.

    `beside` names the node's other disks on the same file system.
    """

    disk: DiskReport
    capacity: int
    beside: list[str] = []


class AddDisk(Message, frozen=True, tag="add_disk"):
    """A request to keep chunks in the directory with the absolute `path`, or to change the capacity of that disk."""

    path: str
    capacity: int | None = None
    reply = DiskChanged
    senders = LOCAL


class RemoveDisk(Message, frozen=True, tag="remove_disk"):
    """A request to move all chunks off the disk with the absolute `path`, and then to stop using it."""

    path: str
    reply = DiskChanged
    senders = LOCAL
