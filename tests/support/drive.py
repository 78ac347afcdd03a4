"""A drive on 127.0.0.1 in the process of the test, and a small client for it."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import NamedTuple
from urllib.parse import quote, unquote
from xml.etree import ElementTree

import aiohttp
from aiohttp import web
from yarl import URL

from dfs_core.client import AccessKey, Client
from dfs_core.gateway.drive.server import Drive, connection_to
from dfs_core.gateway.s3.checksums import encoded
from dfs_core.gateway.s3.key_mapping import uploads_prefix
from dfs_core.gateway.s3.request import page_of

LOCK = (
    b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype>'
    b"<owner>someone</owner></lockinfo>"
)


def proppatch(properties: str, action: str = "set") -> bytes:
    return f'<propertyupdate xmlns="DAV:"><{action}><prop>{properties}</prop></{action}></propertyupdate>'.encode()


def windows_date(year: int) -> bytes:
    """Return the body with which Explorer sets the date of a file to the start of `year`."""
    name = "Win32LastModifiedTime"
    return proppatch(f'<{name} xmlns="urn:schemas-microsoft-com:">01 Jan {year} 00:00:00 GMT</{name}>')


@asynccontextmanager
async def serving(client: Client, ssl=None, url="https://files.example.org", shutdown_s=1.0) -> AsyncIterator[str]:
    """Serve the drive through `client`, and yield its URL. `url` is its public address.

    At the end, running requests get `shutdown_s` to finish.
    """
    drive = Drive(client, url=url)
    server = web.Server(drive.handle)
    listening = await asyncio.get_running_loop().create_server(lambda: connection_to(server), "127.0.0.1", 0, ssl=ssl)
    try:
        yield f"{'https' if ssl else 'http'}://127.0.0.1:{listening.sockets[0].getsockname()[1]}"
    finally:
        listening.close()
        server.pre_shutdown()
        await server.shutdown(shutdown_s)
        await drive.aclose()


def basic(name: str, secret: str) -> str:
    return f"Basic {encoded(f'{name}:{secret}'.encode())}"


class Answer(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def json(self):
        assert self.status == 200, self
        return json.loads(self.body)

    @property
    def paths(self) -> list[str]:
        """The decoded paths in the response to a PROPFIND, without the first."""
        assert self.status == 207, self
        return [unquote(node.text) for node in ElementTree.fromstring(self.body).findall("*/{DAV:}href")][1:]


class Visitor:
    """Sends requests to a drive, with the Basic login of `key` if there is one."""

    def __init__(self, http: aiohttp.ClientSession, url: str, key: AccessKey | None = None) -> None:
        self.http, self.url, self.key = http, url, key
        self.login = {"authorization": basic(key.name, key.secret_access_key)} if key else {}

    async def __call__(self, method, path, body=None, *, to="", query="", raw=False, **headers) -> Answer:
        """Send a request for `path`, which is percent-encoded here unless it is `raw`. `to` is the destination."""
        spell = str if raw else quote
        sent = self.login | ({"x-dfs-page": "1"} if method == "POST" else {})
        sent |= {"destination": f"{self.url}/{spell(to)}"} if to else {}
        sent |= {name.replace("_", "-").lower(): value for name, value in headers.items()}
        url = URL(f"{self.url}/{spell(path)}{query and '?'}{query}", encoded=True)
        sent = {name: value for name, value in sent.items() if value is not None}
        async with self.http.request(method, url, data=body, headers=sent, allow_redirects=False) as got:
            return Answer(got.status, got.headers, await got.read())

    async def status(self, *request, **more) -> int:
        return (await self(*request, **more)).status


async def new_link(member: Visitor, path: str, seconds: int = 3600) -> dict:
    """Create a link, and return its description."""
    return (await member("POST", path, query=f"share={seconds}")).json


async def opened(link: dict, at: Visitor) -> Visitor:
    """Open a link as the page does, in the drive of `at`. The paths of the result begin with the shared name."""
    url = URL(link["url"])
    guest = Visitor(at.http, at.url + url.path.removesuffix("/"))
    answer = await guest("POST", "", query="login", authorization=f"Bearer {url.fragment}")
    assert answer.status == 204, answer
    guest.login = {"cookie": answer.headers["set-cookie"].partition(";")[0]}
    return guest


async def begun(visitor: Visitor, path: str, content: bytes, **headers):
    """Begin an upload and send its only part. Return a function for further steps, and the body of the completion."""
    upload = (await visitor("POST", path, query="begin", **headers)).json

    async def step(name: str, body=None, *, by: Visitor = visitor, at: str = upload["path"], **more) -> Answer:
        return await by("POST", at, body, query=f"{name}&upload={upload['id']}", **more)

    part = b"<Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part>" % (await step("part=1", content)).body
    return step, b"<CompleteMultipartUpload>%s</CompleteMultipartUpload>" % part


async def stored_parts(client: Client, bucket: str) -> list[str]:
    return [entry.key for entry in (await page_of(client, uploads_prefix(bucket))).entries]


async def zip_of(visitor: Visitor, folder: str, selection: bytes | None) -> Answer:
    """Download a selection as the page does, and return the last answer."""
    kept = await visitor("POST", folder, selection, query="zip")
    return await visitor("GET", folder, query=f"zip={kept.json['selection']}") if kept.status == 200 else kept


@asynccontextmanager
async def visiting(world) -> AsyncIterator:
    """Serve a `World`, and yield a function that returns the `Visitor` for an access key."""
    async with (
        Client.connect(world.control) as client,
        serving(client) as url,
        aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as http,
    ):
        await client.gather()
        yield lambda key=None: Visitor(http, url, key)
