"""TLS contexts: which certificates are accepted, and when the contexts are rebuilt."""

import contextlib
import os
import ssl
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from dfs_core.crypto.identity import Identity
from dfs_core.transport.tls import Contexts, client_context, joiner_context, node_of, server_context
from dfs_core.util import cipher_speed

from .nodes import ANN, BEN, CAT, CERTIFICATES


def shake(client: ssl.SSLContext, server: ssl.SSLContext) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """A handshake in memory; raises what either side raises."""
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    here = client.wrap_bio(to_client, to_server)
    there = server.wrap_bio(to_server, to_client, server_side=True)
    for _ in range(10):
        for side in (here, there):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    there.write(b"x")
    assert here.read(1) == b"x"
    return here, there


def who(ssl_object: object) -> object:
    return node_of(SimpleNamespace(get_extra_info={"ssl_object": ssl_object}.get))


def test_two_members_complete_the_handshake_and_know_each_other():
    contexts = client_context(BEN, CERTIFICATES), server_context(ANN, CERTIFICATES)
    for context in contexts:
        context.verify_flags |= ssl.VERIFY_X509_STRICT  # what Python 3.13 switches on by default
    here, there = shake(*contexts)
    assert here.version() == there.version() == "TLSv1.3"
    assert who(here) == ANN.node_id
    assert who(there) == BEN.node_id


def test_a_joining_node_identifies_the_listener_without_a_certificate_of_its_own():
    here, there = shake(joiner_context(), server_context(ANN, CERTIFICATES))
    assert who(here) == ANN.node_id
    assert who(there) is None


@pytest.mark.parametrize("without_aes", ["client", "server", "neither"])
def test_chacha_is_used_if_either_side_lacks_aes_instructions(monkeypatch, without_aes):
    monkeypatch.setattr(cipher_speed, "prefers_chacha", lambda: without_aes == "client")
    client = client_context(BEN, CERTIFICATES)
    monkeypatch.setattr(cipher_speed, "prefers_chacha", lambda: without_aes == "server")
    server = server_context(ANN, CERTIFICATES)
    here, _ = shake(client, server)
    hides_openssl = "_ssl" in sys.builtin_module_names and not hasattr(client, "set_ciphersuites")
    assert ("AES" if without_aes == "neither" or hides_openssl else "CHACHA20") in here.cipher()[0]
    assert {suite["name"] for suite in client.get_ciphers()} == {suite["name"] for suite in server.get_ciphers()}


def test_older_tls_is_refused():
    old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    old.check_hostname, old.verify_mode = False, ssl.CERT_NONE
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError):
        shake(old, server_context(ANN, CERTIFICATES))


def test_no_session_can_be_resumed():
    """A resumed handshake would skip the look at the certificate."""
    context = server_context(ANN, CERTIFICATES)
    assert context.num_tickets == 0
    here, there = shake(client_context(BEN, CERTIFICATES), context)
    assert not there.session_reused
    assert here.session is None or not here.session.has_ticket


@pytest.mark.parametrize("in_memory", [True, False])
def test_the_private_key_is_never_on_disk_in_clear(tmp_path, monkeypatch, in_memory):
    if not in_memory:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    elif not hasattr(os, "memfd_create"):
        return  # this system has no such files
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    seen: list[bytes] = []
    load = ssl.SSLContext.load_cert_chain

    def look(self: ssl.SSLContext, name: str, keyfile: None = None, password: str | None = None) -> None:
        path = Path(name)
        if in_memory:
            assert not list(tmp_path.iterdir())
        else:
            assert path.parent == tmp_path
            assert path.stat().st_mode & 0o777 == 0o600
        seen.append(path.read_bytes())
        load(self, name, keyfile, password)

    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", look)
    identity = Identity.generate()
    server_context(identity, [])
    (written,) = seen
    assert b"BEGIN ENCRYPTED PRIVATE KEY" in written
    assert identity.to_pem().split(b"\n")[1] not in written
    assert list(tmp_path.iterdir()) == []


def test_a_foreign_certificate_identifies_no_node():
    class Odd:
        def getpeercert(self, binary_form: bool) -> bytes:
            return b"not a certificate"

    assert who(Odd()) is None
    assert who(None) is None


async def test_tls_contexts_are_created_once_for_each_member_list():
    contexts = Contexts(ANN)
    seen = []
    for members in ([BEN.certificate], [BEN.certificate], [BEN.certificate, CAT.certificate]):
        contexts.trust(members)
        seen += [await contexts.server(), await contexts.client()]
    assert seen[:2] == seen[2:4]
    assert len(set(seen)) == 4
    assert [context.cert_store_stats()["x509"] for context in seen] == [1, 1, 1, 1, 2, 2]
