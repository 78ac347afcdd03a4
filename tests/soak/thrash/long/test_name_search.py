"""The long run's search for purged names can fail, although autolock encrypts them."""

import os
from contextlib import closing

import apsw
import pytest

from dfs_core.autolock.disk_key import using_key
from dfs_core.autolock.encrypted_file import to_stored
from dfs_core.db import page_encryption
from tests.soak.thrash.long.name_search import files_naming


@pytest.mark.needs("sqlite3mc")
def test_names_are_found_in_free_pages_old_frames_and_encrypted_files(tmp_path):
    key = os.urandom(32)
    with using_key(tmp_path, key):
        (tmp_path / "backup").write_bytes(to_stored(tmp_path / "backup", b"in a backup"))
    with closing(apsw.Connection(str(tmp_path / "a.sqlite"), vfs=page_encryption.VFS)) as database:
        page_encryption.set_key(database, key)
        database.pragma("secure_delete", "off")
        database.execute("CREATE TABLE file (name)")
        database.execute("INSERT INTO file VALUES (?)", (1000 * "in a free page",))
        database.execute("DELETE FROM file")
        database.pragma("journal_mode", "wal")
        database.pragma("secure_delete", "on")
        database.execute("INSERT INTO file VALUES ('in an old frame')")
        database.execute("DELETE FROM file")

        places = {"in a backup": "backup", "in a free page": "a.sqlite", "in an old frame": "a.sqlite-wal"}
        for name, file in places.items():
            assert tmp_path / file in files_naming(tmp_path, name, key)
            assert not files_naming(tmp_path, name, None)
