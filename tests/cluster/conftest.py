"""Fixtures for the cluster tests."""

from tests.world import own_world

__all__ = ["own_world"]
