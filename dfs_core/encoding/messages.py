"""The table of all message classes, by tag.

The classes are collected from the modules that define them, so a new class there is automatically known to both codecs,
to the tests of all messages, and to `tools/manual/protocol.py`.
"""

from __future__ import annotations

from types import ModuleType
from typing import get_args

import msgspec

from dfs_core.encoding import (
    admin_messages,
    alert_messages,
    autolock_messages,
    autolock_switch_messages,
    batch_lookup_messages,
    choice_messages,
    cluster_lock_messages,
    cluster_lock_node_messages,
    control_messages,
    delta_messages,
    disk_messages,
    folder_move_messages,
    gateway_messages,
    job_messages,
    link_messages,
    md5_messages,
    peer_messages,
    quota_messages,
    shared_address_messages,
    space_messages,
    sync_checkpoint_messages,
    synced_folder_messages,
    trash_messages,
)
from dfs_core.encoding.message_base import NODES, Done, Failed, Message
from dfs_core.model.consensus.raft_types import RaftMessage

RAFT_MESSAGES: tuple[type[msgspec.Struct], ...] = get_args(RaftMessage)


def declared_in(module: ModuleType) -> tuple[type[Message], ...]:
    """Return the message classes defined in `module`, in source order."""
    return tuple(
        value
        for value in vars(module).values()
        if isinstance(value, type) and issubclass(value, Message) and value.__module__ == module.__name__
    )


ALL_MESSAGES: tuple[type[msgspec.Struct], ...] = (
    Done,
    Failed,
    *declared_in(peer_messages),
    *RAFT_MESSAGES,
    *declared_in(control_messages),
    *declared_in(admin_messages),
    *declared_in(alert_messages),
    *declared_in(choice_messages),
    *declared_in(synced_folder_messages),
    *declared_in(link_messages),
    *declared_in(quota_messages),
    *declared_in(gateway_messages),
    *declared_in(shared_address_messages),
    *declared_in(batch_lookup_messages),
    *declared_in(space_messages),
    *declared_in(folder_move_messages),
    *declared_in(trash_messages),
    *declared_in(sync_checkpoint_messages),
    *declared_in(md5_messages),
    *declared_in(delta_messages),
    *declared_in(job_messages),
    *declared_in(autolock_switch_messages),
    *declared_in(disk_messages),
    *declared_in(autolock_messages),
    *declared_in(cluster_lock_node_messages),
    *declared_in(cluster_lock_messages),
)


def tag_of(message: type[msgspec.Struct]) -> str:
    """Return the wire tag of a message class. Raises TypeError if the class has none, and so is not a message."""
    tag = message.__struct_config__.tag
    if not isinstance(tag, str):
        raise TypeError(f"{message.__name__} has no tag")
    return tag


def senders_of(message: type[msgspec.Struct]) -> frozenset[str]:
    """Return the roles that may send this message unsolicited. Raft messages declare none; any node may send them."""
    return NODES if message in RAFT_MESSAGES else getattr(message, "senders", frozenset())


def permission_for(message: type[msgspec.Struct]) -> str:
    """Return the permission that an operator needs to send this message."""
    return getattr(message, "right", "manage")


BY_TAG: dict[str, type[msgspec.Struct]] = {tag_of(message): message for message in ALL_MESSAGES}

assert len(BY_TAG) == len(ALL_MESSAGES), "two messages have the same tag"
