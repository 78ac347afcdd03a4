"""Two Connections joined by a fake wire, for transport tests that need no socket."""

from typing import TypeVar

from msgspec.structs import replace

from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link_state_machine import LinkStateMachine, RequestReceived

E = TypeVar("E")
WHOLE = 2**30


def hello(**more):
    """A node's HELLO for a cluster called c."""
    return replace(Hello.of(HelloFields(), cluster=b"c" * 16), **more)


def give(connection: LinkStateMachine, data: bytes, *, now: float = 0.0, step: int = WHOLE) -> None:
    """Let `data` arrive, at most `step` bytes at a time."""
    while data:
        buffer = connection.receive_buffer()
        size = min(len(buffer), len(data), step)
        assert size > 0
        buffer[:size] = data[:size]
        connection.received(size, now)
        data = data[size:]


def said(connection: LinkStateMachine) -> bytes:
    """All that it wants to say now."""
    parts = []
    while pieces := connection.data_to_send():
        parts.append(b"".join(pieces))
    return b"".join(parts)


class Pair:
    """A dialler and a listener that hear each other when `carry` is called."""

    def __init__(self, *, step=WHOLE, dialler=None, listener=None, timing=None, greet=True):
        self.step, self.now = step, 0.0
        self.dialler = LinkStateMachine(dialler or hello(), dialled=True, now=0.0, timing=timing)
        self.listener = LinkStateMachine(listener or hello(), dialled=False, now=0.0, timing=timing)
        self.heard = {self.dialler: [], self.listener: []}
        if greet:
            self.carry()
            self.forget()

    def carry(self) -> None:
        """Until neither has anything to say."""
        moved = True
        while moved:
            moved = False
            for source, target in ((self.dialler, self.listener), (self.listener, self.dialler)):
                data = said(source)
                if data:
                    moved = True
                    give(target, data, now=self.now, step=self.step)
                self.heard[source] += source.events()
                self.heard[target] += target.events()

    def forget(self) -> None:
        """Discard the events collected so far."""
        for events in self.heard.values():
            events.clear()

    def got(self, connection: LinkStateMachine, kind: type[E]) -> list[E]:
        """Events of this kind that `connection` told, oldest first."""
        return [event for event in self.heard[connection] if isinstance(event, kind)]

    def asked(self, connection):
        """The newest exchange that the other side opened."""
        return self.got(connection, RequestReceived)[-1].exchange
