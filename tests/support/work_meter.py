"""Count the work of all nodes and commands in this process, for tests of costs that must not depend on a clock."""

import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from types import CodeType
from typing import NamedTuple
from unittest.mock import patch

import apsw

from dfs_core.store.local.local_backend import BlockingChunkStore

STEPS, PAGES, CHUNK_BYTES = "SQLite steps", "SQLite pages", "bytes of chunks"
LINES = "lines of Python"


class Item(NamedTuple):
    """A kind of work. `function` is the one that has run the line or the SQL statement, and empty for chunks."""

    unit: str
    function: str = ""


class WorkMeter:
    """Counts SQLite's steps, the pages that it reads from a cache or a disk, and the bytes read from chunks on disks.

    The pages show work that takes a single step, such as `count(*)` of a table. Those of a plain INSERT are left
    out: it cannot scan, and with a random key it is a matter of chance whether it has to split pages.
    """

    def __init__(self) -> None:
        self._counts: Counter[Item] | None = None
        self._lines: Counter[CodeType] = Counter()

    @classmethod
    @contextmanager
    def installed(cls) -> Iterator["WorkMeter"]:
        """Yield a meter for the databases that are opened in the block."""
        meter, get, get_many = cls(), BlockingChunkStore.get, BlockingChunkStore.get_many

        def counted_get(*arguments, **named):
            data = get(*arguments, **named)
            meter._add(Item(CHUNK_BYTES), len(data))
            return data

        def counted_get_many(*arguments, **named):
            found = get_many(*arguments, **named)
            meter._add(Item(CHUNK_BYTES), sum(map(len, filter(None, found))))
            return found

        def trace(connection):
            connection.trace_v2(apsw.SQLITE_TRACE_PROFILE, meter._statement_ended)

        apsw.connection_hooks.append(trace)
        try:
            with patch.multiple(BlockingChunkStore, get=counted_get, get_many=counted_get_many):
                yield meter
        finally:
            apsw.connection_hooks.remove(trace)

    @contextmanager
    def counting(self) -> Iterator[Counter[Item]]:
        """Yield a counter, which gets the work that is done during the block."""
        self._counts = Counter()
        self._lines.clear()
        try:
            yield self._counts
        finally:
            for code, lines in self._lines.copy().items():
                self._add(Item(LINES, _name_of(code)), lines)
            self._counts = None

    @contextmanager
    def tracing(self, packages: tuple[str, ...]) -> Iterator[None]:
        """Count the lines that run in `packages` too, in this thread and in those that start in the block."""

        def count_line(frame, event, _):
            if event == "line":
                lines[frame.f_code] += 1
            return count_line

        def on_call(frame, *_):
            is_counted = self._counts is not None and frame.f_globals.get("__name__", "").startswith(packages)
            return count_line if is_counted else None

        lines, before = self._lines, sys.gettrace()
        threading.settrace(on_call)
        sys.settrace(on_call)
        try:
            yield
        finally:
            sys.settrace(before)
            threading.settrace(before)

    def _add(self, item: Item, amount: int) -> None:
        if (counts := self._counts) is not None:
            counts[item] += amount

    def _statement_ended(self, event) -> None:
        status = event["connection"].status
        hits, _ = status(apsw.SQLITE_DBSTATUS_CACHE_HIT, reset=True)
        misses, _ = status(apsw.SQLITE_DBSTATUS_CACHE_MISS, reset=True)
        if self._counts is not None:
            function = _calling_function()
            self._add(Item(STEPS, function), event["stmt_status"]["SQLITE_STMTSTATUS_VM_STEP"])
            if not _is_plain_insert(event["sql"]):
                self._add(Item(PAGES, function), hits + misses)


def _is_plain_insert(sql: str) -> bool:
    return sql.startswith("INSERT") and "SELECT" not in sql


def _calling_function() -> str:
    """Return the name of the product's innermost function on the stack, apart from the wrappers of connections."""
    frame = sys._getframe()
    while frame := frame.f_back:
        module = frame.f_globals["__name__"]
        if module.startswith("dfs_core.") and not module.startswith("dfs_core.db."):
            return _name_of(frame.f_code)
    return ""


def _name_of(code: CodeType) -> str:
    return code.co_qualname.partition(".<locals>")[0]
