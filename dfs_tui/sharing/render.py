"""The texts that say who can use a link and until when, and what starting or stopping a gateway does."""

from __future__ import annotations

from ipaddress import ip_address
from urllib.parse import urlsplit

from dfs_core.client import RunningDrive, SharedAddress
from dfs_tui.key_names import KEY_OF
from dfs_tui.sharing.state import ALL_ADDRESSES, DriveRoute, Gateway, Route
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone, cell

S3_STOPS = "S3 programs and presigned URLs stop working at this address. The access keys stay valid."
_LABEL_WIDTH = 8


def drive_start(route: DriveRoute) -> list[str | Cell]:
    """Return the paragraphs that say what starting the drive of `route` does."""
    starts = f"Enter starts the drive on {route.name}, where it keeps running with the node."
    if route.host != ALL_ADDRESSES:
        return [f"{starts} Only programs on that machine can connect."]
    reach = "Anybody who can reach that machine, maybe also from the internet, can try to sign in."
    ends = f", so {fmt.printable(route.replaces)} stops working" if route.replaces.startswith("http:") else ""
    return [starts, cell(f"{reach} The drive uses HTTPS{ends}.", "warn")]


def stop_question(service: str, row: Gateway, effect: str, shared: SharedAddress) -> tuple[str, list[str]]:
    """Return the title and the text of the question whether to stop `row`. `effect` holds for an address of its own."""
    if shared.is_in(row.address):
        return f"Stop {service} on {row.name}?", [f"{row.address} then works only while another machine serves it."]
    return f"Stop {service} at {row.address}?", [effect]


def link_address(route: DriveRoute) -> str:
    """Return the URL with which the drive's links begin, or "" if that is not known before the drive has started."""
    return route.address or (route.running.url if route.running else "")


def terms(route: Route, expires_s: float, width: int) -> list[Cell]:
    """Return the lines that state who can use a link that takes `route`, and until when."""
    until = f"until {fmt.when(expires_s)}"
    if route.drive:
        works = f"{until}, or until you end it in Sharing ({KEY_OF['view_gateways']})"
    elif route.host:
        works = f"{until}, but the link ends permanently when this dashboard quits or switches to another cluster"
    else:
        works = f"{until}, whenever the gateway at {route.endpoint} runs; it is not listed, and cannot be ended alone"
    return _reach(route, width) + _labelled("works", works, "", width) + _notes(route, width)


def _notes(route: Route, width: int) -> list[Cell]:
    from dfs_core.gateway.drive_links import address_note  # imported here: few sessions share files

    url = link_address(route.drive) if route.drive else route.endpoint
    running = route.drive.running if route.drive else None
    note = address_note(url, running or RunningDrive(), route.unheld) if url else ""
    return _labelled("note", note, "warn", width) if note else []


def _reach(route: Route, width: int) -> list[Cell]:
    from dfs_core.gateway.http.urls import Reach, reach_of  # imported here: few sessions share files

    url = link_address(route.drive) if route.drive else route.endpoint or f"http://{route.host}"
    if not url:
        return []
    if reach_of(url) is Reach.THIS_MACHINE:
        machine = f"the machine of {route.drive.name}" if route.drive else "the gateway's machine"
        return _labelled("reach", f"only people on {machine} who have the link", "", width)
    who = f"anybody who has the link and can connect to {urlsplit(url).hostname}"
    if route.host and ip_address(route.host).is_global:
        who += ", which is a public internet address"
    if url.startswith("https:"):
        return _labelled("reach", who, "", width)
    return _labelled("reach", f"{who}; the link and the file travel unencrypted", "warn", width)


def _labelled(label: str, text: str, tone: Tone, width: int) -> list[Cell]:
    lines = fmt.wrap(fmt.printable(text), width - _LABEL_WIDTH)
    return [((("" if number else label).ljust(_LABEL_WIDTH), "dim"), (line, tone)) for number, line in enumerate(lines)]


def unbroken(text: str, width: int) -> list[Cell]:
    """Cut a link or a secret into lines of `width` cells, without adding or dropping a character."""
    return [cell(text[start : start + width], "strong") for start in range(0, len(text), width)]
