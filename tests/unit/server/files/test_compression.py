"""Compression and deltas on a real node. Savings are counted in the bytes of its chunk store."""

from functools import partial
from unittest.mock import patch

import pytest

from dfs_core.client import Client, HealthItem
from dfs_core.crypto import seal
from dfs_core.errors import ChunkNotFound, IntegrityError, Refused
from dfs_core.limits import KIB, MIB
from dfs_core.model.content import compression
from dfs_core.model.ids import Address, ClusterId, VersionId
from dfs_core.replication.files import chunk_encoding, previous_version
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.chunk_encoding import COMPRESSED, PLAIN, encode_chunk
from dfs_core.replication.files.writer import WriteRequest
from tests.support.contents import inserted, noise, text
from tests.support.damaged_frames import damaged_frame
from tests.support.virtual_time import advance_until
from tests.world import CHUNK


def chunks(world):
    return world.chunks[world.node.node_id].chunks


async def added_by(world, key, content):
    """Store `content`, check that it comes back, and return how many bytes that added to the chunk store."""
    before = set(chunks(world))
    await world.client.store(key, content)
    assert await world.client.retrieve(key) == content
    return sum(len(data) for address, data in chunks(world).items() if address not in before)


async def bases_of(world, key, version=0):
    detail = await world.client.stat(key, version, chunk_list=True)
    return [Address.parse(chunk.address) for chunk in detail.chunks if not chunk.length]


async def set_compress(world, value):
    await world.client.change_setting("compress", value)


@pytest.mark.parametrize("size", [20 * KIB, 200 * KIB, 2 * MIB])
async def test_text_is_compressed(world, size):
    assert await added_by(world, world.key("a"), text(size, size)) < 0.4 * size


@pytest.mark.parametrize("size", [5 * CHUNK, 2 * MIB], ids=["in a batch", "as a stream"])
@pytest.mark.parametrize("make", [text, noise])
async def test_an_edit_adds_only_small_deltas_and_an_unchanged_file_nothing(world, make, size):
    key, content = world.key("a"), make(size, size + 1)
    await added_by(world, key, content)
    overwritten = content[:100] + b"changed" + content[107:]
    assert await added_by(world, key, overwritten) < 5 * KIB
    shifted = inserted(overwritten, 10, noise(5 * KIB))
    assert await added_by(world, key, shifted) < (size // CHUNK + 3) * 5 * KIB
    assert await added_by(world, key, shifted) == 0
    assert await world.client.retrieve(key, version=(await world.client.stat(key)).history[-1].version) == content


async def test_incompressible_content_has_the_same_addresses_with_and_without_compression(own_world):
    await added_by(own_world, "text", text(CHUNK))
    await added_by(own_world, "a", noise(3 * CHUNK + 5000))
    await set_compress(own_world, 0)
    assert await added_by(own_world, "b", noise(3 * CHUNK + 5000)) == 0
    assert await added_by(own_world, "text", text(CHUNK, 1)) > CHUNK


async def test_chunks_that_were_stored_without_compression_are_reused(own_world):
    await set_compress(own_world, 0)
    await added_by(own_world, "a", text(4 * CHUNK))
    await set_compress(own_world, 1)
    assert await added_by(own_world, "a", text(4 * CHUNK) + b"end") < 5 * KIB


async def test_an_unchanged_chunk_is_recognised_although_zstd_now_makes_other_frames(world, monkeypatch):
    content = text(3 * CHUNK, 2)
    await added_by(world, world.key("a"), content)
    monkeypatch.setattr(compression, "LEVEL", 9)
    assert await added_by(world, world.key("a"), content) == 0


async def test_two_frames_of_one_content_have_two_secrets_and_one_fingerprint(world, monkeypatch):
    """The nonce is zero, so a secret that depended only on the content would encrypt two different frames."""
    writer, content, refs = world.node.full.writer, text(CHUNK), []
    for level, encoding in ((1, COMPRESSED), (9, COMPRESSED), (9, PLAIN)):
        monkeypatch.setattr(compression, "LEVEL", level)
        refs.append(encode_chunk(writer, bytearray(content), CHUNK, writer.epoch, encoding)[0])
    assert len({ref.secret for ref in refs}) == len({ref.address for ref in refs}) == 3
    assert len({ref.fingerprint for ref in refs}) == 1


async def shares_a_key_stream(world, monkeypatch, content):
    """Store `content` as two different frames, and return whether both were encrypted with the same secret and nonce.

    In that case the ciphertexts differ exactly as the frames do, which anybody can see without a secret.
    """
    secrets, key_streams, reader = set(), set(), world.node.full.reader
    for level in (1, 9):
        monkeypatch.setattr(compression, "LEVEL", level)
        key = world.key(f"level {level}")
        assert await added_by(world, key, content), "the second frame differs from the first"
        (ref,) = (await reader.page(await reader.find(key, 0, stale=False), 1))[0].refs
        frame, encrypted = compression.compress(memoryview(content)), chunks(world)[Address(ref.address)]
        secrets.add(ref.secret)
        key_streams.add(bytes(a ^ b for a, b in zip(frame[:KIB], encrypted[:KIB], strict=True)))
    assert len(secrets) == len(key_streams)
    return len(secrets) == 1


async def test_a_secret_from_the_uncompressed_content_would_encrypt_two_frames(world, monkeypatch):
    assert not await shares_a_key_stream(world, monkeypatch, text(CHUNK, 7))
    content, keyed_hash = text(CHUNK, 8), seal._keyed_hash
    monkeypatch.setattr(seal, "_keyed_hash", lambda _, *context: keyed_hash([content], *context))
    assert await shares_a_key_stream(world, monkeypatch, content)


def test_the_id_of_an_older_cluster_does_not_turn_compression_on():
    ids = [ClusterId(noise(16, seed)) for seed in range(1000)]
    assert not any(each.compresses_by_default for each in ids)
    assert all(each.with_compression().compresses_by_default for each in ids)


async def test_many_saves_make_no_chain_and_get_a_new_base_in_time(world):
    key, content, bases = world.key("a"), text(CHUNK - KIB, 3), set()
    alone = await added_by(world, key, content)
    deltas = set()
    for save in range(12):
        content = inserted(content, 100 * save)
        assert await added_by(world, key, content) <= alone + KIB
        own, *others = (await world.client.stat(key, chunk_list=True)).chunks
        deltas |= {own.address} if others else set()
        bases |= {chunk.address for chunk in others}
    assert len(bases) > 1
    assert not bases & deltas


async def test_unrelated_or_much_shorter_content_keeps_no_base_alive(world):
    await world.use_large_chunks()
    key = world.key("a")
    for content in (text(MIB, 4), text(MIB, 5), text(MIB, 5)[: 100 * KIB]):
        await added_by(world, key, content)
        assert not await bases_of(world, key)
    await world.client.change_setting("chunk_bytes", CHUNK)
    await advance_until(lambda: world.node.full.writer.chunk_bytes() == CHUNK)


async def test_a_page_takes_no_more_bases_than_its_limit(world, monkeypatch):
    monkeypatch.setattr(previous_version, "PAGE_BASES_MAX", 2)
    key, content = world.key("a"), noise(5 * CHUNK, 6)
    await added_by(world, key, content)
    await added_by(world, key, inserted(content, 0))
    assert len(await bases_of(world, key)) == 2


async def test_nothing_of_the_old_secret_is_reused_after_a_rotation(own_world):
    content = text(2 * CHUNK)
    first = await added_by(own_world, "a", content)
    code, output = await own_world.run("rotate")
    assert code == 0, output
    assert await added_by(own_world, "a", content + b"end") > first
    assert not await bases_of(own_world, "a")


async def test_deleted_text_stays_in_a_base_until_the_file_is_stored_without_deltas(own_world):
    client, content = own_world.client, text(CHUNK - KIB)
    await client.store("a", inserted(content, 100, b"a password"))
    await client.store("a", content)
    await client.copy("a", "b")
    await client.remove("a", purge=True)
    await client.store("b", content)
    assert await bases_of(own_world, "b")
    await set_compress(own_world, 0)
    await client.store("b", content)
    assert not await bases_of(own_world, "b")


async def test_a_batch_reports_that_the_node_lacks_a_secret_that_was_just_rotated(world, monkeypatch):
    def lacks_secret(*_):
        raise Refused("epoch", "this node lacks the cluster secret")

    await added_by(world, world.key("a"), noise(CHUNK, 9))
    monkeypatch.setattr(world.node.full.writer, "fingerprint", lacks_secret)
    request = WriteRequest(world.key("a"), VersionId(noise(16)), CHUNK, 0, 0o644)
    with pytest.raises(Refused, match="lacks the cluster secret"):
        await write_batch(world.node.full.writer, [NewFile(request, memoryview(bytearray(CHUNK)), lambda *_: None)])


@pytest.mark.parametrize("lost", ["base", "delta"])
async def test_storing_a_file_again_repairs_it(world, lost):
    key, content = world.key("a"), text(CHUNK - KIB, lost)
    await added_by(world, key, content)
    await added_by(world, key, inserted(content, 0))
    delta, base = (await world.client.stat(key, chunk_list=True)).chunks
    del chunks(world)[Address.parse((base if lost == "base" else delta).address)]
    with pytest.raises(ChunkNotFound):
        await world.client.retrieve(key)
    await added_by(world, key, inserted(content, 0))


async def test_lost_gives_up_no_version_that_was_repaired_after_it_was_listed(own_world):
    versions = [(await own_world.client.store("a", noise(CHUNK, seed))).version for seed in range(3)]
    (lost,) = (await own_world.client.stat("a", versions[0], chunk_list=True)).chunks
    del chunks(own_world)[Address.parse(lost.address)]
    stale = [HealthItem("a", version, CHUNK, 1, 1, 0, 1) for version in versions[:2]]
    with patch.object(Client, "short_files", lambda _: listed(stale)):
        code, output = await own_world.run("lost", "--give-up", "--yes")
    assert (code, "1 version deleted" in output) == (0, True), output
    assert [each.version for each in (await own_world.client.stat("a")).history] == versions[:0:-1]


async def listed(items):
    for item in items:
        yield item


async def test_lost_restores_frames_and_deltas_from_the_file_or_stores_it_again(own_world):
    old, path = text(CHUNK - KIB), own_world.place / "copy"
    await added_by(own_world, "a", old)
    first = (await own_world.client.stat("a")).entry.version
    await added_by(own_world, "a", inserted(old, 0))
    before = dict(chunks(own_world))
    chunks(own_world).clear()
    path.write_bytes(old)
    assert (await own_world.run("lost", "a", "--from", str(path), "--version", str(first)))[0] == 0
    path.write_bytes(inserted(old, 0))
    assert (await own_world.run("lost", "a", "--from", str(path)))[0] == 0
    assert set(chunks(own_world)) <= set(before)
    assert await own_world.client.retrieve("a") == inserted(old, 0)

    chunks(own_world).clear()
    code, output = await own_world.run("lost", "a", "--from", str(path))
    assert (code, "which is intact" in output, f"of an older version ({first})" in output) == (1, True, True)
    assert await own_world.client.retrieve("a") == inserted(old, 0)


@pytest.mark.parametrize("fault", ["truncated", "other content"])
async def test_a_delta_that_does_not_decode_to_its_chunk_is_not_stored(world, monkeypatch, fault):
    def make_delta(content, bases):
        if fault == "truncated":
            return compression.make_delta(content, bases)[:-1]
        return compression.make_delta(memoryview(bytes(content[:-1]) + b"\0"), bases)

    key, content = world.key("a"), text(CHUNK - KIB, fault)
    await world.client.store(key, content[1:])
    monkeypatch.setattr(previous_version, "make_delta", make_delta)
    await added_by(world, key, content)


async def test_a_damaged_frame_gives_one_clear_error_and_no_file(world, monkeypatch, tmp_path):
    """The frame is damaged before it is sealed, so that its address and its seal are right."""
    key = world.key("a")
    monkeypatch.setattr(chunk_encoding, "compress", partial(damaged_frame, "far too long"))
    await world.client.store(key, text(CHUNK - KIB, "far too long"))
    with pytest.raises(IntegrityError, match="a compressed chunk is damaged"):
        await world.client.retrieve(key, start=1, end=2)
    for what in ((key,), ("-r", world.key())):
        code, output = await world.run("retrieve", *what, "-o", str(tmp_path / "out"))
        (line,) = [line for line in output.splitlines() if "a compressed chunk is damaged" in line]
        assert code and "Traceback" not in output, output
        assert not [path for path in tmp_path.rglob("*") if path.is_file()]
    assert key in line
