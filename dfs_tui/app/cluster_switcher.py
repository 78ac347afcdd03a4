"""Which cluster is on screen: switching, reconnecting, and what happens to its nodes when the user leaves.

Nodes started by this dashboard stay its own after a switch, so leaving asks about them as well. If nobody can be asked
(signal, closed terminal, crash), `settle` decides.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial

from dfs_core.client import NodeStatus
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.connect import DEMO, ask_regularly, reach, source_at
from dfs_tui.cluster.controller import Answer, Controller
from dfs_tui.cluster.source import Source, SourceError
from dfs_tui.cluster.state import Connection, KnownCluster
from dfs_tui.cluster.types import Level
from dfs_tui.keymap import RECONNECTING, UNCONNECTED, over
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog
from dfs_tui.widgets.path_dialogs import ask_address


class Clusters(Controller):
    """`known`: the clusters named on the command line, by label. Choosing one creates its source again."""

    def prepare(self) -> None:
        self.known: dict[str, Callable[[], Source]] = {}
        self.operator_folder = ""  # holds the certificate for nodes on other machines; empty: the default folder
        self.nodes_afterwards = ""  # "leave" or "stop": what happens to nodes started here; empty: ask
        self.leaving = ""  # shown in the message line while the dashboard ends
        self.left: list[Source] = []  # sources of clusters left earlier, with nodes that were started here
        self.places: dict[str, str] = {}  # where the known clusters are, if their label does not say it
        self._told: dict[str, NodeStatus | str] = {}  # by label
        self._shown = ""
        self._settled = False

    @property
    def shown(self) -> str:
        """The label of the cluster on screen."""
        return self._shown or next(iter(self.known), "")

    @property
    def place(self) -> str:
        """Where the cluster on screen is."""
        return self.places.get(self.shown, self.shown)

    async def reach(self, name: str) -> bool:
        """Show the cluster with this label, or the only one whose label contains `name`. Says so if there is none."""
        found = [label for label in self.known if label == name] or [label for label in self.known if name in label]
        if len(found) != 1:
            which = (
                f"Which one: {', '.join(found)}?" if found else "w lists those that were named, :attach finds others."
            )
            self.say(f"There is no cluster {name} here. {which}", Level.WARNING)
            return False
        if found[0] != self.shown:
            if self._must_stay():
                return False
            await self.switch(found[0])
        return True

    # -- the list of all

    def listed(self) -> list[KnownCluster]:
        """All known clusters, with what they said last."""
        told = {**self._told, self.shown: self.bridge.view.said}
        return [KnownCluster(label, told.get(label), shown=label == self.shown) for label in self.known]

    def look(self, *, on_screen: bool) -> None:
        """Ask all other clusters how they are, as long as their list is on screen."""
        self.app.workers.cancel_group(self.app, "looks")
        if not on_screen:
            return
        for label in self.known:
            if label != self.shown:
                place = self.places.get(label, label)
                asking = ask_regularly(place, self.operator_folder, self.bridge.clock, partial(self._hear, label))
                self.run(asking, "look", "looks")

    def _hear(self, label: str, status: NodeStatus | str) -> None:
        self._told[label] = status
        self.app.draw_soon()

    @property
    def following(self) -> str:
        """The label after the one on screen."""
        labels = list(self.known)
        return labels[(labels.index(self.shown) + 1) % len(labels)] if self.shown in self.known else ""

    def open(self, label: str) -> None:
        """Show this cluster in all views."""
        if self._after_cluster(label):
            self.app.enter("cluster")

    def _after_cluster(self, label: str) -> bool:
        """Show this cluster soon. False: the one on screen cannot be left now."""
        if label != self.shown:
            if self._must_stay():
                return False
            self.run(self.switch(label), "switch", "switch", exclusive=True)
        return True

    def _must_stay(self) -> bool:
        """Can this cluster not be left now? Says why."""
        if self.bridge.own.carrying:
            self.say("Transfers to this cluster are still running: wait, or cancel them first.", Level.WARNING)
        elif self.bridge.steps.changing:
            self.say(f"{self.bridge.steps.changing} Wait for it before you leave this cluster.", Level.WARNING)
        else:
            return False
        return True

    async def attach(self, place: str, *, instead_of: str = "") -> None:
        """Show the cluster at this address once a node answers there. Until then the current one stays.

        `instead_of`: the label of the cluster that this address replaces.
        """
        if place in self.known:
            self._after_cluster(place)
            return
        if self._must_stay():
            return
        self.say(f"Reaching {place} ...")
        try:
            await reach(place, self.operator_folder)
        except SourceError as error:
            self.say(f"Not attached: {error}", Level.ERROR)
            return
        self.known[place] = partial(source_at, self.bridge.clock, place, self.operator_folder)
        if instead_of:
            self.known.pop(instead_of, None)
            await self.switch(place)
        else:
            self._after_cluster(place)

    async def switch(self, label: str) -> None:
        """Show another cluster. Nodes that were started here continue; quitting asks about them."""
        await self.app.chaos.end()
        if self.bridge.source.started_here:
            self.left.append(self.bridge.source)
        self.app.workers.cancel_group(self.app, "watch")
        before = self.bridge
        self.app.bridge = Bridge(self.known[label](), before.clock, read_only=self.app.read_only)
        self.bridge.refresh_now = before.refresh_now
        self.bridge.keys.arrange(before.keys.order, before.wall())
        self.bridge.folders.flat, self.bridge.folders.order = before.folders.flat, before.folders.order
        back = " w goes back." if self.shown != label and self.shown in self.known else ""
        self._shown = label
        if self.app.view_name == "clusters":
            self.look(on_screen=True)
        self.app.watch_source()
        self.say(f"This is {label}.{back}")
        await before.close(stop_nodes=False)

    # -- while a cluster that was attached does not answer

    def keys_over(self, below: str) -> str:
        """The name of the key table to use: while reconnecting, some keys replace those of the view."""
        view = self.bridge.view
        if view.connection is Connection.FAILED and not view.opened:
            return over(UNCONNECTED, below)
        if view.connection is not Connection.LOST or not view.attached:
            return below
        link = view.next_try()
        return over(RECONNECTING if link is None or link.retry_at >= 0 else UNCONNECTED, below)

    def do_try_now(self) -> None:
        if self.bridge.view.opened:
            self.bridge.source.refresh()
            self.say("Trying now ...")
        elif self.shown in self.known:  # its source has ended, for example because there was no node
            self.run(self.switch(self.shown), "switch", "switch", exclusive=True)

    def do_stop_trying(self) -> None:
        if self.app.lists.back_out():  # escape removes a filter or marks first
            return
        self.bridge.source.refresh(dial=False)
        self.say("Stopped trying: r tries again, e edits the address.")

    def do_edit_place(self) -> None:
        link = self.bridge.view.next_try()
        why = link.reason if link is not None else self.bridge.view.failure
        place = self.bridge.view.attached or self.shown
        dialog = ask_address(place, why, local_fs.list_folder, self.glyphs)
        self.ask(dialog, self._after_place)

    def _after_place(self, place: str) -> None:
        if place in (self.bridge.view.attached, self.shown):
            self.do_try_now()
            return
        self.run(self.attach(place, instead_of=self.shown), "attach", "switch", exclusive=True)

    # -- leaving

    def do_quit(self) -> None:
        if self.leaving:
            self.app.exit()  # the second time, leave without waiting
            return
        if isinstance(self.app.screen, ConfirmDialog):
            return
        moving = self.bridge.own.carrying
        nodes = self._nodes_to_stop()
        text: list[str] = []  # each with a blank line before it
        if unstored := self.app.transfers.unstored:
            whose = fmt.named([path.name for path in unstored])
            kept = "They are kept until this machine restarts, and you are told where."
            text += ["", f"Your changes to {whose} are not stored. {kept}"]
        if moving:
            again = "" if self.place == DEMO else " A store that is repeated sends only what is missing."
            text += ["", f"{fmt.plural(moving, 'transfer')} will be cancelled.{again}"]
        if self.bridge.steps.changing:
            half = "it may stay half done, and z cannot undo it later: only the history of each key can."
            text += ["", f"A change of keys still runs. If you quit now, {half}"]
        stop = partial(self._leave, stop_nodes=True)
        answers: list[Answer] = [("q", "Quit", stop if nodes and self.nodes_afterwards == "stop" else self._leave)]
        if nodes and not self.nodes_afterwards:
            verb = "was" if len(nodes) == 1 else "were"
            if self.bridge.view.connection is Connection.OPENING:
                verb = "is being" if len(nodes) == 1 else "are being"
            text += ["", f"{', '.join(nodes)} {verb} started by this dashboard."]
            answers = [("k", "Keep running", self._leave), ("s", "Stop them", stop)]
        if moving:
            answers.append(("f", "Finish, then quit", self._finish_first))
        if text:
            self.confirm("Quit?", text[1:], *answers)
        else:
            answers[0][2]()

    def _nodes_to_stop(self) -> list[str]:
        """Names of the nodes that this dashboard has started, in this cluster and in earlier ones."""
        here = self.bridge.source
        before = [name for source in self.left if source is not here for name in source.started_here]
        return [*here.started_here, *(f"{name} of another cluster" for name in before)]

    def _finish_first(self) -> None:
        self.leaving = "Leaving when the transfers are done; q leaves at once and cancels them ..."
        self.app.draw()
        self.run(self._finish(), "finish", "leave")

    async def _finish(self) -> None:
        """Wait for the transfers, then leave as if there had been none."""
        await self.bridge.own.finished()
        self.leaving = ""
        self.do_quit()

    def _leave(self, *, stop_nodes: bool = False) -> None:
        self.leaving = "Stopping the nodes ..." if stop_nodes else "Leaving ..."
        if not stop_nodes and self.bridge.view.connection is Connection.OPENING and self._nodes_to_stop():
            self.leaving = "Leaving when the nodes have started; q leaves at once and stops them ..."
        self.app.draw()
        self.run(self._close(stop_nodes=stop_nodes), "leave", "leave")

    async def _close(self, *, stop_nodes: bool) -> None:
        await self._let_go(stop_nodes=stop_nodes)
        self._settled = True
        self.app.exit()

    async def _let_go(self, *, stop_nodes: bool) -> None:
        """Close the sources of all clusters."""
        await self.app.chaos.end(restore=not stop_nodes)
        self.app.workers.cancel_group(self.app, "transfers")
        if stop_nodes:
            self.app.workers.cancel_group(self.app, "nodes")  # do not wait for a node that is still being created
        await self.bridge.close(stop_nodes=stop_nodes)
        for source in self.left:
            with contextlib.suppress(SourceError):  # nobody can read the reason any more
                await source.close(stop_nodes=stop_nodes)

    async def settle(self, *, seen: bool) -> None:
        """Decide about the nodes after the app has ended without asking.

        `seen`: the user can read a message about running nodes. Otherwise nodes started here are stopped, unless the
        command line says that they continue.
        """
        if not self._settled:
            stop = self.nodes_afterwards == "stop" or not (self.nodes_afterwards or seen)
            await self._let_go(stop_nodes=stop)
