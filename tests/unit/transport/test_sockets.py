"""Sockets: dialling, back-pressure, and errors of the operating system."""

import asyncio
import contextlib
import errno
import socket
import ssl

import pytest

from dfs_core.encoding.frame import HEADER_BYTES, Kind, encode_frame
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import AskChunks, StoreChunk
from dfs_core.errors import NodeNotRunning, NotAllowed, PeerUnreachable
from dfs_core.limits import HELLO_BYTES_MAX, MIB, SEND_QUEUE_BYTES_MAX
from dfs_core.transport import sockets as dial
from dfs_core.transport.link_state_machine import GoodbyeReceived, HelloReceived, LinkStateMachine, Timing
from dfs_core.transport.sockets import Wire, open_local, open_tls, tls_reason
from dfs_core.transport.tls import client_context
from tests.support.frames import FrameDecoder
from tests.support.virtual_time import advance_until

from .connection_pair import give, hello
from .nodes import BEN, CERTIFICATES

pytestmark = pytest.mark.real_time  # on both of the event loops that conftest.py names


class Transport:
    """Writes into a list; full when it is told to be."""

    def __init__(self, wire: Wire, *, encrypted: bool = False) -> None:
        self.wire, self.encrypted = wire, encrypted
        self.written: list[bytes | memoryview] = []
        self.reading, self.closed, self.aborted = True, False, False

    def get_extra_info(self, name: str) -> object:
        return object() if self.encrypted and name == "ssl_object" else None

    def set_write_buffer_limits(self, high: int) -> None:
        self.high = high

    def write(self, data: bytes | memoryview) -> None:
        self.written.append(data)

    def writelines(self, pieces: list[bytes | memoryview]) -> None:
        for piece in pieces:
            self.write(piece)

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def is_closing(self) -> bool:
        return self.closed or self.aborted

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.aborted = True

    @property
    def bytes(self) -> bytes:
        return b"".join(self.written)


class Wired:
    """A listener's wire on such a transport, greeted, and the dialler's connection."""

    def __init__(self, *, greet: bool = True, timing: Timing | None = None, encrypted: bool = False) -> None:
        now = asyncio.get_running_loop().time()
        self.wire = Wire()
        self.transport = Transport(self.wire, encrypted=encrypted)
        self.connection = LinkStateMachine(hello(), dialled=False, now=now, timing=timing)
        self.other = LinkStateMachine(hello(), dialled=True, now=now)
        self.happened = []
        self.closed: list[str] = []
        if greet:
            self.start()
            self.hear(b"".join(self.other.data_to_send()))

    def start(self):
        self.wire.start(self.transport, self.connection, on_events=self.happened.extend, on_closed=self.closed.append)

    def hear(self, data: bytes) -> None:
        while data:
            buffer = self.wire.get_buffer(-1)
            size = min(len(buffer), len(data))
            buffer[:size] = data[:size]
            self.wire.buffer_updated(size)
            data = data[size:]

    async def settle(self) -> None:
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        give(self.other, self.transport.bytes)
        self.transport.written.clear()


async def test_bytes_received_before_the_start_are_kept():
    wired = Wired(greet=False)
    wired.hear(b"".join(wired.other.data_to_send()))
    assert wired.happened == []
    wired.start()
    assert [type(event) for event in wired.happened] == [HelloReceived]
    await wired.settle()
    assert [type(event) for event in wired.other.events()] == [HelloReceived]


async def test_too_many_bytes_before_the_start_end_the_connection():
    wired = Wired(greet=False)
    wired.hear(bytes(HEADER_BYTES + HELLO_BYTES_MAX))
    assert wired.wire.reason is None, "the largest HELLO fits"
    wired.hear(b"!")
    assert wired.wire.reason == "the peer sent too much data before the handshake"
    wired.start()
    assert wired.closed == ["the peer sent too much data before the handshake"]


async def test_starting_a_lost_connection_raises_an_error():
    wired = Wired(greet=False)
    wired.wire.connection_lost(ConnectionResetError(104, "Connection reset by peer"))
    wired.start()
    assert wired.closed == ["Connection reset by peer"]


async def test_small_frames_of_one_loop_iteration_are_written_together():
    wired = Wired()
    await wired.settle()
    for _ in range(20):
        wired.connection.send_one_way(Done())
        wired.wire.pump()
    await asyncio.sleep(0)
    assert len(wired.transport.written) == 1
    assert len(FrameDecoder().receive(wired.transport.bytes)) == 20


async def test_nothing_is_written_after_a_socket_error():
    wired = Wired()
    await wired.settle()
    wired.transport.closed = True  # as asyncio has it after a failed write, before it says that the connection is lost
    wired.connection.send_one_way(Done())
    wired.wire.pump()
    await asyncio.sleep(0)
    assert wired.transport.written == []


async def test_nothing_is_written_while_the_transport_is_full():
    wired = Wired()
    await wired.settle()
    exchange = wired.connection.send_request(StoreChunk(b"a", 2 * MIB), last=False)
    wired.wire.pause_writing()
    wired.connection.send_data(exchange, memoryview(bytes(2 * MIB)), last=True)
    wired.wire.pump()
    await asyncio.sleep(0)
    assert wired.transport.written == []
    wired.wire.resume_writing()
    await asyncio.sleep(0)
    assert len(wired.transport.bytes) > 2 * MIB
    assert wired.wire.sent_bytes > 2 * MIB


async def before_a_heartbeat(monkeypatch: pytest.MonkeyPatch) -> int:
    """How many bytes of a chunk are ahead of a heartbeat on a link between nodes, when the line takes no more."""
    wired = Wired(encrypted=True)
    await wired.settle()
    wired.wire.set_low_latency()
    write = wired.transport.write

    def fill(data: bytes | memoryview) -> None:
        write(data)
        if len(wired.transport.bytes) > wired.transport.high:
            wired.wire.pause_writing()

    monkeypatch.setattr(wired.transport, "write", fill)
    exchange = wired.connection.send_request(StoreChunk(b"a", 2 * MIB), last=False)
    wired.connection.send_data(exchange, memoryview(bytes(2 * MIB)), last=True)
    wired.wire.pump()
    await asyncio.sleep(0)
    wired.connection.send_one_way(Done())
    wired.transport.high = 10 * MIB
    wired.wire.resume_writing()
    await asyncio.sleep(0)
    ahead = 0
    for frame in FrameDecoder().receive(wired.transport.bytes):
        if frame.kind is Kind.MESSAGE and frame.id == 0:
            return ahead
        ahead += len(frame.payload)
    raise AssertionError("the heartbeat was not sent")


async def test_a_heartbeat_waits_for_little_data(monkeypatch):
    assert await before_a_heartbeat(monkeypatch) <= 128 * 1024


@pytest.mark.ablation
async def test_without_small_buffers_a_heartbeat_waits_for_a_chunk(monkeypatch):
    monkeypatch.setattr(dial, "PEER_BUFFER_BYTES", MIB)
    assert await before_a_heartbeat(monkeypatch) >= MIB


@pytest.mark.parametrize(("encrypted", "copied"), [(False, True), (True, False)])
async def test_a_mutable_buffer_is_copied_before_a_plain_transport_keeps_it(encrypted, copied):
    wired = Wired(encrypted=encrypted)
    await wired.settle()
    memory = bytearray(b"x" * 90_000)
    exchange = wired.connection.send_request(StoreChunk(b"a", len(memory)), last=False)
    wired.connection.send_data(exchange, memoryview(memory), last=True)
    wired.wire.pump()
    await asyncio.sleep(0)
    memory[:] = b"y" * len(memory)
    assert wired.transport.bytes.endswith(b"x" if copied else b"y")


async def test_reading_pauses_while_the_other_side_does_not_read():
    wired = Wired()
    await wired.settle()
    wired.wire.pause_writing()
    while wired.connection.queued_bytes <= SEND_QUEUE_BYTES_MAX:
        wired.connection.send_one_way(AskChunks(bytes(MIB)))
    wired.hear(encode_frame(Kind.PING, bytes(8)))
    assert not wired.transport.reading
    wired.wire.resume_writing()
    await advance_until(lambda: wired.transport.reading)


async def test_a_protocol_error_closes_the_connection_and_sends_the_reason():
    wired = Wired()
    await wired.settle()
    wired.hear(b"\xff" * 10)
    assert wired.transport.closed
    assert wired.wire.reason == "malformed frame of unknown kind 255"
    give(wired.other, wired.transport.bytes)
    assert wired.other.events()[-1] == GoodbyeReceived("malformed frame of unknown kind 255")
    wired.hear(b"more")  # is ignored
    wired.wire.connection_lost(None)
    assert wired.closed == ["malformed frame of unknown kind 255"]


async def test_a_stalled_frame_is_detected_without_pings():
    wired = Wired(timing=Timing(frame_s=0.02, ping_s=None))
    wired.hear(encode_frame(Kind.PING, bytes(8))[:-1])
    await advance_until(lambda: wired.transport.closed)
    assert wired.wire.reason == "the connection is too slow: a frame took longer than 0.02 s to arrive"


async def test_the_first_reason_for_closing_is_reported():
    wired = Wired()
    wired.wire.close("we stop")
    wired.wire.close("again")
    wired.wire.abort("and again")
    wired.wire.connection_lost(ConnectionResetError(104, "Connection reset by peer"))
    assert wired.closed == ["we stop"]
    wired.wire.connection_lost(None)
    assert wired.closed == ["we stop"]


async def test_a_connection_that_cannot_send_its_goodbye_is_aborted(monkeypatch):
    monkeypatch.setattr("dfs_core.transport.sockets.FLUSH_S", 0.01)
    wired = Wired()
    wired.wire.close("we stop")
    assert not wired.transport.aborted
    await advance_until(lambda: wired.transport.aborted)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("TLSV1_ALERT_UNKNOWN_CA", "does not have this node's certificate"),
        ("SSLV3_ALERT_CERTIFICATE_UNKNOWN", "does not have this node's certificate"),
        ("WRONG_VERSION_NUMBER", "not a dfs node: it does not use TLS (wrong version number)"),
        ("INTERNAL_ERROR", "TLS: internal error"),
    ],
)
def test_tls_errors_are_explained_in_words(text, words):
    error = ssl.SSLError(1, text)
    error.reason = text
    assert words in tls_reason(error)


SWALLOWS = "10.0.0.1"

CONTEXT = client_context(BEN, CERTIFICATES)


async def test_a_closed_port_is_unreachable():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(PeerUnreachable, match="ann: Connection refused"):
            await open_tls(
                "127.0.0.1", unused.getsockname()[1], context=CONTEXT, name="ann", timeout_s=60, handshake_s=60
            )


async def test_a_name_that_does_not_exist_is_unreachable(monkeypatch):
    async def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", unknown)
    with pytest.raises(PeerUnreachable, match="ann: Name or service not known"):
        await open_tls("nas.example", 3000, context=CONTEXT, name="ann", timeout_s=60, handshake_s=60)


async def test_a_port_without_a_handshake_is_given_up():
    async def nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    server = await asyncio.start_server(nothing, "127.0.0.1", 0)
    with pytest.raises(PeerUnreachable, match="no connection within"):
        await open_tls(
            "127.0.0.1",
            server.sockets[0].getsockname()[1],
            context=CONTEXT,
            name="ann",
            timeout_s=0.05,
            handshake_s=0.05,
        )
    server.close()


class Names:
    """A name with several addresses. What cannot be set up on one machine is played: an address that swallows all."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, answers: dict[str, OSError | None], resolving_s: float) -> None:
        loop = asyncio.get_running_loop()
        self._answers, self._resolving_s, self.tried = answers, resolving_s, list[str]()
        monkeypatch.setattr(loop, "getaddrinfo", self.resolve)
        monkeypatch.setattr(loop, "sock_connect", self.connect)
        monkeypatch.setattr(loop, "create_connection", self.shake_hands)

    async def resolve(self, host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        assert host == "nas.example"
        await asyncio.sleep(self._resolving_s)
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in self._answers]

    async def connect(self, _: object, target: tuple[str, int]) -> None:
        address = target[0]
        self.tried.append(address)
        if error := self._answers[address]:
            raise error
        if address == SWALLOWS:
            await asyncio.Event().wait()

    async def shake_hands(self, _: object, *, sock: socket.socket, **__: object) -> tuple[str, None]:
        sock.close()
        return f"to {self.tried[-1]}", None


async def test_each_address_of_a_name_has_its_own_time_limit_without_resolving(monkeypatch):
    refused = ConnectionRefusedError(errno.ECONNREFUSED, "")
    names = Names(monkeypatch, {SWALLOWS: None, "10.0.0.2": refused, "10.0.0.3": None}, resolving_s=0.1)
    transport, _ = await open_tls("nas.example", 7420, context=CONTEXT, name="ann", timeout_s=0.05, handshake_s=0.05)
    assert (transport, names.tried) == ("to 10.0.0.3", [SWALLOWS, "10.0.0.2", "10.0.0.3"])


async def test_if_no_address_of_a_name_answers_each_reason_is_given(monkeypatch):
    refused = ConnectionRefusedError(errno.ECONNREFUSED, "")
    Names(monkeypatch, {SWALLOWS: None, "10.0.0.2": refused}, resolving_s=0)
    with pytest.raises(PeerUnreachable, match=r"10\.0\.0\.1: no connection within .*; 10\.0\.0\.2: Connection refused"):
        await open_tls("nas.example", 7420, context=CONTEXT, name="ann", timeout_s=0.01, handshake_s=0.01)


async def test_a_file_that_is_not_a_socket_means_that_no_node_runs(tmp_path):
    for path in (tmp_path / "nothing", tmp_path, tmp_path / ("long" * 50)):
        with pytest.raises(NodeNotRunning, match="dfs-core node"):
            await open_local(path, timeout_s=60)


async def test_a_socket_of_another_user_is_distinguished_from_an_unused_one(tmp_path, monkeypatch):
    def refuse(*_: object) -> None:
        raise PermissionError(13, "Permission denied")  # root, who runs these tests at times, may open all

    (tmp_path / "s").touch()
    monkeypatch.setattr(socket.socket, "connect", refuse)
    with pytest.raises(NotAllowed, match="only that user may control the node"):
        await open_local(tmp_path / "s", timeout_s=60)


async def test_a_client_waits_while_the_backlog_of_the_socket_is_full(tmp_path):
    path = str(tmp_path / "s")
    with contextlib.ExitStack() as open_sockets, socket.socket(socket.AF_UNIX) as node:
        node.bind(path)
        node.listen(0)
        with pytest.raises(BlockingIOError):
            while True:
                waiting = open_sockets.enter_context(socket.socket(socket.AF_UNIX))
                waiting.setblocking(False)
                waiting.connect(path)
        dialling = asyncio.create_task(open_local(path, timeout_s=30))
        await asyncio.sleep(0)
        assert not dialling.done()
        node.accept()[0].close()
        transport, _ = await dialling
        transport.abort()


@pytest.mark.needs("linux")
async def test_the_kernel_sends_the_packets_of_a_link_between_nodes_first():
    with socket.create_server(("127.0.0.1", 0)) as server:
        transport, wire = await asyncio.get_running_loop().create_connection(Wire, *server.getsockname())
        connection = LinkStateMachine(hello(), dialled=False, now=asyncio.get_running_loop().time())
        wire.start(transport, connection, on_events=print, on_closed=print)
        wire.set_low_latency()
        priority = transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY)
        wire.abort("done")
    assert priority in (6, 7), "only these are in the first band of pfifo_fast"
