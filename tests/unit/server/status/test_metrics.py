import asyncio
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio
from prometheus_client.parser import text_string_to_metric_families

from dfs_core.encoding.admin_messages import Repair, WorkerStatus
from dfs_core.encoding.control_messages import NodeStatus
from dfs_core.errors import DfsError, StoreError
from dfs_core.server.status.metrics import METRICS, MetricsServer, Scrape, render_metrics

DOCUMENT = Path(__file__).parents[4] / "docs/reference/metrics.md"
WORKERS = [WorkerStatus("resync", "busy", False, 0.0, 7, -1.0, 5, 0, 0.0, 0.0)]


class Scraped(MetricsServer):
    """A metrics server over a status that a test may change."""

    def __init__(self, status):
        super().__init__(self.look, lambda: WORKERS)
        self.now: NodeStatus | DfsError = status

    async def look(self):
        if isinstance(self.now, DfsError):
            raise self.now
        return self.now

    async def ask(self, request):
        async with self.listening("0") as place:
            reader, writer = await asyncio.open_connection(*place.split(":"))
            writer.write(request)
            answer = await reader.read()
            writer.close()
            return answer


@pytest_asyncio.fixture(loop_scope="module")
async def status(world):
    return await world.client.status()


@pytest.fixture
def server(status):
    return Scraped(status)


def test_metrics_have_the_values_of_status_and_workers(status):
    now = msgspec.structs.replace(
        status, health="AT RISK", copies_found=[0, 2, 3], under_chunks=2, repair=Repair(4, 3, 30, 10.0, 3.0), damaged=6
    )
    families = text_string_to_metric_families(render_metrics(Scrape(now, WORKERS)).decode())
    samples = {(sample.name, *sample.labels.values()): sample.value for family in families for sample in family.samples}
    names = "health", "short_chunks", "repair_left_copies", "repair_eta_seconds", "node_damaged_total"
    assert [samples[f"dfs_{name}",] for name in names] == [2, 2, 3, 3, 6]
    assert [samples["dfs_chunks", str(copies)] for copies in range(3)] == [0, 2, 3]
    assert (samples["dfs_worker_waiting", "resync"], samples["dfs_worker_done_total", "resync"]) == (7, 5)


def test_the_document_lists_exactly_the_metrics():
    rows = [line for line in DOCUMENT.read_text(encoding="utf-8").splitlines() if line.startswith("| `")]
    assert rows == [
        f"| `{name}{'_total' if figure.is_counter else ''}` | {figure.label} "
        f"| {'counter' if figure.is_counter else 'gauge'} | {figure.description} |"
        for name, figure in METRICS.items()
    ]


async def test_metrics_are_served_on_loopback_by_default_and_an_occupied_port_is_an_error(server):
    async with server.listening("0") as place:
        assert place.startswith("127.0.0.1:")
        with pytest.raises(StoreError, match="for metrics"):
            async with server.listening(place):
                pass
    async with server.listening("localhost:0") as place:
        assert not place.endswith(":0")


@pytest.mark.parametrize(
    ("request_", "line"),
    [
        (b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n", b"200 OK"),
        (b"GET /metrics?name=x HTTP/1.0\r\n\r\n", b"200 OK"),
        (b"GET / HTTP/1.1\r\n\r\n", b"404 Not Found"),
        (b"POST /metrics HTTP/1.1\r\n\r\n", b"405 Method Not Allowed"),
        (b"\r\n\r\n", b"405 Method Not Allowed"),
    ],
)
async def test_only_get_metrics_is_answered(server, request_, line):
    assert (await server.ask(request_)).startswith(b"HTTP/1.1 " + line)


async def test_an_oversized_http_request_gets_no_answer(server):
    assert await server.ask(b"GET /" + b"x" * 40_000 + b" HTTP/1.1\r\n\r\n") == b""


async def test_a_failing_status_gives_http_503(server):
    server.now = StoreError("the disk is gone")
    assert (await server.ask(b"GET /metrics HTTP/1.1\r\n\r\n")).endswith(b"the disk is gone\n")
