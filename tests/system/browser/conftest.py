"""The fixtures of `tests.world` for the tests in a browser."""

from tests.world import world, world_of_file

__all__ = ["world", "world_of_file"]
