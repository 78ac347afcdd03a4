"""What is called free can be stored, on real file systems that are small."""

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, suppress
from io import BytesIO
from pathlib import Path

import pytest
from boto3.s3.transfer import TransferConfig
from botocore.exceptions import ClientError

from dfs_core.client import Client, NotEnoughCopies
from dfs_core.gateway.run import serve
from dfs_core.limits import MIB
from dfs_core.server import Node, NodeConfig
from dfs_core.server.cluster_init import init
from dfs_core.server.cluster_join import join
from tests.process.gateways.conftest import Endpoint
from tests.support.cli import Cli

Mount = Callable[[int], Path]


@pytest.fixture
def mount(tmp_path: Path) -> Iterator[Mount]:
    """Makes a file system with so many MiB."""
    with ExitStack() as mounted:

        def make(size: int) -> Path:
            disk = tmp_path / f"disk{size}"
            disk.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}m", "tmpfs", str(disk)], check=True)
            mounted.callback(subprocess.run, ["umount", str(disk)], check=True)
            return disk

        yield make


async def run(running: AsyncExitStack, folder: Path) -> Node:
    """The nodes are in the process of the test: three processes take five seconds to start."""
    return await running.enter_async_context(Node(NodeConfig.load(folder)))


async def room_of(client: Client) -> int:
    """What the cluster calls free, once all nodes have reported."""
    found = await client.status()
    async with asyncio.timeout(60):
        while not all(peer.free > 0 for peer in found.peers):
            await asyncio.sleep(0.05)
            found = await client.status()
    return found.room.free_bytes


async def noise(size: int) -> AsyncIterator[bytes]:
    for start in range(0, size, MIB):
        yield os.urandom(min(MIB, size - start))


async def begin(client: Client, size: int, until: int) -> None:
    """Cancel a store of `size` bytes once `until` are sent. NotEnoughCopies: it does not fit."""
    sent = asyncio.Event()

    async def parts() -> AsyncIterator[bytes]:
        async for part in noise(until):
            yield part
        sent.set()
        await asyncio.Event().wait()

    storing = asyncio.create_task(client.store_stream(parts(), "begun", size=size))
    waiting = asyncio.create_task(sent.wait())
    await asyncio.wait({storing, waiting}, return_when=asyncio.FIRST_COMPLETED)
    for task in (storing, waiting):
        task.cancel()
    with suppress(asyncio.CancelledError):
        await storing


async def one_that_is_cancelled(client: Client, room: int, _: Path) -> None:
    await begin(client, room, room // 2)


async def a_folder_of_small_files(client: Client, room: int, folder: Path) -> None:
    """`sync` stores what fits. These are files, so only their owner can say that they may go."""
    for number in range(3 * room // 2 // MIB):
        (folder / str(number)).write_bytes(os.urandom(MIB))
    control = (await client.status()).control
    done = await asyncio.to_thread(Cli(folder.parent).run, "sync", folder, "folder", "--control", control)
    assert done.returncode
    assert b"'dfs-core free' shows what can be deleted" in done.stderr
    await client.remove("folder", prefix=True, purge=True)
    await client.free("deleted")


async def an_upload_in_parts(client: Client, room: int, _: Path) -> None:
    """The program gives up when a part is refused, and ends the upload."""
    key, ready = await client.create_access("key"), asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(serve(client, "127.0.0.1", 0, ready=ready.set_result))
    s3 = Endpoint(await ready, key.access_key_id, key.secret_access_key).client()
    parts = TransferConfig(multipart_threshold=16 * MIB, multipart_chunksize=16 * MIB, max_concurrency=2)
    await asyncio.to_thread(s3.create_bucket, Bucket="bucket")
    with pytest.raises(ClientError, match=r"InsufficientStorage.*'dfs-core free' shows"):
        await asyncio.to_thread(s3.upload_fileobj, BytesIO(os.urandom(3 * room // 2)), "bucket", "film", Config=parts)
    serving.cancel()
    await asyncio.wait({serving})


WAYS: tuple[Callable[[Client, int, Path], Awaitable[None]], ...] = (
    one_that_is_cancelled,  # its chunks wait until somebody needs their room
    a_folder_of_small_files,
    an_upload_in_parts,
)


@pytest.mark.timeout(300)  # it writes hundreds of MiB through three nodes
async def test_what_is_called_free_can_be_stored_also_after_stores_that_failed_and_not_much_more(mount, tmp_path):
    """On three disks of different sizes. One belongs to a vault, which holds what it is ordered to delete."""
    folders = [mount(size) / "node" for size in (115, 130, 145)]
    async with AsyncExitStack() as running:
        await asyncio.to_thread(init, folders[0], listen="127.0.0.1:0", chunk_bytes=2 * MIB)  # not in packs
        first = await run(running, folders[0])
        for folder, role in zip(folders[1:], ("full", "vault"), strict=True):
            await asyncio.to_thread(join, await first.invite(role, 60.0), folder, listen="127.0.0.1:0")
            await run(running, folder)
        client = await running.enter_async_context(Client.connect(str(first.ready_line["control"])))
        room = await room_of(client)
        for way in WAYS:
            (tmp_path / way.__name__).mkdir()
            await way(client, room, tmp_path / way.__name__)
            await begin(client, room * 9 // 10, 10 * MIB)
        await client.store_stream(noise(room * 9 // 10), "film", size=room * 9 // 10)
        with pytest.raises(NotEnoughCopies, match="do not fit"):  # the log and what is being written vary
            await client.store_stream(noise(room // 4), "more", size=room // 4)
