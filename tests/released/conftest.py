"""What the tests of released programs and data share. All that start nodes run on one worker, one after the other."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core.local import LocalCluster

from ..process.conftest import nodes_start_quickly
from .archives import running, unpacked
from .program import program as released

__all__ = ["nodes_start_quickly"]

HERE = Path(__file__).parent


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if {"program", "home", "cluster"} & set(item.fixturenames) and HERE in item.path.parents:
            item.add_marker(pytest.mark.xdist_group("released"))


@pytest.fixture(scope="session")
def program() -> Path:
    """The released program: as PYTHONPATH it is the one that is run."""
    return released()


@pytest.fixture(scope="module")  # nodes that ran to the end of the session would take processor time from other tests
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What the released program left after an orderly stop: a DFS_HOME with a local cluster, a vault, an operator."""
    return unpacked("stopped", tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def cluster(home: Path) -> Iterator[LocalCluster]:
    """The cluster below `home`, run by today's program."""
    with running(home) as cluster:
        yield cluster
