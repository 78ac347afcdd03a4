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
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import cached_property
from ipaddress import ip_address
from pathlib import Path
from typing import NoReturn

from dfs_core.client import ConfigError, InvalidInput, NodeLocked, StoreError
from dfs_core.client.api.gateway_reports import GatewayReporter, GatewayTask
from dfs_core.gateway.http.certificate_expiry import Validity, expiry_problems, generated_validities, validities_in
from dfs_core.gateway.http.client_url import hosts_in
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.problems.advice import REMOVE_PASSWORD, explained
from dfs_core.tls.certificate_authority import Authority, authorities_in, create_authority, is_among, load_server_file
from dfs_core.tls.tls_ciphers import prefer_fast_cipher
from dfs_core.util.format import shell_word
from dfs_core.util.host_names import certified_host, is_address
from dfs_core.util.machine_addresses import machine_addresses

CERTIFICATE_POLL_S = 3600.0  # hourly is enough: a generated certificate is renewed weeks before it expires
FILE_POLL_S = 10.0  # the owner who replaces an expired certificate is waiting
ADDRESS_POLL_S = 30.0
_ATTEMPTS = 4
_LOOPBACK = ("localhost", "127.0.0.1")
_OTHER = ""  # stands for every host without an authority of its own

log = logging.getLogger("dfs.s3")


def tls_context(certificate: Path, key: Path | None) -> ssl.SSLContext:
    """Return a TLS server context. Raises ConfigError if the certificate or its private key cannot be loaded."""
    context = server_context()
    try:
        context.load_cert_chain(certificate, key, password=lambda: _refuse_password(key or certificate))
    except (OSError, ssl.SSLError) as error:
        raise ConfigError(f"{certificate}: cannot load the certificate and its private key: {error}") from None
    return context


def server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    prefer_fast_cipher(context)
    return context


def _refuse_password(key: Path) -> NoReturn:
    """Raise ConfigError for an encrypted private key: a gateway that starts at boot cannot prompt for a password."""
    raise ConfigError(explained(f"the private key in {key} has a password", REMOVE_PASSWORD(key=shell_word(str(key)))))


def _renewal_task(reporter: GatewayReporter) -> GatewayTask:
    task = GatewayTask("certificate", "renew the certificate of {}", is_essential=False)
    reporter.add(task)
    return task


class ServedCertificates(ABC):
    """Certificates that a port presents, and the one loop that keeps them current and reports their dates."""

    poll_s: float

    def __init__(self, reporter: GatewayReporter, wall: Callable[[], float]) -> None:
        self.reporter, self.wall = reporter, wall
        self.validities: list[Validity] = []  # of the certificates in use
        self.at_shared_address: list[Validity] = []  # those of them that devices get at the shared address

    @abstractmethod
    async def select(self) -> None:
        """Use the certificates that are due for new connections, and update `validities`."""

    async def check(self) -> None:
        """Select the certificates, and report if clients refuse one of them, or soon will."""
        await self.select()
        now = self._now()
        is_refused = not all(each.start <= now < each.end for each in self.at_shared_address)
        self.reporter.set_problems(expiry_problems(self.validities, now), is_refused=is_refused)

    async def keep_current(self, changed: Callable[[], None] = lambda: None) -> NoReturn:
        """Repeat `check` until cancelled. `changed` is called after each."""
        while True:
            await asyncio.sleep(self.poll_s)
            await self.check()
            changed()

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self.wall(), UTC)


class OwnCertificate(ServedCertificates):
    """The owner's certificate, which `context` presents to new connections."""

    poll_s = FILE_POLL_S

    def __init__(self, context: ssl.SSLContext, certificate: Path, key: Path | None, reporter: GatewayReporter) -> None:
        super().__init__(reporter, time.time)
        self._context, self._certificate, self._key = context, certificate, key
        self._task = _renewal_task(reporter)
        self._loaded: list[tuple[int, int, int]] = []  # the stamps of the files
        self._hosts: list[str] = []

    def context_at(self, _: str) -> ssl.SSLContext:
        return self._context

    def covers(self, host: str) -> bool:
        """Return whether the certificate that `select` has loaded is valid for `host`."""
        return is_among(host, self._hosts)

    async def select(self) -> None:
        """Load the files if they have changed. If they are unusable, the previous certificate stays in use."""
        certificate, key = self._certificate, self._key
        try:
            stamps = await asyncio.to_thread(_stamps, certificate, key or certificate)
            if stamps != self._loaded:
                await asyncio.to_thread(tls_context, certificate, key)  # test first: a failed load leaves half a pair
                validities = await asyncio.to_thread(validities_in, certificate)
                hosts = await asyncio.to_thread(hosts_in, certificate)
                self._context.load_cert_chain(certificate, key)
                if self._loaded:
                    log.info("%s was renewed and is used from now on", certificate)
                self._loaded, self.validities = stamps, validities
                self._hosts = [each.lower() for each in hosts]
        except (ConfigError, OSError) as error:
            if self._task.failed(error):
                log.warning("could not load the new certificate, so the previous one stays in use: %s", error)
        else:
            self._task.succeeded()


def _stamps(*files: Path) -> list[tuple[int, int, int]]:
    """Return what changes with the content, also if a copy keeps the time of modification."""
    return [(found.st_ino, found.st_size, found.st_ctime_ns) for found in map(Path.stat, files)]


class GeneratedCertificates(ServedCertificates):
    """The generated certificates of one port, which are kept in `directory`.

    `host` is the name or address that clients should use. `domains` are the S3 gateway's domains for buckets. The
    constructor does blocking I/O, and raises ConfigError if `directory` is unusable. `reporter` must not run yet.
    `shared()` returns the cluster's shared address, which is not one of this machine's.
    """

    poll_s = ADDRESS_POLL_S

    def __init__(
        self,
        directory: Path,
        endpoint: Endpoint,
        domains: Sequence[str] = (),
        wall: Callable[[], float] = time.time,
        reporter: GatewayReporter | None = None,
        shared: Callable[[], str] = str,
    ) -> None:
        super().__init__(reporter or GatewayReporter(), wall)
        self._shared = shared
        self._directory, self._endpoint, self._domains = directory, endpoint, domains
        self._by_host: dict[str, tuple[Authority, ssl.SSLContext]] = {}
        self._addresses: list[str] = []
        self._faults: list[str] = []  # of the last refresh
        self._task = _renewal_task(self.reporter)
        self._refresh()
        self._record_faults()

    @cached_property
    def context(self) -> ssl.SSLContext:
        """A context for a server that can have only one. Of the addresses, it is sure to cover only `host`."""

        def choose(connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
            connection.context = self._serving(name)[1]

        context = self._new_context(self.authority_for(None))
        context.sni_callback = choose
        return context

    def context_at(self, address: str) -> ssl.SSLContext:
        """Return the context for a connection to the local `address`. It changes if the client names a host."""
        return self._serving(address)[1]

    def authority_for(self, host: str | None) -> Authority:
        """Return the authority that vouches for the gateway to a client that connects to `host`."""
        return self._serving(host)[0]

    async def select(self) -> None:
        """Renew the certificates, and follow the machine's addresses."""
        is_due = abs(self.wall() - self._refreshed_at) >= CERTIFICATE_POLL_S  # also if the clock was corrected
        if is_due or self._faults or await asyncio.to_thread(self._detect_addresses) != self._addresses:
            try:
                await asyncio.to_thread(self._refresh)
            except ConfigError as error:
                self._faults.append(f"the previous certificate stays in use: {error}")
            self._record_faults()

    def _record_faults(self) -> None:
        if not self._faults:
            self._task.succeeded()
        elif self._task.failed(error := ConfigError("; ".join(dict.fromkeys(self._faults)))):
            log.warning("%s", error)

    def _choose_context(self, connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
        if name is not None:  # a client that connects to an address sends none
            connection.context = self._serving(name)[1]

    def _serving(self, host: str | None) -> tuple[Authority, ssl.SSLContext]:
        main_address = self.host if is_address(self.host) else _OTHER
        name = (host or main_address).lower()
        wildcard = f"*.{name.partition('.')[2]}"
        return self._by_host.get(name) or self._by_host.get(wildcard) or self._by_host[_OTHER]

    def _detect_addresses(self) -> list[str]:
        """Return the machine's addresses that clients may use, if the port has all. Those of IPv6 change too often."""
        if self._endpoint.host != "0.0.0.0":
            return []
        names = self._endpoint.names
        own = [each for each in machine_addresses(socket.AF_INET) if each != self._shared()]
        return [each for each in own if not names or each in names]

    def _fixed_hosts(self) -> list[str]:
        """Return the hosts that the certificate needs besides the detected addresses, the best one first."""
        endpoint, machine = self._endpoint, socket.gethostname()
        own = () if endpoint.names else (f"{machine.partition('.')[0]}.local", machine)
        buckets = (name for domain in self._domains for name in (domain, f"*.{domain}"))
        return _certifiable((*endpoint.names, endpoint.host, *own, *buckets, *_LOOPBACK))

    def _refresh(self) -> None:
        """Create the authority and the certificates that are missing or due, and use them for new connections."""
        addresses, fixed, now = self._detect_addresses(), self._fixed_hosts(), self._now()
        hosts = fixed if self._endpoint.names else [*addresses, *fixed]
        self._faults, self._refreshed_at = [], now.timestamp()
        try:
            for _ in range(_ATTEMPTS):  # the other port may create an authority at the same moment
                authorities = authorities_in(self._directory, now, self._faults.append)
                if used := _select(authorities, addresses, fixed):
                    break
                create_authority(self._directory, hosts, now)
            else:
                raise ConfigError(f"could not create a certificate authority in {self._directory}; see the log")
            contexts = {each.directory: self._new_context(each) for each in authorities if each in used.values()}
            validities = [
                one for each in authorities if each.directory in contexts for one in generated_validities(each)
            ]
        except OSError as error:
            raise ConfigError(f"cannot keep the certificates in {self._directory}: {error.strerror or error}") from None
        except (StoreError, ValueError) as error:
            raise ConfigError(f"cannot read the certificates in {self._directory}: {error}") from None
        except NodeLocked:
            raise ConfigError(
                f"the certificates in {self._directory} are encrypted, and on this machine only the node's process has"
                " the key: let the node run the gateway, with the setting 'drive' or 's3' in node.toml"
            ) from None
        self._by_host = {host: (each, contexts[each.directory]) for host, each in used.items()}
        self._addresses, self.validities = addresses, validities
        if not self._endpoint.names:  # the address that was shown before stays, also if a VPN takes the default route
            hosts = [each.hosts[0] for each in authorities if each.hosts[0] in addresses] + hosts
        self.host = next(host for host in hosts if not host.startswith("*"))

    def _new_context(self, authority: Authority) -> ssl.SSLContext:
        context = server_context()
        load_server_file(context, authority.server_file(self._now(), self._faults.append))
        context.sni_callback = self._choose_context
        return context


def _select(authorities: list[Authority], addresses: list[str], fixed: list[str]) -> dict[str, Authority] | None:
    """Return the oldest suitable authority for each host, or None if one is missing.

    A forwarded connection does not show which of the fixed addresses the client has used. It arrives at an address that
    clients do not use, as in a container, or from a router's public address at any.
    """
    given = [host for host in fixed if is_address(host)]
    of_router = [host for host in given if ip_address(host).is_global and host not in addresses]
    needs = {_OTHER: given}
    needs |= {address: [address, *of_router] for address in addresses}
    needs |= {name: [name] for name in fixed if not is_address(name)}
    selected = {}
    for host, needed in needs.items():
        suitable = [each for each in authorities if all(map(each.covers, needed))]
        if not suitable:
            return None
        selected[host] = suitable[0]
    return selected


def _certifiable(hosts: Iterable[str]) -> list[str]:
    """Return the hosts that a certificate can have, which excludes 0.0.0.0 and the odd names of some machines."""
    found = []
    for host in hosts:
        with suppress(InvalidInput):
            found.append(certified_host(host))
    return list(dict.fromkeys(found))
