"""Actions of the Sharing view, and polling for access keys and operators, which the nodes do not report."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import AccessEntry
from dfs_core.util.format import shell_line
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import AccessListed
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.gateways.state import CreatedKey, Gateway, NewAccessKey, Permission
from dfs_tui.gateways.view import GatewaysPane
from dfs_tui.nodes.actions import list_operators
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import ask_name
from dfs_tui.widgets.format import printable
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.gateway.standing_grants import StandingGrant
    from dfs_tui.app.event_bridge import Bridge, RunningAction

POLL_S = 5.0


class AccessPoller(Controller):
    """Polls the list of access keys or of operators while the view that shows it is open."""

    def prepare(self) -> None:
        self._due_at: dict[str, float] = {}  # by view

    def poll_now(self) -> None:
        self._due_at.clear()
        self.poll_when_due()

    def poll_when_due(self) -> None:
        """Reload the current view's access keys or operators if they were last requested `POLL_S` or more ago."""
        view = self.app.view_name
        fetch = {"gateways": list_access, "nodes": list_operators}.get(view)
        if fetch is not None and self.bridge.now() >= self._due_at.get(view, 0.0):
            self._due_at[view] = self.bridge.now() + POLL_S
            self.run(fetch(self.bridge), "access", "access", exclusive=True)


class AccessActions(Controller):
    """The controller that creates and revokes access keys, and stops the dashboard's own gateways."""

    def do_add_access(self) -> None:
        from dfs_tui.gateways.access_key_dialog import AccessKeyDialog  # imported on first use, for a faster start

        dialog = AccessKeyDialog(partial(self._create, self.bridge), self.glyphs)
        self.show_dialog(dialog, lambda _: self.app.access.poll_now())

    async def _create(self, bridge: Bridge, new: NewAccessKey) -> CreatedKey | str:
        created = await create_access(bridge, new)
        if not isinstance(created, str):
            self.app.main_widget(GatewaysPane, "#gateways").select_key(created.key.access_key_id)
            self.app.access.poll_now()
        return created

    def can_revoke(self) -> bool:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        if isinstance(row, Gateway):
            return row.own or (row.drive is not None and row.drive.by_node)
        return row is not None

    def do_revoke(self) -> None:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        if isinstance(row, AccessEntry):
            dialog = ask_name(row.name, [_effect_of_revoking(row)], self.glyphs, verb="Revoke")
            self.ask(dialog, lambda _: self.run(revoke_access(self.bridge, row), "revoke"))
        elif isinstance(row, Gateway) and row.own:
            stop = Answer("Stop it", lambda: self.run(self._stop_gateway(row.address), "stop gateway"))
            self.confirm(f"Stop the gateway at {row.address}?", ["Its links will never work again."], stop)
        elif isinstance(row, Gateway) and row.drive and row.drive.by_node:
            self.app.devices.ask_to_stop(row)
        else:
            other = "This dashboard did not start this gateway. " * (row is not None)
            self.show_message(f"{other}Select an access key to revoke; tab switches lists.", Level.WARNING)

    async def _stop_gateway(self, address: str) -> None:
        await self.app.shares.gateways.stop(address)
        self.bridge.note(Level.INFO, f"Stopped the gateway at {address}; its links no longer work")


def _effect_of_revoking(key: AccessEntry) -> str:
    from dfs_core.gateway.key_mapping import SIGNER

    if key.name == SIGNER:
        return "All links that were ever shared from this cluster stop working within a second. This cannot be undone."
    if key.ended:
        return "This public access has already ended with its bucket. Only the entry is removed."
    who = "Everyone loses this public access" if key.public else "Programs that use this access key lose their access"
    return f"{who} within a second. This cannot be undone."


async def create_access(bridge: Bridge, new: NewAccessKey) -> CreatedKey | str:
    """Create an access key, and return it or an error message. No event carries the secret: events can be recorded."""
    from dfs_core.gateway.standing_grants import inherited_grants  # imported on first use, for a faster start

    read_only, deletes = new.permission is Permission.READ, new.permission is not Permission.ADD
    write_only, objects_only = new.permission is Permission.WRITE_ONLY, new.permission is Permission.OBJECTS
    options = ["--read-only"] * read_only + ["--no-delete"] * (not deletes) + ["--write-only"] * write_only
    options += ["--objects-only"] * objects_only
    options += [word for bucket in new.buckets for word in ("--bucket", bucket)]
    line, failure = f"dfs-core access create {operands(new.name, options=shell_line(options))}", ""
    with bridge.track_action(line, f"The access key {new.name} was not created") as action:
        try:
            key = await bridge.source.call(
                lambda client: client.create_access(
                    new.name,
                    read_only,
                    deletes=deletes,
                    buckets=new.buckets,
                    write_only=write_only,
                    objects_only=objects_only,
                )
            )
        except SourceError as error:
            failure = str(error)
            raise
        grants = await _grants(bridge, lambda client: inherited_grants(client, new.name))
        _report(action, f"Created the access key {new.name}", grants)
        return CreatedKey(key, grants)
    return failure


async def revoke_access(bridge: Bridge, key: AccessEntry) -> None:
    """Revoke an access key, and list the remaining ones."""
    from dfs_core.gateway.standing_grants import remaining_grants  # imported on first use, for a faster start

    line = f"dfs-core access revoke {operands(key.access_key_id, options='--by id')}"
    with bridge.track_action(line, f"The access key {key.name} was not revoked") as action:
        await bridge.source.call(lambda client: client.revoke_access(key.access_key_id, by="id"))
        grants = await _grants(bridge, lambda client: remaining_grants(client, key))
        _report(action, f"Revoked the access key {key.name}", grants)
    await list_access(bridge)


async def _grants(bridge: Bridge, find: Callable[[Client], Awaitable[list[StandingGrant]]]) -> tuple[str, ...]:
    """Return the grants as sentences. The key was already created or revoked, so an error is only one more sentence."""
    found = await bridge.result_or_error(bridge.source.call(find))
    texts = [f"the buckets were not checked for grants: {found}"] if isinstance(found, str) else map(str, found)
    return tuple(map(printable, texts))


def _report(action: RunningAction, done: str, grants: tuple[str, ...]) -> None:
    action.message = "; ".join((done, *grants))
    if grants:
        action.level = Level.WARNING


async def list_access(bridge: Bridge) -> None:
    """Fetch the access keys, and post them or the error message as an `AccessListed` event."""
    found = await bridge.result_or_error(bridge.source.call(lambda client: client.list_access()))
    bridge.receive(AccessListed(found if isinstance(found, str) else tuple(found)))
