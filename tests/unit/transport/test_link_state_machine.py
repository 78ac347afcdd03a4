"""The protocol of a connection: handshake, exchanges, errors and shutdown, without sockets."""

import random
from itertools import pairwise

import pytest

from dfs_core.encoding.frame import (
    END,
    HEADER_BYTES,
    LAST,
    Kind,
    MessageFlag,
    encode_credit,
    encode_frame,
    encode_header,
)
from dfs_core.encoding.message_base import Done, Failed
from dfs_core.encoding.peer_messages import AskChunks, ChunkFollows, FetchChunk, ReadIndex, StoreChunk, Stored
from dfs_core.errors import LocalProtocolError, RemoteProtocolError
from dfs_core.limits import FRAME_BYTES_MAX, MESSAGE_BYTES_MAX, STREAM_CREDIT_BYTES
from dfs_core.transport.hello import CODECS, PROTOCOL_MAX, encode_hello
from dfs_core.transport.link_state_machine import (
    ExchangeOver,
    GoodbyeReceived,
    HelloReceived,
    InterimReceived,
    LinkStateMachine,
    OneWayReceived,
    ReplyReceived,
    RequestReceived,
    ResetReceived,
    State,
    Timing,
)
from tests.support.frames import FrameDecoder

from .connection_pair import WHOLE, Pair, give, hello, said

COMPACT_NAME = f"compact-{PROTOCOL_MAX}"
COMPACT = CODECS[COMPACT_NAME]
STEPS = pytest.mark.parametrize("step", [WHOLE, 4096, 7, 1])


def request_frame(id_: int, flags: int = MessageFlag.REQUEST) -> bytes:
    return encode_frame(Kind.MESSAGE, COMPACT.encode(FetchChunk(b"a")), flags=flags, id_=id_)


def data_frame(id_: int, payload: bytes, flags: int = 0) -> bytes:
    return encode_frame(Kind.DATA, payload, flags=flags, id_=id_)


def message_frame(flags, message, id_=1):
    return encode_frame(Kind.MESSAGE, COMPACT.encode(message), flags=flags, id_=id_)


REQUEST, REPLY = MessageFlag.REQUEST, MessageFlag.REPLY


def by_reason(value: object) -> str:
    return value if isinstance(value, str) else ""


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (encode_frame(Kind.HELLO, encode_hello(hello())), "HELLO is not allowed while the connection is OPEN"),
        (request_frame(2), "which its sender may not use"),  # even ids are the listener's own
        (request_frame(5) + request_frame(5), "which its sender may not use"),
        (request_frame(5) + request_frame(3), "which its sender may not use"),
        (data_frame(9, b"x"), "which does not exist"),
        (data_frame(8, b"x"), "which does not exist"),
        (encode_frame(Kind.CREDIT, encode_credit(5), id_=9), "which does not exist"),
        (encode_frame(Kind.RESET, b"", id_=9), "which does not exist"),
        (message_frame(REPLY, Done(), 8), "which does not exist"),
        (encode_frame(Kind.MESSAGE, b"\x91\xa3odd", flags=REQUEST, id_=1), "not a message"),
        (encode_header(Kind.MESSAGE, REQUEST, 1, 65537), "the limit is 65536"),
        (request_frame(1) + encode_header(Kind.DATA, 0, 1, 1025), "the limit is 1024"),
        (b"".join(map(request_frame, (1, 3, 5, 7))), "more than 3 concurrent requests"),
        (request_frame(1) + data_frame(1, bytes(900)) + data_frame(1, bytes(101)), "credit for 100"),
        (request_frame(1) + data_frame(1, b"x", END) + data_frame(1, b"y"), "after the end"),
        (request_frame(1, REQUEST | LAST) + data_frame(1, b"y"), "after the end"),
        (request_frame(1) + 300 * encode_frame(Kind.CREDIT, encode_credit(2**32 - 1), id_=1), "too much flow control"),
        (request_frame(1, REQUEST | LAST) + message_frame(REPLY | LAST, Done()), "its own request"),
    ],
    ids=by_reason,
)
def test_a_dialler_that_breaks_the_rules_is_disconnected(sent, reason):
    small = hello(message_bytes_max=65536, frame_bytes_max=1024, requests_max=3, stream_credit=1000)
    with pytest.raises(RemoteProtocolError, match=reason):
        give(Pair(listener=small).listener, sent)


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (2 * message_frame(REPLY, ChunkFollows(3)), "second reply"),
        (data_frame(1, b"x"), "before the reply"),
        (3 * message_frame(MessageFlag.INTERIM, Done()), "without flow control credit"),
    ],
    ids=by_reason,
)
def test_a_listener_that_breaks_the_rules_is_disconnected(sent, reason):
    pair = Pair(dialler=hello(stream_credit=10))
    pair.dialler.send_request(FetchChunk(b"a"), last=True)
    with pytest.raises(RemoteProtocolError, match=reason):
        give(pair.dialler, sent)


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (request_frame(1), "GREETING"),
        (encode_frame(Kind.PING, bytes(8)), "GREETING"),
        (encode_frame(Kind.RESET, b"", id_=1), "GREETING"),
        (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "unknown kind"),
    ],
    ids=by_reason,
)
def test_a_stranger_that_does_not_begin_with_hello_is_disconnected(sent, reason):
    with pytest.raises(RemoteProtocolError, match=reason):
        give(Pair(greet=False).listener, sent)


def test_this_side_does_not_break_the_rules():
    pair = Pair()
    exchange = pair.dialler.send_request(FetchChunk(b"a"), last=True)
    pair.carry()
    asked = pair.asked(pair.listener)
    with pytest.raises(LocalProtocolError, match="only after the reply"):
        pair.listener.send_data(asked, memoryview(b"x"), last=True)
    with pytest.raises(LocalProtocolError):
        pair.dialler.send_reply(exchange, Done(), last=True)
    pair.listener.send_reply(asked, ChunkFollows(3), last=False)
    with pytest.raises(LocalProtocolError, match="once"):
        pair.listener.send_reply(asked, ChunkFollows(3), last=False)


@STEPS
def test_both_sides_agree_on_the_same_terms(step):
    pair = Pair(step=step, greet=False, dialler=hello(purpose="control", cluster=b""))
    pair.carry()
    (dialled,) = pair.got(pair.dialler, HelloReceived)
    (listened,) = pair.got(pair.listener, HelloReceived)
    assert dialled.terms == listened.terms
    assert dialled.terms.codec == COMPACT_NAME
    assert pair.dialler.hello.purpose == "control", "the listener repeats it"
    assert pair.dialler.state is pair.listener.state is State.OPEN


@pytest.mark.parametrize("only", CODECS)
@pytest.mark.parametrize("side", ["dialler", "listener"])
def test_a_side_with_one_codec_is_supported(only, side):
    one = hello(codecs=(only,))
    pair = Pair(dialler=one) if side == "dialler" else Pair(listener=one)
    pair.dialler.send_request(ReadIndex(), last=True)
    frames = FrameDecoder().receive(said(pair.dialler))
    assert CODECS[only].decode(frames[0].payload) == ReadIndex()


def test_without_a_common_codec_the_reason_is_sent():
    pair = Pair(dialler=hello(codecs=(COMPACT_NAME,)), listener=hello(codecs=("msgpack",)), greet=False)
    with pytest.raises(RemoteProtocolError, match="no codec in common"):
        give(pair.listener, said(pair.dialler))
    give(pair.dialler, said(pair.listener))
    (goodbye,) = [event for event in pair.dialler.events() if isinstance(event, GoodbyeReceived)]
    assert "no codec in common" in goodbye.reason
    assert pair.dialler.state is State.CLOSED


def test_no_message_can_be_sent_before_the_greeting():
    pair = Pair(greet=False)
    assert said(pair.listener) == b"", "the dialler begins"
    assert not pair.dialler.requests_free
    with pytest.raises(LocalProtocolError):
        pair.dialler.send_request(ReadIndex(), last=True)
    with pytest.raises(LocalProtocolError):
        pair.dialler.send_one_way(Done())


@pytest.mark.slow
@STEPS
@pytest.mark.parametrize("asker", ["dialler", "listener"])
def test_requests_of_both_sides_can_be_answered_in_any_order(step, asker):
    pair = Pair(step=step)
    here, there = (pair.dialler, pair.listener) if asker == "dialler" else (pair.listener, pair.dialler)
    exchanges = [here.send_request(FetchChunk(bytes([n]) * (70_000 if n == 7 else 1)), last=True) for n in range(20)]
    assert {exchange.id % 2 for exchange in exchanges} == {asker == "dialler"}
    pair.carry()
    asked = pair.got(there, RequestReceived)
    random.Random(4).shuffle(asked)
    for each in asked:
        there.send_reply(each.exchange, ChunkFollows(each.message.address[0]), last=True)
    pair.carry()
    replies = {event.exchange: event.message for event in pair.got(here, ReplyReceived)}
    assert replies == {exchange: ChunkFollows(number) for number, exchange in enumerate(exchanges)}
    assert all(exchange.over for exchange in (*exchanges, *(each.exchange for each in asked)))
    assert {event.lost for event in pair.got(here, ExchangeOver)} == {False}


def test_a_message_of_the_maximum_size_passes_and_a_larger_one_is_refused():
    pair = Pair()
    pair.dialler.send_request(AskChunks(bytes(MESSAGE_BYTES_MAX - 100)), last=True)
    pair.carry()
    (asked,) = pair.got(pair.listener, RequestReceived)
    assert asked.message == AskChunks(bytes(MESSAGE_BYTES_MAX - 100))
    with pytest.raises(RemoteProtocolError, match="bytes, expected"):
        give(pair.listener, encode_header(Kind.MESSAGE, MessageFlag.REQUEST, 3, MESSAGE_BYTES_MAX + 1))


def test_each_side_respects_the_limits_of_the_other():
    small = hello(message_bytes_max=65536, frame_bytes_max=1024)
    pair = Pair(listener=small)
    with pytest.raises(LocalProtocolError, match="exceeds the other side's limit"):
        pair.dialler.send_request(AskChunks(bytes(65536)), last=True)
    exchange = pair.dialler.send_request(StoreChunk(b"a", 5000), last=False)
    pair.dialler.send_data(exchange, memoryview(bytes(5000)), last=True)
    frames = FrameDecoder().receive(said(pair.dialler))
    assert [len(frame.payload) for frame in frames[1:]] == [1024, 1024, 1024, 1024, 904]


def test_late_frames_for_a_finished_exchange_are_ignored():
    pair = Pair()
    exchange = pair.dialler.send_request(StoreChunk(b"a", 9), last=False)
    pair.carry()
    pair.listener.send_reply(pair.asked(pair.listener), Stored(True), last=True)
    pair.carry()
    pair.forget()
    late = [
        data_frame(exchange.id, bytes(1000)),
        data_frame(exchange.id, b"", END),
        encode_frame(Kind.CREDIT, encode_credit(9), id_=exchange.id),
        encode_frame(Kind.RESET, b"", id_=exchange.id),
    ]
    give(pair.listener, b"".join(late) + request_frame(exchange.id + 2))
    assert [type(event) for event in pair.listener.events()] == [RequestReceived]


def test_one_way_messages_arrive_in_order():
    pair = Pair(step=1)
    for number in range(5):
        pair.dialler.send_one_way(ChunkFollows(number))
    pair.carry()
    assert pair.got(pair.listener, OneWayReceived) == [OneWayReceived(ChunkFollows(number)) for number in range(5)]


def test_a_large_payload_is_received_in_place():
    pair = Pair()
    exchange = pair.dialler.send_request(FetchChunk(b"a"), last=True)
    target = bytearray(FRAME_BYTES_MAX)
    exchange.incoming.offer(memoryview(target))
    pair.carry()
    reply = message_frame(REPLY, ChunkFollows(1), exchange.id)
    give(pair.dialler, reply + encode_header(Kind.DATA, 0, exchange.id, FRAME_BYTES_MAX))
    buffer = pair.dialler.receive_buffer()
    assert len(buffer) == FRAME_BYTES_MAX
    buffer[:3] = b"abc"
    assert target[:3] == b"abc"


def test_concurrent_streams_progress_together():
    pair = Pair()
    exchanges = [pair.dialler.send_request(StoreChunk(b"a", 10**6), last=False) for _ in range(4)]
    said(pair.dialler)
    for exchange in exchanges:
        pair.dialler.send_data(exchange, memoryview(bytes(10**6)), last=True)
    turns = [frame.id for frame in FrameDecoder().receive(said(pair.dialler))]
    assert turns == [exchange.id for exchange in exchanges] * 4


def test_control_messages_overtake_data():
    pair = Pair()
    exchange = pair.dialler.send_request(StoreChunk(b"a", 10**6), last=False)
    pair.carry()
    pair.dialler.send_data(exchange, memoryview(bytes(10**6)), last=True)
    first = pair.dialler.data_to_send(1)
    pair.dialler.send_one_way(Done())
    give(pair.dialler, encode_frame(Kind.PING, b"12345678"))
    frames = FrameDecoder().receive(b"".join(first) + said(pair.dialler))
    assert [frame.kind for frame in frames[:4]] == [Kind.DATA, Kind.PONG, Kind.MESSAGE, Kind.DATA]


def test_a_watcher_that_does_not_read_delays_only_itself():
    pair = Pair(dialler=hello(stream_credit=100))
    exchange = pair.dialler.send_request(FetchChunk(b"a"), last=True)
    pair.carry()
    asked = pair.asked(pair.listener)
    sent = 0
    while pair.listener.send_interim(asked, ChunkFollows(sent)):
        sent += 1
    assert 3 < sent < 100
    pair.carry()
    interims = pair.got(pair.dialler, InterimReceived)
    assert len(interims) == sent
    for interim in interims:
        exchange.incoming.message_read(interim.size)
        pair.dialler.send_credit(exchange)
    pair.carry()
    assert pair.listener.send_interim(asked, Done())


@pytest.mark.parametrize("quitter", ["dialler", "listener"])
def test_a_reset_ends_the_exchange_on_both_sides_with_its_reason(quitter):
    pair = Pair()
    exchange = pair.dialler.send_request(StoreChunk(b"a", 10**6), last=False)
    pair.dialler.send_data(exchange, memoryview(bytes(10**6)), last=False)
    pair.carry()
    asked = pair.asked(pair.listener)
    here, mine, there = (
        (pair.dialler, exchange, pair.listener) if quitter == "dialler" else (pair.listener, asked, pair.dialler)
    )
    here.send_reset(mine, Failed("cancelled", "enough"))
    pair.carry()
    (reset,) = pair.got(there, ResetReceived)
    assert reset.message == Failed("cancelled", "enough")
    assert exchange.over
    assert asked.over
    pair.forget()
    here.send_reset(mine, None)
    pair.carry()
    assert pair.got(there, ResetReceived) == []


def test_a_reset_does_not_overtake_the_request_it_cancels():
    pair = Pair()
    exchange = pair.dialler.send_request(ReadIndex(), last=True)
    pair.dialler.send_reset(exchange, None)
    pair.carry()
    kinds = [type(event) for event in pair.heard[pair.listener]]
    assert kinds == [RequestReceived, ResetReceived, ExchangeOver]


@STEPS
def test_bytes_in_transit_of_a_reset_exchange_are_discarded(step):
    pair = Pair(listener=hello(frame_bytes_max=10_000))
    exchange = pair.dialler.send_request(StoreChunk(b"a", 50_000), last=False)
    pair.dialler.send_data(exchange, memoryview(bytes(50_000)), last=True)
    wire = said(pair.dialler)
    cut = len(wire) // 2
    give(pair.listener, wire[:cut], step=step)
    asked = next(event.exchange for event in pair.listener.events() if isinstance(event, RequestReceived))
    pair.listener.send_reset(asked, None)
    give(pair.listener, wire[cut:] + request_frame(3), step=step)
    assert any(isinstance(event, RequestReceived) for event in pair.listener.events())


def test_goodbye_sends_pending_replies_and_ends_the_connection():
    pair = Pair()
    first = pair.dialler.send_request(ReadIndex(), last=True)
    second = pair.dialler.send_request(ReadIndex(), last=True)
    pair.carry()
    asked = pair.got(pair.listener, RequestReceived)
    pair.listener.send_reply(asked[0].exchange, Done(), last=True)
    pair.listener.send_goodbye("time to go")
    pair.listener.send_goodbye("twice is once")
    pair.carry()
    assert [event.exchange for event in pair.got(pair.dialler, ReplyReceived)] == [first]
    assert pair.got(pair.dialler, GoodbyeReceived) == [GoodbyeReceived("time to go")]
    assert ExchangeOver(second, lost=True) in pair.heard[pair.dialler]
    assert ExchangeOver(asked[1].exchange, lost=True) in pair.heard[pair.listener]
    assert (pair.listener.state, pair.dialler.state) == (State.CLOSING, State.CLOSED)


def test_input_before_an_error_is_delivered_and_after_it_ignored():
    pair = Pair()
    with pytest.raises(RemoteProtocolError):
        give(pair.listener, request_frame(1) + bytes(HEADER_BYTES))
    assert isinstance(pair.listener.events()[0], RequestReceived)
    give(pair.listener, request_frame(3))
    assert pair.listener.events() == []
    assert pair.listener.next_deadline() is None
    pair.listener.tick(10**6)


@STEPS
def test_input_after_a_goodbye_is_ignored(step):
    pair = Pair()
    give(pair.listener, encode_frame(Kind.GOODBYE, b"bye") + request_frame(1) + bytes(99), step=step)
    assert pair.listener.events() == [GoodbyeReceived("bye")]
    assert pair.listener.state is State.CLOSED


def test_the_end_of_the_input_ends_all_exchanges():
    pair = Pair()
    exchange = pair.dialler.send_request(ReadIndex(), last=True)
    pair.dialler.receive_eof()
    assert pair.dialler.state is State.CLOSED
    assert pair.dialler.events() == [ExchangeOver(exchange, lost=True)]


def test_a_ping_is_answered_and_measures_the_round_trip():
    pair = Pair()
    assert pair.dialler.deadlines.trips.last_s is None
    pair.dialler.tick(1.25)
    pair.now = 1.5
    pair.carry()
    assert pair.dialler.deadlines.trips.last_s == 0.25
    assert pair.dialler.deadlines.received_at == 1.5


def test_a_ping_does_not_overtake_the_answer_to_a_late_hello():
    listener = LinkStateMachine(hello(), dialled=False, now=0.0)
    give(listener, encode_frame(Kind.HELLO, encode_hello(hello())), now=4.0)
    listener.tick(5.5)
    assert [frame.kind for frame in FrameDecoder().receive(said(listener))] == [Kind.HELLO, Kind.PING]


def test_the_time_of_a_frame_begins_with_its_first_byte():
    """Each piece ends one frame and begins the next."""
    pair = Pair(timing=Timing(frame_s=10, ping_s=None))
    large = message_frame(REQUEST, FetchChunk(bytes(10**5)))
    frames = [large, data_frame(1, b"tea"), data_frame(1, b"", END), request_frame(3), request_frame(5)]
    give(pair.listener, frames[0][:1])
    for now, (one, other) in enumerate(pairwise(frames), 1):
        give(pair.listener, one[1:] + other[:1], now=now)
        assert pair.listener.next_deadline() == now + 10


def test_many_pings_are_answered_once_for_each_write():
    pair = Pair()
    give(pair.listener, b"".join(encode_frame(Kind.PING, number.to_bytes(8, "big")) for number in range(1000)))
    (pong,) = FrameDecoder().receive(said(pair.listener))
    assert (pong.kind, pong.payload) == (Kind.PONG, (999).to_bytes(8, "big"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_two_connections_agree_after_random_use(seed):
    """Every stream's bytes, every reply, whatever the pieces, credits and orders."""
    rng = random.Random(seed)
    credit = rng.choice([500, 5_000, STREAM_CREDIT_BYTES])
    pair = Pair(
        dialler=hello(stream_credit=credit), listener=hello(stream_credit=credit), step=rng.choice([1, 13, 1000, WHOLE])
    )
    askers = [rng.choice([pair.dialler, pair.listener]) for _ in range(12)]
    exchanges = [(asker, asker.send_request(FetchChunk(b"a"), last=True)) for asker in askers]
    content = {exchange: rng.randbytes(rng.choice([0, 1, 400, 3_000])) for _, exchange in exchanges}
    by_id = {exchange.id: content[exchange] for exchange in content}
    pair.carry()
    for side in (pair.dialler, pair.listener):
        for asked in pair.got(side, RequestReceived):
            side.send_reply(asked.exchange, ChunkFollows(len(by_id[asked.exchange.id])), last=False)
            side.send_data(asked.exchange, memoryview(by_id[asked.exchange.id]), last=True)
    received = {exchange: bytearray() for exchange in content}
    for _ in range(40):
        pair.carry()
        for side, exchange in exchanges:
            received[exchange] += exchange.incoming.take(rng.randint(1, 700))
            side.send_credit(exchange)
    assert received == content
    assert all(exchange.over and exchange.incoming.ended for exchange in content)
