"""The steps of the seeded test: all ways of adding and removing data, crashes, and another program that fills a disk.

Any step that adds data may be refused for lack of space, but must not fail in another way. `Scenario.files` has what
the cluster has acknowledged.

A new way to add or delete data needs a `@step` here.
"""

import asyncio
import itertools
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from botocore.exceptions import ClientError

from dfs_core.client import Client, DfsError, NotEnoughCopies, SmallFile
from dfs_core.encoding.space_messages import FreeableFound
from dfs_core.gateway.http.endpoint import Endpoint as Listen
from dfs_core.gateway.run import serve_s3
from dfs_core.gateway.s3.multipart import PART_BYTES_MIN
from dfs_core.limits import INLINE_BYTES_MAX, KIB, MIB
from dfs_core.model.space.space_account import COPIES, DELETED, KINDS, REMOVED, UNFINISHED, VERSIONS
from tests.process.gateway.conftest import Endpoint
from tests.process.helpers import keys_of
from tests.process.server.space.checks import ChunkAddresses, check_files, matching_accounts, not_freed
from tests.process.server.space.small_cluster import SmallCluster, SmallNode
from tests.process.server.space.test_disk_full import fill_with_other_data
from tests.support.waiting import eventually

BUCKET = "bucket"
FOLDERS = {"films": 1, "music": 2, "photos": 0}  # with their first numbers of copies; 0 is the default
SPARE_FILES = 64  # one is removed in each check

Step = Callable[["Scenario"], Awaitable[None]]
STEPS: list[Step] = []


def step(method: Step) -> Step:
    STEPS.append(method)
    return method


@contextmanager
def unless_full() -> Iterator[None]:
    """Leave the block if the cluster refuses an addition for lack of space."""
    try:
        yield
    except NotEnoughCopies as error:
        if not error.lacks_room:
            raise
        print(f"    refused: {error}")
    except ClientError as error:
        if error.response["Error"]["Code"] != "InsufficientStorage":
            raise
        print(f"    refused: {error}")


async def blocks(content: bytes, halfway: Callable[[], Awaitable[Any]] | None = None) -> AsyncIterator[bytes]:
    """Yield `content` in blocks, and await `halfway()` after three quarters of it."""
    starts = range(0, len(content), MIB)
    for number, start in enumerate(starts):
        if halfway and number == len(starts) * 3 // 4:
            await halfway()
        yield content[start : start + MIB]


@dataclass
class Multipart:
    """An open multipart upload."""

    key: str
    id: str
    parts: list[dict[str, Any]] = field(default_factory=list)
    content: bytes = b""

    @property
    def arguments(self) -> dict[str, str]:
        return {"Bucket": BUCKET, "Key": self.key, "UploadId": self.id}


class Scenario:
    """One run. Each step goes through a random full node, which is `node`."""

    def __init__(self, cluster: SmallCluster, random: Random, folder: Path) -> None:
        """`folder` is for the local files that are uploaded."""
        self.cluster, self.random, self.folder = cluster, random, folder
        self.node = cluster.full_nodes[0]
        self.files: dict[str, bytes] = {}
        self.removed: dict[str, bytes] = {}  # these can be restored
        self.abandoned: list[Multipart] = []
        self._addresses, self._numbers = ChunkAddresses(), itertools.count()

    @property
    def client(self) -> Client:
        return self.node.client

    async def run(self, steps: Collection[Step]) -> None:
        self.access = await self.client.create_access("key", all_buckets=True)
        async with self.gateway() as s3:
            await s3("create_bucket", Bucket=BUCKET)
        for folder, copies in FOLDERS.items():
            await self.client.set_copies(folder, copies)
        await self.store_batch({f"spare/{number}": b"spare" for number in range(SPARE_FILES)})
        for each in steps:
            self.node = self.random.choice(self.cluster.full_nodes)
            status = await self.client.status()
            print(f"{each.__name__} on {self.node.name}: {status.room.free_bytes // MIB} MiB free, term {status.term}")
            await each(self)
            await self.remove_a_spare_file()
            await self.accounts()
            await check_files(self.random.choice(self.cluster.full_nodes).client, self.files)

    # -- what the steps share

    async def accounts(self, also: Callable[[FreeableFound], list[str]] = lambda _: []) -> FreeableFound:
        await keys_of(self.client, "none")  # waits until the node has caught up
        return await matching_accounts(
            self.cluster, self.client, await self._addresses.of(self.client, self.files), also
        )

    async def remove_a_spare_file(self) -> None:
        key = next(key for key in self.files if key.startswith("spare/"))
        assert (await self.client.remove(key)).removed == [key]
        del self.files[key]

    async def free_bytes(self) -> int:
        return (await self.client.status()).room.free_bytes

    def new_key(self, folder: str = "") -> str:
        return f"{folder or self.random.choice([*FOLDERS])}/{next(self._numbers)}"

    def content(self, least: int, most: int) -> bytes:
        return self.random.randbytes(self.random.randint(least, most))

    def text(self, least: int, most: int) -> bytes:
        """Return content that compresses to about half of its size."""
        return self.content(least // 2, most // 2).hex().encode()

    def some_keys(self, count: int, folders: Collection[str] = (*FOLDERS, BUCKET)) -> list[str]:
        """Return up to `count` random keys, preferring large files."""
        keys = [key for key in self.files if key.partition("/")[0] in folders]
        return sorted(keys, key=lambda key: -len(self.files[key]) * self.random.random())[:count]

    async def store(self, key: str, content: bytes) -> None:
        with unless_full():
            await self.client.store(key, content)
            self.files[key] = content

    async def store_batch(self, files: dict[str, bytes]) -> None:
        results = []
        with unless_full():
            batch = [SmallFile(key, os.urandom(16), 0, 0o644, content) for key, content in files.items()]
            results = await self.client.store_files(batch)
        for (key, content), result in zip(files.items(), results, strict=False):
            with unless_full():
                if isinstance(result, DfsError):
                    raise result
                self.files[key] = content

    @asynccontextmanager
    async def gateway(self) -> AsyncIterator[Callable[..., Awaitable[Any]]]:
        """Run a gateway in this process, and yield a function that calls a method of boto3."""
        ready = asyncio.get_running_loop().create_future()
        async with Client.connect(data_dir=self.node.data_dir) as client:
            serving = asyncio.create_task(serve_s3(client, Listen("127.0.0.1", 0), ready.set_result))
            s3 = Endpoint((await ready).bound_url, self.access.access_key_id, self.access.secret_access_key).client()
            try:
                yield lambda method, **arguments: asyncio.to_thread(getattr(s3, method), **arguments)
            finally:
                s3.close()
                serving.cancel()
                await asyncio.wait({serving})

    async def restart(self, *nodes: SmallNode) -> None:
        """Start killed nodes again. Deleting must work without one node, too."""
        print(f"    killed {[node.name for node in nodes]}")
        if len(nodes) == 1:
            self.node = next(node for node in self.cluster.full_nodes if node not in nodes)
            if not any((node.disk / "ballast").exists() for node in self.cluster.nodes):
                await self.remove_a_spare_file()
        await asyncio.gather(*(node.start() for node in nodes))
        await self.cluster.until_connected()

    # -- adding

    @step
    async def store_inline_files(self) -> None:
        await self.store(self.new_key(), self.content(0, INLINE_BYTES_MAX))
        await self.store_batch({self.new_key(): self.content(1, INLINE_BYTES_MAX) for _ in range(100)})

    @step
    async def store_small_files(self) -> None:
        await self.store_batch({self.new_key(): self.content(5 * KIB, 400 * KIB) for _ in range(16)})

    @step
    async def store_large_files(self) -> None:
        for _ in range(2):
            key, content = self.new_key(), self.content(MIB, 14 * MIB)
            (self.folder / "file").write_bytes(content)
            with unless_full():
                await self.client.store_path(self.folder / "file", key)
                self.files[key] = content

    @step
    async def store_streams(self) -> None:
        """Store a stream of unknown size, and one that is probably too long."""
        for content in (self.content(MIB, 10 * MIB), os.urandom(2 * await self.free_bytes() + 9 * MIB)):
            with unless_full():
                await self.client.store_stream(blocks(content), key := self.new_key("photos"))
                self.files[key] = content

    @step
    async def store_new_versions(self) -> None:
        for key in self.some_keys(2):
            old = self.files[key]
            await self.store(key, old[: self.random.randint(0, len(old))] + self.content(KIB, 2 * MIB))

    @step
    async def store_compressible_files(self) -> None:
        await self.store_batch({self.new_key(): self.text(5 * KIB, 400 * KIB) for _ in range(8)})
        await self.store(self.new_key(), self.text(MIB, 14 * MIB))

    @step
    async def edit_files(self) -> None:
        """Insert a few bytes into a text and into other files, twice, so that versions depend on older chunks."""
        await self.store(text_key := self.new_key(), self.text(100 * KIB, 10 * MIB))
        for key in 2 * sorted({text_key, *self.some_keys(2)} & self.files.keys()):
            old = self.files[key]
            at = self.random.randint(0, len(old))
            await self.store(key, old[:at] + self.content(1, 100) + old[at:])

    @step
    async def store_duplicates(self) -> None:
        for key in self.some_keys(2):
            await self.store(self.new_key(), self.files[key])

    @step
    async def copy(self) -> None:
        for key in self.some_keys(2):
            with unless_full():
                await self.client.copy(key, target := self.new_key())
                self.files[target] = self.files[key]

    @step
    async def move_to_more_copies(self) -> None:
        await self.store(self.new_key("films"), self.content(MIB, 10 * MIB))
        for key in self.some_keys(2, ("films", "music")):
            with unless_full():
                await self.client.move(key, target := self.new_key("photos"))
                self.files[target] = self.files.pop(key)

    @step
    async def restore(self) -> None:
        await self.remove()
        for key in self.random.sample(sorted(self.removed), (len(self.removed) + 1) // 2):
            with unless_full():
                await self.client.restore(key)
                self.files[key] = self.removed.pop(key)

    @step
    async def raise_copies(self) -> None:
        with unless_full():
            await self.client.set_copies(self.random.choice(("films", "music")), len(self.cluster.nodes))

    @step
    async def put_objects(self) -> None:
        async with self.gateway() as s3:
            for content in (self.content(1, KIB), self.content(MIB, 9 * MIB)):
                with unless_full():
                    key = self.new_key(BUCKET)
                    await s3("put_object", Bucket=BUCKET, Key=key.partition("/")[2], Body=content)
                    self.files[key] = content

    @step
    async def abandon_multipart_upload(self) -> None:
        async with self.gateway() as s3:
            with unless_full():
                key = str(next(self._numbers))
                upload = Multipart(key, (await s3("create_multipart_upload", Bucket=BUCKET, Key=key))["UploadId"])
                self.abandoned.append(upload)
                for number, part in enumerate((self.content(PART_BYTES_MIN, 6 * MIB), self.content(1, 3 * MIB)), 1):
                    sent = await s3("upload_part", **upload.arguments, PartNumber=number, Body=part)
                    upload.parts.append({"PartNumber": number, "ETag": sent["ETag"]})
                    upload.content += part

    @step
    async def complete_multipart_upload(self) -> None:
        """Complete the oldest open upload, whose parts must have survived everything but `free unfinished`."""
        await self.abandon_multipart_upload()
        if upload := next((each for each in self.abandoned if each.parts), None):
            async with self.gateway() as s3:
                with unless_full():
                    await s3("complete_multipart_upload", **upload.arguments, MultipartUpload={"Parts": upload.parts})
                    self.files[f"{BUCKET}/{upload.key}"] = upload.content
                    self.abandoned.remove(upload)

    @step
    async def abort_multipart_upload(self) -> None:
        await self.abandon_multipart_upload()
        if self.abandoned:
            async with self.gateway() as s3:
                await s3("abort_multipart_upload", **self.abandoned.pop().arguments)

    @step
    async def cancel_upload(self) -> None:
        async def cancel() -> None:
            storing.cancel()

        content = os.urandom(max(4 * MIB, await self.free_bytes() // 2))
        storing = asyncio.create_task(self.client.store_stream(blocks(content, cancel), "never", size=len(content)))
        with unless_full(), suppress(asyncio.CancelledError):
            await storing

    @step
    async def fill_a_disk(self) -> None:
        """Let another program use part or all of a disk, until `empty_the_disks`."""
        await self.empty_the_disks()
        disk = self.random.choice(self.cluster.nodes).disk
        if self.random.random() < 0.5:
            (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free // 5))
        else:
            fill_with_other_data(disk)
        print(f"    {disk.name} has {shutil.disk_usage(disk).free // MIB} MiB left")

    @step
    async def empty_the_disks(self) -> None:
        for node in self.cluster.nodes:
            (node.disk / "ballast").unlink(missing_ok=True)

    # -- removing

    @step
    async def remove(self) -> None:
        for key in self.some_keys(3, FOLDERS):
            await self.client.remove(key)
            self.removed[key] = self.files.pop(key)

    @step
    async def purge(self) -> None:
        for key in self.some_keys(self.random.choice((2, 8)), FOLDERS):
            await self.client.remove(key, purge=True)
            del self.files[key]

    @step
    async def delete_objects(self) -> None:
        async with self.gateway() as s3:
            for key in self.some_keys(2, (BUCKET,)):
                await s3("delete_object", Bucket=BUCKET, Key=key.partition("/")[2])
                del self.files[key]

    @step
    async def lower_copies(self) -> None:
        with unless_full():  # from 1 to 2 is no lowering
            await self.client.set_copies(self.random.choice([*FOLDERS]), self.random.choice((1, 2)))

    @step
    async def free_one_kind(self) -> None:
        await self.free([self.random.choice(KINDS)])

    @step
    async def free_each_kind(self) -> None:
        for kind in self.random.sample((UNFINISHED, COPIES, REMOVED, VERSIONS), 4):
            await self.free([kind], then_store=kind == VERSIONS)

    async def free(self, kinds: Collection[str], *, then_store: bool = True) -> None:
        """Free `kinds`, wait until the promised space is free, and store all the space that is then reported."""
        before = await self.accounts()
        await self.client.free(kinds)
        self.forget(kinds)
        await self.accounts(partial(not_freed, before, kinds=kinds))
        if then_store:
            await self.store_what_is_free()

    def forget(self, kinds: Collection[str]) -> None:
        if REMOVED in kinds:
            self.removed.clear()
        if UNFINISHED in kinds:
            self.abandoned.clear()

    async def store_what_is_free(self) -> None:
        await self.until_repair_rests()
        content = os.urandom(await self.free_bytes())
        print(f"    storing {len(content) / MIB:.1f} MiB")
        if content:
            await self.client.store("most of the free space", content)
            await self.client.remove("most of the free space", purge=True)
            await self.free([DELETED], then_store=False)

    async def until_repair_rests(self) -> None:
        """Wait until the reported free space has stopped changing, because repair competes with uploads for it."""

        async def change() -> int:
            before = await self.free_bytes()
            await asyncio.sleep(2.0)  # nodes report once a second
            return abs(await self.free_bytes() - before)

        await eventually(change, lambda size: size < 256 * KIB)

    # -- crashes

    @step
    async def crash_during_upload(self) -> None:
        """Kill the node that receives an upload, which leaves orphans that no process remembers."""
        node, content = self.node, os.urandom(max(4 * MIB, await self.free_bytes() * 2 // 3))

        async def crash() -> None:
            await asyncio.sleep(pause_s)
            await node.kill()

        pause_s = self.random.random()
        with suppress(DfsError):
            await self.client.store_stream(blocks(content, crash), "never", size=len(content))
        await node.kill()
        await self.restart(node)

    @step
    async def crash_of_a_holder_during_upload(self) -> None:
        other = self.random.choice([node for node in self.cluster.nodes if node is not self.node])
        key, content = self.new_key(), self.content(9 * MIB, 14 * MIB)
        with suppress(DfsError):
            await self.client.store_stream(blocks(content, other.kill), key, size=len(content))
            self.files[key] = content
        await other.kill()
        await self.restart(other)
        if key in await keys_of(self.client, key):  # the outcome of a failed commit is open
            self.files[key] = content

    @step
    async def crash_during_cleanup(self) -> None:
        """Kill the leader, or all nodes, while they free space. Asking again must then free all of it."""
        await self.purge()
        nodes = self.random.choice(([await self.cluster.leader()], self.cluster.nodes))
        freeing = asyncio.create_task(self.client.free(KINDS))
        await asyncio.wait([freeing], timeout=self.random.uniform(0.0, 0.5))
        await asyncio.gather(*(node.kill() for node in nodes))
        with suppress(DfsError):
            await freeing
        await self.restart(*nodes)
        await self.free(KINDS)
