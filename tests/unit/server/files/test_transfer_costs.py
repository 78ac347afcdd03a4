"""Upper bounds for the work of uploads and downloads, in counts that do not depend on the machine.

A transfer gets slower a few percent at a time, which no single comparison of times shows. These counts show each step.
The bounds leave a little room for the node's timers. Lower a bound when a change saves work.
Raise one only for a reason that is worth the time of every user.
"""

import os
import sqlite3
import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextvars import ContextVar
from pathlib import Path
from random import Random

import apsw
import pytest
import pytest_asyncio

from dfs_core.client.connections import connection as client_connection
from dfs_core.disk import fsync
from dfs_core.encoding.delta_messages import FindBases
from dfs_core.encoding.job_messages import ReportJobs
from dfs_core.limits import CHUNK_BYTES_DEFAULT, KIB, MIB
from dfs_core.transport.exchange import Exchange, Handler
from tests import world as world_module
from tests.support.memory_folder import tmp_path
from tests.world import World

__all__ = ["tmp_path"]
pytestmark = pytest.mark.asyncio(loop_scope="module")

_in_request = ContextVar("in_request", default=False)
_counts = Counter[str]()


class CountedWorld(World):
    """A node with a real chunk store, whose work for requests can be told from that of its timers."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.on_disk.add("n1")

    def _with_faults(self, handler: Handler) -> Handler:
        async def handle(exchange: Exchange) -> None:
            _in_request.set(True)
            await handler(exchange)

        return super()._with_faults(handle)


def _trace_node(connection: apsw.Connection) -> None:
    def trace(_cursor: object, statement: str, _values: object) -> bool:
        is_applied = connection.filename.endswith("catalog.sqlite") and not connection.readonly("main")
        if (is_applied or _in_request.get()) and statement.startswith(("SELECT", "INSERT", "UPDATE", "DELETE")):
            _counts["node SQL"] += 1
        return True

    connection.exec_trace = trace


def _counted(name: str, function: Callable[..., object]) -> Callable[..., object]:
    def call(*arguments: object) -> object:
        _counts[name] += 1
        return function(*arguments)

    return call


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def counted(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    connect = sqlite3.connect

    def connect_client(*arguments, **named) -> sqlite3.Connection:
        connection = connect(*arguments, **named)
        connection.set_trace_callback(_counted("client SQL", lambda _: None))
        return connection

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(world_module, "CHUNK", CHUNK_BYTES_DEFAULT)
        patch.setattr(apsw, "connection_hooks", [*apsw.connection_hooks, _trace_node])
        patch.setattr(sqlite3, "connect", connect_client)
        # The log's own fsyncs happen inside SQLite, at most one for each entry.
        patch.setattr(os, "fsync", _counted("fsyncs", lambda _: None))
        patch.setattr(fsync, "_syncfs", _counted("fsyncs", lambda *_: True))
        async with CountedWorld.running(tmp_path_factory.mktemp("costs")) as world:
            yield world


async def _costs(world: World, *command: str) -> Counter[str]:
    log = world.node.full.context.consensus
    _counts.clear()
    requests, entries = len(world.requests), log.last_index
    code, output = await world.run(*command)
    assert code == 0, output
    sent = [request for request in world.requests[requests:] if not isinstance(request, ReportJobs)]  # on a timer
    return _counts + Counter({"requests": len(sent), "log entries": log.last_index - entries})


COLUMNS = ("requests", "log entries", "node SQL", "client SQL", "fsyncs")


@pytest.mark.parametrize(
    ("files", "size", "store_max", "retrieve_max"),
    [
        pytest.param(1000, 4 * KIB, (17, 8, 5200, 90, 2), (10, 1, 1050, 48, 16), id="inline files"),
        pytest.param(1000, 6 * KIB, (17, 8, 9200, 90, 18), (10, 1, 2050, 48, 16), id="files of one chunk"),
        pytest.param(1, 32 * MIB, (4, 2, 60, 0, 27), (2, 1, 10, 0, 4), id="a large file"),
    ],
)
async def test_a_transfer_does_no_more_work_than_before(counted, tmp_path, files, size, store_max, retrieve_max):
    source, target, chance, key = tmp_path / "source", tmp_path / "target", Random(size), f"of {size}"
    for number in range(files):
        (folder := source / f"d{number // 100}").mkdir(mode=0o755, parents=True, exist_ok=True)
        (last := folder / f"f{number}").write_bytes(chance.randbytes(size))
    if files == 1:
        stored = await _costs(counted, "store", str(last), "--key", key)
        retrieved = await _costs(counted, "retrieve", key, "-o", str(target))
    else:
        stored = await _costs(counted, "store", "-r", str(source), "--prefix", key)
        retrieved = await _costs(counted, "retrieve", "-r", key, "-o", str(target))
        target /= last.relative_to(tmp_path)

    assert target.read_bytes() == last.read_bytes()
    assert all(stored[name] for name in ("requests", "log entries", "node SQL"))
    assert retrieved["fsyncs"] or sys.platform == "darwin"  # which flushes with fcntl
    exceeded = {
        f"{command}: {name}": f"{found[name]}, at most {bound}"
        for command, found, bounds in (("store", stored, store_max), ("retrieve", retrieved, retrieve_max))
        for name, bound in zip(COLUMNS, bounds, strict=True)
        if found[name] > bound
    }
    assert not exceeded


async def test_the_search_for_bases_needs_no_query_for_each_new_file(counted, tmp_path, monkeypatch):
    async def queries(name: str) -> int:
        (tmp_path / name).mkdir()
        for number in range(100):
            (tmp_path / name / f"f{number}").write_bytes(Random(f"{name}{number}").randbytes(KIB))
        return (await _costs(counted, "store", "-r", str(tmp_path / name)))["node SQL"]

    local = await queries("local")
    monkeypatch.setattr(client_connection, "PLAIN_ROLES", frozenset())  # as for a client on another machine
    assert await queries("remote") < local + 30
    assert counted.asked(FindBases)
