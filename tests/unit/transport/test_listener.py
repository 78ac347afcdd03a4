"""Listening: which connections are accepted, and the limits for unauthenticated peers."""

import asyncio
import os
import socket
import stat
from contextlib import suppress

import pytest

from dfs_core.encoding.control_messages import GetStatus
from dfs_core.encoding.frame import Kind, MessageFlag, encode_frame, encode_header
from dfs_core.encoding.peer_messages import AskMembers, MembersKnown, Redeem, StoreChunk
from dfs_core.errors import NotAllowed, PeerUnreachable, RemoteProtocolError, StoreError
from dfs_core.limits import HANDSHAKE_TIMEOUT_S, HELLO_TIMEOUT_S, MESSAGE_BYTES_MAX
from dfs_core.transport.link import connect_local
from dfs_core.transport.link_state_machine import Timing
from dfs_core.transport.listener import (
    Acceptor,
    ControlListener,
    LinkCallbacks,
    Listener,
    TlsNetwork,
    address_of,
    bind_tcp,
)
from dfs_core.transport.tls import client_context, joiner_context, server_context
from tests.support.virtual_time import advance_until, settle

from .nodes import (
    BEN,
    CAT,
    CERTIFICATES,
    EVE,
    MEMBERS,
    Answers,
    client,
    controlled,
    dial,
    hello_of,
    listening,
)

QUICK = Timing(hello_s=0.05, frame_s=0.1)


async def still_serves(node):
    """Another link works."""
    link = await dial(node, CAT)
    try:
        return await link.call(AskMembers(1), timeout_s=5) == MembersKnown(1, 3, [])
    finally:
        await link.close()


def as_member(node):
    """A TLS connection that speaks for itself."""
    return asyncio.open_connection("127.0.0.1", node.port, ssl=client_context(BEN, CERTIFICATES), server_hostname="")


async def answer_to(noise, opening):
    """What the other side says to these bytes before it ends the connection."""
    reader, writer = await opening
    writer.write(noise)
    said = b""
    with suppress(OSError):
        said = await reader.read()
    writer.close()
    return said


@pytest.mark.slow
@pytest.mark.parametrize(
    ("identity", "claims", "told", "logged"),
    [
        (EVE, {}, "may not know this node as a member", "certificate is not in this node's member list"),
        (BEN, {"cluster": b"d" * 16}, "another cluster", "another cluster"),
        (BEN, {"node": CAT.node_id.digest}, "", "does not match its certificate"),
        (BEN, {"purpose": "control"}, "", "the role 'full' may not open"),
        (BEN, {"purpose": "join"}, "", "the role 'full' may not open"),
        (BEN, {"purpose": "whatever"}, "", "the role 'full' may not open"),
        (EVE, {"context": joiner_context(), "node": b""}, "", "another cluster"),
    ],
)
async def test_a_node_that_does_not_belong_here_is_refused(caplog, identity, claims, told, logged):
    async with listening() as node:
        with pytest.raises(PeerUnreachable, match=told or None):
            await dial(node, identity, **claims)
        await advance_until(lambda: "dropped" in caplog.text)
        assert logged in caplog.text
        assert len(caplog.records) == 1
        assert node.answers.started == []
        assert await still_serves(node)


async def test_a_removed_node_is_refused_even_if_tls_accepts_it(caplog):
    async with listening() as node:
        del node.members[BEN.node_id]
        with pytest.raises(PeerUnreachable):
            await dial(node, BEN)
        assert "not in the member list" in caplog.text
        assert await still_serves(node)


async def test_the_dialler_sends_nothing_to_a_node_with_another_key():
    async with listening() as node:
        with pytest.raises(PeerUnreachable, match="a different node responds"):
            await dial(node, expected=CAT.node_id)
        with pytest.raises(PeerUnreachable, match="a different node responds"):
            await dial(node, expected=EVE.node_id, context=joiner_context(), purpose="join", node=b"", cluster=b"")
        assert node.answers.started == []
        assert node.links.empty()


async def test_the_dialler_refuses_a_node_that_is_not_listed():
    async with listening() as node:
        with pytest.raises(PeerUnreachable, match="not in this node's member list"):
            await dial(node, context=client_context(BEN, [BEN.certificate]))
        with pytest.raises(PeerUnreachable, match="a different node responds"):
            await dial(node, expected=None, role=lambda found: None)


async def test_without_a_certificate_only_redeeming_is_allowed():
    async with listening() as node:
        link = await dial(node, context=joiner_context(), purpose="join", node=b"", cluster=b"")
        there = await node.links.get()
        assert (there.role, there.peer) == ("joiner", None)
        for request in (AskMembers(1), StoreChunk(b"a", 1), GetStatus()):
            with pytest.raises(NotAllowed, match="role 'joiner'"):
                await link.call(request, timeout_s=5)
        with pytest.raises(RemoteProtocolError, match="not a valid reply to Redeem"):
            await link.call(Redeem(b"", b"", b"", "", 0, []), timeout_s=5)
        assert [type(request) for request in node.answers.started] == [Redeem]
        with pytest.raises(Exception, match="exceeds the other side's limit"):
            await link.call(Redeem(bytes(70_000), b"", b"", "", 0, []), timeout_s=5)
        await link.close()


@pytest.mark.parametrize(
    "noise",
    [
        b"GET / HTTP/1.1\r\n\r\n" * 100,
        os.urandom(4096),
        bytes(10),
        encode_header(Kind.MESSAGE, MessageFlag.REQUEST, 1, MESSAGE_BYTES_MAX + 1),
        encode_frame(Kind.HELLO, b"\xff" * 200),
        encode_frame(Kind.PING, bytes(8)),
    ],
    ids=["http", "noise", "zeros", "oversized", "no hello", "out of turn"],
)
async def test_invalid_bytes_after_the_handshake_end_the_connection(noise, caplog):
    async with listening() as node:
        assert len(await answer_to(noise, as_member(node))) < 300  # a GOODBYE, or nothing
        await advance_until(lambda: "dropped" in caplog.text)
        assert len(caplog.records) == 1
        assert await still_serves(node)


@pytest.mark.parametrize(("said", "timing"), [(os.urandom(5000), None), (b"", QUICK)], ids=["noise", "silence"])
async def test_a_connection_without_a_handshake_is_closed(caplog, said, timing):
    async with listening(timing=timing) as node:
        await answer_to(said, asyncio.open_connection("127.0.0.1", node.port))
        await advance_until(lambda: "dropped" in caplog.text)


async def test_a_connection_that_ends_before_its_handshake_is_logged_with_a_reason(caplog):
    async with listening() as node:
        _, writer = await asyncio.open_connection("127.0.0.1", node.port)
        writer.close()
        await advance_until(lambda: "dropped" in caplog.text)
    assert "no TLS handshake: the other side closed" in caplog.text


async def test_a_member_that_is_silent_after_the_handshake_is_disconnected(caplog):
    async with listening(timing=QUICK) as node:
        await answer_to(b"", as_member(node))
        await settle()
        assert "no HELLO" in caplog.text


async def test_a_busy_node_may_take_longer_for_the_handshake_than_for_accepting_the_connection():
    async with listening(busy_s=2 * HELLO_TIMEOUT_S) as node:
        link = await dial(node, timeout_s=HELLO_TIMEOUT_S, handshake_s=HANDSHAKE_TIMEOUT_S)
        assert link.peer == node.identity.node_id
        await link.close()


async def test_an_occupied_port_is_an_error_that_says_so():
    async with listening() as node, listening(CAT) as other:
        with pytest.raises(StoreError, match=f"127.0.0.1:{node.port}"):
            await other.listener.listen("127.0.0.1", node.port)


async def test_a_control_socket_left_by_a_crash_is_replaced_by_one_for_this_user(tmp_path):
    path = tmp_path / "control"
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(path))
    async with controlled(tmp_path), client(tmp_path) as link:
        assert not link.closed
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert not path.exists()


async def test_another_user_on_the_control_socket_is_disconnected(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("dfs_core.transport.listener.peer_uid", lambda connection: os.getuid() + 1)
    async with controlled(tmp_path) as answers:
        with pytest.raises(PeerUnreachable):
            await connect_local(tmp_path / "control")
        assert "control socket: dropped" in caplog.text and f"user {os.getuid() + 1} may not" in caplog.text
        assert answers.started == []


async def test_a_control_socket_that_cannot_be_created_is_an_error(tmp_path):
    with pytest.raises(StoreError, match="control socket"):
        await ControlListener(Answers()).listen(tmp_path / "no" / "such" / "folder")


async def test_invalid_bytes_on_the_control_socket_end_the_connection(tmp_path, caplog):
    async with controlled(tmp_path):
        await answer_to(b"status\n" * 10, asyncio.open_unix_connection(tmp_path / "control"))
        await advance_until(lambda: "dropped" in caplog.text)


async def test_connections_beyond_the_limit_are_closed(caplog, monkeypatch):
    monkeypatch.setattr("dfs_core.transport.listener.LINKS_MAX", 2)
    greeting: list[socket.socket] = []

    async def greet(accepted):
        greeting.append(accepted)
        await asyncio.Event().wait()
        raise AssertionError

    acceptor = Acceptor(greet, lambda link: None)
    sockets = await bind_tcp("127.0.0.1", 0)
    acceptor.start(sockets)
    dialled = [await asyncio.open_connection("127.0.0.1", sockets[0].getsockname()[1]) for _ in range(3)]
    await advance_until(lambda: "2 connections are already open" in caplog.text)
    assert len(greeting) == 2
    await acceptor.close()
    for each in greeting:
        each.close()
    for _, writer in dialled:
        writer.close()


@pytest.mark.parametrize(("host", "addresses"), [("localhost", {"127.0.0.1", "::1"}), ("", {"0.0.0.0", "::"})])
async def test_all_addresses_of_a_name_or_of_this_machine_are_used_with_one_port(host, addresses):
    sockets = await bind_tcp(host, 0)
    try:
        assert {bound.getsockname()[0] for bound in sockets} <= addresses
        assert len({bound.getsockname()[1] for bound in sockets}) == 1
    finally:
        for bound in sockets:
            bound.close()


async def test_an_address_of_another_machine_cannot_be_bound():
    with pytest.raises(OSError, match=r".+"):
        await bind_tcp("192.0.2.1", 0)


async def test_the_log_names_the_relay_of_a_dropped_connection(caplog):
    async def context():
        return server_context(BEN, CERTIFICATES)

    callbacks = LinkCallbacks(MEMBERS.get, lambda: hello_of(BEN), Answers(), None)
    listener = Listener(callbacks, lambda link: None, context=context, timing=QUICK)
    silent, relayed = socket.socketpair()
    with silent:
        listener.take_relayed(relayed, CAT.node_id)
        await advance_until(lambda: "dropped" in caplog.text)
    await listener.close()
    assert f"relay {CAT.node_id.short}: dropped" in caplog.text


def test_a_closed_connection_has_no_address():
    with socket.socket() as never_connected:
        assert address_of(never_connected) == "a closed connection"


@pytest.mark.parametrize("address", ["", "nonsense", "host:0", "host:99999", ":::5", "host"])
async def test_an_invalid_address_is_unreachable(address):
    network, answers = TlsNetwork(EVE), Answers()
    welcome = LinkCallbacks(MEMBERS.get, lambda: hello_of(EVE), answers, answers.notified)
    with pytest.raises(PeerUnreachable, match="not an address"):
        await network.dial(address, welcome, expected=None, role=MEMBERS.get)
