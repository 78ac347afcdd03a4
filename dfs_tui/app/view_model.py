"""The view model: all the data that the panes need to draw one frame."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING

from dfs_core.client import KeyDetail
from dfs_core.client.texts.missing_space import small_file_copies_max
from dfs_core.problems.cluster_kinds import UNREACHABLE
from dfs_core.problems.health_kinds import COUNTING, NO_MAJORITY
from dfs_core.problems.problem import Problem
from dfs_tui.cluster.state import ClusterView, ConnectionState
from dfs_tui.cluster.trends import CounterId, CounterTrends
from dfs_tui.files.folder_listing import FolderList
from dfs_tui.files.state import KeyIndex, PastListing
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup
from dfs_tui.keymap import DEFAULT_KEY_TABLE
from dfs_tui.logs.action_history import Activity
from dfs_tui.logs.state import EventLog
from dfs_tui.logs.timeline import Incident, Timeline
from dfs_tui.nodes.metrics_history import Traffic
from dfs_tui.nodes.state import UNRESPONSIVE, NodeState, is_creating_nodes, node_rows
from dfs_tui.transfers.cluster_traffic import ClusterTraffic
from dfs_tui.transfers.state import Transfers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.row_marks import Marks

if TYPE_CHECKING:
    from dfs_tui.files.preview import FilePreview

INCIDENT_SHOWN_S = 30.0  # how long the home screen keeps showing an incident after it has ended


@dataclass(frozen=True, slots=True)
class Sample:
    """One sample of the upload, download and repair throughput, in bytes per second."""

    store: float
    retrieve: float
    repair: float = 0.0


@dataclass(eq=False)
class ClusterData:
    """All data that the dashboard has about a cluster. `Bridge` keeps it current, and `ViewModel` presents it for
    drawing.
    """

    view: ClusterView = field(default_factory=ClusterView)
    transfers: Transfers = field(default_factory=dict)
    keys: KeyIndex = field(default_factory=KeyIndex)
    log: EventLog = field(default_factory=EventLog)
    samples: Sequence[Sample] = ()
    activity: Activity = field(default_factory=Activity)
    folders: FolderList = field(default_factory=FolderList)
    past: PastListing | None = None  # earlier or deleted files, shown in Files instead of the current ones
    marks: Marks = field(default_factory=Marks)
    cut: frozenset[str] = frozenset()  # the files and folders that the next paste moves
    # By view name; includes `marks`, those of the Files view
    row_marks: Mapping[str, Marks] = field(default_factory=dict)
    key_detail: KeyDetail | str | None = None  # details of the key under the cursor, or an error message
    # The rules of the bucket that apply to the folder under the cursor, each with the name of its setting
    folder_settings: Sequence[tuple[str, str]] = ()
    preview: FilePreview | str | None = None  # preview of that key, or an error message
    timeline: Timeline = field(default_factory=Timeline)
    traffic: Traffic = field(default_factory=Traffic)
    client_traffic: ClusterTraffic = field(default_factory=ClusterTraffic)
    changes: CounterTrends = field(default_factory=CounterTrends)
    of_machine: Sequence[Problem] = ()  # the problems of this machine, which the cluster's list lacks
    machine_note: str = "checking this machine"  # why those are not known; empty if they are

    @property
    def listed(self) -> KeyIndex:
        """The keys that the Files view lists: those of an earlier point in time if one is open, else the current
        ones.
        """
        return self.past.keys if self.past is not None else self.keys


DATA_FIELDS = tuple(each.name for each in fields(ClusterData))


@dataclass(eq=False, kw_only=True)
class ViewModel(ClusterData):
    """The data for drawing one frame. Large values (keys, log) are shared with the bridge, not copied.

    `now` is the monotonic time and `wall_s` the wall-clock time.
    """

    now: float
    wall_s: float
    glyphs: Glyphs
    changeable: bool = True  # False with --read-only
    guided: bool = False  # the first-minute guide is shown
    working_key: Callable[[str], str] = DEFAULT_KEY_TABLE.first_key  # see `DfsApp.working_key`
    nodes_to_start: Sequence[str] = ()  # the names of the local nodes that the action "start" would start

    def key_phrase(self, action: str, effect: str) -> str:
        """Return a phrase such as "E shows it" if a key runs `action` here and now, and otherwise ""."""
        key = self.working_key(action)
        return f"{key} {effect}" if key else ""

    @property
    def start_phrase(self) -> str:
        """A phrase such as "S starts n2 and n3", or "" if no key starts a local node now."""
        names = fmt.printable(fmt.names_or_count(self.nodes_to_start, "nodes"))
        return self.key_phrase("start", f"starts {names}") if names else ""

    @property
    def note(self) -> str:
        """A warning that the data is stale or incomplete, to show in box titles. Empty while all nodes respond."""
        return self.age_note or self._missing()

    @property
    def catalog_note(self) -> str:
        """The warning for lists that come from the catalog, which is stale if no connected node has a leader."""
        no_leader = self.view.connection is ConnectionState.LIVE and self.view.live and not self.view.can_store
        return "may be out of date" if no_leader else "catching up" if self.keys.behind else self.note

    @property
    def age_note(self) -> str:
        """A label with the age of the data, such as "stale 5s", while no node responds. Otherwise empty."""
        if self.view.connection in (ConnectionState.LIVE, ConnectionState.OPENING) or not self.view.reports:
            return ""
        return f"stale {fmt.age(self.view.age_s(self.now))}"

    def _missing(self) -> str:
        """Return a label that says how many nodes are unreachable or still starting, or "" if there are none.

        The label warns that the data of those nodes is missing from the lists.
        """
        if self.view.connection is not ConnectionState.LIVE:
            return ""
        rows = node_rows(self.view)
        silent = sum(row.state in UNRESPONSIVE for row in rows)
        if silent:
            return f"{silent} of {len(rows)} nodes did not answer"
        coming = sum(row.state is NodeState.STARTING for row in rows)
        return f"{coming} of {len(rows)} nodes still starting" if coming else ""

    @property
    def incident(self) -> Incident | None:
        """The latest incident (a node outage), if it is still open or ended only recently. Otherwise None."""
        last = self.timeline.incidents[-1] if self.timeline.incidents else None
        return last if last is not None and (last.open or self.now - last.repaired_at < INCIDENT_SHOWN_S) else None

    @property
    def starting(self) -> bool:
        """True if nodes are starting normally, rather than after an outage. Silent nodes are then no problem."""
        starting = any(row.state is NodeState.STARTING for row in node_rows(self.view)) or self._awaits_first_count
        return is_creating_nodes(self.view) or (starting and self.incident is None)

    @property
    def _awaits_first_count(self) -> bool:
        """True if all nodes are up, but one for so short a time that the leader's report does not include it yet."""
        report, rows = self.view.reference, node_rows(self.view)
        if report is None or report.under_chunks or not any(row.has_just_started for row in rows):
            return False
        reasons = {each.kind for each in report.problems if each.in_health}
        is_pending = reasons <= {COUNTING.name, UNREACHABLE.name, NO_MAJORITY.name}
        return all(row.state is NodeState.UP for row in rows) and (is_pending or report.health_age_s < 0)

    def direction(self, count: CounterId) -> int:
        """Return 1 if the counter has just risen, -1 if it has just fallen, and 0 otherwise."""
        return self.changes.direction(count, self.now)

    @property
    def copies_wanted(self) -> int:
        """The cluster's `copies` setting, which applies to files in folders that do not override it."""
        report = self.view.reference
        return report.copies if report is not None else 3

    @property
    def wanted(self) -> TargetCopiesLookup:
        """The target number of copies of each file: the cluster's setting and the overrides for folders."""
        peers = report.peers if (report := self.view.reference) is not None else ()
        return TargetCopiesLookup(self.copies_wanted, self.view.copies_chosen, small_file_copies_max(peers))
