"""Vaults never get secrets, key names or plaintext, and plaintext appears neither on disk nor on the network."""

import asyncio
import json
import os
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path

import pytest

from dfs_core.client import Client
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.errors import NotAllowed
from dfs_core.limits import GIB
from dfs_core.local import LocalCluster
from dfs_core.server import Node, NodeConfig
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from tests.support.virtual_time import advance_until
from tests.support.waiting import eventually

NODES = 2

KEY = "kept/through/it"


@pytest.fixture
async def client(cluster: LocalCluster) -> Client:
    return await Client.connect(cluster.nodes()[0].control)


def memory_of(pid: int) -> Iterator[bytes]:
    """Yield the writable memory of a node that the test started, one mapping at a time.

    It contains the node's configuration, its messages, and any secrets that were not erased.
    """
    with Path(f"/proc/{pid}/maps").open() as maps, Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        for line in maps:
            place, permissions, *rest = line.split()
            start, end = (int(number, 16) for number in place.split("-"))
            if permissions.startswith("rw") and not (rest and rest[-1].startswith("[v")):
                memory.seek(start)
                with suppress(OSError):  # mapped without a page
                    yield memory.read(end - start)


def found_in_memory(pid: int, *texts: bytes) -> set[bytes]:
    return {text for region in memory_of(pid) for text in texts if text in region}


async def test_a_vault_stores_chunks_but_neither_secrets_nor_key_names(cluster, client, cli, tmp_path):
    line = (await client.invite("vault", 600)).line
    vault = tmp_path / "vault"
    joined = await asyncio.to_thread(cli.run, "join", line, "--data-dir", vault, "--listen", "127.0.0.1:0")
    assert joined.returncode == 0, joined.stderr
    process = await asyncio.to_thread(cli.start, "node", "--data-dir", vault)
    try:
        assert process.stdout is not None
        ready = json.loads(await asyncio.to_thread(process.stdout.readline))
        await eventually(client.peers, lambda peers: [peer.liveness for peer in peers].count("up") == NODES)
        canary = b"canary-text-that-nobody-else-writes " * 40_000
        for number in range(6):
            await client.store(f"very-secret-name-{number}", canary + bytes([number]) * 1_000_000)
        vault_client = await Client.connect(ready["control"])
        await eventually(vault_client.status, lambda status: status.chunks)  # uploads do not wait for the vault's copy
        for refused in (
            vault_client.page_keys(),
            vault_client.store("x", b"y"),
            vault_client.retrieve(KEY),
            vault_client.invite("full", 60),
        ):
            with pytest.raises(NotAllowed):
                await refused
        await vault_client.close()
        await client.take_snapshot()
        await client.rotate_secret()
        # Wait until the vault also has the snapshot pointers and the new authority.
        await eventually(client.snapshots, lambda found: found.snapshots[-1].known == NODES + 1)
        files = list((Path(cluster.nodes()[0].data_dir) / "secrets").iterdir())
        assert len(files) == 2
        documents = [ClusterSecrets.decode(file.read_bytes()) for file in files]
        for path in vault.rglob("*"):
            with suppress(FileNotFoundError):  # the vault has renamed a temporary file
                content = path.read_bytes() if path.is_file() else b""
                assert b"very-secret-name" not in content, path
                assert b"canary-text" not in content, path
                for document in documents:
                    assert not any(secret in content for secret in document.epochs.values()), path
        secrets = [secret for document in documents for secret in document.epochs.values()]
        texts = (b"very-secret-name", b"canary-text-that-nobody", *secrets)
        full = cluster.nodes()[0].pid
        assert full is not None
        assert {b"very-secret-name", *secrets} <= await asyncio.to_thread(found_in_memory, full, *texts)
        assert await asyncio.to_thread(found_in_memory, process.pid, *texts) == set()
    finally:
        process.terminate()
        await asyncio.to_thread(process.communicate, timeout=60)


CANARY = b"the quick brown canary sings where nobody should hear it; "
SECRET_KEY_NAME = "a-very-telling-name/of-a-canary.txt"


@pytest.mark.smoke
async def test_plain_content_appears_in_no_data_directory_and_on_no_connection(tmp_path):
    """Two nodes reach each other only through proxies, which record all bytes."""
    large = b"".join(CANARY + os.urandom(4096) for _ in range(800))  # compression would hide the canary too
    traffic, folders = bytearray(), [tmp_path / "one", tmp_path / "two"]

    async def pump(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await source.read(65536):
                traffic.extend(data)
                sink.write(data)
                await sink.drain()
        sink.close()

    async with AsyncExitStack() as running:

        async def run(folder: Path) -> Node:
            async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                with suppress(ConnectionError), closing(writer):  # a node may have ended
                    there, back = await asyncio.open_connection(*str(node.ready_line["listen"]).split(":"))
                    await asyncio.gather(pump(reader, back), pump(there, writer))

            proxy = await asyncio.start_server(carry, "127.0.0.1", 0)
            running.callback(proxy.close)
            advertised = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
            node = await running.enter_async_context(Node(NodeConfig.load(folder, {"advertise": advertised})))
            return node

        await asyncio.to_thread(init, folders[0], listen="127.0.0.1:0", capacity=GIB)
        one = await run(folders[0])
        line = await one.invite("full", 60.0)
        await asyncio.to_thread(join, line, folders[1], listen="127.0.0.1:0", capacity=GIB)
        two = await run(folders[1])
        await advance_until(lambda: len(one.voters) == 2)
        await one.store(SECRET_KEY_NAME, large)
        await one.store(f"{SECRET_KEY_NAME}.small", CANARY)
        assert await two.retrieve(SECRET_KEY_NAME) == large
        assert await two.retrieve(f"{SECRET_KEY_NAME}.small") == CANARY
    assert len(traffic) > len(large), "the nodes connected without the proxies"
    for text in (CANARY, SECRET_KEY_NAME.encode()):
        assert text not in traffic
    for path in tmp_path.rglob("*"):
        assert not path.is_file() or CANARY not in path.read_bytes(), path
