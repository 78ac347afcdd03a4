"""A member who shares links to files in the drive, and somebody without a key who opens them."""

from http import HTTPStatus
from pathlib import Path
from random import Random

import msgspec
from blake3 import blake3
from yarl import URL

from tests.soak.thrash.long.cluster import Cluster
from tests.soak.thrash.long.documents import new_name
from tests.soak.thrash.long.ledger import Ledger, Record
from tests.soak.thrash.long.report import until
from tests.soak.thrash.long.webdav import WebDav
from tests.support.drive import Answer

_FOLDER = "album"
_VALID_S = 30 * 86_400


class Link(msgspec.Struct):
    id: str
    url: str
    path: str


class Pair(msgspec.Struct):
    """Two links to a file with this digest."""

    digest: str
    valid: Link
    ended: Link


class Links:
    """The links are kept in a file, for a run that is resumed."""

    def __init__(self, ledger: Ledger, cluster: Cluster, drive: WebDav, rng: Random) -> None:
        self._ledger = ledger
        self._cluster = cluster
        self._file = cluster.gateway.directory / "links.jsonl"
        self._drive = drive
        self._rng = rng

    async def set_up(self) -> None:
        await self._cluster.gateway.dfs("mkdir", _FOLDER)

    async def share_and_end(self) -> None:
        """Share a new file twice, download it through both links, and end one of them."""
        key = f"{_FOLDER}/{new_name(self._rng)}"
        digest = await self._drive.put(key)
        self._ledger.add(Record(key, digest))
        pair = Pair(digest, await self._share(key), await self._share(key))
        for link in (pair.valid, pair.ended):
            await self._check_download(link, digest)
        await self._drive.request("POST", "", query=f"unshare={pair.ended.id}")
        await until("the ended link is refused", lambda: self._is_refused(pair.ended))
        with self._file.open("ab") as file:
            file.write(msgspec.json.encode(pair) + b"\n")

    async def verify(self) -> str:
        """Return a summary. Raises AssertionError unless exactly the links that were not ended still work."""
        pairs = msgspec.json.Decoder(Pair).decode_lines(self._file.read_bytes())
        for pair in pairs:
            await self._check_download(pair.valid, pair.digest)
            assert await self._is_refused(pair.ended), pair
        return f"{len(pairs)} links work, and {len(pairs)} ended ones are refused"

    async def _share(self, key: str) -> Link:
        answer = await self._drive.request("POST", key, query=f"share={_VALID_S}")
        return msgspec.convert(answer.json, Link)

    async def _check_download(self, link: Link, digest: str) -> None:
        answer = await self._download(link)
        assert blake3(answer.body).hexdigest() == digest, (link, answer.status)

    async def _is_refused(self, link: Link) -> bool:
        return (await self._download(link)).status == HTTPStatus.GONE

    async def _download(self, link: Link) -> Answer:
        """Open the link as the page does, and return the file or the refusal."""
        url = URL(link.url)
        top = url.path.removeprefix("/")
        login = await self._drive.request("POST", top, query="login", authorization=f"Bearer {url.fragment}")
        if login.status != HTTPStatus.NO_CONTENT:
            return login
        cookie = login.headers["set-cookie"].partition(";")[0]
        return await self._drive.request("GET", top + Path(link.path).name, authorization=None, cookie=cookie)
