"""Two codecs for the same messages. The two sides of a connection agree on one of them in the handshake (HELLO).

`msgpack` writes maps with the field names, and the message's tag under "type". It ignores unknown fields and uses
defaults for missing ones, so different releases use it, and clients in other languages. `compact` writes arrays: the
tag, then the fields in order, and nested structures in the same way. It is smaller, but only two sides with the same
protocol version agree on it (`transport/hello.py`), so fields may move or go from one version to the next.

The message classes themselves are declared as maps, because `--json`, the log and the operator's record need some of
them in that form. The compact codec therefore derives an array class from each message class (`_positional`) and
converts between the two. The conversion takes about 1 µs, and also checks the types of outgoing fields.

The derived class and decoder for a message class are created when the first such message is sent or received. Creating
them for all classes would take longer than all other work of a short command.

Decoding accepts any bytes: it returns a message or raises RemoteProtocolError. It allocates memory in proportion to the
bytes received, not to the sizes that they claim.
"""

from __future__ import annotations

from functools import cache
from types import UnionType
from typing import Any, Literal, Protocol, Union, get_args, get_origin

import msgspec

from dfs_core.encoding.message_base import Failed, Message
from dfs_core.errors import LocalProtocolError, RemoteProtocolError
from dfs_core.limits import MESSAGE_BYTES_MAX

CodecName = Literal["msgpack", "compact"]

_ENCODING = (msgspec.MsgspecError, TypeError, OverflowError, ValueError, RecursionError)
_DECODING = (msgspec.MsgspecError, ValueError, TypeError, LookupError, RecursionError)
# Size of a msgpack array header, by its first byte
_ARRAY_HEADER_BYTES = {**dict.fromkeys(range(0x90, 0xA0), 1), 0xDC: 3, 0xDD: 5}
_FIXSTR, _FIXSTR_BYTES = 0xA0, 32  # header of a msgpack string under 32 bytes, such as a tag


class Codec(Protocol):
    """Encodes and decodes messages."""

    name: CodecName

    def encode(self, message: msgspec.Struct) -> bytes:
        """Encode a message.

        Raises LocalProtocolError if it is not a message, contains a value that cannot be encoded, or exceeds
        MESSAGE_BYTES_MAX.
        """
        ...

    def decode(self, payload: bytes | bytearray | memoryview) -> msgspec.Struct:
        """Decode a message.

        Raises RemoteProtocolError if the payload is too long or invalid msgpack, or has an unknown tag, a missing field
        or a wrong type.
        """
        ...


def _check_sent(payload: bytes, message: msgspec.Struct) -> bytes:
    if len(payload) > MESSAGE_BYTES_MAX:
        raise LocalProtocolError(
            f"the message {type(message).__name__} has {len(payload)} bytes, but at most {MESSAGE_BYTES_MAX}"
            " can be sent"
        )
    return payload


def _check_received(payload: bytes | bytearray | memoryview) -> None:
    if len(payload) > MESSAGE_BYTES_MAX:
        raise RemoteProtocolError(
            f"received a message of {len(payload)} bytes, at most {MESSAGE_BYTES_MAX} are allowed"
        )


class _MessageRegistry:
    """A lazily filled registry of the message classes that this process has used, by tag.

    Sending a request also registers its response class, so a client that only lists keys never imports the table of all
    messages.
    """

    def __init__(self) -> None:
        self._by_tag: dict[str, type[msgspec.Struct]] = {}
        self._sent: set[type[msgspec.Struct]] = set()

    def check_sent(self, kind: type[msgspec.Struct]) -> None:
        """Register an outgoing class and its response class. Raises LocalProtocolError if it is not a message."""
        if kind in self._sent:
            return
        if not issubclass(kind, Message) and kind not in _table().values():
            raise LocalProtocolError(f"internal error: {kind.__name__} is not a message")
        self._sent.add(kind)
        for known in (kind, getattr(kind, "reply", None), Failed):
            if known is not None:
                self._by_tag[str(known.__struct_config__.tag)] = known

    def of(self, tag: str) -> type[msgspec.Struct]:
        """Return the message class for a received tag. Raises LookupError if the tag is unknown."""
        kind = self._by_tag.get(tag)
        if kind is None:
            kind = self._by_tag[tag] = _table()[tag]
        return kind


def _table() -> dict[str, type[msgspec.Struct]]:
    from dfs_core.encoding.messages import BY_TAG  # imported late: a short command needs only a few messages

    return BY_TAG


_REGISTRY = _MessageRegistry()


_encoder = msgspec.msgpack.Encoder()


class _Tagged(msgspec.Struct):
    """Any message as a map. With a union of all classes instead, msgspec would build a decoder for each of them."""

    type: str


class MsgpackCodec:
    """The codec that encodes messages as maps with field names."""

    name: CodecName = "msgpack"

    def encode(self, message: msgspec.Struct) -> bytes:
        _REGISTRY.check_sent(type(message))
        try:
            payload = _encoder.encode(message)
        except _ENCODING as error:
            raise LocalProtocolError(f"the message {type(message).__name__} cannot be encoded: {error}") from error
        return _check_sent(payload, message)

    def decode(self, payload: bytes | bytearray | memoryview) -> msgspec.Struct:
        _check_received(payload)
        try:
            kind = _REGISTRY.of(msgspec.msgpack.decode(payload, type=_Tagged).type)
            return msgspec.msgpack.decode(payload, type=kind)
        except _DECODING as error:
            raise RemoteProtocolError(f"not a message: {error}") from error


@cache
def _positional(original: type[msgspec.Struct]) -> type[msgspec.Struct]:
    """Return a struct class with the same fields as `original` that is encoded as an array instead of a map."""
    fields: list[Any] = []
    for field in msgspec.structs.fields(original):
        kind = _translated(field.type)
        if field.required:
            fields.append((field.name, kind))
        elif field.default_factory is not msgspec.NODEFAULT:
            fields.append((field.name, kind, msgspec.field(default_factory=field.default_factory)))
        else:
            fields.append((field.name, kind, field.default))
    tag = original.__struct_config__.tag
    return msgspec.defstruct(original.__name__, fields, array_like=True, frozen=True, tag=tag)


def _translated(kind: Any) -> Any:
    """Return the type `kind` with every struct class in it replaced by its array-encoded equivalent."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return _positional(kind)
    arguments = get_args(kind)
    if not arguments:
        return kind
    origin = get_origin(kind)
    translated = tuple(_translated(argument) for argument in arguments)
    return Union[translated] if origin in (Union, UnionType) else origin[translated]  # noqa: UP007


@cache
def _decoder(kind: type[msgspec.Struct]) -> msgspec.msgpack.Decoder[msgspec.Struct]:
    return msgspec.msgpack.Decoder(_positional(kind))


class CompactCodec:
    """The codec that encodes messages as arrays without field names."""

    name: CodecName = "compact"

    def encode(self, message: msgspec.Struct) -> bytes:
        _REGISTRY.check_sent(type(message))
        try:
            payload = _encoder.encode(_convert(message, _positional(type(message))))
        except _ENCODING as error:
            raise LocalProtocolError(f"the message {type(message).__name__} cannot be encoded: {error}") from error
        return _check_sent(payload, message)

    def decode(self, payload: bytes | bytearray | memoryview) -> msgspec.Struct:
        _check_received(payload)
        try:
            kind = _REGISTRY.of(_read_tag(payload))
            return _convert(_decoder(kind).decode(payload), kind)
        except _DECODING as error:
            raise RemoteProtocolError(f"not a message: {error}") from error


def _read_tag(payload: bytes | bytearray | memoryview) -> str:
    """Return the tag of a compact message, which is the first item of its array.

    Raises LookupError if that item is not a short string.
    """
    at = _ARRAY_HEADER_BYTES[payload[0]]
    size = payload[at] - _FIXSTR
    if not 0 <= size < _FIXSTR_BYTES:
        raise LookupError("no tag")
    return str(payload[at + 1 : at + 1 + size], "utf-8")


def _convert(value: msgspec.Struct, kind: type[msgspec.Struct]) -> msgspec.Struct:
    return msgspec.convert(value, kind, from_attributes=True, builtin_types=(bytes, bytearray, memoryview))


CODECS: dict[str, Codec] = {codec.name: codec for codec in (CompactCodec(), MsgpackCodec())}
"""Both codecs by name. They keep no per-link state, so all links share them."""
