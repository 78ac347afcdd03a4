"""Certificates with chosen dates, by the clock of the test."""

import time
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.support.certificates import general_name


def dated_certificate(key, subject, issuer, days, hosts=()):
    """Return a certificate in PEM, which is valid for `hosts` between the two `days` from now."""
    now = datetime.fromtimestamp(time.time(), UTC)
    names = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (issuer, subject))
    dates = (now + timedelta(days=each) for each in days)
    builder = x509.CertificateBuilder(*names, key.public_key(), x509.random_serial_number(), *dates)
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(general_name, hosts)), critical=False)
    return builder.sign(key, SHA256()).public_bytes(Encoding.PEM)


def dated_chain(folder, days, *chain, hosts=()):
    """Write a key, its certificate from "issuer", and `chain` (subject, issuer, days) to one file, and return it."""
    key = ec.generate_private_key(ec.SECP256R1())
    parts = [dated_certificate(key, *each) for each in (("localhost", "issuer", days, hosts), *chain)]
    file = folder / "gateway.pem"
    file.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + b"".join(parts))
    return file
