"""The table of `test_every_kind.py`: for each kind of problem, how to cause it and how to remove the cause."""

from contextlib import asynccontextmanager
from typing import NamedTuple

from dfs_core.server import Node
from tests.support.virtual_time import advance_until

ROWS = {}
MARKS = {}  # by kind: the marks of pytest for its row
ADVICE = {}  # by kind: the pieces of advice that its row must see, which then need no test in `test_advice.py`


class Caused(NamedTuple):
    """What a row yields once it has caused its problem."""

    about: Node | None = None  # the node that the problem must name
    seen_on: Node | None = None  # by default the first node, which should not be the one with the problem
    given: str = ""  # the standard input of the remedy's command
    before_remedy: object = None  # a coroutine function for what the owner does first, such as repairing a disk
    after_remedy: object = None  # one for the next step; it gets the output of the command, such as an invitation
    in_dashboard: object = None  # a coroutine function that lists the problems, if only the dashboard knows them


def row(kind, *advice, marks=()):
    """Register an async generator that takes a `World` and `monkeypatch`, causes a problem, and yields `Caused`.

    If the problem has a command, that must end it. Otherwise the code after the `yield` removes the cause.
    """

    def register(cause):
        assert kind not in ROWS
        ROWS[kind] = asynccontextmanager(cause)
        ADVICE[kind] = advice
        MARKS[kind] = marks
        return cause

    return register


async def listed_on(node, kind):
    return [each for each in (await node.status()).problems if each.kind == kind]


async def until_listed(ask, reached=bool):
    """Like `advance_until`, with fewer calls of `ask`: a list of problems runs every check, and changes slowly."""
    return await advance_until(ask, reached, pause_s=0.25)


async def until_gone(node, kind):
    await until_listed(lambda: listed_on(node, kind), lambda found: not found)
