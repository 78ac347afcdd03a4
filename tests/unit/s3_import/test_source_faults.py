"""The client for an import's source, against services and proxies that fail or bend the protocol."""

import gzip
import ssl
import time
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from dfs_core.errors import ConfigError, DfsError
from dfs_core.s3_import import source_connection
from dfs_core.s3_import.source import Credentials, ObjectGone, SourceBucket, SourceObject, SourceUnusable, open_source

KEY = Credentials("key", "secret")
OBJECT = SourceObject("k", 4, '"tag"', 0)
PAGE = "<!DOCTYPE html><html><body>Please log in</body></html>"


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("AWS_CA_BUNDLE", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@asynccontextmanager
async def serving(answer, **options):
    """Run a server that responds with `answer(request)`, or cuts the connection if that is None. Yields its URL."""

    async def handle(request):
        if (response := answer(request)) is None:
            request.transport.abort()
        return web.Response() if response is None else response

    server = RawTestServer(handle)
    await server.start_server(**options)
    try:
        yield str(server.make_url("")).rstrip("/")
    finally:
        await server.close()


@asynccontextmanager
async def bucket_of(answer):
    async with serving(answer) as url, open_source(url, KEY) as service:
        yield SourceBucket(service, "b")


def reply(text="", status=200, **headers):
    return web.Response(text=text, status=status, headers={name.replace("_", "-"): v for name, v in headers.items()})


def error(status, code, more="", **headers):
    return reply(f"<Error><Code>{code}</Code>{more}</Error>", status, **headers)


def entry(key, kind="Contents", second=0, more=""):
    return f"<{kind}><Key>{key}</Key><LastModified>2026-01-01T00:00:0{second}Z</LastModified>{more}</{kind}>"


def page(entries, truncated=False, more="", root="ListBucketResult"):
    return reply(f"<{root}><IsTruncated>{str(truncated).lower()}</IsTruncated>{more}{''.join(entries)}</{root}>")


async def keys(listing):
    return [found.key async for some in listing for found in some]


async def read(bucket, found=OBJECT):
    return b"".join([block async for block in (await bucket.content(found)).blocks])


QUESTIONS = {
    "buckets": lambda bucket: bucket.service.buckets(),
    "creation time": lambda bucket: bucket.service.created_ms("b"),
    "objects": lambda bucket: keys(bucket.objects()),
    "versions": lambda bucket: keys(bucket.versions()),
    "policy": lambda bucket: bucket.setting("policy"),
    "lifecycle": lambda bucket: bucket.setting("lifecycle"),
    "versioning": lambda bucket: bucket.has_versions(),
    "exists": lambda bucket: bucket.exists("k"),
    "tags": lambda bucket: bucket.tags(OBJECT, {}),
    "content": read,
}
FAULTS = {
    "wrong secret": (lambda: error(403, "SignatureDoesNotMatch"), "AWS_SECRET_ACCESS_KEY"),
    "closed account": (lambda: error(403, "InvalidAccessKeyId", "<Message>It is unpaid</Message>"), "KEY_ID.*unpaid"),
    "words of a proxy": (lambda: reply("The traffic is used up", 402), "402.*traffic is used up"),
    "clock skew": (lambda: error(403, "RequestTimeTooSkewed"), "clocks"),
    "expired token": (lambda: error(400, "ExpiredToken"), "AWS_SESSION_TOKEN"),
    "no bucket": (lambda: error(404, "NoSuchBucket"), "no bucket"),
    "busy": (lambda: error(503, "SlowDown"), "busy"),
    "other error": (lambda: error(400, "InvalidRequest"), "InvalidRequest"),
    "403 of a proxy": (lambda: reply(PAGE, 403), "web page"),
    "404 of a proxy": (lambda: reply(PAGE, 404), "web page"),
    "empty 404": (lambda: reply("", 404), "404"),
    "login page": (lambda: web.Response(text=PAGE, content_type="text/html"), "web page|HTTP status 200|proxy"),
    "redirect": (lambda: reply("", 307, location="http://127.0.0.1:1/b"), "--endpoint"),
    "cut": (lambda: None, "cut"),
}


@pytest.mark.parametrize("fault", FAULTS)
async def test_an_error_is_never_an_absence(fault):
    respond, message = FAULTS[fault]
    async with bucket_of(lambda request: respond()) as bucket:
        for ask in QUESTIONS.values():
            with pytest.raises(DfsError, match=message) as raised:
                await ask(bucket)
            assert not isinstance(raised.value, ObjectGone)


@pytest.mark.parametrize("is_public", [True, False])
async def test_a_refused_head_request_does_not_make_an_object_private(is_public):
    def answer(request):
        return reply("data") if is_public and request.method == "GET" else error(403, "AccessDenied")

    async with bucket_of(answer) as bucket:
        assert await bucket.is_public("k") is is_public


@pytest.mark.parametrize("exists", [True, False])
async def test_missing_tags_mean_a_missing_object_only_if_the_source_confirms_that(exists):
    def answer(request):
        return reply("data") if exists and "tagging" not in request.query else error(404, "NoSuchKey")

    async with bucket_of(answer) as bucket:
        with pytest.raises(DfsError, match="its tags cannot be read") as raised:
            await bucket.tags(OBJECT, {"x-amz-tagging-count": "1"})
    assert isinstance(raised.value, ObjectGone) != exists


@pytest.mark.parametrize("body", ["<Error><Code>Oops</Code></Error>", "", '{"Statement": [', "<{}><Status>"])
async def test_status_200_with_an_unusable_document_is_an_error(body):
    roots = {"objects": "ListBucketResult", "versioning": "VersioningConfiguration", "tags": "Tagging", "policy": "P"}
    for question, root in roots.items():
        async with bucket_of(lambda request, root=root: reply(body.replace("{}", root))) as bucket:
            with pytest.raises(DfsError):
                await QUESTIONS[question](bucket)


@pytest.mark.parametrize("status, code", [(403, "AccessDenied"), (404, "NoSuchBucketPolicy"), (501, "NotImplemented")])
async def test_a_definite_refusal_of_a_setting_is_returned(status, code):
    async with bucket_of(lambda request: error(status, code)) as bucket:
        assert (await bucket.setting("policy")).status == status


async def test_throttling_and_cut_connections_are_retried():
    responses = [error(503, "SlowDown"), None, reply("", 429), error(200, "SlowDown"), None, page([entry("a")])]
    async with bucket_of(lambda request: responses.pop(0)) as bucket:
        assert await keys(bucket.objects()) == ["a"]


async def test_retry_after_is_the_least_delay(monkeypatch):
    waits = []

    async def wait(self, *, patient, at_least_s=0.0):
        waits.append(at_least_s)
        return True

    monkeypatch.setattr(source_connection.Backoff, "wait", wait)
    responses = [*(reply("", 503, retry_after=text) for text in ("7", "99999", "soon")), page([])]
    async with bucket_of(lambda request: responses.pop(0)) as bucket:
        await keys(bucket.objects())
    assert waits == [7, 60, 0]


@pytest.mark.parametrize("respond", [lambda: None, lambda: reply(PAGE, 502)])
@pytest.mark.parametrize("failing", ["/b/k", "/"])
async def test_the_source_is_unusable_only_if_it_answers_no_request(respond, failing):
    broken = []
    async with bucket_of(lambda request: respond() if request.path.startswith(tuple(broken)) else page([])) as bucket:
        await keys(bucket.objects())
        broken.append(failing)
        with pytest.raises(DfsError) as raised:
            await read(bucket)
    assert isinstance(raised.value, SourceUnusable) == (failing == "/")


async def test_a_service_that_stays_busy_gets_fewer_retries():
    seen = []
    async with bucket_of(lambda request: seen.append(request.query_string) or error(503, "SlowDown")) as bucket:
        for what in ("cors", "acl"):
            with pytest.raises(DfsError):
                await bucket.setting(what)
    assert (seen.count("cors="), seen.count("acl=")) == (9, 4)


@pytest.mark.parametrize("refuses", [False, True])
async def test_listings_fall_back_to_version_1(refuses):
    def answer(request):
        if refuses and "list-type" in request.query:
            return error(501, "NotImplemented")
        rest = [key for key in "abcde" if key > request.query.get("marker", "")]
        return page(map(entry, rest[:2]), len(rest) > 2)

    async with bucket_of(answer) as bucket:
        assert await keys(bucket.objects()) == list("abcde")


@pytest.mark.parametrize(
    "question, element, entries, more",
    [
        ("objects", "ListBucketResult", [], ""),
        ("objects", "ListBucketResult", [entry("a")], ""),
        ("objects", "ListBucketResult", [], "<NextContinuationToken>t</NextContinuationToken>"),
        ("objects", "ListBucketResult", [entry("a")], "<NextContinuationToken>{now}</NextContinuationToken>"),
        ("versions", "ListVersionsResult", [entry("a", "Version")], ""),
        ("versions", "ListVersionsResult", [], "<NextKeyMarker>a</NextKeyMarker>"),
        ("buckets", "ListAllMyBucketsResult", [], ""),
        ("buckets", "ListAllMyBucketsResult", [], "<ContinuationToken>t</ContinuationToken>"),
    ],
)
async def test_a_truncated_listing_that_cannot_continue_is_an_error(question, element, entries, more):
    async with bucket_of(lambda request: page(entries, True, more.format(now=time.time_ns()), element)) as bucket:
        with pytest.raises(DfsError, match=r"incomplete|repeats"):
            await QUESTIONS[question](bucket)


async def test_all_pages_of_buckets_are_listed():
    def answer(request):
        name = request.query.get("continuation-token", "a")
        listed = f"<Buckets><Bucket><Name>{name}</Name><CreationDate>2026-01-01</CreationDate></Bucket></Buckets>"
        return page([listed], more="<ContinuationToken>b</ContinuationToken>" * (name == "a"), root=root)

    root = "ListAllMyBucketsResult"
    async with bucket_of(answer) as bucket:
        assert list(await bucket.service.buckets()) == ["a", "b"]


@pytest.mark.parametrize(
    "pages, oldest_first",
    [  # each entry is an id and a date; the id of a delete marker begins with m or is even; ! marks the latest
        (["c:1! b:5 a:3"], "a b c"),
        (["c:1! m:9 b:5 m2:0 a:3"], "a m2 b m c"),
        (["b:5 a:1 m:0! m2:3"], "a m2 b m"),
        (["5:1! 3:2 1:3 4:9 2:9"], "1 2 3 4 5"),
        (["c:1! b:2", "a:3 m:9"], "a m b c"),
    ],
    ids=["dates decrease", "interleaved", "markers apart", "ids count up", "two pages"],
)
async def test_versions_keep_the_order_of_the_listing(pages, oldest_first):
    def version(text):
        name, _, date = text.partition(":")
        more = f"<VersionId>{name}</VersionId><IsLatest>{'!' in date}</IsLatest>"
        return entry("k", "DeleteMarker" if name[0] in "m24" else "Version", date[0], more)

    def answer(request):
        at = int(request.query.get("version-id-marker") == "b")
        return page(map(version, pages[at].split()), at + 1 < len(pages), marker, "ListVersionsResult")

    marker = "<NextKeyMarker>k</NextKeyMarker>"  # without an id, which the client must supply
    async with bucket_of(answer) as bucket:
        (listed,) = [versions async for versions in bucket.versions()]
    assert " ".join(found.version_id for found in listed) == oldest_first


@pytest.mark.parametrize("amazon", [False, True])
async def test_each_bucket_is_read_in_its_own_region(amazon, monkeypatch):
    """Amazon's regional hosts are paths of one local server here."""

    def answer(request):
        region = request.path.rpartition("/")[2]  # each bucket is named after its region
        if amazon and not request.path.startswith(f"/{region}/"):
            return error(301, "PermanentRedirect", x_amz_bucket_region=region)
        if f"/{region}/s3/" not in request.headers["authorization"]:
            return error(400, "AuthorizationHeaderMalformed", f"<Region>{region}</Region>")
        return page([entry(region)])

    async with serving(answer) as url:
        monkeypatch.setattr(source_connection, "AMAZON", url + "/{region}")
        async with open_source("" if amazon else url, KEY) as service:
            for name in ("eu-west-1", "us-east-1", "ap-south-1", "eu-west-1"):
                assert await keys(SourceBucket(service, name).objects()) == [name]


@pytest.mark.parametrize("chunked", [False, True])
@pytest.mark.parametrize("body", ["abc", "x" * 100_000], ids=["short", "long"])
async def test_an_object_of_another_size_than_listed_is_an_error(body, chunked):
    def answer(request):
        response = reply(body)
        if chunked:
            response.enable_chunked_encoding()
        return response

    async with bucket_of(answer) as bucket:
        with pytest.raises(DfsError, match="4 bytes"):
            await read(bucket)


async def test_a_gzip_object_arrives_as_it_is_stored():
    packed = gzip.compress(b"text" * 100)

    def answer(request):
        if "gzip" in request.headers["accept-encoding"]:
            return web.Response(body=packed, headers={"content-encoding": "gzip"})
        return reply("text" * 100)

    found = OBJECT._replace(size=len(packed))
    async with bucket_of(answer) as bucket:
        assert await read(bucket, found) == packed
        assert (await bucket.head(found)).headers["content-encoding"] == "gzip"


async def test_the_proxy_is_used_and_netrc_is_not(monkeypatch, tmp_path):
    (tmp_path / ".netrc").write_text("default login anonymous password none")
    async with serving(lambda request: page([entry("proxied")])) as proxy:
        monkeypatch.setenv("http_proxy", proxy)
        for no_proxy, expected in (("other", "proxied"), ("127.0.0.1", "direct")):
            monkeypatch.setenv("no_proxy", no_proxy)
            async with bucket_of(lambda request: page([entry("direct")])) as bucket:
                assert await keys(bucket.objects()) == [expected]


def write_certificate(path):
    """Write a self-signed certificate for 127.0.0.1 with its key."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=source")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), False)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(pem) + private)


async def test_a_private_certificate_needs_a_ca_bundle(monkeypatch, tmp_path):
    async def listed():
        async with open_source(url, KEY) as service:
            return await keys(SourceBucket(service, "b").objects())

    write_certificate(bundle := tmp_path / "ca.pem")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(bundle)
    async with serving(lambda request: page([entry("a")]), ssl=context) as url:
        with pytest.raises(DfsError, match=r"not trusted.*AWS_CA_BUNDLE"):
            await listed()
        (tmp_path / ".aws").mkdir()
        (tmp_path / ".aws/config").write_text("[default]\nca_bundle = /missing\n[profile old]\nca_bundle = ~/ca.pem\n")
        with pytest.raises(ConfigError, match="/missing cannot be used"):
            await listed()
        monkeypatch.setenv("AWS_CA_BUNDLE", str(bundle))
        assert await listed() == ["a"]
        monkeypatch.delenv("AWS_CA_BUNDLE")
        monkeypatch.setenv("AWS_PROFILE", "old")
        assert await listed() == ["a"]
