"""Feed random and corrupted bytes to the frame decoder and a whole connection: the result is frames or an error."""

import contextlib
import json
import random
import tracemalloc
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs_core.encoding.frame import Kind, MessageFlag, encode_frame, encode_header
from dfs_core.errors import RemoteProtocolError
from dfs_core.limits import FRAME_BYTES_MAX, MIB
from dfs_core.transport.hello import Hello, HelloFields, encode_hello
from dfs_core.transport.link_state_machine import LinkStateMachine, State
from tests.support.frames import FrameDecoder

VECTORS = json.loads((Path(__file__).parents[2] / "vectors" / "frames.json").read_text(encoding="utf-8"))
MESSAGES = json.loads((Path(__file__).parents[2] / "vectors" / "messages.json").read_text(encoding="utf-8"))
FRAMES = [bytes.fromhex(case["bytes"]) for case in VECTORS["frames"]]
GREETING = encode_frame(Kind.HELLO, encode_hello(Hello.of(HelloFields(), cluster=b"c" * 16)))


def mangled(rng: random.Random) -> bytes:
    """Good frames with something wrong somewhere."""
    wire = bytearray()
    for _ in range(rng.randint(1, 12)):
        choice = rng.random()
        if choice < 0.4:
            wire += rng.choice(FRAMES)
        elif choice < 0.7:
            payload = bytes.fromhex(rng.choice(MESSAGES["messages"])["compact"])
            wire += encode_frame(Kind.MESSAGE, payload, flags=rng.choice([1, 2, 3, 0x81, 0x82]), id_=rng.randint(1, 9))
        elif choice < 0.9:
            size = rng.choice([0, 1, 50, 5000])
            wire += encode_frame(Kind.DATA, rng.randbytes(size), flags=rng.randint(0, 1), id_=rng.randint(1, 9))
        else:
            wire += rng.randbytes(rng.randint(1, 40))
    for _ in range(rng.choice([0, 0, 1, 3])):
        wire[rng.randrange(len(wire))] = rng.randrange(256)
    return bytes(wire)


def feed(connection: LinkStateMachine, data: bytes, step: int) -> None:
    while data:
        buffer = connection.receive_buffer()
        size = min(len(buffer), len(data), step)
        buffer[:size] = data[:size]
        connection.received(size, 0.0)
        data = data[size:]


def greeted(greeting: bytes = GREETING) -> LinkStateMachine:
    connection = LinkStateMachine(Hello.of(HelloFields(), cluster=b"c" * 16), dialled=False, now=0.0)
    feed(connection, greeting, 10**9)
    return connection


@given(st.binary(max_size=500), st.integers(1, 50))
def test_the_decoder_takes_any_bytes(data, step):
    decoder = FrameDecoder()
    with contextlib.suppress(RemoteProtocolError):
        for begin in range(0, len(data), step):
            decoder.receive(data[begin : begin + step])


@settings(max_examples=200)
@given(st.binary(max_size=500), st.booleans(), st.integers(1, 50))
def test_a_connection_takes_any_bytes(data, open_, step):
    connection = greeted(GREETING if open_ else b"")
    with contextlib.suppress(RemoteProtocolError):
        feed(connection, data, step)


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(st.integers(0, 2**32))
def test_mangled_frames_give_the_same_result_whole_and_byte_by_byte(seed):
    rng = random.Random(seed)
    wire = mangled(rng)
    outcomes = []
    for step in (10**9, 1):
        connection = greeted()
        connection.events()
        error = ""
        try:
            feed(connection, wire, step)
        except RemoteProtocolError as caught:
            error = str(caught)
        assert (connection.state is State.OPEN) == (not error) or connection.state is State.CLOSED
        outcomes.append((error, [type(event).__name__ for event in connection.events()]))
    (error, events), (error_bytewise, events_bytewise) = outcomes
    assert error == error_bytewise
    # A reader is told once a frame or several times, depending on the pieces; all else is the same.
    assert [name for name in events if name != "StreamReadable"] == [
        name for name in events_bytewise if name != "StreamReadable"
    ]


def test_announced_sizes_allocate_no_memory():
    """Headers that announce large payloads but deliver none, on many exchanges, cost at most one frame of memory."""
    connection = greeted()
    for number in range(200):
        request = encode_frame(
            Kind.MESSAGE, b"\x92\xabfetch_chunk\xc4\x01a", flags=MessageFlag.REQUEST, id_=1 + 2 * number
        )
        feed(connection, request, 10**9)
    tracemalloc.start()
    try:
        feed(connection, encode_header(Kind.DATA, 0, 1, FRAME_BYTES_MAX) + b"x", 10**9)
        assert tracemalloc.get_traced_memory()[1] < 2 * FRAME_BYTES_MAX
    finally:
        tracemalloc.stop()
    assert MIB > FRAME_BYTES_MAX
