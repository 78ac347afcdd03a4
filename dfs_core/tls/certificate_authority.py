"""Private certificate authorities that vouch for the hosts of one gateway or of the shared address, and for no others.

A device that installs an authority trusts it for every site, unless the authority has name constraints. Some TLS
libraries ignore the constraints of a root, so the root signs one intermediate with the same constraints, and the root's
private key is never stored. The hosts of an authority can therefore never change.

Server certificates follow Apple's published rules: a P-256 key, `serverAuth`, and at most 398 days.

In a data directory with autolock, the files with private keys are encrypted. All functions do blocking I/O.
"""

from __future__ import annotations

import errno
import logging
import secrets
import shutil
import ssl
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from ipaddress import ip_address, ip_network
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

from dfs_core.autolock.encrypted_file import from_stored, to_stored
from dfs_core.disk.file_replacement import Flush, replace_private_file
from dfs_core.disk.fsync import fsync_path
from dfs_core.disk.whole_files import read_whole, read_whole_text
from dfs_core.tls.tls_keys import load_key
from dfs_core.util.host_names import is_address

AUTHORITY_LIFETIME = timedelta(days=20 * 365)
SERVER_LIFETIME = timedelta(days=397)
RENEWAL_MARGIN = timedelta(days=60)
_BACKDATING = timedelta(days=1)  # for devices whose clock is behind

_ROOT, _SIGNER, _HOSTS, _SERVER = "authority.crt", "signer.pem", "hosts", "server.pem"
# It has no common name: in a certificate without a host name, GnuTLS would check that against the name constraints.
SERVER_SUBJECT = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "dfs gateway")])
_SIGNS_CERTIFICATES = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
_SIGNS_HANDSHAKES = x509.KeyUsage(True, False, False, False, False, False, False, False, False)

log = logging.getLogger("dfs.s3")


@dataclass(frozen=True)
class Authority:
    """An authority in its directory. `hosts` are names, names like `*.example.org`, and IP addresses."""

    directory: Path
    hosts: tuple[str, ...]
    root: x509.Certificate
    signer: x509.Certificate
    signer_key: ec.EllipticCurvePrivateKey

    @property
    def fingerprint(self) -> str:
        return fingerprint_of(self.pem)

    @property
    def pem(self) -> bytes:
        """The root certificate, which devices install."""
        return self.root.public_bytes(Encoding.PEM)

    @property
    def signer_pem(self) -> bytes:
        return self.signer.public_bytes(Encoding.PEM)

    def covers(self, host: str) -> bool:
        return is_among(host, self.hosts)

    def server_file(self, now: datetime, warn: Callable[[str], None] = log.warning) -> Path:
        """Return the PEM file with the server's private key and chain, after renewing it if that is due.

        Raises OSError if there is no valid certificate, and a new one cannot be written.
        """
        path, left = self.directory / _SERVER, timedelta()
        with suppress(OSError, ValueError, TypeError):
            load_server_file(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), path)
            current = x509.load_pem_x509_certificate(_read(path))
            left = current.not_valid_after_utc - now if current.not_valid_before_utc <= now else left
        if left < RENEWAL_MARGIN:
            try:
                _write(path, to_stored(path, self._new_server_pem(now)))
            except OSError as error:
                if left <= timedelta():
                    raise
                warn(f"could not renew {path}: {error.strerror or error}")
        return path

    def server_certificate(self) -> x509.Certificate:
        """Return the certificate in the file of `server_file`."""
        return x509.load_pem_x509_certificate(_read(self.directory / _SERVER))

    def server_series(self, hosts: Sequence[str], now: datetime) -> tuple[bytes, list[bytes]]:
        """Return a new private key, and its certificates for `hosts` from now until the authority expires."""
        key, series, start = _new_key(), [], now
        while start < self.signer.not_valid_after_utc:
            series.append(self._certify(key, hosts, start).public_bytes(Encoding.PEM))
            start += SERVER_LIFETIME - RENEWAL_MARGIN
        return _pem(key), series

    def _new_server_pem(self, now: datetime) -> bytes:
        key = _new_key()
        return _pem(key, self._certify(key, self.hosts, now), self.signer)

    def _certify(self, key: ec.EllipticCurvePrivateKey, hosts: Sequence[str], now: datetime) -> x509.Certificate:
        names = [x509.IPAddress(ip_address(host)) if is_address(host) else x509.DNSName(host) for host in hosts]
        builder = _builder(SERVER_SUBJECT, key, self.signer.subject, self.signer_key, now, SERVER_LIFETIME)
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        builder = builder.add_extension(_SIGNS_HANDSHAKES, critical=True)
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        return builder.sign(self.signer_key, SHA256())


def fingerprint_of(pem: bytes) -> str:
    """Return the SHA-256 of a certificate, spelled as OpenSSL and Android show it."""
    return x509.load_pem_x509_certificate(pem).fingerprint(SHA256()).hex(":").upper()


def is_refused_by_gnutls(pem: bytes) -> bool:
    """Return whether a server certificate has a common name but no host name, as 0.15.0 issued it for an address."""
    certificate = x509.load_pem_x509_certificate(pem)
    hosts = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return certificate.subject != SERVER_SUBJECT and not hosts.get_values_for_type(x509.DNSName)


def is_among(host: str, hosts: Sequence[str]) -> bool:
    """Return whether a certificate for `hosts` is valid for `host`."""
    return host in hosts or (not is_address(host) and f"*.{host.partition('.')[2]}" in hosts)


def load_server_file(context: ssl.SSLContext, path: Path) -> None:
    """Make `context` present a file of `Authority.server_file`. Raises OSError or ValueError if that is damaged."""
    pem = _read(path)
    load_key(context, pem, b"".join(each.public_bytes(Encoding.PEM) for each in x509.load_pem_x509_certificates(pem)))


def authorities_in(directory: Path, now: datetime, warn: Callable[[str], None] = log.warning) -> list[Authority]:
    """Return the authorities in `directory` that can still sign, oldest first. Raises OSError if it is unreadable."""
    found = []
    for number in _numbers(directory):
        try:
            authority = _load(directory / str(number))
        except (FileNotFoundError, ValueError, TypeError, x509.ExtensionNotFound) as error:
            remedy = "restore it from a backup, or delete it and install the new authority on each device"
            warn(f"the certificate authority in {directory / str(number)} is damaged: {error}; {remedy}")
        else:
            if authority.signer.not_valid_after_utc > now + RENEWAL_MARGIN:
                found.append(authority)
    return found


def new_authority(directory: Path, hosts: Sequence[str], now: datetime) -> Authority:
    """Return a new authority for `hosts`, without saving it.

    `hosts` must have a name and an address, because a kind of host that the constraints omit is not restricted.
    """
    assert {is_address(host) for host in hosts} == {False, True}
    root_key, signer_key, constraints = _new_key(), _new_key(), _constraints(hosts)
    title = f"dfs {secrets.token_hex(3)} for {hosts[0]}"[:56]  # devices find an authority by its name

    def certify(name: str, key: ec.EllipticCurvePrivateKey, path_length: int) -> x509.Certificate:
        builder = _builder(_named(name), key, _named(title), root_key, now, AUTHORITY_LIFETIME)
        for extension in (x509.BasicConstraints(ca=True, path_length=path_length), _SIGNS_CERTIFICATES, constraints):
            builder = builder.add_extension(extension, critical=True)
        return builder.sign(root_key, SHA256())

    root, signer = certify(title, root_key, 1), certify(f"{title} signer", signer_key, 0)
    return Authority(directory, tuple(hosts), root, signer, signer_key)


def create_authority(directory: Path, hosts: Sequence[str], now: datetime) -> None:
    """Add a `new_authority` to `directory`, unless another process adds one at the same moment."""
    authority = new_authority(directory, hosts, now)
    signer = to_stored(directory / _SIGNER, _pem(authority.signer_key, authority.signer))
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    target = directory / str(max(_numbers(directory), default=0) + 1)
    draft = Path(tempfile.mkdtemp(dir=directory))
    try:
        _write(draft / _ROOT, authority.pem)
        _write(draft / _SIGNER, signer)
        _write(draft / _HOSTS, "".join(f"{host}\n" for host in hosts).encode())
        draft.rename(target)
    except OSError as error:
        shutil.rmtree(draft, ignore_errors=True)
        if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
            raise
    fsync_path(directory)
    fsync_path(directory.parent)


def _numbers(directory: Path) -> list[int]:
    try:
        return sorted(int(path.name) for path in directory.iterdir() if path.name.isdecimal())
    except FileNotFoundError:
        return []


def _load(directory: Path) -> Authority:
    signer = _read(directory / _SIGNER)
    key = load_pem_private_key(signer, None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise TypeError("its key is of another kind")
    root = x509.load_pem_x509_certificate(read_whole(directory / _ROOT))
    hosts = tuple(read_whole_text(directory / _HOSTS).split())
    if _constraints(hosts) != root.extensions.get_extension_for_class(x509.NameConstraints).value:
        raise ValueError(f"the file {_HOSTS} was changed")
    return Authority(directory, hosts, root, x509.load_pem_x509_certificate(signer), key)


def _constraints(hosts: Sequence[str]) -> x509.NameConstraints:
    """Return constraints that permit `hosts`.

    A permitted name includes all names below it, so these are excluded: a machine may be called `dev` or `app`.
    """
    names = list(dict.fromkeys(host.removeprefix("*.") for host in hosts if not is_address(host)))
    addresses = [x509.IPAddress(ip_network(host)) for host in hosts if is_address(host)]
    below = [x509.DNSName(f".{name}") for name in names if not any(host.endswith(f".{name}") for host in hosts)]
    return x509.NameConstraints([*map(x509.DNSName, names), *addresses], below or None)


def _builder(
    subject: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    issuer: x509.Name,
    issuer_key: ec.EllipticCurvePrivateKey,
    now: datetime,
    lifetime: timedelta,
) -> x509.CertificateBuilder:
    start = now - _BACKDATING
    return (
        x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number(), start, start + lifetime)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), critical=False)
    )


def _named(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])


def _new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def _pem(key: ec.EllipticCurvePrivateKey, *chain: x509.Certificate) -> bytes:
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return private + b"".join(each.public_bytes(Encoding.PEM) for each in chain)


def _read(path: Path) -> bytes:
    return from_stored(path, read_whole(path))


def _write(path: Path, content: bytes) -> None:
    """Replace a file atomically and durably. Only its owner can read it."""
    replace_private_file(path, content, Flush.CONTENT_AND_NAME)
