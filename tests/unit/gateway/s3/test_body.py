"""Request bodies: plain or aws-chunked, signed or unsigned, with digests in headers or trailers."""

import asyncio
import hashlib
import io
from base64 import b64encode
from zlib import crc32

import pytest
from botocore.httpchecksum import AwsChunkedWrapper, Crc32Checksum
from botocore.session import get_session

from dfs_core.gateway.s3 import body as bodies
from dfs_core.gateway.s3.body import Body
from dfs_core.gateway.s3.checksums import ELEMENTS, combined, hasher
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.signing import SignedRequest, read_claim
from tests.unit.gateway.conftest import Content


async def read(body: Body) -> bytes:
    return b"".join([block async for block in body])


async def refusal(sent: bytes, headers: dict[str, str]) -> str:
    """Empty: the body was accepted."""
    try:
        await read(Body(Content(sent), headers))
    except S3Error as error:
        return error.code
    return ""


def base64(digest: bytes) -> str:
    return b64encode(digest).decode()


DATA = b"some bytes" * 30_000


async def test_a_plain_body_is_checked_against_its_length_and_digests():
    headers = {
        "content-length": str(len(DATA)),
        "content-md5": base64(hashlib.md5(DATA).digest()),
        "x-amz-content-sha256": hashlib.sha256(DATA).hexdigest(),
        "x-amz-checksum-crc32": base64(crc32(DATA).to_bytes(4)),
    }
    body = Body(Content(DATA), headers)
    assert await read(body) == DATA
    assert (body.checksum, body.digests["md5"]) == ("crc32", hashlib.md5(DATA).digest())
    other = DATA[:-1] + b"!"
    for name, code in (
        ("content-md5", "BadDigest"),
        ("x-amz-content-sha256", "XAmzContentSHA256Mismatch"),
        ("x-amz-checksum-crc32", "BadDigest"),
    ):
        assert await refusal(other, {"content-length": str(len(DATA)), name: headers[name]}) == code
    assert await refusal(DATA[:-1], headers) == "IncompleteBody"
    assert await refusal(DATA, {"content-length": "1", "content-md5": "AAAA"}) == "InvalidDigest"


@pytest.mark.parametrize("step", [1, 7, 1 << 20])
async def test_the_trailer_of_botocore_is_checked(step):
    data = DATA[: 3000 if step < 10 else None]
    wrapped = AwsChunkedWrapper(io.BytesIO(data), Crc32Checksum, "x-amz-checksum-crc32", chunk_size=1000).read()
    headers = {
        "transfer-encoding": "chunked",
        "x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "x-amz-trailer": "x-amz-checksum-crc32",
        "x-amz-decoded-content-length": str(len(data)),
    }
    body = Body(Content(wrapped, step), headers)
    assert await read(body) == data
    assert body.digests["crc32"] == crc32(data).to_bytes(4)
    assert await refusal(wrapped.replace(b"some", b"same", 1), headers) == "BadDigest"
    assert await refusal(wrapped[:-40], headers) in ("IncompleteBody", "InvalidRequest")
    assert await refusal(wrapped, {**headers, "x-amz-decoded-content-length": "5"}) == "IncompleteBody"
    assert await refusal(b"x" * 9000, headers) == "IncompleteBody"


async def test_chunks_that_arrive_together_are_passed_on_together():
    chunks = [DATA[at : at + 10_000] for at in range(0, len(DATA), 10_000)]
    sent = b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in [*chunks, b""])
    headers = {"x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "x-amz-decoded-content-length": "300000"}
    body = Body(Content(sent, len(sent) // 3 + 1), headers)
    passed_on = [block async for block in body]
    assert b"".join(passed_on) == DATA
    assert len(passed_on) == 3, "one block for each of the three reads"


# The example "Signature calculations: transferring payload in multiple chunks" of the S3 documentation.
EXAMPLE_SECRET = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
EXAMPLE_HEADERS = {
    "host": "s3.amazonaws.com",
    "x-amz-date": "20130524T000000Z",
    "x-amz-storage-class": "REDUCED_REDUNDANCY",
    "authorization": (
        "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,"
        "SignedHeaders=content-encoding;content-length;host;x-amz-content-sha256;x-amz-date;"
        "x-amz-decoded-content-length;x-amz-storage-class,"
        "Signature=4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9"
    ),
    "x-amz-content-sha256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
    "content-encoding": "aws-chunked",
    "x-amz-decoded-content-length": "66560",
    "content-length": "66824",
}
EXAMPLE_CHUNKS = [
    (65536, "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648"),
    (1024, "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497"),
    (0, "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9"),
]


async def test_signed_chunks_match_the_documented_example():
    request = SignedRequest("PUT", "/examplebucket/chunkObject.txt", [], EXAMPLE_HEADERS)
    claim = read_claim(request, 1369353600)
    claim.check(request, EXAMPLE_SECRET)
    sent = b"".join(
        b"%x;chunk-signature=%s\r\n%s\r\n" % (size, mark.encode(), b"a" * size) for size, mark in EXAMPLE_CHUNKS
    )
    assert len(sent) == 66824
    assert await read(Body(Content(sent), EXAMPLE_HEADERS, claim, EXAMPLE_SECRET)) == b"a" * 66560
    with pytest.raises(S3Error, match="chunk"):
        await read(Body(Content(sent.replace(b"aaa", b"aab", 1)), EXAMPLE_HEADERS, claim, EXAMPLE_SECRET))


async def test_a_sender_that_is_too_slow_is_disconnected():

    class Slow:
        async def readany(self) -> bytes:
            await asyncio.sleep(bodies.STALL_TIMEOUT_S / 10)
            return b"x"

    with pytest.raises(S3Error) as refused:
        await read(Body(Slow(), {"content-length": "1000000"}))
    assert refused.value.code == "RequestTimeout"


@pytest.mark.parametrize("name", ["crc32", "crc32c", "crc64nvme"])
def test_checksums_of_parts_combine_to_that_of_the_object(name):
    def digest(data: bytes) -> bytes:
        one = hasher(name)
        one.update(data)
        return one.digest()

    parts = [DATA[:1000], DATA[1000:77777], DATA[77777:]]
    assert combined(name, [(digest(part), len(part)) for part in parts], True) == base64(digest(DATA))
    of_digests = base64(digest(b"".join(digest(part) for part in parts)))
    assert combined(name, [(digest(part), len(part)) for part in parts], False) == f"{of_digests}-3"


def test_checksums_match_the_specifications():
    known = {"crc32": "cbf43926", "crc32c": "e3069283", "crc64nvme": "ae8b14860a799888"}
    for name, digest in known.items():
        one = hasher(name)
        one.update(b"12345")
        one.update(b"6789")
        assert one.digest().hex() == digest


PUT = get_session().get_service_model("s3").operation_model("PutObject").input_shape.members
HEADERS = {member.serialization["name"]: name for name, member in PUT.items() if name.startswith("Checksum")}
HEADERS = {header: name for header, name in HEADERS.items() if header.startswith("x-amz-checksum-")}


@pytest.mark.parametrize("header", HEADERS)
async def test_no_checksum_of_other_bytes_is_accepted(header):
    name = header.removeprefix("x-amz-checksum-")
    digest = hashlib.new(name, b"other").digest() if name in hashlib.algorithms_available else b"\1" * 8
    wrong = b64encode(digest).decode()
    wanted = "BadDigest" if header in ELEMENTS else "NotImplemented"
    assert await refusal(b"x", {"content-length": "1", header: wrong}) == wanted
    behind = {
        "x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "x-amz-decoded-content-length": "1",
        "x-amz-trailer": header,
    }
    assert await refusal(f"1\r\nx\r\n0\r\n{header}:{wrong}\r\n\r\n".encode(), behind) == wanted
    assert ELEMENTS.get(header, HEADERS[header]) == HEADERS[header], "its name in documents"


async def test_two_headers_for_md5_are_both_checked():
    right, wrong = (b64encode(hashlib.md5(data).digest()).decode() for data in (b"x", b"other"))
    for one, other in ((right, wrong), (wrong, right)):
        headers = {"content-length": "1", "content-md5": one, "x-amz-checksum-md5": other}
        assert await refusal(b"x", headers) == "BadDigest"
    assert not await refusal(b"x", {"content-length": "1", "content-md5": right, "x-amz-checksum-md5": right})
