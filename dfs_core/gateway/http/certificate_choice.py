"""Choose the certificate for each connection to a port: by the name in its handshake, or else by its local address.

The owner's certificate serves every host that it is valid for. The cluster's certificates serve the other hosts of the
shared address. The port's own certificate serves all the rest, as it would without a shared address.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from contextlib import suppress

from dfs_core.gateway.http.certificates import GeneratedCertificates, OwnCertificate, ServedCertificates
from dfs_core.gateway.http.shared_address import SharedCertificate, SharedPort
from dfs_core.tls.certificate_authority import fingerprint_of
from dfs_core.util.host_names import is_address


class CertificateChoice(ServedCertificates):
    """All certificates of one port. `names` are the hosts that the owner has listed for it."""

    def __init__(self, own: GeneratedCertificates | OwnCertificate, port: SharedPort, names: Sequence[str]) -> None:
        super().__init__(own.reporter, own.wall)
        self._own, self._port, self.poll_s = own, port, own.poll_s
        self._listed_addresses = [each for each in names if is_address(each)]

    async def select(self) -> None:
        await self._own.select()
        self.validities = list(self._own.validities)
        for host in self._port.certificates:
            is_former_address = is_address(host) and host != self._port.shared.address  # no device arrives there
            if not is_former_address and (shared := self._shared_for(host)):
                with suppress(OSError):  # the previous one stays for now, and is reported if it expires
                    shared.select(self._now())
                self.validities += shared.validities
        hosts = self._port.shared.hosts if self._port.is_served else ()
        presented = [self._shared_for(host) or self._own for host in hosts]
        self.at_shared_address = [each for certificate in presented for each in certificate.validities]

    def context_at(self, address: str) -> ssl.SSLContext:
        """Return the context for a connection to the local `address`. It changes if the client names a host."""
        # In a container, a connection arrives at another address than the client has used.
        if self._listed_addresses == [self._port.shared.address] and not address.startswith("127."):
            address = self._port.shared.address
        context = self._context_for(address)
        context.sni_callback = self._choose
        return context

    def authority_for(self, host: str) -> bytes:
        """Return the generated authority that vouches for `host`, in PEM format, or b"" for the owner's certificate."""
        if shared := self._shared_for(host):
            return shared.root
        return self._own.authority_for(host).pem if isinstance(self._own, GeneratedCertificates) else b""

    def fingerprint_for(self, host: str) -> str:
        """Return the fingerprint of `authority_for`, or ""."""
        pem = self.authority_for(host)
        return fingerprint_of(pem) if pem else ""

    def _choose(self, connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
        if name is not None:  # a client that connects to an address sends none
            connection.context = self._context_for(name)

    def _context_for(self, host: str) -> ssl.SSLContext:
        shared = self._shared_for(host)
        return shared.context if shared else self._own.context_at(host)

    def _shared_for(self, host: str) -> SharedCertificate | None:
        host = host.lower().removesuffix(".")
        if isinstance(self._own, OwnCertificate) and self._own.covers(host):
            return None
        return self._port.certificates.get(host)
