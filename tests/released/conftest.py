"""Fixtures for the tests of released versions. Tests that use them run in sequence on one xdist worker."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core.local import LocalCluster
from tests.support.waiting import TEST_TIMEOUT_S

from ..process.conftest import nodes_start_quickly
from .archives import running, unpacked

__all__ = ["nodes_start_quickly"]

HERE = Path(__file__).parent
START_NO_PROCESS = ("test_databases.py", "test_messages.py", "test_names.py")


@pytest.hookimpl(tryfirst=True)
def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests that need the git history, and keep those that need nothing out of the integration suite."""
    if "release" in item.fixturenames:
        item.add_marker(pytest.mark.needs("history"))
    elif item.path.name in START_NO_PROCESS and not item.get_closest_marker("needs"):
        item.add_marker(pytest.mark.smoke)
    if not item.get_closest_marker("timeout"):
        item.add_marker(pytest.mark.timeout(TEST_TIMEOUT_S))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if {"home", "cluster"} & set(item.fixturenames) and HERE in item.path.parents:
            item.add_marker(pytest.mark.xdist_group("released"))


@pytest.fixture(scope="module")  # with session scope, the nodes would take CPU time from other tests
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A DFS_HOME with a local cluster, a vault and an operator, as release 0.1.0 left it after a clean shutdown."""
    return unpacked("stopped", tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def cluster(home: Path) -> Iterator[LocalCluster]:
    """The cluster below `home`, running the current version."""
    with running(home) as cluster:
        yield cluster
