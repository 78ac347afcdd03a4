"""The space that a cluster reports as free can really be used. Runs on small real file systems."""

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
from dfs_core.gateway.http.endpoint import Endpoint as Listen
from dfs_core.gateway.run import serve_s3
from dfs_core.limits import MIB
from dfs_core.server import Node, NodeConfig
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from tests.process.gateway.conftest import Endpoint
from tests.support.autolock import also_with_encrypted_nodes
from tests.support.cli import Cli
from tests.support.waiting import eventually

Mount = Callable[[int], Path]


@pytest.fixture
def mount(tmp_path: Path) -> Iterator[Mount]:
    """`mount(size)` mounts a tmpfs of `size` MiB and returns its path."""
    with ExitStack() as mounted:

        def make(size: int) -> Path:
            disk = tmp_path / f"disk{size}"
            disk.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}m", "tmpfs", str(disk)], check=True)
            mounted.callback(subprocess.run, ["umount", str(disk)], check=True)
            return disk

        yield make


async def run(running: AsyncExitStack, folder: Path) -> Node:
    """Start a node in the test's process, because three node processes would take five seconds to start."""
    return await running.enter_async_context(Node(NodeConfig.load(folder)))


async def free_space_of(client: Client) -> int:
    """Wait until all nodes have reported their free space, and return the cluster's."""
    found = await eventually(client.status, lambda status: all(peer.free > 0 for peer in status.peers))
    return found.room.free_bytes


async def noise(size: int) -> AsyncIterator[bytes]:
    for start in range(0, size, MIB):
        yield os.urandom(min(MIB, size - start))


async def begin(client: Client, size: int, until: int) -> None:
    """Start an upload of `size` bytes and cancel it after `until`. Raises NotEnoughCopies if it does not fit."""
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


async def cancelled_upload(client: Client, free_bytes: int, _: Path) -> None:
    await begin(client, free_bytes, free_bytes // 2)


async def sync_of_small_files(client: Client, free_bytes: int, folder: Path) -> None:
    """Overfill the cluster with `sync`. The files that fit are committed, so the user has to delete them."""
    for number in range(3 * free_bytes // MIB):  # the two larger disks alone can take twice as much
        (folder / str(number)).write_bytes(os.urandom(MIB))
    control = (await client.status()).control
    done = await asyncio.to_thread(Cli(folder.parent).run, "sync", folder, "folder", "--control", control)
    assert done.returncode
    assert b"'dfs-core free' shows what can be deleted" in done.stderr
    await client.remove("folder", prefix=True, purge=True)
    await client.free("deleted")


async def multipart_upload(client: Client, free_bytes: int, _: Path) -> None:
    """Send a multipart upload that is too large. The client aborts it when a part is refused."""
    key, ready = await client.create_access("key", all_buckets=True), asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(serve_s3(client, Listen("127.0.0.1", 0), ready.set_result))
    s3 = Endpoint((await ready).bound_url, key.access_key_id, key.secret_access_key).client()
    parts = TransferConfig(multipart_threshold=16 * MIB, multipart_chunksize=16 * MIB, max_concurrency=2)
    await asyncio.to_thread(s3.create_bucket, Bucket="bucket")
    with pytest.raises(ClientError, match=r"InsufficientStorage.*'dfs-core free' shows"):
        await asyncio.to_thread(s3.upload_fileobj, BytesIO(os.urandom(2 * free_bytes)), "bucket", "film", Config=parts)
    serving.cancel()
    await asyncio.wait({serving})


FAILING_UPLOADS: tuple[Callable[[Client, int, Path], Awaitable[None]], ...] = (
    cancelled_upload,  # its chunks stay until their space is needed
    sync_of_small_files,
    multipart_upload,
)


@pytest.mark.timeout(300)  # it writes hundreds of MiB through three nodes
@also_with_encrypted_nodes
async def test_reported_free_space_is_accurate_even_after_failed_uploads(mount, tmp_path):
    """Uses three disks of different sizes. One belongs to a vault, which has a deletion hold."""
    folders = [mount(size) / "node" for size in (121, 139, 156)]
    async with AsyncExitStack() as running:
        await asyncio.to_thread(init, folders[0], listen="127.0.0.1:0", chunk_bytes=2 * MIB)  # not in packs
        first = await run(running, folders[0])
        for folder, role in zip(folders[1:], ("full", "vault"), strict=True):
            await asyncio.to_thread(join, await first.invite(role, 60.0), folder, listen="127.0.0.1:0")
            await run(running, folder)
        client = await running.enter_async_context(Client.connect(str(first.ready_line["control"])))
        free_bytes = await free_space_of(client)
        for upload in FAILING_UPLOADS:
            (tmp_path / upload.__name__).mkdir()
            await upload(client, free_bytes, tmp_path / upload.__name__)
            await begin(client, free_bytes * 9 // 10, 10 * MIB)
        await client.store_stream(noise(free_bytes * 9 // 10), "film", size=free_bytes * 9 // 10)
        with pytest.raises(NotEnoughCopies, match="do not fit"):  # with a margin: the log and temporary files vary
            await client.store_stream(noise(free_bytes // 4), "more", size=free_bytes // 4)
