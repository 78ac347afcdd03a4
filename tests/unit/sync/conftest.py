"""The tests of the sync use the fixtures of the client."""

from tests.unit.client.conftest import (
    client,
    folder,
    ignore_files_rest_at_once,
    own_record,
    own_world,
    put,
    world,
    world_of_file,
)

__all__ = ("client", "folder", "ignore_files_rest_at_once", "own_record", "own_world", "put", "world", "world_of_file")
