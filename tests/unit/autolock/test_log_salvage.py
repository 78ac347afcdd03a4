"""The entries behind a damaged part of a write-ahead log are noticed as lost, and can be salvaged."""

import shutil
from contextlib import closing

import pytest

from dfs_core.autolock.disk_key import using_key
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.log_salvage import readable_entries
from dfs_core.db.page_encryption import decrypt_page
from dfs_core.errors import FileDamaged
from dfs_core.model.consensus.raft_types import COMMAND, HardState, LogEntry

pytestmark = pytest.mark.needs("sqlite3mc")

PAGE_BYTES = 4096


@pytest.mark.parametrize("key", [None, bytes(32)], ids=["clear", "encrypted"])
def test_entries_after_damage_in_the_wal_are_salvaged(tmp_path, key):
    entries = [LogEntry(index, 1, COMMAND, b"entry %d" % index) for index in range(1, 21)]
    live, killed = tmp_path / "live", tmp_path / "killed"
    live.mkdir()
    with using_key(tmp_path, key):
        LogStore(live / "log.sqlite").close()
        with closing(LogStore(live / "log.sqlite")) as log:
            for entry in entries:
                log.save(HardState(1, b""), [entry])
            shutil.copytree(live, killed, ignore=shutil.ignore_patterns("*-shm"))
        wal = killed / "log.sqlite-wal"
        data = bytearray(wal.read_bytes())
        assert (b"entry" in data) == (key is None)
        data[len(data) // 2] ^= 1
        wal.write_bytes(data)
        with pytest.raises(FileDamaged, match="commits unreadable"):
            LogStore(killed / "log.sqlite")
        assert readable_entries(killed / "log.sqlite", wal, 0, 0) == entries

        data[-PAGE_BYTES:] = bytes(PAGE_BYTES)  # an earlier frame has that page without the last entry
        wal.write_bytes(data)
        assert readable_entries(killed / "log.sqlite", wal, 0, 0) == entries[:-1]


def test_a_page_whose_block_counter_wraps_is_decrypted():
    assert len(decrypt_page(bytes(32), 2, b"\xff" * PAGE_BYTES)) == PAGE_BYTES
