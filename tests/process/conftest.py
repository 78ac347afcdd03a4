"""Fixtures for process tests: a cluster of three node processes on free ports, and the command line.

    def test_something(cluster: LocalCluster, cli: Cli) -> None:
        done = cli.run("ls", "--json", node="n2")

All tests of a module share `cluster`. A test that breaks nodes starts a separate cluster with `make_cluster`. The nodes
are always stopped afterwards.
"""

import asyncio
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from dfs_core.client import Client
from dfs_core.local import LocalCluster
from tests.support.autolock import encrypt_stopped_nodes
from tests.support.cli import Cli, draw_base_port
from tests.support.emergencies import site
from tests.support.fork_server import forked_clusters
from tests.support.waiting import TEST_TIMEOUT_S

__all__ = ["site"]

HERE = Path(__file__).parent


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the tests that share a module's cluster on one xdist worker, because each worker would start another."""
    for item in items:
        if "cluster" in item.fixturenames and HERE in item.path.parents and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(item.path.stem))


def pytest_itemcollected(item: pytest.Item) -> None:
    if not item.get_closest_marker("timeout"):
        item.add_marker(pytest.mark.timeout(TEST_TIMEOUT_S))


@pytest.fixture(scope="session", autouse=True)
def nodes_start_quickly() -> Iterator[None]:
    with forked_clusters():
        yield


def _up(root: Path, nodes: int, *, autolock: bool = False, **environment: str) -> LocalCluster:
    cluster = LocalCluster(root, environment=environment)
    asyncio.run(_bring_up(cluster, nodes, autolock))
    return cluster


async def _bring_up(cluster: LocalCluster, nodes: int, autolock: bool) -> None:
    """Start the nodes and pause their snapshot workers, because tests count chunks.

    `workers resume snapshot` starts the workers again.
    """
    await cluster.up(nodes, base_port=draw_base_port())
    if autolock:
        await cluster.down()
        encrypt_stopped_nodes(Path(node.data_dir) for node in cluster.nodes())
        await cluster.up(nodes)
    for node in cluster.nodes():
        async with await Client.connect(node.control) as client:
            await client.set_worker("snapshot", "pause")


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[Callable[..., LocalCluster]]:
    """`make_cluster(nodes=3)` starts a cluster for one test, in `tmp_path`/local.

    Keyword arguments such as `DFS_CAPACITY="20M"` set environment variables of its nodes. In a coroutine, use `await
    to_thread(make_cluster)`.
    """
    roots: list[Path] = []

    def make(nodes: int = 3, name: str = "local", **environment: str) -> LocalCluster:
        roots.append(tmp_path / name)
        return _up(tmp_path / name, nodes, **environment)

    try:
        yield make
    finally:
        for root in roots:
            asyncio.run(LocalCluster(root).down())


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest, autolock: bool) -> Iterator[Path]:
    """The DFS_HOME of a module's shared cluster. It may use up memory, so it is kept only if a test has failed."""
    folder = tmp_path_factory.mktemp("home")
    yield folder
    if not request.session.testsfailed:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module")
def cluster(home: Path, request: pytest.FixtureRequest, autolock: bool) -> Iterator[LocalCluster]:
    """A running cluster that the module's tests share: nodes n1, n2 and n3, or as many as the module's NODES."""
    try:
        yield _up(home / "local", getattr(request.module, "NODES", 3), autolock=autolock)
    finally:
        asyncio.run(LocalCluster(home / "local").down())


@pytest.fixture(scope="module")
def cli(home: Path) -> Cli:
    return Cli(home)
