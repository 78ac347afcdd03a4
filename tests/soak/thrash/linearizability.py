"""Check that the history of one register is linearizable: each operation takes effect at one instant while it runs.

Linearizability is a local property, so a history of several keys is checked one key at a time. The checker sweeps over
the history, and keeps every state that the register can be in. An operation is placed in the order as late as possible.

A write whose outcome is unknown takes effect at most once, at any time after it began. Its condition is ignored.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

ABSENT = ""
UNKNOWN = math.inf  # the end of an operation whose outcome is unknown
_UNSEEN = "?"  # stands for all values that no operation names; merging them keeps the number of states small


@dataclass(frozen=True, eq=False)
class Operation:
    """An atomic step: it finds the value `finds`, or any other than `excludes`, and then writes one of `writes`.

    Only an operation with an unknown outcome may have more than one value in `writes`.
    """

    start: float
    end: float
    finds: str | None = None
    excludes: str | None = None
    writes: tuple[str, ...] = ()
    text: str = ""  # for the error message

    def accepts(self, value: str) -> bool:
        return self.finds in (None, value) and self.excludes != value


class _State(NamedTuple):
    value: str
    done: frozenset[Operation]  # the running operations that have taken effect
    used: frozenset[Operation]  # the writes with an unknown outcome that have taken effect


def check(history: Sequence[Operation]) -> None:
    """Raise AssertionError if no order explains `history`. The register is absent at first."""
    named = {ABSENT, *(one.finds for one in history), *(one.excludes for one in history)}
    merged = [
        replace(one, writes=tuple(sorted({value if value in named else _UNSEEN for value in one.writes})))
        for one in history
    ]
    events = [(one.start, False, one) for one in merged]
    events += [(one.end, True, one) for one in merged if one.end != UNKNOWN]
    states = {_State(ABSENT, frozenset(), frozenset())}
    running: list[Operation] = []
    unknown: list[Operation] = []
    for _, ends, one in sorted(events, key=lambda event: event[:2]):
        if not ends:
            (unknown if one.end == UNKNOWN else running).append(one)
            continue
        states = _without_redundant(_after(one, states, running, unknown))
        running.remove(one)
        assert states, _describe(one, history)


def _after(last: Operation, states: set[_State], running: list[Operation], unknown: list[Operation]) -> set[_State]:
    """Return the states in which `last` has taken effect, after any of the other `running` operations."""
    seen, waiting, found = set(states), list(states), set()
    while waiting:
        state = waiting.pop()
        if last in state.done:
            found.add(state._replace(done=state.done - {last}))
            continue
        following = {each for one in running if one not in state.done for each in _apply(one, state, unknown)} - seen
        seen |= following
        waiting += following
    return found


def _apply(one: Operation, state: _State, unknown: list[Operation]) -> Iterator[_State]:
    """Yield the states after `one`. A write with an unknown outcome precedes it only if `one` needs another value."""
    before = [(state.value, state.used)]
    if not one.accepts(state.value):
        unused = {write.writes: write for write in reversed(unknown) if write not in state.used}  # one of each kind
        before = [(value, state.used | {write}) for values, write in unused.items() for value in values]
    for value, used in before:
        if one.accepts(value):
            yield _State(one.writes[0] if one.writes else value, state.done | {one}, used)


def _without_redundant(states: Iterable[_State]) -> set[_State]:
    """Drop each state that differs from another only by having used up more writes."""
    kept: dict[tuple[str, frozenset[Operation]], list[_State]] = {}
    for state in sorted(states, key=lambda state: len(state.used)):
        alike = kept.setdefault(state[:2], [])
        if not any(other.used <= state.used for other in alike):
            alike.append(state)
    return {state for alike in kept.values() for state in alike}


def _describe(last: Operation, history: Sequence[Operation]) -> str:
    before = sorted((one for one in history if one.start <= last.end), key=lambda one: one.start)[-25:]
    lines = (f"{one.start:8.3f} to {one.end:8.3f} s: {one.text}" for one in before)
    return "\n".join((f"not linearizable: no order explains {last.text} at {last.start:.3f} s, after:", *lines))
