"""Nodes in one process, connected by a network that can be slow, lossy and partitioned; for tests and the simulation.

Everything above the socket is the production code: Mesh, Link, LinkStateMachine and both codecs. Only TCP and TLS are
replaced by a `Pipe` for each direction, which keeps bytes in order. Delays and losses come from the given
`random.Random` and time from the running loop, so a virtual-time loop and one seed replay a run.

As with TCP, lost bytes arrive one retransmission later and delay everything behind them. A partitioned direction holds
its bytes until it heals or the link times out, as with an unplugged cable.
"""

import asyncio
import contextvars
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from random import Random
from typing import Any

from dfs_core.encoding.message_base import Done
from dfs_core.errors import DfsError, NoCommonProtocol, PeerUnreachable
from dfs_core.limits import HELLO_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link
from dfs_core.transport.listener import LinkCallbacks
from dfs_core.transport.relay import run_both_directions
from dfs_core.transport.sockets import Wire

_HIGH_BYTES, _LOW_BYTES = 1024 * 1024, 256 * 1024


def _feed(data: bytes, wire: Wire) -> bytes:
    """Pass as much of `data` to `wire` as fits in its buffer, and return the rest."""
    buffer = wire.get_buffer(-1)
    size = min(len(buffer), len(data))
    buffer[:size] = data[:size]
    wire.buffer_updated(size)
    return data[size:]


class Pipe(asyncio.Transport):
    """One end of an in-memory connection: passes written bytes to the protocol at the other end."""

    def __init__(self, network, source, target, context=None):
        """Call `join` on both ends before use. Received bytes are handled in `context`, by default the caller's."""
        super().__init__()
        self._network, self.source, self.target = network, source, target
        self._loop = asyncio.get_running_loop()
        self._context = context or contextvars.copy_context()
        self._protocol: Wire | None = None
        self._other: Pipe | None = None
        self._flying: deque[tuple[float, bytes]] = deque()  # b"" marks the end
        self._flying_bytes = 0
        self._latest = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._writing_paused = self._reading_paused = self._ending = self._lost = False

    @staticmethod
    def join(one, one_wire: Wire, other, other_wire: Wire) -> None:
        one._other, other._other = other, one
        one._protocol, other._protocol = one_wire, other_wire

    # -- asyncio.Transport, as far as a Wire uses it

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Ignored: the pipe has its own limits."""

    def is_closing(self) -> bool:
        return self._ending

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._ending or not len(data):
            return
        self._send(bytes(data))
        if self._flying_bytes > _HIGH_BYTES and not self._writing_paused and self._protocol is not None:
            self._writing_paused = True
            self._protocol.pause_writing()

    def pause_reading(self) -> None:
        self._reading_paused = True

    def resume_reading(self) -> None:
        self._reading_paused = False
        if self._other is not None:
            self._other.look()

    def close(self) -> None:
        """Close the connection. Bytes already written still arrive, followed by EOF."""
        if not self._ending:
            self._ending = True
            self._send(b"")
            self._loop.call_soon(self._lose, None)

    def abort(self) -> None:
        """Drop the bytes in flight and close the connection. The other end sees only EOF."""
        if not self._ending:
            self._flying.clear()
            self._flying_bytes = 0
            self.close()

    def fall_silent(self) -> None:
        """Close this end without notifying the other, and drop bytes in flight in both directions."""
        self._flying.clear()
        self._flying_bytes = 0
        self._ending = self._lost = True
        self._network.pipes.pop(self, None)

    # -- delivery

    def _send(self, data: bytes) -> None:
        downlink, now = self._network.downlinks.get(self.target), self._loop.time()
        sent_at = downlink.carry(len(data), now) if downlink else now
        self._latest = max(self._latest, sent_at + self._network.line_s(self.source, self.target))
        self._flying.append((self._latest, data))
        self._flying_bytes += len(data)
        self.look()

    def look(self) -> None:
        """Schedule the next delivery, unless nothing is in flight or this direction is partitioned."""
        due = self._flying[0][0] if self._flying and not self._network.is_cut(self.source, self.target) else None
        if self._timer is not None:
            if self._timer.when() == due:
                return
            self._timer.cancel()
            self._timer = None
        if due is not None:
            self._timer = self._loop.call_at(due, self._arrive)

    def _arrive(self) -> None:
        self._timer = None
        other, now = self._other, self._loop.time()
        while self._flying and self._flying[0][0] <= now and other is not None:
            if self._network.is_cut(self.source, self.target) or (other._reading_paused and self._flying[0][1]):
                return
            _, data = self._flying.popleft()
            self._flying_bytes -= len(data)
            other._context.copy().run(other._deliver, data)  # the work belongs to the receiving node
        if self._writing_paused and self._flying_bytes <= _LOW_BYTES:
            self._writing_paused = False
            if self._protocol is not None and not self._lost:
                self._protocol.resume_writing()
        self.look()

    def _deliver(self, data: bytes) -> None:
        if self._protocol is None or self._lost:
            return
        if not data:
            self._ending = True
            self._lose(None)
        while data and not self._lost:
            data = _feed(data, self._protocol)

    def _lose(self, error: Exception | None) -> None:
        if not self._lost and self._protocol is not None:
            self._lost = True
            self._network.pipes.pop(self, None)
            self._protocol.connection_lost(error)


class Stream(asyncio.Transport):
    """A connection through a relay, carried by the two streams of an exchange. Unlike the real one, it has no TLS."""

    def __init__(self, tunnel: Exchange, wire: Wire, *, accepted: bool) -> None:
        """The caller must run `carry`. `accepted` is true on the side that accepted the connection."""
        super().__init__()
        self._tunnel, self._wire, self._is_acceptor = tunnel, wire, accepted
        self._waiting: deque[bytes] = deque()
        self._ending, self._wake = False, asyncio.Event()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Ignored: the streams have limits."""

    def is_closing(self) -> bool:
        return self._ending

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._waiting.append(bytes(data))
        self._wake.set()

    def pause_reading(self) -> None:
        """Ignored: tests send only small amounts."""

    def resume_reading(self) -> None:
        """Ignored, too."""

    def close(self) -> None:
        self._ending = True
        self._wake.set()

    def abort(self) -> None:
        self._waiting.clear()
        self.close()

    async def carry(self) -> None:
        try:
            await (
                run_both_directions(self._receive(), self._send())
                if self._is_acceptor
                else run_both_directions(self._send(), self._receive())
            )
        except DfsError:
            pass
        finally:
            self._ending = True
            self._wire.connection_lost(None)

    async def _send(self) -> None:
        while self._waiting or not self._ending:
            if self._waiting:
                await self._tunnel.send(self._waiting.popleft())
            else:
                self._wake.clear()
                await self._wake.wait()
        await self._tunnel.finish()

    async def _receive(self) -> None:
        while data := await self._tunnel.read(64 * 1024):
            while data:
                data = _feed(data, self._wire)
        self.close()


_RETRANSMIT_S = 0.2


class Downlink:
    """A link of limited speed that all connections to one node share."""

    def __init__(self, bytes_s: float) -> None:
        self._bytes_s, self._queued_bytes, self._busy_until = bytes_s, 0, 0.0

    def carry(self, size: int, now: float) -> float:
        """Queue `size` bytes, and return when they have passed."""
        self._queued_bytes += size
        self._busy_until = max(self._busy_until, now) + size / self._bytes_s
        return self._busy_until

    def carried_bytes(self, now: float) -> float:
        return self._queued_bytes - max(0.0, self._busy_until - now) * self._bytes_s


class MemoryNetwork:
    """The network between the nodes of one process."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self.set_weather()
        self._cut: set[tuple[NodeId, NodeId]] = set()
        self._slow_s: dict[tuple[NodeId, NodeId], float] = {}
        self.downlinks: dict[NodeId, Downlink] = {}  # for the nodes that have a slow one
        self.relayed = 0  # links that were opened through a relay
        self.doors: dict[str, MemoryDoor] = {}  # listeners, by address
        self.pipes: dict[Pipe, None] = {}  # in the order of creation, so that a seed replays

    # -- network conditions

    def set_weather(self, *, delay_s: tuple[float, float] = (0.0002, 0.002), loss: float = 0.0) -> None:
        """Delay bytes by a random time in the range `delay_s`, plus a retransmission with probability `loss`."""
        self._delay_s, self._loss = delay_s, loss

    def cut(self, source: NodeId, target: NodeId) -> None:
        """Block the direction from `source` to `target`; the other one still works."""
        self._cut.add((source, target))

    def slow_down(self, source: NodeId, target: NodeId, more_s: float) -> None:
        """Add `more_s` to the delay from `source` to `target`; 0 removes the extra delay."""
        self._slow_s[source, target] = more_s

    def part(self, *groups: Iterable[NodeId]) -> None:
        """Partition the groups from each other; nodes within a group stay connected."""
        sets = [set(group) for group in groups]
        for one in sets:
            for other in sets:
                if one is not other:
                    self._cut.update((source, target) for source in one for target in other)

    def line_s(self, source: NodeId, target: NodeId) -> float:
        return self.delay_s() + self._slow_s.get((source, target), 0.0)

    def heal(self) -> None:
        """End all partitions and extra delays, and deliver the bytes that were held back."""
        self._slow_s.clear()
        self._cut.clear()
        for pipe in list(self.pipes):
            pipe.look()

    def break_links(self, one: NodeId, other: NodeId) -> None:
        for pipe in [pipe for pipe in self.pipes if {pipe.source, pipe.target} == {one, other}]:
            pipe.abort()

    def kill(self, node: NodeId, *, silently: bool) -> None:
        """Simulate the death of a node. Its peers see EOF, or nothing if `silently` is set, as after a power cut."""
        self.doors = {address: door for address, door in self.doors.items() if door.node != node}
        for pipe in [pipe for pipe in self.pipes if node in (pipe.source, pipe.target)]:
            if not silently:
                pipe.abort()
            elif pipe.source == node:
                pipe.fall_silent()

    def is_cut(self, source: NodeId, target: NodeId) -> bool:
        return bool(self._cut) and (source, target) in self._cut

    def delay_s(self) -> float:
        delay_s = self._random.uniform(*self._delay_s)
        return delay_s + _RETRANSMIT_S if self._loss and self._random.random() < self._loss else delay_s


class MemoryDoor:
    """One node's interface to a MemoryNetwork; implements `network.Network`."""

    def __init__(self, network: MemoryNetwork, node: NodeId) -> None:
        self._network, self.node = network, node
        self._callbacks: LinkCallbacks | None = None
        self.context = contextvars.copy_context()  # the creator's context, in which received messages are handled
        self._accepted: Callable[[Link], None] = lambda link: None
        self._tasks: set[asyncio.Task[None]] = set()
        self._links: set[Link] = set()

    def trust(self, certificates: Sequence[bytes]) -> None:
        """Do nothing: identities cannot be forged here, so the role lookup alone admits peers."""

    async def listen(self, host: str, port: int, callbacks: LinkCallbacks, accepted: Callable[[Link], None]) -> int:
        """Accept connections to `host:port`, which need not be a real address."""
        self._callbacks, self._accepted = callbacks, accepted
        self._network.doors[f"{host}:{port}"] = self
        return port

    async def dial(self, address, callbacks, *, expected, role):
        network = self._network
        await asyncio.sleep(network.delay_s() + network.delay_s())
        door = network.doors.get(address)
        if door is None:
            raise PeerUnreachable(address, "nothing is listening there")
        if network.is_cut(self.node, door.node) or network.is_cut(door.node, self.node):
            await asyncio.sleep(HELLO_TIMEOUT_S)
            raise PeerUnreachable(address, f"no connection within {HELLO_TIMEOUT_S:g} s")
        found = role(door.node)
        if found is None or (expected is not None and door.node != expected):
            raise PeerUnreachable(address, "a different node responds at that address")
        here = Pipe(network, self.node, door.node)
        there = Pipe(network, door.node, self.node, door.context)
        wire, their_wire = Wire(), Wire()
        Pipe.join(here, wire, there, their_wire)
        network.pipes.update({here: None, there: None})
        door.accept(self.node, there, their_wire)
        link = _link(wire, callbacks, peer=door.node, role=found, address=address, dialled=True)
        await link.greet(here, timeout_s=HELLO_TIMEOUT_S, judge=lambda theirs: callbacks.judge(door.node, theirs))
        return link

    async def connect_locally(self) -> Link:
        """Return a client's link to the node that listens here, with the rights of its control socket."""
        hello, client = Hello.of(HelloFields(), purpose="control"), NodeId(bytes(NodeId.size))
        here, there = Pipe(self._network, client, self.node), Pipe(self._network, self.node, client, self.context)
        wire, their_wire = Wire(), Wire()
        Pipe.join(here, wire, there, their_wire)
        self._network.pipes.update({here: None, there: None})
        ends = {"address": "control socket", "peer": None, "role": "local", "notified": None}

        async def serve() -> None:
            served = Link(their_wire, hello, dialled=False, handler=self._callbacks.handler, **ends)
            await served.greet(there, timeout_s=HELLO_TIMEOUT_S)

        self._spawn(serve())
        link = Link(wire, hello, dialled=True, handler=None, **ends)
        await link.greet(here, timeout_s=HELLO_TIMEOUT_S)
        return link

    async def dial_through(self, tunnel, callbacks, *, expected, role):
        """Implement `Network.dial_through`. The first bytes identify the dialling node, in place of a certificate."""
        wire = Wire()
        stream = Stream(tunnel, wire, accepted=False)
        stream.write(self.node.digest)
        self._spawn(stream.carry())
        via, found = tunnel.link.peer, role(expected)
        link = _link(wire, callbacks, peer=expected, role=found, address=f"relay {via.short}", dialled=True, via=via)
        await link.greet(stream, timeout_s=HELLO_TIMEOUT_S, judge=lambda theirs: callbacks.judge(expected, theirs))
        self._network.relayed += 1
        return link

    async def take_relayed(self, tunnel: Exchange) -> None:
        await tunnel.respond(Done())
        digest = bytearray(NodeId.size)
        await tunnel.read_into(digest)
        wire = Wire()
        stream = Stream(tunnel, wire, accepted=True)
        self._spawn(self._serve(NodeId(bytes(digest)), stream, wire, tunnel.link.peer))
        await stream.carry()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work, context=self.context.copy())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def accept(self, node: NodeId, pipe: Pipe, wire: Wire) -> None:
        """Accept a connection from `node` in the background."""
        self._spawn(self._serve(node, pipe, wire))

    async def _serve(self, node: NodeId, pipe: asyncio.Transport, wire: Wire, via: NodeId | None = None) -> None:
        callbacks = self._callbacks
        role = callbacks.role(node) if callbacks is not None else None
        if callbacks is None or role is None:
            pipe.abort()
            return
        address = f"{node.digest.hex()[:16]}.memory:1" if via is None else f"relay {via.short}"
        link = _link(wire, callbacks, peer=node, role=role, address=address, dialled=False, via=via)
        try:
            await link.greet(pipe, timeout_s=HELLO_TIMEOUT_S, judge=lambda theirs: callbacks.judge(node, theirs))
        except NoCommonProtocol as error:
            callbacks.refused(node, error)
            return
        except PeerUnreachable:
            return
        self._links.add(link)
        self._accepted(link)
        await link.wait_closed()
        self._links.discard(link)

    async def close(self) -> None:
        doors = self._network.doors
        self._network.doors = {address: door for address, door in doors.items() if door is not self}
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(*(link.close("the node is stopping") for link in list(self._links)))


def _link(wire: Wire, callbacks: LinkCallbacks, **other_end: Any) -> Link:
    return Link(wire, callbacks.hello(), handler=callbacks.handler, notified=callbacks.notified, **other_end)
