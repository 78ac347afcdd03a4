"""Render the table of connections, their details, the reachability matrix, and the texts of confirmation dialogs."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from rich.cells import cell_len

from dfs_core.problems.name_lists import NAMES_MAX, some_names
from dfs_tui.cluster.state import ClusterView
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.metrics_history import BUSY_BYTES_S, Traffic
from dfs_tui.peers.pairs import EVERY_PAIR_MAX
from dfs_tui.peers.state import PeerLink, Reachability
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell

TREND_WIDTH = 16
HIGH_MS = 10.0  # minimum scale of the round-trip graphs, so that imperceptible differences look small
PEER_COLUMNS = (
    Column("link", "CONNECTION", 14),
    Column("state", "STATE", 10),
    Column("address", "ADDRESS", 16, flex=1),
    Column("rtt", "ROUND TRIP", 10, align="right", priority=1),
    Column("trend", "", TREND_WIDTH, priority=4),
    Column("sent", "SENT", 10, align="right", priority=2),
    Column("received", "RECEIVED", 10, align="right", priority=3),
    Column("seen", "LAST SEEN", 11, align="right", priority=5),
)
_TONES: dict[str, Tone] = {"up": "good", "suspect": "warn", "down": "bad", "unknown": "warn"}
_LABEL_WIDTH = 12  # of the names in the details and above the graphs


def peer_cells(link: PeerLink, glyphs: Glyphs, round_trips: Sequence[float] = (), *, changeable: bool = True) -> Row:
    """Return the cells of one row of the box Peers. If the peer is banned or unreachable, the reason replaces the
    numbers.
    """
    signs = {"up": glyphs.up, "suspect": glyphs.suspect, "down": glyphs.down}
    sign = signs.get(link.peer.liveness, glyphs.suspect)
    quiet: Tone = "dim" if link.stale else ""  # if set, it overrides the tones of the cells
    arrow: Cell = (
        (fmt.printable(link.seen_by), quiet or "strong"),
        (f" {glyphs.into} ", "dim"),
        (fmt.printable(link.name), quiet),
    )
    row: dict[str, Cell] = {
        "link": arrow,
        "=id": cell(link.nodes[1]),  # not shown, but filters can match it
        "state": cell(f"{sign} {_liveness(link)}", _liveness_tone(link)),
    }
    if link.peer.banned_s:
        hint = "; the menu lifts it" if changeable else ""
        message = f"{fmt.printable(link.address)}  {ban_left(link)}{hint}".strip()
        return {
            **row,
            "state": cell(f"{glyphs.stopped} banned", quiet or "warn"),
            ">address": cell(message, "warn"),
        }
    if link.peer.error and link.peer.liveness != "up":
        return {**row, ">address": cell(fmt.printable(f"{link.address}  {link.peer.error}".strip()), "warn")}
    return {
        **row,
        "address": cell(fmt.printable(link.address), quiet),
        "rtt": cell(_format_rtt(link.peer.rtt_ms) or glyphs.dash, quiet),
        "trend": cell(trend(round_trips, TREND_WIDTH, glyphs), quiet or "accent"),
        "sent": cell(fmt.size(link.peer.sent_bytes), "dim"),
        "received": cell(fmt.size(link.peer.received_bytes), "dim"),
        "seen": cell(fmt.duration(link.peer.seen_s) if link.peer.seen_s >= 0 else glyphs.dash, "dim"),
    }


def _liveness(link: PeerLink) -> str:
    return "too old" if link.peer.too_old else fmt.printable(link.peer.liveness)


def _liveness_tone(link: PeerLink) -> Tone:
    return "dim" if link.stale else _TONES.get(link.peer.liveness, "warn")


def ban_left(link: PeerLink) -> str:
    """Describe a ban and its remaining time, such as "banned, 14 s left"."""
    return f"banned, {fmt.duration(link.peer.banned_s)} left"


def trend(round_trips: Sequence[float], width: int, glyphs: Glyphs) -> str:
    """Return a sparkline of the latest round-trip times, newest on the right. It is empty with fewer than two
    samples.
    """
    shown = list(round_trips)[-width:]
    if len(shown) < 2:
        return ""
    return charts.sparks(shown, len(shown), glyphs, HIGH_MS).rjust(width)


def _format_rtt(round_trip_ms: float) -> str:
    return f"{fmt.milliseconds(round_trip_ms)} ms" if round_trip_ms >= 0 else ""


def peers_empty(view: ClusterView) -> list[Cell]:
    """Return the placeholder text for an empty list of connections."""
    if not view.reports:
        return [cell("No node has reported its connections yet.", "dim")]
    if view.reference is not None and sum(peer.member_state != "removed" for peer in view.reference.peers) > 1:
        return [cell("Only a dashboard that is connected to this node lists its connections.", "dim")]
    return [
        cell("This node has no peers.", ""),
        cell(f"{KEY_OF['add']} on Home adds one.", "dim"),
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
    """Return the detail panel of a connection: its state in both directions, any error with advice, and statistics."""
    lines: list[Cell] = [_liveness_line(link)]
    back = next((other for other in others if (other.seen_by, other.name) == (link.name, link.seen_by)), None)
    if back is not None:
        lines.append(_liveness_line(back))
    lines += _problem_lines(link, back, width, changeable=changeable)
    lines += _detail_line("address", link.address)
    lines.append(_round_trip(link, round_trips, glyphs, width))
    sent, received = fmt.size(link.peer.sent_bytes), fmt.size(link.peer.received_bytes)
    lines += _detail_line("traffic", f"{sent} sent, {received} received since {fmt.printable(link.seen_by)} started")
    lines += _detail_line("last seen", f"{fmt.duration(link.peer.seen_s)} ago" if link.peer.seen_s >= 0 else "never")
    return lines


def _problem_lines(link: PeerLink, back: PeerLink | None, width: int, *, changeable: bool) -> list[Cell]:
    if link.peer.banned_s:
        message = f"{fmt.printable(link.seen_by)} refuses {fmt.printable(link.name)}: {ban_left(link)}."
        if changeable:
            message += f" The menu ({KEY_OF['menu']}) lifts it."
        return [cell(text, "warn") for text in fmt.wrap(message, width)]
    lines = [cell(text, "warn") for text in fmt.wrap(link.peer.error, width)] if link.peer.error else []
    return [*lines, *(cell(text, "dim") for text in fmt.wrap(_advice(link, back), width))]


def link_graphs(link: PeerLink, traffic: Traffic, size: tuple[int, int], glyphs: Glyphs) -> list[Cell]:
    """Return graphs of a connection's rates and round-trip time, with one column per report of its node."""
    width, height = size
    sent, received = map(list, traffic.flows(*link.nodes))
    round_trips = list(traffic.round_trips(*link.nodes))
    rate_scale = charts.round_scale(max([*sent[-width:], *received[-width:], BUSY_BYTES_S]))
    round_trip_scale = max([*round_trips[-width:], HIGH_MS])
    graphs: list[tuple[str, list[float], Callable[[float], str], float, Tone]] = [
        ("sent", sent, fmt.rate, rate_scale, "accent"),
        ("received", received, fmt.rate, rate_scale, "good"),
        ("round trip", round_trips, _format_rtt, round_trip_scale, "calm"),
    ]
    is_live = link.peer.liveness == "up" and not link.stale
    section_lines = max(height // len(graphs), 2)  # for a title, a graph and, if there is room, a blank line
    blank_lines = 1 if section_lines > 3 else 0
    graph_lines = section_lines - 1 - blank_lines
    lines: list[Cell] = []
    for name, values, format_value, scale, tone in graphs:
        latest = format_value(values[-1]) if values and is_live else glyphs.dash
        lines.append(((name.ljust(_LABEL_WIDTH), "dim"), (latest, "strong")))
        lines += charts.columns(values, (width, graph_lines), scale, glyphs, tone if is_live else "dim")
        lines += [()] * blank_lines
    return lines


def _liveness_line(link: PeerLink) -> Cell:
    return (
        (f"{fmt.printable(link.seen_by)} sees {fmt.printable(link.name)} as ", "dim"),
        (_liveness(link), _liveness_tone(link)),
        ("  (no longer reporting)" if link.stale else "", "warn"),
    )


def _round_trip(link: PeerLink, round_trips: Sequence[float], glyphs: Glyphs, width: int) -> Cell:
    """Return the detail line with the latest round-trip time, a sparkline of the recent ones, and their range."""
    latest = _format_rtt(link.peer.rtt_ms) or glyphs.dash
    prefix: Cell = (("round trip".ljust(_LABEL_WIDTH), "dim"), (latest, ""))
    if len(round_trips) < 2:
        return prefix
    gap = "  "
    extremes = f"{gap}{fmt.milliseconds(min(round_trips))} to {_format_rtt(max(round_trips))}"
    free_width = width - _LABEL_WIDTH - len(latest) - len(gap) - len(extremes)
    sparkline_width = min(max(free_width, 2), len(round_trips))
    return (*prefix, (gap + trend(round_trips, sparkline_width, glyphs), "accent"), (extremes, "dim"))


def _detail_line(name: str, value: str) -> list[Cell]:
    return [((name.ljust(_LABEL_WIDTH), "dim"), (fmt.printable(value), ""))] if value else []


def _advice(link: PeerLink, back: PeerLink | None) -> str:
    """Return the likely cause of a connection's fault, or "". `back` is the connection as its other end sees it."""
    by, name = fmt.printable(link.seen_by), fmt.printable(link.name)
    if link.peer.liveness == "up":
        if back is not None and back.peer.liveness != "up" and not back.stale:
            return f"{by} reaches {name}, but {name} cannot reach {by}: check for a firewall that blocks one direction."
        return ""
    if link.peer.too_old:
        return ""  # its error has the advice
    if back is not None and back.peer.banned_s:
        return f"{name} refuses {by}: {ban_left(back)}."
    if back is not None and back.peer.liveness == "up" and not back.stale:
        return f"{name} reaches {by}, but not the other way round: check for a firewall that blocks one direction."
    if link.peer.liveness == "suspect":
        return f"{name} has stopped responding; in a few more seconds it will count as down."
    return f"Check that {name} is running and that {by} can reach its address. Its own log may say why."


def disconnect_lines(links: Sequence[PeerLink]) -> list[str | Cell]:
    """Return the text of the dialog that confirms dropping these connections."""
    if len(links) > 1:
        effect = "The nodes reconnect immediately and retry pending requests. Use this for connections that hang."
        return [_names(links), "", effect]
    link = links[0]
    by, name = fmt.printable(link.seen_by), fmt.printable(link.name)
    return [
        f"{by} drops its connection to {name}. They reconnect immediately and retry pending requests. "
        "Use this for a connection that hangs."
    ]


def ban_lines(view: ClusterView, links: Sequence[PeerLink]) -> list[str | Cell]:
    """Return the text of the dialog that confirms a ban: its effect on the two nodes, on the Raft log, and on
    copies.
    """
    if len(links) > 1:
        return _ban_all(view, links)
    link = links[0]
    by, name = fmt.printable(link.seen_by), fmt.printable(link.name)
    lines: list[str | Cell] = [
        f"{by} refuses all connections with {name} until the ban expires, you lift it, or {by} restarts.",
        "",
        f"{by} and {name} will see each other as down. All other nodes stay connected to both.",
    ]
    leader = view.leader
    if leader and leader in link.nodes:
        leader_name, cut_off = (by, name) if leader == link.nodes[0] else (name, by)
        warning = (
            f"{leader_name} is the leader: {cut_off} will miss all changes, so nothing can be stored or retrieved"
            f" through {cut_off}, and chunks held only by {cut_off} will count as unreachable."
        )
        lines += ["", cell(warning, "warn")]
    lines += [
        "",
        f"If most nodes cannot reach {name} for a long time, it is marked out and its copies are rebuilt elsewhere.",
    ]
    return lines


def _ban_all(view: ClusterView, links: Sequence[PeerLink]) -> list[str | Cell]:
    lines: list[str | Cell] = [
        _names(links),
        "",
        "In each pair, the first node refuses all connections with the other until the ban expires, you lift "
        "it, or it restarts. They will see each other as down; all other nodes stay connected to both.",
    ]
    if any(view.leader in link.nodes for link in links):
        warning = "One of these nodes is the leader: nodes that cannot reach it will miss all changes."
        lines += ["", cell(warning, "warn")]
    return [*lines, "", "A ban that would cut a node off from the majority of voters is refused."]


def _names(links: Sequence[PeerLink]) -> str:
    return ", ".join(f"{link.seen_by}>{link.name}" for link in links)


_NAME_WIDTH, _GAP = 8, 2  # in the matrix
_SIGN_TONES: dict[str, Tone] = {"self": "dim", "up": "good", "suspect": "warn", "down": "bad", "": "faint"}


def reachability_lines(reach: Reachability, glyphs: Glyphs, size: tuple[int, int]) -> list[Cell]:
    """Return a summary of connectivity and, if it fits into `size` (width, height), a matrix of how each node sees
    every other node.
    """
    if not reach.nodes:
        return [cell("Shown as soon as a node answers.", "dim")]
    summary = _connectivity_summary(reach, glyphs)
    if not 2 <= len(reach.nodes) <= EVERY_PAIR_MAX:
        return summary
    width, height = size
    name_width = min(max(cell_len(fmt.printable(name)) for name in reach.nodes), _NAME_WIDTH)
    side = len(reach.nodes) + 1  # the matrix also has a row and a column of names
    if side * (name_width + _GAP) > width or len(summary) + side > height:
        return summary
    return summary + _matrix(reach, glyphs, name_width)


def _matrix(reach: Reachability, glyphs: Glyphs, name_width: int) -> list[Cell]:
    """Return a heading, and a line for each node with a sign for how it sees each node."""
    signs = {"self": glyphs.dot, "up": glyphs.up, "suspect": glyphs.suspect, "down": glyphs.down}
    column_width = name_width + _GAP
    labels = [fmt.pad(fmt.clip(fmt.printable(name), name_width, glyphs.ellipsis), column_width) for name in reach.nodes]
    lines = [cell(" " * column_width + "".join(labels), "dim")]
    for observer, label in zip(reach.nodes, labels, strict=True):
        spans: list[Span] = [(label, "strong")]
        for other in reach.nodes:
            liveness = reach.seen.get(observer, {}).get(other, "")
            sign = signs.get(liveness, "?")
            spans.append((sign.ljust(column_width), _SIGN_TONES.get(liveness, "warn")))
        lines.append(tuple(spans))
    return lines


def _connectivity_summary(reach: Reachability, glyphs: Glyphs) -> list[Cell]:
    groups = reach.groups()
    lines: list[Cell] = []
    if len(groups) > 1:
        message = " | ".join(fmt.printable(some_names(group)) for group in groups[:NAMES_MAX])
        lines.append(((f"{glyphs.attention} The running nodes are split into groups: ", "bad"), (message, "strong")))
    for source, target in reach.one_way()[:NAMES_MAX]:
        lines.append(cell(f"{glyphs.attention} {source} reaches {target}, but not the other way round", "warn"))
    if lines:
        return lines
    if not reach.broken:
        return [cell(f"{glyphs.done} All responding nodes reach each other.", "good")]
    first_pair, *other_pairs = reach.broken
    message = f"{fmt.printable(' and '.join(first_pair))} are not connected"
    if len(other_pairs) == 1:
        message += ", nor is another pair"
    elif other_pairs:
        message += f", nor are {fmt.plural(len(other_pairs), 'other pair')}"
    return [cell(f"{glyphs.attention} {message}", "warn")]
