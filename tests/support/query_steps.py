"""Count the steps of SQLite's virtual machine, which measure the cost of a query without depending on the machine."""

from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import patch


@contextmanager
def counted_steps(reader):
    """Yield an object whose `steps` counts the work of the CatalogReader `reader` during the block."""
    counted, borrowed = SimpleNamespace(steps=0), reader._borrowed

    def count():
        counted.steps += 1
        return False

    @contextmanager
    def borrow_and_count():
        with borrowed() as connection:
            connection.set_progress_handler(count, 1)
            try:
                yield connection
            finally:
                connection.set_progress_handler(None)

    with patch.object(reader, "_borrowed", borrow_and_count):
        yield counted
