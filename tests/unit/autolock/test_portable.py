"""A snapshot that SQLite writes into an encrypted file is whole, or its failure is reported."""

import os
import resource
import sqlite3
from contextlib import closing

import pytest

from dfs_core.autolock.disk_key import using_key
from dfs_core.autolock.encrypted_file import open_private
from dfs_core.db.connection import copy_content, open_writable, transaction
from dfs_core.db.portable import portable_path
from dfs_core.errors import StoreError

pytestmark = pytest.mark.needs("sqlite3mc")


def test_a_copy_has_every_row_or_fails_even_if_only_its_last_byte_does_not_fit(tmp_path):
    source, target = tmp_path / "source.sqlite", portable_path(tmp_path / "copy")
    rows = [(os.urandom(32), os.urandom(4200)) for _ in range(700)]  # more than SQLite's cache, so pages are revisited
    schema = ["CREATE TABLE item (key BLOB UNIQUE, value BLOB)"]
    with using_key(tmp_path, os.urandom(32)):
        database = open_writable(source, marker=1, schema_version=1, schema=schema, durable=False, page_bytes=1024)
        with closing(database), transaction(database):
            database.executemany("INSERT INTO item VALUES (?, ?)", rows)
        copy_content(source, target)
        with open_private(target, "rb") as file:
            (tmp_path / "clear").write_bytes(file.read())

        soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (target.stat().st_size - 1, hard))
        try:
            with pytest.raises(StoreError):
                copy_content(source, target)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))

    with closing(sqlite3.connect(tmp_path / "clear")) as copy:
        assert copy.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert copy.execute("SELECT * FROM item ORDER BY rowid").fetchall() == rows
