"""A client on another machine sends and fetches only new bytes. A proxy between it and a real node counts them."""

import asyncio
import os
from random import Random

import pytest
import pytest_asyncio

from dfs_core.client import Client, FileChanged, KeyNotFound, NotAllowed, VersionChanged
from dfs_core.client.local_files import upload_sources
from dfs_core.client.local_files.partial_files import partial_name
from dfs_core.client.transfers import delta_upload, upload
from dfs_core.client.tree import STATE_DIR
from dfs_core.encoding.control_messages import FileVersion, SmallFile
from dfs_core.encoding.delta_messages import FindBases
from dfs_core.limits import KIB, MIB
from dfs_core.paths import home
from dfs_core.server.creation.cluster_join import join
from tests.soak.sync_model.commands import run_command
from tests.support.edits import edited, text
from tests.support.virtual_time import advance
from tests.unit.client.conftest import on_disk, write

pytestmark = pytest.mark.asyncio(loop_scope="module")
SIZE = 3 * MIB // 2  # more than one block of a local file


class Laptop:
    """An operator's client, whose connection passes through a proxy."""

    client: Client

    def __init__(self, address):
        self._address, self._bytes = address, 0

    async def relay(self, reader, writer):
        async def copy(source, target):
            try:
                while data := await source.read(MIB):
                    self._bytes += len(data)
                    target.write(data)
            finally:
                target.close()

        node_reader, node_writer = await asyncio.open_connection(*self._address.split(":"))
        await asyncio.gather(copy(reader, node_writer), copy(node_reader, writer), return_exceptions=True)

    async def cost(self, transfer):
        """Await `transfer`, and return the bytes that it has moved in both directions."""
        before = self._bytes
        await transfer
        return self._bytes - before


async def admit(world, name, can):
    line = (await world.client.invite("operator", 600, can=can)).line
    await asyncio.to_thread(join, line, world.place / name, name=name)
    return world.place / name


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def laptop(world_of_file):
    await world_of_file.use_large_chunks()
    made, folder = Laptop(str(world_of_file.node.ready_line["listen"])), await admit(world_of_file, "laptop", "store")
    proxy = await asyncio.start_server(made.relay, "127.0.0.1", 0)
    async with proxy, Client.connect_tls(folder, f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}") as made.client:
        yield made


@pytest_asyncio.fixture(loop_scope="module")
async def file(world, tmp_path):
    """A local file of random bytes, which is stored under the key `a`."""
    path = tmp_path / "a"
    path.write_bytes(Random(world.folder).randbytes(SIZE))
    await world.client.store_path(path, world.key("a"))
    return path


def append(path, data=b"more"):
    path.write_bytes(path.read_bytes() + data)


def before_upload(monkeypatch, action):
    """Run `action` once, when the client has received the signatures and before it sends its upload."""
    original = delta_upload.StoreDelta

    def request(**fields):
        monkeypatch.setattr(delta_upload, "StoreDelta", original)
        action()
        return original(**fields)

    monkeypatch.setattr(delta_upload, "StoreDelta", request)


async def interrupt(client, path, key, at):
    """Start an upload, and cancel it when the node has stored the first `at` bytes."""
    source = await upload_sources.open_file(path)
    blocks = source.blocks()

    async def stuck():
        for _ in range(at // MIB):
            yield await anext(blocks)
        await asyncio.Event().wait()

    source.blocks = stuck
    task = asyncio.create_task(client.store_source(source, key))
    await advance(1)
    task.cancel()
    await asyncio.wait([task])


def small(world, name, content):
    return SmallFile(world.key(name), upload.new_upload_id(), 0, 0, content)


@pytest.mark.parametrize("probes", [False, True])
async def test_content_that_the_cluster_has_is_not_sent(world, laptop, file, monkeypatch, probes):
    monkeypatch.setattr(delta_upload, "PROBE_BYTES_MIN", 0 if probes else 2 * SIZE)
    file.chmod(0o640)
    os.utime(file, ns=(5, 10**18))
    for name in ("a", "b"):
        source, hashes, progress = await upload_sources.open_file(file), [], []
        source.when_hashed(hashes.append)
        assert (
            await laptop.cost(laptop.client.store_source(source, world.key(name), progress=progress.append)) < 2 * KIB
        )
        entry, _ = await world.client.find(world.key(name))
        assert (entry.mtime_ns, entry.mode & 0o777, [entry.hash], progress[-1]) == (10**18, 0o640, hashes, SIZE)
        assert await world.client.retrieve(world.key(name)) == file.read_bytes()


@pytest.mark.parametrize("meanwhile", ["nothing", "edited", "cut off", "chunks deleted"])
async def test_an_interrupted_upload_continues_with_the_file_as_it_is_now(world, laptop, tmp_path, meanwhile):
    path, content = tmp_path / "film", bytearray(Random(world.folder).randbytes(10 * MIB))
    path.write_bytes(content)
    await interrupt(laptop.client, path, world.key("a"), 9 * MIB)
    if meanwhile == "edited":
        content[3 * MIB] ^= 1
    elif meanwhile == "cut off":
        del content[8 * MIB + 5 :]
    elif meanwhile == "chunks deleted":
        world.chunks[world.node.node_id].chunks.clear()
    path.write_bytes(content)
    second = await laptop.cost(laptop.client.store_path(path, world.key("a")))
    assert await world.client.retrieve(world.key("a")) == content
    assert meanwhile == "chunks deleted" or second < 4 * MIB
    assert not list((home() / STATE_DIR / "uploads").iterdir())


async def test_a_client_sends_at_most_16_mib_before_the_first_receipt(world, laptop, tmp_path, monkeypatch):
    (path := tmp_path / "film").write_bytes(Random(world.folder).randbytes(18 * MIB))
    written, put = asyncio.Event(), world.node.full.writer.chunks.replicate

    async def slow_disks(*arguments, **options):
        await written.wait()
        return await put(*arguments, **options)

    monkeypatch.setattr(world.node.full.writer.chunks, "replicate", slow_disks)
    storing = asyncio.create_task(laptop.client.store_path(path, world.key("a")))
    assert 8 * MIB < await laptop.cost(advance(1)) <= 16 * MIB
    written.set()
    assert (await storing).size == 18 * MIB


@pytest.mark.parametrize("seed", range(4))
async def test_edits_cost_about_their_size_in_both_directions(world, laptop, file, seed):
    random, copy = Random(seed), file.with_name("copy")
    copy.write_bytes(file.read_bytes())
    content, new_bytes = edited(file.read_bytes(), random, edits=6)
    file.write_bytes(content)
    assert await laptop.cost(laptop.client.store_path(file, world.key("a"))) < new_bytes + 80 * KIB
    assert await laptop.cost(laptop.client.retrieve_path(world.key("a"), copy)) < new_bytes + 80 * KIB
    assert copy.read_bytes() == content


async def test_a_batch_sends_only_new_bytes(world, laptop):
    known, old, new = Random(1).randbytes(100 * KIB), Random(2).randbytes(100 * KIB), text(Random(3), 100 * KIB)
    await world.client.store_files([small(world, "other", known), small(world, "edited", old)])
    contents = {"new": new, "known": known, "empty": b"", "edited": b"tag" + old, "tiny": b"x"}
    files = [small(world, name, content) for name, content in contents.items()]
    assert await laptop.cost(laptop.client.store_files(files)) < 50 * KIB
    assert {name: await world.client.retrieve(world.key(name)) for name in contents} == contents


async def test_new_text_travels_compressed(world, laptop, tmp_path):
    client, content, path = laptop.client, text(Random(4), SIZE), tmp_path / "text"
    path.write_bytes(content)
    assert await laptop.cost(client.store_path(path, world.key("a"))) < SIZE / 2
    assert await laptop.cost(client.store(world.key("b"), content[::-1], attributes={"a": "b"})) < SIZE / 2
    assert await laptop.cost(client.retrieve_path(world.key("b"), tmp_path / "new")) < SIZE / 2
    assert (tmp_path / "new").read_bytes() == content[::-1]
    entry, _ = await client.find(world.key("a"))
    assert await laptop.cost(client.retrieve_files(entry)) < SIZE / 2
    assert (await client.retrieve_files(entry))[0].content == content
    assert await client.retrieve(world.key("a"), start=5, end=MIB + 9) == content[5 : MIB + 9]


@pytest.mark.parametrize("change", [b"", b"more"])
@pytest.mark.parametrize("batched", [False, True])
async def test_a_base_with_lost_chunks_is_repaired_by_the_upload(world, laptop, file, change, batched):
    world.chunks[world.node.node_id].chunks.clear()
    append(file, change)
    if batched:
        await laptop.client.store_files(small(world, "a", file.read_bytes()))
    else:
        await laptop.client.store_path(file, world.key("a"))
    assert await world.client.retrieve(world.key("a")) == file.read_bytes()


async def test_a_base_that_goes_away_is_not_needed(world, laptop, file, monkeypatch):
    append(file)
    before_upload(monkeypatch, world.chunks[world.node.node_id].chunks.clear)
    await laptop.client.store_path(file, world.key("a"))
    assert await world.client.retrieve(world.key("a")) == file.read_bytes()


@pytest.mark.parametrize("size", [100 * KIB, SIZE])
@pytest.mark.parametrize("batched", [False, True])
async def test_a_rebuilt_file_with_the_wrong_hash_is_not_committed(world, laptop, tmp_path, size, batched):
    """A composed version can claim any hash, so it is found as a base that does not have the content."""
    path, random = tmp_path / "a", Random(world.folder)
    path.write_bytes(random.randbytes(size))
    half = await world.client.store(world.key("half"), random.randbytes(size // 2))
    parts = [FileVersion(half.key, half.version)] * 2
    await world.client.compose(world.key("liar"), parts, content_hash=await upload_sources.hash_file(path))
    if batched:
        await laptop.client.store_files(small(world, "a", path.read_bytes()))
    else:
        await laptop.client.store_path(path, world.key("a"))
    assert len((await world.client.page_history(world.key("a"))).entries) == 1
    assert await world.client.retrieve(world.key("a")) == path.read_bytes()


async def test_conditions_changes_and_cancellation_store_nothing(world, laptop, file, monkeypatch):
    key = world.key("b")
    with pytest.raises(VersionChanged):
        await laptop.client.store_path(file, key, expects=1)
    storing = asyncio.create_task(laptop.client.store_path(file, key, progress=lambda _: storing.cancel()))
    await asyncio.wait([storing])
    assert storing.cancelled()
    before_upload(monkeypatch, lambda: file.write_bytes(bytes(SIZE)))
    with pytest.raises(FileChanged):
        await laptop.client.store_path(file, key)
    with pytest.raises(KeyNotFound):
        await world.client.find(key)


@pytest.mark.parametrize(
    ("at", "loses_base", "probes"), [(MIB + 10, False, False), (10, True, False), (10, True, True)]
)
async def test_a_file_that_is_rewritten_with_an_insertion_is_not_stored_cut_off(
    world, laptop, file, monkeypatch, at, loses_base, probes
):
    monkeypatch.setattr(delta_upload, "PROBE_BYTES_MIN", 0 if probes else 2 * SIZE)
    append(file)
    content, rewind = file.read_bytes(), upload_sources.FileSource.rewind

    def save():
        file.write_bytes(content[:at] + b"inserted" + content[at:])

    def save_and_rewind(source):
        save()
        rewind(source)

    monkeypatch.setattr(upload_sources.FileSource, "rewind", save_and_rewind)
    before_upload(monkeypatch, world.chunks[world.node.node_id].chunks.clear if loses_base else save)
    with pytest.raises(FileChanged):
        await laptop.client.store_path(file, world.key("a"))
    assert len((await world.client.page_history(world.key("a"))).entries) == 1


async def test_a_file_that_only_grows_is_stored_with_its_earlier_length(world, laptop, file, monkeypatch):
    append(file, b"one line")
    content = file.read_bytes()
    before_upload(monkeypatch, lambda: append(file))
    await laptop.client.store_path(file, world.key("a"))
    assert await world.client.retrieve(world.key("a")) == content


async def test_a_download_survives_a_change_of_the_local_file(world, laptop, file):
    content = file.read_bytes()
    await laptop.client.retrieve_path(world.key("a"), file, progress=lambda _: os.truncate(file, 10))
    assert file.read_bytes() == content


async def test_an_interrupted_download_resumes_with_its_base(world, laptop, file):
    content = file.read_bytes()
    partial = file.with_name(partial_name(file.name, await upload_sources.hash_file(file)))
    partial.write_bytes(content[: 100 * KIB + 1])
    file.write_bytes(b"tag" + content)
    assert await laptop.cost(laptop.client.retrieve_path(world.key("a"), file)) < 40 * KIB
    assert file.read_bytes() == content and not partial.exists()


async def test_a_local_client_looks_up_no_base(world, file):
    assert not world.asked(FindBases)


async def test_an_operator_that_may_only_read_can_fetch_deltas_but_not_store(world, file):
    async with Client.connect_tls(await admit(world, "reader", "read")) as reader:
        await reader.retrieve_path(world.key("a"), file)
        with pytest.raises(NotAllowed):
            await reader.store_path(file, world.key("b"))


async def test_a_sync_builds_a_copied_or_renamed_file_from_the_local_one(world, laptop, tmp_path):
    a, b = tmp_path / "a", tmp_path / "b"

    async def sync_both():
        for folder in (a, b):
            await run_command(laptop.client, "sync both --delete", folder, world.key("k"))
        assert on_disk(a) == on_disk(b)

    write(a / "track", content := Random(1).randbytes(SIZE))
    await sync_both()
    write(a / "title", b"tag" + content + b"tag")
    (a / "track").unlink()
    assert await laptop.cost(sync_both()) < SIZE // 8
    write(a / "copy", (a / "title").read_bytes())
    write(a / "edited copy", content + b"more")
    assert await laptop.cost(sync_both()) < SIZE // 8
