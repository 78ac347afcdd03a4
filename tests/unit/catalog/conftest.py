"""Fixtures: a catalog, and a log of entries to apply to it."""

from contextlib import closing

import apsw
import pytest

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.schema import logical_rows, open_catalog
from dfs_core.db import page_checksums
from dfs_core.encoding.commands import (
    RaiseLevel,
    encode_batch,
    encode_command,
)
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
from dfs_core.model.copies.layout import FEATURE_LEVEL

from .drafts import Drafts


def rows_of(path):
    """All that a catalog says, with the names of its tables."""
    with closing(open_catalog(path)) as connection:
        return [(table.name, row) for table, row in logical_rows(connection)]


class Ledger:
    """A catalog and the log it was applied from."""

    def __init__(self, folder):
        self.path = folder / "catalog.sqlite"
        self.entries: list[LogEntry] = []
        self.applier = Applier(self.path)
        self.reader = CatalogReader(self.path)

    def entry(self, *commands, elapsed_ms=0):
        """The next entry of the log, not applied yet."""
        data = encode_batch(elapsed_ms, [encode_command(command) for command in commands])
        self.entries.append(LogEntry(len(self.entries) + 1, 1, COMMAND, data))
        return self.entries[-1]

    def results(self, *commands, elapsed_ms=0):
        """Apply the commands as one entry."""
        return self.applier.apply([self.entry(*commands, elapsed_ms=elapsed_ms)])

    def apply(self, command, elapsed_ms=0):
        """Apply one command as one entry."""
        return self.results(command, elapsed_ms=elapsed_ms)[0].outcome

    def changes(self, command):
        """What applying this command changed."""
        return self.results(command)[0].changes

    def execute(self, statement):
        """Ask or change the file directly."""
        with closing(page_checksums.connect(self.path, mode="rw")) as connection:
            return connection.execute(statement).fetchall()

    def reopen(self):
        """As a node does at its start."""
        self.applier.close()
        self.applier = Applier(self.path)

    def close(self):
        self.reader.close()
        self.applier.close()


@pytest.fixture
def opened(monkeypatch):
    """The connections to databases that are opened from now on."""
    found = []
    monkeypatch.setattr(apsw, "connection_hooks", [found.append])
    return found


@pytest.fixture
def drafts():
    return Drafts()


@pytest.fixture
def empty(tmp_path):
    """A catalog to which nothing was applied."""
    ledger = Ledger(tmp_path)
    yield ledger
    ledger.close()


@pytest.fixture
def ledger(empty, drafts):
    """The catalog of a cluster that was just founded."""
    assert empty.apply(drafts.found()).reason == ""
    return empty


@pytest.fixture
def raised(ledger, drafts):
    """The same at the newest level. Afterwards, the digest must be that of the rows."""
    assert ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, ledger.reader.layout().revision)).reason == ""
    yield ledger
    ledger.reader.check()
