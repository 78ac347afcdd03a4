"""TLS contexts for mutual TLS 1.3 with self-signed certificates. The member list is the only source of trust.

A handshake proves that the other side holds the private key for its certificate. The certificates of all members are
the trust anchors, so a handshake with any other certificate fails; afterwards the caller compares the NodeId. Session
tickets are disabled, since a resumed session would skip these checks.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Sequence

from dfs_core.crypto.identity import Identity, node_id_of_certificate
from dfs_core.errors import InvalidInput
from dfs_core.model.ids import NodeId
from dfs_core.tls.tls_ciphers import prefer_fast_cipher
from dfs_core.tls.tls_keys import load_key


def server_context(identity: Identity, members: Sequence[bytes]) -> ssl.SSLContext:
    """Create the TLS context for accepting links.

    A client's certificate must be one of `members` (DER), but joining nodes may connect without one. This reads and
    writes a small file, so call it in a thread.
    """
    context = _context(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_OPTIONAL
    context.num_tickets = 0
    _load_identity(context, identity)
    _trust(context, members)
    return context


def client_context(identity: Identity, members: Sequence[bytes]) -> ssl.SSLContext:
    """Create the TLS context for dialling a member. It presents this node's certificate and trusts `members` (DER).

    Does blocking I/O, so call it in a thread.
    """
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # the caller compares the key with the NodeId instead
    context.verify_mode = ssl.CERT_REQUIRED
    _load_identity(context, identity)
    _trust(context, members)
    return context


def joiner_context() -> ssl.SSLContext:
    """Create the TLS context for a node that is not a member yet, which accepts any server certificate.

    TLS 1.3 still makes the server prove that it holds the certificate's key. The caller must check the server's NodeId
    before sending anything.
    """
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def recovery_context(identity: Identity) -> ssl.SSLContext:
    """Create the TLS context for dialling a node during disaster recovery, when no member list is known.

    It presents `identity`, the certificate that belongs to the recovery sheet. It accepts any server certificate, so
    data received over such a link must be verified. Does blocking I/O, so call it in a thread.
    """
    context = joiner_context()
    _load_identity(context, identity)
    return context


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_COMPRESSION
    prefer_fast_cipher(context)
    return context


def _trust(context: ssl.SSLContext, members: Sequence[bytes]) -> None:
    if members:
        context.load_verify_locations(cadata=b"".join(members))


def _load_identity(context: ssl.SSLContext, identity: Identity) -> None:
    load_key(context, identity.to_pem(), ssl.DER_cert_to_PEM_cert(identity.certificate).encode())


def node_of(transport: asyncio.BaseTransport) -> NodeId | None:
    """Return the NodeId for the peer's TLS certificate, or None if it presented no valid certificate."""
    ssl_object = transport.get_extra_info("ssl_object")
    der = ssl_object.getpeercert(True) if ssl_object is not None else None
    if not der:
        return None
    try:
        return node_id_of_certificate(der)
    except InvalidInput:
        return None


ContextFactory = Callable[[Identity, Sequence[bytes]], ssl.SSLContext]


class Contexts:
    """A cache of a node's TLS contexts, which are rebuilt when the trusted certificates change.

    Rebuilding runs in a thread, since it uses a file.
    """

    def __init__(self, identity: Identity) -> None:
        self._identity = identity
        self._certificates: tuple[bytes, ...] = ()
        self._making = asyncio.Lock()  # all peers are dialled at once
        self._cache: dict[ContextFactory, tuple[tuple[bytes, ...], ssl.SSLContext]] = {}

    def trust(self, certificates: Sequence[bytes]) -> None:
        """Trust only these certificates (DER) in new handshakes.

        A handshake in progress still trusts the old certificates. That is safe, because the peer's role is looked up in
        the current member list after the handshake.
        """
        self._certificates = tuple(certificates)

    async def server(self) -> ssl.SSLContext:
        """Return the current TLS context for accepting links."""
        return await self._make(server_context)

    async def client(self) -> ssl.SSLContext:
        """Return the current TLS context for dialling members."""
        return await self._make(client_context)

    async def _make(self, make: ContextFactory) -> ssl.SSLContext:
        async with self._making:
            certificates = self._certificates
            cached = self._cache.get(make)
            if cached is None or cached[0] != certificates:
                cached = self._cache[make] = certificates, await asyncio.to_thread(make, self._identity, certificates)
            return cached[1]
