"""Nodes in one process, connected by a network that can be slow, lossy and partitioned; for tests and the simulation.

Everything above the socket is the production code: Mesh, Link, Connection and both codecs. Only TCP and TLS are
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

from dfs_core.encoding.message import Done
from dfs_core.errors import DfsError, PeerUnreachable
from dfs_core.limits import HELLO_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.link import Link
from dfs_core.transport.listener import LinkCallbacks
from dfs_core.transport.relay import run_both_directions
from dfs_core.transport.sockets import Wire

_HIGH_BYTES, _LOW_BYTES = 1024 * 1024, 256 * 1024


def _hand_over(data: bytes, wire: Wire) -> bytes:
    """Give a wire as much as it has room for; what is left."""
    buffer = wire.get_buffer(-1)
    size = min(len(buffer), len(data))
    buffer[:size] = data[:size]
    wire.buffer_updated(size)
    return data[size:]


class Pipe(asyncio.Transport):
    """One end of an in-memory connection: passes written bytes to the protocol at the other end."""

    def __init__(self, network, source, target, context=None):
        """Call `join` on the two ends before use. Received bytes are handled in `context`; None: that of the caller."""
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
        self._full = self._deaf = self._ending = self._lost = False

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
        if self._flying_bytes > _HIGH_BYTES and not self._full and self._protocol is not None:
            self._full = True
            self._protocol.pause_writing()

    def pause_reading(self) -> None:
        self._deaf = True

    def resume_reading(self) -> None:
        self._deaf = False
        if self._other is not None:
            self._other.look()

    def close(self) -> None:
        """Written bytes still arrive, then the end."""
        if not self._ending:
            self._ending = True
            self._send(b"")
            self._loop.call_soon(self._lose, None)

    def abort(self) -> None:
        """Bytes in flight are lost; the other end sees only the end."""
        if not self._ending:
            self._flying.clear()
            self._flying_bytes = 0
            self.close()

    def fall_silent(self) -> None:
        """This end is gone without notice: its bytes in flight are lost, and received ones are dropped."""
        self._flying.clear()
        self._flying_bytes = 0
        self._ending = self._lost = True
        self._network.pipes.pop(self, None)

    # -- the way

    def _send(self, data: bytes) -> None:
        self._latest = max(self._latest, self._loop.time() + self._network.line_s(self.source, self.target))
        self._flying.append((self._latest, data))
        self._flying_bytes += len(data)
        self.look()

    def look(self) -> None:
        """Deliver what is due, unless this direction is partitioned or the other end has paused reading."""
        wanted = self._flying[0][0] if self._flying and not self._network.is_cut(self.source, self.target) else None
        if self._timer is not None:
            if self._timer.when() == wanted:
                return
            self._timer.cancel()
            self._timer = None
        if wanted is not None:
            self._timer = self._loop.call_at(wanted, self._arrive)

    def _arrive(self) -> None:
        self._timer = None
        other, now = self._other, self._loop.time()
        while self._flying and self._flying[0][0] <= now and other is not None:
            if self._network.is_cut(self.source, self.target) or (other._deaf and self._flying[0][1]):
                return
            _, data = self._flying.popleft()
            self._flying_bytes -= len(data)
            other._context.copy().run(other._take, data)  # the work belongs to the receiving node
        if self._full and self._flying_bytes <= _LOW_BYTES:
            self._full = False
            if self._protocol is not None and not self._lost:
                self._protocol.resume_writing()
        self.look()

    def _take(self, data: bytes) -> None:
        if self._protocol is None or self._lost:
            return
        if not data:
            self._ending = True
            self._lose(None)
        while data and not self._lost:
            data = _hand_over(data, self._protocol)

    def _lose(self, error: Exception | None) -> None:
        if not self._lost and self._protocol is not None:
            self._lost = True
            self._network.pipes.pop(self, None)
            self._protocol.connection_lost(error)


class Stream(asyncio.Transport):
    """A connection over the two streams of an exchange with a relay, without the encryption that TLS adds."""

    def __init__(self, way: Exchange, wire: Wire, *, asked: bool) -> None:
        """`carry` must run. `asked`: this side has answered the request."""
        super().__init__()
        self._way, self._wire, self._asked = way, wire, asked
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
        """Ignored: tests send little at once."""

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
                if self._asked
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
                await self._way.send(self._waiting.popleft())
            else:
                self._wake.clear()
                await self._wake.wait()
        await self._way.finish()

    async def _receive(self) -> None:
        while data := await self._way.read(64 * 1024):
            while data:
                data = _hand_over(data, self._wire)
        self.close()


_RETRANSMIT_S = 0.2


class MemoryNetwork:
    """The network between the nodes of one process."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self.set_weather()
        self._cut: set[tuple[NodeId, NodeId]] = set()
        self._slow_s: dict[tuple[NodeId, NodeId], float] = {}
        self.relayed = 0  # links that were opened through a relay
        self.doors: dict[str, MemoryDoor] = {}  # those that listen, by address
        self.pipes: dict[Pipe, None] = {}  # in the order of creation, so that a seed replays

    # -- weather

    def set_weather(self, *, delay_s: tuple[float, float] = (0.0002, 0.002), loss: float = 0.0) -> None:
        """From now on: bytes take a random time from `delay_s`, and with probability `loss` a retransmission longer."""
        self._delay_s, self._loss = delay_s, loss

    def cut(self, source: NodeId, target: NodeId) -> None:
        """Block the direction from `source` to `target`; the other one still works."""
        self._cut.add((source, target))

    def slow_down(self, source: NodeId, target: NodeId, more_s: float) -> None:
        """Let everything from `source` to `target` take so much longer; 0 ends that."""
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
        """End all partitions and delays of single lines. Held bytes are delivered."""
        self._slow_s.clear()
        self._cut.clear()
        for pipe in list(self.pipes):
            pipe.look()

    def break_links(self, one: NodeId, other: NodeId) -> None:
        for pipe in [pipe for pipe in self.pipes if {pipe.source, pipe.target} == {one, other}]:
            pipe.abort()

    def kill(self, node: NodeId, *, silently: bool) -> None:
        """End a node's process. The others notice at once, or not at all if the power failed (`silently`)."""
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
    """The connection of one node to a MemoryNetwork (`network.Network`)."""

    def __init__(self, network: MemoryNetwork, node: NodeId) -> None:
        self._network, self.node = network, node
        self._welcome: LinkCallbacks | None = None
        self.context = contextvars.copy_context()  # context of the opener, in which received messages are handled
        self._accepted: Callable[[Link], None] = lambda link: None
        self._tasks: set[asyncio.Task[None]] = set()
        self._links: set[Link] = set()

    def trust(self, certificates: Sequence[bytes]) -> None:
        """Identities cannot be forged here; only the role look-up decides."""

    async def listen(self, host: str, port: int, welcome: LinkCallbacks, accepted: Callable[[Link], None]) -> int:
        """Accept connections for `host:port`, with any values."""
        self._welcome, self._accepted = welcome, accepted
        self._network.doors[f"{host}:{port}"] = self
        return port

    async def dial(self, address, welcome, *, expected, role):
        network = self._network
        await asyncio.sleep(network.delay_s() + network.delay_s())
        door = network.doors.get(address)
        if door is None:
            raise PeerUnreachable(address, "nobody listens there")
        if network.is_cut(self.node, door.node) or network.is_cut(door.node, self.node):
            await asyncio.sleep(HELLO_TIMEOUT_S)
            raise PeerUnreachable(address, f"no connection within {HELLO_TIMEOUT_S:g} s")
        found = role(door.node)
        if found is None or (expected is not None and door.node != expected):
            raise PeerUnreachable(address, "another node answers there")
        here = Pipe(network, self.node, door.node)
        there = Pipe(network, door.node, self.node, door.context)
        wire, their_wire = Wire(), Wire()
        Pipe.join(here, wire, there, their_wire)
        network.pipes.update({here: None, there: None})
        door.knock(self.node, there, their_wire)
        link = _link(wire, welcome, peer=door.node, role=found, address=address, dialled=True)
        await link.greet(here, timeout_s=HELLO_TIMEOUT_S, judge=lambda theirs: welcome.judge(door.node, theirs))
        return link

    async def dial_through(self, way, welcome, *, expected, role):
        """`Network.dial_through`. The first bytes say who dials, as a certificate would."""
        wire = Wire()
        stream = Stream(way, wire, asked=False)
        stream.write(self.node.digest)
        self._spawn(stream.carry())
        via, found = way.link.peer, role(expected)
        link = _link(wire, welcome, peer=expected, role=found, address=f"relay {via.short}", dialled=True, via=via)
        await link.greet(stream, timeout_s=HELLO_TIMEOUT_S, judge=lambda theirs: welcome.judge(expected, theirs))
        self._network.relayed += 1
        return link

    async def take_relayed(self, way: Exchange) -> None:
        await way.respond(Done())
        digest = bytearray(NodeId.size)
        await way.read_into(digest)
        wire = Wire()
        stream = Stream(way, wire, asked=True)
        self._spawn(self._serve(NodeId(bytes(digest)), stream, wire, way.link.peer))
        await stream.carry()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work, context=self.context.copy())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def knock(self, node: NodeId, pipe: Pipe, wire: Wire) -> None:
        """`node` has dialled this address."""
        self._spawn(self._serve(node, pipe, wire))

    async def _serve(self, node: NodeId, pipe: asyncio.Transport, wire: Wire, via: NodeId | None = None) -> None:
        welcome = self._welcome
        role = welcome.role(node) if welcome is not None else None
        if welcome is None or role is None:
            pipe.abort()
            return
        address = f"{node.digest.hex()[:16]}.memory:1" if via is None else f"relay {via.short}"
        link = _link(wire, welcome, peer=node, role=role, address=address, dialled=False, via=via)
        try:
            await link.greet(pipe, timeout_s=HELLO_TIMEOUT_S, judge=lambda theirs: welcome.judge(node, theirs))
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


def _link(wire: Wire, welcome: LinkCallbacks, **other_end: Any) -> Link:
    return Link(wire, welcome.hello(), handler=welcome.handler, notified=welcome.notified, **other_end)
