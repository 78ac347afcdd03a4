"""The requests with which programs save a document, or merely close it, and a client that sends them.

`recorded_saves.txt` and `reported_saves.txt` have a request in each line: the method (REFRESH renews a lock), the name,
a destination or a content, the names whose lock tokens are sent, and whether the last known ETag is a condition.
"""

import re
from contextlib import suppress
from pathlib import Path
from random import Random
from urllib.parse import quote

import aiohttp

from dfs_core.limits import INLINE_BYTES_MAX
from tests.support.drive import LOCK, windows_date
from tests.support.virtual_time import settle

DOCUMENT, OLD = "doc.txt", b"the last content"
REQUESTS = {
    name: [line.split() for line in lines.splitlines()]
    for file in ("recorded_saves.txt", "reported_saves.txt")
    for name, lines in re.findall(r"\[(.+)\]\n((?:.+\n)+)", Path(__file__).with_name(file).read_text())
}
SAVES = {name: steps for name, steps in REQUESTS.items() if any("NEW" in step for step in steps)}


class Save:
    """One cell of the table: a save in a folder of its own, which meets the failure before request number `cut`."""

    def __init__(self, name: str, cut: int, box: str) -> None:
        self.name, self.cut, self.folder = name, cut, f"{box}/{cut}"
        self.path = f"{self.folder}/{DOCUMENT}"
        self.new = Random(self.folder).randbytes(INLINE_BYTES_MAX + 1)  # a full cluster still takes inline files
        self.tokens, self.etags = {}, {}
        self.opened = OLD  # what the program has read, and uploads again if nobody types
        self.agent = "rclone/v1" if "rclone" in name else "other"

    def __repr__(self) -> str:
        return f"before request {self.cut}"

    async def begin(self, dav):
        for step in [["HEAD", DOCUMENT], *REQUESTS[self.name][: self.cut]]:
            assert await self.send(dav, *step) < 300, (self.cut, step)

    async def finish(self, dav):
        """Send the other requests. A mount goes on after an error, since the editor has not heard of it."""
        for step in REQUESTS[self.name][self.cut :]:
            if await self.send(dav, *step) >= 400 and step[0] != "HEAD":
                if self.agent != "other" and step[0] == "PUT":
                    await self.send(dav, "DELETE", step[1])  # rclone's clean-up
                if self.name.endswith(("Explorer", "Finder")):
                    return

    async def break_off(self, dav):
        """Lose the connection in the middle of the next request, which is an upload."""

        async def half():
            yield self.new[:100]
            await settle()
            raise ConnectionError

        with suppress(aiohttp.ClientError, ConnectionError):
            await self.send(dav, *REQUESTS[self.name][self.cut], body=half())
        await settle()

    async def send(self, dav, method, name, *words, body=None):
        locked = [name] if method == "REFRESH" else [each[6:] for each in words if each.startswith("token:")]
        locked = [each for each in locked if each in self.tokens]
        headers = {
            "If": " ".join(f"</{self.folder}/{quote(each)}> ({self.tokens[each]})" for each in locked),
            "if_match": "if-match" in words and self.etags.get(name),
            "lock_token": method == "UNLOCK" and self.tokens.pop(name, None),
            "to": method == "MOVE" and f"{self.folder}/{words[0]}",
            "user_agent": self.agent,
        }
        bodies = {"LOCK": LOCK, "PROPPATCH": windows_date(2020)}
        bodies |= {"NEW": self.new, "OLD": self.opened, "OTHER": b"other", "EMPTY": b""}
        answer = await dav(
            "LOCK" if method == "REFRESH" else method,
            f"{self.folder}/{name}",
            body or bodies.get(words[0] if method == "PUT" else method),
            **{header: value for header, value in headers.items() if value},
        )
        if "lock-token" in answer.headers:
            self.tokens[name] = answer.headers["lock-token"]
        if method in ("GET", "HEAD", "PUT") and answer.status < 300:
            self.etags[name] = answer.headers.get("etag")
        if (method, name, answer.status) == ("GET", DOCUMENT, 200):
            self.opened = answer.body
        return answer.status

    async def content(self, client):
        entries = (await client.page_keys(self.path)).entries
        return await client.retrieve(self.path) if entries and entries[0].key == self.path else None
