"""Endpoints that are dead, silent, of another version or not dfs nodes: the dashboard shows the reason and does not
hang.
"""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from dfs_core.client.connections.operator_connection import IDENTITY_PATH
from dfs_core.crypto.identity import Identity
from dfs_core.encoding.frame import Kind, encode_frame
from dfs_core.encoding.operator_file_format import OPERATOR_NAME, OperatorRecord, encode_operator
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown
from dfs_core.transport.hello import Hello, encode_hello
from dfs_core.transport.tls import server_context
from dfs_tui.cluster.connect import attached, connected
from dfs_tui.cluster.events import LinkLost
from dfs_tui.cluster.source import SystemClock
from tests.unit.tui.cluster.watched import hearing

NODE, OPERATOR, STRANGER = (Identity.from_seed(bytes([number]) * 32) for number in range(1, 4))
Behave = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


async def _silent(reader, writer):
    await reader.read()


async def _babbling(reader, writer):
    writer.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
    await reader.read()


async def _of_another_version(reader, writer):
    hello = Hello(protocol_min=98, protocol_max=99, purpose="client", codecs=["none"])
    writer.write(encode_frame(Kind.HELLO, encode_hello(hello)))
    await reader.read()


async def _hanging_up(reader, writer):
    await reader.read(1 << 16)  # otherwise the connection would be reset


def _meeting(behave):
    async def met(reader, writer):
        try:
            await behave(reader, writer)
        except (ConnectionError, asyncio.CancelledError):
            pass
        finally:
            writer.close()

    return met


async def refusal(source, reason):
    """Return the event about the first failed connection, which must give this reason."""
    async with hearing(source.watch) as heard:
        await heard.has(LinkLost)
        lost = heard.of(LinkLost)[0]
    assert reason in lost.reason
    return lost


@pytest.mark.parametrize(
    ("behave", "reason"),
    [
        (_silent, "accepts the connection but does not answer"),
        (_babbling, "it is not a dfs node"),
        (_of_another_version, "this machine runs a release that is too old"),
        (_hanging_up, "closed the connection"),
    ],
)
async def test_an_incompatible_node_is_explained(tmp_path, behave, reason):
    clock = SystemClock()
    async with await asyncio.start_unix_server(_meeting(behave), tmp_path / "s"):
        await refusal(attached(clock, control=str(tmp_path / "s")), reason)


def operators_folder(folder):
    """Of an operator who knows one member, whose key is NODE's."""
    member = MemberRecord(NODE.node_id.digest, NODE.certificate, "full", "", 1 << 30, "joined", [])
    (folder / IDENTITY_PATH).parent.mkdir(parents=True)
    (folder / IDENTITY_PATH).write_bytes(OPERATOR.to_pem())
    (folder / IDENTITY_PATH).chmod(0o600)
    record = OperatorRecord(b"c" * 16, MembersKnown(1, 3, [member]), [])
    (folder / OPERATOR_NAME).write_bytes(encode_operator(record))
    return folder


@pytest.mark.parametrize(
    ("behave", "identity", "denied", "reason"),
    [
        (_silent, NODE, False, "but does not answer"),
        (_babbling, NODE, False, "it is not a dfs node"),
        (_of_another_version, NODE, False, "this machine runs a release that is too old"),
        (_hanging_up, NODE, True, "it may not know this operator"),
        (_silent, STRANGER, True, "belongs to another cluster"),
        (_silent, None, False, "no connection within"),
        (_babbling, None, False, "does not use TLS"),
    ],
)
async def test_an_incompatible_remote_node_is_explained(tmp_path, behave, identity, denied, reason):
    """Over TLS with a key, if it has one."""
    clock, folder, context = SystemClock(), operators_folder(tmp_path / "operator"), None
    if identity is not None:
        context = await asyncio.to_thread(server_context, identity, [OPERATOR.certificate])
    async with await asyncio.start_server(_meeting(behave), "127.0.0.1", 0, ssl=context) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        found = await refusal(connected(clock, address, str(folder)), reason)
    assert found.denied == denied
