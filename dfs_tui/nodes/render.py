"""Render the node table, the details of a node, and the texts of the dialogs that confirm actions on nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec
from rich.cells import cell_len

from dfs_core.client import DiskReport, LayoutPreviewed, NodeStatus, OperatorStatus
from dfs_core.client.texts.change_preview_text import Effect, changed_shares, effects_of
from dfs_core.client.texts.practice_cluster import is_practice_cluster
from dfs_core.client.texts.theft_exposure import what_a_thief_gets
from dfs_core.util.format import folder_list
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.state import ClusterView, ConnectionState
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.metrics_history import NodeRates
from dfs_tui.nodes.state import GONE, NodeRow, NodeState
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Span, Tone, cell, widen_column

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

FILL_WIDTH = 12
# The table of the Home view, for more nodes than fit as cards. The map sets the width of the connection matrix.
NODE_COLUMNS = (
    Column("node", "NODE", 5),
    Column("state", "STATE", 10),
    Column("fill", "USED", FILL_WIDTH, priority=1),
    Column("links", "CONNECTIONS", 11),
    Column("address", "ADDRESS", 15, flex=1, priority=4),
    Column("chunks", "CHUNKS ", 8, align="right", priority=3, optional=True),  # the last cell is for the trend arrow
    Column("bytes", "BYTES", 9, align="right", priority=2),
    Column("free", "FREE", 9, align="right", priority=6),
    Column("peers", "PEERS", 6, align="right", priority=8),
    Column("role", "ROLE", 8, priority=5),
    Column("up", "UP FOR", 9, align="right", priority=7),
    Column("pid", "PID", 7, align="right", priority=9, optional=True),
)
# The full-width table adds load and rates. The release and autolock fit into 80 columns, also beside long names.
NODE_COLUMNS_WIDE = (
    Column("node", "NODE", 5),
    Column("state", "STATE", 10),
    Column("address", "ADDRESS", 15, flex=1, priority=1),
    Column("release", "RELEASE", 7, priority=2),
    Column("autolock", "AUTOLOCK", 8, priority=3),
    Column("chunks", "CHUNKS ", 8, align="right", priority=7),
    Column("bytes", "BYTES", 9, align="right", priority=4),
    Column("fill", "USED", FILL_WIDTH, priority=13),
    Column("free", "FREE", 9, align="right", priority=10),
    Column("peers", "PEERS", 5, align="right", priority=8),
    Column("cpu", "CPU", 4, align="right", priority=5),
    Column("memory", "MEM", 4, align="right", priority=6),
    Column("disk", "DISK", 4, align="right", priority=9),
    Column("taken", "IN", 10, align="right", priority=11),  # the bytes per second that the node receives
    Column("handed", "OUT", 10, align="right", priority=12),  # and that it sends
    Column("role", "ROLE", 8, priority=13),
    Column("rtt", "RTT ms", 6, align="right", priority=14),
    Column("up", "UP FOR", 9, align="right", priority=15),
    Column("pid", "PID", 7, align="right", priority=16, optional=True),
)

STATES: dict[NodeState, tuple[str, Tone]] = {  # the name of the state's glyph, and its tone
    NodeState.UP: ("up", "good"),
    NodeState.STARTING: ("starting", "accent"),
    NodeState.JOINING: ("starting", "accent"),
    NodeState.STOPPING: ("leaving", "warn"),
    NodeState.SUSPECT: ("suspect", "warn"),
    NodeState.DOWN: ("down", "bad"),
    NodeState.STOPPED: ("stopped", "dim"),
    NodeState.KILLED: ("down", "bad"),
    NodeState.FAILED: ("down", "bad"),
    NodeState.DRAINING: ("leaving", "warn"),
    NodeState.OUT: ("down", "bad"),
    NodeState.LOCKED: ("attention", "warn"),
    NodeState.TOO_OLD: ("attention", "bad"),
    NodeState.UNKNOWN: ("suspect", "warn"),
    NodeState.UNMADE: ("down", "bad"),
}


def fit_names(columns: Sequence[Column], rows: Sequence[NodeRow], name_max: int) -> tuple[Column, ...]:
    """Return `columns` widened to fit the nodes' addresses, and their names up to `name_max` cells."""
    names = [f"{row.name}{_own_mark(row)}  " for row in rows]  # with room for the leader's mark
    columns = widen_column(columns, "node", names, name_max)
    return widen_column(columns, "address", [row.address for row in rows], len("255.255.255.255:65535"))


def _own_mark(row: NodeRow) -> str:
    """Return the text that follows the name of this machine's node, or "" for any other node."""
    return " (here)" if row.is_own else ""


def names_of(rows: Sequence[NodeRow]) -> str:
    return fmt.join_names([row.name for row in rows])


def it_or_them(rows: Sequence[NodeRow]) -> str:
    return "it" if len(rows) == 1 else "them"


def is_or_are(rows: Sequence[NodeRow]) -> str:
    return "is" if len(rows) == 1 else "are"


def state_label(row: NodeRow, glyphs: Glyphs) -> tuple[str, Tone]:
    """Return the glyph and the name of a node's state. A running node that can take no copies does not look well."""
    if row.storage_failed and row.state is NodeState.UP:
        return f"{glyphs.attention} bad disk", "bad"
    if row.full and row.state is NodeState.UP:
        return f"{glyphs.attention} no room", "warn"
    sign, tone = STATES[row.state]
    return f"{getattr(glyphs, sign)} {row.state}", tone


def leader_legend(glyphs: Glyphs) -> str:
    return f"{glyphs.leader} leader"


def node_cells(
    row: NodeRow, glyphs: Glyphs, rates: NodeRates | None = None, *, changeable: bool = True, trend: int = 0
) -> Row:
    """Return the cells of one row of the node table.

    If the node has a note, such as why it does not respond, that replaces the numbers after its address. `trend` is the
    direction of the arrow next to its chunk count.
    """
    chunks = fmt.count(row.chunks) if row.chunks >= 0 else glyphs.dash
    is_present = row.state not in GONE
    row_tone: Tone = "dim" if row.stale or not is_present else ""  # if set, it overrides the tones of the cells
    state, state_tone = state_label(row, glyphs)
    peers_tone: Tone = row_tone or ("warn" if 0 <= row.peers_up < row.peers else "")
    return {
        "node": (
            (fmt.printable(row.name), row_tone or "strong"),
            (f" {glyphs.leader}" if row.leader else "", row_tone or "accent"),
            (_own_mark(row), "dim"),
        ),
        "=id": cell(row.node),  # not shown, but filters can match it
        "state": ((state, "dim" if row.stale else state_tone),),
        **_address(row, row_tone, changeable=changeable),
        "release": cell(fmt.printable(row.version) or glyphs.dash, row_tone),
        "autolock": cell("cluster" if row.is_cluster_lock else row.autolock or glyphs.dash, row_tone),
        "chunks": ((chunks, row_tone), (glyphs.trend(trend), "accent")),
        "=chunks": cell(chunks),
        "bytes": cell(fmt.size(row.size_bytes) if row.size_bytes >= 0 else glyphs.dash, row_tone),
        "fill": fill_bar(row, FILL_WIDTH, glyphs),
        "free": _free_space(row, glyphs, row_tone),
        "peers": cell(f"{row.peers_up}/{row.peers}" if row.peers >= 0 else glyphs.dash, peers_tone),
        "role": cell(row.duty or row.role, row_tone or "dim"),
        **_speed(row, rates, glyphs, row_tone),
        "up": cell(fmt.age(row.up_s) if row.up_s > 0 and is_present else glyphs.dash, row_tone or "dim"),
        "pid": cell(str(row.pid) if row.pid and is_present else glyphs.dash, "dim"),
        "cpu": _share(row.load.processor, glyphs, row_tone),
        "memory": _share(row.load.memory, glyphs, row_tone),
        "disk": _share(row.load.disk, glyphs, row_tone),
    }


def fill_bar(row: NodeRow, width: int, glyphs: Glyphs) -> Cell:
    """Return the bar for how full a node is. Space that other programs take on its disk does not count as free."""
    if row.size_bytes < 0 or row.capacity_bytes <= 0:
        return cell(glyphs.dash, "dim")
    total = row.size_bytes + row.free_bytes if row.free_bytes >= 0 else row.capacity_bytes
    share = row.size_bytes / total if total and not row.full else 1.0
    return charts.fill(share, width, glyphs, "dim" if row.stale or row.state in GONE else "")


def _free_space(row: NodeRow, glyphs: Glyphs, row_tone: Tone) -> Cell:
    if row.full:
        return cell("full", row_tone or "warn")
    return cell(fmt.size(row.free_bytes) if row.free_bytes > 0 else glyphs.dash, row_tone or "dim")


def _share(percent: int, glyphs: Glyphs, row_tone: Tone) -> Cell:
    return cell(f"{percent}%", row_tone) if percent >= 0 else cell(glyphs.dash, "dim")


def _speed(row: NodeRow, rates: NodeRates | None, glyphs: Glyphs, row_tone: Tone) -> Row:
    unknown = dict.fromkeys(("taken", "handed", "rtt"), cell(glyphs.dash, "dim"))
    if row.stale or row.state in GONE:
        return unknown
    if rates is None:  # the dashboard does not watch this node, but the one that it watches measures the round trip
        return {**unknown, "rtt": cell(fmt.milliseconds(row.rtt_ms) or glyphs.dash, row_tone)}
    return {
        "taken": _rate(rates.received.per_s),
        "handed": _rate(rates.sent.per_s),
        "rtt": cell(fmt.milliseconds(rates.rtt_ms) or glyphs.dash, row_tone),
    }


def _rate(per_s: float) -> Cell:
    return cell(fmt.rate(per_s), "accent" if per_s >= 1 else "dim")


def _address(row: NodeRow, row_tone: Tone, *, changeable: bool) -> Row:
    """Return the address cell of a node's row. If the node has a note, it follows the address and hides the numbers.

    While the whole cluster is unreachable, the note is left out and the last known numbers stay visible. The reason is
    then shown above the table.
    """
    address = fmt.printable(row.address)
    if not row.note or (row.stale and row.chunks >= 0):
        return {"address": cell(address, row_tone)}
    tone: Tone = "dim" if row.stale else _note_tone(row)
    note = row.note
    if changeable and row.local and row.state is NodeState.FAILED:
        note += f"; {KEY_OF['start']} starts it again"
    return {">address": ((f"{address}  " if address else "", "dim"), (fmt.printable(note), tone))}


def _note_tone(row: NodeRow) -> Tone:
    return "good" if row.safe else "warn"


# A line of the details has a name and a value.
_NAME_WIDTH = 10
_VALUE_WIDTH = 62
_BAR_WIDTH = 16
_NO_NAME: Span = (" " * _NAME_WIDTH, "")  # begins a line that continues the value above it


def node_detail(row: NodeRow, view_model: ViewModel, load: str = "") -> list[Cell]:
    """Return the detail panel of a node as lines of name and value, leaving out unknown values.

    `load` is a summary of its machine's load, for when no graph shows it.
    """
    glyphs = view_model.glyphs
    lines: list[Cell] = [(_name("state"), state_label(row, glyphs))]
    if row.creation_failed:
        lines += _continuation_lines(row.failure, "warn")
    elif row.note:
        lines += _continuation_lines(row.note, _note_tone(row))
    if view_model.changeable:
        lines += _action_hints(row)
    lines += _thief_line(row, view_model.view)
    lines += _detail_line("load", load)
    if row.capacity_bytes > 0 and row.size_bytes >= 0:
        used = fill_bar(row, _BAR_WIDTH, glyphs)
        text = f"  {fmt.size(row.size_bytes)} of {fmt.size(row.capacity_bytes)}, {fmt.size(row.free_bytes)} free"
        lines.append((_name("used"), *used, (text, "")))
    if row.chunks >= 0:
        lines += _detail_line("chunks", f"{fmt.count(row.chunks)} (pieces of files)")
    for disk in row.disks:
        lines += _disk_lines(disk)
    role = row.role
    if row.leader:
        role += f"; {leader_legend(glyphs)}: puts all changes in order"
    lines += _detail_line("role", role)
    lines += _detail_line("address", row.address)
    if row.pid and row.state not in GONE:
        lines += _detail_line("process", f"{row.pid}, up for {fmt.duration(row.up_s)}" if row.up_s else str(row.pid))
    lines += _detail_line("release", row.version)
    lines += _detail_line("autolock", "the cluster lock" if row.is_cluster_lock else row.autolock)
    lines += _detail_line("node id", fmt.short_id(row.node))
    lines += _detail_line("gateway", ", ".join(row.gateways))
    reports = (received.report for received in view_model.view.reports.values())
    own_report = next((report for report in reports if report.node == row.node), None)
    if own_report is not None and row.state not in GONE:
        lines += _report_lines(own_report)
    return lines


def _thief_line(row: NodeRow, view: ClusterView) -> list[Cell]:
    """Return what a thief of the node's machine would get. A vault does not know that."""
    if view.reference is None or view.is_of_vault or is_practice_cluster(view.reference):
        return []
    peers = view.reference.peers
    peer = next((each for each in peers if each.node == row.node), None)
    if peer is None or (peer.role == "full" and peer.autolock is None and row.state not in (*GONE, NodeState.LOCKED)):
        return []  # it has not reported yet
    return _detail_line("if stolen", f"a thief gets: {what_a_thief_gets(peer, peers)}")


def _disk_lines(disk: DiskReport) -> list[Cell]:
    tone: Tone = "warn" if disk.is_lost or disk.reason or disk.state == "full" else ""
    state = "" if disk.shown_state == "working" else f"  {disk.shown_state}"
    lines: list[Cell] = [(_name("disk"), (fmt.printable(disk.path), ""), (state, tone))]
    sizes = "" if disk.is_lost else f"{fmt.size(disk.bytes)} of {fmt.size(disk.capacity)}, {fmt.size(disk.free)} free"
    if disk.moving_bytes:
        sizes += f", {fmt.size(disk.moving_bytes)} to move"
    if sizes:
        lines.append((_NO_NAME, (sizes, tone)))
    if disk.reason:
        lines += _continuation_lines(fmt.printable(disk.reason), tone)
    return lines


def _name(name: str) -> Span:
    return name.ljust(_NAME_WIDTH), "dim"


def _detail_line(name: str, value: str) -> list[Cell]:
    """Return a line with a name and a value, or no line if the value is empty."""
    return [(_name(name), (fmt.printable(value), ""))] if value else []


def _continuation_lines(text: str, tone: Tone) -> list[Cell]:
    return [(_NO_NAME, (line, tone)) for line in fmt.wrap(text, _VALUE_WIDTH)]


def _report_lines(report: NodeStatus) -> list[Cell]:
    lines = _detail_line("stored", f"{fmt.size(report.stored_bytes)} received since it started")
    lines += _detail_line("served", f"{fmt.size(report.served_bytes)} sent since it started")
    if report.resync_length:
        lines += _detail_line("resync", f"{fmt.plural(report.resync_length, 'chunk')} to check")
    if report.damaged:
        lines.append((_name("damaged"), (f"{fmt.plural(report.damaged, 'chunk')} quarantined", "warn")))
    return lines


def _action_hints(row: NodeRow) -> list[Cell]:
    """Return a line with the keys that help a node that is absent, or no line."""
    if row.state is NodeState.LOCKED:
        return [(_NO_NAME, *_key_hint("unlock", " unlocks it, "), *_key_hint("actions", " can remove it"))]
    if not row.local:
        return []
    if row.creation_failed:
        return [(_NO_NAME, *_key_hint("add", " edits it and tries again, "), *_key_hint("actions", " can discard it"))]
    if row.has_ended:
        return [(_NO_NAME, *_key_hint("start", " starts it"))]
    return []


def _key_hint(action: str, text: str) -> Cell:
    return (KEY_OF[action], "accent"), (text, "dim")


SHARES_MAX = 6
_EFFECT_WIDTH = 9


def preview_lines(
    layout: LayoutPreviewed,
    names: Mapping[str, str],
    recent_bytes_s: float = 0.0,
    shares_max: int = SHARES_MAX,
    held: Mapping[str, int] | None = None,
    *,
    is_drain: bool = False,
) -> list[Cell]:
    """Return the lines that describe the effects of a previewed layout change.

    `recent_bytes_s` is the recent repair rate, used to estimate the duration. `shares_max` limits how many nodes are
    listed with the amount that they would store. `held` has the bytes in the nodes' rows, by node id.
    """
    effects = effects_of(layout, is_drain=is_drain)
    if layout.moved_bytes and recent_bytes_s > 0:
        duration = fmt.age(layout.moved_bytes / recent_bytes_s)
        estimate = Effect("takes", f"about {duration} to copy, at the recent {fmt.rate(recent_bytes_s)}")
        effects.insert(1, estimate)  # after the amount that moves
    shares = changed_shares(layout, lambda node: names.get(node, fmt.short_id(node)), held)
    effects += shares[:shares_max]
    if 0 < shares_max < len(shares):
        effects.append(Effect("", f"and {fmt.plural(len(shares) - shares_max, 'more node')}", "dim"))
    return [_effect_line(effect) for effect in effects]


def _effect_line(effect: Effect) -> Cell:
    name = fmt.clip(fmt.printable(effect.name), _EFFECT_WIDTH - 1, ".")
    return ((name.ljust(_EFFECT_WIDTH), "dim"), (effect.text, effect.severity))


_LOG_TONES: dict[str, Tone] = {"ERROR": "bad", "WARN": "warn", "INFO": "", "DEBUG": "dim"}
_LOG_PREFIX_MAX = 60  # the level is within this many characters; later ones belong to the message


def log_line(text: str) -> Cell:
    """Return a line of a node's log file as a cell, coloured by its log level."""
    prefix = text[:_LOG_PREFIX_MAX].upper()
    for level, tone in _LOG_TONES.items():
        if level in prefix:
            return cell(fmt.printable(text), tone)
    return cell(fmt.printable(text))


class Consequences(msgspec.Struct, frozen=True):
    """The effects of stopping some nodes, described in `lines` for the confirmation dialog.

    `grave` is true if some data could be unreadable, or uploads could fail, while those nodes are stopped.
    """

    lines: tuple[str, ...]
    grave: bool


def consequences(view: ClusterView, *rows: NodeRow, moving: int = 0) -> Consequences:
    """Describe what would happen if the nodes `rows` stopped now. `moving` is the number of transfers in progress."""
    report = view.reference
    if report is None:
        return Consequences((), grave=False)
    lines: list[str] = []
    grave = False
    names = names_of(rows)
    if any(row.chunks > 0 for row in rows):
        size = fmt.size(sum(max(row.size_bytes, 0) for row in rows))
        lines.append(f"The copies on {names} ({size}) will be unavailable.")
        # `copies_found[n]` chunks have n copies. With no more copies than nodes stop, all may be on these nodes.
        chunks_at_risk = sum(report.copies_found[1 : len(rows) + 1])
        if chunks_at_risk:
            grave = True
            if len(rows) == 1:
                lines.append(f"Some data has only one copy: data that is on {names} will be unreadable.")
            else:
                few_copies = f"{len(rows)} copies or fewer"
                lines.append(f"Some data has {few_copies}: data that is only on {names} will be unreadable.")
        elif report.copies_found:
            lines.append("Other nodes have copies too: all files stay readable.")
    if _loses_majority(report, rows):
        grave = True
        lines.append("Too few nodes would be left: nothing can be stored until enough are back.")
    if moving:
        fate = "it continues via other nodes or fails" if moving == 1 else "they continue via other nodes or fail"
        lines.append(f"{fmt.plural(moving, 'transfer')} in progress: {fate}.")
    return Consequences(tuple(lines), grave)


def _loses_majority(report: NodeStatus, stopping: Sequence[NodeRow]) -> bool:
    voters = [peer for peer in report.peers if peer.voter]
    votes = max(len(voters), len(report.voters))  # a node that is out or removed counts until its vote is withdrawn
    stopping_ids = {row.node for row in stopping}
    remaining = [peer for peer in voters if peer.liveness in ("self", "up") and peer.node not in stopping_ids]
    return votes > 0 and 2 * len(remaining) <= votes


_OPERATOR_LINES_MIN = 4  # a blank line, the heading, one operator, and the count of the rest


def operator_lines(operators: Sequence[OperatorStatus], max_lines: int) -> list[Cell]:
    """Return a heading and one line per operator, in at most `max_lines` lines.

    If that is too few for a list, return a single line with the number of operators.
    """
    if not operators:
        return []
    if max_lines < _OPERATOR_LINES_MIN:
        return [cell(f"{fmt.plural(len(operators), 'operator')}: the menu ({KEY_OF['actions']}) lists all", "dim")]
    width = max(cell_len(fmt.printable(operator.name)) for operator in operators)
    lines: list[Cell] = [(), cell("Operators", "strong")]
    free_lines = max_lines - len(lines)
    shown = operators
    if len(operators) > free_lines:
        shown = operators[: free_lines - 1]  # the last line counts the rest
    for operator in shown:
        name = fmt.pad(fmt.printable(operator.name), width + 2)
        lines.append(((name, ""), (f"{operator_rights(operator):<6}  ", "accent"), (operator_history(operator), "dim")))
    if omitted := len(operators) - len(shown):
        lines.append(cell(f"and {omitted} more; the menu ({KEY_OF['actions']}) lists them", "dim"))
    return lines


def operator_rights(operator: OperatorStatus) -> str:
    """Return an operator's permission, with the folders to which it is limited."""
    return fmt.printable(f"{operator.can} in {folder_list(operator.folders)}" if operator.folders else operator.can)


def operator_history(operator: OperatorStatus) -> str:
    """Return who has invited an operator, and when it was last seen."""
    last_seen = "never seen" if operator.seen_s < 0 else f"seen {fmt.age(operator.seen_s)} ago"
    return f"invited by {fmt.printable(operator.invited_by)}, {last_seen}" if operator.invited_by else last_seen


def nodes_empty(view_model: ViewModel) -> list[Cell]:
    """Return the placeholder text for an empty node table."""
    if view_model.view.connection is ConnectionState.OPENING and view_model.view.can_run_nodes:
        return [cell("Starting the nodes on this machine. The first time this takes a few seconds.", "accent")]
    return why_empty(view_model, "Nodes") or [cell("No node has reported yet.", "dim")]
