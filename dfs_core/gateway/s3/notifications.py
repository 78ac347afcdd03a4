"""S3 event notifications: post every change of an object to a webhook, whether it was made through S3, the command line
or the dashboard.

The messages have S3's format, wrapped in the fields that MinIO adds. Changes are delivered in order and at least once:
a hidden checkpoint key holds the number of the last version delivered, and the node lists the versions after it. So no
event is lost while the webhook is down, or while the gateway or its node is down for up to a week. Only an event that
the webhook rejects repeatedly is dropped. Permanently deleted versions leave nothing to list, so a gateway reports such
deletions only while it is running.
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

from dfs_core.client import Client, DfsError, EventsDropped, KeyChanged, KeyEntry, KeyNotFound, confirmed_reads
from dfs_core.client.api.gateway_reports import GatewayTask
from dfs_core.gateway.s3.buckets import Bucket, Buckets
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_mapping import IMPORTED, UPLOADS, object_key
from dfs_core.gateway.s3.metadata import COPIED, UPLOAD, etag_of
from dfs_core.gateway.s3.policy import ARN, wildcard_match
from dfs_core.gateway.s3.tags import TAGGING
from dfs_core.model.s3.object_acl import ACL, ACL_PERMISSION
from dfs_core.problems.advice import explained
from dfs_core.util.service_words import refusal_of, secrets_in

_TIMEOUT_S = 15.0
_CHECKPOINT_INTERVAL_S = 10.0
_CHECKPOINT_REFRESH_S = 86_400.0  # hidden keys are purged after a week without a new version
RETRY_DELAYS_S = (1.0, 5.0, 30.0, 60.0)
_REFUSALS = set(range(400, 500)) - {408, 429}  # 408, 429: retry later
_CHECK_RECEIVER = "start the receiver, or correct its URL in the setting s3_events or the option --events"

log = logging.getLogger("dfs.s3")


def event_of(entry: KeyEntry, before: KeyEntry | None, bucket: Bucket) -> dict[str, Any] | None:
    """Return the notification message for the new version `entry`, or None if its key is not an S3 object.

    `before` is the version that was current until then.
    """
    key = object_key(entry.key)
    if not key or bucket.name == UPLOADS:
        return None
    event_name = _removal_event(entry, bucket) if entry.removed else _creation_event(entry, before)
    found: dict[str, Any] = {"key": quote(key, safe="/"), "sequencer": f"{entry.version:016X}"}
    if not entry.removed:
        found |= {"size": entry.size, "eTag": etag_of(entry).strip('"')}
        found["contentType"] = entry.attributes.get("content-type", "binary/octet-stream")
    if bucket.has_id(entry.version):
        found["versionId"] = bucket.id_of(entry)
    record = {
        "eventVersion": "2.1",
        "eventSource": "dfs:s3",
        "awsRegion": "us-east-1",
        "eventTime": datetime.fromtimestamp(entry.stored_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z",
        "eventName": event_name,
        "s3": {
            "s3SchemaVersion": "1.0",
            "bucket": {"name": bucket.name, "arn": f"{ARN}{bucket.name}"},
            "object": found,
        },
    }
    return {"EventName": f"s3:{event_name}", "Key": f"{bucket.name}/{key}", "Records": [record]}


def _removal_event(entry: KeyEntry, bucket: Bucket) -> str:
    versioned = bool(bucket.spans) and bucket.spans[0][0] <= entry.version
    return "ObjectRemoved:DeleteMarkerCreated" if versioned else "ObjectRemoved:Delete"


def _creation_event(entry: KeyEntry, before: KeyEntry | None) -> str:
    """Return the event name for a new version that is not a delete marker.

    Changing tags or an ACL also creates a version, but is not reported as ObjectCreated. Otherwise a program that tags
    each new object would be notified of that object again.
    """
    if before is not None and not before.removed and _content(entry) == _content(before):
        if entry.attributes.get(TAGGING) != before.attributes.get(TAGGING):
            return f"ObjectTagging:{'Put' if TAGGING in entry.attributes else 'Delete'}"
        if any(entry.attributes.get(name) != before.attributes.get(name) for name in (ACL, ACL_PERMISSION)):
            return "ObjectAcl:Put"
    if COPIED in entry.attributes:
        return "ObjectCreated:Copy"
    return f"ObjectCreated:{'CompleteMultipartUpload' if UPLOAD in entry.attributes else 'Put'}"


def _content(entry: KeyEntry) -> tuple[object, ...]:
    """Return everything about a version except its tags and ACL, to detect a change that affects only those."""
    kept = {
        name: text for name, text in entry.attributes.items() if name not in (TAGGING, ACL, ACL_PERMISSION, IMPORTED)
    }
    return entry.hash, entry.mtime_ns, entry.mode, kept


class EventNotifier:
    """The background task of a gateway that posts S3 event notifications to one webhook."""

    def __init__(self, client: Client, url: str, patterns: Sequence[str] = ()) -> None:
        """Create a notifier for the webhook `url`.

        If `patterns` are given, such as `photos/*.jpg`, only matching objects are reported.
        """
        self._client, self._url, self._patterns = client, url, patterns
        self._buckets = Buckets(client)
        self._host = urlsplit(url).hostname  # log only the host: the rest of a webhook URL is often secret
        target = blake3(url.encode()).hexdigest()[:32]
        self._checkpoint_key = f"{UPLOADS}/~events/{target}"
        self._posting = GatewayTask("events", "post the events of {} to their receiver", target=target)
        self._following = GatewayTask("changes", "find the events of {}")
        self.tasks = self._posting, self._following
        # The newest version that was delivered, and the newest that the checkpoint records as delivered.
        self._delivered = self._checkpointed = 0
        self._checkpointed_at = -_CHECKPOINT_REFRESH_S

    async def run(self) -> NoReturn:
        """Watch the cluster for changes and post them to the webhook, until cancelled."""
        timeout = aiohttp.ClientTimeout(total=_TIMEOUT_S)
        async with aiohttp.ClientSession(timeout=timeout, trust_env=True) as http:
            while True:
                try:
                    await self._follow(http)
                except Exception as error:  # noqa: BLE001 - an unexpected one would end the task unnoticed
                    if self._following.failed(error):
                        log.warning("notifications to %s wait until the node responds again: %s", self._host, error)
                await asyncio.sleep(RETRY_DELAYS_S[0])

    async def _follow(self, http: aiohttp.ClientSession) -> None:
        """Post the changes since the checkpoint. Returns if the webhook was so slow that the node has dropped some."""
        if not self._delivered:
            self._delivered = await self._load_checkpoint()
            await self._save_checkpoint()  # now, since the node may stop before its first event
        watch = self._client.watch(_CHECKPOINT_INTERVAL_S, _CHECKPOINT_INTERVAL_S, self._delivered)
        is_first = True  # the node's status, which also precedes a change that fails each time
        async with aclosing(watch) as events:
            async for event in events:
                if isinstance(event, EventsDropped):
                    return
                if isinstance(event, KeyChanged):
                    if message := await self._message(event.entry):
                        await self._deliver(http, message)
                    self._delivered = max(self._delivered, event.entry.version)
                await self._save_checkpoint()
                if not is_first:
                    self._following.succeeded()
                is_first = False
        raise DfsError("the node has stopped")

    async def _message(self, changed: KeyEntry) -> dict[str, Any] | None:
        """Return the notification message for a changed key, or None if the change is not to be reported."""
        name, _, _ = changed.key.partition("/")
        if name == UPLOADS:
            return None
        if self._patterns and not any(
            wildcard_match(each, f"{name}/{object_key(changed.key)}") for each in self._patterns
        ):
            return None
        found: list[KeyEntry] = []
        with confirmed_reads():
            with suppress(KeyNotFound):  # all versions of the key may already be deleted
                found = (await self._client.page_history(changed.key, changed.version + 1, 2, hashes=True)).entries
            try:
                bucket = await self._buckets.get(name, refresh=True)
            except S3Error:
                bucket = Bucket(name, 0)
        if not found or found[0].version != changed.version:
            return event_of(changed, None, bucket)
        # An already reported version becomes current again if a newer one, with other content, is deleted permanently.
        is_new = changed.version > self._delivered
        return event_of(found[0], found[1] if is_new and len(found) > 1 else None, bucket)

    async def _load_checkpoint(self) -> int:
        """Return the number of the last version that any gateway delivered to this webhook.

        If there is no checkpoint yet, create it and return its own version number, so that only later changes are sent.
        """
        with confirmed_reads(), suppress(KeyNotFound):
            if delivered := int(await self._client.retrieve(self._checkpoint_key)):
                return delivered
        return (await self._client.store(self._checkpoint_key, b"0")).version

    async def _save_checkpoint(self) -> None:
        """Save the number of the last delivered version, at most once every _CHECKPOINT_INTERVAL_S.

        After a restart, only the changes since this checkpoint are sent again. An unchanged checkpoint is rewritten
        once a day, so that it does not expire.
        """
        now = time.monotonic()
        if now - self._checkpointed_at >= (
            _CHECKPOINT_INTERVAL_S if self._delivered != self._checkpointed else _CHECKPOINT_REFRESH_S
        ):
            await self._client.store(self._checkpoint_key, str(self._delivered).encode())
            self._checkpointed, self._checkpointed_at = self._delivered, now

    async def _deliver(self, http: aiohttp.ClientSession, message: dict[str, Any]) -> None:
        """Post a message, retrying until the webhook accepts it.

        After repeated rejections (HTTP 4xx) the message is dropped, so that it cannot block later messages
        indefinitely.
        """
        failures = refusals = 0
        while failure := await self._post(http, message):
            status, problem = failure
            self._posting.failed(DfsError(explained(problem, _CHECK_RECEIVER)))
            refusals += status in _REFUSALS
            if refusals > len(RETRY_DELAYS_S):
                log.warning(
                    "%s keeps rejecting the notification for %s (%s); dropping it", self._host, message["Key"], problem
                )
                return
            pause_s = RETRY_DELAYS_S[min(failures, len(RETRY_DELAYS_S) - 1)]
            failures += 1
            log.warning("could not deliver a notification to %s (%s); retrying in %g s", self._host, problem, pause_s)
            await self._save_checkpoint()  # the checkpoint expires unless it is rewritten
            self._following.succeeded()
            await asyncio.sleep(pause_s)
        self._posting.succeeded()

    async def _post(self, http: aiohttp.ClientSession, message: dict[str, Any]) -> tuple[int, str] | None:
        """Post a message once. Return None if the webhook accepted it, or else the HTTP status or 0, and the reason."""
        data, headers = json.dumps(message).encode(), {"content-type": "application/json"}
        try:
            async with http.post(self._url, data=data, headers=headers, allow_redirects=False) as response:
                if response.status < 300:
                    return None
                return response.status, await refusal_of(response, secrets_in(self._url))
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:  # their messages may contain the URL
            return 0, type(error).__name__
