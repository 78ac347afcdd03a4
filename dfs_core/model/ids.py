"""Identifiers, keys, and the partitions of the chunk address space.

An id is validated once, when it is created, so code that receives one need not check it again. It has a fixed number of
bytes and prints as lower-case hex, so even an id from a peer is safe to use in a path.

A key is the path-like name under which a user stores a file. A partition contains the chunks whose addresses share
their first 12 bits.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import ClassVar, NamedTuple, Self, TypeVar

import msgspec
from blake3 import blake3

from dfs_core.errors import InvalidInput
from dfs_core.limits import KEY_BYTES_MAX
from dfs_core.problems.advice import Explanation

PARTITION_COUNT = 4096
SHORT_HEX = 12
FOLDER_PART = "‛folder"  # last part of the key that stores a folder's permissions; such a key is not a file
UPLOADS = "‛uploads/"  # prefix of the parts of multipart uploads, which listings omit by default
HIDDEN_STATE = f"{UPLOADS}~"  # prefix of the hidden keys that are not parts, such as the checkpoint of a gateway
UPLOAD_BUCKET, UPLOAD_KEY = "dfs-bucket", "dfs-key"  # attributes of the first key of a multipart upload
IMPORT_RECORDS = f"{HIDDEN_STATE}import-"  # prefix of the records of `dfs-core import`, which are kept for a year


class _Id(msgspec.Struct, frozen=True, order=True):
    digest: bytes
    size: ClassVar[int] = 32

    def __post_init__(self) -> None:
        if type(self.digest) is not bytes or len(self.digest) != self.size:
            raise InvalidInput(f"a {type(self).__name__} must be {self.size} bytes, got {len(self.digest)}")

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse an id from upper- or lower-case hex. Raises InvalidInput if `text` is anything else."""
        try:
            digest = bytes.fromhex(text)
        except ValueError:
            digest = b""
        if len(digest) != cls.size or len(text) != 2 * cls.size:  # fromhex ignores spaces and line ends
            raise InvalidInput(f"not a {cls.__name__}: {text!r} (expected {2 * cls.size} hex digits)")
        return cls(digest)

    def __str__(self) -> str:
        return self.digest.hex()

    @property
    def short(self) -> str:
        """The first SHORT_HEX hex digits of the id, for display."""
        return self.digest.hex()[:SHORT_HEX]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.short})"


class Address(_Id, frozen=True):
    """The address of a chunk: the BLAKE3 digest of its encrypted bytes."""

    @classmethod
    def of(cls, sealed: bytes | bytearray | memoryview) -> Address:
        return cls(blake3(sealed).digest())

    @property
    def partition(self) -> int:
        """The partition of this chunk address: its first 12 bits (0 to 4095). Chunks are stored and audited by
        partition.
        """
        return int.from_bytes(self.digest[:2], "big") >> 4


def split_addresses(packed: bytes) -> list[bytes]:
    """Split concatenated chunk addresses, as found in a message or a manifest page, into a list."""
    return [packed[at : at + Address.size] for at in range(0, len(packed), Address.size)]


class NodeId(_Id, frozen=True):
    """The id of a node: the BLAKE3 digest of its public key (DER SubjectPublicKeyInfo)."""


class ClusterId(_Id, frozen=True):
    """The id of a cluster, chosen at random when the cluster is created.

    The id also records defaults of the cluster, each as a checksum of the preceding bytes: compression in the last four
    bytes, and in the ids that 0.13.0 to 0.17.0 have created, placement groups in bytes 8 to 11.
    """

    size: ClassVar[int] = 16

    def with_compression(self) -> ClusterId:
        """Return an id like this one for which `compresses_by_default` is true."""
        start = self.digest[:-4]
        return ClusterId(start + blake3(b"dfs compress" + start).digest(4))

    @property
    def compresses_by_default(self) -> bool:
        """Whether the setting `compress` is on in this cluster until somebody changes it."""
        return self == self.with_compression()

    @property
    def groups_by_default(self) -> bool:
        """Whether this cluster turns on placement groups by itself."""
        return self.digest[8:12] == blake3(b"dfs groups" + self.digest[:8]).digest(4)


class VersionId(_Id, frozen=True):
    """The random id of a file version. It also identifies the upload, its commit command and its manifest."""

    size: ClassVar[int] = 16


def check_key(text: str) -> str:
    """Return `text` if it is a valid key, otherwise raise InvalidInput.

    A key is 1 to 4096 bytes of UTF-8 without NUL. No part between slashes may be empty, "." or "..", so that a tree of
    keys can always be written below a local directory. Spaces, newlines, leading dashes and any script are allowed.
    """
    if not isinstance(text, str):
        raise TypeError(f"a key must be a str, not {text!r}")
    try:
        size = len(text.encode("utf-8"))
    except UnicodeEncodeError:
        raise InvalidInput(f"a key must be valid UTF-8: {text!r}") from None
    if not 0 < size <= KEY_BYTES_MAX:
        raise InvalidInput(f"a key must have 1 to {KEY_BYTES_MAX} bytes, this one has {size}")
    if "\0" in text:
        raise InvalidInput("a key cannot contain a NUL character")
    if why := _slash_explanation(text):
        error = InvalidInput(why.within(f"not a key: {text!r}; "))
        error.invalid_key = text
        raise error
    return text


def is_hidden(key: str) -> bool:
    """Return whether `key` is a part of an unfinished multipart upload, which listings hide."""
    return key.startswith(UPLOADS)


def normal_forms(key: str) -> list[str]:
    """Return `key` and its Unicode normal forms, without duplicates: NFC (as typed) and NFD (as on macOS)."""
    import unicodedata  # imported late: most commands only validate keys

    return list(dict.fromkeys((key, to_nfc(key), unicodedata.normalize("NFD", key))))


def to_nfc(text: str) -> str:
    """Return `text` in Unicode NFC. A node finds a key by any of its normal forms, so compare keys in this form."""
    if text.isascii():
        return text
    import unicodedata

    return unicodedata.normalize("NFC", text)


def known_normal_form(key: str, known: Callable[[str], object]) -> str:
    """Return the first Unicode normal form of `key` for which `known` is true, or `key` itself if there is none."""
    found = normal_forms(key)
    return key if len(found) == 1 else next((one for one in found if known(one)), key)


_VALID = Explanation()


def slash_error(text: str) -> str:
    """Return why the slashes or dots in a key are invalid, with a suggested key, or "" if they are valid."""
    return str(_slash_explanation(text))


def _slash_explanation(text: str) -> Explanation:
    parts = text.split("/")
    if not {"", ".", ".."}.intersection(parts):
        return _VALID
    meant = "/".join(part for part in parts if part not in ("", "."))
    why = "a key's parts cannot be empty, '.' or '..'"
    if text.startswith("/"):
        why = "a key cannot begin with '/'"
    elif text.endswith("/"):
        why = "a key cannot end with '/'"
    is_plain = meant and ".." not in parts and "://" not in text
    return Explanation(why, f"did you mean {meant!r}?" if is_plain else "", "; ")


Value = TypeVar("Value")


def as_list(given: Value | Iterable[Value], kind: type[Value]) -> list[Value]:
    """Convert an argument that is either one value or an iterable of values to a list.

    Raises TypeError if a value is not of type `kind`. A string is itself a sequence of strings, so without this
    function `remove("ab")` would remove the keys `a` and `b`.
    """
    if isinstance(given, kind):
        return [given]
    if isinstance(given, str | bytes) or not isinstance(given, Iterable):
        raise TypeError(f"the argument must be a {kind.__name__} or a list of them, not {given!r}")
    values = list(given)
    for value in values:
        if not isinstance(value, kind):
            raise TypeError(f"each item of the list argument must be a {kind.__name__}, not {value!r}")
    return values


DIGEST_BYTES = 16
_MODULUS = 2 ** (8 * DIGEST_BYTES)
_BITS = 8 * Address.size - (PARTITION_COUNT - 1).bit_length()  # bits of an address that follow its partition number


class PartitionSum(NamedTuple):
    """A 20-byte checksum of a node's chunks in one partition. Nodes with equal sums hold the same chunks.

    The digest is the sum, modulo 2^128, of the last 16 bytes of each address, which are uniformly distributed. It does
    not depend on the order of the chunks, and a deleted chunk can be subtracted. It need not resist deliberate
    collisions, since an attacker who can choose chunks can also delete them.
    """

    digest: int = 0
    chunks: int = 0

    def plus(self, address: bytes) -> PartitionSum:
        """Return this checksum with the chunk at `address` added."""
        return PartitionSum((self.digest + digest_term(address)) % _MODULUS, self.chunks + 1)

    def minus(self, address: bytes) -> PartitionSum:
        """Return this checksum with the chunk at `address` subtracted."""
        return PartitionSum((self.digest - digest_term(address)) % _MODULUS, self.chunks - 1)

    def joined(self, other: PartitionSum) -> PartitionSum:
        """Return the checksum of these chunks together with those of `other`, which must be different chunks."""
        return PartitionSum((self.digest + other.digest) % _MODULUS, self.chunks + other.chunks)


EMPTY_SUM = PartitionSum()


def digest_term(address: bytes) -> int:
    """Return what a chunk contributes to its partition's checksum: the last 16 bytes of `address`, as an integer."""
    return int.from_bytes(address[-DIGEST_BYTES:], "big")


def sum_of(addresses: Iterable[bytes]) -> PartitionSum:
    """Return the checksum of a set of chunks. `addresses` must be distinct."""
    digest = chunks = 0
    for address in addresses:
        digest += digest_term(address)
        chunks += 1
    return PartitionSum(digest % _MODULUS, chunks)


def partition_of(address: bytes) -> int:
    """Return the partition number of `address`: its first 12 bits."""
    return int.from_bytes(address[:2], "big") >> 4


def partition_bounds(partition: int) -> tuple[bytes, bytes]:
    """Return the lowest and the highest address in a partition."""
    first = partition << _BITS
    return first.to_bytes(Address.size, "big"), (first + (1 << _BITS) - 1).to_bytes(Address.size, "big")


def runs_of(partitions: Sequence[int]) -> Iterator[range]:
    """Group consecutive partition numbers into ranges."""
    start = 0
    for end in range(1, len(partitions) + 1):
        if end == len(partitions) or partitions[end] != partitions[end - 1] + 1:
            yield range(partitions[start], partitions[end - 1] + 1)
            start = end


def before_partition(partition: int) -> Address | None:
    """Return the address just before a partition, to pass as `after` to a listing. Returns None for partition 0."""
    return None if partition == 0 else Address(partition_bounds(partition - 1)[1])
