"""Certificates for HTTPS on this machine."""

import subprocess
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from unittest.mock import patch

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.support.programs import found


def general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def self_signed(folder: Path, hosts: Sequence[str] = ("127.0.0.1",)) -> Path:
    """Write a self-signed certificate for `hosts` and its private key to one PEM file, and return its path."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "127.0.0.1")])
    now = datetime.now(UTC)
    serial = x509.random_serial_number()
    builder = x509.CertificateBuilder(name, name, key.public_key(), serial, now, now + timedelta(days=1))
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(general_name, hosts)), critical=False)
    made = builder.sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path = folder / "certificate.pem"
    path.write_bytes(made.public_bytes(pem) + private)
    return path


def is_accepted_by_gnutls(chain: str, host: str, authority: str, folder: Path) -> bool:
    """Return whether GnuTLS accepts the PEM certificates `chain` for `host`, on a device that trusts `authority`."""
    (folder / "authority.crt").write_text(authority)
    options = [f"--verify-hostname={host}", f"--verify-purpose={x509.OID_SERVER_AUTH.dotted_string}"]
    command = [found("certtool"), "--verify", f"--load-ca-certificate={folder}/authority.crt", *options]
    return subprocess.run(command, input=chain, text=True, capture_output=True).returncode == 0


def as_in_0_15():
    """Return a context in which gateways' certificates get a common name, as they did in that release."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "dfs gateway")])
    return patch("dfs_core.tls.certificate_authority.SERVER_SUBJECT", name)
