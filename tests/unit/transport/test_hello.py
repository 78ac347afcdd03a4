"""The HELLO handshake: encoding, negotiation and rejection."""

import contextlib

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.errors import HelloRefused, RemoteProtocolError
from dfs_core.limits import FRAME_BYTES_MAX, HELLO_BYTES_MAX, MESSAGE_BYTES_MAX, REQUESTS_PER_LINK_MAX
from dfs_core.transport.hello import (
    PROTOCOL_MAX,
    PROTOCOL_MIN,
    Hello,
    HelloFields,
    decode_hello,
    encode_hello,
    negotiate,
)

from .connection_pair import hello


def test_a_hello_round_trips_with_all_its_fields():
    facts = HelloFields(7, b"n" * 16, 99, 2, b"g", "1.2.3", b"record")
    said = Hello.of(facts, cluster=b"c" * 16, node=b"n" * 32, purpose="peer")
    heard = decode_hello(encode_hello(said))
    assert heard == said
    assert (heard.boot, heard.read_to, heard.address_record) == (7, 99, b"record")
    assert (heard.protocol_min, heard.protocol_max) == (PROTOCOL_MIN, PROTOCOL_MAX)


def test_a_newer_hello_is_understood():
    fields = msgspec.msgpack.decode(encode_hello(hello()))
    fields |= {"wisdom": [1, 2, 3], "protocol_max": PROTOCOL_MAX + 1}
    heard = decode_hello(msgspec.msgpack.encode(fields))
    assert negotiate(hello(), heard, dialled=True).protocol == PROTOCOL_MAX


def test_negotiation_fails_with_an_empty_hello():
    heard = decode_hello(b"\x80")
    assert heard == Hello()
    with pytest.raises(HelloRefused):
        negotiate(hello(), heard, dialled=True)


@given(st.binary(max_size=100))
def test_decoding_any_bytes_gives_a_hello_or_a_protocol_error(data):
    with contextlib.suppress(RemoteProtocolError):
        assert isinstance(decode_hello(data), Hello)


def test_an_oversized_hello_is_a_local_protocol_error():
    with pytest.raises(ValueError, match="at most"):
        encode_hello(Hello.of(HelloFields(address_record=bytes(HELLO_BYTES_MAX))))


@pytest.mark.parametrize(
    ("dialler", "listener", "codec"),
    [
        (("compact", "msgpack"), ("msgpack", "compact"), "compact"),
        (("msgpack", "compact"), ("compact", "msgpack"), "msgpack"),
        (("msgpack",), ("compact", "msgpack"), "msgpack"),
        (("xml", "compact"), ("compact",), "compact"),
    ],
)
def test_the_first_common_choice_of_the_dialler_is_used(dialler, listener, codec):
    one, other = hello(codecs=dialler), hello(codecs=listener)
    assert negotiate(one, other, dialled=True).codec == negotiate(one, other, dialled=False).codec == codec


def test_each_side_respects_its_own_limits_as_well():
    huge = hello(message_bytes_max=2**40, frame_bytes_max=2**40, requests_max=2**40)
    terms = negotiate(hello(), huge, dialled=True)
    assert terms.send_message_bytes_max == MESSAGE_BYTES_MAX
    assert terms.send_frame_bytes_max == FRAME_BYTES_MAX
    assert terms.send_requests_max == REQUESTS_PER_LINK_MAX


@pytest.mark.parametrize(
    ("odd", "reason"),
    [
        ({"protocol_min": PROTOCOL_MAX + 1, "protocol_max": 5}, "protocol"),
        ({"protocol_min": 0, "protocol_max": 0}, "protocol"),
        ({"codecs": ()}, "codec"),
        ({"codecs": ("xml",)}, "codec"),
        ({"cluster": b"d" * 16}, "another cluster"),
        ({"cluster": b""}, "another cluster"),
        ({"message_bytes_max": 100}, "too small"),
        ({"frame_bytes_max": 10}, "too small"),
        ({"stream_credit": 0}, "are invalid"),
        ({"stream_credit": -5}, "are invalid"),
        ({"stream_credit": 2**60}, "are invalid"),
        ({"requests_max": 0}, "are invalid"),
    ],
)
def test_a_hello_without_common_terms_is_refused_with_the_reason(odd, reason):
    for dialler, listener, dialled in ((hello(), hello(**odd), True), (hello(**odd), hello(), False)):
        with pytest.raises(HelloRefused, match=reason):
            negotiate(dialler, listener, dialled=dialled)


@pytest.mark.parametrize("purpose", ["control", "join"])
def test_only_a_peer_must_name_the_cluster(purpose):
    assert negotiate(hello(purpose=purpose, cluster=b""), hello(), dialled=True)
    with pytest.raises(HelloRefused, match="another cluster"):
        negotiate(hello(purpose=purpose, cluster=b"d" * 16), hello(), dialled=True)
