"""Accepting links: TLS for peers, joining nodes and operators, and a Unix socket for programs of the same user.

Strangers have a few seconds for the handshake and their HELLO, learn nothing before that, and are dropped with one line
in the log. The TLS context is requested for each connection, so changes of the member list apply to the next handshake.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from dfs_core import __version__
from dfs_core.crypto.identity import Identity
from dfs_core.encoding.message import Done
from dfs_core.errors import PORT_IN_USE, InvalidInput, NotAllowed, PeerUnreachable, StoreError
from dfs_core.limits import HELLO_TIMEOUT_S, LINKS_MAX, STRANGER_MESSAGE_BYTES_MAX, STRANGER_REQUESTS_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.member import split_host_port
from dfs_core.transport.data_lanes import LaneServer
from dfs_core.transport.exchange import Exchange, Handler
from dfs_core.transport.fd_passing import PassedFiles, is_lending
from dfs_core.transport.hello import Hello, HelloFacts
from dfs_core.transport.link import Link, Notified, connect_tls
from dfs_core.transport.protocol import LOCAL_TIMING, Timing
from dfs_core.transport.relay import join_socket, socket_pair
from dfs_core.transport.roles import RECOVERY
from dfs_core.transport.sockets import TLS_SHUTDOWN_S, Wire, peer_uid, tls_reason
from dfs_core.transport.tls import Contexts, node_of

_log = logging.getLogger(__name__)
_BACKLOG = 128
_ACCEPT_PAUSE_S = 0.5  # when the system has no file descriptor left


Greet = Callable[[socket.socket], Awaitable[Link | None]]


class Acceptor:
    """Accepts connections on bound sockets until it is closed.

    Each connection has its own task until its link ends, so that a slow stranger delays nobody. There are at most
    LINKS_MAX.
    """

    def __init__(self, greet: Greet, accepted: Callable[[Link], None]) -> None:
        """`greet` turns a socket into a link, closes it on PeerUnreachable, and returns None if it was no link.

        `accepted` gets every link.
        """
        self._greet, self._accepted = greet, accepted
        self._sockets: list[socket.socket] = []
        self._accepting: list[asyncio.Task[None]] = []
        self._serving: set[asyncio.Task[None]] = set()
        self._links: set[Link] = set()

    def start(self, sockets: Sequence[socket.socket]) -> None:
        """Accept connections on these sockets, which `close` closes."""
        for bound in sockets:
            bound.listen(_BACKLOG)
            self._sockets.append(bound)
            self._accepting.append(asyncio.get_running_loop().create_task(self._accept(bound)))

    async def close(self) -> None:
        """Stop accepting and close all links. Waits for their handlers."""
        for task in (*self._accepting, *self._serving):
            task.cancel()
        await asyncio.gather(*self._accepting, *self._serving, return_exceptions=True)
        for bound in self._sockets:
            bound.close()
        await asyncio.gather(*(link.close("the node stops") for link in list(self._links)))

    async def _accept(self, bound: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                accepted, _ = await loop.sock_accept(bound)
            except OSError as error:
                _log.warning("cannot accept a connection: %s", error.strerror or error)
                await asyncio.sleep(_ACCEPT_PAUSE_S)
                continue
            self.take(accepted, self._greet)

    def take(self, accepted: socket.socket, greet: Greet) -> None:
        """Serve a connection."""
        if len(self._serving) >= LINKS_MAX:
            _log.warning("%s: dropped: %d links are open already", address_of(accepted), LINKS_MAX)
            accepted.close()
            return
        task = asyncio.get_running_loop().create_task(self._serve(accepted, greet))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _serve(self, accepted: socket.socket, greet: Greet) -> None:
        address = address_of(accepted)
        try:
            link = await greet(accepted)
        except PeerUnreachable as error:
            _log.warning("%s: dropped: %s", address, error.reason)
            return
        if link is None:
            return
        self._links.add(link)
        try:
            self._accepted(link)
            await link.wait_closed()
        finally:
            if link.closed:
                self._links.discard(link)


async def bind_tcp(host: str, port: int) -> list[socket.socket]:
    """A bound socket for each address of `host`; empty: all addresses of this machine. OSError: the port cannot be
    used.
    """
    loop = asyncio.get_running_loop()
    return _bind_all(await loop.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE), port)


def check_tcp(host: str, port: int) -> None:
    """Raise OSError unless a listener could use this address now. Blocks."""
    found = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    for bound in _bind_all(found, port):
        bound.close()


def why_no_listener(host: str, port: int, error: OSError) -> str:
    """The error for users, and what to do."""
    place = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    match error.errno:
        case errno.EADDRINUSE:
            return f"cannot listen on {place}: {PORT_IN_USE}; name a free one with --listen HOST:PORT"
        case errno.EACCES:
            return f"cannot listen on {place}: only root may use ports below 1024; name another one with --listen"
        case errno.EADDRNOTAVAIL:
            return f"cannot listen on {place}: this machine has no such address; use 0.0.0.0 for all its addresses"
        case _ if isinstance(error, socket.gaierror):
            return f"cannot listen on {place}: the name has no address; use 0.0.0.0 for all addresses of this machine"
    return f"cannot listen on {place}: {error.strerror or error}"


def _bind_all(found: Sequence[tuple[Any, ...]], port: int) -> list[socket.socket]:
    sockets: list[socket.socket] = []
    try:
        for family, kind, protocol, _, address in dict.fromkeys(found):
            ip, wanted, *scope = address
            if sockets and port == 0:  # use the port that the system chose for the first address
                wanted = sockets[0].getsockname()[1]
            bound = socket.socket(family, kind, protocol)
            sockets.append(bound)
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            bound.setblocking(False)
            bound.bind((ip, wanted, *scope))
    except OSError:
        for bound in sockets:
            bound.close()
        raise
    return sockets


def bind_unix(path: Path) -> socket.socket:
    """Bind a socket at `path` for this user only, replacing an old one. Blocks. OSError."""
    path.unlink(missing_ok=True)
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        bound.bind(str(path))
        path.chmod(0o600)
    except OSError:
        bound.close()
        raise
    bound.setblocking(False)
    return bound


def address_of(connection: socket.socket) -> str:
    """The address of the other side for logs: host:port, or "control socket"."""
    if connection.family == socket.AF_UNIX:
        return "control socket"
    try:
        host, port = connection.getpeername()[:2]
    except OSError:
        return "a closed connection"
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@dataclass(frozen=True, slots=True)
class Welcome:
    """What a network needs to open links for a node."""

    role: Callable[[NodeId], str | None]  # from the member list; None: not listed
    hello: Callable[[], Hello]
    handler: Handler
    notified: Notified
    judge: Callable[[NodeId, Hello], str] = lambda node, hello: ""  # why a HELLO is refused
    lanes: LaneServer | None = None  # serves connections that are lanes


class Listener:
    """Accepts TLS links."""

    def __init__(
        self,
        welcome: Welcome,
        accepted: Callable[[Link], None],
        *,
        context: Callable[[], Awaitable[ssl.SSLContext]],
        timing: Timing | None = None,
    ) -> None:
        """`accepted` gets each open link."""
        self._welcome, self._context, self._timing = welcome, context, timing or Timing()
        self._acceptor = Acceptor(self._greet, accepted)

    async def listen(self, host: str, port: int) -> int:
        """Start accepting links. Returns the port, which the system chooses if `port` is 0. StoreError: it cannot be
        used.
        """
        try:
            sockets = await bind_tcp(host, port)
        except OSError as error:
            raise StoreError(why_no_listener(host, port, error)) from error
        self._acceptor.start(sockets)
        bound: int = sockets[0].getsockname()[1]
        return bound

    async def close(self) -> None:
        """Stop accepting and close all links. Waits for their handlers."""
        await self._acceptor.close()

    def take_relayed(self, connection: socket.socket, via: NodeId) -> None:
        """Serve a connection that the member `via` relays."""
        self._acceptor.take(connection, lambda accepted: self._greet(accepted, via))

    async def _greet(self, accepted: socket.socket, via: NodeId | None = None) -> Link | None:
        welcome = self._welcome
        if welcome.lanes is not None and await welcome.lanes.take(accepted):
            return None
        loop = asyncio.get_running_loop()
        address = address_of(accepted) if via is None else f"relay {via.short}"
        wire = Wire()
        try:
            if via is None:
                accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            transport, _ = await loop.connect_accepted_socket(
                lambda: wire,
                accepted,
                ssl=await self._context(),
                ssl_handshake_timeout=self._timing.hello_s,
                ssl_shutdown_timeout=TLS_SHUTDOWN_S,
            )
        except ssl.SSLError as error:
            raise PeerUnreachable(address, tls_reason(error)) from error
        except (OSError, TimeoutError) as error:
            why = str(error) or "the other side closed the connection"  # uvloop's error has no text
            raise PeerUnreachable(address, f"no TLS handshake: {why}") from error
        stranger = not transport.get_extra_info("ssl_object").getpeercert(True)
        peer = None if stranger else node_of(transport)
        role = "joiner" if stranger else None if peer is None else welcome.role(peer)
        if role is None:
            transport.abort()
            raise PeerUnreachable(address, "its certificate is not in the member list")
        if via is not None and role not in ("full", "vault"):
            transport.abort()
            raise PeerUnreachable(address, f"a relay carries nothing for the role {role!r}")
        hello = welcome.hello()
        link = Link(
            wire,
            _for_strangers(hello) if stranger else hello,
            address=address,
            dialled=False,
            peer=peer,
            role=role,
            handler=welcome.handler,
            notified=welcome.notified,
            timing=self._timing,
            via=via,
        )
        await link.greet(
            transport, timeout_s=self._timing.hello_s, judge=lambda theirs: self._why_not(peer, role, theirs)
        )
        return link

    def _why_not(self, peer: NodeId | None, role: str, theirs: Hello) -> str:
        return _judge(theirs, role) or ("" if peer is None else self._welcome.judge(peer, theirs))


def _for_strangers(hello: Hello) -> Hello:
    return Hello(
        protocol_min=hello.protocol_min,
        protocol_max=hello.protocol_max,
        node=hello.node,
        codecs=hello.codecs,
        message_bytes_max=STRANGER_MESSAGE_BYTES_MAX,
        requests_max=STRANGER_REQUESTS_MAX,
        version=hello.version,
    )


def _judge(theirs: Hello, role: str) -> str:
    """Why a HELLO does not match the role; empty if it does."""
    fits = {"full": "peer", "vault": "peer", "operator": "control", "joiner": "join", RECOVERY: "control"}
    if theirs.purpose != fits.get(role):
        return f"a link for {theirs.purpose!r} is not allowed for the role {role!r}"
    return ""


class ControlListener:
    """Accepts programs of the same user on a Unix socket."""

    def __init__(self, handler: Handler, *, lent: PassedFiles | None = None, version: str = __version__) -> None:
        """All links have the role `local`. `lent` receives the files that clients pass."""
        self._handler, self._lent, self._version = handler, lent, version
        self._acceptor = Acceptor(self._greet, lambda link: None)
        self._path: Path | None = None

    async def listen(self, path: Path | str) -> None:
        """Start accepting links. An old socket at `path` is replaced, since the node's lock guarantees that it is
        unused.

        StoreError: the path cannot be used.
        """
        self._path = Path(path)
        try:
            bound = await asyncio.to_thread(bind_unix, self._path)
        except OSError as error:
            raise StoreError(f"cannot create the control socket {path}: {error.strerror or error}") from error
        self._acceptor.start([bound])

    async def close(self) -> None:
        """Stop accepting, close all links and delete the socket. Waits for their handlers."""
        await self._acceptor.close()
        if self._path is not None:
            await asyncio.to_thread(self._path.unlink, missing_ok=True)

    async def _greet(self, accepted: socket.socket) -> Link | None:
        uid = peer_uid(accepted)
        if uid != os.getuid():
            accepted.close()
            raise PeerUnreachable("control socket", f"it is for user {os.getuid()}, not for user {uid}")
        with contextlib.ExitStack() as closing:
            closing.enter_context(accepted)
            if await is_lending(accepted):
                if self._lent is not None:
                    await self._lent.receive(accepted)
                return None
            closing.pop_all()
        wire = Wire()
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(lambda: wire, accepted)
        hello = Hello.of(HelloFacts(version=self._version), purpose="control")
        link = Link(
            wire,
            hello,
            address="control socket",
            dialled=False,
            peer=None,
            role="local",
            handler=self._handler,
            notified=None,
            timing=LOCAL_TIMING,
        )
        await link.greet(transport, timeout_s=HELLO_TIMEOUT_S)
        return link


class Network(Protocol):
    """Opens and accepts links for a node. `TlsNetwork` is the real one; tests use a network in memory."""

    def trust(self, certificates: Sequence[bytes]) -> None:
        """Accept only the owners of these certificates from now on."""
        ...

    async def listen(self, host: str, port: int, welcome: Welcome, accepted: Callable[[Link], None]) -> int:
        """Accept links and pass them to `accepted`. Returns the port. StoreError: it cannot be used."""
        ...

    async def dial(
        self, address: str, welcome: Welcome, *, expected: NodeId | None, role: Callable[[NodeId], str | None]
    ) -> Link:
        """Open a link to `expected`, or to any node that `role` accepts. PeerUnreachable with the reason."""
        ...

    async def dial_through(
        self, way: Exchange, welcome: Welcome, *, expected: NodeId, role: Callable[[NodeId], str | None]
    ) -> Link:
        """Open a link to `expected` over the streams of an exchange with a relay. PeerUnreachable."""
        ...

    async def take_relayed(self, way: Exchange) -> None:
        """Answer a request for a connection through a relay, and serve that until its end."""
        ...

    async def close(self) -> None:
        """Stop accepting and close accepted links. Waits for their handlers."""
        ...


class TlsNetwork:
    """Links over TCP with TLS 1.3."""

    def __init__(self, identity: Identity) -> None:
        self._contexts = Contexts(identity)
        self._listeners: list[Listener] = []
        self._ways: set[asyncio.Task[None]] = set()  # through relays

    def trust(self, certificates: Sequence[bytes]) -> None:
        """`Network.trust`, from the next handshake on."""
        self._contexts.trust(certificates)

    async def listen(self, host: str, port: int, welcome: Welcome, accepted: Callable[[Link], None]) -> int:
        """`Network.listen`."""
        listener = Listener(welcome, accepted, context=self._contexts.server)
        bound = await listener.listen(host, port)
        self._listeners.append(listener)
        return bound

    async def dial(
        self, address: str, welcome: Welcome, *, expected: NodeId | None, role: Callable[[NodeId], str | None]
    ) -> Link:
        """`Network.dial`; `address` is "host:port"."""
        try:
            host, port = split_host_port(address)
        except InvalidInput as error:
            raise PeerUnreachable(address, str(error)) from error
        return await self._connect(host, port, welcome, expected, role)

    async def dial_through(
        self, way: Exchange, welcome: Welcome, *, expected: NodeId, role: Callable[[NodeId], str | None]
    ) -> Link:
        """`Network.dial_through`."""
        assert way.link.peer is not None
        return await self._connect("", 0, welcome, expected, role, way)

    async def _connect(
        self,
        host: str,
        port: int,
        welcome: Welcome,
        expected: NodeId | None,
        role: Callable[[NodeId], str | None],
        way: Exchange | None = None,
    ) -> Link:
        return await connect_tls(
            host,
            port,
            context=await self._contexts.client(),
            expected=expected,
            hello=welcome.hello(),
            role=role,
            handler=welcome.handler,
            notified=welcome.notified,
            judge=welcome.judge,
            timeout_s=HELLO_TIMEOUT_S,
            through=None if way is None or way.link.peer is None else (way.link.peer, self.socket_through(way)),
        )

    def socket_through(self, way: Exchange) -> socket.socket:
        """A socket that is connected through a relay."""
        near, far = socket_pair()
        task = asyncio.get_running_loop().create_task(join_socket(way, near, asked=False))
        self._ways.add(task)
        task.add_done_callback(self._ways.discard)
        return far

    async def take_relayed(self, way: Exchange) -> None:
        """`Network.take_relayed`."""
        if not self._listeners or way.link.peer is None:
            raise NotAllowed("this node accepts no links")
        near, far = socket_pair()
        self._listeners[0].take_relayed(far, way.link.peer)
        await way.respond(Done())
        await join_socket(way, near, asked=True)

    async def close(self) -> None:
        """`Network.close`."""
        for way in self._ways:
            way.cancel()
        await asyncio.gather(*self._ways, return_exceptions=True)
        for listener in self._listeners:
            await listener.close()
