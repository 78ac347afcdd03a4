"""Count the steps of SQLite's virtual machine, which measure the cost of a query without depending on the machine."""

from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import patch

import apsw

WAIT_S = 10


@contextmanager
def counted_steps(reader):
    """Yield an object whose `steps` counts the work of the CatalogReader `reader` during the block."""
    counted = SimpleNamespace(steps=0)

    def count():
        counted.steps += 1
        return False

    with patch.object(apsw, "connection_hooks", [lambda connection: connection.set_progress_handler(count, 1)]):
        reader.disconnect(WAIT_S)
        reader.applied()  # opens a connection, which is not part of the query
        counted.steps = 0
        yield counted
    reader.disconnect(WAIT_S)
