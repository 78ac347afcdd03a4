"""The thrasher's S3 workload: a gateway on every node, and clients that race for a few keys and record what they see.

An object's value is its ETag, and every upload has new content. A copy is a read of its source and a write of its
target, and a listing is a read of every key.
"""

import asyncio
import hashlib
import re
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random
from typing import NamedTuple

import aiohttp
from aiohttp.test_utils import RawTestServer

from dfs_core.client import AccessKey, Client
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.limits import KIB
from tests.soak.thrash.linearizability import ABSENT, UNKNOWN, Operation, check
from tests.soak.thrash.nodes import ThrashNode
from tests.support.rights_model import signed

BUCKET = "raced"
# Copies have targets of their own, without If-Match: that condition may also fail if an equal copy replaces the object.
SOURCES, TARGETS = ("a", "b", "c"), ("x", "y")
_SIZES = (16, 16, 16, 70 * KIB)
_TIMEOUT = aiohttp.ClientTimeout(total=10.0)
_ETAG = re.compile(r"<ETag>.*?([0-9a-f]{32})")
_LISTED = re.compile(r"<Key>(\w+)</Key>.*?<ETag>.*?([0-9a-f]{32})")


class Response(NamedTuple):
    """A response, with the times of the request. `status` is 0 if the outcome is unknown."""

    start: float
    end: float
    text: str
    status: int = 0
    etag: str = ""
    body: bytes = b""


class S3Workload:
    """The gateways, their clients and the history of each key."""

    def __init__(self, random: Random, pause_s: float) -> None:
        """Each client pauses for up to `pause_s` between two requests."""
        self._random, self._pause_s, self._began = random, pause_s, time.monotonic()
        self._ports: dict[str, int] = {}
        self._history: defaultdict[str, list[Operation]] = defaultdict(list)
        self._last_seen = dict.fromkeys((*SOURCES, *TARGETS), ABSENT)  # the conditions name these values
        self._unknown_copies: list[tuple[str, str, Response]] = []
        self.answered = self.unavailable = 0
        self.stopping = False

    @asynccontextmanager
    async def gateways(self, nodes: Sequence[ThrashNode]) -> AsyncIterator[None]:
        """Run a gateway for each node in this process, which has the right time, and create the bucket."""
        async with AsyncExitStack() as stack:
            for node in nodes:
                client = await stack.enter_async_context(Client.connect(data_dir=node.data_dir))
                await client.gather()
                server = await stack.enter_async_context(RawTestServer(S3Gateway(client).handle, host="127.0.0.1"))
                self._ports[node.name] = server.port
            self._key: AccessKey = await client.create_access("thrash", all_buckets=True, admin=True)
            self._http = await stack.enter_async_context(aiohttp.ClientSession(timeout=_TIMEOUT))
            self._http._retry_connection = False  # aiohttp would repeat a PUT or DELETE that may have taken effect
            async with asyncio.timeout(60):
                while (await self._send(nodes[0].name, "PUT", "")).status != 200:
                    await asyncio.sleep(0.2)
            yield

    async def work(self, node: ThrashNode) -> None:
        """Send random requests to the gateway of `node` until `stopping` is set."""
        kinds = (self._put, self._get, self._list, self._copy, self._delete)
        while not self.stopping:
            if node.process is not None:  # each write without a result is an excuse for a wrong read
                await self._random.choices(kinds, (5, 6, 2, 2, 2))[0](node.name)
            await asyncio.sleep(self._random.uniform(0.0, self._pause_s))

    async def read_everywhere(self) -> None:
        """List the bucket through every gateway, so that the history shows a write that was lost at the end."""
        for node in self._ports:
            async with asyncio.timeout(60):
                while not await self._list(node):
                    await asyncio.sleep(0.2)

    def check(self) -> None:
        """Raise AssertionError if the history of a key is not linearizable."""
        for source, target, response in self._unknown_copies:
            if values := tuple({value for one in self._history[source] for value in one.writes} - {ABSENT}):
                self._record(target, response, writes=values)
        for history in self._history.values():
            check(history)

    async def _send(self, node: str, method: str, path: str, body: bytes = b"", **headers: str) -> Response:
        target, start = f"/{BUCKET}{path}", time.monotonic() - self._began
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        text = f"{node} {method} {path} {named or ''} {_etag_of(body) if body else ''}"
        key = self._key
        sent = signed(method, target, body, {"host": "localhost", **named}, key.access_key_id, key.secret_access_key)
        try:
            url = f"http://127.0.0.1:{self._ports[node]}{target}"
            async with self._http.request(method, url, data=body, headers=sent) as got:
                status, etag, content = got.status, got.headers.get("etag", "").strip('"'), await got.read()
        except (aiohttp.ClientError, TimeoutError):
            status = 503
        if status in (503, 507) or (status == 200 and b"<Error>" in content[:100]):
            self.unavailable += 1
            return Response(start, UNKNOWN, f"{text}: unknown")
        if status == 404 and method in ("GET", "PUT") and b"NoSuchKey" not in content:
            status = 500
        assert status in (200, 204, 304, 404, 409, 412), f"{text}: {status} {content!r}"
        self.answered += 1
        return Response(start, time.monotonic() - self._began, f"{text}: {status} {etag}", status, etag, content)

    def _record(self, key: str, response: Response, **step) -> None:
        one = Operation(response.start, response.end, text=response.text, **step)
        self._history[key].append(one)
        if response.status and (one.writes or one.finds is not None):
            self._last_seen[key] = one.writes[0] if one.writes else one.finds

    def _if_match(self, key: str) -> dict[str, str]:
        seen = self._last_seen[key]
        return {"if_match": f'"{seen}"'} if seen and key in SOURCES and self._random.random() < 0.4 else {}

    def _record_write(self, key: str, response: Response, value: str, condition: dict[str, str]) -> None:
        expected = ABSENT if "if_none_match" in condition else condition.get("if_match", "").strip('"') or None
        if not response.status:
            self._record(key, response, writes=(value,))
        elif response.status < 300:
            self._record(key, response, finds=expected, writes=(value,))
        elif response.status == 404:
            self._record(key, response, finds=ABSENT)
        elif response.status == 412:
            self._record(key, response, excludes=expected)

    async def _put(self, node: str) -> None:
        key, body = self._random.choice([*self._last_seen]), self._random.randbytes(self._random.choice(_SIZES))
        condition = {"if_none_match": "*"} if self._random.random() < 0.25 else self._if_match(key)
        self._record_write(key, await self._send(node, "PUT", f"/{key}", body, **condition), _etag_of(body), condition)

    async def _delete(self, node: str) -> None:
        key = self._random.choice([*self._last_seen])
        condition = self._if_match(key)
        self._record_write(key, await self._send(node, "DELETE", f"/{key}", **condition), ABSENT, condition)

    async def _get(self, node: str) -> None:
        key, method = self._random.choice([*self._last_seen]), self._random.choice(("GET", "HEAD"))
        seen = self._last_seen[key]
        name = self._random.choice(("", "", "if_match", "if_none_match")) if seen else ""
        response = await self._send(node, method, f"/{key}", **({name: f'"{seen}"'} if name else {}))
        if response.status == 412:
            self._record(key, response, excludes=seen)
        elif response.status:
            assert method == "HEAD" or response.status != 200 or _etag_of(response.body) == response.etag, response.text
            self._record(key, response, finds=response.etag)

    async def _list(self, node: str) -> bool:
        response = await self._send(node, "GET", "?list-type=2")
        if response.status:
            listed = dict(_LISTED.findall(response.body.decode()))
            for key in self._last_seen:
                value = listed.get(key, ABSENT)
                self._record(key, response._replace(text=f"{response.text}{key}={value}"), finds=value)
        return bool(response.status)

    async def _copy(self, node: str) -> None:
        source, target = self._random.choice(SOURCES), self._random.choice(TARGETS)
        response = await self._send(node, "PUT", f"/{target}", x_amz_copy_source=f"{BUCKET}/{source}")
        if not response.status:
            self._unknown_copies.append((source, target, response))
        elif response.status == 404:
            self._record(source, response, finds=ABSENT)
        else:
            (value,) = _ETAG.findall(response.body.decode())
            response = response._replace(text=response.text + value)
            self._record(source, response, finds=value)
            self._record(target, response, writes=(value,))


def _etag_of(content: bytes) -> str:
    return hashlib.md5(content).hexdigest()
