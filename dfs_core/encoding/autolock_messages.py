"""Messages that unlock a node with autolock, and that give its keepers their keys (docs/internals/autolock.md)."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.message_base import FULL, JOINER, LOCAL, ClientRequest, Done, Message


class Unlock(Message, frozen=True, tag="unlock"):
    """A request to unlock the node with its passphrase or a recovery sheet. An unlocked node ignores it.

    `key_file` has the bytes from which `text` was decoded, since they may be those of the node's key file.
    """

    text: str
    key_file: bytes = b""
    reply = Done
    senders = LOCAL


class UnlockAllowed(Message, frozen=True, tag="unlock_allowed"):
    """The names of the running keepers that will give a locked node its key."""

    keepers: list[str]


class AllowUnlock(ClientRequest, frozen=True, tag="allow_unlock"):
    """A request to let the keepers unlock `node` once, from any network and however long it has been away."""

    node: str
    reply = UnlockAllowed


class WaiveUnlockRules(Message, frozen=True, tag="waive_unlock_rules"):
    """AllowUnlock, passed on to a possible keeper. The request is refused if the receiver has no key for `node`."""

    node: bytes
    reply = Done
    senders = FULL


class UnlockRules(msgspec.Struct, frozen=True):
    """The cluster settings `unlock_within` and `unlock_from`, for keepers without a catalog."""

    within_ms: int
    from_anywhere: bool


class UnlockKeyOffered(Message, frozen=True, tag="unlock_key_offered"):
    """The response to OfferUnlockKey.

    `held` is the digest of the ticket whose key the keeper has now, or empty. `machine` is equal for the nodes of one
    machine.
    """

    held: bytes
    machine: bytes


class OfferUnlockKey(Message, frozen=True, tag="offer_unlock_key"):
    """A new key for the sender's disk. The keeper replaces the earlier one once the sender has asked for this one."""

    ticket: bytes
    key: bytes
    rules: UnlockRules
    reply = UnlockKeyOffered
    senders = FULL


class DropUnlockKey(Message, frozen=True, tag="drop_unlock_key"):
    """A request to delete the key that the receiver keeps for the sender."""

    reply = Done
    senders = FULL


class UnlockKeyTold(Message, frozen=True, tag="unlock_key_told"):
    """The response to AskUnlockKey."""

    key: bytes


class AskUnlockKey(Message, frozen=True, tag="ask_unlock_key"):
    """A locked node's request for the key of the slot with `ticket`. The node cannot read its certificate yet."""

    ticket: bytes
    reply = UnlockKeyTold
    senders = JOINER
