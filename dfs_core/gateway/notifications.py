"""Tells a webhook of every change of an object, whoever made it: S3 clients, the shell or the dashboard.

The messages are those of S3, with the fields that MinIO puts around them. Changes are sent in order, each at least
once: a hidden key has the number of the last version that was told, and the node lists those after it. So nothing is
lost while the webhook does not run, or the endpoint or its node for up to a week; only what the webhook refuses again
and again. Versions that are deleted for ever leave nothing to list: endpoints tell of them only while they run.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Sequence
from contextlib import aclosing, suppress
from datetime import UTC, datetime
from typing import Any, NoReturn
from urllib.parse import quote, urlsplit

import aiohttp
from blake3 import blake3

from dfs_core.client import Client, DfsError, EventsDropped, KeyChanged, KeyEntry, KeyNotFound
from dfs_core.gateway.buckets import Bucket, Buckets
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import IMPORTED, UPLOADS, object_key
from dfs_core.gateway.metadata import ACL, COPIED, UPLOAD, etag_of
from dfs_core.gateway.policy import ARN, fits
from dfs_core.gateway.tags import TAGGING

_TIMEOUT_S = 15.0
_NOTE_EVERY_S = 10.0
_NOTE_KEPT_S = 86_400.0  # hidden keys are purged after a week without a new version
AGAIN_AFTER_S = (1.0, 5.0, 30.0, 60.0)
_REFUSALS = {f"HTTP status {status}" for status in range(400, 500) if status not in (408, 429)}  # not "later"

log = logging.getLogger("dfs.s3")


def event_of(entry: KeyEntry, before: KeyEntry | None, bucket: Bucket) -> dict[str, Any] | None:
    """The message for a change; None: it concerns no object. `before`: the version that was current until then."""
    key = object_key(entry.key)
    if not key or bucket.name == UPLOADS:
        return None
    what = _removal(entry, bucket) if entry.removed else _creation(entry, before)
    found: dict[str, Any] = {"key": quote(key, safe="/"), "sequencer": f"{entry.version:016X}"}
    if not entry.removed:
        found |= {"size": entry.size, "eTag": etag_of(entry).strip('"')}
        found["contentType"] = entry.attributes.get("content-type", "binary/octet-stream")
    if bucket.has_id(entry.version):
        found["versionId"] = bucket.id_of(entry.version)
    record = {
        "eventVersion": "2.1",
        "eventSource": "dfs:s3",
        "awsRegion": "us-east-1",
        "eventTime": datetime.fromtimestamp(entry.stored_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z",
        "eventName": what,
        "s3": {
            "s3SchemaVersion": "1.0",
            "bucket": {"name": bucket.name, "arn": f"{ARN}{bucket.name}"},
            "object": found,
        },
    }
    return {"EventName": f"s3:{what}", "Key": f"{bucket.name}/{key}", "Records": [record]}


def _removal(entry: KeyEntry, bucket: Bucket) -> str:
    versioned = bool(bucket.spans) and bucket.spans[0][0] <= entry.version
    return "ObjectRemoved:DeleteMarkerCreated" if versioned else "ObjectRemoved:Delete"


def _creation(entry: KeyEntry, before: KeyEntry | None) -> str:
    """What made a version. Other tags or another ACL make one, too, but no new object: a program that sets tags when it
    is told of an object would otherwise be told again.
    """
    if before is not None and not before.removed and _content(entry) == _content(before):
        if entry.attributes.get(TAGGING) != before.attributes.get(TAGGING):
            return f"ObjectTagging:{'Put' if TAGGING in entry.attributes else 'Delete'}"
        if entry.attributes.get(ACL) != before.attributes.get(ACL):
            return "ObjectAcl:Put"
    if COPIED in entry.attributes:
        return "ObjectCreated:Copy"
    return f"ObjectCreated:{'CompleteMultipartUpload' if UPLOAD in entry.attributes else 'Put'}"


def _content(entry: KeyEntry) -> tuple[object, ...]:
    """What stays the same when only the tags or the ACL are changed."""
    kept = {name: text for name, text in entry.attributes.items() if name not in (TAGGING, ACL, IMPORTED)}
    return entry.hash, entry.mtime_ns, entry.mode, kept


class Events:
    def __init__(self, client: Client, url: str, patterns: Sequence[str] = ()) -> None:
        """`patterns`: tell only of objects like these, such as `photos/*.jpg`."""
        self._client, self._url, self._patterns = client, url, patterns
        self._buckets = Buckets(client)
        self._host = urlsplit(url).hostname  # the rest of a webhook's address is often a secret
        self._note = f"{UPLOADS}/~events/{blake3(url.encode()).hexdigest()[:32]}"
        self._told = self._noted = 0  # the newest version that the webhook knows, and that the store says it knows
        self._noted_at = -_NOTE_KEPT_S

    async def run(self) -> NoReturn:
        """Watch and send until cancelled."""
        timeout, said = aiohttp.ClientTimeout(total=_TIMEOUT_S), ""
        async with aiohttp.ClientSession(timeout=timeout, trust_env=True) as http:
            while True:
                problem = ""
                try:
                    if not self._told:
                        self._told = await self._begin()
                        await self._note_told()  # the node may be too old to watch, and end before it is upgraded
                    async with aclosing(self._client.watch(_NOTE_EVERY_S, _NOTE_EVERY_S, self._told)) as events:
                        async for event in events:
                            said = ""
                            if isinstance(event, EventsDropped):  # the webhook was slow; the store still has them
                                break
                            if isinstance(event, KeyChanged):
                                if message := await self._message(event.entry):
                                    await self._deliver(http, message)
                                self._told = max(self._told, event.entry.version)
                            await self._note_told()
                        else:
                            problem = "the node has ended"
                except DfsError as error:
                    problem = str(error)
                if problem not in ("", said):
                    log.warning("changes are not sent to %s until the node answers again: %s", self._host, problem)
                    said = problem
                await asyncio.sleep(AGAIN_AFTER_S[0])

    async def _message(self, changed: KeyEntry) -> dict[str, Any] | None:
        """What the webhook is told of a change; None: nothing."""
        name, _, _ = changed.key.partition("/")
        if name == UPLOADS:
            return None
        if self._patterns and not any(fits(each, f"{name}/{object_key(changed.key)}") for each in self._patterns):
            return None
        found: list[KeyEntry] = []
        with suppress(KeyNotFound):  # everything of the key may be gone already
            found = (await self._client.page_history(changed.key, changed.version + 1, 2, hashes=True)).entries
        try:
            bucket = await self._buckets.get(name, anew=True)
        except S3Error:
            bucket = Bucket(name, 0)
        if not found or found[0].version != changed.version:
            return event_of(changed, None, bucket)
        # A version that was told before is current again because a newer one, of another content, was deleted for ever.
        is_new = changed.version > self._told
        return event_of(found[0], found[1] if is_new and len(found) > 1 else None, bucket)

    async def _begin(self) -> int:
        """The version that the webhook was told of last, by any endpoint; at the first start the newest one."""
        with suppress(KeyNotFound):
            if told := int(await self._client.retrieve(self._note)):
                return told
        return (await self._client.store(self._note, b"0")).version

    async def _note_told(self) -> None:
        """Let the next start go on from here, and repeat at most the changes of _NOTE_EVERY_S."""
        now = time.monotonic()
        if now - self._noted_at >= (_NOTE_EVERY_S if self._told != self._noted else _NOTE_KEPT_S):
            await self._client.store(self._note, str(self._told).encode())
            self._noted, self._noted_at = self._told, now

    async def _deliver(self, http: aiohttp.ClientSession, message: dict[str, Any]) -> None:
        """Post a message until it is taken, or refused so often that it would hold up the others for ever."""
        failures = refusals = 0
        while problem := await self._post(http, message):
            refusals += problem in _REFUSALS
            if refusals > len(AGAIN_AFTER_S):
                log.warning("%s refuses the change of %s (%s); it is not sent", self._host, message["Key"], problem)
                return
            pause_s = AGAIN_AFTER_S[min(failures, len(AGAIN_AFTER_S) - 1)]
            failures += 1
            log.warning("%s does not take a change (%s); trying again in %g s", self._host, problem, pause_s)
            await self._note_told()  # it is kept only as long as it is renewed
            await asyncio.sleep(pause_s)

    async def _post(self, http: aiohttp.ClientSession, message: dict[str, Any]) -> str:
        """Why it failed; empty if it was taken."""
        data, headers = json.dumps(message).encode(), {"content-type": "application/json"}
        try:
            async with http.post(self._url, data=data, headers=headers, allow_redirects=False) as answer:
                return "" if answer.status < 300 else f"HTTP status {answer.status}"
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:  # their texts may contain the address
            return type(error).__name__
