"""Fixtures for the cluster tests. `tmp_path` is a directory in memory, for the files of simulated nodes."""

from tests.support.memory_folder import tmp_path
from tests.unit.conftest import pytest_asyncio_loop_factories
from tests.world import own_world

__all__ = ["own_world", "pytest_asyncio_loop_factories", "tmp_path"]
