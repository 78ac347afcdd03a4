"""Rows, details and questions about links between nodes."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_tui.cluster.state import ClusterView
from dfs_tui.peers.state import PeerLink, Reachability, peer_links
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell

TREND_WIDTH = 16
HIGH_MS = 10.0  # less is no difference that anybody feels, so it does not fill a graph
PEER_COLUMNS = (
    Column("link", "LINK", 14),
    Column("state", "STATE", 10),
    Column("address", "ADDRESS", 16, flex=1),
    Column("rtt", "ROUND TRIP", 10, align="right", priority=1),
    Column("trend", "", TREND_WIDTH, priority=4),
    Column("sent", "SENT", 10, align="right", priority=2),
    Column("received", "RECEIVED", 10, align="right", priority=3),
    Column("seen", "LAST HEARD", 11, align="right", priority=5),
)
_TONES: dict[str, Tone] = {"up": "good", "suspect": "warn", "down": "bad", "unknown": "warn"}


def peer_cells(link: PeerLink, glyphs: Glyphs, round_trips: Sequence[float] = (), *, changeable: bool = True) -> Row:
    """One row. If there is no link, the reason is in place of its numbers."""
    signs = {"up": glyphs.up, "suspect": glyphs.suspect, "down": glyphs.down}
    tone: Tone = "dim" if link.stale else _TONES.get(link.peer.liveness, "warn")
    quiet: Tone = "dim" if link.stale else ""
    arrow: Cell = (
        (fmt.printable(link.seen_by), quiet or "strong"),
        (f" {glyphs.into} ", "dim"),
        (fmt.printable(link.name), quiet),
    )
    row: dict[str, Cell] = {
        "link": arrow,
        "=id": cell(link.nodes[1]),  # for filters
        "state": cell(f"{signs.get(link.peer.liveness, glyphs.suspect)} {fmt.printable(link.peer.liveness)}", tone),
    }
    if link.peer.banned_s:
        said = f"{fmt.printable(link.address)}  {ban_left(link)}{'; B lifts it' if changeable else ''}".strip()
        return {
            **row,
            "state": cell(f"{glyphs.stopped} banned", "dim" if link.stale else "warn"),
            ">address": cell(said, "warn"),
        }
    if link.peer.error and link.peer.liveness != "up":
        return {
            **row,
            ">address": cell(f"{fmt.printable(link.address)}  {fmt.printable(link.peer.error)}".strip(), "warn"),
        }
    return {
        **row,
        "address": cell(fmt.printable(link.address), quiet),
        "rtt": cell(_taken(link.peer.rtt_ms) or glyphs.dash, quiet),
        "trend": cell(trend(round_trips, TREND_WIDTH, glyphs), "dim" if link.stale else "accent"),
        "sent": cell(fmt.size(link.peer.sent_bytes), "dim"),
        "received": cell(fmt.size(link.peer.received_bytes), "dim"),
        "seen": cell(fmt.duration(link.peer.seen_s) if link.peer.seen_s >= 0 else glyphs.dash, "dim"),
    }


def ban_left(link: PeerLink) -> str:
    """The remaining time of a ban."""
    return f"banned, {fmt.duration(link.peer.banned_s)} left"


def ban_words(view: ClusterView) -> list[str]:
    """A line for each active ban."""
    if not any(peer.banned_s for told in view.reports.values() for peer in told.report.peers):
        return []
    return [
        f"{link.seen_by} refuses {link.name}: {ban_left(link)}"
        for link in peer_links(view)
        if link.peer.banned_s and not link.stale
    ]


def trend(round_trips: Sequence[float], width: int, glyphs: Glyphs) -> str:
    """The last round trips as heights, newest at the right; empty if there are too few."""
    shown = list(round_trips)[-width:]
    return charts.sparks(shown, len(shown), glyphs, HIGH_MS).rjust(width) if len(shown) > 1 else ""


def _taken(round_trip_ms: float) -> str:
    return f"{fmt.milliseconds(round_trip_ms)} ms" if round_trip_ms >= 0 else ""


def peers_empty(view: ClusterView) -> list[Cell]:
    """Shown while there are no links."""
    if not view.reports:
        return [cell("No node has reported its links yet.", "dim")]
    return [
        cell("This node has no peers.", ""),
        (),
        cell("'dfs-core invite' on it prints a line with which another node joins", "dim"),
    ]


def link_detail(
    link: PeerLink,
    others: Sequence[PeerLink],
    glyphs: Glyphs,
    width: int,
    round_trips: Sequence[float] = (),
    *,
    changeable: bool = True,
) -> list[Cell]:
    """Everything known about a link, with the full reason and what to do about it."""
    lines: list[Cell] = [_seen(link)]
    back = next((each for each in others if (each.seen_by, each.name) == (link.name, link.seen_by)), None)
    if back is not None:
        lines.append(_seen(back))
    lines += _fact("address", link.address)
    lines.append(_round_trip(link, round_trips, glyphs, width))
    sent, received = fmt.size(link.peer.sent_bytes), fmt.size(link.peer.received_bytes)
    lines += _fact("moved", f"{sent} sent, {received} received since {fmt.printable(link.seen_by)} started")
    lines += _fact("last heard", f"{fmt.duration(link.peer.seen_s)} ago" if link.peer.seen_s >= 0 else "never")
    if link.peer.banned_s:
        said = f"{fmt.printable(link.seen_by)} refuses {fmt.printable(link.name)}: {ban_left(link)}."
        said += " B lifts it." if changeable else ""
        return [*lines, *(cell(text, "warn") for text in fmt.wrap(said, width))]
    if link.peer.error:
        lines += [cell(text, "warn") for text in fmt.wrap(link.peer.error, width)]
    return [*lines, *(cell(text, "dim") for text in fmt.wrap(_meaning(link, back), width))]


def _seen(link: PeerLink) -> Cell:
    tone: Tone = "dim" if link.stale else _TONES.get(link.peer.liveness, "warn")
    return (
        (f"{fmt.pad(fmt.printable(link.seen_by), 11)} sees {fmt.printable(link.name)} as ", "dim"),
        (fmt.printable(link.peer.liveness), tone),
        ("  (it does not report any more)" if link.stale else "", "warn"),
    )


def _round_trip(link: PeerLink, round_trips: Sequence[float], glyphs: Glyphs, width: int) -> Cell:
    """The last round trip, the recent ones, and their range."""
    now = _taken(link.peer.rtt_ms) or glyphs.dash
    said: Cell = ((f"{'round trip':<12}", "dim"), (now, ""))
    if len(round_trips) < 2:
        return said
    span = f"  {fmt.milliseconds(min(round_trips))} to {_taken(max(round_trips))}"
    drawn = trend(round_trips, min(max(width - 12 - len(now) - 2 - len(span), 2), len(round_trips)), glyphs)
    return (*said, (f"  {drawn}", "accent"), (span, "dim"))


def _fact(name: str, value: str) -> list[Cell]:
    return [((f"{name:<12}", "dim"), (fmt.printable(value), ""))] if value else []


def _meaning(link: PeerLink, back: PeerLink | None) -> str:
    name, by = fmt.printable(link.name), fmt.printable(link.seen_by)
    if link.peer.liveness == "up":
        if back is not None and back.peer.liveness != "up" and not back.stale:
            return f"{by} hears {name}, but {name} does not hear {by}: look for a firewall that blocks one direction."
        return ""
    if back is not None and back.peer.banned_s:
        return f"{name} refuses {by}: {ban_left(back)}."
    if back is not None and back.peer.liveness == "up" and not back.stale:
        return f"{name} hears {by}, but not the other way round: look for a firewall that blocks one direction."
    if link.peer.liveness == "suspect":
        return f"{name} was silent for a moment; after some more seconds it counts as down."
    return f"Does {name} run, and can {by} reach its address? 2 shows it; its own log says why it does not answer."


def disconnect_lines(links: Sequence[PeerLink]) -> list[str | Cell]:
    """The effects of dropping these links."""
    if len(links) > 1:
        means = "Requests on the links are repeated, and both ends dial at once. Use this for links that hang."
        return [_names(links), "", means]
    link = links[0]
    by, name = fmt.printable(link.seen_by), fmt.printable(link.name)
    return [
        f"{by} drops its link to {name}. Requests on it are repeated, and both dial at once. "
        "Use this for a link that hangs."
    ]


def ban_lines(view: ClusterView, links: Sequence[PeerLink]) -> list[str | Cell]:
    """The effects of a ban: for the two nodes, for the log if one of them leads, and for copies."""
    if len(links) > 1:
        return _ban_all(view, links)
    link = links[0]
    by, name = fmt.printable(link.seen_by), fmt.printable(link.name)
    lines: list[str | Cell] = [
        f"{by} refuses {name} and does not dial it, until the time is over, B is pressed again, or {by} restarts.",
        "",
        f"{by} counts {name} as down then, and {name} counts {by} as down. All other nodes keep their links to both.",
    ]
    leader = view.leader
    if leader and leader in link.nodes:
        leads, deaf = (by, name) if leader == link.nodes[0] else (name, by)
        told = (
            f"{leads} leads: {deaf} gets no new log entries meanwhile, so nothing can be stored or retrieved"
            f" through {deaf}, and chunks that only {deaf} has count as unreachable."
        )
        lines += ["", cell(told, "warn")]
    lines += [
        "",
        f"If most nodes do not hear {name} for long, it counts as out, and its copies are made elsewhere.",
    ]
    return lines


def _ban_all(view: ClusterView, links: Sequence[PeerLink]) -> list[str | Cell]:
    lines: list[str | Cell] = [
        _names(links),
        "",
        "In each pair, the first node refuses the other and does not dial it, until the time is over, B is "
        "pressed again, or it restarts. Both count each other as down; all other nodes keep their links to both.",
    ]
    if any(view.leader in link.nodes for link in links):
        told = "One of them leads: nodes that do not reach it get no new log entries meanwhile."
        lines += ["", cell(told, "warn")]
    return [*lines, "", "A ban that cuts a node off from the majority of voters is refused."]


def _names(links: Sequence[PeerLink]) -> str:
    return ", ".join(f"{link.seen_by}>{link.name}" for link in links)


NODES_MAX = 16  # more do not fit side by side
_NAME = 8
_SIGN_TONES: dict[str, Tone] = {"self": "dim", "up": "good", "suspect": "warn", "down": "bad"}


def reach_lines(reach: Reachability, glyphs: Glyphs) -> list[Cell]:
    """A summary, then the table with one line for each reporting node."""
    if not reach.nodes:
        return [cell("Shown as soon as a node answers.", "dim")]
    nodes = reach.nodes[:NODES_MAX]
    signs = {"self": glyphs.dot, "up": glyphs.up, "suspect": glyphs.suspect, "down": glyphs.down}
    width = min(max(len(fmt.printable(name)) for name in nodes), _NAME) + 1
    head = "".join(fmt.pad(fmt.clip(fmt.printable(name), width - 1), width) for name in nodes)
    lines: list[Cell] = [*_verdict(reach, glyphs), ((" " * (_NAME + 4), ""), (head, "dim"))]
    for one in nodes:
        spans: list[Span] = [(f"{fmt.pad(fmt.clip(fmt.printable(one), _NAME), _NAME)} ", "strong"), ("    "[:3], "")]
        for other in nodes:
            liveness = reach.seen.get((one, other), "")
            sign = signs.get(liveness, "?" if liveness else " ")
            spans.append((fmt.pad(sign, width), _SIGN_TONES.get(liveness, "warn")))
        lines.append(tuple(spans))
    return lines


def _verdict(reach: Reachability, glyphs: Glyphs) -> list[Cell]:
    parts = reach.parts()
    lines: list[Cell] = []
    if len(parts) > 1:
        said = " | ".join(" ".join(fmt.printable(name) for name in part) for part in parts)
        lines.append(((f"{glyphs.attention} Nodes that run do not all reach each other: ", "bad"), (said, "strong")))
    for one, other in reach.one_way():
        lines.append(cell(f"{glyphs.attention} {one} reaches {other}, but not the other way round", "warn"))
    if not lines:
        lines.append(cell(f"{glyphs.done} All nodes that answer reach each other.", "good"))
    return lines
