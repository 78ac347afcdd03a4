"""Node identities: an Ed25519 key, its TLS certificate, and signatures made with it.

A NodeId is the BLAKE3 digest of the public key in DER (SubjectPublicKeyInfo). The certificate only carries the key: it
is self-signed, valid from 1970 to 9999, and depends only on the key, so creating it again gives the same bytes. It
grants no permissions; only the member list does.

Every signature is bound to a purpose. The signed bytes are the length of the purpose (u8), the purpose, and the
message.

    address record   "dfsA1" | public key 32 | sequence u64 | count u8 | count × (length u8 | host:port) | signature 64

A node signs its own addresses, so that other nodes can forward them. The record with the highest sequence number wins.
"""

from __future__ import annotations

import datetime
import struct
from dataclasses import dataclass, field

from blake3 import blake3
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from dfs_core.errors import InvalidInput
from dfs_core.limits import CERTIFICATE_BYTES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import check_addresses

PUBLIC_KEY_BYTES = 32
SIGNATURE_BYTES = 64
SEED_BYTES = 32
RECORD_MARKER = b"dfsA1"
_RECORD_PURPOSE = "dfs v1 address record"
_RECORD = struct.Struct(">5s32sQB")
_SPKI_PREFIX = bytes.fromhex("302a300506032b6570032100")  # RFC 8410: Ed25519, then the 32 bytes of the key
_SIGNATURE_HEADER = bytes.fromhex("034100")  # DER: a bit string of 64 bytes, no bit unused
_FIRST_DAY = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
_LAST_SECOND = datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=datetime.UTC)
_Pem, _Der = serialization.Encoding.PEM, serialization.Encoding.DER


def node_id_of_public_key(public_key: bytes) -> NodeId:
    """Return the NodeId of a raw Ed25519 public key of 32 bytes."""
    if len(public_key) != PUBLIC_KEY_BYTES:
        raise InvalidInput(
            f"a node's public key is invalid: it must have {PUBLIC_KEY_BYTES} bytes, not {len(public_key)}"
        )
    return NodeId(blake3(_SPKI_PREFIX + public_key).digest())


@dataclass(frozen=True, slots=True, repr=False)
class Identity:
    """The private key and certificate of a node or an operator. The repr shows only the NodeId."""

    node_id: NodeId
    certificate: bytes  # DER
    _private: Ed25519PrivateKey = field(compare=False)

    def __repr__(self) -> str:
        return f"Identity({self.node_id.short})"

    @classmethod
    def generate(cls) -> Identity:
        """Generate a new random identity."""
        return cls._of(Ed25519PrivateKey.generate())

    @classmethod
    def from_seed(cls, seed: bytes) -> Identity:
        """Build the identity for a 32-byte private key. Used for the recovery authority and in tests."""
        if len(seed) != SEED_BYTES:
            raise InvalidInput(f"internal error: a private key must have {SEED_BYTES} bytes, not {len(seed)}")
        return cls._of(Ed25519PrivateKey.from_private_bytes(seed))

    @classmethod
    def _of(cls, private: Ed25519PrivateKey) -> Identity:
        node_id = node_id_of_public_key(private.public_key().public_bytes_raw())
        return cls(node_id, _self_signed(private, node_id), private)

    @property
    def public_key(self) -> bytes:
        """The raw Ed25519 public key, 32 bytes."""
        return self._private.public_key().public_bytes_raw()

    def to_pem(self) -> bytes:
        """Return the unencrypted private key (PKCS #8) and the certificate as PEM. Store the result with mode 0600."""
        private = self._private.private_bytes(_Pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        return private + x509.load_der_x509_certificate(self.certificate).public_bytes(_Pem)

    @classmethod
    def from_pem(cls, pem: bytes) -> Identity:
        """Parse the result of `to_pem`. Raises InvalidInput unless it is an Ed25519 key with its certificate."""
        try:
            private = serialization.load_pem_private_key(pem, None)
            certificate = x509.load_pem_x509_certificate(pem).public_bytes(_Der)
        except (ValueError, TypeError, UnsupportedAlgorithm):
            raise InvalidInput("the identity file is damaged or was not written by dfs") from None
        if not isinstance(private, Ed25519PrivateKey):
            raise InvalidInput("the identity file is invalid: it holds no Ed25519 key")
        node_id = node_id_of_public_key(private.public_key().public_bytes_raw())
        if node_id_of_certificate(certificate) != node_id:
            raise InvalidInput("the identity file is invalid: its certificate belongs to another key")
        return cls(node_id, certificate, private)

    def sign(self, purpose: str, message: bytes) -> bytes:
        """Return a deterministic 64-byte signature of `message` that is valid only for `purpose`."""
        return self._private.sign(_signed_bytes(purpose, message))


def verify(public_key: bytes, purpose: str, message: bytes, signature: bytes) -> None:
    """Raise InvalidInput unless the owner of the raw `public_key` signed `message` for `purpose`."""
    try:
        Ed25519PublicKey.from_public_bytes(public_key).verify(signature, _signed_bytes(purpose, message))
    except (InvalidSignature, ValueError):
        raise InvalidInput(f"a signed message of type {purpose!r} does not have a valid signature") from None


def public_key_of_certificate(der: bytes) -> bytes:
    """Verify a self-signed certificate and return its raw public key.

    Raises InvalidInput unless `der` is exactly one certificate of an Ed25519 key with a valid signature by this key.
    Dates are not checked, so that a machine without a working clock can still be repaired.
    """
    if len(der) > CERTIFICATE_BYTES_MAX:
        raise InvalidInput(
            f"a node's certificate is too large: it can have at most {CERTIFICATE_BYTES_MAX} bytes, not {len(der)}"
        )
    try:
        certificate = x509.load_der_x509_certificate(der)
        public = certificate.public_key()
        certificate.verify_directly_issued_by(certificate)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion):
        raise InvalidInput("a node's certificate is malformed or not correctly self-signed") from None
    if not isinstance(public, Ed25519PublicKey):
        raise InvalidInput("a node's certificate is invalid: its key is not an Ed25519 key")
    # The number of unused bits before the signature is not signed, and the parser accepts several values.
    if not der.endswith(_SIGNATURE_HEADER + certificate.signature):
        raise InvalidInput("a node's certificate is invalid: it is not in canonical encoding")
    return public.public_bytes_raw()


def node_id_of_certificate(der: bytes) -> NodeId:
    """Return the NodeId of a certificate's key. Raises InvalidInput unless it is a self-signed Ed25519 certificate."""
    return node_id_of_public_key(public_key_of_certificate(der))


@dataclass(frozen=True, slots=True)
class AddressRecord:
    """A node's network addresses, signed by that node. Create it with `signed` or `decode`, which validate it."""

    public_key: bytes
    addresses: tuple[str, ...]
    sequence: int
    signature: bytes

    @property
    def node(self) -> NodeId:
        """The id of the node that signed this record."""
        return node_id_of_public_key(self.public_key)

    @classmethod
    def signed(cls, identity: Identity, addresses: tuple[str, ...], sequence: int) -> AddressRecord:
        """Sign the addresses ("host:port") of `identity`. A record with a higher `sequence` replaces this record."""
        unsigned = _record_bytes(identity.public_key, check_addresses(addresses), sequence)
        return cls(identity.public_key, addresses, sequence, identity.sign(_RECORD_PURPOSE, unsigned))

    def encode(self) -> bytes:
        """Encode the record with its signature, so that any node can forward it."""
        return _record_bytes(self.public_key, self.addresses, self.sequence) + self.signature

    @classmethod
    def decode(cls, data: bytes) -> AddressRecord:
        """Decode and verify a record. Raises InvalidInput if it is malformed or the signature is wrong."""
        if len(data) < _RECORD.size + SIGNATURE_BYTES or not data.startswith(RECORD_MARKER):
            raise InvalidInput("not an address record")
        unsigned, signature = data[:-SIGNATURE_BYTES], data[-SIGNATURE_BYTES:]
        _, public_key, sequence, count = _RECORD.unpack_from(unsigned)
        verify(public_key, _RECORD_PURPOSE, unsigned, signature)
        return cls(public_key, _read_addresses(unsigned[_RECORD.size :], count), sequence, signature)


def pack_addresses(addresses: tuple[str, ...]) -> bytes:
    """Encode network addresses, each prefixed with its length as one byte."""
    encoded = [address.encode("ascii") for address in addresses]
    return b"".join(bytes([len(address)]) + address for address in encoded)


def _read_addresses(data: bytes, count: int) -> tuple[str, ...]:
    addresses, rest = unpack_addresses(data, count)
    if rest:
        raise InvalidInput("malformed list of network addresses: it has extra bytes at the end")
    return addresses


def unpack_addresses(data: bytes, count: int) -> tuple[tuple[str, ...], bytes]:
    """Decode `count` network addresses, and return them and the remaining bytes.

    Raises InvalidInput if the data is truncated or an address is invalid.
    """
    addresses = []
    for _ in range(count):
        if not data or len(data) <= data[0]:
            raise InvalidInput("malformed list of network addresses: an address is truncated")
        try:
            addresses.append(data[1 : 1 + data[0]].decode("ascii"))
        except UnicodeDecodeError:
            raise InvalidInput("malformed list of network addresses: an address is not plain ASCII") from None
        data = data[1 + data[0] :]
    return check_addresses(tuple(addresses)), data


def _record_bytes(public_key: bytes, addresses: tuple[str, ...], sequence: int) -> bytes:
    if not 0 <= sequence < 2**64:
        raise InvalidInput(
            f"internal error: the sequence number of an address record must be 0 to 2^64 − 1, not {sequence}"
        )
    return _RECORD.pack(RECORD_MARKER, public_key, sequence, len(addresses)) + pack_addresses(addresses)


def _signed_bytes(purpose: str, message: bytes) -> bytes:
    name = purpose.encode()
    return bytes([len(name)]) + name + message


def _self_signed(private: Ed25519PrivateKey, node_id: NodeId) -> bytes:
    """Create the self-signed certificate of a key, in DER.

    OpenSSL's strict mode requires these extensions for a self-signed certificate. The serial number is taken from the
    NodeId, and Ed25519 signatures are deterministic, so equal keys have equal certificates.
    """
    public = private.public_key()
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, node_id.short)])
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
    purposes = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    subject_key = x509.SubjectKeyIdentifier.from_public_key(public)
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(public)
        .serial_number(int.from_bytes(node_id.digest[:16], "big") | 1)
        .not_valid_before(_FIRST_DAY)
        .not_valid_after(_LAST_SECOND)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(purposes, critical=False)
        .add_extension(subject_key, critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject_key), critical=False)
        .sign(private, None)
        .public_bytes(_Der)
    )
