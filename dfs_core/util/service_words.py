"""Quote the reason that another service gives for a refusal: a bucket, an import's source, a webhook or a mail program.

Only the service knows whether a key is wrong or an account is full, so its words go into the message. They are foreign
text, and reach everybody who sees the status: they become one short line, without the secrets that the request had.
"""

from __future__ import annotations

import asyncio
import html
import json
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit

from dfs_core.util.format import escaped

if TYPE_CHECKING:
    import aiohttp

BODY_BYTES_MAX = 8192
_CHARS_MAX = 200
_SECRET_CHARS_MIN = 4  # hiding shorter ones would garble the text
_BODY_TIMEOUT_S = 5.0
# The fields of Gotify, Discord, ntfy and Google Chat. The more specific ones come first.
_JSON_FIELDS = ("errorDescription", "error_description", "message", "Message", "detail", "description", "error", "msg")
_QUERY = re.compile(r"\?\S*=\S*")  # of a URL; it may contain a signature


def quoted(text: str, secrets: Iterable[str] = ()) -> str:
    """Return `text` as one short line that is safe to show, with "…" in the place of each of `secrets`."""
    for secret in sorted(secrets, key=len, reverse=True):
        if len(secret) >= _SECRET_CHARS_MIN:
            text = text.replace(secret, "…")
    line = escaped(" ".join(_QUERY.sub("?…", text).split()))
    return line if len(line) <= _CHARS_MAX else f"{line[: _CHARS_MAX - 1]}…"


def reason_in(body: str, secrets: Iterable[str] = ()) -> str:
    """Return the `quoted` reason in the XML, HTML, JSON or text of an HTTP error, or "" if it has none."""
    body = body[:BODY_BYTES_MAX].lstrip("\ufeff \t\r\n")
    if body.startswith("<"):
        found = re.search(r"<(?:Message|title)>([^<]*)", body, re.IGNORECASE)
        message = html.unescape(found[1]) if found else ""
        return quoted(message.partition("\nRequestId:")[0], secrets)  # Azure appends an id and the time
    with suppress(ValueError, RecursionError):
        body = _json_reason(json.loads(body)) or body
    return quoted(body, secrets)


def _json_reason(document: object) -> str:
    if isinstance(document, dict):
        return next(filter(None, (_json_reason(document.get(name)) for name in _JSON_FIELDS)), "")
    return document if isinstance(document, str) else ""


def secrets_in(url: str) -> set[str]:
    """Return the parts of a receiver's URL that may be secret, which are all but the host and the names of options."""
    parts = urlsplit(url)
    values = [option.split("=", 1)[-1] for option in parts.query.split("&")]
    found = {parts.username or "", parts.password or "", *parts.path.split("/"), *values}
    return found | set(map(unquote, found))


async def refusal_of(response: aiohttp.ClientResponse, secrets: Iterable[str]) -> str:
    """Return "HTTP status N", followed by the reason in the body of `response`."""
    from aiohttp import ClientError  # slow to import, and loaded by now

    body = b""
    with suppress(ClientError, OSError):  # includes the timeout; the status is known in any case
        async with asyncio.timeout(_BODY_TIMEOUT_S):
            while len(body) < BODY_BYTES_MAX and (part := await response.content.read(BODY_BYTES_MAX)):
                body += part
    reason = reason_in(body.decode(errors="replace"), secrets)
    return f"HTTP status {response.status}" + (f": {reason}" if reason else "")
