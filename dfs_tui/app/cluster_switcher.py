"""Switch between clusters, reconnect to them, and decide what happens to local nodes when the user quits.

The dashboard stays responsible for the nodes that it started even after it switches to another cluster, so quitting
asks about those nodes too. If the user cannot be asked (signal, closed terminal, crash), `close_after_exit` decides.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from functools import partial

from dfs_core.client import NodeStatus
from dfs_core.client.progress.job_progress import job_name
from dfs_core.problems.name_lists import some_names
from dfs_tui.app.clusters_dialog import ClustersDialog
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.connect import DEMO, check_reachable, poll_status, source_at
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.known_clusters import Cluster
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import ClusterSource, SourceError
from dfs_tui.cluster.state import ConnectionState, KnownCluster
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import CLUSTERS, RECONNECTING, UNCONNECTED, overlay
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog
from dfs_tui.widgets.path_dialogs import ask_address


class Clusters(Controller):
    """The controller for switching clusters, reconnecting and quitting.

    `known` maps the label of each known cluster to a function that creates a `ClusterSource`, the dashboard's
    connection to that cluster. Every switch creates a new one.
    """

    def prepare(self) -> None:
        self.known: dict[str, Callable[[], ClusterSource]] = {}
        self.operator_folder = ""  # directory of the certificate for remote nodes; empty for the default
        self.nodes_on_exit = ""  # "leave" or "stop" the nodes that were started here; empty to ask the user
        self.quit_message = ""  # shown in the message line while the dashboard quits
        self.earlier_sources: list[ClusterSource] = []  # of earlier clusters whose nodes this dashboard started
        self.locations: dict[str, str] = {}  # location of each known cluster by label; defaults to the label
        self._statuses: dict[str, NodeStatus | str] = {}  # latest status or error message, by label
        self._shown = ""
        self._closed = False
        self._exit_code = 0

    @property
    def shown(self) -> str:
        """The label of the cluster on screen."""
        return self._shown or next(iter(self.known), "")

    @property
    def location(self) -> str:
        """The location (address or path) of the cluster on screen."""
        return self.locations.get(self.shown, self.shown)

    def add(self, cluster: Cluster) -> None:
        """Put `cluster` on the list, in the place of any other with its label."""
        self.known[cluster.label] = partial(cluster.make, self.bridge.clock)
        self.locations[cluster.label] = cluster.label if cluster.location is None else cluster.location

    async def switch_by_name(self, name: str) -> bool:
        """Switch to the cluster labelled `name`, or to the only one whose label contains `name`.

        Shows a warning and returns False if there is no unique match or the current cluster cannot be left now.
        """
        found = [label for label in self.known if label == name] or [label for label in self.known if name in label]
        if len(found) != 1:
            which = (
                f"Which one: {', '.join(found)}?"
                if found
                else f"{KEY_OF['view_clusters']} lists the known clusters, :attach adds others."
            )
            self.show_message(f"There is no cluster {name} here. {which}", Level.WARNING)
            return False
        if found[0] != self.shown:
            if self.must_stay():
                return False
            await self.switch(found[0])
        return True

    # -- the list of clusters

    def listed(self) -> list[KnownCluster]:
        """Return all known clusters, each with its latest status."""
        statuses = {**self._statuses, self.shown: self.bridge.view.status_or_error}
        return [KnownCluster(label, statuses.get(label), shown=label == self.shown) for label in self.known]

    def choose(self, wanted: str = "") -> None:
        """Open the list of clusters, filtered by `wanted`. The other clusters are polled only while it is open."""
        dialog = ClustersDialog(self.listed, self._run_key, self.glyphs, chosen=self.next_label, wanted=wanted)
        self.show_dialog(dialog, self._after_choice)
        if self.app.screen is dialog:
            self._poll_others()

    def _run_key(self, key: str) -> bool:
        """Close the list and run the action of `key` if it opens a view, or is the user's command for this list."""
        action = self.app.settings.table.action_for(key, CLUSTERS)
        if action is None or not (CLUSTERS in action.views or action.id.startswith("view_")):
            return False
        self.app.screen.dismiss(None)
        if action.id != f"view_{CLUSTERS}":
            self.app.call_later(self.app.perform, action.id, context=CLUSTERS)
        return True

    def _after_choice(self, label: str | None) -> None:
        self.app.workers.cancel_group(self.app, "looks")
        if label is not None:
            self.open(label)

    def _poll_others(self) -> None:
        for label in self.known:
            if label != self.shown:
                location = self.locations.get(label, label)
                polling = poll_status(
                    location, self.operator_folder, self.bridge.clock, partial(self._set_status, label)
                )
                self.run(polling, "look", "looks")

    def _set_status(self, label: str, status: NodeStatus | str) -> None:
        self._statuses[label] = status
        if isinstance(self.app.screen, ClustersDialog) and self.app.screen.is_mounted:
            self.app.screen.show()

    @property
    def next_label(self) -> str:
        """The label of the cluster that follows the current one in the list, wrapping around at the end."""
        labels = list(self.known)
        return labels[(labels.index(self.shown) + 1) % len(labels)] if self.shown in self.known else ""

    def open(self, label: str) -> None:
        """Switch to the cluster `label` and show the home view."""
        if self._start_switch(label):
            self.app.enter("cluster")

    def _start_switch(self, label: str) -> bool:
        """Start switching to the cluster `label` in the background. Returns False if the current one cannot be left."""
        if label != self.shown:
            if self.must_stay():
                return False
            self.run(self.switch(label), "switch", "switch", exclusive=True)
        return True

    def must_stay(self) -> bool:
        """Return True, and show the reason, if running transfers or key changes prevent leaving the current cluster."""
        if self.bridge.own_transfers.running:
            self.show_message("Transfers to this cluster are still running: wait, or cancel them first.", Level.WARNING)
        elif self.bridge.steps.busy_message:
            self.show_message(
                f"{self.bridge.steps.busy_message} Wait for it before you leave this cluster.", Level.WARNING
            )
        else:
            return False
        return True

    async def attach(self, location: str, *, instead_of: str = "") -> None:
        """Add the cluster at `location` and switch to it if a node responds there. Otherwise show an error.

        `instead_of` is the label of a known cluster that the new one replaces in the list.
        """
        if location in self.known:
            self._start_switch(location)
            return
        if self.must_stay():
            return
        self.show_message(f"Connecting to {location} ...")
        try:
            await check_reachable(location, self.operator_folder)
        except SourceError as error:
            self.show_message(f"Not attached: {error}", Level.ERROR)
            return
        self.known[location] = partial(source_at, self.bridge.clock, location, self.operator_folder)
        if instead_of:
            self.known.pop(instead_of, None)
            await self.switch(location)
        else:
            self._start_switch(location)

    async def switch(self, label: str) -> None:
        """Switch to the cluster `label`. Nodes that this dashboard started keep running; quitting asks about them."""
        await self.app.chaos.end()
        await self.app.shares.gateways.stop()
        if self.bridge.source.started_here:
            self.earlier_sources.append(self.bridge.source)
        self.app.workers.cancel_group(self.app, "watch")
        before = self.bridge
        self.app.bridge = Bridge(self.known[label](), before.clock, read_only=self.app.read_only)
        self.bridge.refresh_now = before.refresh_now
        self.bridge.keys.set_order(before.keys.order, before.wall())
        self.bridge.folders.flat, self.bridge.folders.order = before.folders.flat, before.folders.order
        back = f" {KEY_OF['view_clusters']} goes back." if self.shown != label and self.shown in self.known else ""
        self._shown = label
        self.app.watch_source()
        self.show_message(f"Switched to {label}.{back}")
        await before.close(stop_nodes=False)

    # -- while an attached cluster is unreachable

    def key_context_for(self, below: str) -> str:
        """Return the name of the set of key bindings that applies while the view named `below` is on screen.

        While the dashboard is disconnected, the set includes the bindings for reconnecting, which take precedence.
        """
        view = self.bridge.view
        if view.connection is ConnectionState.FAILED and not view.opened:
            return overlay(UNCONNECTED, below)
        if view.connection is not ConnectionState.LOST or not view.attached:
            return below
        link = view.next_try()
        return overlay(RECONNECTING if link is None or link.retry_at >= 0 else UNCONNECTED, below)

    def do_try_now(self) -> None:
        if self.bridge.view.opened:
            self.bridge.source.refresh()
            self.show_message("Trying now ...")
        elif self.shown in self.known:  # its source has ended, for example because there was no node
            self.run(self.switch(self.shown), "switch", "switch", exclusive=True)

    def do_stop_trying(self) -> None:
        self.bridge.source.refresh(dial=False)
        self.show_message(
            f"Stopped reconnecting: {KEY_OF['try_now']} tries again, {KEY_OF['edit_place']} edits the address."
        )

    def do_edit_place(self) -> None:
        link = self.bridge.view.next_try()
        why = link.reason if link is not None else self.bridge.view.failure
        location = self.bridge.view.attached or self.shown
        dialog = ask_address(location, why, local_fs.list_directory, self.glyphs)
        self.ask(dialog, self._use_location)

    def _use_location(self, location: str) -> None:
        if location in (self.bridge.view.attached, self.shown):
            self.do_try_now()
            return
        self.run(self.attach(location, instead_of=self.shown), "attach", "switch", exclusive=True)

    # -- quitting

    def do_quit(self) -> None:
        if self.quit_message:
            self.app.exit(return_code=self._exit_code)  # on the second request, quit without waiting
            return
        if isinstance(self.app.screen, ConfirmDialog):
            return
        self._ask_about_losses((), self._ask_about_transfers)

    def _losses(self) -> list[str]:
        """Return a paragraph for each thing that quitting would end permanently."""
        losses = []
        if unstored := self.app.transfers.unstored:
            whose = fmt.join_names([path.name for path in unstored])
            kept = "The edited files are kept until this machine restarts; their paths are printed on exit."
            losses.append(f"Your changes to {whose} were not uploaded. {kept}")
        if self.app.shares.gateways.listed():
            losses.append("The links that this dashboard serves will stop working.")
        if self.bridge.steps.busy_message:
            half = (
                "the change may stay half done."
                f" To undo it later, you will need each file's history ({KEY_OF['history']})."
            )
            losses.append(f"Files are still being changed. If you quit now, {half}")
        return losses

    def _ask_about_losses(self, accepted: Sequence[str], then: Callable[[], None]) -> None:
        if losses := [loss for loss in self._losses() if loss not in accepted]:
            text = [line for loss in losses for line in ("", loss)][1:]
            self.confirm("Quit?", text, Answer("Quit", then))
        else:
            then()

    def _ask_about_transfers(self) -> None:
        if not (running := [own for own in self.bridge.own_transfers.running if not own.is_cancelled]):
            self._ask_about_nodes(self._leave)
            return
        names = fmt.printable(job_name([own.job.name for own in running]))
        paused = sum(own.gate.paused for own in running)
        state = "paused" if paused == len(running) else "running or paused" if paused else "running"
        text = [f"{fmt.plural(len(running), 'transfer')} {'is' if len(running) == 1 else 'are'} {state}: {names}"]
        if self.location != DEMO:
            text += ["", "If you quit now, the next start offers to continue, and sends only what is missing."]
        finish = partial(self._ask_about_nodes, self._finish_first)
        stop = partial(self._ask_about_nodes, self._leave)
        answers = [Answer("Finish, then quit", finish, harmless=True), Answer("Quit now", stop, key="x")]
        self.confirm("Quit?", text, *answers)

    def _ask_about_nodes(self, then: Callable[[bool], None]) -> None:
        """Call `then` with whether the nodes that this dashboard has started are to be stopped."""
        nodes = self._nodes_to_stop()
        if not nodes or self.nodes_on_exit:
            then(bool(nodes) and self.nodes_on_exit == "stop")
            return
        verb = "was" if len(nodes) == 1 else "were"
        if self.bridge.view.connection is ConnectionState.OPENING:
            verb = "is being" if len(nodes) == 1 else "are being"
        text = [f"{some_names(nodes)} {verb} started by this dashboard."]
        keep = Answer("Keep running", partial(then, False), harmless=True, key="k")
        self.confirm("Quit?", text, keep, Answer("Stop them", partial(then, True)))

    def _nodes_to_stop(self) -> list[str]:
        """Return the names of the running nodes that this dashboard started, in the current cluster and earlier
        ones.
        """
        here = self.bridge.source
        before = [name for source in self.earlier_sources if source is not here for name in source.started_here]
        return [*here.started_here, *(f"{name} of another cluster" for name in before)]

    def _finish_first(self, stop_nodes: bool) -> None:
        self.quit_message = f"Quitting when the transfers are done; {KEY_OF['quit']} quits now ..."
        self.app.draw()
        self.run(self._finish(self._losses(), stop_nodes=stop_nodes), "finish", "leave")

    async def _finish(self, accepted: Sequence[str], *, stop_nodes: bool) -> None:
        """Wait for the transfers to finish, then quit. The user may have begun something else meanwhile."""
        exit_code = 0 if await self.bridge.own_transfers.finish() else 1
        self.quit_message = ""
        self._ask_about_losses(accepted, partial(self._leave, stop_nodes, exit_code))

    def _leave(self, stop_nodes: bool, exit_code: int = 0) -> None:
        self._exit_code = exit_code
        self.quit_message = "Stopping the nodes ..." if stop_nodes else "Quitting ..."
        if not stop_nodes and self.bridge.view.connection is ConnectionState.OPENING and self._nodes_to_stop():
            self.quit_message = f"Quitting when the nodes have started; {KEY_OF['quit']} quits now and stops them ..."
        self.app.draw()
        self.run(self._close(stop_nodes=stop_nodes), "leave", "leave")

    async def _close(self, *, stop_nodes: bool) -> None:
        await self._close_sources(stop_nodes=stop_nodes)
        self._closed = True
        self.app.exit(return_code=self._exit_code)

    async def _close_sources(self, *, stop_nodes: bool) -> None:
        """Close the sources of all clusters."""
        await self.app.chaos.end(restore=not stop_nodes)
        await self.app.shares.gateways.stop()
        self.app.workers.cancel_group(self.app, "transfers")
        if stop_nodes:
            self.app.workers.cancel_group(self.app, "nodes")  # do not wait for a node that is still being created
        await self.bridge.close(stop_nodes=stop_nodes)
        for source in self.earlier_sources:
            with contextlib.suppress(SourceError):  # the screen is closing, so the error cannot be shown
                await source.close(stop_nodes=stop_nodes)

    async def close_after_exit(self, *, seen: bool) -> None:
        """Close the connections to all clusters if the app exited without the quit dialog, as after a signal or crash.

        `seen` is true if the user can still read a message in the terminal. If it is false, the nodes that this
        dashboard started are stopped too, because nobody would know that they still run. --detached and --owned
        override this.
        """
        if not self._closed:
            stop = self.nodes_on_exit == "stop" or not (self.nodes_on_exit or seen)
            await self._close_sources(stop_nodes=stop)
