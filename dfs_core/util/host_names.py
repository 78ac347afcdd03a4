"""The host names and IP addresses that a TLS certificate can have."""

from __future__ import annotations

import re
from contextlib import suppress
from ipaddress import ip_address

from dfs_core.errors import InvalidInput

_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_NAME = re.compile(rf"(?=.{{1,253}}$)(\*\.{_LABEL}\.)?({_LABEL}\.)*(?![0-9]+$){_LABEL}")


def is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def certified_host(text: str) -> str:
    """Return a name or an address as a certificate spells it. Raises InvalidInput if no certificate can have it."""
    if is_address(text):
        if not ip_address(text).is_unspecified and "%" not in text:
            return str(ip_address(text))
    else:
        with suppress(UnicodeError):
            if _NAME.fullmatch(name := text.removesuffix(".").encode("idna").decode().lower()):
                return name
    raise InvalidInput(f"expected a host name or an IP address, like nas.example.org or 192.168.1.10, not {text!r}")
