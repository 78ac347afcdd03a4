"""The base classes of all messages, which are frozen structs with an explicit tag.

The tag, not the class name, identifies a message on the wire. Different releases match fields by name, and ignore
unknown ones. A field may therefore go anywhere, but needs a default while the last release does not send it. It may be
deleted once the last release works without it (`tests/released/test_messages.py`). Ids and addresses are raw bytes;
handlers validate them by converting them to the types in `model/ids.py`.

A request names its response class in `reply`. `senders` lists the roles that may send a message unsolicited (for
`ClientRequest`, operators and local programs); `transport/sender_authorization.py` refuses all other roles. `right` is
the permission that an operator needs to send it (`server/members/operator_authorization.py`). Responses and events have
no senders. The bytes of chunks and files are not part of messages: they follow as DATA frames with the id of their
request (docs/internals/protocol.md, "Exchanges").

A receiver closes the connection when it gets an unknown tag, so a link refuses to send a message whose `protocol` is
newer than the version in the peer's HELLO. An older receiver ignores unknown fields. If that would give a wrong result,
list the field in `field_protocols`: the link then refuses the message unless the field has its default value. Both
marks are deleted once PROTOCOL_MIN has reached them, except on the messages for the holder of the recovery sheet, who
connects to nodes of every release.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, ClassVar, Protocol, TypeVar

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
    """The base class of all protocol messages, including the events that `Client.watch` yields.

    By default a message has no response, and no role may send it unsolicited.
    """

    reply: ClassVar[type[msgspec.Struct] | None] = None
    right: ClassVar[str] = "manage"  # permission that an operator needs to send it (`model.members.member.PERMISSIONS`)
    idempotent: ClassVar[bool] = False  # a repetition does no harm, although `right` is not "read"
    senders: ClassVar[frozenset[str]] = frozenset()
    protocol: ClassVar[int] = 1  # the protocol version that introduced the message, or 1 if every peer knows it
    field_protocols: ClassVar[Mapping[str, int]] = {}  # the same for later fields that a receiver must not ignore


class ClientRequest(Message, frozen=True):
    """The base class of the requests that operators and local programs may send."""

    senders = CLIENTS


if TYPE_CHECKING:
    import typing_extensions  # the type checker has it built in; `typing` has defaults only from Python 3.13

    Reply = typing_extensions.TypeVar("Reply", bound=Message, covariant=True, default=Message)
else:
    Reply = TypeVar("Reply", bound=Message, covariant=True)


class RequestFor(Protocol[Reply]):
    """The type of any message that declares `reply = Reply`. No class needs to derive from it.

    From a parameter of this type, the type checker infers the reply of each call. It cannot also know that the value
    is a `Message`, so the few functions that need both have a cast.
    """

    @property
    def reply(self) -> type[Reply]: ...


class Failed(Message, frozen=True, tag="failed"):
    """The error response to any request. `errors.from_wire` rebuilds the exception from these fields."""

    code: str
    text: str
    facts: dict[str, Any] = {}


class Done(Message, frozen=True, tag="done"):
    """The response to a request that succeeded and has no other result."""


def is_repeatable(request: Message) -> bool:
    """Return whether a client may send `request` again without knowing whether the node has carried it out."""
    return request.right == "read" or request.idempotent or getattr(request, "dry_run", False)


def protocol_of(kind: type[msgspec.Struct], field: str = "") -> int:
    """Return the protocol version that introduced the message class `kind` or, if given, its field `field`.

    Raises KeyError if `field` is not in the class's `field_protocols`. Raft messages do not derive from `Message`, but
    may also declare `protocol` and `field_protocols`.
    """
    protocol: int = getattr(kind, "field_protocols", {})[field] if field else getattr(kind, "protocol", 1)
    return protocol


def is_understood(message: msgspec.Struct, protocol: int) -> bool:
    """Return whether a receiver with this protocol version would understand `message`.

    It must know the message's class, and each field in `field_protocols` that differs from its default.
    """
    kind = type(message)
    return protocol >= protocol_of(kind) and all(
        getattr(message, name) == default for name, default in _unknown_fields(kind, protocol)
    )


@lru_cache(maxsize=1024)  # bounded, because the peer chooses the version
def _unknown_fields(kind: type[msgspec.Struct], protocol: int) -> tuple[tuple[str, object], ...]:
    """Return (name, default value) for each field in `kind.field_protocols` that was added after version `protocol`."""
    names = {name for name, first in getattr(kind, "field_protocols", {}).items() if first > protocol}
    return tuple(
        (field.name, field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory())
        for field in (msgspec.structs.fields(kind) if names else ())
        if field.name in names
    )
