"""Somebody who uses the drive through WebDAV."""

from http import HTTPStatus
from random import Random

import aiohttp
from blake3 import blake3

from tests.soak.thrash.long.cluster import Cluster
from tests.soak.thrash.long.documents import new_content, new_name
from tests.soak.thrash.long.ledger import REMOVED, Ledger, Record
from tests.soak.thrash.long.report import Refused, repeated
from tests.support.drive import Answer, Visitor, basic

_FOLDER = "family"


class WebDav:
    def __init__(self, ledger: Ledger, cluster: Cluster, rng: Random) -> None:
        self._ledger = ledger
        self._cluster = cluster
        self._rng = rng
        self._files: dict[str, str] = {}  # digests by key

    async def set_up(self) -> None:
        await self._cluster.gateway.dfs("mkdir", _FOLDER)

    async def round(self) -> None:
        """Add three files, replace one, rename one and delete one. Then list the folder, and read one."""
        for _ in range(3):
            key = self._new_key()
            self._record(key, await self.put(key))
        replaced, renamed, deleted = self._rng.sample(sorted(self._files), 3)
        self._record(replaced, await self.put(replaced))

        # The listing judges these two, because a repeated request may find its work done and report an error.
        target = self._new_key()
        await self.request("MOVE", renamed, to=target)
        self._record(target, self._files[renamed])
        self._record(renamed, REMOVED)
        await self.request("DELETE", deleted)
        self._record(deleted, REMOVED)

        listing = await self.request("PROPFIND", f"{_FOLDER}/", depth="1")
        differing = {path.lstrip("/") for path in listing.paths} ^ self._files.keys()
        assert not differing, differing
        key = self._rng.choice(sorted(self._files))
        answer = await self.request("GET", key)
        assert blake3(answer.body).hexdigest() == self._files[key], (key, answer.status)

    async def put(self, key: str) -> str:
        """Upload new content, and return its digest."""
        content = new_content(self._rng)
        answer = await self.request("PUT", key, content)
        assert answer.status in (HTTPStatus.CREATED, HTTPStatus.NO_CONTENT), answer
        return blake3(content).hexdigest()

    def _new_key(self) -> str:
        return f"{_FOLDER}/{new_name(self._rng)}"

    def _record(self, key: str, digest: str) -> None:
        self._ledger.add(Record(key, digest))
        if digest == REMOVED:
            del self._files[key]
        else:
            self._files[key] = digest

    async def request(self, method: str, key: str, body: bytes | None = None, **headers: str | None) -> Answer:
        """Send a request, with the member's login unless `authorization` is given."""
        access = self._cluster.access_key()
        headers.setdefault("authorization", basic(access["name"], access["secret_access_key"]))

        async def send() -> Answer:
            async with aiohttp.ClientSession() as http:
                visitor = Visitor(http, f"http://{self._cluster.drive_address}")
                answer = await visitor(method, key, body, **headers)
            if answer.status == HTTPStatus.SERVICE_UNAVAILABLE:
                raise Refused(f"{method} {key}: {answer.body.decode()}")
            assert answer.status < HTTPStatus.INTERNAL_SERVER_ERROR, answer
            return answer

        return await repeated(send)
