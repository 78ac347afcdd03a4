"""Serve a node's metrics over HTTP at `GET /metrics`, in the Prometheus text format.

The metrics contain what `dfs-core status` and `dfs-core workers` show, and no key names. There is no authentication, so
the server listens on loopback unless another address is configured. Each connection serves one request.
docs/reference/metrics.md lists the metrics, and a test compares it with METRICS.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from dfs_core.encoding.admin_messages import WorkerStatus
from dfs_core.encoding.control_messages import NodeStatus
from dfs_core.errors import DfsError, StoreError
from dfs_core.model.audit.health import STATES
from dfs_core.model.storage_state import FAILED, FULL, SLOW, WORKING
from dfs_core.problems.problem import ERROR, SEVERITIES

REQUEST_BYTES_MAX = 8192

REQUEST_TIMEOUT_S = 5.0

LOOPBACK = "127.0.0.1"


@dataclass(frozen=True, slots=True)
class Scrape:
    """The node's status and its workers' statistics at the time of one scrape."""

    status: NodeStatus
    workers: Sequence[WorkerStatus]


@dataclass(frozen=True, slots=True)
class MetricDefinition:
    """The definition of one metric.

    `read` returns a mapping from label value to sample value. A metric without a label has one sample, under "".
    """

    description: str
    read: Callable[[Scrape], dict[str, float]]
    label: str = ""
    is_counter: bool = False  # counts since the node started; its sample's name ends in _total


def _unlabelled(read: Callable[[NodeStatus], float]) -> Callable[[Scrape], dict[str, float]]:
    return lambda scrape: {"": read(scrape.status)}


def _liveness(scrape: Scrape) -> dict[str, float]:
    found = dict.fromkeys(("self", "up", "suspect", "down", "unknown"), 0.0)
    for peer in scrape.status.peers:
        found[peer.liveness] = found.get(peer.liveness, 0.0) + 1
    return found


def _storage(scrape: Scrape) -> dict[str, float]:
    found = dict.fromkeys((WORKING, SLOW, FULL, FAILED, "unknown"), 0.0)
    for peer in scrape.status.peers:
        found[peer.storage if peer.storage in found else "unknown"] += 1
    return found


def _copies(scrape: Scrape) -> dict[str, float]:
    return {str(copies): chunks for copies, chunks in enumerate(scrape.status.copies_found)}


def _severities(scrape: Scrape) -> dict[str, float]:
    found = Counter(each.severity for each in scrape.status.problems)
    return {severity: found[severity] for severity in SEVERITIES}


def _kinds(scrape: Scrape) -> dict[str, float]:
    return dict(Counter(each.kind for each in scrape.status.problems))


def _error_kinds(scrape: Scrape) -> dict[str, float]:
    return dict(Counter(each.kind for each in scrape.status.problems if each.severity == ERROR))


METRICS: dict[str, MetricDefinition] = {
    "dfs_health": MetricDefinition(
        "health of the cluster: 0 HEALTHY, 1 DEGRADED, 2 AT RISK, 3 LOST",
        _unlabelled(lambda now: STATES.index(now.health)),
    ),
    "dfs_health_age_seconds": MetricDefinition(
        "age of the counts in the leader's last health report; -1 if there is none",
        _unlabelled(lambda now: now.health_age_s),
    ),
    "dfs_problems": MetricDefinition(
        "number of the cluster's problems that are errors, warnings or suggestions", _severities, label="severity"
    ),
    "dfs_problems_by_kind": MetricDefinition("number of the cluster's problems of each kind", _kinds, label="kind"),
    "dfs_errors_by_kind": MetricDefinition("the same for the problems that are errors", _error_kinds, label="kind"),
    "dfs_chunks": MetricDefinition(
        "number of chunks with as many reachable copies as the label says", _copies, label="copies"
    ),
    "dfs_short_chunks": MetricDefinition("under-replicated chunks", _unlabelled(lambda now: now.under_chunks)),
    "dfs_short_bytes": MetricDefinition(
        "bytes of under-replicated chunks, counting each once", _unlabelled(lambda now: now.under_bytes)
    ),
    "dfs_absent_chunks": MetricDefinition(
        "chunks without a reachable copy", _unlabelled(lambda now: now.absent_chunks)
    ),
    "dfs_lost_chunks": MetricDefinition("chunks without a copy anywhere", _unlabelled(lambda now: now.lost_chunks)),
    "dfs_vaults": MetricDefinition("number of vaults that store chunks", _unlabelled(lambda now: now.vaults.vaults)),
    "dfs_vaults_restorable": MetricDefinition(
        "1 when the vaults alone could restore everything", _unlabelled(lambda now: now.vaults.restorable)
    ),
    "dfs_vaults_restorable_until_seconds": MetricDefinition(
        "Unix time of the vaults' newest catalog snapshot; 0 if there is none",
        _unlabelled(lambda now: now.vaults.until_ms / 1000),
    ),
    "dfs_vaults_missing_chunks": MetricDefinition(
        "chunks that no reachable vault has; -1 if they are not counted yet",
        _unlabelled(lambda now: now.vaults.missing_chunks),
    ),
    "dfs_repair_left_copies": MetricDefinition(
        "chunk copies that repair still has to make or move", _unlabelled(lambda now: now.repair.left)
    ),
    "dfs_repair_left_bytes": MetricDefinition(
        "bytes that repair still has to copy or move", _unlabelled(lambda now: now.repair.left_bytes)
    ),
    "dfs_repair_bytes_per_second": MetricDefinition("current repair rate", _unlabelled(lambda now: now.repair.rate)),
    "dfs_repair_eta_seconds": MetricDefinition(
        "estimated time until repair is done; -1 if unknown", _unlabelled(lambda now: now.repair.eta_s)
    ),
    "dfs_pending_free_bytes": MetricDefinition(
        "size of the chunks that no version needs and that await garbage collection",
        _unlabelled(lambda now: now.pending_free.bytes),
    ),
    "dfs_members": MetricDefinition(
        "number of members in each state (such as up or down), as seen by this node", _liveness, label="liveness"
    ),
    "dfs_leads": MetricDefinition(
        "1 if this node is the cluster's leader, otherwise 0", _unlabelled(lambda now: now.leader == now.node)
    ),
    "dfs_log_commit_index": MetricDefinition(
        "index of the newest log entry that the cluster has committed", _unlabelled(lambda now: now.commit_index)
    ),
    "dfs_log_applied_index": MetricDefinition(
        "index of the newest log entry that this node has applied", _unlabelled(lambda now: now.applied_index)
    ),
    "dfs_keys": MetricDefinition("files in the cluster", _unlabelled(lambda now: now.keys)),
    "dfs_node_chunks": MetricDefinition("chunks stored on this node", _unlabelled(lambda now: now.chunks)),
    "dfs_node_bytes": MetricDefinition("bytes of chunks stored on this node", _unlabelled(lambda now: now.bytes)),
    "dfs_node_capacity_bytes": MetricDefinition("space that this node offers", _unlabelled(lambda now: now.capacity)),
    "dfs_node_free_bytes": MetricDefinition("free space on this node", _unlabelled(lambda now: now.free)),
    "dfs_node_full": MetricDefinition(
        "1 if this node has no room for another chunk, otherwise 0",
        _unlabelled(lambda now: sum(peer.full for peer in now.peers if peer.node == now.node)),
    ),
    "dfs_storage_members": MetricDefinition(
        "number of members whose storage is working, slow, full, failed or unknown", _storage, label="state"
    ),
    "dfs_node_dead_bytes": MetricDefinition(
        "space that deleted chunks still occupy in this node's pack files", _unlabelled(lambda now: now.dead)
    ),
    "dfs_node_metadata_bytes": MetricDefinition(
        "disk space of this node's log and catalog", _unlabelled(lambda now: now.metadata)
    ),
    "dfs_node_reserve_bytes": MetricDefinition(
        "disk space that this node keeps free and does not use for chunks", _unlabelled(lambda now: now.reserve)
    ),
    "dfs_node_held_chunks": MetricDefinition(
        "chunks that this vault still keeps although the cluster has deleted them",
        _unlabelled(lambda now: now.held.chunks),
    ),
    "dfs_node_held_bytes": MetricDefinition(
        "size of the deleted chunks that this vault still keeps", _unlabelled(lambda now: now.held.bytes)
    ),
    "dfs_node_alarms": MetricDefinition(
        "number of problems that this node currently reports about itself", _unlabelled(lambda now: len(now.alarms))
    ),
    "dfs_node_queue": MetricDefinition(
        "copies that this node still has to make or move", _unlabelled(lambda now: now.resync_length)
    ),
    "dfs_node_up_seconds": MetricDefinition("time since the node became ready", _unlabelled(lambda now: now.up_s)),
    "dfs_node_damaged": MetricDefinition(
        "damaged copies found on this node", _unlabelled(lambda now: now.damaged), is_counter=True
    ),
    "dfs_node_stored_bytes": MetricDefinition(
        "bytes of files stored through this node", _unlabelled(lambda now: now.stored_bytes), is_counter=True
    ),
    "dfs_node_served_bytes": MetricDefinition(
        "bytes of files retrieved through this node", _unlabelled(lambda now: now.served_bytes), is_counter=True
    ),
    "dfs_worker_waiting": MetricDefinition(
        "items waiting for a background worker",
        lambda scrape: {worker.name: worker.waiting for worker in scrape.workers},
        label="worker",
    ),
    "dfs_worker_done": MetricDefinition(
        "items that a background worker has processed",
        lambda scrape: {worker.name: worker.done for worker in scrape.workers},
        label="worker",
        is_counter=True,
    ),
}


class _ScrapeCollector:
    """A Prometheus collector that yields the metrics of one scrape."""

    def __init__(self, scrape: Scrape) -> None:
        self._scrape = scrape

    def collect(self) -> Iterator[Metric]:
        for name, metric in METRICS.items():
            kind = CounterMetricFamily if metric.is_counter else GaugeMetricFamily
            family = kind(name, metric.description, labels=[metric.label] if metric.label else [])
            for label, value in metric.read(self._scrape).items():
                family.add_metric([label] if metric.label else [], float(value))
            yield family


def render_metrics(scrape: Scrape) -> bytes:
    """Render all metrics in the Prometheus text format."""
    registry = CollectorRegistry()
    registry.register(_ScrapeCollector(scrape))
    return generate_latest(registry)


class MetricsServer:
    """The HTTP server for metrics."""

    def __init__(self, status: Callable[[], Awaitable[NodeStatus]], workers: Callable[[], list[WorkerStatus]]) -> None:
        self._status, self._workers = status, workers

    @asynccontextmanager
    async def listening(self, address: str) -> AsyncIterator[str]:
        """Serve metrics for the duration of the block, and yield the HOST:PORT that was bound.

        `address` is HOST:PORT, or a port alone to listen on loopback. Raises StoreError if it cannot be bound.
        """
        host, _, port = address.rpartition(":")
        try:
            server = await asyncio.start_server(
                self._serve_connection, host.strip("[]") or LOOPBACK, int(port), limit=REQUEST_BYTES_MAX
            )
        except OSError as error:
            raise StoreError(
                f"cannot listen on {address} for metrics: {error.strerror or error}. Choose another port with --metrics"
            ) from error
        async with server:
            bound = server.sockets[0].getsockname()
            yield f"[{bound[0]}]:{bound[1]}" if ":" in bound[0] else f"{bound[0]}:{bound[1]}"

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                request = await reader.readuntil(b"\r\n\r\n")
                writer.write(await self._reply(request.split(b"\r\n", 1)[0].split(b" ")))
                await writer.drain()
        except (OSError, TimeoutError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            pass  # an incomplete or slow request gets no response
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    async def _reply(self, request_line: Sequence[bytes]) -> bytes:
        if len(request_line) != 3 or request_line[0] != b"GET":
            return _response("405 Method Not Allowed", b"only GET is supported\n")
        if request_line[1].split(b"?")[0] != b"/metrics":
            return _response("404 Not Found", b"metrics are at /metrics\n")
        try:
            scrape = Scrape(await self._status(), self._workers())
        except DfsError as error:
            return _response("503 Service Unavailable", f"{error}\n".encode())
        return _response("200 OK", render_metrics(scrape))


def _response(status: str, body: bytes) -> bytes:
    head = (
        f"HTTP/1.1 {status}",
        "Content-Type: text/plain; version=0.0.4; charset=utf-8",
        f"Content-Length: {len(body)}",
        "Connection: close",
    )
    return "\r\n".join((*head, "", "")).encode() + body
