"""Accept incoming links: TLS for peers, joining nodes and operators, and a Unix socket for the user's own programs.

An unauthenticated peer has a few seconds for the TLS handshake and its HELLO, and learns nothing before that. If it
fails, it is dropped with one line in the log. The TLS context is fetched for each connection, so changes to the member
list apply from the next handshake on.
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

import msgspec

from dfs_core import __version__
from dfs_core.crypto.identity import Identity
from dfs_core.encoding.message_base import Done
from dfs_core.errors import InvalidInput, NoCommonProtocol, NotAllowed, PeerUnreachable, StoreError
from dfs_core.limits import (
    HANDSHAKE_TIMEOUT_S,
    HELLO_TIMEOUT_S,
    JOINER_MESSAGE_BYTES_MAX,
    JOINER_REQUESTS_MAX,
    LINKS_MAX,
    LOCAL_FRAME_BYTES_MAX,
    SHORT_CREDIT_BYTES,
)
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.problems.text_parsers import (
    PORT_IN_USE,
    decode_refusal,
    reworded,
)
from dfs_core.transport.data_lanes import LaneServer
from dfs_core.transport.exchange import Exchange, Handler
from dfs_core.transport.fd_passing import PassedFiles, is_passing_file
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link, Notified, connect_tls
from dfs_core.transport.link_state_machine import LOCAL_TIMING, Timing
from dfs_core.transport.relay import bridge_socket, socket_pair
from dfs_core.transport.sender_authorization import RECOVERY
from dfs_core.transport.sockets import TLS_SHUTDOWN_S, Wire, peer_uid, tls_reason
from dfs_core.transport.tls import Contexts, node_of

_log = logging.getLogger(__name__)
_BACKLOG = 128
_NODE_TIMING = Timing(hello_s=HANDSHAKE_TIMEOUT_S)
_ACCEPT_PAUSE_S = 0.5  # after `accept` fails, as when file descriptors run out


KeyRequests = Callable[[socket.socket], Awaitable[bool]]  # serves a connection if it is one of `key_channel.py`
Greet = Callable[[socket.socket], Awaitable[Link | None]]


class Acceptor:
    """Accepts connections on bound sockets until it is closed.

    Each connection runs in its own task until its link ends, so that a slow handshake delays no other connection. At
    most LINKS_MAX are open at a time.
    """

    def __init__(self, greet: Greet, accepted: Callable[[Link], None]) -> None:
        """`greet` performs the handshake on a socket and returns the link, which is then passed to `accepted`.

        `greet` returns None if the connection was not a link (such as a lane). If it raises PeerUnreachable or
        NoCommonProtocol, it must have closed the socket.
        """
        self._greet, self._accepted = greet, accepted
        self._sockets: list[socket.socket] = []
        self._accepting: list[asyncio.Task[None]] = []
        self._serving: set[asyncio.Task[None]] = set()
        self._links: set[Link] = set()

    def start(self, sockets: Sequence[socket.socket]) -> None:
        """Start accepting connections on these bound sockets. `close` closes them."""
        for bound in sockets:
            bound.listen(_BACKLOG)
            self._sockets.append(bound)
            self._accepting.append(asyncio.get_running_loop().create_task(self._accept(bound)))

    async def close(self) -> None:
        """Stop accepting, close all links, and wait for their handlers to finish."""
        for task in (*self._accepting, *self._serving):
            task.cancel()
        await asyncio.gather(*self._accepting, *self._serving, return_exceptions=True)
        for bound in self._sockets:
            bound.close()
        await asyncio.gather(*(link.close("the node is stopping") for link in list(self._links)))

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

    def take(self, accepted: socket.socket, greet: Greet, via: NodeId | None = None) -> None:
        """Serve an accepted connection in a new task, or drop it if LINKS_MAX connections are already open."""
        address = address_of(accepted, via)
        if len(self._serving) >= LINKS_MAX:
            _log.warning(
                "%s: connection dropped: %d connections are already open, which is the limit",
                address,
                LINKS_MAX,
            )
            accepted.close()
            return
        task = asyncio.get_running_loop().create_task(self._serve(accepted, greet, address))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _serve(self, accepted: socket.socket, greet: Greet, address: str) -> None:
        try:
            link = await greet(accepted)
        except PeerUnreachable as error:
            level = logging.INFO if decode_refusal(error.reason).is_expected else logging.WARNING
            _log.log(level, "%s: dropped: %s", address, reworded(error.reason, advised=False))
            return
        except NoCommonProtocol as error:
            _log.warning("%s: dropped: %s", address, error)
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
    """Return a bound TCP socket for each address of `host`, or for all of this machine's if `host` is empty.

    Raises OSError if the port cannot be bound.
    """
    loop = asyncio.get_running_loop()
    return _bind_all(await loop.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE), port)


def check_tcp(host: str, port: int) -> None:
    """Raise OSError if this address cannot be bound right now. Does blocking I/O."""
    found = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    for bound in _bind_all(found, port):
        bound.close()


def describe_listen_error(host: str, port: int, error: OSError, option: str = "--listen HOST:PORT") -> str:
    """Return a message for the user that explains why listening on this address failed, and what to do.

    `option` names the option or setting with which the user chooses the address.
    """
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    match error.errno:
        case errno.EADDRINUSE:
            return f"cannot listen on {address}: {PORT_IN_USE}; choose a free one with {option}"
        case errno.EACCES:
            return f"cannot listen on {address}: only root may use ports below 1024; choose another one with {option}"
        case errno.EADDRNOTAVAIL:
            return f"cannot listen on {address}: this machine has no such address; use 0.0.0.0 for all its addresses"
        case _ if isinstance(error, socket.gaierror):
            return f"cannot listen on {address}: the host name does not resolve; use 0.0.0.0 for all local addresses"
    return f"cannot listen on {address}: {error.strerror or error}"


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


def bind_unix(path: Path, *, shared: bool = False) -> socket.socket:
    """Bind a Unix socket at `path`, replacing any old one. Unless it is `shared`, only this user can access it.

    Does blocking I/O. Raises OSError on failure.
    """
    path.unlink(missing_ok=True)
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        bound.bind(str(path))
        path.chmod(0o666 if shared else 0o600)
        if shared:
            path.parent.chmod(0o711)  # systemd creates the runtime directory for this user only
    except OSError:
        bound.close()
        raise
    bound.setblocking(False)
    return bound


def address_of(connection: socket.socket, via: NodeId | None = None) -> str:
    """Return the remote address of a connection for log messages: "host:port", "control socket", or its relay."""
    if via is not None:
        return f"relay {via.short}"
    if connection.family == socket.AF_UNIX:
        return "control socket"
    try:
        host, port = connection.getpeername()[:2]
    except OSError:
        return "a closed connection"
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@dataclass(frozen=True, slots=True)
class LinkCallbacks:
    """The callbacks with which a `Network` sets up each of a node's links, whether accepted or dialled."""

    role: Callable[[NodeId], str | None]  # looks up a node's role in the member list; None if not listed
    hello: Callable[[], Hello]
    handler: Handler
    notified: Notified
    judge: Callable[[NodeId, Hello], str] = lambda node, hello: ""  # a reason to reject a HELLO, or ""
    lanes: LaneServer | None = None  # serves connections that are lanes
    name: Callable[[NodeId], str] = lambda node: node.short  # of a member
    refused: Callable[[NodeId, NoCommonProtocol], None] = lambda node, error: None  # a member has dialled in vain
    key_requests: KeyRequests | None = None


class Listener:
    """Accepts incoming TLS links and authenticates them against the member list."""

    def __init__(
        self,
        callbacks: LinkCallbacks,
        accepted: Callable[[Link], None],
        *,
        context: Callable[[], Awaitable[ssl.SSLContext]],
        timing: Timing | None = None,
    ) -> None:
        """`accepted` is called with each link after its handshake. `context` returns the current TLS context."""
        self._callbacks, self._context, self._timing = callbacks, context, timing or _NODE_TIMING
        self._acceptor = Acceptor(self._greet, accepted)

    async def listen(self, host: str, port: int) -> int:
        """Start accepting links, and return the port (chosen by the system if `port` is 0).

        Raises StoreError if the address cannot be bound.
        """
        try:
            sockets = await bind_tcp(host, port)
        except OSError as error:
            raise StoreError(describe_listen_error(host, port, error)) from error
        self._acceptor.start(sockets)
        bound: int = sockets[0].getsockname()[1]
        return bound

    async def close(self) -> None:
        """Stop accepting, close all links, and wait for their handlers to finish."""
        await self._acceptor.close()

    def take_relayed(self, connection: socket.socket, via: NodeId) -> None:
        """Accept a connection that is tunnelled through the member `via`, as if it had arrived on the port."""
        self._acceptor.take(connection, lambda accepted: self._greet(accepted, via), via)

    async def _greet(self, accepted: socket.socket, via: NodeId | None = None) -> Link | None:
        callbacks = self._callbacks
        if callbacks.lanes is not None and await callbacks.lanes.serve_if_lane(accepted):
            return None
        if via is None and callbacks.key_requests is not None and await callbacks.key_requests(accepted):
            return None
        loop = asyncio.get_running_loop()
        address = address_of(accepted, via)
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
        is_joiner = not transport.get_extra_info("ssl_object").getpeercert(True)
        peer = None if is_joiner else node_of(transport)
        role = "joiner" if is_joiner else None if peer is None else callbacks.role(peer)
        if role is None:
            transport.abort()
            raise PeerUnreachable(address, "its certificate is not in the member list")
        if via is not None and role not in ("full", "vault"):
            transport.abort()
            raise PeerUnreachable(address, f"a peer with the role {role!r} may not connect through a relay")
        try:
            hello = callbacks.hello()
        except StoreError as error:  # a node that restarts closes its log before it stops listening
            transport.abort()
            raise PeerUnreachable(address, "this node is restarting, or cannot read its log") from error
        link = Link(
            wire,
            _hello_for_joiners(hello) if is_joiner else hello,
            address=address,
            dialled=False,
            peer=peer,
            role=role,
            handler=callbacks.handler,
            notified=callbacks.notified,
            timing=self._timing,
            via=via,
            peer_name="" if peer is None or role == RECOVERY else callbacks.name(peer),
        )
        try:
            await link.greet(
                transport, timeout_s=self._timing.hello_s, judge=lambda theirs: self._check_hello(peer, role, theirs)
            )
        except NoCommonProtocol as error:
            if peer is not None:
                callbacks.refused(peer, error)
            raise
        return link

    def _check_hello(self, peer: NodeId | None, role: str, theirs: Hello) -> str:
        return _check_purpose(theirs, role) or ("" if peer is None else self._callbacks.judge(peer, theirs))


def _hello_for_joiners(hello: Hello) -> Hello:
    return Hello(
        protocol_min=hello.protocol_min,
        protocol_max=hello.protocol_max,
        node=hello.node,
        codecs=hello.codecs,
        message_bytes_max=JOINER_MESSAGE_BYTES_MAX,
        requests_max=JOINER_REQUESTS_MAX,
        generation=hello.generation,  # a refused restore has no other way to learn why, once its rival has rotated
        generation_id=hello.generation_id,
        version=hello.version,
    )


def _check_purpose(theirs: Hello, role: str) -> str:
    """Return a reason to reject the HELLO if its `purpose` does not match the peer's role, or "" if it matches."""
    purposes = {"full": "peer", "vault": "peer", "operator": "control", "joiner": "join", RECOVERY: "control"}
    if theirs.purpose != purposes.get(role):
        return f"a peer with the role {role!r} may not open a {theirs.purpose!r} connection"
    return ""


class ControlListener:
    """Accepts links on the control socket, a Unix socket for programs on the node's machine."""

    def __init__(
        self,
        handler: Handler,
        *,
        passed_files: PassedFiles | None = None,
        version: str = __version__,
        admits: Callable[[int], bool] = lambda uid: False,
    ) -> None:
        """All accepted links have the role `local`. `passed_files` receives the file descriptors that clients pass.

        `admits(uid)` returns whether a user other than the node's own may connect. It is called in a thread.
        """
        self._admits = admits
        self._handler, self._passed_files, self._version = handler, passed_files, version
        self._acceptor = Acceptor(self._greet, lambda link: None)
        self._path: Path | None = None

    async def listen(self, path: Path | str, *, shared: bool = False) -> None:
        """Start accepting links on a Unix socket at `path`. If it is `shared`, only `admits` keeps other users out.

        An old socket there is replaced, since the node's lock guarantees that it is unused. Raises StoreError if the
        socket cannot be created.
        """
        self._path = Path(path)
        try:
            bound = await asyncio.to_thread(bind_unix, self._path, shared=shared)
        except OSError as error:
            raise StoreError(f"cannot create the control socket {path}: {error.strerror or error}") from error
        self._acceptor.start([bound])

    async def close(self) -> None:
        """Stop accepting, close all links, wait for their handlers to finish, and delete the socket."""
        await self._acceptor.close()
        if self._path is not None:
            await asyncio.to_thread(self._path.unlink, missing_ok=True)

    async def _greet(self, accepted: socket.socket) -> Link | None:
        with contextlib.ExitStack() as closing:
            closing.enter_context(accepted)
            uid = peer_uid(accepted)
            if uid != os.getuid() and not await asyncio.to_thread(self._admits, uid):
                raise PeerUnreachable("control socket", f"user {uid} may not use this node")
            if await is_passing_file(accepted):
                if self._passed_files is not None:
                    await self._passed_files.receive(accepted)
                return None
            with contextlib.suppress(OSError):
                if not accepted.recv(1, socket.MSG_PEEK):  # a program has only checked whether the node is running
                    return None
            closing.pop_all()
        wire = Wire()
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(lambda: wire, accepted)
        hello = Hello.of(HelloFields(version=self._version), purpose="control")
        hello = msgspec.structs.replace(hello, frame_bytes_max=LOCAL_FRAME_BYTES_MAX)
        link = Link(
            wire,
            msgspec.structs.replace(hello, stream_credit=SHORT_CREDIT_BYTES),  # more is granted without a delay here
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
    """The interface for dialling and accepting a node's links. Implemented by `TlsNetwork`, and in memory by tests."""

    def trust(self, certificates: Sequence[bytes]) -> None:
        """From now on, trust only peers that present one of these certificates."""
        ...

    async def listen(self, host: str, port: int, callbacks: LinkCallbacks, accepted: Callable[[Link], None]) -> int:
        """Start accepting links, passing each to `accepted`, and return the port.

        Raises StoreError if the address cannot be bound.
        """
        ...

    async def dial(
        self, address: str, callbacks: LinkCallbacks, *, expected: NodeId | None, role: Callable[[NodeId], str | None]
    ) -> Link:
        """Open a link to the node `expected` at `address`, or to any node that `role` accepts if `expected` is None.

        Raises PeerUnreachable if that fails.
        """
        ...

    async def dial_through(
        self, tunnel: Exchange, callbacks: LinkCallbacks, *, expected: NodeId, role: Callable[[NodeId], str | None]
    ) -> Link:
        """Open a link to the node `expected` over `tunnel`, an exchange whose streams a relay forwards.

        Raises PeerUnreachable if that fails.
        """
        ...

    async def take_relayed(self, tunnel: Exchange) -> None:
        """Accept a connection that a relay forwards over the exchange `tunnel`, and serve it until it ends."""
        ...

    async def close(self) -> None:
        """Stop accepting, close the accepted links, and wait for their handlers to finish."""
        ...


class TlsNetwork:
    """The real `Network`: links over TCP with TLS 1.3."""

    def __init__(self, identity: Identity) -> None:
        self._contexts = Contexts(identity)
        self._listeners: list[Listener] = []
        self._tunnels: set[asyncio.Task[None]] = set()  # tasks that copy data between sockets and relay tunnels

    def trust(self, certificates: Sequence[bytes]) -> None:
        """Trust only peers that present one of these certificates, from the next handshake on."""
        self._contexts.trust(certificates)

    async def listen(self, host: str, port: int, callbacks: LinkCallbacks, accepted: Callable[[Link], None]) -> int:
        """Start accepting TLS links, passing each to `accepted`, and return the port."""
        listener = Listener(callbacks, accepted, context=self._contexts.server)
        bound = await listener.listen(host, port)
        self._listeners.append(listener)
        return bound

    async def dial(
        self, address: str, callbacks: LinkCallbacks, *, expected: NodeId | None, role: Callable[[NodeId], str | None]
    ) -> Link:
        """Open a TLS link to `address` ("host:port"). Raises PeerUnreachable if that fails."""
        try:
            host, port = split_host_port(address)
        except InvalidInput as error:
            raise PeerUnreachable(address, str(error)) from error
        return await self._connect(host, port, callbacks, expected, role)

    async def dial_through(
        self, tunnel: Exchange, callbacks: LinkCallbacks, *, expected: NodeId, role: Callable[[NodeId], str | None]
    ) -> Link:
        """Open a TLS link to the node `expected` over `tunnel`, an exchange whose streams a relay forwards."""
        assert tunnel.link.peer is not None
        return await self._connect("", 0, callbacks, expected, role, tunnel)

    async def _connect(
        self,
        host: str,
        port: int,
        callbacks: LinkCallbacks,
        expected: NodeId | None,
        role: Callable[[NodeId], str | None],
        tunnel: Exchange | None = None,
    ) -> Link:
        return await connect_tls(
            host,
            port,
            context=await self._contexts.client(),
            expected=expected,
            hello=callbacks.hello(),
            role=role,
            handler=callbacks.handler,
            notified=callbacks.notified,
            judge=callbacks.judge,
            timeout_s=HELLO_TIMEOUT_S,
            handshake_s=HANDSHAKE_TIMEOUT_S,
            through=None
            if tunnel is None or tunnel.link.peer is None
            else (tunnel.link.peer, self.socket_through(tunnel)),
        )

    def socket_through(self, tunnel: Exchange) -> socket.socket:
        """Return a socket whose bytes are carried by the relay exchange `tunnel`."""
        near, far = socket_pair()
        task = asyncio.get_running_loop().create_task(bridge_socket(tunnel, near, is_responder=False))
        self._tunnels.add(task)
        task.add_done_callback(self._tunnels.discard)
        return far

    async def take_relayed(self, tunnel: Exchange) -> None:
        """Accept a connection that a relay forwards over the exchange `tunnel`, and serve it until it ends."""
        if not self._listeners or tunnel.link.peer is None:
            raise NotAllowed("cannot accept a relayed connection: this node accepts no connections")
        near, far = socket_pair()
        self._listeners[0].take_relayed(far, tunnel.link.peer)
        await tunnel.respond(Done())
        await bridge_socket(tunnel, near, is_responder=True)

    async def close(self) -> None:
        """Close all relay tunnels, listeners and accepted links."""
        for tunnel in self._tunnels:
            tunnel.cancel()
        await asyncio.gather(*self._tunnels, return_exceptions=True)
        for listener in self._listeners:
            await listener.close()
