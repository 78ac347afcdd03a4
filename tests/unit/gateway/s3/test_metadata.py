"""Ranges, conditions and the attributes of an object."""

from datetime import datetime
from email.utils import parsedate_to_datetime

import msgspec
import pytest

from dfs_core.client import KeyEntry
from dfs_core.gateway.s3 import metadata
from dfs_core.gateway.s3.buckets import timestamp
from dfs_core.gateway.s3.errors import S3Error


def entry(**attributes: str) -> KeyEntry:
    """Version 7, stored on Tue, 02 Jan 2024 03:04:05 GMT."""
    return KeyEntry("b/k", 7, 1000, 0, 0, 1704164645_900, 1, hash="ab" * 32, attributes=attributes)


@pytest.mark.parametrize(
    ("text", "span"),
    [
        ("bytes=0-9", (0, 10)),
        ("bytes=990-", (990, 1000)),
        ("bytes=990-5000", (990, 1000)),
        ("bytes=-10", (990, 1000)),
        ("bytes=-5000", (0, 1000)),
        ("bytes=9-0", None),
        ("bytes=0-1,5-6", None),
        ("bytes=-", None),
        ("lines=0-1", None),
    ],
)
def test_an_invalid_range_is_ignored(text, span):
    assert metadata.byte_range(text, 1000) == span
    assert metadata.byte_range("bytes=-512", 0) is None, "all that an empty object has"


@pytest.mark.parametrize(("text", "size"), [("bytes=1000-", 1000), ("bytes=-0", 1000), ("bytes=0-1", 0)])
def test_a_range_after_the_end_is_refused(text, size):
    with pytest.raises(S3Error) as refused:
        metadata.byte_range(text, size)
    assert (refused.value.status, refused.value.headers) == (416, {"content-range": f"bytes */{size}"})


EARLIER, SAME, LATER = (f"Tue, 02 Jan 2024 03:04:{second} GMT" for second in ("04", "05", "06"))


@pytest.mark.parametrize(
    ("headers", "outcome"),
    [
        ({}, True),
        ({"if-match": '"abc"'}, True),
        ({"if-match": '"x", "abc"'}, True),
        ({"if-match": '"x"'}, None),
        ({"if-match": '"abc"', "if-unmodified-since": EARLIER}, True),
        ({"if-unmodified-since": EARLIER}, None),
        ({"if-unmodified-since": SAME}, True),
        ({"if-none-match": '"abc"'}, False),
        ({"if-none-match": "*"}, False),
        ({"if-none-match": '"x"', "if-modified-since": LATER}, True),
        ({"if-modified-since": SAME}, False),
        ({"if-modified-since": EARLIER}, True),
        ({"if-modified-since": "yesterday"}, True),
    ],
)
def test_conditional_requests_follow_http(headers, outcome):
    """Return the result of the conditional headers, or None if a precondition failed."""
    found = entry(etag="abc")
    if outcome is None:
        with pytest.raises(S3Error, match="pre-conditions"):
            metadata.check_conditions(found, headers)
    else:
        assert metadata.check_conditions(found, headers) == outcome


def test_an_object_keeps_its_metadata():
    sent = {
        "content-type": "text/plain",
        "content-encoding": "gzip,aws-chunked",
        "x-amz-meta-name": "M\udcc3\udcbcller",
        "x-amz-date": "20240101T000000Z",
        "host": "x",
    }
    kept = metadata.attributes_of(sent)
    assert kept == {"content-type": "text/plain", "content-encoding": "gzip", "x-amz-meta-name": "Müller"}
    stored = entry(**kept, **{"dfs-upload": "1", "x-amz-checksum-crc32": "AAAAAA=="})
    headers = metadata.headers_of(stored, checksums=False)
    assert headers == {
        **kept,
        "x-amz-meta-name": "=?UTF-8?B?TcO8bGxlcg==?=",
        "accept-ranges": "bytes",
        "etag": '"abababababababababababababababab-1"',
        "last-modified": "Tue, 02 Jan 2024 03:04:05 GMT",
    }
    with pytest.raises(S3Error, match="metadata"):
        metadata.attributes_of({"x-amz-meta-a": "a" * 3000})


def test_text_that_is_invalid_in_a_header_is_left_out():
    """Forms and URLs can carry it."""
    found = entry(**{"x-amz-meta-note": "one\r\ntwo\ta", "x-amz-meta-a b": "1", "x-amz-meta-a\n": "2"})
    headers = metadata.headers_of(found, checksums=False)
    shown = {name: text for name, text in headers.items() if "meta" in name}
    assert shown == {"x-amz-meta-note": "one  two\ta", "x-amz-missing-meta": "2"}
    wanted = {"response-content-type": "a\nb", "response-content-length": "1"}
    assert metadata.response_overrides(wanted) == {"content-type": "a b"}


def test_the_modification_time_is_that_given_by_rclone():
    assert metadata.mtime_of({"x-amz-meta-mtime": "1704164645.5"}) == 1704164645_500_000_000
    assert metadata.mtime_of({"x-amz-meta-mtime": "1704164645"}) == 1704164645_000_000_000
    assert metadata.mtime_of({"x-amz-meta-mtime": "soon"}) > 1704164645_000_000_000
    assert metadata.mtime_of({"x-amz-meta-mtime": "9999999999"}) == 2**63 - 1  # what the log can keep
    assert metadata.mtime_of({"x-amz-meta-mtime": "-9999999999"}) == -(2**63 - 1)


@pytest.mark.parametrize(
    ("mtime_ns", "text"),
    [
        (1620191105_000_000_000, "1620191105"),
        (1620191105_000_000_010, "1620191105.00000001"),
        (0, "0"),
        (-15, "-0.000000015"),
    ],
)
def test_clients_see_the_mtime_of_a_file_not_uploaded_through_s3(mtime_ns, text):
    stored = msgspec.structs.replace(entry(), mode=0o644, mtime_ns=mtime_ns)
    assert metadata.headers_of(stored, checksums=False)["x-amz-meta-mtime"] == text
    assert metadata.mtime_of({"x-amz-meta-mtime": text}, 1) == mtime_ns
    over_s3 = metadata.headers_of(entry(**{"x-amz-meta-mtime": "5"}), checksums=False)
    assert over_s3["x-amz-meta-mtime"] == "5"


def test_listings_and_headers_give_the_same_date():
    """'aws s3 sync --exact-timestamps' compares them."""
    header = metadata.headers_of(entry(), checksums=False)["last-modified"]
    assert datetime.fromisoformat(timestamp(entry().stored_ms)) == parsedate_to_datetime(header)


def test_unsupported_headers_are_refused():
    metadata.check_supported({"x-amz-acl": "private", "x-amz-storage-class": "STANDARD"})
    metadata.check_supported({"x-amz-website-redirect-location": "/new"})
    for name, value in (("x-amz-acl", "authenticated-read"), ("x-amz-server-side-encryption", "aws:kms")):
        with pytest.raises(S3Error) as refused:
            metadata.check_supported({name: value})
        assert refused.value.code == "NotImplemented"


def answered(**sent: str) -> dict[str, str]:
    """The headers of an object that was stored with these, whose names have `_` for `-`."""
    kept = metadata.attributes_of({name.replace("_", "-"): text for name, text in sent.items()})
    return metadata.headers_of(KeyEntry("b/k", 7, 1, 0, 0, 0, 1, hash="ab" * 32, attributes=kept), checksums=False)


@pytest.mark.parametrize("text", ["Müller", "商品 " * 90, "a\u2028b"])
def test_non_ascii_metadata_is_encoded_with_rfc_2047(text):
    """The library object_store, which polars and delta-rs use, refuses an object with other letters."""
    header = answered(x_amz_meta_author=text)["x-amz-meta-author"]
    assert header.isascii() and header.startswith("=?UTF-8?")
    assert metadata.decoded_words(header) == text
    assert answered(x_amz_meta_author=header)["x-amz-meta-author"] == header, "a copy sends it as it came"


@pytest.mark.parametrize(
    ("sent", "kept"),
    [
        ("=?UTF-8?b?TWluacO2?=", "Miniö"),
        ("by =?utf-8?q?a_b?= =?ISO-8859-1?Q?=FC?= and c", "by a bü and c"),
        ("=?x-none?q?a?= =?UTF-8?B?!!?=", "=?x-none?q?a?= =?UTF-8?B?!!?="),
        ("a =? b", "a =? b"),
    ],
)
def test_encoded_metadata_is_decoded_before_it_is_stored(sent, kept):
    assert metadata.attributes_of({"x-amz-meta-a": sent}) == {"x-amz-meta-a": kept}


@pytest.mark.parametrize(
    ("sent", "header"),
    [
        ('attachment; filename="Mül \\"x\\".pdf"', "attachment; filename*=UTF-8''M%C3%BCl%20%22x%22.pdf"),
        ("attachment; filename=ü", "attachment; filename*=UTF-8''%C3%BC"),
        ("attachment; filename=\"ü\"; filename*=UTF-8''%C3%BC", "attachment; ; filename*=UTF-8''%C3%BC"),
        ('attachment; filename="a.pdf"', 'attachment; filename="a.pdf"'),
    ],
)
def test_a_file_name_is_written_as_browsers_read_it(sent, header):
    assert answered(content_disposition=sent)["content-disposition"] == header
    assert metadata.response_overrides({"response-content-disposition": sent})["content-disposition"] == header
