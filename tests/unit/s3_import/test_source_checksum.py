"""An import checks each download against the source's checksum, also if the source does not say what kind it is."""

from base64 import b64encode
from zlib import crc32

import pytest

from dfs_core.errors import DfsError
from dfs_core.s3_import.source_checksum import SourceChecksum, parts_to_measure

CRC = "x-amz-checksum-crc32"
WHOLE = b64encode(crc32(b"abcdefg").to_bytes(4)).decode()
COMPOSITE = b64encode(crc32(b"".join(crc32(part).to_bytes(4) for part in (b"abc", b"defg"))).to_bytes(4)).decode()


def checked(headers, *blocks):
    checksum = SourceChecksum(headers, [3, 4][: parts_to_measure(headers)])
    for block in blocks:
        checksum.update(block)
    return checksum.attributes()[CRC]


@pytest.mark.parametrize(("sent", "stored"), [(WHOLE, WHOLE), (COMPOSITE, f"{COMPOSITE}-2")])
def test_a_multipart_object_may_have_either_kind_of_checksum_but_not_other_data(sent, stored):
    headers = {"etag": '"tag-2"', CRC: sent}
    assert checked(headers, b"ab", b"cde", b"fg") == stored
    with pytest.raises(DfsError, match="does not match"):
        checked(headers, b"abcdefG")


@pytest.mark.parametrize("headers", [{"etag": '"tag"'}, {"etag": '"tag-2"', "x-amz-checksum-type": "FULL_OBJECT"}])
def test_other_objects_must_match_as_a_whole(headers):
    with pytest.raises(DfsError, match="does not match"):
        checked({**headers, CRC: COMPOSITE}, b"abcdefg")
