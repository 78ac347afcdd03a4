"""Data that is sealed, signed or checksummed is either read back unchanged or rejected."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.crypto.identity import AddressRecord, Identity, node_id_of_certificate
from dfs_core.crypto.recovery import SnapshotPointer, open_root, seal_root
from dfs_core.crypto.seal import open_chunk, open_manifest_part, seal, seal_manifest_part
from dfs_core.crypto.secrets import MARKER, ClusterSecrets
from dfs_core.encoding.marker_format import Marker
from dfs_core.errors import InvalidInput, SealBroken, StoreError
from dfs_core.model.content.chunking import pad
from dfs_core.model.ids import Address, ClusterId, VersionId

ANNA = Identity.from_seed(b"a" * 32)
HOME, VERSION = ClusterId(b"h" * 16), VersionId(b"v" * 16)
SECRETS = ClusterSecrets({1: b"1" * 32}, 1)
CHUNK = seal(pad(b"tea", 3), secrets=SECRETS, epoch=1, cluster_id=HOME)
POINTER = SnapshotPointer(HOME, 1, 0, 5, 1234, Address(b"r" * 32), 400, 70_000, b"").signed(ANNA)


def open_part(data: bytes) -> bytes:
    return open_manifest_part(data, secrets=SECRETS, cluster_id=HOME, key="a", version_id=VERSION, part=0)


class Format(NamedTuple):
    """`beginning`: arbitrary bytes after it are tried, too."""

    data: bytes
    read: Callable[[bytes], object]
    beginning: bytes = b""
    may_be_longer: bool = False


FORMATS = {
    "certificate": Format(ANNA.certificate, node_id_of_certificate),
    "address record": Format(AddressRecord.signed(ANNA, ("a:1",), 5).encode(), AddressRecord.decode, b"dfsA1"),
    "snapshot pointer": Format(POINTER.encode(), SnapshotPointer.decode, b"dfsP1"),
    "snapshot root": Format(
        seal_root(b"root", secrets=SECRETS, epoch=1, cluster=HOME, number=5),
        lambda data: open_root(data, secrets=SECRETS, cluster=HOME, number=5),
        b"dfsN1\0\0\0\1",
    ),
    "marker of a folder": Format(
        Marker(HOME, ANNA.node_id, "full", 5).encode(), lambda data: Marker.decode(data, Path("/data/marker")), b"dfsF1"
    ),
    "secrets": Format(SECRETS.encode(), ClusterSecrets.decode, MARKER, may_be_longer=True),  # by zeros of a file system
    "chunk": Format(CHUNK.data, lambda data: open_chunk(data, secret=CHUNK.secret, epoch=1, cluster_id=HOME, length=3)),
    "manifest part": Format(
        seal_manifest_part(b"tea", secrets=SECRETS, epoch=1, cluster_id=HOME, key="a", version_id=VERSION, part=0),
        open_part,
        b"dfsS1\0\0\0\1",
    ),
}
REFUSED = (InvalidInput, SealBroken, StoreError)

# Some flips make the serial number of a certificate negative, about which the parser warns before it refuses it.
pytestmark = pytest.mark.filterwarnings("ignore:Parsed a serial number")


@pytest.mark.parametrize("name", FORMATS)
def test_a_flipped_bit_anywhere_is_noticed(name):
    data, read, *_ = FORMATS[name]
    read(data)
    for place in range(len(data)):
        for bit in range(8) if len(data) < 1000 else [place % 8]:
            damaged = bytearray(data)
            damaged[place] ^= 1 << bit
            with pytest.raises(REFUSED):
                read(bytes(damaged))


@pytest.mark.parametrize("name", FORMATS)
def test_truncated_or_extended_data_is_noticed(name):
    data, read, _, may_be_longer = FORMATS[name]
    for other in (
        *(data[:size] for size in range(len(data))),
        data + b"\1",
        *([] if may_be_longer else [data + b"\0"]),
    ):
        with pytest.raises(REFUSED):
            read(other)


@pytest.mark.parametrize("name", FORMATS)
@given(data=st.binary(max_size=200))
def test_arbitrary_bytes_are_refused(name, data):
    _, read, beginning, _ = FORMATS[name]
    for made in (data, beginning + data):
        with pytest.raises(REFUSED):
            read(made)
