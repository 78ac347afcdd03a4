"""One node as a process: event loop, signals, logging, and the line that says that it is ready."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import signal
import sys
import time
from collections.abc import Callable

from dfs_core.errors import DfsError, Expelled, StoreFull
from dfs_core.limits import FULL_WAIT_S
from dfs_core.replication import events
from dfs_core.server.config import NodeConfig
from dfs_core.server.db_repair import Repairs, StartAgain, cause_of
from dfs_core.server.node import Node
from dfs_core.server.s3_process import s3_endpoint
from dfs_core.store.durable_io import DiskReserve
from dfs_core.util.log_format import LogLines
from dfs_core.util.malloc import returning_memory, use_one_heap

_log = logging.getLogger(__name__)
KEPT = "The node ends and must not be started again. Its data stays on the disk"
LOG_FORMAT = "%(asctime)s %(levelname)s %(message)s"
REPEAT_S = 600.0
REPEATS_MAX = 1000  # texts that are remembered


_formatter = LogLines(LOG_FORMAT)


class Repeats:
    """A log filter that leaves out a warning with the same text as one in the last ten minutes.

    On a full disk, each attempt to write gives a warning, about two a second. Events are changes and always pass.
    """

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._passed_at: dict[str, float] = {}

    def __call__(self, record: logging.LogRecord) -> bool:
        if record.levelno < logging.WARNING or record.name == events.__name__:
            return True
        text, now = record.getMessage(), self._now()
        if now - self._passed_at.get(text, -REPEAT_S) < REPEAT_S:
            return False
        if len(self._passed_at) >= REPEATS_MAX:
            self._passed_at.clear()
        self._passed_at[text] = now
        return True


def run_node(config: NodeConfig) -> int:
    """Run one node until SIGTERM or SIGINT. Returns 0 when it stopped on request.

    Prints one JSON line on standard output once the node is ready; everything else goes to standard error.
    DfsError: it could not start, or a part of it failed. Expelled: the cluster refuses it for good.
    """
    use_one_heap()
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(_formatter)
    handler.addFilter(Repeats())
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    try:
        import uvloop
    except ImportError:
        return asyncio.run(_run(config))
    return uvloop.run(_run(config))


async def _run(config: NodeConfig) -> int:
    asked = asyncio.Event()
    loop = asyncio.get_running_loop()
    for name in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(name, asked.set)
    repairs, said = Repairs(config.data_dir.absolute()), False
    while True:
        try:
            node = await _started(config, asked)
            if node is None:
                return 0
            _formatter.named = node.in_text  # the names of nodes instead of their ids
            try:
                if not said:
                    print(json.dumps(node.ready_line), flush=True)
                    said = True
                await _work(config, node, asked)
            finally:
                await node.stop()
            return 0
        except (DfsError, StartAgain) as error:
            cause = cause_of(error)
            if cause is None:
                raise
            await asyncio.to_thread(repairs.prepare, cause)


async def _work(config: NodeConfig, node: Node, asked: asyncio.Event) -> None:
    with returning_memory():
        async with s3_endpoint(config):
            if config.metrics:
                await _until_with_metrics(node, config.metrics, asked)
            else:
                await _until_asked(node, asked)


async def _started(config: NodeConfig, asked: asyncio.Event) -> Node | None:
    """A node that is ready; None if it was asked to stop before. On a full disk, wait until there is space."""
    said = False
    while not asked.is_set():
        node = Node(config)
        try:
            await node.start()
        except StoreFull as error:
            if await asyncio.to_thread(DiskReserve(config.data_dir).give_up):
                continue
            if not said:
                _log.warning("the node starts as soon as there is disk space: %s", error)
            said = True
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FULL_WAIT_S):
                    await asked.wait()
        else:
            return node
    return None


async def _until_with_metrics(node: Node, place: str, asked: asyncio.Event) -> None:
    """As `_until_asked`, while metrics are served."""
    from dfs_core.server.api.metrics import MetricsServer  # most nodes need no Prometheus

    async with MetricsServer(node.status, node.healing.crew.listing).listening(place) as bound:
        _log.info("metrics are at http://%s/metrics", bound)
        await _until_asked(node, asked)


async def _until_asked(node: Node, asked: asyncio.Event) -> None:
    """Return when asked to stop. Raises the error that made the node fail."""
    working = asyncio.create_task(node.run(), name="node")
    waiting = asyncio.create_task(asked.wait(), name="signals")
    expelled = asyncio.create_task(node.expelled(), name="expelled")
    try:
        await asyncio.wait({working, waiting, expelled}, return_when=asyncio.FIRST_COMPLETED)
        if working.done():
            try:
                working.result()
            except BaseExceptionGroup as group:
                if (cause := cause_of(group)) is not None:
                    raise cause from group
                failed, others = group.split(DfsError)
                if failed is None or others is not None:
                    raise
                error = next(iter(_flat(failed)))
                _log.error("the node stops: %s", error)
                raise error from group
        if expelled.done() and not asked.is_set():
            raise Expelled(f"the cluster refuses this node for good: {expelled.result()}. {KEPT}")
    finally:
        for task in (working, waiting, expelled):
            task.cancel()
        await asyncio.gather(working, waiting, expelled, return_exceptions=True)


def _flat(group: BaseExceptionGroup[DfsError]) -> list[DfsError]:
    found: list[DfsError] = []
    for error in group.exceptions:
        found.extend(_flat(error) if isinstance(error, BaseExceptionGroup) else [error])
    return found
