"""Both codecs round-trip every message, accept older and newer versions, and refuse everything else."""

import typing
from random import Random
from types import UnionType
from typing import Any, Union

import msgpack
import msgspec
import pytest

from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.control_messages import KeysRemoved, ListKeys, Watch
from dfs_core.encoding.message_base import Failed
from dfs_core.encoding.messages import ALL_MESSAGES, tag_of
from dfs_core.encoding.peer_messages import AskChunks, StoreChunk
from dfs_core.errors import LocalProtocolError, RemoteProtocolError
from dfs_core.limits import MESSAGE_BYTES_MAX
from dfs_core.model.consensus.raft_types import LogEntry

PLAIN: dict[Any, tuple[Any, ...]] = {
    int: (0, -1, 200, 2**63 - 1, -(2**63)),
    float: (0.0, -1.5, 1e300, float("inf")),
    bool: (False, True),
    str: ("", "tea", "Käse\0🫖"),
    bytes: (b"", b"\xff\0", bytes(300)),
    Any: (None, True, 7, "tea", [], [1, "tea", [None]], {}, {"tea": {"cups": 2}}),
}


def value(kind: Any, chances: Random) -> Any:
    """Any value that a field of this type may have."""
    if kind in PLAIN:
        return chances.choice(PLAIN[kind])
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return kind(**{field.name: value(field.type, chances) for field in msgspec.structs.fields(kind)})
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    several = range(chances.randrange(4))
    if origin is list:
        return [value(arguments[0], chances) for _ in several]
    if origin is dict:
        return {value(arguments[0], chances): value(arguments[1], chances) for _ in several}
    if origin is tuple and arguments[1:] == (Ellipsis,):
        return tuple(value(arguments[0], chances) for _ in several)
    if origin in (Union, UnionType):
        each = chances.choice(arguments)
        return None if each is type(None) else value(each, chances)
    raise AssertionError(f"no values for {kind}: add them here")


@pytest.fixture(params=sorted(CODECS))
def codec(request):
    return CODECS[request.param]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ALL_MESSAGES, ids=tag_of)
def test_every_message_round_trips_with_both_codecs(kind):
    chances = Random(1)
    for _ in range(10):
        message = value(kind, chances)
        decoded = [each.decode(each.encode(message)) for each in CODECS.values()]
        assert decoded == [message] * len(CODECS)
        assert {type(each) for each in decoded} == {kind}


@pytest.mark.parametrize("content", [None, 5, "stored", [], {}, {"type": ["stored"], "had": True}, {"type": {}}, [[]]])
def test_what_is_no_message_is_refused(codec, content):
    with pytest.raises(RemoteProtocolError):
        codec.decode(msgpack.packb(content))


@pytest.mark.parametrize("header", [b"\x91", b"\xdd\xff\xff\xff\xff", b"\xdd\x00\x01\x00\x00", b"\x81\xa1a"])
def test_deep_nesting_is_refused_without_a_crash(codec, header):
    nested = {
        "msgpack": b"\x84\xa4type\xa6failed\xa4code\xa1a\xa4text\xa1b\xa5facts\x81\xa1x" + header * 100_000,
        "compact": b"\x94\xa6failed\xa1a\xa1b\x81\xa1x" + header * 100_000,
    }
    with pytest.raises(RemoteProtocolError):
        codec.decode(nested[codec.name])


def test_an_oversized_message_is_neither_sent_nor_decoded(codec):
    with pytest.raises(LocalProtocolError, match="at most"):
        codec.encode(AskChunks(bytes(MESSAGE_BYTES_MAX)))
    with pytest.raises(RemoteProtocolError, match="at most"):
        codec.decode(bytes(MESSAGE_BYTES_MAX + 1))


def test_a_value_that_cannot_be_encoded_is_a_local_protocol_error(codec):
    for value in (Failed("x", "y", {"fact": object()}), ListKeys(limit=2**70)):
        with pytest.raises(LocalProtocolError, match="cannot be encoded"):
            codec.encode(value)
    with pytest.raises(LocalProtocolError, match="not a message"):
        codec.encode(LogEntry(1, 1, 0))


def test_a_payload_may_be_any_buffer_and_is_copied(codec):
    payload = bytearray(codec.encode(StoreChunk(b"address", 7)))
    message = codec.decode(memoryview(payload))
    payload[:] = bytes(len(payload))
    assert message == StoreChunk(b"address", 7)


def test_long_valid_lists_are_accepted(codec):
    removed = KeysRemoved([f"key-{number}" for number in range(200_000)], [])
    assert codec.decode(codec.encode(removed)) == removed


def test_integers_and_floats_keep_their_type(codec):
    decoded = codec.decode(codec.encode(Watch(2.0)))
    assert type(decoded.interval_s) is float
