"""Temporary and encrypted files never use a nonce twice with one key. A round trip would not show that.

Each test encrypts zeros, so the ciphertext is the key stream, and no part of it may occur twice. Chunks, manifests,
snapshots and lanes have such tests beside those of their formats.
"""

import io
import os
import tempfile
from contextlib import closing

from dfs_core.autolock.encrypted_file import EncryptedFile
from dfs_core.gateway.s3 import spool as gateway_spool
from dfs_core.mount.private_cache import PrivateCache
from dfs_core.replication.files import spool as node_spool

ZEROS = bytes(256)
_PART_BYTES = 16


def assert_no_repetition(written: list[bytes], *, pieces: int) -> None:
    data = b"".join(written)
    assert len(data) >= pieces * len(ZEROS)
    parts = [data[at : at + _PART_BYTES] for at in range(len(data) - _PART_BYTES)]
    repeated = len(parts) - len(set(parts))
    assert not repeated


async def test_the_spool_of_a_node_repeats_no_nonce_even_in_a_reused_slot(tmp_path, monkeypatch):
    written = []
    pwrite = os.pwrite

    def recorded(file, data, at):
        written.append(data)
        return pwrite(file, data, at)

    monkeypatch.setattr(os, "pwrite", recorded)
    monkeypatch.setattr(node_spool, "SPOOL_PIECE_BYTES", len(ZEROS))
    monkeypatch.setattr(node_spool, "SPOOL_FREE_BYTES_MIN", 0)
    first = node_spool.SpoolFile(tmp_path)
    for file in (first, first, node_spool.SpoolFile(tmp_path)):  # an emptied file keeps its key
        with closing(node_spool.Spool(file)) as spool:
            await spool.write(2 * ZEROS)
            assert await spool.read() == ZEROS
            await spool.write(ZEROS)
    assert_no_repetition(written, pieces=9)


async def test_the_spools_of_a_gateway_repeat_no_nonce(tmp_path, monkeypatch):
    path = tmp_path / "spool"
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda: path.open("w+b"))
    monkeypatch.setattr(gateway_spool, "OWN_BYTES", 0)
    monkeypatch.setattr(gateway_spool, "SHARED_BYTES_MAX", 0)
    written = []
    for _ in range(2):
        with gateway_spool.Spool() as spool:
            await spool.append(ZEROS)
            await spool.append(ZEROS)
        written.append(path.read_bytes())
    assert_no_repetition(written, pieces=4)


async def test_the_caches_of_mounts_repeat_no_nonce_when_they_overwrite_a_value(tmp_path, monkeypatch):
    written = []
    monkeypatch.setattr(os, "pwrite", lambda file, data, at: written.append(data))
    for _ in range(2):
        cache = PrivateCache(tmp_path, 4096)
        await cache.put([("a", ZEROS)] * 2)
        await cache.close()
    assert_no_repetition(written, pieces=4)


def test_an_encrypted_file_repeats_no_nonce_when_a_block_is_written_again():
    stored = io.BytesIO()
    written = []
    with EncryptedFile(stored, bytes(32)) as first:
        header = stored.getvalue()
        for _ in range(2):
            first.write_at(0, 17 * ZEROS)  # more than one block
            written.append(stored.getvalue().removeprefix(header))
    stored = io.BytesIO(header + written[-1])
    with EncryptedFile(stored, bytes(32)) as reopened:
        reopened.write_at(0, 17 * ZEROS)
        written.append(stored.getvalue().removeprefix(header))
    assert_no_repetition(written, pieces=3 * 17)
