"""Share out the height of the Nodes view among its boxes. From top to bottom, the view has:

1. The table of nodes.
2. The *band*: the box Peers, beside the box Repair above the box Space.
3. The load graphs of all machines, if there is room for them.
4. The boxes below, which depend on the selected part: lists for Repair and Space, and otherwise details and graphs.

Each takes the lines that it needs, up to a limit that leaves some for the rest. Heights are in lines.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from dfs_tui.nodes.load_graphs import height_for, machines
from dfs_tui.nodes.state import NodeRow

FRAME = 2  # the lines above and below the content of a box
BOX_MIN = FRAME + 1
DETAIL_MIN = 6  # heights of the detail box, with its frame
_DETAIL_FULL = 14
_SHORT_TABLE = 6  # the height of the table of nodes where other boxes matter more
_LOAD_LINES_MIN = 3

NARROW = 110  # a narrower pane has no boxes side by side below the band
_LOW = 26  # a lower pane shortens the table of nodes
_TINY = 16  # a lower pane leaves out the nodes while a box is selected
_ROOMY_WIDTH, _ROOMY_HEIGHT = 160, 40  # from this size, the whole band stays while Repair or Space is selected

_WHOLE_BAND = ("peers", "repair", "space")


class DetailSize(Enum):
    """The size of the detail box, which the user chooses."""

    HIDDEN = auto()
    NORMAL = auto()
    LARGE = auto()


class Needs(NamedTuple):
    """All that the layout depends on."""

    width: int
    height: int
    part: str  # the selected one: "nodes", "peers", "repair" or "space"
    detail_size: DetailSize
    is_table_focused: bool
    nodes: Sequence[NodeRow]
    connections: int  # how many all nodes together report
    # The lines that each box needs for all its content, without its frame:
    table_lines: int
    repair_lines: int
    group_lines: int  # the list of what uses the space


class Heights(NamedTuple):
    """The heights of the boxes, with their frames."""

    table: int
    band: int
    repair: int  # its part of the band; the box Space has the rest
    loads: int  # the load graphs of all machines; 0 if they are not shown
    groups: int  # the list of what uses the space


def shows_table(needs: Needs) -> bool:
    return needs.height >= _TINY or needs.part == "nodes" or needs.is_table_focused


def boxes_in_band(needs: Needs) -> tuple[str, ...]:
    """Return the names of the band's boxes that are shown."""
    if needs.part == "nodes":
        return () if needs.detail_size is DetailSize.LARGE else _WHOLE_BAND
    if needs.part == "peers" and needs.width >= NARROW:
        return _WHOLE_BAND
    if needs.width >= _ROOMY_WIDTH and needs.height >= _ROOMY_HEIGHT:
        return _WHOLE_BAND
    return (needs.part,)


def heights_of(needs: Needs) -> Heights:
    table = min(needs.table_lines + FRAME, _table_max(needs)) if shows_table(needs) else 0
    band = _band_height(needs, needs.height - table)
    below_band = needs.height - table - band
    return Heights(
        table=table,
        band=band,
        repair=_repair_height(needs, band),
        loads=_loads_height(needs, below_band),
        groups=min(needs.group_lines + FRAME, below_band),
    )


def _table_max(needs: Needs) -> int:
    """Return the greatest height that the table of nodes may take."""
    if needs.detail_size is DetailSize.LARGE:
        return _SHORT_TABLE
    if needs.height < _LOW and needs.part != "nodes":
        return _SHORT_TABLE
    if needs.detail_size is DetailSize.HIDDEN:
        return needs.height - 2 * BOX_MIN  # the band may have two boxes above each other
    usual = max(needs.height * 2 // 5, _SHORT_TABLE)
    if needs.part != "nodes":
        return usual
    # The details give way to the nodes that need attention, as long as three boxes still fit below.
    troubled = sum(row.needs_attention for row in needs.nodes)
    for_troubled = troubled + 2 + FRAME  # with the heading and the cursor's row
    return max(usual, min(for_troubled, needs.height - 3 * BOX_MIN))


def _band_height(needs: Needs, below_table: int) -> int:
    """Return the height that the band's content needs, as far as the boxes below it keep their share."""
    if needs.detail_size is DetailSize.HIDDEN:
        return below_table
    boxes = boxes_in_band(needs)
    if not boxes:
        return 0
    wanted = {"peers": _wanted_by_peers(needs), "repair": _wanted_by_repair(needs), "space": _wanted_by_space(needs)}
    if boxes == _WHOLE_BAND:  # Peers stands beside the other two
        wanted_height = max(wanted["peers"], wanted["repair"] + wanted["space"])
        least = 2 * BOX_MIN
    else:
        wanted_height = wanted[needs.part]
        least = BOX_MIN if needs.part == "repair" else BOX_MIN + 2
    reserved_below = max(DETAIL_MIN, _share_below(needs.part, below_table))
    most = below_table - reserved_below
    return max(min(wanted_height, most), least)


def _share_below(part: str, below_table: int) -> int:
    """Return how many of the lines below the table are reserved for the boxes below the band."""
    if part == "nodes":
        return below_table * 3 // 5
    if part == "peers":
        return below_table * 2 // 5
    return below_table // 2


def _wanted_by_peers(needs: Needs) -> int:
    if needs.part == "peers" and needs.detail_size is not DetailSize.LARGE:
        rows = needs.connections
    else:
        rows = len(needs.nodes) - 1  # the connections of one node
    return rows + 1 + FRAME  # with the heading


def _wanted_by_repair(needs: Needs) -> int:
    return max(needs.repair_lines, 1) + FRAME


def _wanted_by_space(needs: Needs) -> int:
    """Return the height for the lines of `summary_lines`: all three while Space is selected, and otherwise fewer."""
    if needs.part == "space":
        return 3 + FRAME
    if needs.height >= _LOW:
        return 2 + FRAME
    return 1 + FRAME


def _repair_height(needs: Needs, band: int) -> int:
    """Return Repair's share of the band. Its content goes before that of Space, unless Space is selected."""
    if "space" not in boxes_in_band(needs):
        return band
    wanted = band - _wanted_by_space(needs) if needs.part == "space" else _wanted_by_repair(needs)
    return max(min(wanted, band - BOX_MIN), BOX_MIN)  # both boxes keep a line


def _loads_height(needs: Needs, below_band: int) -> int:
    """Return the height of the graphs of all machines. They only take lines that the details do not need."""
    if needs.part != "nodes" or needs.detail_size is DetailSize.HIDDEN or needs.width < NARROW:
        return 0
    free_lines = below_band - _DETAIL_FULL - FRAME
    if len(machines(needs.nodes)) < 2 or free_lines < _LOAD_LINES_MIN:
        return 0
    return height_for(needs.nodes, free_lines) + FRAME
