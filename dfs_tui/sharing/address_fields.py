"""Parse the port and the URL that the forms of Sharing ask for."""

from __future__ import annotations

from urllib.parse import urlsplit

from dfs_core.client import InvalidInput
from dfs_core.gateway.http.urls import Reach, reach_of
from dfs_core.gateway.share_links import normalise_url

BAD_PORT = "The port must be a number from 1 to 65535."
BAD_URL = "The URL must be like https://files.example.org, without a path."
URL_HINT = "only of a proxy or VPN: https://files.example.org"


def port_number(typed: str, default: int) -> int | None:
    """Return a typed port, `default` for none, or None if it is invalid."""
    text = typed.strip()
    if not text:
        return default
    is_number = text.isascii() and text.isdigit() and len(text) <= 5
    return int(text) if is_number and 0 < int(text) < 65536 else None


def drive_address(typed: str) -> str | None:
    """Return a typed address as a URL, "" for none, or None if no drive can be there."""
    text = typed.strip()
    if not text:
        return ""
    try:
        url = normalise_url(text if "://" in text else f"https://{text}")
    except InvalidInput:
        return None
    is_safe = url.startswith("https:") or reach_of(url) is Reach.THIS_MACHINE
    return url if is_safe and not urlsplit(url).path else None
