"""`DfsApp`, the Textual app: it lays out the main screen, decides when to draw, and routes actions to controllers.

`pump` runs up to four times a second. It applies the events that have arrived and redraws what changed; ages are
redrawn once a second. Anything that has to wait runs in a Textual worker. An unexpected error does not end the app.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any, ClassVar, TypeVar

from textual import events
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Container, Horizontal
from textual.widget import Widget
from textual.widgets import ContentSwitcher, Static
from textual.worker import Worker, WorkerState

from dfs_core.client.texts.permission_text import permission_refusal
from dfs_tui.app.chaos import Chaos
from dfs_tui.app.cluster_switcher import Clusters
from dfs_tui.app.command_controller import Commands
from dfs_tui.app.config import Settings
from dfs_tui.app.error_reports import ErrorReports
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.app.frame_pacer import FramePacer
from dfs_tui.app.home_view import ClusterPane
from dfs_tui.app.key_queue import KeyQueue, Typed
from dfs_tui.app.list_actions import ListActions
from dfs_tui.app.nodes_view import NodesPane
from dfs_tui.app.preferences import THEMES, Preferences
from dfs_tui.app.status_bars import Status
from dfs_tui.app.terminal_commands import TerminalCommands
from dfs_tui.app.view_model import ViewModel
from dfs_tui.app.view_switcher import HOME_VIEW, ViewSwitcher
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import SourceFailed
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.files.actions import KeyActions
from dfs_tui.files.actions_menu import FileMenu
from dfs_tui.files.folder_listing import PARENT
from dfs_tui.files.inspector import KeyInspector
from dfs_tui.files.listing_waits import ListingWaits
from dfs_tui.files.navigation import FolderNavigation
from dfs_tui.files.organize import OrganizeActions
from dfs_tui.files.quota_actions import QuotaActions
from dfs_tui.files.view import KeysPane
from dfs_tui.follow_up.actions import FollowUpActions
from dfs_tui.home.actions import ToDoActions
from dfs_tui.home.machine_check import MachineCheck
from dfs_tui.key_names import KEY_OF, use_key_table
from dfs_tui.keymap import (
    BASE_VIEW,
    BOARD,
    CLUSTERS,
    DEFAULT_KEY_TABLE,
    MACHINE,
    NEEDS_MAJORITY,
    NEEDS_NODE,
    NEWEST,
    PAST,
    PERMISSION_NEEDED,
    TWO_PANES,
    VIEWS,
    in_view,
    key_name,
)
from dfs_tui.local_pane.actions import LocalPaneActions
from dfs_tui.local_pane.copy import PaneCopy
from dfs_tui.logs.actions import LogActions
from dfs_tui.logs.view import LogsPane
from dfs_tui.nodes.actions import NodeActions
from dfs_tui.nodes.machine_actions import MachineActions
from dfs_tui.nodes.removal_actions import RemovalActions
from dfs_tui.nodes.state import node_rows
from dfs_tui.nodes.unlock_actions import UnlockActions
from dfs_tui.nodes.upkeep_actions import UpkeepActions
from dfs_tui.own_node.actions import OwnNodeActions
from dfs_tui.own_node.give_up_actions import GiveUpActions
from dfs_tui.own_node.page import MachinePage
from dfs_tui.own_node.recovered_files import RecoveredFiles
from dfs_tui.own_node.rejoin_actions import RejoinActions
from dfs_tui.own_node.setup_actions import SetupActions
from dfs_tui.peers.actions import PeerActions
from dfs_tui.repair.actions import RepairActions
from dfs_tui.repair.lock_actions import LockActions
from dfs_tui.repair.sheet_actions import SheetActions
from dfs_tui.settings.actions import ClusterSettings
from dfs_tui.sharing.actions import AccessActions, AccessPoller
from dfs_tui.sharing.device_actions import DeviceActions
from dfs_tui.sharing.s3_actions import S3Actions
from dfs_tui.sharing.share_actions import ShareActions
from dfs_tui.sharing.shared_address_actions import SharedAddressActions
from dfs_tui.sharing.view import GatewaysPane
from dfs_tui.space.actions import SpaceActions
from dfs_tui.sync.actions import SyncedFolders
from dfs_tui.sync.take_along import TakeAlong
from dfs_tui.sync.view import SyncedPane
from dfs_tui.textual_internals.base_app import BaseApp
from dfs_tui.textual_internals.main_screen import MainScreen
from dfs_tui.transfers.actions import TransferActions
from dfs_tui.transfers.drop_handler import DropHandler
from dfs_tui.transfers.unfinished_jobs import UnfinishedJobs
from dfs_tui.transfers.view import TransfersPane
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.color_quantization import NearestColours, SixteenColours
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.fields import DropInput, FilterLine
from dfs_tui.widgets.format import sentence
from dfs_tui.widgets.input_events import ActionRequested, CursorMoved, FilterTyped, HeadingClicked, RowChosen
from dfs_tui.widgets.screen_diff import ScreenDiff
from dfs_tui.widgets.system_clipboard import SystemClipboard
from dfs_tui.widgets.table import NAVIGATION_KEYS, VirtualTable
from dfs_tui.widgets.text_lines import Hints, Lines, Tabs
from dfs_tui.widgets.theme_contrast import with_readable_tones

W = TypeVar("W", bound=Widget)

PUMP_S = 0.25
ATTENTIVE_S = 3.0  # the frame rate is not lowered for this long after a key press
QUIET_S = 40  # the app is idle after this long without events or keys; longer than any transient display lasts
IDLE_REDRAW_S = 5  # interval of full redraws while the app is idle
PANES = (ClusterPane, NodesPane, SyncedPane, KeysPane, TransfersPane, LogsPane, GatewaysPane)
WIDTH_MIN, HEIGHT_MIN = 60, 16


class DfsApp(BaseApp):
    """The dashboard app. It shows one cluster at a time and owns the controllers, which carry out the user's actions.

    `bridge` holds the state of that cluster and the connection to it.
    """

    CSS_PATH = "../styles/dashboard.tcss"
    TITLE = "dfs"
    ENABLE_COMMAND_PALETTE = False
    HORIZONTAL_BREAKPOINTS = [(0, "-narrow"), (110, "-wide"), (140, "-xwide")]  # noqa: RUF012 - as Textual declares it
    VERTICAL_BREAKPOINTS = [(0, "-low"), (30, "-high"), (48, "-tall")]  # noqa: RUF012
    BINDINGS: ClassVar[list[BindingType]] = [
        # Only the ctrl shortcuts for quitting also work in text fields and dialogs.
        Binding(key, f"press('{key}')", show=False, priority=key in ("ctrl+q", "ctrl+c"))
        for key in DEFAULT_KEY_TABLE.keys
    ]

    def __init__(self, bridge: Bridge, glyphs: Glyphs) -> None:
        # Set this before the theme. Otherwise Textual converts colours to greys, which makes this theme black on black.
        super().__init__(ansi_color=True if "NO_COLOR" in os.environ else None)
        self.bridge = bridge
        self.glyphs = glyphs
        self.settings = Settings()
        self.read_only = False
        self.has_started = False
        self._prepare_drawing()
        self._prepare_input()
        self._create_frame_controllers()
        self._create_file_controllers()
        self._create_cluster_controllers()
        self._create_sharing_controllers()
        self._create_own_node_controllers()
        self.controllers = [part for part in vars(self).values() if isinstance(part, Controller)]
        self._owners: dict[str, Controller | None] = {}  # by the name of a method; each frame needs dozens
        self._register_themes()

    def _prepare_drawing(self) -> None:
        if self.console.color_system == "256":
            self.add_line_filter(NearestColours())
        elif self.console.color_system == "standard":
            self.add_line_filter(SixteenColours())
        self.screen_diff = ScreenDiff()
        self.clear_images: Callable[[], None] = lambda: None  # clears images drawn with a terminal graphics protocol
        self._drawn_second = 0
        self._widgets: dict[str, Widget] = {}  # by selector; a query is too slow for each action of the help
        self._pacer = FramePacer()
        self._last_event_at = 0.0  # when the last event arrived (monotonic)

    def _prepare_input(self) -> None:
        self._system_clipboard = SystemClipboard()
        self.takes_mouse = True
        # Textual takes an attribute `key_NAME` for the handler of the key NAME, such as "at".
        self.last_key = ""
        self.last_key_at = 0.0  # when the last key was pressed (monotonic)
        self.ignore_keys_until = 0.0  # keys pressed before this time were not meant for the dialog that just opened
        self.key_queue = KeyQueue(self)

    def _create_frame_controllers(self) -> None:
        """Create the controllers of the headline, the tabs and the commands, which all views share."""
        self.status = Status(self)
        self.errors = ErrorReports(self)
        self.views = ViewSwitcher(self)
        self.lists = ListActions(self)
        self.terminal = TerminalCommands(self)
        self.commands = Commands(self)
        self.preferences = Preferences(self)
        self.clusters = Clusters(self)

    def _create_file_controllers(self) -> None:
        """Create the controllers of the Files and Sync views, and of uploads and downloads."""
        self.keys = KeyActions(self)
        self.listing = ListingWaits(self)
        self.inspector = KeyInspector(self)
        self.folders = FolderNavigation(self)
        self.organize = OrganizeActions(self)
        self.quotas = QuotaActions(self)
        self.file_menu = FileMenu(self)
        self.transfers = TransferActions(self)
        self.unfinished_jobs = UnfinishedJobs(self)
        self.drops = DropHandler(self)
        self.local_pane = LocalPaneActions(self)
        self.pane_copy = PaneCopy(self)
        self.synced = SyncedFolders(self)
        self.take_along = TakeAlong(self)

    def _create_cluster_controllers(self) -> None:
        """Create the controllers of the Home, Nodes and Log views, and of the cluster's settings."""
        self.to_do = ToDoActions(self)
        self.machine_check = MachineCheck(self)
        self.follow_up: FollowUpActions = FollowUpActions(self)
        self.nodes = NodeActions(self)
        self.machines: MachineActions = MachineActions(self)
        self.removal = RemovalActions(self)
        self.unlocking = UnlockActions(self)
        self.links = PeerActions(self)
        self.repair = RepairActions(self)
        self.sheet: SheetActions = SheetActions(self)
        self.locking: LockActions = LockActions(self)
        self.upkeep: UpkeepActions = UpkeepActions(self)
        self.space = SpaceActions(self)
        self.chaos = Chaos(self)
        self.logs = LogActions(self)
        self.cluster_settings = ClusterSettings(self)

    def _create_sharing_controllers(self) -> None:
        """Create the controllers of the Sharing view: access keys, devices, S3 and links."""
        self.access = AccessPoller(self)
        self.access_keys = AccessActions(self)
        self.devices = DeviceActions(self)
        self.s3 = S3Actions(self)
        self.shared_address = SharedAddressActions(self)
        self.shares = ShareActions(self)

    def _create_own_node_controllers(self) -> None:
        """Create the controllers of this machine's node: its setup, and its recovery if it cannot start."""
        self.own_node = OwnNodeActions(self)
        self.machine_page = MachinePage(self)
        self.setup = SetupActions(self)
        self.giving_up = GiveUpActions(self)
        self.rejoining = RejoinActions(self)
        self.recovered_files = RecoveredFiles(self)

    def _register_themes(self) -> None:
        for theme in (*map(with_readable_tones, self.available_themes.values()), *THEMES):
            self.register_theme(theme)
        self.theme = "ansi-dark" if self.no_color else THEMES[0].name  # Textual's own filter would still send greys

    def configure(self, settings: Settings) -> None:
        """Apply the user's settings. Call this before the app runs."""
        self.settings = settings
        use_key_table(settings.table)
        for key in set(settings.table.keys) - set(DEFAULT_KEY_TABLE.keys):
            self.bind(key, f"press('{key}')", show=False)

    # -- layout

    def get_default_screen(self) -> MainScreen:
        """Create the main screen with its size classes already set, so that Textual computes its styles only once."""
        screen = MainScreen(lambda: self.pane.main_table(), self.draw)  # noqa: PLW0108 - there is no pane yet
        width, height = self.size
        for size, breakpoints in ((width, self.HORIZONTAL_BREAKPOINTS), (height, self.VERTICAL_BREAKPOINTS)):
            screen.add_class([name for least, name in breakpoints if size >= least][-1])
        return screen

    def compose(self) -> ComposeResult:
        yield Lines("headline")
        yield Tabs([(name, self.settings.table.first_key(f"view_{name}"), title) for name, _, title in VIEWS])
        yield Lines("guide")
        with ContentSwitcher(initial=HOME_VIEW, id="views"):
            for make in PANES:
                yield make()
        yield Lines("machine-page", "panel")
        yield Lines("dock")
        with Container(id="message-row"):
            yield Lines("message")
            with Horizontal(id="filter-row"):
                yield Static("/", id="filter-sign", markup=False)
                yield FilterLine()
                yield Static("", id="filter-scope", markup=False)
        yield Hints()
        yield Static("", id="too-small", markup=False)

    def refresh_css(self, animate: bool = True) -> None:
        """Apply a new theme. Before the first screen exists, Textual would parse the style sheet only to discard it."""
        if self.screen_stack:
            super().refresh_css(animate)
        else:
            self.stylesheet.set_variables(self.get_css_variables())

    def on_load(self) -> None:
        self.watch_source()  # the nodes answer while the widgets are being created

    def on_mount(self) -> None:
        if not self.main_screen.children:  # an error has left nothing to show; the exit names its traceback
            self.exit()
            return
        self.has_started = True
        self.set_interval(PUMP_S, self._tick)
        self.app_resume_signal.subscribe(self, lambda _: self.screen.refresh())  # the terminal was cleared
        self.screen_change_signal.subscribe(self, self._move_bar, immediate=True)
        self.bridge.refresh_now = self.refresh_now
        if directory := self.preferences.saved_state.place:
            self.transfers.run(self.transfers.restore_download_dir(directory), "place", "place")
        self.call_after_refresh(self.preferences.apply)
        self.set_class(self.glyphs.box == "ascii", "-ascii")
        with self.containing_errors():  # the saved view must not prevent every start
            self.enter(self.views.wanted)
        self.refresh_now()

    def _move_bar(self, _: object) -> None:
        """Take the cursor's bar from the list that a dialog has covered, or give it back."""
        for screen in self.screen_stack[-2:]:
            if isinstance(screen.focused, VirtualTable):
                screen.focused.refresh_cursor()

    def watch_source(self) -> None:
        """Start a worker that receives the events of the cluster on screen."""
        self.run_worker(self.bridge.watch(), name="watch", group="watch", exit_on_error=False)
        self.call_after_refresh(self.unfinished_jobs.attach)

    def on_resize(self, event: events.Resize) -> None:
        width, height = event.size
        self.screen_diff.invalidate((width, height))
        tiny = width < WIDTH_MIN or height < HEIGHT_MIN
        self.screen_stack[0].set_class(tiny, "-tiny")
        if tiny:
            text = f"The window is {width} x {height}.\ndfs needs {WIDTH_MIN} x {HEIGHT_MIN}.\n\n{KEY_OF['quit']} quits"
            self.screen_stack[0].query_one("#too-small", Static).update(text)
        self.call_after_refresh(self.draw)
        self.draw_soon()  # some widgets were drawn before they had their new width

    def main_widget(self, kind: type[W], selector: str) -> W:
        """Return the widget of the main screen that matches `selector`, even while a dialog is open."""
        widget = self._widgets.get(selector)
        if not isinstance(widget, kind) or widget.parent is None:
            widget = self._widgets[selector] = self.screen_stack[0].query_one(selector, kind)
        return widget

    @property
    def main_screen(self) -> MainScreen:
        """The main screen, which lies below any open dialogs."""
        screen = self.screen_stack[0]
        assert isinstance(screen, MainScreen)
        return screen

    @property
    def view_name(self) -> str:
        """The name of the view on screen."""
        return self.main_widget(ContentSwitcher, "#views").current or "cluster"

    @property
    def pane(self) -> Pane:
        """The pane on screen."""
        return self.main_widget(Pane, f"#{self.view_name}")

    @property
    def list_name(self) -> str:
        """The name of the view or part on screen, or MACHINE or NEWEST if that list of files has the focus."""
        view = self.pane.part
        if view == HOME_VIEW and self.pane.main_table().table == NEWEST:
            return NEWEST
        on_machine = view == "keys" and self.pane.main_table() is self.local_pane.table
        return MACHINE if on_machine else view

    @property
    def key_context(self) -> str:
        """The name of the key bindings that are active: those of the view on screen, or of a special mode.

        Examples of modes are BOARD (a node outage), PAST (past or deleted files) and RECONNECTING.
        """
        view = HOME_VIEW if self.list_name == NEWEST else self.list_name
        if view == BASE_VIEW[PAST] and self.bridge.past is not None:
            view = PAST
        elif view == BASE_VIEW[TWO_PANES] and self.local_pane.shown:
            view = TWO_PANES
        elif view == BASE_VIEW[BOARD] and self.bridge.view_model(self.glyphs).incident is not None:
            view = BOARD
        return self.clusters.key_context_for(view)

    def enter(self, view: str, row: str = "") -> None:
        """Open `view`, which is one of VIEW_NAMES, and move the cursor to the row with the id `row`, if given."""
        if view == CLUSTERS:
            self.clusters.choose()
            return
        self.views.enter(view, row)
        if view == "space":
            self.space.measure_soon()
        if view == "keys":
            self.inspector.inspect_soon()

    # -- drawing

    def _tick(self) -> None:
        """Run `pump` if events are waiting, and otherwise once a second to update ages.

        While the app is idle, most ticks redraw only the headline with its clock.
        """
        second, now = int(self.bridge.wall()), self.bridge.now()
        if not self._pacer.is_due(now, time.process_time()) and not self._is_awaited(now):
            return
        if self.bridge.has_urgent_events or self.status.notices.waiting or self._drawn_second < 0:
            self._last_event_at = now
        elif second == self._drawn_second:
            return
        elif second % IDLE_REDRAW_S and now - max(self._last_event_at, self.last_key_at) > QUIET_S and self.is_drawn:
            self._drawn_second = second
            self.status.draw_headline(self.bridge.view_model(self.glyphs))
            return
        self._pacer.begin_frame(now, time.process_time())
        self.pump()

    def _is_awaited(self, now: float) -> bool:
        """Return whether the user is probably waiting for the next frame, so that it is drawn whatever it costs."""
        bridge = self.bridge
        if now - self.last_key_at < ATTENTIVE_S or self.status.notices.waiting or bridge.timeline.current is not None:
            return True
        # The first frames are expensive, so the one that shows the started nodes as healthy would be held back.
        if any(row.has_just_started for row in node_rows(bridge.view)):
            return True
        return not bridge.keys.listings or any(each.own and not each.ended for each in bridge.transfers.values())

    def pump(self) -> None:
        """Apply new events, redraw what changed, and run the controllers' periodic work."""
        if not self.is_drawn:
            return
        self.inspector.apply_new_locations()
        changed = self.bridge.pump()
        news = self.status.notices.add(self.bridge.take_notices(), self.bridge.now())
        if changed or news or int(self.bridge.wall()) != self._drawn_second:  # ages are drawn once a second
            self._drawn_second = int(self.bridge.wall())
            self.draw()
        self.listing.check()
        self.preferences.save_changes()
        self.inspector.inspect_when_due()
        self.access.poll_when_due()
        self.synced.poll_when_due()
        self.machine_check.check_when_due()
        self.space.poll_when_due()
        self.local_pane.reload_when_due()
        self.preferences.advance_guide()
        self.machine_page.poll_when_due()
        self.unlocking.ask_when_locked()

    def refresh_now(self) -> None:
        """Schedule `pump` to run right after the current callback, so that an urgent event is shown immediately."""
        self.call_later(self.pump)

    def draw_soon(self) -> None:
        """Request a redraw at the next `pump`, even if no event arrives. Repeated requests cause only one redraw."""
        self._drawn_second = -1

    @property
    def is_drawn(self) -> bool:
        """True if the main screen's widgets exist. Timers may still fire while the app shuts down."""
        screens = self.screen_stack if self.is_running else []  # a shutdown removes the widgets in any order
        return bool(screens) and any(child.id == "headline" for child in screens[0].children)

    def draw(self) -> None:
        """Draw the current view model. Lines that did not change are not painted again."""
        if not self.is_drawn:
            return
        self.status.dock(self.view_name)
        self._dim_stale()
        view_model = self.view_model()
        if not self.status.draw_headline(view_model):
            self.draw_soon()
            return
        self._draw_view(view_model)
        if self.status.draw_message():
            self._draw_view(view_model)
        with self.containing_errors():
            self.status.draw_hints()  # last, because they depend on the selected row

    def _draw_view(self, view_model: ViewModel) -> None:
        with self.containing_errors():  # actions draw too, and quitting must work in a broken view
            if self.machine_page.draw():
                return
            self.pane.show(view_model)
            self.bridge.counter.show(self.pane.shown_files())
            self.listing.request()
            self.to_do.draw()
            self.follow_up.draw()

    def _dim_stale(self) -> None:
        """Dim the last known data while no node responds, and show its age in the box titles."""
        stale = self.bridge.view.connection in (ConnectionState.LOST, ConnectionState.FAILED)
        self.main_screen.set_class(stale and not self.native_ansi_color, "-stale")
        self.pane.show_staleness(self.bridge.view_model(self.glyphs))

    def view_model(self) -> ViewModel:
        """Return the view model for the next frame: the bridge's data plus the state of the app."""
        return replace(
            self.bridge.view_model(self.glyphs),
            changeable=not self.read_only,
            guided=self.preferences.guided,
            working_key=self.working_key,
            nodes_to_start=self.nodes.names_to_start(),
        )

    def export_screenshot(self, *, title: str | None = None, simplify: bool = False) -> str:
        """Return an SVG screenshot, after hiding any secrets in the open dialog."""
        if isinstance(self.screen, Dialog):
            self.screen.hide_secrets()
        return super().export_screenshot(title=title, simplify=simplify)

    def copy_to_clipboard(self, text: str) -> None:
        """Copy `text` through the terminal (OSC 52), and with the programs of the desktop and of tmux."""
        text = text.encode("utf-8", "replace").decode()  # file names may not be valid UTF-8
        super().copy_to_clipboard(text)
        if not self.is_web:  # the browser may be on another machine
            self._system_clipboard.copy(text)

    # -- actions

    def action_repaint(self) -> None:
        """Repaint the whole screen. This is needed after another program has written to the terminal."""
        self.screen_diff.invalidate()
        self.clear_images()
        self.screen.refresh()

    def action_press(self, key: str) -> None:
        """Run the action that is bound to `key` in the current view, if there is one."""
        if (action := self.settings.table.action_for(key, self.key_context)) is not None:
            self.perform(action.id, key)

    def action_focus_next(self) -> None:
        if len(self.screen_stack) > 1 or not self.pane.switch_box(1):
            super().action_focus_next()

    def action_focus_previous(self) -> None:
        if len(self.screen_stack) > 1 or not self.pane.switch_box(-1):
            super().action_focus_previous()

    def perform(self, action: str, key: str = "", *, context: str = "") -> None:
        """Run the action with the id `action`, or show why it is not available here.

        `key` is the key that was pressed, and `context` the set of its bindings if that is not `key_context`.
        """
        self.preferences.note_action()
        if action.startswith("view_"):
            self.enter(action.removeprefix("view_"))
            return
        known = self.settings.table.by_id[action]
        if refusal := self.refusal(action):
            self.status.show_message(refusal, Level.WARNING)
        elif self.key_context == MACHINE and "keys" in known.views and MACHINE not in known.views:
            self.status.show_message(
                f"{known.label} works only on files in the cluster: press tab to go there.", Level.WARNING
            )
        elif not in_view(known, context or self.key_context):
            where = self.settings.table.describe_other_views(known, self.key_context)
            pressed = f"{key_name(key)} does nothing here; " if key else ""
            self.status.show_message(f"{pressed}{self.label_of(action)} works only {where}.", Level.WARNING)
        else:
            self.do(action)

    def do(self, action: str) -> None:
        """Run the action with the id `action` without checking that it is available in the current view."""
        if user_command := self.settings.commands.get(action):
            from dfs_tui.app.user_commands import UserCommands  # imported here, because most users define none

            UserCommands(self).begin(user_command)
        else:
            self._call(f"do_{action}", None)

    def _call(self, method: str, default: Any) -> Any:
        """Call `method` of the controller that has it. Returns `default` if none has it."""
        if method not in self._owners:
            self._owners[method] = next((part for part in self.controllers if hasattr(part, method)), None)
        owner = self._owners[method]
        return default if owner is None else getattr(owner, method)()

    def is_available(self, action: str) -> bool:
        """Return whether this dashboard can run the action at all, in any view. --read-only disables many actions."""
        return not self.refusal(action)

    def can_do(self, action: str) -> bool:
        """Return whether the action would do something now. Footer, menus and help offer it only then."""
        view = self.bridge.view
        if action in NEEDS_MAJORITY and not view.can_store:
            return False
        if action in NEEDS_NODE and view.connection is not ConnectionState.LIVE:
            return False
        return self.is_available(action) and bool(self._call(f"can_{action}", True))

    def working_key(self, action: str) -> str:
        """Return the key that runs the action in this view now, or "". A sentence on screen names no other key."""
        if self.lists.filter_keys():  # it would be typed into the filter
            return ""
        table = self.settings.table
        keys = table.working_keys(table.by_id[action], self.key_context)
        return key_name(keys[0]) if keys and self.can_do(action) else ""

    def label_of(self, action: str) -> str:
        """Return the label of the action. A controller's `label_NAME` may give another for the current selection."""
        return str(self._call(f"label_{action}", "")) or self.settings.table.by_id[action].label

    def refusal(self, action: str) -> str:
        """Return a message that explains why the action is unavailable, or "" if it is available."""
        if action == "open" and (why := self.transfers.why_not_open()):
            return why
        known = self.settings.table.by_id[action]
        if why := permission_refusal(self.bridge.source.permission, PERMISSION_NEEDED.get(action, "read"), known.label):
            return sentence(why)
        if known.group == "Files" and self.bridge.view.is_of_vault:
            return f"{known.label} needs a full node: a vault cannot read or store files."
        off = f"{known.label} is disabled by --read-only or --replay: restart dfs-tui without them."
        return off if self.read_only and not known.reads else ""

    # -- events from Textual and the widgets

    async def on_event(self, event: events.Event) -> None:
        """Queue keys and pastes from the terminal, so that each waits for the effect of the one before it."""
        if isinstance(event, Typed) and not event.is_forwarded:
            await self.key_queue.add(event)
        else:
            await super().on_event(event)

    def accept_key(self, event: Typed) -> None:
        """Pass a key press to the drop handler, because some terminals send a dropped file's path as key presses.

        Key presses are ignored while the app exits. They are also ignored just after a background task has opened a
        dialog, so that they do not answer it by accident. A paste cannot answer one.
        """
        if isinstance(event, events.Paste):
            self.drops.handle_key(event)
        elif self.return_code is None and event.time >= self.ignore_keys_until:
            self.last_key_at = event.time
            self.drops.handle_key(event)

    def switch_view(self, key: str) -> bool:
        """If `key` switches to a view, do that and return True.

        The switch is complete at once, so the key need not pass through the widgets, and the next key need not wait.
        """
        if len(self.screen_stack) > 1 or self.return_code is not None:
            return False
        if not isinstance(self.focused, VirtualTable) or key in self.focused.bound_keys():
            return False
        action = self.settings.table.action_for(key, self.key_context)
        if action is None or not action.id.startswith("view_") or action.id == f"view_{CLUSTERS}":
            return False
        self.perform(action.id, key)
        return True

    async def handle_key(self, event: Typed) -> None:
        """Process a key press normally, once the drop handler has found that it is not part of a dropped path."""
        if isinstance(event, events.Paste):
            await super().on_event(event)
            return
        self.last_key = event.key
        if self.return_code is not None or self.drops.opens_field(event.key):
            return
        field = self.focused if isinstance(self.focused, FilterLine) else None
        if field is not None and event.key in ("enter", "escape"):
            await self.lists.close_filter(field, keep=event.key == "enter")
        elif field is None and self.machine_page.handle_key(event.key):
            return
        elif self._is_rebound_move(event.key):
            self.action_press(event.key)
        elif field is None or event.key != "tab" or not await self.lists.switch_scope(field):
            await super().on_event(event)

    def _is_rebound_move(self, key: str) -> bool:
        """Return whether the user has bound `key` in this view, although the focused table would move its cursor."""
        if key == "enter" or key not in NAVIGATION_KEYS or len(self.screen_stack) > 1:
            return False
        action = self.settings.table.action_for(key, self.key_context)
        return action is not None and in_view(action, self.key_context) and isinstance(self.focused, VirtualTable)

    def on_key(self, event: events.Key) -> None:
        """Show a hint if a printable key has no binding. Bound keys also pass through here, and are left alone."""
        known = event.key in NAVIGATION_KEYS or event.key in self.settings.table.keys
        if event.is_printable and not known and len(self.screen_stack) == 1:
            self.status.show_message(
                f"{event.character} does nothing here; {KEY_OF['help']} lists the actions.", Level.WARNING
            )

    def on_paste(self, event: events.Paste) -> None:
        """Treat text that is pasted outside of an input field as the possible paths of dropped files."""
        event.stop()
        self.drops.handle_paste(event.text)

    def on_drop_input_text_pasted(self, message: DropInput.TextPasted) -> None:
        self.drops.handle_text(message.text, message.field)

    async def on_delivery_complete(self, event: events.DeliveryComplete) -> None:
        await self.transfers.end_delivery(event.key)

    async def on_delivery_failed(self, event: events.DeliveryFailed) -> None:
        await self.transfers.end_delivery(event.key, failed=True)

    def on_action_requested(self, message: ActionRequested) -> None:
        """Handle a click on a hint or a tab."""
        self.perform(message.action)

    def on_cursor_moved(self, message: CursorMoved) -> None:
        """Update the detail box and the footer after the cursor of a table has moved."""
        if message.table == "keys":
            self.inspector.inspect_soon()
        else:
            self.draw_soon()
        self._update_hints()

    def on_descendant_focus(self) -> None:
        self._update_hints()

    def _update_hints(self) -> None:
        if self.is_drawn and len(self.screen_stack) == 1:
            self.status.draw_hints()

    def on_descendant_blur(self, event: events.DescendantBlur) -> None:
        """Close the filter field when another widget takes the focus, but not when the whole terminal loses it."""
        if isinstance(event.widget, FilterLine) and self.app_focus and self.focused is not event.widget:
            self.lists.end_filter_line()

    def on_filter_typed(self, message: FilterTyped) -> None:
        self.lists.apply_typed_filter(message.text)

    def on_heading_clicked(self, message: HeadingClicked) -> None:
        self.lists.sort_by_heading(message.table, message.column)

    def on_row_chosen(self, message: RowChosen) -> None:
        """Handle enter on a table row by opening the view or dialog with its details."""
        match message.table:
            case "home-nodes" if self.main_widget(ClusterPane, "#cluster").enter_opens_to_do(self.view_model()):
                self.perform("to_do")
            case "home-nodes":
                self.nodes.edit_failed_node(message.row)
                self.enter("nodes", message.row)
            case "nodes":
                self.nodes.edit_failed_node(message.row)
            case "newest":
                self.lists.show_newest_history(message.row)
            case "home-transfers":
                self.enter("transfers", self.pane.selected_transfer())
            case "home-log":
                self.enter("logs")
            case "space":
                self.perform("free_selected" if self.space.can_free_selected() else "free_space")
            case "synced":
                self.synced.open()
            case "matters":
                self.synced.choose(message.row)
            case "keys" if message.row.endswith("/"):
                self.folders.open(message.row)
            case "keys" if message.row == PARENT:
                self.folders.leave()
            case "parent":
                self.folders.open(message.row)
            case "machine":
                self.local_pane.choose(message.row)
            case "logs":
                self.perform("record")
            case "transfers":
                known = self.bridge.transfers.get(message.row)
                self.perform("open" if known is not None and known.path else "transfer_detail")
            case "keys" | "peers":
                self.views.set_detail_size(0 if self.views.detail_size > 0 else 1)

    def on_worker_state_changed(self, event: Worker.StateChanged) -> None:
        if event.state is WorkerState.ERROR and event.worker.name == "watch":
            self.bridge.receive(
                SourceFailed(
                    f"The dashboard has stopped receiving events; quit with {KEY_OF['quit']} and start it again."
                )
            )

    def report_error(self, error: Exception) -> None:
        self.errors.report(error)
