"""Copying, composing and removing versions."""

import os
from random import Random

import pytest
from blake3 import blake3

from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import Remove
from dfs_core.errors import InvalidInput, NoMajority, Refused, VersionChanged
from dfs_core.limits import CHUNK_BYTES_MIN, INLINE_BYTES_MAX, PARTS_MAX
from dfs_core.model.ids import VersionId
from dfs_core.replication.files import version_operations
from dfs_core.replication.files.version_operations import FileRepairer
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from tests.unit.replication.conftest import PAGE

CHUNK = CHUNK_BYTES_MIN


async def copy(files, source, target):
    opened = await files.reader.find(source, 0, stale=False)
    await files.copier.copy(opened, target, VersionId(os.urandom(16)), move=False)


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("size", [0, 100, 3 * CHUNK + 1, (PAGE + 1) * CHUNK])
async def test_a_copied_key_has_the_same_content_and_sends_no_chunk(files, size):
    data = (os.urandom(CHUNK) * (size // CHUNK + 1))[:size]
    await files.store("source", data)
    files.world.sent.clear()
    await copy(files, "source", "target")
    assert files.world.sent == []
    assert await files.retrieve("target") == data
    assert await files.retrieve("source") == data


SIZES = [0, 1, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK + 7]


async def sources(files, contents):
    for number, content in enumerate(contents):
        await files.store(f"part/{number}", content)
    return [await files.reader.find(f"part/{number}", 0, stale=False) for number in range(len(contents))]


async def compose(files, key, parts, **more):
    size = sum(part.head.size for part in parts)
    request = WriteRequest(key, VersionId(os.urandom(16)), size, 1, 0o644, **more)
    return await files.copier.compose(request, parts, lambda *_: None)


async def purge(files, folder):
    await files.remover.remove(await files.remover.keys_below(folder, purge=True), purge=True)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
async def test_a_composed_file_is_the_concatenation_of_its_parts(files, seed):
    random = Random(seed)
    contents = [random.randbytes(random.choice(SIZES)) for _ in range(random.randint(1, 7))]
    whole = b"".join(contents)
    parts = await sources(files, contents)
    stored = await compose(files, "whole", parts)
    assert (stored.size, stored.hash) == (len(whole), blake3(whole).hexdigest())
    await purge(files, "part")
    assert await files.retrieve("whole") == whole
    for _ in range(20):
        start = random.randint(0, len(whole))
        end = random.randint(start, len(whole))
        assert await files.retrieve("whole", start, end) == whole[start:end]
    opened = await files.reader.find("whole", 0, stale=False)
    await files.copier.copy(opened, "copy", VersionId(os.urandom(16)), move=True)
    opened = await files.reader.find("copy", 0, stale=False)
    await compose(files, "twice", [opened, opened])
    await purge(files, "copy")
    assert await files.retrieve("twice") == whole + whole


async def test_parts_with_different_chunk_sizes_and_epochs_can_be_composed(files, tmp_path):
    contents = [os.urandom(3 * CHUNK + 5) for _ in range(3)]
    await files.store("0", contents[0])
    files.writer.chunk_bytes = lambda: 2 * CHUNK
    await files.store("1", contents[1])
    files.secrets = ClusterSecrets({**files.secrets.epochs, 2: os.urandom(32)}, 2)
    await files.store("2", contents[2])
    parts = [await files.reader.find(key, 0, stale=False) for key in "012"]
    await compose(files, "whole", parts)
    assert await files.retrieve("whole") == b"".join(contents)
    assert await files.retrieve("whole", 4 * CHUNK, 9 * CHUNK) == b"".join(contents)[4 * CHUNK : 9 * CHUNK]


async def test_neither_a_single_part_nor_too_many_are_read(files, monkeypatch):
    (part,) = await sources(files, [os.urandom(2 * CHUNK)])
    monkeypatch.setattr(files.reader, "stream", None)
    stored = await compose(files, "same", [part], attributes=lambda: (("a", "b"),))
    opened = await files.reader.find("same", 0, stale=False)
    assert (stored.hash, opened.head.attributes) == (part.head.content_hash.hex(), (("a", "b"),))
    with pytest.raises(InvalidInput, match=str(PARTS_MAX)):
        await compose(files, "whole", [part] * (PARTS_MAX + 1))


async def test_parts_whose_hash_is_known_are_not_read_again_and_only_inlined_ones_are_sent(files, monkeypatch):
    contents = [os.urandom(2 * CHUNK), b"small", os.urandom(CHUNK)]
    whole = b"".join(contents)
    parts = await sources(files, contents)
    files.world.sent.clear()
    with monkeypatch.context() as patched:
        patched.setattr(files.reader, "stream", None)
        stored = await compose(files, "whole", parts, content_hash=blake3(whole).digest())
    assert len({address for _, address in files.world.sent}) == 1
    assert (stored.size, stored.hash, stored.chunks) == (len(whole), blake3(whole).hexdigest(), 4)
    assert await files.retrieve("whole") == whole
    with pytest.raises(InvalidInput, match="32 bytes"):
        await compose(files, "whole", parts, content_hash=b"short")


async def test_composing_fails_if_a_source_was_removed_meanwhile(files):
    parts = await sources(files, [os.urandom(CHUNK), os.urandom(CHUNK)])

    def lose():  # the attributes are asked for once all parts are read
        files.log.apply(*(Remove(os.urandom(16), part.version.key, 0, purge=True) for part in parts))
        return ()

    with pytest.raises(Refused, match="has no version"):
        await compose(files, "whole", parts, attributes=lose)
    assert files.catalog.list() == []


async def test_a_failed_composition_releases_its_references(files, monkeypatch):
    monkeypatch.setattr(version_operations, "REFER_BATCH_PAGES", 2)
    parts = await sources(files, [os.urandom(CHUNK)] * 9)
    with pytest.raises(VersionChanged):
        await compose(files, "whole", parts, expects=7)
    (upload,) = files.catalog.uploads()
    assert files.leftovers.failed.call_args.args[2].digest == upload.version_id
    files.log.failure = NoMajority([])
    with pytest.raises(NoMajority):
        await compose(files, "whole", parts)


async def test_lost_chunks_of_a_composed_file_are_restored_from_a_copy(files):
    contents = [os.urandom(CHUNK + 9), b"tea", os.urandom(2 * CHUNK), os.urandom(5000)]
    parts = await sources(files, contents)
    await compose(files, "whole", parts)
    await files.settle()
    opened = await files.reader.find("whole", 0, stale=False)
    assert opened.version.chunks == 6
    mender = FileRepairer(files.context, files.reader, files.writer)
    for store in files.world.stores.values():
        store.chunks.clear()
    mended = await mender.repair(opened, BytesSource(b"".join(contents)))
    assert (mended.mended, mended.missing) == (6, 0)
    assert await files.retrieve("whole") == b"".join(contents)
