"""Render the cluster's status as text: the top line and the message line."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from rich.cells import cell_len

from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import ERROR
from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.connect import is_path
from dfs_tui.cluster.empty_view_placeholders import how_to_unlock
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.known_clusters import JOINED_LABEL, title_of
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import ClusterView, ConnectionState
from dfs_tui.home.health import HEALTH_TONES, current_problems
from dfs_tui.key_names import KEY_OF
from dfs_tui.logs.state import LEVELS
from dfs_tui.nodes.state import GONE, HEALTH_LAG_S, RESPONDING, UNRESPONSIVE, NodeState, node_rows
from dfs_tui.transfers.state import summarise
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone, cell, text_of, wrap_cell

_TITLE_MAX = 28


def headline(
    view_model: ViewModel, width: int, *, frozen: bool = False, on_home: bool = False, state: Cell = ()
) -> Cell:
    """Render the top line of the screen: cluster name, health, statistics and, at the right edge, the clock.

    Parts that do not fit into `width` are left out, the least important first. So are those that the Home view
    shows itself. `state` is that of this machine if its node does not run; it replaces the health and the statistics.
    """
    glyphs = view_model.glyphs
    clock = fmt.clock(view_model.wall_s)
    held: list[Cell] = [(("FROZEN", "warn"),)] if frozen else []
    name, note = _cluster_title(view_model.view)
    label = fmt.clip_middle(fmt.printable(name), _TITLE_MAX - len(note), glyphs.ellipsis) or "dfs"
    title: Cell = (("dfs", "accent"), (f" {glyphs.crumb} ", "dim"), (label, "strong"), (note, "dim"))
    facts = [state] if state else [*_state(view_model), *_statistics(view_model, on_home=on_home)]
    parts = [title, *held, *facts]
    available = width - len(clock) - 2
    used = 1
    spans: list[Span] = [(" ", "")]
    for index, part in enumerate(parts):
        length = cell_len(text_of(part)) + (2 if index else 0)
        if used + length > available:
            continue
        if index:
            spans.append(("  ", ""))
        spans += part
        used += length
    spans.append((" " * max(width - used - len(clock) - 1, 1), ""))
    spans.append((clock, "dim"))
    return tuple(spans)


def _cluster_title(view: ClusterView) -> tuple[str, str]:
    """Return the name that this machine has in the cluster and a note that says so, or else the cluster's label."""
    if view.reference is not None and view.reference.name and (view.is_here or is_path(view.attached)):
        return view.reference.name, " (this machine)" * view.is_here
    if view.label == JOINED_LABEL and view.operator_name:
        return view.operator_name, " (operator)"
    return title_of(view.label, view.reference), ""


def _state(view_model: ViewModel) -> list[Cell]:
    view, now, glyphs = view_model.view, view_model.now, view_model.glyphs
    match view.connection:
        case ConnectionState.OPENING:
            return [((f"{glyphs.starting} {'STARTING' if view.can_run_nodes else 'CONNECTING'}", "accent"),)]
        case ConnectionState.STOPPED:
            return [((f"{glyphs.stopped} STOPPED", "dim"),)]
        case ConnectionState.LOCKED:
            return [((f"{glyphs.attention} LOCKED", "warn"),)]
        case ConnectionState.FAILED:
            return [((f"{glyphs.down} NOT RUNNING", "bad"),)]
        case ConnectionState.LOST:
            link = view.next_try()
            tries = f", try {link.tries}" if link is not None and link.tries > 1 else ""
            cells: list[Cell] = [((f"{glyphs.starting} RECONNECTING{tries}", "warn"),)]
            if link is not None and link.denied:
                cells = [((f"{glyphs.down} REFUSED", "bad"),)]
            elif link is not None and link.retry_at < 0:
                cells = [((f"{glyphs.stopped} NOT CONNECTED", "warn"),)]
            if view.reports:
                cells.append(((f"data is {fmt.age(view.age_s(now))} old", "warn"),))
            return cells
        case ConnectionState.LIVE:
            report = view.reference
            health = report.health if report is not None else ""
            tone = HEALTH_TONES.get(health, "warn")
            if tone != "good" and view_model.starting:
                return [((f"{glyphs.starting} STARTING", "accent"),)]
            if tone == "good" and _health_is_outdated(view):
                return [((f"{glyphs.attention} CHECKING", "warn"),)]
            if tone == "good" and any(each.severity == ERROR for each in current_problems(view_model)):
                tone = "warn"  # the word describes only the copies
            sign = glyphs.up if tone == "good" else glyphs.attention
            return [((f"{sign} {health or 'UNKNOWN'}", tone),)]


def _health_is_outdated(view: ClusterView) -> bool:
    """Return whether a node has stopped responding so recently that the leader's verdict may still count on it."""
    absent = {row.node for row in node_rows(view) if row.state in GONE | UNRESPONSIVE}
    return view.reference is not None and any(
        peer.liveness in ("self", "up") or 0 <= peer.seen_s < HEALTH_LAG_S
        for peer in view.reference.peers
        if peer.node in absent and peer.member_state != "out"
    )


def _statistics(view_model: ViewModel, *, on_home: bool) -> list[Cell]:
    view, now, glyphs = view_model.view, view_model.now, view_model.glyphs
    rows = [row for row in node_rows(view) if row.state is not NodeState.UNMADE]
    up = sum(row.state in RESPONDING for row in rows)
    report = view.reference
    tone: Tone = "" if up == len(rows) else "warn"
    if view.connection is not ConnectionState.LIVE:
        tone = "dim"
    cells: list[Cell] = [(("nodes ", "dim"), (f"{up}/{len(rows)}", tone))] if rows else []
    if report is None:
        return cells
    figure: Tone = "" if view.connection is ConnectionState.LIVE else "dim"
    if report.role != "vault":  # a vault has no catalog
        cells.append((("files ", "dim"), (fmt.count(report.keys), figure)))
        cells.append(((fmt.size(report.logical_bytes), figure),))
    if on_home:
        return cells
    moving = summarise(view_model.transfers.values(), now)
    if moving.active:
        # A zero is short, so in a narrow window it would take the place of the rate that matters.
        rates = ((glyphs.store, moving.store_rate), (glyphs.retrieve, moving.retrieve_rate))
        cells += [((f"{sign} ", "accent"), (fmt.rate(rate), figure)) for sign, rate in rates if rate]
    if not view.copies_chosen:
        cells.append(((f"target {fmt.plural(report.copies, 'copy', 'copies')}", "dim"),))
    return cells


NOTICE_S = 8.0  # how long the message line shows a short text
NOTICE_MAX_S, READ_CHARACTERS_S = 25.0, 15  # a long text stays until it can have been read
MESSAGE_LINES_MAX = 5
NOTICE_MIN_S = 2.0  # minimum time that a message is shown before a less severe one replaces it
NOTICE_EACH_S = 1.0  # minimum time that a message is shown before one of the same level replaces it
WAITING_LONG = 3  # if more messages are queued, older ones are skipped; the log has them all
WAITING_MAX = 20


class Notices:
    """The queue of messages for the message line, which shows one at a time.

    A warning or error is not replaced right away by a less severe message. Times are monotonic.
    """

    def __init__(self) -> None:
        self._shown: Noted | None = None
        self._since = self._until = 0.0
        self._waiting: deque[Noted] = deque(maxlen=WAITING_MAX)

    @property
    def waiting(self) -> bool:
        """True if any message is queued and has not been shown yet."""
        return bool(self._waiting)

    def add(self, messages: Iterable[Noted], now: float) -> bool:
        """Queue `messages` and show the next one if it is due. Return whether the message line changed."""
        self._waiting.extend(messages)
        shown = False
        while self._waiting and not self._must_wait(self._waiting[0], now):
            self.show(self._waiting.popleft(), now)
            shown = True
        return shown

    def _must_wait(self, notice: Noted, now: float) -> bool:
        if self._shown is None:
            return False
        severity_change = LEVELS.index(notice.level) - LEVELS.index(self._shown.level)
        if severity_change == 0:
            least = NOTICE_EACH_S if len(self._waiting) <= WAITING_LONG else 0.0
        else:
            least = 0.0 if severity_change > 0 else NOTICE_MIN_S
        return now < self._since + least

    def show(self, notice: Noted, now: float) -> None:
        """Show a message immediately, bypassing the queue. Used for direct responses to the user's input."""
        self._shown, self._since = notice, now
        self._until = now + min(max(len(notice.text) / READ_CHARACTERS_S, NOTICE_S), NOTICE_MAX_S)

    def end_information(self) -> None:
        """End the message on screen, unless it is a warning or an error."""
        if self._shown is not None and self._shown.level is Level.INFO:
            self._until = 0.0

    def end(self) -> None:
        """End the message on screen, because the user has turned to something else. The log keeps any error."""
        self._shown = None

    def at(self, now: float) -> Noted | None:
        """Return the message to show at the time `now`, or None if the last one has expired."""
        return self._shown if now < self._until else None


# For each log level: the name of the glyph, the glyph's tone and the text's tone.
_NOTICES: dict[Level, tuple[str, Tone, Tone]] = {
    Level.INFO: ("done", "good", ""),
    Level.WARNING: ("attention", "warn", "warn"),
    Level.ERROR: ("down", "bad", "bad"),
}


def banner(view_model: ViewModel) -> Cell:
    """Render the warning about a lost, failed or stopped cluster for the message line. Empty if there is no problem."""
    view = view_model.view
    match view.connection:
        case ConnectionState.LIVE | ConnectionState.OPENING:
            return ()
        case ConnectionState.STOPPED:
            starts = f"  {view_model.start_phrase}." if view_model.start_phrase else ""
            return ((f"{view_model.glyphs.stopped} All nodes are stopped.", "warn"), (starts, ""))
        case ConnectionState.LOCKED:
            return ((f"{view_model.glyphs.attention} This machine is locked.  ", "warn"), *how_to_unlock(view_model))
        case ConnectionState.FAILED:
            return ((f"{view_model.glyphs.down} {fmt.printable(view.failure)}", "bad"),)
        case ConnectionState.LOST:
            link = view.next_try()
            if link is None:
                return ((f"{view_model.glyphs.attention} No node answers.", "warn"),)
            waits = max(link.retry_at - view_model.now, 0.0)
            when = f"trying again in {fmt.age(waits + 0.999)}" if waits > 0 else "trying again now"
            when = "not retrying" if link.retry_at < 0 else when
            key = "R" if view.attached else "ctrl+r"
            key = f" ({key}: now)" if waits > 0 else " (R: try again)" if link.retry_at < 0 else ""
            if link.denied:
                advice = ": ask for 'dfs-core invite --role operator'" if link.needs_certificate else ""
                text = f"{view_model.glyphs.down} Refused{advice}; {when}{key}:"
                return ((text, "bad"), (f" {fmt.printable(link.reason)}", ""))
            text = f"{view_model.glyphs.attention} No answer, {when}{key}:"
            return ((text, "warn"), (f" {fmt.printable(link.reason)}", ""))


def idle_text(view_model: ViewModel, *, can_store: bool) -> str:
    """Return the hint for the message line of Home and Files while there is no message."""
    if not view_model.changeable:
        return "Nothing can be changed: dfs-tui was started with --read-only or --replay."
    if view_model.view.is_of_vault:
        return "A vault keeps encrypted copies. Store and read files on another machine."
    if not can_store:
        return ""
    key = view_model.working_key("store")
    or_press = f", or press {key}" if key else ""
    return f"Drop a file or a folder on this window to store it{or_press}."


def unreachable_warning(view_model: ViewModel, *, in_nodes_view: bool) -> Cell:
    """Render a warning that names the unreachable nodes while others respond. Nodes stopped on purpose are ignored."""
    view = view_model.view
    if view.connection is not ConnectionState.LIVE:
        return ()
    rows = node_rows(view)
    silent = [row.name for row in rows if row.state in UNRESPONSIVE]
    if not silent:
        locked = [row.name for row in rows if row.state is NodeState.LOCKED]
        text = f"{view_model.glyphs.attention} Locked: {fmt.printable(some_names(locked))}."
        return ((text, "warn"), (f"  {view_model.key_phrase('unlock', 'unlocks.')}", "dim")) if locked else ()
    verb = "does" if len(silent) == 1 else "do"
    named = some_names(silent)
    text = (
        f"{view_model.glyphs.attention} {len(silent)} of {len(rows)} nodes {verb} not answer: {fmt.printable(named)}."
    )
    return (
        cell(text, "warn")
        if in_nodes_view
        else ((text, "warn"), (f"  Press {KEY_OF['view_nodes']} for details.", "dim"))
    )


def message_lines(message: Cell, width: int, ellipsis: str) -> list[Cell]:
    """Wrap a message that is wider than the screen. A very long one loses its middle, because advice comes last."""
    if cell_len(text_of(message)) <= width:
        return [message]
    first, *others = wrap_cell(message, width - 3)
    if len(others) >= MESSAGE_LINES_MAX:
        others[MESSAGE_LINES_MAX - 4 : -2] = [cell(ellipsis, "dim")]
    return [first, *((("   ", ""), *line) for line in others)]


def notice_line(notice: Noted, glyphs: Glyphs) -> Cell:
    """Render a message for the message line, with the glyph and colour of its level."""
    sign, sign_tone, tone = _NOTICES[notice.level]
    return ((f" {getattr(glyphs, sign)} ", sign_tone), (fmt.printable(notice.text), tone))
