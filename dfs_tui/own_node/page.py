"""Keep track of this machine's state while its node does not answer, show it as a page, and start the page's steps.

The page takes the place of the views that only a node can fill. Every step opens a dialog before it changes anything.
Modules are imported late, because most sessions never need them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from dfs_core.client import DfsError
from dfs_core.machine.directory_state import State
from dfs_tui.cluster.connect import is_path
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.known_clusters import OWN_NODE_LABEL
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.key_names import KEY_OF
from dfs_tui.own_node import render
from dfs_tui.own_node.actions import data_dir_at
from dfs_tui.own_node.render import Step
from dfs_tui.widgets.cells import Cell
from dfs_tui.widgets.confirm_dialogs import Choice
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_core.local.machine_state import Machine
    from dfs_tui.app.event_bridge import Bridge

POLL_S = 2.0
_COVERED_VIEWS = ("cluster", "nodes", "keys", "gateways")  # the others also show what happens on this machine
_MOVES = {"down": 1, "j": 1, "tab": 1, "up": -1, "k": -1, "shift+tab": -1}


class MachinePage(Controller):
    """The controller of the page "This machine"."""

    def prepare(self) -> None:
        self._found: tuple[Bridge, Machine] | None = None
        self._seen_by_root: Machine | None = None  # valid until a step has run, or the node answers
        self._steps: list[Step] = []
        self._chosen = 0
        self._due_at = 0.0
        self._is_polling = False
        self._answered: Bridge | None = None
        self._polled: Bridge | None = None  # the last one for which a poll has ended, with or without a result

    @property
    def machine(self) -> Machine | None:
        """The state of the attached node if it is on this machine and cannot be used, and otherwise None."""
        if (
            self._found is None
            or self._found[0] is not self.bridge
            or self.bridge.view.connection is ConnectionState.LIVE
        ):
            return None
        machine = self._found[1]
        return None if machine.state is State.RUNNING and machine.may_use else machine

    @property
    def is_shown(self) -> bool:
        return (self.machine is not None or self._is_pending) and self.app.view_name in _COVERED_VIEWS

    @property
    def _is_pending(self) -> bool:
        """Whether the node has never answered, and the first poll has yet to find out why."""
        view = self.bridge.view
        is_silent = view.connection not in (ConnectionState.OPENING, ConnectionState.LIVE) and not view.reports
        return is_silent and self._polled is not self.bridge and self._is_node_here

    @property
    def _is_node_here(self) -> bool:
        bridge, clusters = self.bridge, self.app.clusters
        is_attached = bridge.view.attached and bridge.source.node_options is not None and is_path(clusters.location)
        return bool(is_attached) or clusters.shown == OWN_NODE_LABEL

    @property
    def prevents_start(self) -> bool:
        """Whether the node needs another step than a start."""
        return self.machine is not None and self.machine.state not in (State.STOPPED, State.LOCKED, State.RUNNING)

    # -- finding the state

    def poll_when_due(self) -> None:
        bridge = self.bridge
        if not self._is_node_here or bridge.view.connection is ConnectionState.OPENING:
            return
        if bridge.view.connection is ConnectionState.LIVE:
            self._found, self._seen_by_root, self._due_at = None, None, 0.0
            if self._answered is not bridge and not self.app.read_only:
                self._answered = bridge
                self.run(self._after_first_answer(), "machine", "machine")
        elif not self._is_polling and (self._is_pending or bridge.now() >= self._due_at):
            self._is_polling = True
            self.run(self._poll(), "machine", "machine")

    def look_again(self) -> None:
        """Forget what root has seen, because a command may have changed it."""
        self._seen_by_root, self._due_at = None, 0.0

    async def _poll(self) -> None:
        bridge = self.bridge
        self._due_at = bridge.now() + POLL_S
        try:
            with suppress(SourceError, DfsError, OSError):  # the views then show why no node answers
                await self._set(bridge, await self.examine(await asyncio.to_thread(self._data_dir)))
        finally:
            self._is_polling, self._polled = False, bridge
            self.app.draw_soon()

    async def _after_first_answer(self) -> None:
        from dfs_core.local.begun_setup import finish_setup

        with suppress(SourceError, DfsError, OSError):
            data_dir = await asyncio.to_thread(self._data_dir)
            await asyncio.to_thread(finish_setup, data_dir)
            await self.app.recovered_files.offer_to_store(data_dir)

    def _data_dir(self) -> Path:
        location = self.app.clusters.location
        if (self.bridge.source.node_options or ())[:1] == ("--control",):
            return data_dir_at(location)
        return expand_home(location).absolute()

    async def _set(self, bridge: Bridge, machine: Machine) -> None:
        from dfs_core.local.begun_setup import begun_setup

        setup = await asyncio.to_thread(begun_setup)
        steps = [] if self.app.read_only else render.steps_for(machine, setup.way if setup else "")
        is_first = self._found is None and not bridge.view.reports and not self.app.last_key_at
        if steps != self._steps or self._found is None:
            self._steps, self._chosen = steps, 0
        if machine.state is State.RUNNING and machine.may_use and self.machine is not None:
            bridge.source.refresh()
        self._found = bridge, machine
        if is_first and self.machine is not None and not self.is_shown:
            self.app.enter("cluster")
        self.app.draw()

    async def examine(self, data_dir: Path | None = None) -> Machine:
        """Return the state of the node in `data_dir`, or of this machine, with what root has seen of it."""
        from dfs_core.local.machine_state import examine

        machine, seen = await examine(data_dir), self._seen_by_root
        if machine.is_certain or seen is None or seen.data_dir != machine.data_dir:
            return machine
        if seen.state is State.NO_NODE:  # root does not know of this user's unfinished setup
            return replace(machine, is_certain=True)
        return replace(seen, may_use=machine.may_use)

    async def make_certain(self, machine: Machine) -> Machine | None:
        """Return the state as root sees it, if this user cannot look into the directory. Returns None if sudo fails."""
        from dfs_tui.cluster.core_command import CoreCommand

        if machine.is_certain or not self.app.terminal.can_hand_over:
            return machine
        command = CoreCommand(("service", "examine", "--data-dir", machine.data_dir), sudo=True, selects_node=False)
        outcome = await self.app.terminal.hand_over(command, capture=True, pause=False)
        if outcome.code:
            return None
        self._seen_by_root = msgspec.json.decode(outcome.output, type=type(machine))
        machine = await self.examine(machine.directory)
        if self.machine is not None and self.machine.data_dir == machine.data_dir:
            await self._set(self.bridge, machine)
        self.renew_origin()
        return machine

    async def explains_failed_start(self) -> bool:
        """Find out whether a node that has not started is in another state than stopped, which the page then shows."""
        if self.machine is None:
            return False
        machine = await self.examine(self.machine.directory)
        if machine.state is State.STOPPED:
            machine = await self.make_certain(machine) or machine
        await self._set(self.bridge, machine)
        return self.prevents_start

    # -- drawing

    def draw(self) -> bool:
        """Show or hide the page, and return whether it is shown."""
        screen, machine, is_shown = self.app.main_screen, self.machine, self.is_shown
        if is_shown != screen.has_class("-no-node"):
            screen.set_class(is_shown, "-no-node")
            screen.lay_out()
            if not is_shown:
                screen.set_focus(self.app.pane.main_table(), scroll_visible=False)
        if is_shown:
            page = self.app.main_widget(Lines, "#machine-page")
            page.set_title("This machine")
            if machine is None:
                page.set_lines([render.PENDING])
            else:
                page.set_lines(render.page_lines(machine, self._steps, self._chosen, page.size, self.glyphs))
        return is_shown

    def state_word(self) -> Cell:
        """Return the state for the headline, or nothing if the connection says it."""
        if self.machine is not None:
            return render.state_word(self.machine, self.glyphs)
        return render.pending_word(self.glyphs) if self._is_pending else ()

    def banner(self) -> Cell | None:
        """Return the message line of the views that the page does not cover, or None if the connection says it."""
        if self.is_shown:
            return ()
        if self.machine is None:
            return None
        return (*render.matter_of(self.machine), (f"  {KEY_OF['view_cluster']}", "accent"), (" shows what to do.", ""))

    # -- the steps

    def show(self) -> None:
        self.app.enter("cluster")
        self.show_message("It cannot simply be started: enter does the selected step.", Level.WARNING)

    def handle_key(self, key: str) -> bool:
        """Move the cursor or start a step, and return True, if the page is in front and has this key."""
        if len(self.app.screen_stack) > 1 or not self.is_shown or (key != "enter" and key not in _MOVES):
            return False
        if self._steps and key == "enter":
            self._start(self._steps[self._chosen])
        elif self._steps:
            self._chosen = (self._chosen + _MOVES[key]) % len(self._steps)
            self.app.draw()
        return True

    def offer_steps(self) -> None:
        """Offer the page's steps in a menu."""
        if self._steps:
            self._offer("What to do with this machine", self._steps)
        else:
            self.app.enter("cluster")

    def _offer(self, title: str, steps: Sequence[Step]) -> None:
        self.choose_from(title, [Choice(step.label, partial(self._start, step), step.text) for step in steps])

    def _start(self, step: Step) -> None:
        if (machine := self.machine) is None:
            return
        match step:
            case render.REJOIN | render.FILES_FIRST:
                self.run(self.app.rejoining.open_form(machine, gets_files=step is render.FILES_FIRST), "setup")
            case render.REPLACE:
                self._offer(step.label, (render.JOIN, render.RESTORE, render.CREATE))
            case render.GIVE_UP:
                self.app.giving_up.ask_to_give_up(machine)
            case render.RETIRE:
                self.app.giving_up.ask_to_retire(machine)
            case render.JOIN:
                self.app.setup.join_as_new_node()
            case _:
                self.app.do(step.id)
