"""Everything that the panes draw, at one moment; and which numbers changed recently."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING

from dfs_core.client import KeyDetail
from dfs_tui.cluster.state import ClusterView, Connection, KnownCluster
from dfs_tui.cluster.trends import ChangedNumbers, Counted
from dfs_tui.files.copies import WantedCopies
from dfs_tui.files.folders import FolderList
from dfs_tui.files.state import KeyIndex, Past
from dfs_tui.logs.activity import Activity
from dfs_tui.logs.state import EventLog
from dfs_tui.logs.timeline import Incident, Timeline
from dfs_tui.nodes.state import SILENT, NodeState, node_rows
from dfs_tui.nodes.traffic import Traffic
from dfs_tui.transfers.state import Transfers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.row_marks import Marks

if TYPE_CHECKING:
    from dfs_tui.files.preview import FilePreview

HEALED_SHOWN_S = 30.0  # how long the home screen shows an incident after its end


@dataclass(frozen=True, slots=True)
class Sample:
    """The throughput at one moment, in bytes a second."""

    store: float
    retrieve: float
    repair: float = 0.0


@dataclass(eq=False)
class ClusterData:
    """All that is known about a cluster. The bridge keeps it up to date; a picture has it at one moment."""

    view: ClusterView = field(default_factory=ClusterView)
    transfers: Transfers = field(default_factory=dict)
    keys: KeyIndex = field(default_factory=KeyIndex)
    log: EventLog = field(default_factory=EventLog)
    samples: Sequence[Sample] = ()
    activity: Activity = field(default_factory=Activity)
    folders: FolderList = field(default_factory=FolderList)
    past: Past | None = None  # shown in Keys instead of the current keys
    marks: Marks = field(default_factory=Marks)
    row_marks: Mapping[str, Marks] = field(default_factory=dict)  # by view, including the keys
    facts: KeyDetail | str | None = None  # about the key under the cursor; a text says why there are none
    looked: FilePreview | str | None = None  # into that key; a text says why not
    timeline: Timeline = field(default_factory=Timeline)
    traffic: Traffic = field(default_factory=Traffic)
    changes: ChangedNumbers = field(default_factory=ChangedNumbers)

    @property
    def listed(self) -> KeyIndex:
        """The keys that Keys shows."""
        return self.past.keys if self.past is not None else self.keys


KNOWN = tuple(each.name for each in fields(ClusterData))


@dataclass(eq=False, kw_only=True)
class ViewModel(ClusterData):
    """`now` is monotonic, `wall_s` the time of day. Long values (keys, log) are shared, not copied."""

    now: float
    wall_s: float
    glyphs: Glyphs
    clusters: Sequence[KnownCluster] = ()  # only while they are on screen
    changeable: bool = True  # False: opened with --read-only
    guided: bool = False  # the first steps are shown

    @property
    def note(self) -> str:
        """For the titles of boxes with data from nodes; empty while all nodes answer."""
        return self.age_note or self._missing()

    @property
    def age_note(self) -> str:
        """For details of one item: the age of the data while no node answers."""
        if self.view.connection in (Connection.LIVE, Connection.OPENING) or not self.view.reports:
            return ""
        return f"stale {fmt.age(self.view.age_s(self.now))}"

    def _missing(self) -> str:
        """Which nodes are missing, for lists that each node reports a part of."""
        if self.view.connection is not Connection.LIVE:
            return ""
        rows = node_rows(self.view)
        silent = sum(row.state in SILENT for row in rows)
        if silent:
            return f"{silent} of {len(rows)} nodes did not answer"
        coming = sum(row.state is NodeState.STARTING for row in rows)
        return f"{coming} of {len(rows)} nodes still to come" if coming else ""

    @property
    def incident(self) -> Incident | None:
        """The incident that is open or ended a moment ago."""
        last = self.timeline.incidents[-1] if self.timeline.incidents else None
        return last if last is not None and (last.open or self.now - last.healed_at < HEALED_SHOWN_S) else None

    def way(self, count: Counted) -> int:
        """Whether a number increased or decreased a moment ago."""
        return self.changes.way(count, self.now)

    @property
    def copies_wanted(self) -> int:
        """The setting, which counts for files in folders without a number of their own."""
        newest = self.view.freshest
        return newest.report.copies if newest is not None else 3

    @property
    def wanted(self) -> WantedCopies:
        """How many copies each file wants."""
        return WantedCopies(self.copies_wanted, self.view.copies_chosen)
