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
from dfs_tui.cluster.state import ClusterView, ConnectionState, Link
from dfs_tui.home.health import HEALTH_TONES, current_problems
from dfs_tui.key_names import KEY_OF
from dfs_tui.logs.state import LEVELS
from dfs_tui.nodes.state import GONE, HEALTH_LAG_S, RESPONDING, UNRESPONSIVE, NodeState, node_rows
from dfs_tui.transfers.state import summarise
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone, cell, text_of, wrap_cell

_TITLE_MAX = 28
_GAP = "  "  # between the parts of the top line


def headline(
    view_model: ViewModel, width: int, *, frozen: bool = False, on_home: bool = False, state: Cell = ()
) -> Cell:
    """Render the top line of the screen: cluster name, health, statistics and, at the right edge, the clock.

    Parts that do not fit into `width` are left out, the least important first. So are those that the Home view
    shows itself. `state` is that of this machine if its node does not run; it replaces the health and the statistics.
    """
    glyphs = view_model.glyphs
    clock = fmt.clock(view_model.wall_s)
    name, note = _cluster_title(view_model.view)
    label = fmt.clip_middle(fmt.printable(name), _TITLE_MAX - len(note), glyphs.ellipsis) or "dfs"
    title: Cell = (("dfs", "accent"), (f" {glyphs.crumb} ", "dim"), (label, "strong"), (note, "dim"))
    parts: list[Cell] = []  # those that follow the title, the most important first
    if frozen:
        parts.append(cell("FROZEN", "warn"))
    if state:
        parts.append(state)
    else:
        parts += _state(view_model)
        parts += _statistics(view_model, on_home=on_home)

    clock_column = width - len(clock) - 1  # the last column stays empty
    spaced_parts: list[Cell] = [((_GAP, ""), *part) for part in parts]
    line: list[Span] = [(" ", "")]
    used = 1
    for part in (title, *spaced_parts):
        if used + _width(part) < clock_column:
            line += part
            used += _width(part)
    padding = " " * max(clock_column - used, 1)
    return (*line, (padding, ""), (clock, "dim"))


def _width(line: Cell) -> int:
    return cell_len(text_of(line))


def _cluster_title(view: ClusterView) -> tuple[str, str]:
    """Return the name for the top line, and a note on what it names.

    It is the name of the attached node if that is reached on this machine, or of the operator, or the cluster's label.
    """
    if view.reference is not None and view.reference.name and (view.is_here or is_path(view.attached)):
        return view.reference.name, " (this machine)" if view.is_here else ""
    if view.label == JOINED_LABEL and view.operator_name:
        return view.operator_name, " (operator)"
    return title_of(view.label, view.reference), ""


def _state(view_model: ViewModel) -> list[Cell]:
    """Return the cluster's health, or the reason why it is not known."""
    view = view_model.view
    glyphs = view_model.glyphs
    match view.connection:
        case ConnectionState.OPENING:
            return [cell(f"{glyphs.starting} {'STARTING' if view.can_run_nodes else 'CONNECTING'}", "accent")]
        case ConnectionState.STOPPED:
            return [cell(f"{glyphs.stopped} STOPPED", "dim")]
        case ConnectionState.LOCKED:
            return [cell(f"{glyphs.attention} LOCKED", "warn")]
        case ConnectionState.FAILED:
            return [cell(f"{glyphs.down} NOT RUNNING", "bad")]
        case ConnectionState.LOST:
            cells = [_lost_state(view.next_try(), glyphs)]
            if view.reports:
                cells.append(cell(f"data is {fmt.age(view.age_s(view_model.now))} old", "warn"))
            return cells
        case ConnectionState.LIVE:
            return [_health(view_model)]


def _lost_state(link: Link | None, glyphs: Glyphs) -> Cell:
    """Return the state of a lost cluster. `link` is the connection that is tried next."""
    if link is None:
        return cell(f"{glyphs.starting} RECONNECTING", "warn")
    if link.denied or link.too_old:
        return cell(f"{glyphs.down} REFUSED", "bad")
    if link.retry_at < 0:
        return cell(f"{glyphs.stopped} NOT CONNECTED", "warn")
    tries = f", try {link.tries}" if link.tries > 1 else ""
    return cell(f"{glyphs.starting} RECONNECTING{tries}", "warn")


def _health(view_model: ViewModel) -> Cell:
    glyphs = view_model.glyphs
    report = view_model.view.reference
    health = report.health if report is not None else ""
    tone = HEALTH_TONES.get(health, "warn")
    if tone != "good":
        if view_model.starting:
            return cell(f"{glyphs.starting} STARTING", "accent")
        return cell(f"{glyphs.attention} {health or 'UNKNOWN'}", tone)
    if _health_is_outdated(view_model.view):
        return cell(f"{glyphs.attention} CHECKING", "warn")
    if any(problem.severity == ERROR for problem in current_problems(view_model)):
        return cell(f"{glyphs.attention} {health}", "warn")  # the word describes only the copies
    return cell(f"{glyphs.up} {health}", "good")


def _health_is_outdated(view: ClusterView) -> bool:
    """Return whether a node has stopped responding so recently that the leader's verdict may still count on it."""
    absent = {row.node for row in node_rows(view) if row.state in GONE | UNRESPONSIVE}
    return view.reference is not None and any(
        peer.liveness in ("self", "up") or 0 <= peer.seen_s < HEALTH_LAG_S
        for peer in view.reference.peers
        if peer.node in absent and peer.member_state != "out"
    )


def _statistics(view_model: ViewModel, *, on_home: bool) -> list[Cell]:
    view = view_model.view
    tone: Tone = "" if view.connection is ConnectionState.LIVE else "dim"  # the figures of a lost cluster are old
    cells: list[Cell] = []
    rows = [row for row in node_rows(view) if row.state is not NodeState.UNMADE]
    if rows:
        up = sum(row.state in RESPONDING for row in rows)
        nodes_tone: Tone = "" if up == len(rows) else "warn"
        cells.append((("nodes ", "dim"), (f"{up}/{len(rows)}", tone or nodes_tone)))
    report = view.reference
    if report is None:
        return cells
    if report.role != "vault":  # a vault has no catalog
        cells.append((("files ", "dim"), (fmt.count(report.keys), tone)))
        cells.append(cell(fmt.size(report.logical_bytes), tone))
    if on_home:
        return cells
    transfers = summarise(view_model.transfers.values(), view_model.now)
    if transfers.active:
        # A zero is short, so in a narrow window it would take the place of the rate that matters.
        glyphs = view_model.glyphs
        rates = ((glyphs.store, transfers.store_rate), (glyphs.retrieve, transfers.retrieve_rate))
        cells += [((f"{sign} ", "accent"), (fmt.rate(rate), tone)) for sign, rate in rates if rate]
    if not view.copies_chosen:
        cells.append(cell(f"target {fmt.plural(report.copies, 'copy', 'copies')}", "dim"))
    return cells


NOTICE_S = 8.0  # how long the message line shows a short text
NOTICE_MAX_S = 25.0  # a long text stays until it can have been read, but no longer than this
READ_CHARACTERS_S = 15  # the assumed reading speed, in characters per second
MESSAGE_LINES_MAX = 5
_LAST_LINES_KEPT = 2  # of a message that is too long
_INDENT = "   "  # of the lines after a message's first
NOTICE_MIN_S = 2.0  # minimum time that a message is shown before a less severe one replaces it
NOTICE_EACH_S = 1.0  # minimum time that a message is shown before one of the same level replaces it
WAITING_LONG = 3  # if more messages are queued, those of the same level do not wait; the log has them all
WAITING_MAX = 20  # beyond this, the oldest queued messages are dropped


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
        has_changed = False
        while self._waiting and not self._must_wait(self._waiting[0], now):
            self.show(self._waiting.popleft(), now)
            has_changed = True
        return has_changed

    def _must_wait(self, notice: Noted, now: float) -> bool:
        if self._shown is None:
            return False
        severity_change = LEVELS.index(notice.level) - LEVELS.index(self._shown.level)
        if severity_change < 0:
            least_s = NOTICE_MIN_S
        elif severity_change == 0 and len(self._waiting) <= WAITING_LONG:
            least_s = NOTICE_EACH_S
        else:
            least_s = 0.0
        return now < self._since + least_s

    def show(self, notice: Noted, now: float) -> None:
        """Show a message immediately, bypassing the queue. Used for direct responses to the user's input."""
        reading_s = len(notice.text) / READ_CHARACTERS_S
        self._shown = notice
        self._since = now
        self._until = now + min(max(reading_s, NOTICE_S), NOTICE_MAX_S)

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
            return _lost_banner(view_model)


def _lost_banner(view_model: ViewModel) -> Cell:
    glyphs = view_model.glyphs
    link = view_model.view.next_try()
    if link is None:
        return cell(f"{glyphs.attention} No node answers.", "warn")
    retry = _retry_text(view_model, link)
    reason: Span = (f" {fmt.printable(link.reason)}", "")
    if link.too_old:
        return ((f"{glyphs.down} Upgrade needed:", "bad"), reason)
    if link.denied:
        advice = ": ask for 'dfs-core invite --role operator'" if link.needs_certificate else ""
        return ((f"{glyphs.down} Refused{advice}; {retry}:", "bad"), reason)
    return ((f"{glyphs.attention} No answer, {retry}:", "warn"), reason)


def _retry_text(view_model: ViewModel, link: Link) -> str:
    """Return when the connection is tried again, and the key that tries it at once."""
    if link.retry_at < 0:
        return "not retrying (R: try again)"
    wait_s = link.retry_at - view_model.now
    if wait_s <= 0:
        return "trying again now"
    key = "R" if view_model.view.attached else "ctrl+r"  # `attached` is empty for the local cluster
    rounded_up = fmt.age(wait_s + 0.999)  # `age` rounds down
    return f"trying again in {rounded_up} ({key}: now)"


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
    sign = view_model.glyphs.attention
    silent = [row.name for row in rows if row.state in UNRESPONSIVE]
    if silent:
        verb = "does" if len(silent) == 1 else "do"
        names = fmt.printable(some_names(silent))
        text = f"{sign} {len(silent)} of {len(rows)} nodes {verb} not answer: {names}."
        if in_nodes_view:
            return cell(text, "warn")
        return ((text, "warn"), (f"  Press {KEY_OF['view_nodes']} for details.", "dim"))
    if too_old := [row.name for row in rows if row.state is NodeState.TOO_OLD]:
        text = f"{sign} Too old to connect: {fmt.printable(some_names(too_old))}."
        return ((text, "warn"), (f"  {view_model.key_phrase('to_do', 'shows what to do.')}", "dim"))
    locked = [row.name for row in rows if row.state is NodeState.LOCKED]
    if locked:
        text = f"{sign} Locked: {fmt.printable(some_names(locked))}."
        return ((text, "warn"), (f"  {view_model.key_phrase('unlock', 'unlocks.')}", "dim"))
    return ()


def message_lines(message: Cell, width: int, ellipsis: str) -> list[Cell]:
    """Wrap a message that is wider than the screen. A very long one loses its middle, because advice comes last."""
    if _width(message) <= width:
        return [message]
    lines = wrap_cell(message, width - len(_INDENT))
    if len(lines) > MESSAGE_LINES_MAX:
        end = [cell(ellipsis, "dim"), *lines[-_LAST_LINES_KEPT:]]
        lines = [*lines[: MESSAGE_LINES_MAX - len(end)], *end]
    first, *others = lines
    return [first, *(((_INDENT, ""), *line) for line in others)]


def notice_line(notice: Noted, glyphs: Glyphs) -> Cell:
    """Render a message for the message line, with the glyph and colour of its level."""
    sign, sign_tone, tone = _NOTICES[notice.level]
    return ((f" {getattr(glyphs, sign)} ", sign_tone), (fmt.printable(notice.text), tone))
