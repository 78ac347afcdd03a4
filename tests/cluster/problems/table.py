"""The table of `test_every_kind.py`: for each kind of problem, how to cause it and how to remove the cause."""

from contextlib import aclosing, asynccontextmanager
from typing import NamedTuple

from dfs_core.server import Node
from tests.support.virtual_time import advance_until


class Row(NamedTuple):
    kind: str
    cause: object  # takes a `World` and `monkeypatch`, and returns a context manager
    advice: tuple  # the pieces of advice that it must see, which then need no test in `test_advice.py`
    marks: object  # of pytest


ROWS = {}  # the first row of a kind by the name of the kind, and each later one by that and its own name


class Caused(NamedTuple):
    """What a row yields once it has caused its problem."""

    about: Node | None = None  # the node that the problem must name
    seen_on: Node | None = None  # by default the first node, which should not be the one with the problem
    given: str = ""  # the standard input of the remedy's command
    answers: tuple = ()  # to its first questions at a terminal; all others get yes
    before_remedy: object = None  # a coroutine function for what the owner does first, such as repairing a disk
    after_remedy: object = None  # one for the next step; it gets the output of the command, such as an invitation
    in_dashboard: object = None  # a coroutine function that lists the problems, if only the dashboard knows them


def row(kind, *advice, marks=()):
    """Register an async generator that takes a `World` and `monkeypatch`, causes a problem, and yields `Caused`.

    If the problem has a command, that must end it. Otherwise the code after the `yield` removes the cause.
    """

    def register(cause):
        name = f"{kind}-{cause.__name__}" if kind in ROWS else kind
        assert name not in ROWS
        ROWS[name] = Row(kind, asynccontextmanager(cause), advice, marks)
        cause.row = ROWS[name]
        return cause

    return register


def row_after(first, *advice):
    """Register another remedy for the problem of the row `first`: a coroutine function of a `World` and `Caused`."""

    def register(remedy):
        async def cause(world, monkeypatch):
            async with aclosing(first(world, monkeypatch)) as steps:
                caused = await anext(steps)
                yield caused
                await remedy(world, caused)

        cause.__name__ = remedy.__name__
        return row(first.row.kind, *advice, marks=first.row.marks)(cause)

    return register


async def listed_on(node, kind):
    return [each for each in (await node.status()).problems if each.kind == kind]


async def until_listed(ask, reached=bool):
    """Like `advance_until`, with fewer calls of `ask`: a list of problems runs every check, and changes slowly."""
    return await advance_until(ask, reached, pause_s=0.25)


async def until_gone(node, kind):
    await until_listed(lambda: listed_on(node, kind), lambda found: not found)
