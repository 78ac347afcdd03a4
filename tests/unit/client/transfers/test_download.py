"""Downloading files and symlinks: verified content, resumed downloads, and symlinks that escape the directory."""

import asyncio
import errno
import os
import stat
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs_core.client import FileThere, FileUnusable, IfExists, IntegrityError, PeerUnreachable
from dfs_core.client.connections import connection
from dfs_core.client.local_files.partial_files import partial_name
from dfs_core.client.transfers.download import request_for
from dfs_core.client.transfers.download_symlinks import CreatedSymlink, PlannedSymlink, escapes_root, make_symlinks
from dfs_core.encoding.control_messages import RetrieveFile
from dfs_core.limits import CLIENT_BLOCK_BYTES, MIB
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.fd_passing import PassedFile
from tests.support.full_paths import open_paths
from tests.support.virtual_time import settle
from tests.unit.client.conftest import at_second, both_ways, damage

SIZES = [0, 1, 4096, CLIENT_BLOCK_BYTES - 1, CLIENT_BLOCK_BYTES, 3 * CLIENT_BLOCK_BYTES + 5]


def test_a_name_is_a_hash_if_it_is_b3_and_64_hex_digits():
    digest = blake3(b"x").hexdigest()
    assert request_for(f"b3:{digest}") == RetrieveFile(hash=digest)
    assert request_for(f"b3:{digest.upper()}") == RetrieveFile(hash=digest)
    assert request_for("b3:notes.txt") == RetrieveFile(key="b3:notes.txt")
    assert request_for(f"b3:{digest}0") == RetrieveFile(key=f"b3:{digest}0")
    assert request_for("k", version=3, start=1, end=2) == RetrieveFile(key="k", version=3, start=1, end=2)


@both_ways
@pytest.mark.parametrize("size", SIZES)
async def test_a_file_is_stored_and_retrieved_completely_with_its_time_and_permissions(client, tmp_path, size):
    data, path, sent, seen = os.urandom(size), tmp_path / "in", list[int](), list[int]()
    path.write_bytes(data)
    path.chmod(0o4640)
    os.utime(path, ns=(1, 1_700_000_000_123_456_789))
    stored = await client.store_path(path, "k", progress=sent.append)
    assert (stored.size, sent[-1], sent) == (size, size, sorted(sent))
    done = await client.retrieve_path("k", tmp_path / "out", progress=seen.append)
    found = (tmp_path / "out").stat()
    assert (tmp_path / "out").read_bytes() == data
    assert found.st_mtime_ns == 1_700_000_000_123_456_789
    assert stat.S_IMODE(found.st_mode) == 0o640, "set-user-id does not come back"
    assert (done.length, done.resumed, done.stale) == (size, 0, False)
    assert seen == sorted(seen)
    assert (not size) or seen[-1] == size
    assert leftovers(tmp_path) == []
    assert await client.retrieve("k") == data
    assert await client.retrieve(f"b3:{blake3(data).hexdigest()}") == data
    got = bytearray()

    def write(block: memoryview) -> int:
        taken = block[:70_001]  # like a pipe, which accepts only what fits
        got.extend(taken)
        return len(taken)

    await client.retrieve_into("k", write)
    assert got == data


@both_ways
@pytest.mark.parametrize("start", [0, 1])
async def test_a_view_stays_as_it_is_until_the_next_one_is_requested(client, put, start):
    data, found = os.urandom(4 * CLIENT_BLOCK_BYTES + 3), b""
    await put("k", data)
    async with client.retrieve_stream("k", start=start) as file:
        async for view in file.views():
            await settle()  # meanwhile, more arrives
            found += view
    assert found == data[start:]


@both_ways
@pytest.mark.parametrize("size", [5 * MIB, 3 * MIB], ids=["", "in its last message"])
async def test_an_interrupted_download_resumes(client, world, put, tmp_path, size):
    data = os.urandom(size)
    await put("k", data)
    world.cut_after = size - 2 * MIB
    with pytest.raises(PeerUnreachable):
        await client.retrieve_path("k", tmp_path / "out")
    assert not (tmp_path / "out").exists()
    kept = sum((tmp_path / name).stat().st_size for name in leftovers(tmp_path))
    assert kept >= MIB or size < 5 * MIB
    done = await client.retrieve_path("k", tmp_path / "out")
    assert (tmp_path / "out").read_bytes() == data
    assert done.resumed == world.asked(RetrieveFile)[-1].start == kept
    assert leftovers(tmp_path) == []


@both_ways
@pytest.mark.parametrize(
    ("kept", "resumed"),
    [(lambda data: os.urandom(MIB), 0), (lambda data: data, 2 * MIB), (lambda data: data + b"\0", 0)],
    ids=["other content", "all of it", "too much"],
)
async def test_a_partial_file_is_used_only_if_the_content_begins_so(client, put, tmp_path, kept, resumed):
    data = os.urandom(2 * MIB)
    entry = await put("k", data)
    (tmp_path / partial_name("out", entry.hash)).write_bytes(kept(data))
    (tmp_path / partial_name("out", "0" * 64)).write_bytes(b"of an older version")
    seen = []
    done = await client.retrieve_path("k", tmp_path / "out", progress=seen.append)
    assert (tmp_path / "out").read_bytes() == data
    assert (done.resumed, seen[-1], leftovers(tmp_path)) == (resumed, 2 * MIB, [])


@pytest.mark.parametrize("call", ["read", "open"])
async def test_an_unreadable_partial_file_is_replaced(client, put, tmp_path, call):
    data = os.urandom(2 * MIB)
    entry = await put("k", data)
    (damaged := tmp_path / partial_name("out", entry.hash)).write_bytes(data[:MIB])
    works = getattr(os, call)

    def failing(file, *given, **named):
        is_damaged = os.fstat(file).st_size == MIB if call == "read" else str(file).endswith(damaged.name)
        if is_damaged:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return works(file, *given, **named)

    with patch.object(os, call, failing):
        await client.retrieve_path("k", tmp_path / "out")
    assert (tmp_path / "out").read_bytes() == data
    assert not [path for path in open_paths() if damaged.name in path]
    assert call == "open" or leftovers(tmp_path) == []


async def test_a_resumed_download_keeps_its_version(client, world, put, tmp_path):
    data = os.urandom(3 * MIB)
    entry = await put("k", data)
    (tmp_path / partial_name("out", entry.hash)).write_bytes(data[:MIB])
    at_second(world, RetrieveFile, partial(put, "k", b"newer"))
    done = await client.retrieve_path("k", tmp_path / "out")
    assert (tmp_path / "out").read_bytes() == data
    assert (done.resumed, done.entry.version) == (MIB, entry.version)


@both_ways
async def test_a_cancelled_download_keeps_its_partial_file_and_the_link(client, put, tmp_path):
    data = os.urandom(7 * MIB)
    await put("k", data)

    def stop(so_far: int) -> None:
        if so_far >= 3 * MIB:
            task.cancel()

    task = asyncio.create_task(client.retrieve_path("k", tmp_path / "out", progress=stop))
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not (tmp_path / "out").exists()
    assert len(leftovers(tmp_path)) == 1
    done = await client.retrieve_path("k", tmp_path / "out")
    assert done.resumed >= MIB
    assert (tmp_path / "out").read_bytes() == data


@pytest.mark.parametrize(
    ("if_exists", "names"), [(IfExists.REPLACE, {"out"}), (IfExists.NUMBER, {"out", "out-2", "out-3", "out-4"})]
)
async def test_concurrent_downloads_to_one_name_all_succeed(client, put, tmp_path, if_exists, names):
    data = os.urandom(4 * MIB)
    await put("k", data)
    done = await asyncio.gather(*(client.retrieve_path("k", tmp_path / "out", if_exists=if_exists) for _ in range(4)))
    assert {one.path.name for one in done} == names
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == dict.fromkeys(names, data)


async def test_a_folder_as_target_and_a_missing_folder_are_clear_errors(client, put, tmp_path):
    await put("k", b"x")
    for target, why in ((tmp_path, "is a directory"), (tmp_path / "no" / "out", "its directory does not exist")):
        with pytest.raises(FileUnusable, match=why):
            await client.retrieve_path("k", target)


@pytest.mark.real_time
@both_ways
async def test_a_full_disk_is_a_clear_error_and_leaves_nothing(client, put, tmp_path, monkeypatch):
    await put("k", os.urandom(3 * MIB))
    free_space = MIB + 5

    def full(write, descriptor, data, *place):
        nonlocal free_space
        if threading.current_thread() is threading.main_thread():
            return write(descriptor, data, *place)
        if free_space == 0:
            raise OSError(28, "No space left on device")
        done = write(descriptor, data[:free_space], *place)
        free_space -= done
        return done

    monkeypatch.setattr(os, "write", partial(full, os.write))
    monkeypatch.setattr(os, "pwrite", partial(full, os.pwrite))
    with pytest.raises(FileUnusable, match=f"{tmp_path}/out: No space left"):
        await client.retrieve_path("k", tmp_path / "out")
    assert leftovers(tmp_path) == []


@pytest.mark.parametrize(("start", "end"), [(0, -1), (5, -1), (7, 4 * MIB)])
async def test_a_pipe_gets_the_rest_of_the_same_version_after_a_lost_link(client, world, put, start, end):
    data, got = os.urandom(5 * MIB), bytearray()
    version = (await put("k", data)).version
    world.cut_after = 3 * MIB
    at_second(world, RetrieveFile, partial(put, "k", b"newer"))
    done = await client.retrieve_into("k", lambda block: got.extend(block) or len(block), start=start, end=end)
    assert got == (data[start:] if end < 0 else data[start:end])
    assert (done.length, done.entry.version) == (len(got), version)
    _, second = world.asked(RetrieveFile)
    assert second.version == version
    assert start + MIB <= second.start <= start + 3 * MIB


async def test_a_pipe_that_got_everything_before_the_link_was_lost_is_complete(client, world, put):
    data, got = os.urandom(2 * MIB), bytearray()
    await put("k", data)
    world.cut_after = 2 * MIB
    await client.retrieve_into("k", lambda block: got.extend(block) or len(block))
    assert got == data


async def test_the_hash_covers_what_arrived_before_and_after_a_lost_link(client, world, put, monkeypatch):
    await put("k", os.urandom(5 * MIB))
    world.cut_after, got, send = 3 * MIB, bytearray(), Exchange.send

    async def send_zeros(exchange, data, *, last=False):
        await send(exchange, bytes(len(data)), last=last)

    async def damage():
        monkeypatch.setattr(Exchange, "send", send_zeros)

    at_second(world, RetrieveFile, damage)
    with pytest.raises(IntegrityError, match="do not use it"):
        await client.retrieve_into("k", lambda block: got.extend(block) or len(block))
    assert len(got) == 5 * MIB


@pytest.mark.real_time
async def test_a_fifo_gets_the_rest_after_a_lost_link_and_nothing_twice(client, world, put, tmp_path, monkeypatch):
    """It is written to and never replaced."""
    monkeypatch.setattr(connection, "RECONNECT_DELAYS_S", (0.0, 0.0))
    data = os.urandom(5 * MIB)
    await put("k", data)
    os.mkfifo(tmp_path / "fifo")

    def lose(done):
        world.answers[RetrieveFile] = lambda _: world.link.drop("the node is gone")

    with ThreadPoolExecutor() as threads:
        for is_back in (True, False):
            reading = threads.submit((tmp_path / "fifo").read_bytes)
            world.cut_after = 3 * MIB
            if is_back:
                await client.retrieve_path("k", tmp_path / "fifo")
                assert reading.result() == data
                continue
            stopped = r"fifo: the download stopped after the first [\d,]+ bytes"
            with connection.repeated_requests(), pytest.raises(PeerUnreachable, match=stopped):
                await client.retrieve_path("k", tmp_path / "fifo", progress=lose)
            assert data.startswith(reading.result())
    assert (tmp_path / "fifo").is_fifo()


@pytest.mark.real_time
async def test_a_closed_client_does_not_continue(client, world, put):
    await put("k", os.urandom(5 * MIB))
    loop = asyncio.get_running_loop()

    def write(block: memoryview) -> int:
        asyncio.run_coroutine_threadsafe(client.close(), loop).result()
        return len(block)

    with pytest.raises(PeerUnreachable):
        await client.retrieve_into("k", write)
    assert len(world.asked(RetrieveFile)) == 1


@both_ways
@pytest.mark.parametrize("start", [0, 1])
async def test_a_file_created_during_the_transfer_is_kept(client, put, tmp_path, start):
    data, path = os.urandom(2 * MIB), tmp_path / "out.raw"
    await put("k", data)
    retrieve = partial(client.retrieve_path, "k", path, start=start, progress=lambda _: path.write_bytes(b"mine"))
    done = await retrieve(if_exists=IfExists.NUMBER)
    assert (done.path, done.replaced) == (tmp_path / "out-2.raw", False)
    assert done.path.read_bytes() == data[start:]
    path.unlink()
    assert (await retrieve(if_exists=IfExists.SKIP)).skipped
    path.unlink()
    with pytest.raises(FileThere):
        await retrieve(if_exists=IfExists.FAIL)
    assert path.read_bytes() == b"mine"
    assert leftovers(tmp_path) == []


async def test_existing_files_are_detected_before_the_transfer(client, put, tmp_path):
    await put("k", b"new", mtime_ns=5)
    path = tmp_path / "out"
    path.write_bytes(b"old")
    seen: list[int] = []
    assert (await client.retrieve_path("k", path, progress=seen.append, if_exists=IfExists.SKIP)).skipped
    with pytest.raises(FileThere):
        await client.retrieve_path("k", path, progress=seen.append, if_exists=IfExists.FAIL)
    os.utime(path, ns=(5, 5))
    with pytest.raises(FileThere, match="differs from the stored file"):
        await client.retrieve_path("k", path, progress=seen.append, if_exists=IfExists.FAIL)
    assert path.read_bytes() == b"old"
    path.write_bytes(b"new")
    there = await client.retrieve_path("k", path, progress=seen.append, if_exists=IfExists.FAIL)
    assert (there.skipped, there.differs) == (True, True), "another time does not make it another file"
    os.utime(path, ns=(5, 5))
    assert not (await client.retrieve_path("k", path, if_exists=IfExists.FAIL)).differs
    assert not seen
    assert (await client.retrieve_path("k", path)).replaced
    assert path.read_bytes() == b"new"


def leftovers(folder: Path) -> list[str]:
    """Partial files, by name."""
    return [path.name for path in folder.iterdir() if path.name.endswith(".dfs-partial")]


@pytest.mark.parametrize(
    ("text", "out"),
    [
        *((text, False) for text in ("a", "./in//a", "in", "in/..", "in/../a", ".", "nothing/below", "up/a", "link")),
        *(
            (text, True)
            for text in ("..", "../root/a", "in/../..", "/", "//etc", "a/..", "nothing/..", "up/..", "link/..")
        ),
    ],
)
def test_links_in_a_target_are_resolved_step_by_step(tmp_path, text, out):
    root = tmp_path / "root"
    (root / "in").mkdir(parents=True)
    (root / "a").touch()
    (root / "up").symlink_to("in/..")
    assert escapes_root(str(root), str(root / "link"), text, {}) is out
    assert escapes_root(str(root), str(root / "in" / "link"), f"../{text}", {}) is (out and text[0] != "/")


_parts = st.sampled_from(["a", "b", "c", "in", "..", "..", "."])
_texts = st.lists(_parts, min_size=1, max_size=5).map("/".join)
_places = st.sampled_from(["a", "b", "c", "in/a", "in/b", "in/c", "in/in/a"])


@given(st.dictionaries(_places, _texts, min_size=1, max_size=7), st.sampled_from(IfExists))
@settings(max_examples=120)
def test_no_combination_of_links_leads_out_of_the_folder(links, if_exists):
    with tempfile.TemporaryDirectory() as outside:
        root = Path(os.path.realpath(outside), "root")
        (root / "in" / "in").mkdir(parents=True)
        planned = [PlannedSymlink(root / place, text, 0) for place, text in links.items()]
        for _ in range(2):
            made = make_symlinks(root, planned, if_exists)
            assert len(made) == len(links)
            for path in root.rglob("*"):
                assert Path(os.path.realpath(path)).is_relative_to(root), (path, path.readlink())
        assert all(
            isinstance(one, CreatedSymlink) for one, text in zip(made, links.values(), strict=True) if text == "in"
        )


@both_ways
async def test_damaged_bytes_never_reach_the_target_or_the_next_run(client, world, put, tmp_path):
    data = os.urandom(3 * MIB)
    await put("k", data)
    (tmp_path / "out").write_bytes(b"what was there")
    damage(world)
    with pytest.raises(IntegrityError, match="nothing was written"):
        await client.retrieve_path("k", tmp_path / "out")
    assert (tmp_path / "out").read_bytes() == b"what was there"
    assert leftovers(tmp_path) == []
    with pytest.raises(IntegrityError):
        await client.retrieve("k")
    world.calm()
    assert (await client.retrieve_path("k", tmp_path / "out")).resumed == 0
    assert (tmp_path / "out").read_bytes() == data


@pytest.mark.parametrize("kept", [0, MIB + 3], ids=["new", "resumed"])
async def test_only_a_resumed_download_is_read_back_from_a_local_node(client, put, tmp_path, kept):
    data = os.urandom(3 * MIB)
    entry = await put("k", data)
    (tmp_path / partial_name("out", entry.hash)).write_bytes(data[:kept])
    with patch.object(os, "readv", wraps=os.readv) as read_back:
        done = await client.retrieve_path("k", tmp_path / "out")
    assert (tmp_path / "out").read_bytes() == data
    assert (done.resumed, read_back.called) == (kept, kept > 0)


async def test_the_hash_of_a_local_node_does_not_vouch_for_a_shorter_file(client, put, tmp_path):
    await put("k", os.urandom(2 * MIB))
    with patch.object(PassedFile, "write"), pytest.raises(IntegrityError, match="shorter"):
        await client.retrieve_path("k", tmp_path / "out")
    assert not (tmp_path / "out").exists()
