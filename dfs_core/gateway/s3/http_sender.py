"""Read the facts about an HTTP request that the conditions of a policy test.

S3, its forms, the drive and its links must all read them here, or one of them would allow what another denies.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from aiohttp.web import BaseRequest

from dfs_core.gateway.s3.request import Peer

_BROWSER_HEADERS = ("referer", "user-agent")


class HttpSender(NamedTuple):
    """The sender of a request. Its `browser_headers` belong in every S3 request that is made on its behalf."""

    peer: Peer
    browser_headers: Mapping[str, str]


def sender_of(request: BaseRequest) -> HttpSender:
    headers = {name: _header(request, name) for name in _BROWSER_HEADERS if name in request.headers}
    return HttpSender(Peer(request.remote or "", request.secure), headers)


def headers_of(request: BaseRequest) -> dict[str, str]:
    """Return all headers, with names in lower case."""
    return {name.lower(): _header(request, name) for name in request.headers}


def _header(request: BaseRequest, name: str) -> str:
    return ",".join(request.headers.getall(name))
