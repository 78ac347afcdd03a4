"""The state of the cluster as text: headline, message line, status panel, first steps, and why a list is empty."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

import msgspec
from rich.cells import cell_len

from dfs_core.advice import ADD_VAULT
from dfs_core.client import NodeStatus
from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.render import brief
from dfs_tui.cluster.state import Connection
from dfs_tui.cluster.types import Level
from dfs_tui.logs.state import LEVELS
from dfs_tui.nodes.state import GONE, SILENT, NodeState, making, node_rows
from dfs_tui.peers.render import ban_words
from dfs_tui.repair.render import BAR, bars, histogram, outlook, repair_lines
from dfs_tui.repair.state import paused_words
from dfs_tui.transfers.state import summarise
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone, cell, text_of, wrap_cell

HEALTH_TONES: dict[str, Tone] = {"HEALTHY": "good", "DEGRADED": "warn", "AT RISK": "bad", "LOST": "bad"}


def headline(picture: ViewModel, width: int, *, frozen: bool = False) -> Cell:
    """The first line of the screen. Parts that do not fit are left out, the least important first. The clock is at the
    end.
    """
    view, glyphs, clock = picture.view, picture.glyphs, fmt.clock(picture.wall_s)
    held: list[Cell] = [(("FROZEN", "warn"),)] if frozen else []
    label = fmt.clip_middle(fmt.printable(view.label), 28, glyphs.ellipsis) or "dfs"
    title: Cell = (("dfs", "accent"), (f" {glyphs.crumb} ", "dim"), (label, "strong"))
    parts = [title, *held, *_state(picture), *_figures(picture)]
    room = width - len(clock) - 2
    used = 1
    spans: list[Span] = [(" ", "")]
    for index, part in enumerate(parts):
        length = cell_len(text_of(part)) + (2 if index else 0)
        if used + length > room:
            continue
        if index:
            spans.append(("  ", ""))
        spans += part
        used += length
    spans.append((" " * max(width - used - len(clock) - 1, 1), ""))
    spans.append((clock, "dim"))
    return tuple(spans)


def _starts(picture: ViewModel) -> bool:
    """Do nodes start that were not away? Until they have, it is no problem that they do not answer."""
    starting = any(row.state is NodeState.STARTING for row in node_rows(picture.view))
    return making(picture.view) or (starting and picture.incident is None)


def _state(picture: ViewModel) -> list[Cell]:
    view, now, glyphs = picture.view, picture.now, picture.glyphs
    match view.connection:
        case Connection.OPENING:
            return [((f"{glyphs.starting} {'STARTING' if view.can_run_nodes else 'CONNECTING'}", "accent"),)]
        case Connection.STOPPED:
            return [((f"{glyphs.stopped} STOPPED", "dim"),)]
        case Connection.FAILED:
            return [((f"{glyphs.down} NOT RUNNING", "bad"),)]
        case Connection.LOST:
            link = view.next_try()
            tries = f", try {link.tries}" if link is not None and link.tries > 1 else ""
            said: list[Cell] = [((f"{glyphs.starting} RECONNECTING{tries}", "warn"),)]
            if link is not None and link.denied:
                said = [((f"{glyphs.down} REFUSED", "bad"),)]
            elif link is not None and link.retry_at < 0:
                said = [((f"{glyphs.stopped} NOT CONNECTED", "warn"),)]
            if view.reports:
                said.append(((f"data is {fmt.age(view.age_s(now))} old", "warn"),))
            return said
        case Connection.LIVE:
            newest = view.freshest
            health = newest.report.health if newest is not None else ""
            tone = HEALTH_TONES.get(health, "warn")
            if tone != "good" and _starts(picture):
                return [((f"{glyphs.starting} STARTING", "accent"),)]
            sign = glyphs.up if tone == "good" else glyphs.attention
            return [((f"{sign} {health or 'UNKNOWN'}", tone),)]


def _figures(picture: ViewModel) -> list[Cell]:
    view, keys, now, glyphs = picture.view, picture.keys, picture.now, picture.glyphs
    rows = [row for row in node_rows(view) if row.state is not NodeState.UNMADE]
    up = sum(row.state in (NodeState.UP, NodeState.DRAINING) for row in rows)
    newest = view.freshest
    tone: Tone = "" if up == len(rows) else "warn"
    if view.connection is not Connection.LIVE:
        tone = "dim"
    cells: list[Cell] = [(("nodes ", "dim"), (f"{up}/{len(rows)}", tone))] if rows else []
    if newest is None:
        return cells
    figure: Tone = "" if view.connection is Connection.LIVE else "dim"
    number = fmt.count(len(keys.entries)) if keys.entries or not keys.loading else ""
    number += glyphs.ellipsis if keys.loading else ""
    cells.append((("keys ", "dim"), (number, figure)))
    copies = "" if view.copies_chosen else f" x{newest.report.copies}"
    cells.append(((fmt.size(keys.size_bytes), figure), (copies, "dim")))
    moving = summarise(picture.transfers.values(), now)
    if moving.active:
        cells.append(((f"{glyphs.store} ", "accent"), (fmt.rate(moving.store_rate), figure)))
        cells.append(((f"{glyphs.retrieve} ", "accent"), (fmt.rate(moving.retrieve_rate), figure)))
    return cells


NOTICE_S = 8.0  # how long the message line shows a text
NOTICE_LEAST_S = 2.0  # a problem is shown at least this long before less important news
NOTICE_EACH_S = 1.0  # other news is shown at least this long before the next
WAITING_LONG = 3  # with more waiting messages, older ones are skipped; the log has them all
WAITING_MAX = 20


class Notices:
    """Messages for the message line. One is shown at a time, and news does not hide a problem. Times are monotonic."""

    def __init__(self) -> None:
        self._shown: Noted | None = None
        self._until = 0.0
        self._waiting: deque[Noted] = deque(maxlen=WAITING_MAX)

    @property
    def waiting(self) -> bool:
        """Are there messages that were not shown yet?"""
        return bool(self._waiting)

    def take(self, news: Iterable[Noted], now: float) -> bool:
        """Add messages, and show the next one if it is time. True if the line changes."""
        self._waiting.extend(news)
        shown = False
        while self._waiting and not self._must_wait(self._waiting[0], now):
            self.show(self._waiting.popleft(), now)
            shown = True
        return shown

    def _must_wait(self, notice: Noted, now: float) -> bool:
        if self._shown is None:
            return False
        graver = LEVELS.index(notice.level) - LEVELS.index(self._shown.level)
        if graver == 0:
            least = NOTICE_EACH_S if len(self._waiting) <= WAITING_LONG else 0.0
        else:
            least = 0.0 if graver > 0 else NOTICE_LEAST_S
        return now < self._until - NOTICE_S + least

    def show(self, notice: Noted, now: float) -> None:
        """Show a message at once, because the user asked for it."""
        self._shown, self._until = notice, now + NOTICE_S

    def at(self, now: float) -> Noted | None:
        """The message to show now, or None."""
        return self._shown if now < self._until else None


STEPS = (
    "Press s and enter twice to store pictures, or drop your own.",
    "Press K, then k: this node dies while it stores.",
    "Press a, then enter: a new node takes its place.",
    "Watch it heal",
    "Press S: the dead node comes back with its copies.",
    "Nothing was lost. Next: 4 Keys has your files, ? all keys.",
)
_OF_NODES = range(2, 6)  # steps with keys of the first two views
_HEALS = 4


class Guide(msgspec.Struct, frozen=True):
    """The first minute with a local cluster: `step` counts from 1 and is 0 when all are done.

    Steps are done by key, command or another dashboard, or were not needed: with a fourth node, none has to be added.
    """

    step: int = 1

    def follow(self, picture: ViewModel, *, stores: bool, left: bool) -> Guide:
        """`stores`: something was stored here, or is about to be. `left`: the user went on to other things."""
        rows = [row for row in node_rows(picture.view) if row.local]
        up = sum(row.state is NodeState.UP for row in rows)
        incidents = picture.timeline.incidents
        done = (
            stores,
            any(row.state in GONE for row in rows),
            up >= min(picture.copies_wanted, len(rows)),
            bool(incidents) and not incidents[-1].open,
            up == len(rows),
            left,
        )
        return Guide((self.step + 1) % (len(STEPS) + 1)) if done[self.step - 1] else self

    def line(self, picture: ViewModel, view: str) -> Cell:
        """What to do next, while `view` is on screen."""
        text = STEPS[self.step - 1]
        if making(picture.view) or any(row.state is NodeState.STARTING for row in node_rows(picture.view)):
            text = "One moment: nodes are starting."
        elif self.step in _OF_NODES and view not in ("cluster", "nodes"):
            text = "Press 1: the nodes are there."
        elif self.step == _HEALS and picture.view.freshest is not None:
            report = picture.view.freshest.report
            lacking = fmt.plural(report.under_chunks, "piece lacks", "pieces lack")
            text += f": {lacking} a copy, {fmt.count(report.absent_chunks + report.lost_chunks)} are unreadable."
        return ((f" First minute {self.step}/{len(STEPS)} ", "accent"), (f" {text}", "strong"))


_SPACE_BAR = 10
# By level: the glyph, its tone, the text's tone.
_NOTICES: dict[Level, tuple[str, Tone, Tone]] = {
    Level.INFO: ("done", "good", ""),
    Level.WARNING: ("attention", "warn", "warn"),
    Level.ERROR: ("down", "bad", "bad"),
}


def status_lines(picture: ViewModel, width: int, *, graph: bool = False) -> list[Cell]:
    """The panel beside the node table. With `graph`, the throughput has its own panel."""
    view = picture.view
    newest = view.freshest
    quiet: Tone = "" if view.connection is Connection.LIVE else "dim"
    if newest is None:
        said = brief(view, "Figures") or [cell("Known as soon as a node answers.", "dim")]
        return [part for line in said for part in wrap_cell(line, width)]
    report = newest.report
    lines: list[Cell] = []
    more = picture.glyphs.ellipsis
    if report.reasons and _starts(picture):
        lines.append(cell("Nodes are starting.", quiet))
    elif report.reasons:
        for reason, most in zip(report.reasons, (3, 2, 2), strict=False):
            lines += [cell(text, quiet or "warn") for text in fmt.wrap_to(reason, width, most, more)]
    else:
        lines.append(_copies_in_words(picture, report, quiet))
    lines.append(())
    lines += histogram(report, picture.glyphs, quiet, picture.way) or _histogram(picture, report.copies, quiet)
    lines += repair_lines(report, picture.glyphs)
    if picture.incident is not None:
        lines += [part for line in outlook(picture) for part in wrap_cell(line, width)]
    lines.append(())
    held, capacity = space_of(report)
    if capacity > 0:
        used: Cell = charts.bar(held / capacity, _SPACE_BAR, picture.glyphs, quiet or "accent")
        lines.append((("used      ", "dim"), *used, (f" {fmt.size(held)} / {fmt.size(capacity)}", quiet)))
    if not graph:
        lines += _throughput(picture, width, quiet)
    held_up = (*paused_words(view), *ban_words(view))
    lines += [cell(text, "warn") for said in held_up for text in fmt.wrap_to(said, width, 2, more)]
    if report.damaged:
        lines.append(cell(f"{fmt.plural(report.damaged, 'damaged copy', 'damaged copies')} set aside", "warn"))
    if picture.guided:  # vaults and the sheet come after the first minute
        return lines
    lines += [cell(text, "dim") for text in fmt.wrap_to(_vaults_in_words(report), width, 2, more)]
    if not report.recovery_confirmed:
        key = " (E)" if picture.changeable else ""
        lines += [cell(text, "warn") for text in fmt.wrap(f"Keep the recovery sheet safe{key}.", width)]
    return lines


def _vaults_in_words(report: NodeStatus) -> str:
    """What is left after a fire; empty if that is not known. The `status` command says more."""
    vaults = report.vaults
    if not vaults.text or (vaults.vaults and vaults.missing_chunks < 0):
        return ""
    if not vaults.vaults:
        return f"No vault: a fire could take all copies. {ADD_VAULT()}"
    answer = vaults.text.partition("; ")[0]
    if vaults.restorable:
        return f"Vaults alone can restore {answer.removeprefix('yes, ')}"
    return f"Vaults alone cannot restore all yet: {answer.removeprefix('no: ')}"


def _copies_in_words(picture: ViewModel, report: NodeStatus, quiet: Tone) -> Cell:
    """By keys; by chunks, which the leader always counts, if there are too many keys."""
    counts, wanted = picture.keys.by_copies, report.copies
    if picture.wanted.chosen and report.copies_found:
        short = report.under_chunks
        said = (
            f"{fmt.plural(short, 'chunk')} short of copies." if short else "Every file has as many copies as it wants."
        )
        return cell(said, (quiet or "warn") if short else quiet)
    fewer = sum(number for copies, number in counts.items() if 0 <= copies < wanted)
    if fewer:
        verb = "has" if fewer == 1 else "have"
        return cell(f"{fmt.plural(fewer, 'key')} {verb} fewer than {wanted} copies.", quiet or "warn")
    if not counts:
        return cell("Loading keys ..." if picture.keys.loading else "Nothing is stored yet.", quiet)
    if counts.get(-1) and not report.copies_found:
        return cell("Copies are being counted.", quiet)
    if counts.get(-1):
        fewer = sum(report.copies_found[:wanted])
        verb = "has" if fewer == 1 else "have"
        said = f"{fmt.plural(fewer, 'chunk')} {verb} fewer than" if fewer else "Every chunk has"
        return cell(f"{said} {wanted} copies.", (quiet or "warn") if fewer else quiet)
    return cell(f"Every key has {wanted} copies.", quiet)


def _histogram(picture: ViewModel, wanted: int, quiet: Tone) -> list[Cell]:
    """By keys, while the leader has not counted the chunks."""
    known = {copies: count for copies, count in picture.keys.by_copies.items() if copies >= 0}
    counts = {copies: count for copies, count in known.items() if copies < wanted}
    counts[wanted] = sum(count for copies, count in known.items() if copies >= wanted)
    glyphs, unknown = picture.glyphs, picture.keys.by_copies.get(-1, 0)
    lines = bars(counts, wanted, "key", glyphs, quiet, lambda number: picture.way(("keys", number)), unknown=unknown)
    dots = f"{glyphs.dot:<{BAR}}"
    return [*lines, (("unknown   ", "dim"), (dots, "dim"), (f" {fmt.count(unknown)}", "dim"))] if unknown else lines


def space_of(report: NodeStatus) -> tuple[int, int]:
    """The bytes that all nodes hold and offer, each disk counted once."""
    peers = [peer for peer in report.peers if peer.capacity > 0 and peer.member_state == "joined"]
    if not peers:
        return report.bytes, report.capacity
    offered_bytes = report.room.offered_bytes or sum(peer.capacity for peer in peers)  # an older node does not tell
    return sum(max(peer.bytes, 0) for peer in peers), offered_bytes


def _throughput(picture: ViewModel, width: int, quiet: Tone) -> list[Cell]:
    glyphs = picture.glyphs
    lines: list[Cell] = []
    room = max(min(width - 16, 60), 8)
    for sign, values in (
        (glyphs.store, [sample.store for sample in picture.samples]),
        (glyphs.retrieve, [sample.retrieve for sample in picture.samples]),
    ):
        now = values[-1] if values else 0.0
        tone: Tone = "accent" if any(values) and not quiet else "dim"
        drawn: list[Span] = [(f"{sign} ", "dim"), (charts.sparks(values, room, glyphs), tone)]
        drawn.append((f" {fmt.rate(now)}", quiet))
        lines.append(tuple(drawn))
    return lines


def banner(picture: ViewModel) -> Cell:
    """What is wrong with the connection, the age of the data, and the next try; empty if all is well."""
    view = picture.view
    match view.connection:
        case Connection.LIVE | Connection.OPENING:
            return ()
        case Connection.STOPPED:
            starts = "  S starts the selected one." if picture.changeable else ""
            return ((f"{picture.glyphs.stopped} All nodes are stopped.", "warn"), (starts, ""))
        case Connection.FAILED:
            return ((f"{picture.glyphs.down} {fmt.printable(view.failure)}", "bad"),)
        case Connection.LOST:
            link = view.next_try()
            if link is None:
                return ((f"{picture.glyphs.attention} No node answers.", "warn"),)
            waits = max(link.retry_at - picture.now, 0.0)
            when = f"trying again in {fmt.age(waits + 0.999)}" if waits > 0 else "trying again now"
            when = "given up" if link.retry_at < 0 else when
            key = "r" if view.attached else "ctrl+r"
            key = f" ({key}: now)" if waits > 0 else " (r: try again)" if link.retry_at < 0 else ""
            if link.denied:
                said = f"{picture.glyphs.down} Refused: ask for 'dfs-core invite --role operator'; {when}{key}:"
                return ((said, "bad"), (f" {fmt.printable(link.reason)}", ""))
            said = f"{picture.glyphs.attention} No answer, {when}{key}:"
            return ((said, "warn"), (f" {fmt.printable(link.reason)}", ""))


def idle_text(connection: Connection, *, storing: bool, read_only: bool) -> str:
    """The message line when there is nothing to say. `storing`: the key s stores in this view."""
    if read_only:
        return "Nothing can be changed: opened with --read-only or --replay."
    if connection is not Connection.LIVE:
        return "Files can be stored as soon as a node answers."
    return f"Drop a file or a folder on this window to store it{', or press s' if storing else ''}."


def partial(picture: ViewModel) -> Cell:
    """Which nodes do not answer while others do; empty if all do, or are stopped on purpose."""
    view = picture.view
    if view.connection is not Connection.LIVE:
        return ()
    rows = node_rows(view)
    silent = [row.name for row in rows if row.state in SILENT]
    if not silent:
        return ()
    verb = "does" if len(silent) == 1 else "do"
    named = ", ".join(silent[:4]) + (f" and {len(silent) - 4} more" if len(silent) > 4 else "")
    said = f"{picture.glyphs.attention} {len(silent)} of {len(rows)} nodes {verb} not answer: {fmt.printable(named)}."
    return ((said, "warn"), ("  2 says why.", "dim"))


def notice_line(notice: Noted, glyphs: Glyphs) -> Cell:
    """A message with its glyph."""
    sign, sign_tone, tone = _NOTICES[notice.level]
    return ((f" {getattr(glyphs, sign)} ", sign_tone), (fmt.printable(notice.text), tone))
