"""The texts that say who can use a link and until when."""

from __future__ import annotations

import socket
from ipaddress import ip_address
from urllib.parse import urlsplit

from dfs_tui.gateways.state import LOOPBACK, Route
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone, cell

_LABEL_WIDTH = 8


def terms(route: Route, expires_s: float | None, width: int) -> list[Cell]:
    """Return the lines that state who can use a link that takes `route`, and until when."""
    lines = _labelled("reach", *_reach(route), width)
    if expires_s is None:
        return lines
    until = f"until {fmt.when(expires_s)}"
    if route.host:
        ends = f"{until}, but the link ends permanently when this dashboard quits or switches to another cluster"
        return lines + _labelled("works", ends, "", width)
    return lines + _labelled("works", f"{until}, whenever the gateway at {route.endpoint} runs", "", width)


def _reach(route: Route) -> tuple[str, Tone]:
    from dfs_core.gateway.share_links import Reach, reach_of  # imported here: few sessions share files

    if route.host == LOOPBACK or (route.endpoint and reach_of(route.endpoint) is Reach.THIS_MACHINE):
        return f"only people on this machine ({socket.gethostname()}) who have the link", ""
    host = route.host or urlsplit(route.endpoint).hostname
    who = f"anybody who has the link and can connect to {host}"
    if route.host and ip_address(route.host).is_global:
        who += ", which is a public internet address"
    if route.endpoint.startswith("https:"):
        return who, ""
    return f"{who}; the link and the file travel unencrypted", "warn"


def _labelled(label: str, text: str, tone: Tone, width: int) -> list[Cell]:
    lines = fmt.wrap(text, width - _LABEL_WIDTH)
    return [((("" if number else label).ljust(_LABEL_WIDTH), "dim"), (line, tone)) for number, line in enumerate(lines)]


def unbroken(text: str, width: int) -> list[Cell]:
    """Cut a link or a secret into lines of `width` cells, without adding or dropping a character."""
    return [cell(text[start : start + width], "strong") for start in range(0, len(text), width)]
