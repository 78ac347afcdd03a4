"""File descriptors passed over the control socket: each is used once, and closed whatever happens to the client."""

import asyncio
import os
import socket
import sys
from contextlib import closing
from pathlib import Path

import pytest

from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.transport import fd_passing
from dfs_core.transport.fd_passing import MARK, TOKEN_BYTES, PassedFiles, pass_file
from tests.support.full_paths import open_paths
from tests.support.virtual_time import advance_until, settle

from .nodes import client, controlled


@pytest.fixture
async def files(tmp_path):
    """What was lent to a node that listens at `control`."""
    files = PassedFiles()
    async with controlled(tmp_path, passed_files=files):
        yield files


@pytest.fixture
async def link(files, tmp_path):
    async with client(tmp_path) as link:
        yield link


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "file"
    path.write_bytes(b"tea and cake")
    return path


def opened(path: Path) -> int:
    """How many descriptors this process, which is client and node, has of a file."""
    return open_paths().count(str(path))


async def answer(control: Path, message: bytes, descriptors: list[int]) -> bytes:
    """What the node says to whoever sends this."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.setblocking(False)
        loop = asyncio.get_running_loop()
        await loop.sock_connect(connection, str(control))
        socket.send_fds(connection, [message], descriptors)
        return await loop.sock_recv(connection, 100)


async def test_the_node_uses_the_clients_open_file(files, link, file):
    with file.open("r+b", buffering=0) as mine:
        file.unlink()  # no name leads to it
        async with pass_file(link, mine.fileno(), file) as token:
            theirs = files.take(token)
            buffer = bytearray(8)
            assert await asyncio.to_thread(theirs.read_into, memoryview(buffer), 8) == 4
            assert buffer[:4] == b"cake"
            await asyncio.to_thread(theirs.write, memoryview(b"jam"), 8)
            with pytest.raises(InvalidInput):
                files.take(token)
            theirs.close()
        assert mine.read() == b"tea and jame", "the position in the file is the client's"


async def test_blocks_of_zeros_become_holes(files, link, file):
    with file.open("r+b", buffering=0) as mine:
        async with pass_file(link, mine.fileno(), file) as token:
            with closing(files.take(token)) as theirs:
                await asyncio.to_thread(theirs.write, memoryview(bytes(1 << 20) + b"x" + bytes(1 << 20)), 12)
    assert file.read_bytes() == b"tea and cake" + bytes(1 << 20) + b"x" + bytes(1 << 20)
    assert file.stat().st_blocks * 512 <= 32 * 1024


async def test_the_client_returns_only_after_the_node_has_closed_the_file(files, link, file):
    with file.open("rb") as mine:
        async with pass_file(link, mine.fileno(), file):
            assert opened(file) == 2
        assert opened(file) == 1
        async with pass_file(link, mine.fileno(), file) as token:
            files.take(token).close()
        assert opened(file) == 1


async def test_a_closed_file_is_no_longer_used(files, link, file, tmp_path):
    with file.open("r+b") as mine:
        async with pass_file(link, mine.fileno(), file) as token:
            theirs = files.take(token)
            theirs.close()
            await theirs.released.wait()
            with (tmp_path / "other").open("wb"), pytest.raises(FileUnusable):  # it takes over the number
                theirs.write(memoryview(b"x"), 0)
    assert (tmp_path / "other").read_bytes() == b""


@pytest.mark.real_time  # starts a process
async def test_a_client_that_is_killed_leaves_no_file_open(files, file, tmp_path):
    program = (
        "import socket, sys; file = open(sys.argv[2]); node = socket.socket(socket.AF_UNIX); node.connect(sys.argv[1]);"
        f"socket.send_fds(node, [{MARK!r}], [file.fileno()]); print(len(node.recv(99)), flush=True); node.recv(1)"
    )
    client = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, tmp_path / "control", file, stdout=asyncio.subprocess.PIPE
    )
    assert await client.stdout.readline() == b"%d\n" % TOKEN_BYTES
    assert opened(file) == 1
    client.kill()
    await client.wait()
    await advance_until(lambda: not opened(file))


async def test_the_number_of_waiting_files_is_limited(files, link, file, monkeypatch):
    monkeypatch.setattr(fd_passing, "PASSED_FILES_MAX", 1)
    with file.open("rb") as mine:
        async with pass_file(link, mine.fileno(), file) as token:
            async with pass_file(link, mine.fileno(), file) as refused:
                assert not refused
            await advance_until(lambda: opened(file) == 2)
            files.take(token).close()
            async with pass_file(link, mine.fileno(), file) as again:
                assert again


async def test_an_unusable_descriptor_is_closed(files, file, tmp_path):
    unusable = {
        "nothing": [],
        "two files": [os.open(file, os.O_RDONLY), os.open(file, os.O_RDONLY)],
        "a device": [os.open("/dev/zero", os.O_RDONLY)],
        "a folder": [os.open(tmp_path, os.O_RDONLY)],
        "for writing only": [os.open(file, os.O_WRONLY)],
    }
    before = [*map(opened, (file, Path("/dev/zero"), tmp_path))]
    for what, descriptors in unusable.items():
        assert await answer(tmp_path / "control", MARK, descriptors) == b"", what
        assert [*map(opened, (file, Path("/dev/zero"), tmp_path))] == before, what
    for descriptors in unusable.values():
        for descriptor in descriptors:
            os.close(descriptor)


async def test_a_node_that_accepts_no_files_refuses_immediately(file, tmp_path):
    with file.open("rb") as mine:
        async with controlled(tmp_path), client(tmp_path) as link, pass_file(link, mine.fileno(), file) as token:
            assert not token


async def test_a_client_learns_that_a_hanging_node_keeps_the_file(link, file, tmp_path, monkeypatch):
    """Nobody answers at the end, as when the node's process is stopped."""
    kept: list[str] = []
    with socket.socket(socket.AF_UNIX) as hanging, file.open("rb") as mine:
        hanging.bind(str(tmp_path / "hangs"))
        hanging.listen()
        monkeypatch.setattr(link, "address", str(tmp_path / "hangs"))
        using = pass_file(link, mine.fileno(), file, on_not_released=lambda: kept.append("yes"))
        entering = asyncio.create_task(using.__aenter__())
        await settle()
        answering, _ = hanging.accept()
        with answering:
            answering.sendall(bytes(TOKEN_BYTES))
            assert await entering == bytes(TOKEN_BYTES)
            assert not kept
            await using.__aexit__(None, None, None)
    assert kept == ["yes"]
