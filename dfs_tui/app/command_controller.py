"""The controller for the command line, and for repeating an action from the log.

A command behaves like the corresponding key binding and asks for the same confirmations.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.client import IfExists
from dfs_tui.app import command_parser
from dfs_tui.app.command_parser import Command, CompletionSources, InvalidCommand, is_pattern, matching_keys
from dfs_tui.app.command_search import ACTION_SIGN, offers_for
from dfs_tui.app.saved_state_format import COMMANDS_MAX
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller_base import TASK_ORIGIN, Controller
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.shared_value_types import Level, NewNode, Scope, address_of
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.listing_waits import places_of
from dfs_tui.files.state import COLUMNS, Order
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import VIEW_NAMES, in_view
from dfs_tui.logs.action_history import CannotRepeat, activity_lines, repeating_command
from dfs_tui.nodes.new_node_form import parse_add_arguments
from dfs_tui.nodes.state import node_rows
from dfs_tui.repair.state import worker_rows
from dfs_tui.transfers.render import STATE_FILTERS
from dfs_tui.widgets.path_completion import CommandCompletion, path_completions, split_path, typed_path
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_MENUS = ("actions", "file_actions", "worker_actions", "menu")  # each view has one of these actions
_ACTIONS = {"rm": "remove"}  # commands whose action has a different id in the keymap


class Commands(Controller):
    """Reads commands from the command line and dispatches them to the other controllers."""

    def do_command(self) -> None:
        self.begin()

    do_palette = do_command

    def begin(self, line: str = "") -> None:
        """Open the command line. `line` is the initial text of the input field."""
        from dfs_tui.app.command_prompt import PromptDialog  # dialogs are imported when one is opened

        past = self.app.preferences.saved_state.commands
        dialog = PromptDialog("Search", self.offers, self.glyphs, past=past, paths=self._paths, line=line)
        bridge = self.bridge
        self.show_dialog(dialog, lambda line: self._after_prompt(line, bridge) if line is not None else None)

    def offers(self, text: str) -> list[CommandCompletion]:
        """Return the rows of the search for `text`."""
        return offers_for(self.app, text, command_parser.completions(text, self._completion_sources()))

    async def _paths(self, line: str) -> Sequence[CommandCompletion]:
        """Return completions for the local path at the end of the line, if the line ends with a path."""
        typed = typed_path(line)
        if typed is None:
            return ()
        return path_completions(typed, await local_fs.list_directory(split_path(typed.text)[1]))

    def _completion_sources(self) -> CompletionSources:
        rows = node_rows(self.bridge.view)
        return CompletionSources(
            keys=self.bridge.keys.visible if self.app.view_name == "keys" else self.bridge.keys.entries,
            nodes=[row.name for row in rows],
            themes=sorted(self.app.available_themes),
            clusters=list(self.app.clusters.known),
            sorts=COLUMNS,
            workers=sorted({worker.name for _, worker in worker_rows(self.bridge.view).values()}),
            locations=self._locations(),
        )

    def _locations(self) -> list[str]:
        """Return the completions for `attach`: known clusters, earlier locations, this cluster's nodes and "demo"."""
        past = self.app.preferences.saved_state.commands
        attached_before = [line.removeprefix("attach ") for line in past if line.startswith("attach ")]
        report = self.bridge.view.reference
        nodes = [address_of(peer) for peer in report.peers] if report is not None else []
        found = dict.fromkeys([*self.app.clusters.known, *reversed(attached_before), *nodes, "demo"])
        return [location for location in found if location and location != self.app.clusters.shown]

    def _run_found(self, name: str) -> None:
        """Run an action that the user has found. For one of another view, open that view and name its key instead.

        The action would otherwise apply to a selection that the user has not seen.
        """
        table = self.app.settings.table
        action = table.by_id[name]
        views = [view for view in action.views if view in VIEW_NAMES]
        if not views or in_view(action, self.app.key_context) or self.app.pane.part in views:
            self.app.perform(name)
            return
        self.app.enter(views[0])
        how = f"press {KEY_OF[name]}"
        if not action.keys:
            menu = next(menu for menu in _MENUS if in_view(table.by_id[menu], self.app.key_context))
            how = f"press {KEY_OF[menu]}, and choose it"
        self.show_message(f"{self.app.label_of(name)} works in this view: {how}.")

    def _after_prompt(self, line: str, bridge: Bridge) -> None:
        """Run the command or action that the user chose in the prompt, and add a command to the history.

        `bridge` identifies the cluster that was on screen when the prompt opened. If the dashboard has switched
        clusters since, nothing is run.
        """
        command = command_parser.parse_command(line) if not line.startswith(ACTION_SIGN) else None
        if command is not None:
            kept = [each for each in self.app.preferences.saved_state.commands if each != command.line]
            self.app.preferences.change(commands=(*kept, command.line)[-COMMANDS_MAX:])
        if bridge is not self.bridge:
            self._report_cluster_changed()
        elif command is not None:
            self.run(self.execute(command), "command", "command")
        else:
            self._run_found(line.removeprefix(ACTION_SIGN))

    async def execute(self, command: Command) -> None:
        """Run a parsed command, after switching to its cluster if it names one."""
        name, words = command.spec.name, command.words
        if command.cluster:
            if not await self.app.clusters.switch_by_name(command.cluster):
                return
            if origin := TASK_ORIGIN.get():
                # The command itself requested the switch, so its dialogs may open
                TASK_ORIGIN.set(origin._replace(bridge=self.bridge))
        match name:
            case "node":
                self._run_node_command(words)
            case "attach" | "demo":
                await self.app.clusters.attach(" ".join(words) or name)
            case "repair" if words:
                await self.app.repair.set_repair_rate(words[-1])
            case "retrieve":
                await self._run_retrieve_command(command)
            case "mv" | "cp":
                keys, target = command.split_at("to")
                if name == "mv" and keys and self.app.organize.finish_move(" ".join(keys), target):
                    return
                if target and await self._choose_keys(" ".join(keys), keys):
                    self.app.organize.move_or_copy(target, moves=name == "mv")
            case "copies":
                *path, number = words
                copies = 0 if number == command_parser.INHERIT_COPIES else int(number)
                if self.app.is_available("copies"):
                    await self.app.keys.choose_copies(" ".join(path).rstrip("/"), copies)
                else:
                    self.app.perform("copies")
            case "rm" | "history" | "verify":
                if await self._choose_keys(" ".join(words), words):
                    self.app.perform(_ACTIONS.get(name, name))
            case "cluster" if words:
                await self.app.clusters.switch_by_name(" ".join(words))
            case "at":
                self._show_keys_at(" ".join(words))
            case "trash":
                self.app.enter("keys")
                self.app.perform("trash")
            case "peers" if words:
                self.app.links.run_command(words)
            case "workers" if not words:
                self.app.enter("repair")
            case "clusters":
                self.app.clusters.choose(command.filter)
            case _ if name in VIEW_NAMES:
                self.app.enter(name)
                self.app.lists.filter_by(command.filter, everywhere=True)
                if words:
                    self._filter_transfers(words[0], command.filter)
            case "store":
                command, excluded = command.without_exclusions()
                paths, folder = command.split_at("as")
                try:
                    self.app.transfers.open_store([str(expand_home(path)) for path in paths], folder, excluded)
                except SourceError as error:
                    self.show_message(str(error), Level.WARNING)
            case "open":
                self.app.transfers.open_retrieved()
            case "drop":
                self.app.drops.set_mode(command.rest)
            case "up":
                self.app.nodes.bring_up(command.words)
            case "sort":
                self._sort_by(command.words[0])
            case "theme":
                self.app.preferences.set_theme(command.words[0])
            case "chaos":
                self.app.chaos.run_command(command.words)
            case "workers" | "scrub" | "collect" | "free":
                self.app.repair.run_worker_command(name, command.words)
            case "guide":
                self.app.preferences.begin_guide()
            case _:
                self.app.perform(_ACTIONS.get(name, name))

    async def _choose_keys(self, wanted: str, words: Sequence[str]) -> bool:
        """Open the Files view and select the key `wanted`, or mark all keys that match it as a pattern.

        The selection is left unchanged if `words` is empty. Shows a warning and returns False if nothing matches.
        """
        self.app.enter("keys")
        if not words:
            return True
        entries = self.bridge.keys.entries
        scopes = {Scope("", is_recursive=True)} if is_pattern(wanted) else places_of([wanted])
        if wanted not in entries and not await self.app.listing.wait(scopes, self.bridge.keys):
            return False
        found = matching_keys(wanted, entries)
        folder = f"{wanted.removesuffix('/')}/"
        if (wanted == folder or not found) and self.bridge.keys.has(folder):
            wanted, found = folder, [folder]
        if not found:
            what = "No file matches" if is_pattern(wanted) else "There is no file"
            self.show_message(f"{what} {wanted}", Level.WARNING)
            return False
        if not self.bridge.listed.has(found[0]):  # the command would act on the row under the cursor instead
            self.show_message(
                f"{found[0]} is not in this list: {KEY_OF['back']} shows the current files.", Level.WARNING
            )
            return False
        self.bridge.marks.reset()
        if wanted not in entries:
            self.bridge.marks.mark(found)
        self.app.folders.show(found[0])
        return True

    async def _run_retrieve_command(self, command: Command) -> None:
        command, if_exists = command.without_if_exists()
        words, destination = command.split_at("to")
        if await self._choose_keys(" ".join(words), words):
            if destination or if_exists is not IfExists.NUMBER:
                self.app.transfers.retrieve_to(destination, if_exists)
            else:
                self.app.perform("retrieve")

    def _filter_transfers(self, state: str, text: str) -> None:
        if state not in STATE_FILTERS:
            self.show_message(f"There is no state '{state}': use one of {', '.join(STATE_FILTERS)}.", Level.WARNING)
            return
        self.app.lists.filter_by(f"{STATE_FILTERS[state]} {text}")

    def _show_keys_at(self, when: str) -> None:
        at_s = local_fs.parse_point_in_time(when)
        if isinstance(at_s, str):
            self.show_message(at_s, Level.WARNING)
            return
        self.app.enter("keys")
        self.app.folders.show_as_of(at_s)

    def _run_node_command(self, words: tuple[str, ...]) -> None:
        what, *names = words
        action = command_parser.NODE_ACTIONS[what]
        self.app.enter("nodes")
        if what == "add":
            new = parse_add_arguments(names)
            assert isinstance(new, NewNode)  # checked by the parser
            self.app.perform("add") if self.app.read_only else self.app.nodes.open_add(new)
            return
        if names and not self._choose_nodes(names):
            return
        if what in ("drain", "undrain") and self.app.is_available(action):
            self.app.removal.ask_drain(self.app.nodes.selected(), undo=what == "undrain")
        elif self.app.is_available(action):
            self.app.do(action)
        else:
            self.app.perform(action)

    def _choose_nodes(self, names: Sequence[str]) -> bool:
        """Move the cursor to the named node, or mark the nodes if there are several. Returns False if one is
        unknown.
        """
        rows = {key: row.id for row in node_rows(self.bridge.view) for key in (row.id, row.name)}
        marks, table = self.bridge.row_marks["nodes"], self.app.pane.main_table()
        for name in names:
            if name not in rows or not table.select(rows[name]):
                self.show_message(f"There is no node {name}", Level.WARNING)
                return False
        marks.reset()
        if len(names) > 1:
            marks.mark(rows[name] for name in names)
        self.app.draw()
        return True

    def _sort_by(self, column: str) -> None:
        if column not in COLUMNS:
            self.show_message(f"Files can be sorted by {', '.join(COLUMNS)}.", Level.WARNING)
            return
        self.app.lists.sort_keys(Order(column))

    # -- repeating an action

    def show_activity_entry(self, row: str) -> None:
        """Show the details of an action in a dialog, from which the user can repeat the action."""
        if row not in self.bridge.activity.entries:
            return
        lines = activity_lines(self.bridge.activity.entries[row], self.app.size.width - 12)
        dialog = TextDialog("Action", lines, self.glyphs, reload_hint="" if self.app.read_only else "r repeats it")
        self.ask(dialog, lambda _: self._repeat(row))

    def can_again(self) -> bool:
        return self.app.logs.pane.action in self.bridge.activity.entries

    def do_again(self) -> None:
        self._repeat(self.app.logs.pane.action)

    def _repeat(self, row: str) -> None:
        entry = self.bridge.activity.entries.get(row)
        if entry is None:
            self.show_message("No action is selected.", Level.WARNING)
            return
        if self.app.read_only:
            self.show_message("Cannot repeat the action: this dashboard was opened with --read-only.", Level.WARNING)
            return
        try:
            command = command_parser.parse_command(repeating_command(entry))
        except (CannotRepeat, InvalidCommand) as error:
            self.show_message(str(error), Level.WARNING)
            return
        if command.spec.name == "repair" and not command.words:
            self.app.do("repair_now")
            return
        self.run(self.execute(command), "again", "command")
