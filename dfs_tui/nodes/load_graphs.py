"""Graphs of how busy the nodes' machines are.

The first question when something is slow is which machine is at its limit, and whether by dfs or by something else.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import dropwhile, zip_longest

import msgspec
from msgspec.structs import replace

from dfs_core.client import Load
from dfs_tui.nodes.state import GONE, NodeRow
from dfs_tui.nodes.traffic import LoadHistory
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone, cell
from dfs_tui.widgets.charts import rows_of

HIGH, FULL = 75, 90  # percent
_GAP = 2
_WORDS, _WORDS_BRIEF = 10, 6  # cells for the figures beside a graph
_GRAPH_LEAST = 10  # cells of a graph beside full figures
_NAME = 14
_LINES_MAX, _LINES_MAX_ALONE = 5, 9  # of a machine
_TITLES_LEAST = 17  # cells of a graph below its whole title and a figure
_UNTOLD = "not reported: it has just started, or its version is older"
_UNKNOWN = Load()


class Machine(msgspec.Struct, frozen=True):
    """A machine with the nodes on it: usually there is one."""

    name: str
    nodes: tuple[NodeRow, ...]
    load: Load

    @property
    def busiest(self) -> int:
        """The share of what is used most."""
        return max(self.load.processor, self.load.memory, self.load.disk)


def machines(rows: Sequence[NodeRow]) -> list[Machine]:
    """The machines of all nodes that should report a load. Only nodes that listen on the loopback share one for sure:
    behind a router, several machines have the same address.
    """
    found: dict[str, list[NodeRow]] = {}
    for row in running(rows):
        shared = row.address.startswith(("127.", "[::1]"))
        found.setdefault("" if shared else row.id, []).append(row)
    return [
        Machine("this machine" if len(nodes) > 1 else nodes[0].name, tuple(nodes), _together(row.load for row in nodes))
        for nodes in found.values()
    ]


def _together(loads: Iterable[Load]) -> Load:
    """The load of a machine by what its nodes report at one moment. They report the same, except for the disk: each has
    its own folder, and the busiest disk is the one that slows the cluster down.
    """
    told = [load for load in loads if load.processor >= 0]
    if not told:
        return _UNKNOWN
    first, busiest = told[0], max(told, key=lambda load: load.disk)
    if busiest is first:
        return first
    return replace(first, disk=busiest.disk, read_bytes_s=busiest.read_bytes_s, written_bytes_s=busiest.written_bytes_s)


def running(rows: Sequence[NodeRow]) -> list[NodeRow]:
    """The nodes that should report a load."""
    return [row for row in rows if row.node and row.state not in GONE]


class _Measure(msgspec.Struct, frozen=True):
    """One graph. `share`: 0 to 100, else bytes a second.

    `words`: the figures beside it, the first foremost, or in `brief` where there is little room. `own`: the part of one
    node on a machine with several. `differs`: it is not the same for all nodes on a machine.
    """

    title: str
    short: str
    value: Callable[[Load], float]
    words: Callable[[Load, Glyphs], Sequence[str]]
    brief: Callable[[Load], str]
    own: Callable[[Load], str] | None = None
    is_share: bool = True
    differs: bool = False


def _bytes(count: int) -> str:
    return f"{fmt.size_short(count)}/s"


def _percent(share: int) -> str:
    return f"{share} %" if share >= 0 else ""


def _moved(load: Load) -> int:
    return max(load.received_bytes_s, load.sent_bytes_s)


MEASURES = (
    _Measure(
        "PROCESSOR",
        "CPU",
        lambda load: load.processor,
        lambda load, _: (_percent(load.processor), f"dfs {load.own_processor} %"),
        lambda load: _percent(load.processor),
        lambda load: _percent(load.own_processor),
    ),
    _Measure(
        "MEMORY",
        "MEMORY",
        lambda load: load.memory,
        lambda load, _: (_percent(load.memory), f"dfs {load.own_memory_bytes >> 20}M"),
        lambda load: _percent(load.memory),
        lambda load: f"{load.own_memory_bytes >> 20}M",
    ),
    _Measure(
        "DISK BUSY",
        "DISK",
        lambda load: load.disk,
        lambda load, glyphs: (
            _percent(load.disk) or glyphs.dash,
            f"w {_bytes(load.written_bytes_s)}",
            f"r {_bytes(load.read_bytes_s)}",
        ),
        lambda load: _percent(load.disk),
        lambda load: _percent(load.disk),
        differs=True,
    ),
    _Measure(
        "NETWORK",
        "NET",
        _moved,
        lambda load, glyphs: (
            f"{glyphs.store} {_bytes(load.sent_bytes_s)}",
            f"{glyphs.retrieve} {_bytes(load.received_bytes_s)}",
        ),
        lambda load: fmt.size_short(_moved(load)),
        is_share=False,
    ),
)


def limits(rows: Sequence[NodeRow]) -> str:
    """The machines at a limit, in words; empty if there are none."""
    found = [
        f"{fmt.printable(name)}: {measure.title.lower()} {round(measure.value(load))} %"
        for machine in _by_load(machines(rows))
        for measure in MEASURES
        for name, load in _at_limit(measure, machine)
    ]
    return ", ".join(found[:3]) + (" and more" if len(found) > 3 else "")


def _at_limit(measure: _Measure, machine: Machine) -> list[tuple[str, Load]]:
    """The machine, if it is at this limit; only some of its nodes, if the others have a disk with less to do."""
    if not _is_full(measure, machine.load):
        return []
    full = [(row.name, row.load) for row in machine.nodes if _is_full(measure, row.load)]
    return full if measure.differs and len(full) < len(machine.nodes) else [(machine.name, machine.load)]


def _is_full(measure: _Measure, load: Load) -> bool:
    return measure.is_share and measure.value(load) >= FULL


def _by_load(found: Iterable[Machine]) -> list[Machine]:
    """The busiest first."""
    return sorted(found, key=lambda machine: machine.busiest, reverse=True)


def _lines_each(shown: Sequence[Machine], height: int) -> tuple[int, bool]:
    """How many lines each machine gets, and whether the last of them is left blank."""
    count = max(len(shown), 1)
    most = _LINES_MAX if count > 1 else _LINES_MAX_ALONE
    most = max(most, *(len(machine.nodes) + 1 + (count > 1) for machine in shown), 0)
    spaced = min(height // count, most)  # no blank line behind the last machine
    if count > 1 and spaced > 2:
        return spaced, True
    return max(min((height - 1) // count, most), 1), False


def height_for(rows: Sequence[NodeRow], most: int) -> int:
    """The lines that `load_lines` fills for these nodes."""
    found = machines(rows)
    each, blank = _lines_each(found, most)
    return min(1 + max(len(found), 1) * each - blank, most)


def load_lines(
    rows: Sequence[NodeRow], history: LoadHistory, now: float, width: int, height: int, glyphs: Glyphs
) -> list[Cell]:
    """The graphs of all machines below each other. If there is no room for all, the busiest ones, the first of them on
    top, and the heading says how many there are.
    """
    shown = machines(rows)
    if not shown or height < 2:
        return [cell("Shown as soon as a node reports it.", "dim")]
    named = "NODE"
    if len(shown) > height - 1:
        named = f"TOP {height - 1} OF {len(shown)}"
        shown = _by_load(shown)[: height - 1]
    each, blank = _lines_each(shown, height)
    room = (width - _NAME) // len(MEASURES)
    brief = room < _WORDS + _GRAPH_LEAST + _GAP
    beside = _WORDS_BRIEF if brief else _WORDS
    heads: list[Span] = [(named.ljust(_NAME), "dim")]
    for measure in MEASURES:
        title = measure.title if measure.is_share or not brief else f"{measure.title}/s"
        heads.append((title.ljust(room), "dim"))
    lines: list[Cell] = [tuple(heads)]
    found = _samples(shown, history, now, 2 * room)
    top = _top_of_network(found)
    for machine, samples in zip(shown, found, strict=True):
        names = _names(machine, each - blank, glyphs)
        if machine.load.processor < 0:
            lines += [(names[0], (_UNTOLD, "dim")), *[()] * (each - 1)]
            continue
        spans: list[list[Span]] = [[name] for name in names]
        for measure in MEASURES:
            words = _words(measure, machine, glyphs, brief=brief)
            size = (room - beside - _GAP, len(spans))
            curves = _curves(measure, samples, machine.load, top, size, glyphs)
            first = _tone(measure, machine.load)
            for at, (line, curve) in enumerate(zip(spans, curves, strict=True)):
                word = words[at] if at < len(words) else ""
                line += [(word.ljust(beside), "dim" if at else first), curve, (" " * _GAP, "")]
        lines += map(tuple, spans)
        lines += [()] * blank
    return lines[:height]


BRIEF_LINES = 5


def brief_load_lines(
    rows: Sequence[NodeRow], history: LoadHistory, now: float, width: int, glyphs: Glyphs
) -> list[Cell]:
    """The graphs in a small place, in BRIEF_LINES: those of one machine side by side, else a line for each. Empty if no
    node has told its load.
    """
    shown = [machine for machine in machines(rows) if machine.load.processor >= 0]
    if len(shown) != 1:
        return load_lines(rows, history, now, width, BRIEF_LINES, glyphs) if shown else []
    load, room = shown[0].load, width // len(MEASURES)
    [samples] = _samples(shown, history, now, 2 * room)
    top = _top_of_network([samples])
    heads: list[Span] = []
    lines: list[list[Span]] = [[] for _ in range(BRIEF_LINES - 1)]
    for measure in MEASURES:
        title = measure.title if room >= _TITLES_LEAST else measure.short
        heads += [(f"{title} ", "dim"), (_figure(measure, load).ljust(room - len(title) - 1), _tone(measure, load))]
        for line, curve in zip(
            lines, _curves(measure, samples, load, top, (room - _GAP, len(lines)), glyphs), strict=True
        ):
            line += [curve, (" " * _GAP, "")]
    return [tuple(heads), *map(tuple, lines)]


def _names(machine: Machine, count: int, glyphs: Glyphs) -> list[Span]:
    """The first cells of `count` lines: the machine, then its nodes if there are several."""
    names = [machine.name, *(f"  {row.name}" for row in machine.nodes if len(machine.nodes) > 1)]
    clipped = [fmt.clip(fmt.printable(name), _NAME - 2, glyphs.ellipsis) for name in names[:count]]
    clipped += [""] * (count - len(clipped))
    return [(fmt.pad(name, _NAME), "dim" if at else "strong") for at, name in enumerate(clipped)]


def _words(measure: _Measure, machine: Machine, glyphs: Glyphs, *, brief: bool) -> list[str]:
    """The figures beside a graph, a line each. With several nodes on the machine, each line below the first is that of
    a node and has only figures of this node.
    """
    if len(machine.nodes) > 1:
        own = measure.own or (lambda _: "")
        first = measure.brief(machine.load) if brief else _figure(measure, machine.load)
        return [first, *(own(row.load) if row.load.processor >= 0 else "" for row in machine.nodes)]
    return [measure.brief(machine.load)] if brief else [*measure.words(machine.load, glyphs)]


def _figure(measure: _Measure, load: Load) -> str:
    """The one figure that a graph shows."""
    return measure.brief(load) if measure.is_share else f"{measure.brief(load)}/s"


def _tone(measure: _Measure, load: Load) -> Tone:
    return "bad" if _is_full(measure, load) else ""


def node_load_lines(
    row: NodeRow, history: LoadHistory, now: float, width: int, height: int, glyphs: Glyphs
) -> list[Cell]:
    """The graphs of one machine, below each other."""
    if not running([row]):
        return [cell("The node does not run.", "dim")]
    if row.load.processor < 0:
        return [cell(_UNTOLD.capitalize(), "dim")]
    [samples] = _samples([Machine(row.name, (row,), row.load)], history, now, 2 * width)
    top = _top_of_network([samples])
    each = max(height // len(MEASURES), 2)
    blank = each > 3
    lines: list[Cell] = []
    for measure in MEASURES:
        now_at, *others = measure.words(row.load, glyphs)
        lines.append(((measure.title.ljust(_WORDS + 1), "dim"), (now_at, "strong"), ("   ".join(["", *others]), "dim")))
        lines += [(curve,) for curve in _curves(measure, samples, row.load, top, (width, each - 1 - blank), glyphs)]
        lines += [()] * blank
    return lines[:height]


def load_words(load: Load, glyphs: Glyphs) -> str:
    """The load in one line, where there is no room for graphs."""
    if load.processor < 0:
        return _UNTOLD
    processor, memory, disk, network = (measure.words(load, glyphs) for measure in MEASURES)
    return f"processor {processor[0]}, memory {memory[0]}, disk {disk[0]}, {', '.join(network)}"


def _samples(shown: Sequence[Machine], history: LoadHistory, now: float, most: int) -> list[list[Load]]:
    """The last samples of each machine, equally many, so that a moment has the same place in all graphs. What is not
    known is _UNKNOWN, which is drawn as a gap.
    """
    found: list[list[Load]] = []
    for machine in shown:
        told = [reversed(history.samples(row.node, now, most)) for row in machine.nodes]
        moments = [_together(loads) for loads in zip_longest(*told, fillvalue=_UNKNOWN)]
        found.append([*dropwhile(lambda load: load.processor < 0, reversed(moments))])
    longest = max(map(len, found), default=0)
    return [[_UNKNOWN] * (longest - len(samples)) + samples for samples in found]


def _top_of_network(samples: Iterable[Sequence[Load]]) -> float:
    """One scale for all machines, so that they can be compared."""
    return max((_moved(load) for found in samples for load in found), default=0)


def _curves(
    measure: _Measure, samples: Sequence[Load], load: Load, top: float, size: tuple[int, int], glyphs: Glyphs
) -> Iterator[Span]:
    """The lines of one graph. Their colours say how high they reach. While few samples are known, each is drawn wider:
    a graph is full from the beginning.
    """
    width, height = size
    room = width if glyphs.box == "ascii" else 2 * width
    values = [max(measure.value(each), 0.0) for each in samples[-room:]]
    if 0 < len(values) < room:
        values = [values[at * len(values) // room] for at in range(room)]
    drawn = rows_of(values, width, height, 100.0 if measure.is_share else top, glyphs)
    for at, curve in enumerate(drawn):
        reached = 100 * (height - at) / height if height > 1 else measure.value(load)
        high: Tone = "bad" if reached > FULL else "warn" if reached > HIGH else "good"
        yield curve, high if measure.is_share else "accent"
