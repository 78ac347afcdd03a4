"""Socket I/O: open connections, and move bytes between an asyncio transport and a `LinkStateMachine`.

Data is received directly into the buffer that the connection provides. While the transport's write buffer is full,
nothing more is taken from the connection, so a slow peer costs only one such buffer. If messages pile up because the
other side does not read, this side stops reading too. This module converts OSError and ssl.SSLError into readable
reasons or dfs errors.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import socket
import ssl
import struct
import sys
from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import Any

from dfs_core.clock import awake_timeout
from dfs_core.encoding.frame import HEADER_BYTES
from dfs_core.errors import NodeNotRunning, NotAllowed, PeerUnreachable, RemoteProtocolError, StoreError
from dfs_core.limits import ADDRESSES_MAX, HELLO_BYTES_MAX, SEND_QUEUE_BYTES_MAX
from dfs_core.machine.node_record import RecordedNode
from dfs_core.machine.system_node import may_use, refusal, shared_socket, system_node, uid_of
from dfs_core.problems.advice import RUN_AS, explained
from dfs_core.problems.macos_privacy import network_note
from dfs_core.transport.control_socket import find_control_socket
from dfs_core.transport.link_state_machine import Event, LinkStateMachine, Piece

_WRITE_HIGH_BYTES = 1024 * 1024  # limit of the transport's write buffer; one write may exceed it by as much again
_WRITE_BYTES = 512 * 1024  # taken from the connection per write

# Replaces both limits on links between nodes, and also limits unsent data in the kernel. It is small because a
# heartbeat queues behind whatever is buffered.
PEER_BUFFER_BYTES = 32 * 1024
_JOIN_BYTES_MAX = 4096  # smaller pieces are joined into one write, and so into one TLS record
_POSTPONED_S = 0.25  # a timer is moved if its deadline is this much later by now, so that it does not expire in vain
FLUSH_S = 2.0  # time to send a GOODBYE


class Wire(asyncio.BufferedProtocol):
    """The asyncio protocol that connects one socket to a `LinkStateMachine`.

    Bytes that arrive before `start` are buffered, up to the size of a HELLO; a peer that sends more is disconnected.
    """

    def __init__(self) -> None:
        self.sent_bytes = self.received_bytes = 0
        self.reason: str | None = None  # why the link ended; None while it is open
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._connection: LinkStateMachine | None = None
        self._early = memoryview(bytearray(HELLO_BYTES_MAX + HEADER_BYTES + 1))
        self._early_bytes = 0
        self._on_events: Callable[[list[Event]], None] = lambda _: None
        self._on_closed: Callable[[str], None] = lambda _: None
        self._paused_writing = self._paused_reading = self._pumping = False
        self._encrypted = False
        self._write_bytes = _WRITE_BYTES
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0

    @cached_property
    def is_within_machine(self) -> bool:
        """Whether the socket's traffic passes no network port. Valid after `start`."""
        assert self._transport is not None
        own = self._transport.get_extra_info("sockname")
        other = self._transport.get_extra_info("peername")
        if not isinstance(own, tuple) or not isinstance(other, tuple):  # it leads to a relay
            return False
        return own[0] == other[0] or ipaddress.ip_address(other[0]).is_loopback

    @property
    def peer_host(self) -> str:
        """The IP address at the other end, or "" if the socket leads to a relay. Valid after `start`."""
        assert self._transport is not None
        other = self._transport.get_extra_info("peername")
        if not isinstance(other, tuple):
            return ""
        return f"{other[0]}%{other[3]}" if len(other) == 4 and other[3] and "%" not in other[0] else str(other[0])

    def start(
        self,
        transport: asyncio.Transport,
        connection: LinkStateMachine,
        *,
        on_events: Callable[[list[Event]], None],
        on_closed: Callable[[str], None],
    ) -> None:
        """Start moving bytes between `transport` and `connection`.

        `on_events` receives all protocol events. `on_closed` is called once, with the reason, when the socket closes.
        """
        self._transport, self._connection = transport, connection
        self._on_events, self._on_closed = on_events, on_closed
        self._encrypted = transport.get_extra_info("ssl_object") is not None
        self._write_bytes = max(_WRITE_BYTES, connection.own_hello.frame_bytes_max)
        transport.set_write_buffer_limits(high=_WRITE_HIGH_BYTES)
        _enlarge_send_buffer(transport.get_extra_info("socket"))
        if self.reason is not None:  # the socket was already lost
            self._close_connection(self.reason)
            return
        early, self._early_bytes = bytes(self._early[: self._early_bytes]), 0
        while early and self.reason is None:
            buffer = connection.receive_buffer()
            size = min(len(early), len(buffer))
            buffer[:size] = early[:size]
            early = early[size:]
            self._received(connection, size)
        self.pump()
        self._arm()

    def set_low_latency(self) -> None:
        """Tune the socket for low latency, so that its messages overtake the chunk data on other connections."""
        if self._transport is not None:
            self._write_bytes = PEER_BUFFER_BYTES
            self._transport.set_write_buffer_limits(high=PEER_BUFFER_BYTES)
            _prioritise(self._transport.get_extra_info("socket"))

    # -- called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Do nothing, since the transport is passed to `start`."""

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer into which asyncio receives the next bytes."""
        if self._connection is None:
            return self._early[self._early_bytes :]
        return self._connection.receive_buffer()

    def buffer_updated(self, nbytes: int) -> None:
        """Process `nbytes` bytes that asyncio received into the buffer from `get_buffer`."""
        self.received_bytes += nbytes
        if self._connection is not None:
            self._received(self._connection, nbytes)
            return
        self._early_bytes += nbytes
        if self._early_bytes == len(self._early):
            self._early_bytes = 0
            self.abort("the peer sent too much data before the handshake")

    def eof_received(self) -> None:
        """Let asyncio close the transport: half-closed links are not supported."""

    def connection_lost(self, exc: Exception | None) -> None:
        """End the connection and report the reason, because the socket was closed."""
        self._close_connection(_reason_of(exc))

    def pause_writing(self) -> None:
        """Stop writing, because the transport's write buffer is full."""
        self._paused_writing = True

    def resume_writing(self) -> None:
        """Resume writing, because the transport's write buffer has drained."""
        self._paused_writing = False
        self.pump()

    # -- called by the link

    def pump(self) -> None:
        """Schedule writing the queued data for the next loop iteration, so that small frames are coalesced."""
        if not self._pumping:
            self._pumping = True
            self._loop.call_soon(self._pump)

    def close(self, reason: str) -> None:
        """Send a GOODBYE and close the socket, allowing FLUSH_S to flush. Received data is ignored from now on."""
        if self.reason is not None or self._connection is None or self._transport is None:
            self.abort(reason)
            return
        self.reason = reason
        self._connection.send_goodbye(reason)
        self._write_all(self._transport, self._connection.data_to_send(SEND_QUEUE_BYTES_MAX))
        self._transport.close()
        self._loop.call_later(FLUSH_S, self._transport.abort)

    def abort(self, reason: str) -> None:
        """Close the socket immediately, without a GOODBYE."""
        if self.reason is None:
            self.reason = reason
        if self._transport is not None:
            self._transport.abort()

    # -- internal

    def _received(self, connection: LinkStateMachine, size: int) -> None:
        try:
            connection.received(size, self._loop.time())
        except RemoteProtocolError as error:
            self._emit(connection)
            self.close(str(error))
            return
        self._emit(connection)
        self.pump()
        due = connection.next_deadline()
        if due is not None and (self._timer is None or not 0 <= due - self._timer_at < _POSTPONED_S):
            self._arm()
        if connection.queued_bytes > SEND_QUEUE_BYTES_MAX and not self._paused_reading and self._transport is not None:
            self._paused_reading = True
            self._transport.pause_reading()

    def _pump(self) -> None:
        self._pumping = False
        connection, transport = self._connection, self._transport
        if connection is None or transport is None or self.reason is not None:
            return
        while not (self._paused_writing or transport.is_closing()) and (
            pieces := connection.data_to_send(self._write_bytes)
        ):
            self._write_all(transport, pieces)
        self._emit(connection)
        if self._paused_reading and connection.queued_bytes <= SEND_QUEUE_BYTES_MAX // 2:
            self._paused_reading = False
            transport.resume_reading()

    def _write_all(self, transport: asyncio.Transport, pieces: list[Piece]) -> None:
        pieces = _join_small(pieces)
        if not self._encrypted:  # `writelines` would copy the pieces to join them
            for piece in pieces:
                self._write(transport, piece)
        elif not transport.is_closing():
            self.sent_bytes += sum(map(len, pieces))
            transport.writelines(pieces)  # one system call, instead of a packet of its own for each frame header

    def _write(self, transport: asyncio.Transport, piece: Piece) -> None:
        if transport.is_closing():  # the socket has failed; asyncio would log each further write
            return
        self.sent_bytes += len(piece)
        if isinstance(piece, memoryview) and not piece.readonly:
            piece = bytes(piece)  # the transport may keep a reference, and the sender may reuse its memory
        transport.write(piece)

    def _emit(self, connection: LinkStateMachine) -> None:
        if events := connection.events():
            self._on_events(events)

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        due = None if self._connection is None or self.reason is not None else self._connection.next_deadline()
        if due is not None:
            self._timer_at = due
            self._timer = self._loop.call_at(due, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if self._connection is None or self.reason is not None:
            return
        try:
            self._connection.tick(self._loop.time())
        except RemoteProtocolError as error:
            self._emit(self._connection)
            self.close(str(error))
            return
        self.pump()
        self._arm()

    def _close_connection(self, reason: str) -> None:
        if self.reason is None:
            self.reason = reason
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._connection is not None:
            self._connection.receive_eof()
            self._emit(self._connection)
            on_closed, self._on_closed = self._on_closed, lambda _: None
            on_closed(self.reason)


_THIN_LINEAR_TIMEOUTS = 16  # a Linux option: retransmit without exponential backoff
_INTERACTIVE, _BULK = 0x48, 0x20  # DSCP AF21 and CS1, as OpenSSH uses them
_PRIORITY_INTERACTIVE = 6  # the highest of Linux that needs no privilege


def _enlarge_send_buffer(connection: socket.socket | None) -> None:
    """Enlarge a Unix socket's send buffer, so that the receiving process wakes up less often for the same data."""
    if connection is not None and connection.family == socket.AF_UNIX:
        with contextlib.suppress(OSError):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _WRITE_HIGH_BYTES)


def _prioritise(connection: socket.socket | None) -> None:
    """Set the TCP options that favour small, urgent messages on a slow network."""
    if connection is None or connection.family == socket.AF_UNIX:
        return
    _set_dscp(connection, _INTERACTIVE)
    _set(connection, "TCP_NOTSENT_LOWAT", PEER_BUFFER_BYTES)
    # This must follow the DSCP mark, from which Linux derives a priority. It reads AF21 as the old type of service
    # "throughput", which the queue pfifo_fast sends only when nothing else waits.
    _set(connection, "SO_PRIORITY", _PRIORITY_INTERACTIVE, socket.SOL_SOCKET)
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, _THIN_LINEAR_TIMEOUTS, 1)


def mark_as_bulk(connection: socket.socket) -> None:
    """Mark a socket's packets as bulk traffic (DSCP), so that routers and the kernel send other packets first."""
    _set_dscp(connection, _BULK)


def _set_dscp(connection: socket.socket, dscp: int) -> None:
    if connection.family == socket.AF_INET6:
        _set(connection, "IPV6_TCLASS", dscp, socket.IPPROTO_IPV6)
    else:
        _set(connection, "IP_TOS", dscp, socket.IPPROTO_IP)


def _set(connection: socket.socket, name: str, value: int, level: int = socket.IPPROTO_TCP) -> None:
    """Set a socket option if this platform supports it, ignoring errors."""
    if hasattr(socket, name):
        with contextlib.suppress(OSError):
            connection.setsockopt(level, getattr(socket, name), value)


def _join_small(pieces: list[Piece]) -> list[Piece]:
    """Concatenate runs of small buffers, so that they need fewer writes."""
    joined: list[Piece] = []
    run: list[Piece] = []
    for piece in pieces:
        if len(piece) <= _JOIN_BYTES_MAX:
            run.append(piece)
            continue
        if run:
            joined.append(b"".join(run))
            run = []
        joined.append(piece)
    if run:
        joined.append(b"".join(run))
    return joined


def _reason_of(error: Exception | None) -> str:
    """Return a human-readable reason why a connection was closed. `error` is None after a clean close."""
    if error is None:
        return "the other side closed the connection"
    if isinstance(error, ssl.SSLError):
        return tls_reason(error)
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def tls_reason(error: ssl.SSLError) -> str:
    """Return a human-readable reason for a failed TLS handshake."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return "its certificate is not in this node's member list"
    text = (error.reason or str(error)).replace("_", " ").lower()
    if "alert unknown ca" in text or "alert bad certificate" in text or "alert certificate unknown" in text:
        return "it does not have this node's certificate in its member list"
    if text in ("wrong version number", "http request", "record layer failure", "packet length too long"):
        return f"it is not a dfs node: it does not use TLS ({text})"
    return f"TLS: {text}"


RESOLVE_TIMEOUT_S = 15.0  # resolvers try the next name server after five seconds
_QUEUE_FULL_S = 0.01  # pause before retrying while the listen backlog is full
TLS_SHUTDOWN_S = 2.0  # time for the other side to end TLS, after our GOODBYE


def peer_uid(connection: socket.socket) -> int:
    """Return the user id of the process at the other end of a Unix socket."""
    if sys.platform == "darwin":
        credentials = connection.getsockopt(0, 0x001, 76)  # SOL_LOCAL, LOCAL_PEERCRED: struct xucred
        return int(struct.unpack_from("=II", credentials)[1])
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return int(struct.unpack("3i", credentials)[1])


def peer_pid(connection: socket.socket) -> int:
    """Return the id of the process at the other end of a Unix socket."""
    if sys.platform == "darwin":
        return connection.getsockopt(0, 0x002)  # SOL_LOCAL, LOCAL_PEERPID
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return int(struct.unpack("3i", credentials)[0])


def user_name(uid: int) -> str:
    """Return the name of the local user with this uid, or the uid as text if it has no name."""
    import pwd  # imported late: only error messages need it

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def owner_of(path: Path | str) -> str:
    """Return the name of the user who owns a file."""
    return user_name(Path(path).stat().st_uid)


async def open_local(path: Path | str, *, timeout_s: float) -> tuple[asyncio.Transport, Wire]:
    """Connect to a node's control socket.

    Raises NodeNotRunning if no node is listening, and NotAllowed if this user may not use the node. Raises
    PeerUnreachable if the socket is open to this user but an unexpected user listens on it.
    """
    wire = Wire()
    system = _system_node_at(Path(path))
    if system is not None and not may_use(system, os.getuid()):
        denial = NotAllowed(refusal(system, user_name(os.getuid())))
        denial.is_system_node = True
        raise denial
    try:
        async with awake_timeout(timeout_s):
            connected = await _connect_unix(str(path))
            expected = os.getuid() if system is None else uid_of(system.user)
            if (uid := peer_uid(connected)) not in (expected, os.getuid()):  # that user would get our files
                connected.close()
                user, wanted = user_name(uid), user_name(os.getuid() if expected is None else expected)
                raise PeerUnreachable("the node", explained(f"it runs as {user}, not as {wanted}", RUN_AS(user=user)))
            transport, _ = await asyncio.get_running_loop().create_unix_connection(lambda: wire, sock=connected)
    except PermissionError as error:
        if system is not None:  # the system node has no shared socket, and its own is closed to this user
            raise NodeNotRunning(str(path)) from error
        owner = _visible_owner(Path(path))
        raise NotAllowed(
            explained(f"{path} belongs to {owner}, and only that user may control the node", RUN_AS(user=owner))
        ) from error
    except (OSError, TimeoutError) as error:
        raise NodeNotRunning(str(path)) from error
    return transport, wire


def _visible_owner(path: Path) -> str:
    """Return the owner of `path`, or of the directory that hides it from this user."""
    return owner_of(next(each for each in (path, *path.parents) if os.path.lexists(each)))


def _system_node_at(path: Path) -> RecordedNode | None:
    """Return the record of the system node if `path` is one of its sockets. Reads a few small files."""
    record = system_node()
    with contextlib.suppress(StoreError):
        if record is not None:
            sockets = (shared_socket(record), find_control_socket(record.directory))
            return record if os.path.realpath(path) in map(os.path.realpath, sockets) else None
    return None


async def _connect_unix(path: str) -> socket.socket:
    """Connect to a Unix socket. asyncio's own function is avoided because it would first import all of TLS."""
    connecting = socket.socket(socket.AF_UNIX)
    try:
        connecting.setblocking(False)
        while True:
            try:
                connecting.connect(path)
                return connecting
            except BlockingIOError:  # the listen backlog is full
                await asyncio.sleep(_QUEUE_FULL_S)
    except BaseException:
        connecting.close()
        raise


async def open_tls(
    host: str, port: int, *, context: ssl.SSLContext, name: str, timeout_s: float, handshake_s: float
) -> tuple[asyncio.Transport, Wire]:
    """Open a TCP connection and complete the TLS handshake.

    Each address of `host` gets `timeout_s` to accept the connection, and then `handshake_s`. Raises PeerUnreachable,
    naming the peer as `name`, if all of them fail, for example because `context` rejects the certificate.
    """
    failed: dict[str, str] = {}
    refused: ssl.SSLError | None = None  # chained as the cause, so that callers can detect a wrong certificate
    for address in await _resolve(host, port, name):
        wire = Wire()
        limit_s = timeout_s
        try:
            connected = await _connect_tcp(address, port, timeout_s)
            limit_s = handshake_s
            async with awake_timeout(handshake_s):
                transport, _ = await asyncio.get_running_loop().create_connection(
                    lambda wire=wire: wire,  # type: ignore[misc]
                    sock=connected,
                    ssl=context,
                    server_hostname="",  # the key is checked instead of a name
                    ssl_handshake_timeout=2 * handshake_s,  # our own timeout fires first, with a clearer reason
                    ssl_shutdown_timeout=TLS_SHUTDOWN_S,
                )
        except ssl.SSLError as error:
            failed[address], refused = tls_reason(error), error
        except TimeoutError:
            failed[address] = f"no connection within {limit_s:g} s"
        except OSError as error:
            failed[address] = error_text(error)
        else:
            return transport, wire
    reasons = list(failed.values())
    summary = (
        reasons[0] if len(failed) == 1 else "; ".join(f"{address}: {reason}" for address, reason in failed.items())
    )
    raise PeerUnreachable(name, summary) from refused


async def start_tls(
    connected: socket.socket, *, context: ssl.SSLContext, name: str, timeout_s: float
) -> tuple[asyncio.Transport, Wire]:
    """Perform the TLS handshake over a connected Unix socket that leads into a relay tunnel.

    Raises PeerUnreachable, naming the peer as `name`, if the handshake fails or times out.
    """
    wire = Wire()
    try:
        async with awake_timeout(timeout_s):
            transport, _ = await asyncio.get_running_loop().create_unix_connection(
                lambda: wire,
                sock=connected,
                ssl=context,
                server_hostname="",
                ssl_handshake_timeout=2 * timeout_s,
                ssl_shutdown_timeout=TLS_SHUTDOWN_S,
            )
    except ssl.SSLError as error:
        raise PeerUnreachable(name, tls_reason(error)) from error
    except (OSError, TimeoutError) as error:
        raise PeerUnreachable(name, str(error) or f"no TLS handshake within {timeout_s:g} s") from error
    return transport, wire


async def open_socket(host: str, port: int, *, name: str, timeout_s: float) -> socket.socket:
    """Open a plain TCP connection. Raises PeerUnreachable, naming the peer as `name`, if no address responds."""
    failed = ""
    for address in await _resolve(host, port, name):
        try:
            return await _connect_tcp(address, port, timeout_s)
        except OSError as error:  # includes TimeoutError
            failed = error_text(error) or f"no response within {timeout_s:g} s"
    raise PeerUnreachable(name, failed)


async def _connect_tcp(address: str, port: int, timeout_s: float) -> socket.socket:
    """Connect to an IP address. Raises OSError, which includes TimeoutError."""
    connection = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
    try:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        async with awake_timeout(timeout_s):
            await asyncio.get_running_loop().sock_connect(connection, (address, port))
    except BaseException:
        connection.close()
        raise
    return connection


async def _resolve(host: str, port: int, name: str) -> list[str]:
    """Resolve `host` to its IP addresses, best first. Raises PeerUnreachable if that fails."""
    with contextlib.suppress(ValueError):
        return [str(ipaddress.ip_address(host))]  # skip the thread pool, which slow lookups may occupy
    try:
        async with awake_timeout(RESOLVE_TIMEOUT_S):
            found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except TimeoutError as error:
        raise PeerUnreachable(name, f"no name server answers for {host}") from error
    except OSError as error:
        raise PeerUnreachable(name, error_text(error)) from error
    return list(dict.fromkeys(_numeric(sockaddr) for *_, sockaddr in found))[:ADDRESSES_MAX]


def _numeric(sockaddr: tuple[Any, ...]) -> str:
    """Return the IP address from a socket address tuple, with the interface appended for link-local IPv6."""
    host, scope = str(sockaddr[0]), sockaddr[3] if len(sockaddr) == 4 else 0
    return f"{host}%{scope}" if scope and "%" not in host else host


def error_text(error: OSError) -> str:
    """Return the error's text without the address that asyncio adds to it.

    Resolver errors have negative numbers, for which `os.strerror` has no text.
    """
    plain = os.strerror(error.errno) if error.errno is not None and error.errno > 0 else error.strerror
    return (plain or str(error)) + network_note(error)


async def readable(connection: socket.socket) -> None:
    """Wait until the socket has data or was closed."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(connection, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(connection)
