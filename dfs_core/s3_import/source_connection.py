"""Send signed requests to an import's source, with retries, in the region of each bucket.

The service is not trusted: response sizes are limited so that it cannot exhaust memory, and redirects are not followed
so that it cannot point this program at other machines. docs/internals/decisions/0100-import-client.md says why this
is not botocore.
"""

from __future__ import annotations

import asyncio
import copy
import os
import random
import re
import ssl
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from functools import cache
from typing import Literal, NamedTuple
from urllib.parse import quote, urlsplit
from urllib.request import getproxies, proxy_bypass

import aiohttp
from yarl import URL

from dfs_core.errors import ConfigError, DfsError
from dfs_core.gateway.s3.signing import SignedRequest, canonical_query, signed_headers
from dfs_core.paths import expand_path
from dfs_core.s3_import.source_responses import BucketGone, Response, SourceUnusable
from dfs_core.store.objects.object_url import profile_setting

AMAZON = "https://s3.{region}.amazonaws.com"
RETRY_DELAYS_S = (0.1, 0.3, 1.0, 2.0, 4.0, 8.0, 15.0, 15.0)  # before each retry of a request, without jitter
RETRY_S = 120  # no retry starts later than this after the first failure
QUICK_RETRIES, QUICK_RETRY_S = 3, 4  # the limits for a failure that waiting is unlikely to cure
DOCUMENT_BYTES_MAX = 16 * 1024 * 1024  # enough for a thousand keys of 1,024 bytes, each byte encoded as %XX
NETWORK_ERRORS = (aiohttp.ClientError, TimeoutError)
_ERROR_BYTES_MAX = 64 * 1024
_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=5, sock_read=30)
_AMAZON_ENDPOINT = re.compile(r"https://s3(?:[.-][a-z]{2}-[a-z-]+-\d)?\.amazonaws\.com")
Method = Literal["GET", "HEAD", "OPTIONS"]
Query = Iterable[tuple[str, str]]


class Credentials(NamedTuple):
    """The credentials of an access key at the source. `token` is the session token of a temporary key."""

    key: str
    secret: str
    token: str = ""

    def __repr__(self) -> str:  # keeps the secret out of logs
        return f"Credentials({self.key!r})"


class Backoff:
    """The pauses between the attempts of one request."""

    def __init__(self) -> None:
        self._retries, self._since_s = 0, 0.0

    async def wait(self, *, patient: bool, at_least_s: float = 0.0) -> bool:
        """Sleep until the next attempt is due. Returns False, without sleeping, if there should be none."""
        delays, limit_s = (RETRY_DELAYS_S, RETRY_S) if patient else (RETRY_DELAYS_S[:QUICK_RETRIES], QUICK_RETRY_S)
        self._since_s = self._since_s or time.monotonic()
        if self._retries >= len(delays) or time.monotonic() + at_least_s - self._since_s > limit_s:
            return False
        await asyncio.sleep(max(at_least_s, delays[self._retries] * random.SystemRandom().uniform(0.5, 1.5)))
        self._retries += 1
        return True


def new_session() -> aiohttp.ClientSession:
    """Create the HTTP session for a source. Raises ConfigError if the configured CA bundle cannot be used.

    aiohttp's `trust_env` would also take passwords from ~/.netrc, so each request names its proxy instead.
    """
    bundle = os.environ.get("AWS_CA_BUNDLE") or profile_setting("ca_bundle", os.environ)
    try:
        trust = ssl.create_default_context(cafile=expand_path(bundle)) if bundle else True
    except OSError as error:
        why = "it has no certificate in PEM format" if isinstance(error, ssl.SSLError) else error.strerror
        raise ConfigError(f"the CA bundle {bundle} cannot be used: {why}") from None
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=trust), cookie_jar=aiohttp.DummyCookieJar())


class SourceConnection:
    """The HTTP client for the service at `endpoint`, which is empty for Amazon S3.

    Requests are signed for `region`, until the service names another one for their bucket.
    """

    def __init__(self, http: aiohttp.ClientSession, endpoint: str, credentials: Credentials, region: str = "") -> None:
        self._http, self._endpoint, self._credentials = http, endpoint.rstrip("/"), credentials
        self.key_id, self._is_anonymous = credentials.key, False
        self.is_amazon = not endpoint or _AMAZON_ENDPOINT.fullmatch(self._endpoint) is not None
        self._regions = {"": region or "us-east-1"}  # by bucket; "" stands for the service
        self._elsewhere: set[str] = set()  # the buckets that Amazon does not serve at the given endpoint
        self._proxy_for = cache(_proxy_for)
        # A wrong address, or a service that stays down, must not cost every request the full series of retries.
        self._has_responded, self._gave_up = False, False

    def anonymous(self) -> SourceConnection:
        """Return a connection to the same service that does not sign its requests."""
        other = copy.copy(self)
        other._is_anonymous = True
        return other

    def endpoint_of(self, bucket: str) -> str:
        if self._endpoint and bucket not in self._elsewhere:
            return self._endpoint
        return AMAZON.format(region=self._region_of(bucket))

    def _region_of(self, bucket: str) -> str:
        return self._regions.get(bucket) or self._regions[""]

    async def request(
        self,
        method: Method,
        path: str,
        query: Query = (),
        size_max: int = DOCUMENT_BYTES_MAX,
        headers: Mapping[str, str] | None = None,
    ) -> Response:
        """Send a request and return the response. Reading stops once the body exceeds `size_max` bytes.

        Raises DfsError if the retries fail, the credentials are rejected, the bucket does not exist, or the response is
        a redirect. The caller must interpret every other status.
        """
        return (await self._exchange(method, path, list(query), headers or {}, size_max))[0]

    async def stream(
        self, path: str, query: Query, headers: Mapping[str, str]
    ) -> tuple[Response, aiohttp.ClientResponse]:
        """Send a GET request like `request`. If the status is 200 or 206, the caller reads the body and closes it."""
        return await self._exchange("GET", path, list(query), headers, None)

    async def _exchange(
        self, method: Method, path: str, query: Query, headers: Mapping[str, str], size_max: int | None
    ) -> tuple[Response, aiohttp.ClientResponse]:
        bucket, backoff, redirects = path.split("/")[1], Backoff(), 0
        while True:
            signed_for = self._region_of(bucket), self.endpoint_of(bucket)
            try:
                raw = await self._send(method, bucket, path, query, headers)
                self._has_responded = True
                response = await _read(raw, size_max)
            except NETWORK_ERRORS as error:
                await self._after_network_error(error, bucket, backoff)
                continue
            if response.is_throttled or response.is_server_error:
                await self._after_server_error(response, bucket, backoff)
                continue
            self._gave_up = False
            self._note_region(bucket, response)
            misdirected = signed_for != (self._region_of(bucket), self.endpoint_of(bucket))
            if misdirected and 300 <= response.status < 404 and redirects < 2:
                redirects += 1
                continue
            _check(response, bucket)
            return response, raw

    def _note_region(self, bucket: str, response: Response) -> None:
        if not (region := response.region):
            return
        self._regions[bucket] = region
        if not self.is_amazon:  # most other services have one region
            self._regions[""] = region
        elif 300 <= response.status < 400:
            self._elsewhere.add(bucket)

    async def _after_network_error(self, error: Exception, bucket: str, backoff: Backoff) -> None:
        """Wait for the next attempt, or raise DfsError if there is none."""
        endpoint = self.endpoint_of(bucket)
        if isinstance(error, aiohttp.ClientConnectorCertificateError):
            why = getattr(error.certificate_error, "verify_message", "verification failed").rstrip(".")
            raise SourceUnusable(
                f"the certificate of {endpoint} is not trusted ({why}): set AWS_CA_BUNDLE to the file of its authority"
            ) from None
        if not await backoff.wait(patient=self._has_responded and not self._gave_up):
            self._gave_up = True
            proxy = " through the proxy" if self._proxy_for(endpoint) else ""
            text = f"no response from the source at {endpoint}{proxy}: {network_reason(error)}"
            raise await self._failure(bucket, text) from None

    async def _after_server_error(self, response: Response, bucket: str, backoff: Backoff) -> None:
        """Wait for the next attempt, or raise DfsError if there is none."""
        patient = response.is_throttled and not self._gave_up
        if not await backoff.wait(patient=patient, at_least_s=_retry_after_s(response)):
            self._gave_up |= response.is_throttled
            state = "stays busy or unavailable" if response.is_throttled else "failed"
            text = f"the source {state}: {response.error_message}"
            raise await self._failure(bucket, text) if response.is_throttled else DfsError(text)

    async def _failure(self, bucket: str, text: str) -> DfsError:
        """Return the error for a request whose retries failed: SourceUnusable if another one fails too."""
        if not self._has_responded:
            return SourceUnusable(text)
        with suppress(*NETWORK_ERRORS):
            if not (await _read(await self._send("HEAD", bucket, f"/{bucket}", (), {}), 0)).is_throttled:
                return DfsError(text)
        return SourceUnusable(f"{text}; repeat the command once the source is back")

    async def _send(
        self, method: Method, bucket: str, path: str, query: Query, headers: Mapping[str, str]
    ) -> aiohttp.ClientResponse:
        endpoint, raw = self.endpoint_of(bucket), quote(path, safe="/~", errors="surrogateescape")
        given, pairs, (key, secret, token) = urlsplit(endpoint), list(query), self._credentials
        sent = {**headers, "host": given.netloc}
        encoding = sent.pop("accept-encoding", "identity")  # proxies rewrite this header, so it is not signed
        if method != "OPTIONS" and not self._is_anonymous:  # browsers do not sign a preflight request
            sent |= {"x-amz-security-token": token} if token else {}
            request = SignedRequest(method, f"{given.path}{raw}", pairs, sent)
            sent = signed_headers(request, key, secret, now_s=time.time(), region=self._region_of(bucket))
        text = canonical_query(pairs)
        return await self._http.request(
            method,
            URL(f"{endpoint}{raw}{text and '?' + text}", encoded=True),
            headers={"accept-encoding": encoding, **sent},
            allow_redirects=False,
            auto_decompress=False,
            proxy=self._proxy_for(endpoint),
            timeout=_TIMEOUT,
        )


async def _read(raw: aiohttp.ClientResponse, size_max: int | None) -> Response:
    """Read a response into memory. If `size_max` is None, the body of a successful response is left unread."""
    headers = {name.lower(): text for name, text in raw.headers.items()}
    if size_max is None and raw.status in (200, 206):
        return Response(raw.status, headers)
    body = bytearray()
    async with raw:
        async for part in raw.content.iter_any():
            body += part
            if len(body) > (_ERROR_BYTES_MAX if size_max is None else size_max):
                break
    return Response(raw.status, headers, bytes(body))


def _check(response: Response, bucket: str) -> None:
    """Raise DfsError if `response` is an error whatever the request was."""
    if response.rejection:
        raise SourceUnusable(f"{response.rejection} (its response: {response.error_message})")
    if response.code == "NoSuchBucket":
        raise BucketGone(f"the source has no bucket {bucket!r}")
    if 300 <= response.status < 400:
        target = response.error_field("Endpoint") or "/".join(response.headers.get("location", "").split("/")[:3])
        where = f" to {target[:200]!r}" if target else ""
        region = f" (the bucket is in the region {response.region})" if response.region else ""
        raise DfsError(f"the source redirects the request{where}{region}: give the right address with --endpoint")


def network_reason(error: Exception) -> str:
    """Describe a network error. aiohttp's own texts may contain the password of the proxy."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, aiohttp.ClientSSLError):
        return "the TLS handshake failed; a service without TLS needs http://"
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return "the host name was not found"
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return f"the proxy sent HTTP status {error.status}"
    if isinstance(error, aiohttp.ClientConnectorError):
        return os.strerror(error.errno).lower() if error.errno else "the connection failed"
    if isinstance(error, aiohttp.ClientResponseError):
        return "the response is not HTTP"
    return "the address is not valid" if isinstance(error, aiohttp.InvalidURL) else "the connection was cut"


def _retry_after_s(response: Response) -> float:
    """Return the delay that the Retry-After header requests, as seconds or as a date, up to a minute."""
    text = response.headers.get("retry-after", "0")
    try:
        seconds = int(text) if text.isdecimal() else parsedate_to_datetime(text).timestamp() - time.time()
    except (ValueError, OverflowError):
        return 0.0
    return max(0.0, min(seconds, RETRY_S / 2))


def _proxy_for(endpoint: str) -> str | None:
    """Return the proxy that `http_proxy`, `https_proxy` and `no_proxy` select for `endpoint`."""
    parts = urlsplit(endpoint)
    proxy = getproxies().get(parts.scheme)
    if not proxy or proxy_bypass(parts.netloc) or proxy_bypass(parts.hostname or ""):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"
