"""The host in the URL of a gateway: who can reach it, and how to replace it."""

from __future__ import annotations

from enum import IntEnum
from ipaddress import ip_address
from urllib.parse import urlsplit


class Reach(IntEnum):
    """Who can connect to a gateway, best first. It is UNKNOWN for a wildcard address."""

    OTHERS = 0
    UNKNOWN = 1
    THIS_MACHINE = 2


def with_host(url: str, host: str) -> str:
    """Return the URL of `host` with the scheme and port of `url`."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{f'[{host}]' if ':' in host else host}{'' if parts.port is None else f':{parts.port}'}"


def reach_of(url: str) -> Reach:
    """Return who can connect to the gateway at `url`."""
    host = urlsplit(url).hostname or ""
    try:
        address = ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        return Reach.OTHERS
    return Reach.UNKNOWN if address.is_unspecified else Reach.THIS_MACHINE if address.is_loopback else Reach.OTHERS
