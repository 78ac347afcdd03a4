"""The action that shares folders with a device: start the drive if necessary, and create or find its access key."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import AccessEntry, InvalidInput, RunningDrive
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.texts.link_issuers import is_issuer
from dfs_core.client.texts.quota_text import quota_warnings
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.files.quota_actions import set_quota
from dfs_tui.sharing.actions import create_access
from dfs_tui.sharing.drive_setup import route_to_drive, set_drive
from dfs_tui.sharing.render import stop_question
from dfs_tui.sharing.state import (
    CreatedKey,
    DeviceLogin,
    DriveAudience,
    DriveRoute,
    Gateway,
    NewAccessKey,
    link_to_node,
    shared_address,
)
from dfs_tui.sharing.view import GatewaysPane
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge


class DeviceActions(Controller):
    """The controller that gives a browser or a phone access to folders."""

    _address = ""  # the last one that was typed, which the next device probably uses too

    def do_share_folders(self) -> None:
        from dfs_tui.sharing.device_dialog import DeviceDialog  # imported on first use, for a faster start

        if self.refuse_without_majority("share folders"):
            return
        bridge = self.bridge
        route_to, add = partial(self._route, bridge), partial(self._add, bridge)
        row = self.app.main_widget(GatewaysPane, "#gateways").selected()
        dialog = DeviceDialog(
            route_to, partial(doubts_about, bridge), add, bridge.wall, self.glyphs, partial(_listed_key, bridge)
        )
        # A device's key is limited to folders. Enter must not hand a relative the key of a backup program.
        name = row.name if isinstance(row, AccessEntry) and row.bucket and not (row.public or is_issuer(row)) else ""
        running = route_to(DriveAudience.NETWORK).running or RunningDrive()
        dialog.suggest(name, self._address or running.public_url)
        self.show_dialog(dialog)

    def ask_to_stop(self, row: Gateway) -> None:
        """Stop the drive that a node runs, after a confirmation."""
        if link := link_to_node(self.bridge.view, row.node):
            stop = Answer("Stop it", lambda: self.run(set_drive(self.bridge, link, ""), "stop drive"))
            effect = "Access keys and links stop working at this address, but stay valid for the drive's next start."
            self.confirm(*stop_question("the drive", row, effect, shared_address(self.bridge.view)), stop)
        else:
            self.show_message(f"Only a dashboard that is connected to {row.name} can stop its drive.", Level.WARNING)

    @staticmethod
    def _route(bridge: Bridge, audience: DriveAudience) -> DriveRoute:
        return route_to_drive(bridge.view, audience)

    async def _add(self, bridge: Bridge, new: NewAccessKey, route: DriveRoute) -> DeviceLogin | str:
        login = await add_device(bridge, new, route)
        if isinstance(login, DeviceLogin):
            self._address = route.address
            self.app.main_widget(GatewaysPane, "#gateways").select_key(login.created.key.access_key_id)
            self.app.access.poll_now()
        return login


def _listed_key(bridge: Bridge, name: str) -> AccessEntry | None:
    keys = bridge.view.access if isinstance(bridge.view.access, tuple) else ()
    return next((key for key in keys if key.name == name), None)


async def doubts_about(bridge: Bridge, new: NewAccessKey) -> list[str] | str:
    """Return a sentence for each effect of `new` that the user may not intend, or a message on failure."""

    async def find(client: Client) -> list[str]:
        folders = list(dict.fromkeys(folder.rstrip("/") for folder in new.buckets))
        missing = [each for each in folders if not await _is_folder(client, each)]
        names = ", ".join(f'"{each}"' for each in missing)
        doubts = [f"Not found: {names}."] if missing else []
        if not new.quota_bytes:
            return doubts
        first = folders[0]
        for each in await client.quotas():
            if each.path == first and each.quota_bytes != new.quota_bytes:
                doubts.append(f"This replaces the quota of {first}, {fmt.size(each.quota_bytes)}.")
        if first not in missing:
            doubts.append(f"The quota limits everybody who writes to {first}.")
            doubts += [f"Note: {each}." for each in await quota_warnings(client, first, new.quota_bytes)]
        return doubts

    return await bridge.result_or_error(bridge.source.call(find))


async def _is_folder(client: Client, path: str) -> bool:
    return bool((await client.page_keys(f"{path}/", limit=1, folders=True)).entries)


async def add_device(bridge: Bridge, new: NewAccessKey, route: DriveRoute) -> DeviceLogin | str:
    """Create the folders, the drive and the access key, as far as they are missing. Returns a message on failure.

    Without folders, `new` names an existing key.
    """
    from dfs_core.gateway.drive_links import fingerprint_at  # imported here for a faster start

    existing = await bridge.result_or_error(bridge.source.call(partial(_prepare, new)))
    if isinstance(existing, str):
        return existing
    # The quota comes first, so that a refusal leaves no login without one.
    if new.quota_bytes and (error := await set_quota(bridge, new.buckets[0].rstrip("/"), new.quota_bytes)):
        return error
    drive = route.running or await set_drive(bridge, route.link, f"{route.host}:{route.port}")
    if isinstance(drive, str):
        return drive
    if route.address:
        drive = RunningDrive(route.address, fingerprint_at(drive, route.address))
    created = existing or await create_access(bridge, new)
    return created if isinstance(created, str) else DeviceLogin(created, drive, is_new=existing is None)


async def _prepare(new: NewAccessKey, client: Client) -> CreatedKey | None:
    """Return the existing key that `new` names, or prepare for a new one. Raises InvalidInput if neither fits."""
    from dfs_core.gateway.drive.login_token import can_sign_in  # imported here for a faster start

    listed = next((key for key in await client.list_access() if key.name == new.name), None)
    if listed is None:
        if not new.buckets:
            raise InvalidInput(f"There is no access key called {new.name}. Type the folders for a new one.")
        await _create_top_folders(new, client)
        return None
    if new.buckets:
        advice = "Leave the folders empty to get a new code for it, or type another name."
        raise InvalidInput(f"There is already an access key called {new.name}. {advice}")
    if listed.public or not can_sign_in(key := await client.find_access(listed.access_key_id)):
        raise InvalidInput(f"The access key {new.name} cannot sign in to the drive. Type another name.")
    return CreatedKey(key, ())


async def _create_top_folders(new: NewAccessKey, client: Client) -> None:
    """Create the key's top-level folders, which nobody can do through the drive."""
    from dfs_core.client.tree import FOLDER_MODE  # imported here for a faster start

    for bucket in dict.fromkeys(folder.partition("/")[0] for folder in new.buckets):
        if not await _is_folder(client, bucket):
            if [entry.key for entry in (await client.page_keys(bucket, limit=1)).entries] == [bucket]:
                raise InvalidInput(f"{bucket} is a file, not a folder.")
            await client.store(folder_key(bucket), b"", mode=FOLDER_MODE)
