"""Fixtures for the cluster tests."""

from tests.support.memory_folder import tmp_path
from tests.world import own_world

__all__ = ["own_world", "tmp_path"]
