"""Every way of saving or closing a document, with a change by another machine between any two of its requests.

Both people's work stays a current file. Only a request that names no version, or the other's, may move the other's
work into the history. A visitor who changes no content causes neither a conflict copy nor a refusal.
"""

import asyncio
import hashlib
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from dfs_core.client.filename_key_mapping import CONFLICT_MARK
from dfs_core.gateway.drive import locks
from dfs_core.gateway.drive.failed_uploads import CLEAN_UP_S
from tests.support.drive import LOCK, Visitor, serving
from tests.support.virtual_time import advance
from tests.unit.gateway.drive.saves import DOCUMENT, OLD, REQUESTS, SAVES, Save

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cache_ttl_s")]

THEIRS, RENAMED = b"an afternoon of work", "renamed.txt"
VISITS = {"touch": {"mtime_ns": 10**18}, "chmod": {"mode": 0o600}, "same bytes": {}}  # as a synced folder stores them


class OvertakenSave(Save):
    def __init__(self, name, cut, box, change):
        super().__init__(name, cut, f"{box}/{change}")
        self.change = change
        self.new = self.new[:32]
        self.found = self.left = self.stale_etag = None  # at the time of the other's change
        self.has_sent_new = False
        self.may_replace = False

    def __repr__(self):
        return f"{self.change} before request {self.cut}"

    async def prepare(self, client, dav):
        await asyncio.gather(client.store(self.path, OLD), client.store(f"{self.folder}/neighbour", b"1"))
        await self.begin(dav)

    async def overtake(self, client):
        """Make the other's change. Returns False if the document that it needs is not there at this moment."""
        self.found = await self.content(client)
        if self.change == "edit":
            await client.store(self.path, THEIRS)
        elif self.found is None:
            return False
        elif self.change == "rename":
            await client.move(self.path, f"{self.folder}/{RENAMED}")
        else:
            await client.remove(self.path)
        self.left = await self.files(client)
        self.stale_etag = self.etags.get(DOCUMENT)
        return True

    async def send(self, dav, method, name, *words):
        if self.left and method in ("PUT", "MOVE", "DELETE") and DOCUMENT in (name, *words):
            names_stale_version = "if-match" in words and self.stale_etag and self.etags.get(name) == self.stale_etag
            self.may_replace |= not names_stale_version
        self.has_sent_new |= "NEW" in words
        return await super().send(dav, method, name, *words)

    async def files(self, client):
        keys = [entry.key async for entry in client.keys(f"{self.folder}/")]
        found = await client.find_files(keys)
        return {entry.key.removeprefix(f"{self.folder}/"): content for entry, content in found}

    async def history(self, client):
        rows = [row async for row in client.history(self.path) if not row.removed]
        return [await client.retrieve(row.key, version=row.version) for row in rows]

    async def fault(self, client):
        """Return what is wrong with the folder, or None."""
        files = await self.files(client)
        if self.name not in SAVES and files.keys() - self.left.keys():
            return "a document that nobody saved has left a file"
        if files.get(RENAMED) != self.left.get(RENAMED):
            return "the renamed file has changed"
        if files.get(DOCUMENT) != self.left.get(DOCUMENT):
            if not self.may_replace or self.name not in SAVES:
                return "their change is undone"
            if self.change == "edit" and THEIRS not in [*files.values(), *await self.history(client)]:
                return "their edit is not in the history"
        if not self.has_sent_new or self.new in files.values():
            return None
        was_saved_before = self.found == self.new  # they may replace or delete that
        return None if was_saved_before and self.new in await self.history(client) else "the save is lost"


class VisitedSave(OvertakenSave):
    """The document begins with the other kind of ETag than the visitor gives it."""

    def __init__(self, name, cut, box, change):
        super().__init__(name, cut, box, change)
        self.refused = []

    async def prepare(self, client, dav):
        attributes = {"etag": hashlib.md5(OLD).hexdigest()} if self.change in VISITS else {}
        await client.store(self.path, OLD, attributes=attributes)
        await self.begin(dav)

    async def visit(self, client, guest):
        """Make the visit, unless the document is missing or the editor's lock keeps the visitor out."""
        if (content := await self.content(client)) is None:
            return
        if self.change in VISITS:
            await client.store(self.path, content, **VISITS[self.change])
        elif token := (await guest("LOCK", self.path, LOCK)).headers.get("lock-token"):
            etag = (await guest("HEAD", self.path)).headers["etag"]
            assert await guest.status("PUT", self.path, content, If=f"({token})", if_match=etag) == 204
            await guest("UNLOCK", self.path, lock_token=token)

    async def send(self, dav, method, name, *words):
        status = await super().send(dav, method, name, *words)
        is_guarded = (self.agent, method, status) == ("rclone/v1", "DELETE", 409)  # by a new drive, whoever visits
        if status >= 400 and not is_guarded:
            self.refused.append(f"{method} {name} gets {status}")
        return status

    async def fault(self, client):
        files = await self.files(client)
        if any(CONFLICT_MARK in name for name in files):
            return "a conflict copy"
        if files.get(DOCUMENT) != (self.new if self.name in SAVES else OLD):
            return "the save is not the document"
        return ", ".join(self.refused)


@pytest_asyncio.fixture(scope="module", loop_scope="module", autouse=True)
async def settled_drive(visitor):
    """A new drive refuses rclone's first deletion of each file, which would spare some documents."""
    await advance(CLEAN_UP_S)


@pytest.mark.sampled
@pytest.mark.parametrize("meanwhile", ["nothing else", "restart", "expired lock"])
@pytest.mark.parametrize("name", REQUESTS)
async def test_no_save_undoes_the_work_of_another_machine(world, dav, box, monkeypatch, name, meanwhile):
    client = world.client
    if meanwhile == "expired lock":
        monkeypatch.setattr(locks, "LOCK_S", 2)
    cuts = range(1, len(REQUESTS[name]))
    saves = [OvertakenSave(name, cut, box, change) for cut in cuts for change in ("edit", "rename", "delete")]
    await asyncio.gather(*(save.prepare(client, dav) for save in saves))
    overtaken = await asyncio.gather(*(save.overtake(client) for save in saves))
    saves = [save for save, is_overtaken in zip(saves, overtaken, strict=True) if is_overtaken]
    async with AsyncExitStack() as stack:
        if meanwhile == "restart":
            dav = Visitor(dav.http, await stack.enter_async_context(serving(client)), dav.key)
        elif meanwhile == "expired lock":
            await advance(locks.LOCK_S + 1)
        await asyncio.gather(*(save.finish(dav) for save in saves))
    faults = await asyncio.gather(*(save.fault(client) for save in saves))
    assert {save: fault for save, fault in zip(saves, faults, strict=True) if fault} == {}


@pytest.mark.sampled
@pytest.mark.parametrize("meanwhile", ["nothing else", "restart", "expired lock"])
@pytest.mark.parametrize("name", REQUESTS)
async def test_a_visitor_who_changes_no_content_disturbs_no_save(world, dav, box, monkeypatch, name, meanwhile):
    client = world.client
    if meanwhile == "expired lock":
        monkeypatch.setattr(locks, "LOCK_S", 2)
    # Only a request that changes the document can be refused, so the visitor comes just before each of these.
    cuts = [
        cut
        for cut, (method, *words) in enumerate(REQUESTS[name])
        if method in ("PUT", "MOVE", "DELETE") and any(word.startswith(DOCUMENT) for word in words[:2])
    ]
    saves = [VisitedSave(name, cut, box, change) for cut in cuts for change in (*VISITS, "open and close")]
    await asyncio.gather(*(save.prepare(client, dav) for save in saves))
    async with AsyncExitStack() as stack:
        if meanwhile == "restart":
            dav = Visitor(dav.http, await stack.enter_async_context(serving(client)), dav.key)
        elif meanwhile == "expired lock":
            await advance(locks.LOCK_S + 1)
        guest = Visitor(dav.http, dav.url, await client.create_access(box, all_buckets=True))
        await asyncio.gather(*(save.visit(client, guest) for save in saves))
        await asyncio.gather(*(save.finish(dav) for save in saves))
    faults = await asyncio.gather(*(save.fault(client) for save in saves))
    assert {save: fault for save, fault in zip(saves, faults, strict=True) if fault} == {}
