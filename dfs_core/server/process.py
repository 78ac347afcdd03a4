"""Run one node as a process: set up the event loop, signals and logging, and print a line when it is ready.

If a database turns out to be damaged, the node is restarted within the process to rebuild it (see `db_repair.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from logging.handlers import QueueHandler, QueueListener
from pathlib import Path
from queue import SimpleQueue

from dfs_core import __version__
from dfs_core.disk import presence
from dfs_core.errors import DfsError, Expelled, FileDamaged, NodeLocked, StoreFull
from dfs_core.limits import FULL_WAIT_S
from dfs_core.machine.rejection_mark import rejection_message
from dfs_core.replication import event_bus
from dfs_core.server.autolock.standby_keeper import StandbyKeeper
from dfs_core.server.config import NodeConfig
from dfs_core.server.databases.db_repair import NEXT_LOG_NAME, DatabaseRepairs, RestartRequired, restart_cause
from dfs_core.server.node import Node
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.s3_process import GatewayProcess
from dfs_core.store.data_dir import DataDir
from dfs_core.store.durable_io import DiskReserve, using_reserve
from dfs_core.util.log_format import stderr_formatter
from dfs_core.util.malloc import trim_memory_when_idle, use_one_heap
from dfs_core.util.service_manager import is_journal, notify_ready, notify_status, with_priority

_log = logging.getLogger(__name__)
LOG_FORMAT = "%(asctime)s %(levelname)s %(message)s"
# A disk that hangs blocks one thread for each task that writes, and reads and `status` need threads too.
THREADS_MAX = 32
REPEAT_S = 600.0
REPEATS_MAX = 1000  # how many distinct warnings are remembered
WAITING_LINES_MAX = 10_000  # further lines are dropped while the log cannot be written


_formatter = stderr_formatter(LOG_FORMAT)


class RepeatedWarningFilter:
    """A log filter that drops a warning if the same text was logged in the last ten minutes.

    Without it, a full disk would log about two warnings a second, one for each failed write. The node's events always
    pass, because each one reports a change.
    """

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._passed_at: dict[str, float] = {}

    def __call__(self, record: logging.LogRecord) -> bool:
        if record.levelno < logging.WARNING or record.name == event_bus.__name__:
            return True
        text, now = record.getMessage(), self._now()
        if now - self._passed_at.get(text, -REPEAT_S) < REPEAT_S:
            return False
        if len(self._passed_at) >= REPEATS_MAX:
            self._passed_at.clear()
        self._passed_at[text] = now
        return True


def run_node(config: NodeConfig) -> int:
    """Run one node until SIGTERM or SIGINT, then return the exit code 0.

    Prints one line of JSON on standard output once the node is ready; everything else goes to standard error. Raises a
    DfsError if the node cannot start or one of its parts fails, and Expelled if the cluster has permanently rejected
    it.
    """
    use_one_heap()
    with _logging_in_thread():
        if is_journal(sys.stderr):
            _log.info("dfs %s is starting the node in %s", __version__, config.data_dir)
        notify_status("opening the data directory")
        try:
            import uvloop
        except ImportError:
            return asyncio.run(_run(config))
        return uvloop.run(_run(config))


@contextlib.contextmanager
def _logging_in_thread() -> Iterator[None]:
    """Write the log to standard error in a thread, because a slow disk or a full pipe would block the event loop."""
    lines: SimpleQueue[logging.LogRecord] = SimpleQueue()
    handler = QueueHandler(lines)
    handler.setFormatter(_formatter)
    handler.addFilter(lambda _: lines.qsize() < WAITING_LINES_MAX)
    handler.addFilter(RepeatedWarningFilter())
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    writer = QueueListener(lines, logging.StreamHandler(sys.stderr))
    writer.start()
    try:
        yield
    finally:
        writer.stop()


async def _run(config: NodeConfig) -> int:
    stop_requested = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(THREADS_MAX, "node"))
    for name in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(name, stop_requested.set)
    repairs, announced = DatabaseRepairs(config.data_dir.absolute()), False
    gateway = GatewayProcess(config)
    while True:
        try:
            node = await _start_node(config, gateway, stop_requested)
            if node is None:
                return 0
            _formatter.rewrite = node.in_text  # log the names of nodes instead of their ids
            try:
                if not announced:
                    line = json.dumps(node.ready_line)
                    print(with_priority(line, logging.INFO) if is_journal(sys.stdout) else line, flush=True)
                    announced = True
                await _serve(config, node, gateway, stop_requested)
            finally:
                await node.stop()
                await asyncio.to_thread(DiskReserve(config.data_dir).refill)
            return 0
        except (DfsError, RestartRequired) as error:
            cause = restart_cause(error)
            if cause is None:
                raise
            notify_status("rebuilding a damaged database")
            await asyncio.to_thread(repairs.prepare, cause)


async def _serve(config: NodeConfig, node: Node, gateway: GatewayProcess, stop_requested: asyncio.Event) -> None:
    with trim_memory_when_idle():
        async with gateway.running(node.set_gateway_alarm):
            if config.metrics:
                await _run_with_metrics(node, config.metrics, stop_requested)
            else:
                await _run_until_stopped(node, stop_requested)


async def _start_node(config: NodeConfig, gateway: GatewayProcess, stop_requested: asyncio.Event) -> Node | None:
    """Start a node and return it. If the node is locked or its disk is full, wait until that has changed.

    Returns None if `stop_requested` is set before the node could start.
    """

    standby = StandbyKeeper(config)

    async def start() -> Node:
        standby.start()
        await asyncio.to_thread(_settle_forced_recovery, config.data_dir)
        node = Node(config, Environment(can_restart=lambda: True), gateway)
        await node.start(release_port=standby.stop)
        return node

    warned = False
    try:
        while not stop_requested.is_set():
            try:
                return await using_reserve(DiskReserve(config.data_dir), start)
            except NodeLocked:
                from dfs_core.server.autolock.locked_node import wait_until_unlocked  # most nodes have no autolock

                await wait_until_unlocked(config, stop_requested, standby)
            except StoreFull as error:
                if not warned:
                    _log.warning("the node will start as soon as there is free disk space: %s", error)
                    notify_status(f"waiting for free disk space: {error}")
                warned = True
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(FULL_WAIT_S):
                        await stop_requested.wait()
    finally:
        await standby.stop()
    return None


def _settle_forced_recovery(data_dir: Path) -> None:
    """Complete or discard a `force-quorum` that was interrupted, as repeating it would. Neither needs a question."""
    if not presence.exists(data_dir / NEXT_LOG_NAME):
        return
    from dfs_core.server.quorum_recovery.force_quorum import finish_interrupted  # rarely needed

    # The node then refuses to start. A repair would take the files of two logs for those of one.
    with contextlib.suppress(FileDamaged), DataDir.open(data_dir) as directory:
        outcome = "completed" if finish_interrupted(directory) else "discarded"
        _log.warning("%s a 'force-quorum' that was interrupted", outcome)


async def _run_with_metrics(node: Node, address: str, stop_requested: asyncio.Event) -> None:
    """Run the node as `_run_until_stopped` does, and serve Prometheus metrics at `address` while it runs."""
    from dfs_core.server.status.metrics import MetricsServer  # most nodes need no Prometheus

    async with MetricsServer(node.status, node.chunk_service.worker_pool.listing).listening(address) as bound:
        _log.info("serving metrics at http://%s/metrics", bound)
        await _run_until_stopped(node, stop_requested)


async def _run_until_stopped(node: Node, stop_requested: asyncio.Event) -> None:
    """Run the node until `stop_requested` is set.

    Raises the node's error if it fails, and Expelled if the cluster has permanently rejected it.
    """
    notify_ready()  # only now are all ports open
    working = asyncio.create_task(node.run(), name="node")
    waiting = asyncio.create_task(stop_requested.wait(), name="signals")
    expelled = asyncio.create_task(node.expelled(), name="expelled")
    try:
        await asyncio.wait({working, waiting, expelled}, return_when=asyncio.FIRST_COMPLETED)
        if working.done():
            try:
                working.result()
            except BaseExceptionGroup as group:
                if (cause := restart_cause(group)) is not None:
                    raise cause from group
                failed, others = group.split(DfsError)
                if failed is None or others is not None:
                    raise
                error = next(iter(_flatten(failed)))
                _log.error("the node is stopping because of an error: %s", error)
                raise error from group
        if expelled.done() and not stop_requested.is_set():
            raise Expelled(rejection_message(node.data_dir, expelled.result()))
    finally:
        for task in (working, waiting, expelled):
            task.cancel()
        await asyncio.gather(working, waiting, expelled, return_exceptions=True)


def _flatten(group: BaseExceptionGroup[DfsError]) -> list[DfsError]:
    found: list[DfsError] = []
    for error in group.exceptions:
        found.extend(_flatten(error) if isinstance(error, BaseExceptionGroup) else [error])
    return found
