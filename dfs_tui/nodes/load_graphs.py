"""Graphs of the CPU, memory, disk and network load on the nodes' machines.

When something is slow, they answer the first two questions: which machine is at its limit, and whether dfs or another
program is the cause.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import dropwhile, zip_longest

import msgspec
from msgspec.structs import replace

from dfs_core.client import Load
from dfs_tui.nodes.metrics_history import LoadHistory
from dfs_tui.nodes.state import GONE, NodeRow
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone, cell
from dfs_tui.widgets.charts import columns

HIGH, FULL = 75, 90  # percent
_GAP = 2
_LABEL_WIDTH, _LABEL_WIDTH_BRIEF = 13, 11  # width of the numbers next to a graph, in cells
_GRAPH_WIDTH_MIN = 10  # minimum width of a graph; below that, the brief numbers are used
_NAME_WIDTH = 14
_LINES_MAX, _LINES_MAX_ALONE = 5, 9  # maximum lines per machine, with several machines and with only one
_NOT_REPORTED = "not reported: the node just started, or runs an older release"
_UNKNOWN = Load()


class Machine(msgspec.Struct, frozen=True):
    """A machine, its load, and the nodes that run on it (usually one)."""

    name: str
    nodes: tuple[NodeRow, ...]
    load: Load

    @property
    def busiest(self) -> int:
        """The highest of the CPU, memory and disk utilisation, in percent."""
        return max(self.load.processor, self.load.memory, self.load.disk)


def machines(rows: Sequence[NodeRow]) -> list[Machine]:
    """Group the running nodes by machine.

    Only nodes that listen on the loopback interface are treated as sharing a machine. An equal address is no proof,
    because machines behind one NAT router share it.
    """
    found: dict[str, list[NodeRow]] = {}
    for row in running(rows):
        shared = row.address.startswith(("127.", "[::1]"))
        found.setdefault("" if shared else row.id, []).append(row)
    return [
        Machine("this machine" if len(nodes) > 1 else nodes[0].name, tuple(nodes), _combine(row.load for row in nodes))
        for nodes in found.values()
    ]


def _combine(loads: Iterable[Load]) -> Load:
    """Combine the loads that the nodes on one machine reported at the same time.

    They all report the same values except for the disk, because their data directories may be on different disks. The
    busiest disk is used, since that is the one that slows the cluster down.
    """
    reported = [load for load in loads if load.processor >= 0]
    if not reported:
        return _UNKNOWN
    first, busiest = reported[0], max(reported, key=lambda load: load.disk)
    if busiest is first:
        return first
    return replace(first, disk=busiest.disk, read_bytes_s=busiest.read_bytes_s, written_bytes_s=busiest.written_bytes_s)


def running(rows: Sequence[NodeRow]) -> list[NodeRow]:
    """Return the nodes that are running, and so are expected to report a load."""
    return [row for row in rows if row.node and row.state not in GONE]


class _Measure(msgspec.Struct, frozen=True):
    """The definition of one load graph.

    - `value` extracts the plotted number: a percentage if `is_share` is true, and otherwise bytes per second.
    - `labels` formats the numbers shown next to the graph, most important first.
    - `brief` formats a single short number, for narrow windows.
    - `own` formats one node's part, for a machine with several nodes.
    - `differs` is true if the value can differ between the nodes on one machine.
    """

    name: str
    value: Callable[[Load], float]
    labels: Callable[[Load, Glyphs], Sequence[str]]
    brief: Callable[[Load], str]
    own: Callable[[Load], str] | None = None
    is_share: bool = True
    differs: bool = False


def _percent(share: int) -> str:
    return f"{share} %" if share >= 0 else ""


def _network_rate(load: Load) -> int:
    return max(load.received_bytes_s, load.sent_bytes_s)


MEASURES = (
    _Measure(
        "CPU",
        lambda load: load.processor,
        lambda load, _: (_percent(load.processor), f"dfs {load.own_processor} %"),
        lambda load: _percent(load.processor),
        lambda load: _percent(load.own_processor),
    ),
    _Measure(
        "memory",
        lambda load: load.memory,
        lambda load, _: (_percent(load.memory), f"dfs {fmt.size(load.own_memory_bytes)}"),
        lambda load: _percent(load.memory),
        lambda load: fmt.size(load.own_memory_bytes),
    ),
    _Measure(
        "disk busy",
        lambda load: load.disk,
        lambda load, glyphs: (
            _percent(load.disk) or glyphs.dash,
            f"w {fmt.rate(load.written_bytes_s)}",
            f"r {fmt.rate(load.read_bytes_s)}",
        ),
        lambda load: _percent(load.disk),
        lambda load: _percent(load.disk),
        differs=True,
    ),
    _Measure(
        "network",
        _network_rate,
        lambda load, glyphs: (
            f"{glyphs.store} {fmt.rate(load.sent_bytes_s)}",
            f"{glyphs.retrieve} {fmt.rate(load.received_bytes_s)}",
        ),
        lambda load: fmt.rate(_network_rate(load)),
        is_share=False,
    ),
)


def overload_summary(rows: Sequence[NodeRow]) -> str:
    """Return a summary of the overloaded machines, such as "n1: memory 95 %", or an empty string if there are none.

    A busy CPU is normal whenever a machine works, so only the graphs show it.
    """
    found = [
        f"{fmt.printable(name)}: {measure.name} {round(measure.value(load))} %"
        for machine in _by_load(machines(rows))
        for measure in MEASURES
        if measure.name != "CPU"
        for name, load in _at_limit(measure, machine)
    ]
    return ", ".join(found[:3]) + (" and more" if len(found) > 3 else "")


def _at_limit(measure: _Measure, machine: Machine) -> list[tuple[str, Load]]:
    """Return what is overloaded on `measure` (such as memory or disk), as (name, load) pairs.

    Normally this is the whole machine. If only some of its nodes use an overloaded disk, those nodes are listed
    instead.
    """
    if not _is_full(measure, machine.load):
        return []
    full = [(row.name, row.load) for row in machine.nodes if _is_full(measure, row.load)]
    return full if measure.differs and len(full) < len(machine.nodes) else [(machine.name, machine.load)]


def _is_full(measure: _Measure, load: Load) -> bool:
    return measure.is_share and measure.value(load) >= FULL


def _by_load(found: Iterable[Machine]) -> list[Machine]:
    """Return the machines sorted by load, busiest first."""
    return sorted(found, key=lambda machine: machine.busiest, reverse=True)


def _lines_each(shown: Sequence[Machine], height: int) -> tuple[int, bool]:
    """Return how many of the `height` lines each machine gets, and whether a machine's last line is left blank."""
    count = max(len(shown), 1)
    max_lines = _LINES_MAX if count > 1 else _LINES_MAX_ALONE
    max_lines = max(max_lines, *(len(machine.nodes) + 1 + (count > 1) for machine in shown), 0)
    spaced = min(height // count, max_lines)  # no blank line after the last machine
    if count > 1 and spaced > 2:
        return spaced, True
    return max(min((height - 1) // count, max_lines), 1), False


def height_for(rows: Sequence[NodeRow], max_height: int) -> int:
    """Return the number of lines that `load_lines` needs for these nodes, at most `max_height`."""
    found = machines(rows)
    each, blank = _lines_each(found, max_height)
    return min(1 + max(len(found), 1) * each - blank, max_height)


def load_lines(
    rows: Sequence[NodeRow], history: LoadHistory, now: float, width: int, height: int, glyphs: Glyphs
) -> list[Cell]:
    """Return the load graphs of all machines, one machine below the other.

    If they do not all fit, only the busiest are shown, in order of load, and the heading gives the total number.
    """
    shown = machines(rows)
    if not shown or height < 2:
        return [cell("No node has reported its load yet.", "dim")]
    heading = "NODE"
    if len(shown) > height - 1:
        heading = f"TOP {height - 1} OF {len(shown)}"
        shown = _by_load(shown)[: height - 1]
    each, blank = _lines_each(shown, height)
    slot_width = (width - _NAME_WIDTH) // len(MEASURES)
    brief = slot_width < _LABEL_WIDTH + _GRAPH_WIDTH_MIN + _GAP
    label_width = _LABEL_WIDTH_BRIEF if brief else _LABEL_WIDTH
    heads: list[Span] = [(heading.ljust(_NAME_WIDTH), "dim")]
    for measure in MEASURES:
        heads.append((measure.name.upper().ljust(slot_width), "dim"))
    lines: list[Cell] = [tuple(heads)]
    found = _samples(shown, history, now, slot_width)
    top = _network_scale(found)
    for machine, samples in zip(shown, found, strict=True):
        names = _names(machine, each - blank, glyphs)
        if machine.load.processor < 0:
            lines += [(names[0], (_NOT_REPORTED, "dim")), *[()] * (each - 1)]
            continue
        spans: list[list[Span]] = [[name] for name in names]
        for measure in MEASURES:
            labels = _labels(measure, machine, glyphs, brief=brief)
            size = (max(slot_width - label_width - _GAP, 1), len(spans))
            curves = _curves(measure, samples, machine.load, top, size, glyphs)
            first = _tone(measure, machine.load)
            for at, (line, curve) in enumerate(zip(spans, curves, strict=True)):
                label = labels[at] if at < len(labels) else ""
                line += [(label.ljust(label_width), "dim" if at else first), *curve, (" " * _GAP, "")]
        lines += map(tuple, spans)
        lines += [()] * blank
    return lines[:height]


def _names(machine: Machine, count: int, glyphs: Glyphs) -> list[Span]:
    """Return the name column for `count` lines: the machine's name, then its nodes' names if it has several."""
    names = [machine.name, *(f"  {row.name}" for row in machine.nodes if len(machine.nodes) > 1)]
    clipped = [fmt.clip(fmt.printable(name), _NAME_WIDTH - 2, glyphs.ellipsis) for name in names[:count]]
    clipped += [""] * (count - len(clipped))
    return [(fmt.pad(name, _NAME_WIDTH), "dim" if at else "strong") for at, name in enumerate(clipped)]


def _labels(measure: _Measure, machine: Machine, glyphs: Glyphs, *, brief: bool) -> list[str]:
    """Return the numbers to show next to a graph, one per line.

    If the machine has several nodes, the first line is for the machine, and each further line is for one node.
    """
    if len(machine.nodes) > 1:
        own = measure.own or (lambda _: "")
        first = measure.brief(machine.load)
        return [first, *(own(row.load) if row.load.processor >= 0 else "" for row in machine.nodes)]
    return [measure.brief(machine.load)] if brief else [*measure.labels(machine.load, glyphs)]


def _tone(measure: _Measure, load: Load) -> Tone:
    return "bad" if _is_full(measure, load) else ""


def node_load_lines(
    row: NodeRow, history: LoadHistory, now: float, width: int, height: int, glyphs: Glyphs
) -> list[Cell]:
    """Return the four load graphs for one node's machine, one below the other."""
    if not running([row]):
        return [cell("The node is away, so its load is not known.", "dim")]
    if row.load.processor < 0:
        return [cell(_NOT_REPORTED.capitalize(), "dim")]
    [samples] = _samples([Machine(row.name, (row,), row.load)], history, now, width)
    top = _network_scale([samples])
    each = max(height // len(MEASURES), 2)
    blank = each > 3
    lines: list[Cell] = []
    for measure in MEASURES:
        current, *others = measure.labels(row.load, glyphs)
        title = measure.name.upper().ljust(_LABEL_WIDTH_BRIEF)
        while len("  ".join([title + current, *others])) > width and others:
            others.pop()
        lines.append(((title, "dim"), (current, "strong"), ("  ".join(["", *others]), "dim")))
        lines += _curves(measure, samples, row.load, top, (width, each - 1 - blank), glyphs)
        lines += [()] * blank
    return lines[:height]


def load_summary(load: Load, glyphs: Glyphs) -> str:
    """Summarise a machine's load in one line, for windows that are too narrow for graphs."""
    if load.processor < 0:
        return _NOT_REPORTED
    processor, memory, disk, network = (measure.labels(load, glyphs) for measure in MEASURES)
    return f"CPU {processor[0]}, memory {memory[0]}, disk {disk[0]}, {', '.join(network)}"


def _samples(shown: Sequence[Machine], history: LoadHistory, now: float, max_samples: int) -> list[list[Load]]:
    """Return up to `max_samples` recent load samples for each machine.

    All lists have the same length, so that the graphs line up in time. Missing samples are `_UNKNOWN`, which is drawn
    as a gap.
    """
    found: list[list[Load]] = []
    for machine in shown:
        reported = [reversed(history.samples(row.node, now, max_samples)) for row in machine.nodes]
        combined = [_combine(loads) for loads in zip_longest(*reported, fillvalue=_UNKNOWN)]
        found.append([*dropwhile(lambda load: load.processor < 0, reversed(combined))])
    longest = max(map(len, found), default=0)
    return [[_UNKNOWN] * (longest - len(samples)) + samples for samples in found]


def _network_scale(samples: Iterable[Sequence[Load]]) -> float:
    """Return the highest network rate of any machine, so that all network graphs can use the same scale."""
    return max((_network_rate(load) for found in samples for load in found), default=0)


def _curves(
    measure: _Measure, samples: Sequence[Load], load: Load, top: float, size: tuple[int, int], glyphs: Glyphs
) -> list[Cell]:
    """Return the lines of one graph, top line first. A percentage graph changes its colour near the limit.

    While there are few samples, each is stretched, so that the graph fills its width from the start.
    """
    width = size[0]
    values = [measure.value(each) if each.processor >= 0 else -1 for each in samples[-width:]]
    if 0 < len(values) < width:
        values = [values[at * len(values) // width] for at in range(width)]
    current = measure.value(load)
    tone: Tone = (
        "accent" if not measure.is_share else "bad" if current >= FULL else "warn" if current > HIGH else "calm"
    )
    return columns(values, size, 100.0 if measure.is_share else top, glyphs, tone)
