"""Actions of the Sharing view, and polling for access keys, links and operators, which the nodes do not report."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import AccessEntry, LinkEntry, OperatorStatus
from dfs_core.client.texts.key_replacement import limits_of
from dfs_core.client.texts.link_preview import resume_preview
from dfs_core.util.format import shell_line
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import AccessListed
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.nodes.actions import list_operators
from dfs_tui.sharing.detail import client_endpoints
from dfs_tui.sharing.s3_actions import STARTED_BY_HAND
from dfs_tui.sharing.state import CreatedKey, Gateway, NewAccessKey, gateways
from dfs_tui.sharing.view import GatewaysPane
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import ask_name
from dfs_tui.widgets.format import names_or_count, plural, printable
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.gateway.s3.standing_grants import StandingGrant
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
    """The controller that creates access keys, resumes links, and ends the selected row of Sharing."""

    def do_add_access(self) -> None:
        from dfs_tui.sharing.access_key_dialog import AccessKeyDialog  # imported on first use, for a faster start

        if self.refuse_without_majority("create an access key"):
            return
        endpoints = client_endpoints(gateways(self.bridge.view))
        dialog = AccessKeyDialog(partial(self._create, self.bridge), endpoints, self.glyphs)
        self.show_dialog(dialog, lambda _: self.app.access.poll_now())

    async def _create(self, bridge: Bridge, new: NewAccessKey) -> CreatedKey | str:
        created = await create_access(bridge, new)
        if not isinstance(created, str):
            self.app.main_widget(GatewaysPane, "#gateways").select_key(created.key.access_key_id)
            self.app.access.poll_now()
        return created

    def can_add_folders(self) -> bool:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        return isinstance(row, OperatorStatus) and bool(row.folders)

    def do_add_folders(self) -> None:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        if isinstance(row, OperatorStatus) and row.folders:
            self.app.machines.add_folders(row)
        else:
            self.show_message("Select an operator that is limited to folders.", Level.WARNING)

    def can_resume_link(self) -> bool:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        return isinstance(row, LinkEntry) and row.resumable

    def do_resume_link(self) -> None:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        if not (isinstance(row, LinkEntry) and row.paused):
            self.show_message("Select a paused link to resume.", Level.WARNING)
        else:
            self._ask_to_resume(row)

    async def decide_on_link(self, bridge: Bridge, link_id: str, *, resume: bool) -> None:
        """Ask whether to resume or end a link of To do. The list of links is current only while Sharing is open."""
        links = await bridge.result_or_error(bridge.source.call(lambda client: client.list_links()))
        if bridge is not self.bridge:
            return
        if isinstance(links, str):
            self.show_message(links, Level.WARNING)
            return
        link = next((each for each in links if each.id == link_id), None)
        if link is None:
            self.show_message("This link has ended.", Level.INFO)
        elif resume:
            self._ask_to_resume(link)
        else:
            self._ask_to_end(link, links)

    def _ask_to_end(self, link: LinkEntry, links: Sequence[LinkEntry]) -> None:
        end = Answer("End it", lambda: self.run(end_link(self.bridge, link), "end link"))
        self.confirm("End this link?", _effect_of_ending(link, links), end)

    def _ask_to_resume(self, link: LinkEntry) -> None:
        if not link.paused:
            self.show_message("This link works again.", Level.INFO)
        elif not link.resumable:
            self.show_message("Nothing has this name now. Restore it, and the link resumes by itself.", Level.WARNING)
        elif not self.refuse_without_majority("resume this link"):
            self.run(self._preview_resume(self.bridge, link), "preview link")

    async def _preview_resume(self, bridge: Bridge, link: LinkEntry) -> None:
        preview = await bridge.result_or_error(bridge.source.call(lambda client: resume_preview(client, link.path)))
        if isinstance(preview, str):
            self.show_message(preview, Level.WARNING)
            return
        resume = Answer("Resume it", lambda: self.run(resume_link(bridge, link), "resume link"))
        self.confirm("Resume this link?", [*map(printable, preview)], resume)

    def can_revoke(self) -> bool:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        if isinstance(row, Gateway):  # only a request tells whether a node can stop an S3 gateway; B does that
            return row.own or (row.drive is not None and row.drive.by_node)
        return row is not None

    def do_revoke(self) -> None:
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        if isinstance(row, AccessEntry | LinkEntry) and self.refuse_without_majority("end this access"):
            return
        if isinstance(row, AccessEntry | Gateway) and self.refuse_unless_manager("ending anything but your own links"):
            return
        match row:
            case AccessEntry():
                effect = _effect_of_revoking(row, self.bridge.view.shared_links)
                dialog = ask_name(row.name, effect, self.glyphs, verb="Revoke")
                self.ask(dialog, lambda _: self.run(revoke_access(self.bridge, row), "revoke"))
            case LinkEntry():
                self._ask_to_end(row, self.bridge.view.shared_links)
            case OperatorStatus():
                self.app.machines.remove_operator(row)
            case Gateway():
                self._ask_to_stop(row)
            case None:
                self.show_message("There is no link, access key or gateway to end.", Level.WARNING)

    def _ask_to_stop(self, row: Gateway) -> None:
        if row.own:
            stop = Answer("Stop it", lambda: self.run(self._stop_gateway(row.address), "stop gateway"))
            effect = f"Its links to {names_or_count(row.files)} will never work again."
            self.confirm(f"Stop the gateway at {row.address}?", [effect], stop)
        elif row.drive is None:
            self.run(self.app.s3.ask_to_stop(row), "stop S3")
        elif row.drive.by_node:
            self.app.devices.ask_to_stop(row)
        else:
            self.show_message(STARTED_BY_HAND, Level.WARNING)

    async def _stop_gateway(self, address: str) -> None:
        await self.app.shares.gateways.stop(address)
        self.bridge.note(Level.INFO, f"Stopped the gateway at {address}; its links no longer work")


def name_and_limits(key: AccessEntry) -> str:
    """Return the name of an access key with its limits, which the owner must repeat for a key that replaces it."""
    return printable(f"{key.name} ({limits_of(key)})")


def _effect_of_revoking(key: AccessEntry, links: Sequence[LinkEntry]) -> list[str]:
    from dfs_core.gateway.s3.key_mapping import SIGNER  # imported here for a faster start

    if key.ended:
        return ["This public access has already ended with its bucket. Only the entry is removed."]
    if key.public:
        return ["Everyone loses this public access within a second. This cannot be undone."]
    who = "Programs and devices that use this access key lose their access"
    if key.name == SIGNER:
        who = "The owner's links and direct downloads stop working"
    effect = [f"{who} within a second. This cannot be undone."]
    effect.append(name_and_limits(key))
    ending = sum(link.issuer_id == key.access_key_id for link in links)
    if ending:
        effect.append(f"This ends {plural(ending, 'link')} of the list.")
    if len(links) > ending:
        effect.append(f"{plural(len(links) - ending, 'link')} of other access keys will keep working.")
    return effect


def _effect_of_ending(link: LinkEntry, links: Sequence[LinkEntry]) -> list[str]:
    result = "will never work again" if link.paused else "stops working within a second"
    effect = [f"This link to {link.path} {result}. This cannot be undone."]
    others = (each.path for each in links if each.id != link.id and not each.paused)
    if count := sum(path == link.path or (path.endswith("/") and link.path.startswith(path)) for path in others):
        effect.append(f"{plural(count, 'other link')} will still show it.")
    return effect


async def resume_link(bridge: Bridge, link: LinkEntry) -> None:
    """Resume a paused link of the drive, and list the links again."""
    line = f"dfs-core access resume {operands(link.id, options='--yes')}"
    with bridge.track_action(line, f"The link to {link.path} was not resumed") as action:
        await bridge.source.call(lambda client: client.resume_link(link.id))
        action.message = f"Resumed the link to {link.path}"
    await list_access(bridge)


async def end_link(bridge: Bridge, link: LinkEntry) -> None:
    """End a link of the drive, and list the remaining ones."""
    line = f"dfs-core access revoke {operands(link.id)}"
    with bridge.track_action(line, f"The link to {link.path} was not ended") as action:
        await bridge.source.call(lambda client: client.end_link(link.id))
        action.message = f"Ended the link to {link.path}"
    await list_access(bridge)


async def create_access(bridge: Bridge, new: NewAccessKey) -> CreatedKey | str:
    """Create an access key, and return it or an error message. No event carries the secret: events can be recorded."""
    from dfs_core.gateway.s3.standing_grants import inherited_grants  # imported on first use, for a faster start

    rights = new.rights
    line, failure = f"dfs-core access create {operands(new.name, options=shell_line(rights.options()))}", ""
    with bridge.track_action(line, f"The access key {new.name} was not created") as action:
        try:
            key = await bridge.source.call(
                lambda client: client.create_access(
                    new.name,
                    rights.read_only,
                    deletes=not rights.no_delete,
                    buckets=new.buckets,
                    write_only=rights.write_only,
                    admin=rights.admin,
                    all_buckets=rights.all_buckets,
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
    from dfs_core.gateway.s3.standing_grants import remaining_grants  # imported on first use, for a faster start

    line = f"dfs-core access revoke {operands(key.access_key_id, options='--by id')}"
    with bridge.track_action(line, f"The access key {key.name} was not revoked") as action:
        await bridge.source.call(lambda client: client.revoke_access(key.access_key_id, by="id"))
        grants = await _grants(bridge, lambda client: remaining_grants(client, key))
        _report(action, f"Revoked the access key {name_and_limits(key)}", grants)
    await list_access(bridge)


async def _grants(bridge: Bridge, find: Callable[[Client], Awaitable[list[StandingGrant]]]) -> tuple[str, ...]:
    """Return the grants as sentences. The key was already created or revoked, so an error is only one more sentence."""
    found = await bridge.result_or_error(bridge.source.call(find))
    texts = [f"the buckets were not checked for grants: {found}"] if isinstance(found, str) else map(str, found)
    return tuple(map(printable, texts))


def _report(action: RunningAction, done: str, warnings: tuple[str, ...]) -> None:
    action.message = "; ".join((done, *warnings))
    if warnings:
        action.level = Level.WARNING


async def list_access(bridge: Bridge) -> None:
    """Fetch everybody who has access, and post the lists or the error message as events."""
    found = await bridge.result_or_error(bridge.source.call(_keys_and_links))
    await list_operators(bridge)
    bridge.receive(AccessListed(found) if isinstance(found, str) else found)


async def _keys_and_links(client: Client) -> AccessListed:
    if client.is_limited:  # it may not know the access keys, and has links only if it may store
        return AccessListed((), tuple(await client.list_links()) if client.permission == "store" else ())
    keys = tuple(await client.list_access())
    return AccessListed(keys, tuple(await client.list_links()))
