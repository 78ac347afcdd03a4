"""Byte streams: frames in and out, credit, and the order in which data is sent."""

import random

import pytest

from dfs_core.encoding.frame import Kind, MessageFlag, encode_frame
from dfs_core.errors import LocalProtocolError, RemoteProtocolError
from dfs_core.transport.link_state_machine import OpenExchange, Outbox
from dfs_core.transport.streams import ReceiveStream, SendStream
from tests.support.frames import FrameDecoder


def land(incoming: ReceiveStream, payload: bytes, *, last: bool = False, step: int = 10**9) -> bool:
    """One DATA frame arrives. Whether a reader was told."""
    incoming.begin_frame(len(payload), last=last)
    told = False
    while payload:
        room = incoming.receive_buffer(len(payload))
        size = min(len(room), len(payload), step)
        room[:size] = payload[:size]
        payload = payload[size:]
        told = incoming.received(size) or told
    return incoming.end_frame() or told


def test_a_part_of_a_frame_can_be_read():
    incoming = ReceiveStream(1000)
    incoming.begin_frame(10, last=False)
    assert not incoming.readable
    incoming.receive_buffer(10)[:4] = b"abcd"
    incoming.received(4)
    assert incoming.readable
    assert incoming.take(100) == b"abcd"


def test_the_end_of_a_stream_needs_no_credit():
    outgoing = SendStream(credit=0)
    outgoing.queue(memoryview(b""), last=True)
    assert outgoing.ready
    assert outgoing.next_frame(100) == (memoryview(b""), True)


def test_a_buffer_must_be_sent_before_the_next_is_accepted():
    outgoing = SendStream(credit=5)
    outgoing.queue(memoryview(b"123456"), last=False)
    with pytest.raises(LocalProtocolError):
        outgoing.queue(memoryview(b"7"), last=False)


def test_dropping_a_stream_releases_the_senders_buffer():
    outgoing = SendStream(credit=5)
    memory = bytearray(b"123")
    outgoing.queue(memoryview(memory), last=False)
    outgoing.drop()
    memory += b"4"  # BufferError while a view of it lives
    assert not outgoing.ready


@pytest.mark.parametrize("seed", range(20))
def test_reads_of_any_sizes_return_the_same_bytes(seed):
    rng = random.Random(seed)
    content = rng.randbytes(5000)
    incoming, read, sent = ReceiveStream(100_000), bytearray(), 0
    target: bytearray | None = None
    while len(read) < len(content):
        if sent < len(content) and rng.random() < 0.5:
            size = min(rng.randint(0, 400), len(content) - sent)
            land(incoming, content[sent : sent + size], last=sent + size == len(content), step=rng.randint(1, 300))
            sent += size
        if target is not None:
            if incoming.filled:
                assert incoming.withdraw() <= len(target)
                read += target if not incoming.ended else target[: min(len(target), len(content) - len(read))]
                target = None
        elif rng.random() < 0.5:
            target = bytearray(rng.randint(1, 500))
            incoming.offer(memoryview(target))
        else:
            read += incoming.take(rng.randint(1, 300))
    assert read == content


def test_a_buffer_offered_within_a_frame_receives_its_rest_directly():
    incoming = ReceiveStream(1000)
    incoming.begin_frame(8, last=False)
    incoming.receive_buffer(8)[:3] = b"abc"
    incoming.received(3)
    target = bytearray(8)
    incoming.offer(memoryview(target))
    incoming.receive_buffer(5)[:5] = b"defgh"
    assert target == b"abcdefgh"
    assert incoming.received(5)


def test_a_withdrawn_buffer_is_not_written():
    incoming = ReceiveStream(1000)
    target = bytearray(6)
    incoming.offer(memoryview(target))
    land(incoming, b"ab")
    assert incoming.withdraw() == 2
    land(incoming, b"cd")
    assert target == b"ab\0\0\0\0"
    assert incoming.take(10) == b"cd"


def test_a_second_reader_is_refused():
    incoming = ReceiveStream(1000)
    incoming.offer(memoryview(bytearray(1)))
    with pytest.raises(LocalProtocolError):
        incoming.offer(memoryview(bytearray(1)))


def test_the_window_grows_to_its_limit_while_a_stream_is_fast_and_shrinks_when_it_slows_down():
    incoming = ReceiveStream(1000, recent_s=0.5)

    def credit_after_reading(size, now):
        land(incoming, bytes(size))
        incoming.take(size)
        incoming.credit_due(now)
        return incoming.credit

    assert [credit_after_reading(incoming.credit, now) for now in (0.04, 0.08, 0.12)] == [2000, 4000, 4000]
    assert [credit_after_reading(600, now) for now in range(1, 7)] == [3400, 2800, 2200, 1600, 1600, 1600]


def test_credit_is_used_by_arrival_and_returned_by_reading():
    incoming = ReceiveStream(100)
    land(incoming, bytes(90))
    with pytest.raises(RemoteProtocolError, match="credit for 10"):
        incoming.begin_frame(11, last=False)
    incoming.take(50)
    assert incoming.credit_due() == 0
    incoming.take(40)
    assert incoming.credit_due() == 90
    assert incoming.credit == 100
    land(incoming, bytes(90), last=True)
    incoming.take(90)
    assert incoming.credit_due() == 0, "nothing follows"


def waiting(data: bytes) -> tuple[Outbox, OpenExchange]:
    """An outbox with one stream."""
    outbox, exchange = Outbox(), OpenExchange(1, ours=True, incoming=ReceiveStream(1), outgoing=SendStream(10**6))
    exchange.outgoing.queue(memoryview(data), last=True)
    outbox.add_stream(exchange)
    return outbox, exchange


def frames(outbox, size_max=10**9):
    pieces, _ = outbox.take(size_max, 100)
    return FrameDecoder().receive(b"".join(pieces))


def test_a_batch_has_about_the_requested_size():
    outbox, _ = waiting(bytes(10_000))
    assert sum(len(frame.payload) for frame in frames(outbox, 450)) == 500
    assert frames(outbox)


def test_dropped_streams_are_skipped_and_messages_stay():
    outbox, exchange = waiting(bytes(150))
    exchange.outgoing.drop()
    assert frames(outbox) == []
    outbox, _ = waiting(bytes(150))
    outbox.add_message(encode_frame(Kind.MESSAGE, b"first", flags=MessageFlag.REQUEST, id_=3))
    outbox.drop_streams()
    assert [frame.id for frame in frames(outbox)] == [3]
