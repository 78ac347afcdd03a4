"""Signatures against botocore, and the examples of the S3 documentation."""

from datetime import UTC, datetime
from urllib.parse import parse_qsl, urlsplit

import boto3
import pytest
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.policy import CONDITION_KEYS
from dfs_core.gateway.s3.signing import SignedRequest, read_claim

KEY_ID, SECRET = "AKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
HOST = "127.0.0.1:7480"


def received(method: str, url: str, headers: dict[str, str]) -> SignedRequest:
    """The request as a server gets it."""
    parts = urlsplit(url)
    query = parse_qsl(parts.query, keep_blank_values=True)
    sent = {"host": HOST} | {name.lower(): str(text) for name, text in headers.items()}
    return SignedRequest(method, parts.path, query, sent)


def signed(method: str, url: str, headers: dict[str, str] | None = None) -> SignedRequest:
    request = AWSRequest(method, url, headers=headers or {}, data=b"")
    S3SigV4Auth(Credentials(KEY_ID, SECRET), "s3", "us-east-1").add_auth(request)
    return received(method, url, dict(request.headers))


def now() -> float:
    return datetime.now(UTC).timestamp()


def check(request: SignedRequest, secret: str = SECRET, at: float | None = None) -> None:
    claim = read_claim(request, now() if at is None else at)
    assert claim.access_key_id == KEY_ID
    claim.check(request, secret)


def refusal(request: SignedRequest, secret: str = SECRET, at: float | None = None) -> str:
    with pytest.raises(S3Error) as refused:
        check(request, secret, at)
    return refused.value.code


@pytest.mark.parametrize(
    "path",
    [
        *("/", "/photos/a.jpg", "/photos/a%20b%2Bc.txt", "/photos/%C3%A4%2F%2F.txt", "/b/~x!%27%28%29%2A"),
        *("/b?uploads", "/b?prefix=a%2Fb&list-type=2&delimiter=%2F&marker="),
    ],
)
def test_header_signatures_equal_those_of_botocore(path):
    request = signed("GET", f"http://{HOST}{path}", {"x-amz-meta-a": " two   spaces "})
    check(request)
    assert refusal(request, SECRET + "x") == "SignatureDoesNotMatch"
    for changed in ({"method": "PUT"}, {"path": request.path + "x"}, {"query": [*request.query, ("acl", "")]}):
        assert refusal(request._replace(**changed)) == "SignatureDoesNotMatch", changed
    assert refusal(request._replace(headers={**request.headers, "x-amz-acl": "private"})) == "AccessDenied"


def test_values_of_the_same_name_may_be_signed_in_their_order():
    """As `mc watch` does: otherwise it would be told that its key is wrong, and not that there are no such events."""
    url = f"http://{HOST}/b?events=s3%3AObjectCreated%3A%2A&events=s3%3AObjectAccessed%3A%2A&prefix="
    request = AWSRequest("GET", url, data=b"")
    signer = S3SigV4Auth(Credentials(KEY_ID, SECRET), "s3", "us-east-1")
    signer.canonical_query_string = lambda _: urlsplit(url).query
    signer.add_auth(request)
    found = received("GET", url, dict(request.headers))
    check(found)
    assert refusal(found._replace(query=found.query[1:])) == "SignatureDoesNotMatch"


def test_clocks_may_differ_by_a_quarter_of_an_hour():
    request = signed("GET", f"http://{HOST}/b/k")
    check(request, at=now() + 14 * 60)
    check(request, at=now() - 14 * 60)
    assert refusal(request, at=now() + 16 * 60) == "RequestTimeTooSkewed"
    assert refusal(request, at=now() - 16 * 60) == "RequestTimeTooSkewed"


@pytest.mark.parametrize("version", ["s3v4", "s3"])
@pytest.mark.parametrize("method", ["get_object", "put_object"])
def test_presigned_urls_of_boto3_are_valid_until_they_expire(version, method):
    client = boto3.client(
        "s3",
        endpoint_url=f"http://{HOST}",
        aws_access_key_id=KEY_ID,
        aws_secret_access_key=SECRET,
        region_name="us-east-1",
        config=Config(signature_version=version, s3={"addressing_style": "path"}),
    )
    asked = {"Bucket": "photos", "Key": "2024/a b+ü.jpg"}
    asked |= {"ResponseContentType": "text/plain"} if method == "get_object" else {"ContentType": "image/png"}
    url = client.generate_presigned_url(method, asked, ExpiresIn=60)
    assert ("X-Amz-Signature" in url) == (version == "s3v4")
    headers = {} if method == "get_object" else {"Content-Type": "image/png"}
    request = received("GET" if method == "get_object" else "PUT", url, headers)
    check(request)
    check(request, at=now() + 55)
    assert refusal(request, at=now() + 65) == "AccessDenied"
    assert refusal(request, SECRET + "x") == "SignatureDoesNotMatch"
    assert refusal(request._replace(path="/photos/other")) == "SignatureDoesNotMatch"


def test_a_presigned_url_rejects_unsigned_headers_that_affect_permissions():
    """Policies judge the tags that an object gets, for example. Its metadata is up to the holder."""
    request = AWSRequest("PUT", f"http://{HOST}/photos/k", headers={"x-amz-storage-class": "STANDARD"})
    S3SigV4QueryAuth(Credentials(KEY_ID, SECRET), "s3", "us-east-1", expires=60).add_auth(request)
    link = received("PUT", request.url, dict(request.headers))
    check(link)
    check(link._replace(headers={**link.headers, "x-amz-meta-a": "b", "x-amz-checksum-crc32": "AAAAAA=="}))
    judged = [name.removeprefix("s3:") for name in CONDITION_KEYS if name.startswith("s3:x-amz-")]
    for name in (*judged, "x-amz-tagging", "x-amz-grant-read", "x-amz-object-lock-mode"):
        if name not in link.headers:
            assert refusal(link._replace(headers={**link.headers, name: "x"})) == "AccessDenied", name


@pytest.mark.parametrize(
    ("header", "code"),
    [
        ("Basic dTpw", "InvalidArgument"),
        ("AWS4-HMAC-SHA256 ", "AuthorizationHeaderMalformed"),
        ("AWS4-HMAC-SHA256 Credential=a/b, SignedHeaders=host, Signature=0", "AuthorizationHeaderMalformed"),
        ("AWS4-HMAC-SHA256 Credential=a/20240101/x/s3/aws4_request,SignedHeaders=host,Signature=0", "AccessDenied"),
    ],
)
def test_malformed_headers_get_distinct_errors(header, code):
    assert refusal(SignedRequest("GET", "/b", [], {"authorization": header})) == code


@pytest.mark.parametrize("expires", ["0", "-1", "604801", "x", "9" * 40])
def test_a_presigned_url_lasts_a_week_at_most(expires):
    query = {
        "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
        "X-Amz-Credential": "a/20240101/x/s3/aws4_request",
        "X-Amz-Date": "20240101T000000Z",
        "X-Amz-Expires": expires,
        "X-Amz-SignedHeaders": "host",
        "X-Amz-Signature": "0" * 64,
    }
    assert refusal(SignedRequest("GET", "/b/k", list(query.items()), {"host": HOST})) == "AccessDenied"
