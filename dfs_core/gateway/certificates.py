"""The TLS certificate of one port of the gateway: the owner's or a generated one. Both change without a restart.

The hosts of an authority are fixed, so a new address or name of the machine gets a new authority. Each connection is
served by the oldest authority for the host that the client uses. A device that reaches the gateway as before therefore
never has to install another one.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NoReturn

from dfs_core.advice import REMOVE_PASSWORD, explained
from dfs_core.client import ConfigError, InvalidInput
from dfs_core.gateway.certificate_authority import Authority, authorities_in, create_authority
from dfs_core.gateway.endpoint import Endpoint
from dfs_core.util.format import shell_word
from dfs_core.util.host_names import certified_host, is_address
from dfs_core.util.machine_addresses import machine_addresses
from dfs_core.util.tls_ciphers import prefer_fast_cipher

CERTIFICATE_POLL_S = 3600.0  # hourly is enough: a certificate is renewed weeks before it expires
ADDRESS_POLL_S = 30.0
_ATTEMPTS = 4
_LOOPBACK = ("localhost", "127.0.0.1")

log = logging.getLogger("dfs.s3")


def tls_context(certificate: Path, key: Path | None) -> ssl.SSLContext:
    """Return a TLS server context. Raises ConfigError if the certificate or its private key cannot be loaded."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    prefer_fast_cipher(context)
    try:
        context.load_cert_chain(certificate, key, password=lambda: _refuse_password(key or certificate))
    except (OSError, ssl.SSLError) as error:
        raise ConfigError(f"{certificate}: cannot load the certificate and its private key: {error}") from None
    return context


def _refuse_password(key: Path) -> NoReturn:
    """Raise ConfigError for an encrypted private key: a gateway that starts at boot cannot prompt for a password."""
    raise ConfigError(explained(f"the private key in {key} has a password", REMOVE_PASSWORD(key=shell_word(str(key)))))


async def watch_certificate(context: ssl.SSLContext, certificate: Path, key: Path | None) -> NoReturn:
    """Poll the certificate files, and use a renewed certificate for new connections. Runs until cancelled.

    If the new certificate is unusable, log a warning and keep the previous one.
    """
    known = None
    while True:
        try:
            found = await asyncio.to_thread(_mtimes, certificate, key or certificate)
            if known not in (None, found):
                await asyncio.to_thread(tls_context, certificate, key)  # test first: a failed load leaves half a pair
                context.load_cert_chain(certificate, key)
                log.info("%s was renewed and is used from now on", certificate)
            known = found
        except (ConfigError, OSError) as error:
            log.warning("could not load the new certificate, so the previous one stays in use: %s", error)
        await asyncio.sleep(CERTIFICATE_POLL_S)


def _mtimes(*files: Path) -> list[int]:
    return [file.stat().st_mtime_ns for file in files]


class GeneratedCertificates:
    """The generated certificates of one port, which are kept in `directory`.

    `context` is the port's TLS context, and `host` the name or address that clients should use. `domains` are the S3
    gateway's domains for buckets. The constructor does blocking I/O, and raises ConfigError if `directory` is unusable.
    """

    def __init__(
        self, directory: Path, endpoint: Endpoint, domains: Sequence[str] = (), wall: Callable[[], float] = time.time
    ) -> None:
        self._directory, self._endpoint, self._domains, self._wall = directory, endpoint, domains, wall
        self._contexts: list[tuple[Authority, ssl.SSLContext]] = []  # oldest first
        self._addresses: list[str] = []
        self._refresh()
        self.context = tls_context(self._for_addresses[0].server_file(self._now()), None)
        self.context.sni_callback = self._choose_context

    def authority_for(self, host: str | None) -> Authority:
        """Return the authority that vouches for the gateway to a client that connects to `host`."""
        return self._serving(host)[0]

    async def keep_current(self, changed: Callable[[], None]) -> NoReturn:
        """Renew the certificates and follow the machine's addresses until cancelled. `changed` is called afterwards."""
        checked_at = self._wall()
        while True:
            await asyncio.sleep(ADDRESS_POLL_S)
            is_due = abs(self._wall() - checked_at) >= CERTIFICATE_POLL_S  # also after a sleep, or a corrected clock
            if is_due or await asyncio.to_thread(self._detect_addresses) != self._addresses:
                checked_at = self._wall()
                try:
                    await asyncio.to_thread(self._refresh)
                except ConfigError as error:
                    log.warning("the previous certificate stays in use: %s", error)
                changed()

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._wall(), UTC)

    def _choose_context(self, connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
        connection.context = self._serving(name)[1]

    def _serving(self, host: str | None) -> tuple[Authority, ssl.SSLContext]:
        """Return the authority and the context for `host`. A client that connects to an address sends no host."""
        if host is None or is_address(host):
            return self._for_addresses
        return next((each for each in self._contexts if each[0].covers(host.lower())), self._for_addresses)

    def _detect_addresses(self) -> list[str]:
        """Return the machine's addresses if the port has all of them. Those of IPv6 change too often to be used."""
        return (
            machine_addresses(socket.AF_INET) if self._endpoint.host == "0.0.0.0" and not self._endpoint.names else []
        )

    def _fixed_hosts(self) -> list[str]:
        """Return the hosts that the certificate needs besides the detected addresses, the best one first."""
        endpoint, machine = self._endpoint, socket.gethostname()
        own = () if endpoint.names else (f"{machine.partition('.')[0]}.local", machine)
        buckets = (name for domain in self._domains for name in (domain, f"*.{domain}"))
        return _certifiable((*endpoint.names, endpoint.host, *own, *buckets, *_LOOPBACK))

    def _refresh(self) -> None:
        """Create the authority and the certificates that are missing or due, and use them for new connections."""
        addresses, fixed, now = self._detect_addresses(), self._fixed_hosts(), self._now()
        try:
            for _ in range(_ATTEMPTS):  # the other port may create an authority at the same moment
                if used := _select(authorities_in(self._directory, now), addresses, fixed):
                    break
                create_authority(self._directory, [*addresses, *fixed], now)
            else:
                raise ConfigError(f"could not create a certificate authority in {self._directory}; see the log")
            contexts = [(each, tls_context(each.server_file(now), None)) for each in used[0]]
        except OSError as error:
            raise ConfigError(f"cannot keep the certificates in {self._directory}: {error.strerror or error}") from None
        self._contexts, self._addresses = contexts, addresses
        self._for_addresses = next(each for each in contexts if each[0] is used[1])
        hosts = [*filter(used[1].covers, addresses), *fixed]
        self.host = next(host for host in hosts if not host.startswith("*"))


def _select(
    authorities: list[Authority], addresses: list[str], fixed: list[str]
) -> tuple[list[Authority], Authority] | None:
    """Return the authorities that are needed and, among them, the one for addresses. Returns None if one is missing.

    An authority serves the addresses for as long as the machine has its first one. Other addresses, such as that of a
    VPN, come and go, and must not make devices install another authority.
    """
    suitable = (each for each in authorities if all(map(each.covers, filter(is_address, fixed))))
    for_addresses = next((each for each in suitable if not addresses or each.hosts[0] in addresses), None)
    names = [host for host in fixed if not is_address(host)]
    for_names = [next((each for each in authorities if each.covers(name)), None) for name in names]
    if for_addresses is None or None in for_names:
        return None
    return [each for each in authorities if each is for_addresses or each in for_names], for_addresses


def _certifiable(hosts: Iterable[str]) -> list[str]:
    """Return the hosts that a certificate can have, which excludes 0.0.0.0 and the odd names of some machines."""
    found = []
    for host in hosts:
        with suppress(InvalidInput):
            found.append(certified_host(host))
    return list(dict.fromkeys(found))
