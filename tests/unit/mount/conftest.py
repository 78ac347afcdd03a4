"""The fixtures of the client's tests, since a mount is a client."""

from tests.unit.client.conftest import client, ignore_files_rest_at_once, own_record
from tests.world import own_world, world, world_of_file

__all__ = ("client", "ignore_files_rest_at_once", "own_record", "own_world", "world", "world_of_file")
