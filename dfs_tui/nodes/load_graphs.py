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

HIGH, FULL = 75, 90  # percent; from these, a graph warns, and a machine counts as overloaded
_GAP = 2
_LABEL_WIDTH, _LABEL_WIDTH_BRIEF = 13, 11  # width of the numbers next to a graph, in cells
_GRAPH_WIDTH_MIN = 10  # minimum width of a graph; below that, the brief numbers are used
_NAME_WIDTH = 14
_LINES_MAX, _LINES_MAX_ALONE = 5, 9  # maximum lines per machine, with several machines and with only one
_OVERLOADS_MAX = 3  # the summary names no more than these
_NOT_REPORTED = "not reported: the node has just started"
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
    nodes_by_machine: dict[str, list[NodeRow]] = {}
    for row in running(rows):
        is_on_loopback = row.address.startswith(("127.", "[::1]"))
        machine_id = "" if is_on_loopback else row.id  # all nodes on the loopback interface get the same
        nodes_by_machine.setdefault(machine_id, []).append(row)
    return [
        Machine("this machine" if len(nodes) > 1 else nodes[0].name, tuple(nodes), _combine(row.load for row in nodes))
        for nodes in nodes_by_machine.values()
    ]


def _is_reported(load: Load) -> bool:
    return load.processor >= 0


def _combine(loads: Iterable[Load]) -> Load:
    """Combine the loads that the nodes on one machine reported at the same time.

    They all report the same values except for the disk, because their data directories may be on different disks. The
    busiest disk is used, since that is the one that slows the cluster down.
    """
    reported = [load for load in loads if _is_reported(load)]
    if not reported:
        return _UNKNOWN
    first = reported[0]
    busiest = max(reported, key=lambda load: load.disk)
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
        value=lambda load: load.processor,
        labels=lambda load, _: (_percent(load.processor), f"dfs {load.own_processor} %"),
        brief=lambda load: _percent(load.processor),
        own=lambda load: _percent(load.own_processor),
    ),
    _Measure(
        "memory",
        value=lambda load: load.memory,
        labels=lambda load, _: (_percent(load.memory), f"dfs {fmt.size(load.own_memory_bytes)}"),
        brief=lambda load: _percent(load.memory),
        own=lambda load: fmt.size(load.own_memory_bytes),
    ),
    _Measure(
        "disk busy",
        value=lambda load: load.disk,
        labels=lambda load, glyphs: (
            _percent(load.disk) or glyphs.dash,
            f"w {fmt.rate(load.written_bytes_s)}",
            f"r {fmt.rate(load.read_bytes_s)}",
        ),
        brief=lambda load: _percent(load.disk),
        own=lambda load: _percent(load.disk),
        differs=True,
    ),
    _Measure(
        "network",
        value=_network_rate,
        labels=lambda load, glyphs: (
            f"{glyphs.store} {fmt.rate(load.sent_bytes_s)}",
            f"{glyphs.retrieve} {fmt.rate(load.received_bytes_s)}",
        ),
        brief=lambda load: fmt.rate(_network_rate(load)),
        is_share=False,
    ),
)


def overload_summary(rows: Sequence[NodeRow]) -> str:
    """Return a summary of the overloaded machines, such as "n1: memory 95 %", or an empty string if there are none.

    A busy CPU is normal whenever a machine works, so only the graphs show it.
    """
    overloads = [
        f"{fmt.printable(name)}: {measure.name} {round(measure.value(load))} %"
        for machine in _by_load(machines(rows))
        for measure in MEASURES
        if measure.name != "CPU"
        for name, load in _at_limit(measure, machine)
    ]
    summary = ", ".join(overloads[:_OVERLOADS_MAX])
    return f"{summary} and more" if len(overloads) > _OVERLOADS_MAX else summary


def _at_limit(measure: _Measure, machine: Machine) -> list[tuple[str, Load]]:
    """Return what is overloaded on `measure` (such as memory or disk), as (name, load) pairs.

    Normally this is the whole machine. If only some of its nodes use an overloaded disk, those nodes are listed
    instead.
    """
    if not _is_full(measure, machine.load):
        return []
    full = [(row.name, row.load) for row in machine.nodes if _is_full(measure, row.load)]
    if measure.differs and len(full) < len(machine.nodes):
        return full
    return [(machine.name, machine.load)]


def _is_full(measure: _Measure, load: Load) -> bool:
    return measure.is_share and measure.value(load) >= FULL


def _by_load(unsorted: Iterable[Machine]) -> list[Machine]:
    """Return the machines sorted by load, busiest first."""
    return sorted(unsorted, key=lambda machine: machine.busiest, reverse=True)


def _lines_per_machine(shown: Sequence[Machine], height: int) -> tuple[int, int]:
    """Share out `height` lines. Return the height of a machine's graphs, and the number of blank lines below them.

    One line is for the heading. Where blank lines separate the machines, it takes the place of the last one.
    """
    most_nodes = max((len(machine.nodes) for machine in shown), default=0)
    name_lines = 1 + most_nodes  # a line for the machine, and one for each of its nodes
    if len(shown) <= 1:
        max_lines = max(_LINES_MAX_ALONE, name_lines)
        return max(min(height - 1, max_lines), 1), 0
    max_lines = max(_LINES_MAX, name_lines + 1)  # with the blank line
    graph_lines = min(height // len(shown), max_lines) - 1
    if graph_lines >= 2:
        return graph_lines, 1
    # The box is too low for blank lines, so the machines share all lines below the heading.
    return max(min((height - 1) // len(shown), max_lines), 1), 0


def height_for(rows: Sequence[NodeRow], max_height: int) -> int:
    """Return the number of lines that `load_lines` needs for these nodes, at most `max_height`."""
    shown = machines(rows)
    graph_lines, blank_lines = _lines_per_machine(shown, max_height)
    count = max(len(shown), 1)
    needed = 1 + count * graph_lines + (count - 1) * blank_lines  # with the heading
    return min(needed, max_height)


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
    graph_lines, blank_lines = _lines_per_machine(shown, height)
    slot_width = (width - _NAME_WIDTH) // len(MEASURES)  # for one graph with its numbers
    heads: list[Span] = [(heading.ljust(_NAME_WIDTH), "dim")]
    for measure in MEASURES:
        heads.append((measure.name.upper().ljust(slot_width), "dim"))
    lines: list[Cell] = [tuple(heads)]
    samples_of_all = _samples(shown, history, now, slot_width)
    network_scale = _network_scale(samples_of_all)
    for machine, samples in zip(shown, samples_of_all, strict=True):
        lines += _machine_lines(machine, samples, network_scale, slot_width, graph_lines, glyphs)
        lines += [()] * blank_lines
    return lines[:height]


def _machine_lines(
    machine: Machine, samples: Sequence[Load], network_scale: float, slot_width: int, height: int, glyphs: Glyphs
) -> list[Cell]:
    """Return `height` lines with a machine's name and its graphs side by side, each after its numbers."""
    names = _names(machine, height, glyphs)
    if not _is_reported(machine.load):
        empty_lines: list[Cell] = [()] * (height - 1)
        return [(names[0], (_NOT_REPORTED, "dim")), *empty_lines]
    brief = slot_width < _LABEL_WIDTH + _GRAPH_WIDTH_MIN + _GAP
    label_width = _LABEL_WIDTH_BRIEF if brief else _LABEL_WIDTH
    graph_width = max(slot_width - label_width - _GAP, 1)
    lines: list[list[Span]] = [[name] for name in names]
    for measure in MEASURES:
        labels = _labels(measure, machine, glyphs, brief=brief)
        curves = _curves(measure, samples, machine.load, network_scale, (graph_width, height), glyphs)
        for index, (line, curve) in enumerate(zip(lines, curves, strict=True)):
            label = labels[index] if index < len(labels) else ""
            tone: Tone = _label_tone(measure, machine.load) if index == 0 else "dim"
            line += [(label.ljust(label_width), tone), *curve, (" " * _GAP, "")]
    return [tuple(line) for line in lines]


def _names(machine: Machine, count: int, glyphs: Glyphs) -> list[Span]:
    """Return the name column for `count` lines: the machine's name, then its nodes' names if it has several."""
    names = [machine.name]
    if len(machine.nodes) > 1:
        names += [f"  {row.name}" for row in machine.nodes]
    clipped = [fmt.clip(fmt.printable(name), _NAME_WIDTH - 2, glyphs.ellipsis) for name in names[:count]]
    clipped += [""] * (count - len(clipped))
    return [(fmt.pad(name, _NAME_WIDTH), "strong" if index == 0 else "dim") for index, name in enumerate(clipped)]


def _labels(measure: _Measure, machine: Machine, glyphs: Glyphs, *, brief: bool) -> list[str]:
    """Return the numbers to show next to a graph, one per line.

    If the machine has several nodes, the first line is for the machine, and each further line is for one node.
    """
    if len(machine.nodes) == 1 and not brief:
        return list(measure.labels(machine.load, glyphs))
    labels = [measure.brief(machine.load)]
    if len(machine.nodes) > 1 and measure.own is not None:
        labels += [measure.own(row.load) if _is_reported(row.load) else "" for row in machine.nodes]
    return labels


def _label_tone(measure: _Measure, load: Load) -> Tone:
    return "bad" if _is_full(measure, load) else ""


def node_load_lines(
    row: NodeRow, history: LoadHistory, now: float, width: int, height: int, glyphs: Glyphs
) -> list[Cell]:
    """Return the four load graphs for one node's machine, one below the other."""
    if not running([row]):
        return [cell("The node is away, so its load is not known.", "dim")]
    if not _is_reported(row.load):
        return [cell(_NOT_REPORTED.capitalize(), "dim")]
    [samples] = _samples([Machine(row.name, (row,), row.load)], history, now, width)
    network_scale = _network_scale([samples])
    section_lines = max(height // len(MEASURES), 2)  # for a title, a graph and, if there is room, a blank line
    blank_lines = 1 if section_lines > 3 else 0
    graph_lines = section_lines - 1 - blank_lines
    lines: list[Cell] = []
    for measure in MEASURES:
        current, *others = measure.labels(row.load, glyphs)
        title = measure.name.upper().ljust(_LABEL_WIDTH_BRIEF)
        while len("  ".join([title + current, *others])) > width and others:
            others.pop()  # the least important number does not fit
        lines.append(((title, "dim"), (current, "strong"), ("  ".join(["", *others]), "dim")))
        lines += _curves(measure, samples, row.load, network_scale, (width, graph_lines), glyphs)
        lines += [()] * blank_lines
    return lines[:height]


def load_summary(load: Load, glyphs: Glyphs) -> str:
    """Summarise a machine's load in one line, for windows that are too narrow for graphs."""
    if not _is_reported(load):
        return _NOT_REPORTED
    processor, memory, disk, network = (measure.labels(load, glyphs) for measure in MEASURES)
    return f"CPU {processor[0]}, memory {memory[0]}, disk {disk[0]}, {', '.join(network)}"


def _samples(shown: Sequence[Machine], history: LoadHistory, now: float, max_samples: int) -> list[list[Load]]:
    """Return up to `max_samples` recent load samples for each machine.

    All lists have the same length, so that the graphs line up in time. Missing samples are `_UNKNOWN`, which is drawn
    as a gap.
    """
    samples_of_all: list[list[Load]] = []
    for machine in shown:
        # The nodes' histories all end now, but may differ in length, so they are lined up from the end.
        newest_first = [reversed(history.samples(row.node, now, max_samples)) for row in machine.nodes]
        combined = [_combine(loads) for loads in zip_longest(*newest_first, fillvalue=_UNKNOWN)]
        since_first_report = dropwhile(lambda load: not _is_reported(load), reversed(combined))
        samples_of_all.append(list(since_first_report))
    longest = max(map(len, samples_of_all), default=0)
    return [[_UNKNOWN] * (longest - len(samples)) + samples for samples in samples_of_all]


def _network_scale(samples_of_all: Iterable[Sequence[Load]]) -> float:
    """Return the highest network rate of any machine, so that all network graphs can use the same scale."""
    return max((_network_rate(load) for samples in samples_of_all for load in samples), default=0)


def _curves(
    measure: _Measure, samples: Sequence[Load], load: Load, network_scale: float, size: tuple[int, int], glyphs: Glyphs
) -> list[Cell]:
    """Return the lines of one graph, top line first. A percentage graph changes its colour near the limit.

    While there are few samples, each is stretched, so that the graph fills its width from the start.
    """
    width = size[0]
    values = [measure.value(sample) if _is_reported(sample) else -1 for sample in samples[-width:]]
    if 0 < len(values) < width:
        values = [values[column * len(values) // width] for column in range(width)]
    if measure.is_share:
        return columns(values, size, 100.0, glyphs, _graph_tone(measure.value(load)))
    return columns(values, size, network_scale, glyphs, "accent")


def _graph_tone(percent: float) -> Tone:
    if percent >= FULL:
        return "bad"
    if percent > HIGH:
        return "warn"
    return "calm"
