"""An import checks each download against the source's checksum, also if the source does not say what kind it is."""

from base64 import b64encode
from zlib import crc32

import pytest

from dfs_core.errors import DfsError
from dfs_core.s3_import.source import SourceBucket
from dfs_core.s3_import.source_checksum import SourceChecksum, parts_to_measure

CRC = "x-amz-checksum-crc32"
WHOLE = b64encode(crc32(b"abcdefg").to_bytes(4)).decode()
COMPOSITE = b64encode(crc32(b"".join(crc32(part).to_bytes(4) for part in (b"abc", b"defg"))).to_bytes(4)).decode()


def checked(headers, *blocks):
    checksum = SourceChecksum(headers, [3, 4][: parts_to_measure(headers)])
    for block in blocks:
        checksum.update(block)
    return checksum.attributes()[CRC]


@pytest.mark.parametrize(
    ("sent", "stored"), [(WHOLE, WHOLE), (COMPOSITE, f"{COMPOSITE}-2"), (f"{COMPOSITE}-2", f"{COMPOSITE}-2")]
)
def test_a_multipart_object_may_have_either_kind_of_checksum_but_not_other_data(sent, stored):
    headers = {"etag": '"tag-2"', CRC: sent}
    assert checked(headers, b"ab", b"cde", b"fg") == stored
    with pytest.raises(DfsError, match="does not match"):
        checked(headers, b"abcdefG")


@pytest.mark.parametrize("headers", [{"etag": '"tag"'}, {"etag": '"tag-2"', "x-amz-checksum-type": "FULL_OBJECT"}])
def test_other_objects_must_match_as_a_whole(headers):
    with pytest.raises(DfsError, match="does not match"):
        checked({**headers, CRC: COMPOSITE}, b"abcdefg")


async def test_a_multipart_object_that_is_damaged_on_the_way_is_not_imported(moving, monkeypatch):
    await moving.ask("create_bucket", Bucket="films")
    upload = {"Bucket": "films", "Key": "a", "ChecksumAlgorithm": "CRC32"}
    upload["UploadId"] = (await moving.ask("create_multipart_upload", **upload))["UploadId"]
    parts = []
    for number, body in enumerate((bytes(5 << 20), b"end"), 1):
        sent = await moving.ask("upload_part", PartNumber=number, Body=body, **upload)
        parts.append({"PartNumber": number, "ETag": sent["ETag"], "ChecksumCRC32": sent["ChecksumCRC32"]})
    del upload["ChecksumAlgorithm"]
    await moving.ask("complete_multipart_upload", MultipartUpload={"Parts": parts}, **upload)
    content = SourceBucket.content

    async def damaged(self, found):
        real = await content(self, found)
        return real._replace(blocks=(block.replace(b"d", b"D") async for block in real.blocks))

    with monkeypatch.context() as patched:
        patched.setattr(SourceBucket, "content", damaged)
        assert (await moving.move(source="films")).failed == 1
    assert "new/a: the downloaded data does not match the source's checksum" in moving.said
    assert (await moving.move(source="films")).copied == 1
