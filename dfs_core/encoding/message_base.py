"""The base classes of all messages, which are frozen structs with an explicit tag.

The tag, not the class name, identifies a message on the wire. Unknown fields are ignored and new fields have defaults,
so that nodes of different releases can communicate; an unknown tag is an error. Ids and addresses are raw bytes;
handlers validate them by converting them to the types in `model/ids.py`.

A request names its response class in `reply`. `senders` lists the roles that may send a message unsolicited (for
`ClientRequest`, operators and local programs); `transport/sender_authorization.py` refuses all other roles. `right` is
the permission that an operator needs to send it (`server/members/operator_authorization.py`).
Responses and events have no senders. The bytes of chunks and files are not part of messages: they follow as DATA
frames with the id of their request (docs/protocol.md, "Exchanges").
"""

from __future__ import annotations

from typing import Any, ClassVar

import msgspec

# Roles of the other side of a link, for `senders`.
FULL = frozenset({"full"})
NODES = frozenset({"full", "vault"})
OPERATOR = frozenset({"operator"})
CLIENTS = frozenset({"operator", "local"})  # `local`: a program of the same user, on the control socket
LOCAL = frozenset({"local"})
JOINER = frozenset({"joiner"})  # a node that is not a member yet
RECOVERY = frozenset({"recovery"})  # the holder of the recovery sheet, authenticated as the recovery authority


class Message(msgspec.Struct, frozen=True):
    """The base class of all messages. By default a message has no response, and no role may send it unsolicited."""

    reply: ClassVar[type[msgspec.Struct] | None] = None
    right: ClassVar[str] = "manage"  # permission that an operator needs to send it (`model.member.PERMISSIONS`)
    senders: ClassVar[frozenset[str]] = frozenset()


class ClientRequest(Message, frozen=True):
    """The base class of the requests that operators and local programs may send."""

    senders = CLIENTS


class Failed(Message, frozen=True, tag="failed"):
    """The error response to any request. `errors.from_wire` rebuilds the exception from these fields."""

    code: str
    text: str
    facts: dict[str, Any] = {}


class Done(Message, frozen=True, tag="done"):
    """The response to a request that succeeded and has no other result."""
