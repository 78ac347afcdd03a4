"""Fixtures: an empty node shared by all tests of a file, and a node for a single test."""

from tests.world import own_world, world_of_file

from ..cli.conftest import any_world, world
from .moving import moving

__all__ = ("any_world", "moving", "own_world", "world", "world_of_file")
