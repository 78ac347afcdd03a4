"""Identities, certificates and what they sign; hostile certificates."""

import datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.x509.oid import NameOID

from dfs_core.crypto.identity import AddressRecord, Identity, node_id_of_certificate, node_id_of_public_key, verify
from dfs_core.errors import InvalidInput
from dfs_core.limits import ADDRESSES_MAX, CERTIFICATE_BYTES_MAX

ANNA, BERT = Identity.from_seed(b"a" * 32), Identity.from_seed(b"b" * 32)
HERE = ("192.168.1.4:3000", "[fe80::1]:3000", "nas.local:7000")


def test_one_key_has_one_certificate():
    assert Identity.from_seed(b"a" * 32) == ANNA
    assert Identity.from_seed(b"a" * 32).certificate == ANNA.certificate
    assert Identity.generate().node_id != Identity.generate().node_id


def test_a_certificate_signed_by_somebody_else_or_of_another_kind_is_refused():
    private, other = Ed25519PrivateKey.from_private_bytes(b"a" * 32), Ed25519PrivateKey.from_private_bytes(b"b" * 32)
    for change in ({"signer": other}, {"issuer": "y"}, {"signer": other, "issuer": "y"}):
        with pytest.raises(InvalidInput, match="not correctly self-signed"):
            node_id_of_certificate(certificate_of(private, **change))
    with pytest.raises(InvalidInput, match="not an Ed25519 key"):
        node_id_of_certificate(certificate_of(ec.generate_private_key(ec.SECP256R1())))
    with pytest.raises(InvalidInput, match="at most"):  # before it is parsed
        node_id_of_certificate(ANNA.certificate + bytes(CERTIFICATE_BYTES_MAX))


def test_an_identity_round_trips_as_a_file():
    again = Identity.from_pem(ANNA.to_pem())
    assert again == ANNA
    assert again.sign("test", b"tea") == ANNA.sign("test", b"tea")


def test_an_identity_file_with_another_certificate_is_refused():
    private = ANNA.to_pem().split(b"-----BEGIN CERTIFICATE")[0]
    certificate = BERT.to_pem()[BERT.to_pem().index(b"-----BEGIN CERTIFICATE") :]
    with pytest.raises(InvalidInput, match="belongs to another key"):
        Identity.from_pem(private + certificate)


@pytest.mark.parametrize("cut", [0, 10, 60, 118, 200, -40])
def test_a_damaged_identity_file_is_refused(cut):
    with pytest.raises(InvalidInput, match="damaged"):
        Identity.from_pem(ANNA.to_pem()[:cut])


def test_an_identity_file_with_a_key_of_another_kind_is_refused():
    other = ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    with pytest.raises(InvalidInput, match="no Ed25519 key"):
        Identity.from_pem(other + ANNA.to_pem()[ANNA.to_pem().index(b"-----BEGIN CERTIFICATE") :])


def certificate_of(private: Ed25519PrivateKey | ec.EllipticCurvePrivateKey, **change: object) -> bytes:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "x")])
    issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, str(change.get("issuer", "x")))])
    signer = change.get("signer", private)
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(issuer).public_key(private.public_key())
    builder = builder.serial_number(1).not_valid_before(datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC))
    builder = builder.not_valid_after(datetime.datetime(2021, 1, 1, tzinfo=datetime.UTC))
    algorithm = None if isinstance(signer, Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(signer, algorithm).public_bytes(serialization.Encoding.DER)


def test_an_expired_certificate_still_names_its_node():
    private = Ed25519PrivateKey.from_private_bytes(b"a" * 32)
    assert node_id_of_certificate(certificate_of(private)) == ANNA.node_id


def test_a_signature_holds_for_its_key_purpose_and_message_only():
    signature = ANNA.sign("purpose", b"message")
    verify(ANNA.public_key, "purpose", b"message", signature)
    for args in (
        (BERT.public_key, "purpose", b"message", signature),
        (ANNA.public_key, "purposem", b"essage", signature),
        (ANNA.public_key, "purpose", b"messag", signature),
        (ANNA.public_key, "purpose", b"message", signature[:-1]),
        (ANNA.public_key, "purpose", b"message", b""),
        (ANNA.public_key[:-1], "purpose", b"message", signature),
    ):
        with pytest.raises(InvalidInput, match="does not have a valid signature"):
            verify(*args)


def test_invalid_addresses_are_not_signed():
    for addresses in (("nowhere",), ("a;b:1",), tuple(f"a:{n}" for n in range(1, ADDRESSES_MAX + 2))):
        with pytest.raises(InvalidInput):
            AddressRecord.signed(ANNA, addresses, 1)
    for sequence in (-1, 2**64):
        with pytest.raises(InvalidInput):
            AddressRecord.signed(ANNA, HERE, sequence)


def test_a_signed_record_with_invalid_addresses_or_extra_bytes_is_refused():
    """The signer itself may be hostile."""
    for count, rest in ((1, b"\x07nowhere"), (1, b"\x03a:1\x03b:1"), (2, b"\x03a:1"), (1, b"\x03\xff:1"), (255, b"")):
        unsigned = b"dfsA1" + ANNA.public_key + (1).to_bytes(8, "big") + bytes([count]) + rest
        with pytest.raises(InvalidInput, match="address"):
            AddressRecord.decode(unsigned + ANNA.sign("dfs v1 address record", unsigned))


def test_no_repr_shows_the_private_key():
    canary = Identity.from_seed(b"canary-canary-canary-canary-cana")
    shown = repr(canary) + str(canary) + repr([canary])
    assert "canary" not in shown
    assert "Private" not in shown
    assert shown.count(str(canary.node_id)[:12]) == 3


@pytest.mark.parametrize("size", [0, 31, 33])
def test_keys_of_another_size_are_refused(size):
    with pytest.raises(InvalidInput):
        Identity.from_seed(bytes(size))
    with pytest.raises(InvalidInput):
        node_id_of_public_key(bytes(size))
