"""The requests that change settings, receivers of alerts, and mutes. Each is listed among the user's actions.

The address of a receiver is a secret. Commands have "-" in its place, and messages the part that the node shows.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.texts.mute_text import describe_mute
from dfs_core.client.texts.timespec import parse_duration
from dfs_core.util.format import shell_line, shell_word, short_id
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.settings.titles import shown_value, with_title

if TYPE_CHECKING:
    from dfs_core.client import Client, Receiver, RememberedFolder
    from dfs_tui.app.event_bridge import Bridge


class Report(NamedTuple):
    """The result of a request, as the open dialog shows it."""

    text: str
    failed: bool = False


async def change_setting(bridge: Bridge, name: str, value: int, typed: str) -> Report:
    setting = with_title(name, name)

    async def change(client: Client) -> str:
        await client.change_setting(name, value)
        return f"{setting} is now {shown_value(name, value)}"

    line = f"dfs-core settings {shell_line([name, typed])}"
    return await _tracked(bridge, line, f"Changing {setting} failed", change)


async def add_receiver(bridge: Bridge, kind: str, address: str) -> Report:
    async def add(client: Client) -> str:
        return f"Added the receiver {label_of(await client.add_alert(kind, address))}"

    return await _tracked(bridge, f"dfs-core alerts add {kind} -", "Adding the receiver failed", add)


async def try_receiver(bridge: Bridge, receiver: Receiver, link: str = "") -> Report:
    """Send a test alert through the node of `link`."""

    async def send(client: Client) -> str:
        results = await client.try_alerts(receiver.id)
        if all(each.error for each in results):
            raise SourceError("; ".join(each.error for each in results))
        failures = (f"; from {node}: {error}" for each in results for node, error in each.nodes.items() if error)
        return f"A test alert was sent to {label_of(receiver)}{''.join(failures)}"

    return await _tracked(bridge, f"dfs-core alerts test {shell_word(receiver.id)}", "The test failed", send, link)


async def remove_receiver(bridge: Bridge, receiver: Receiver) -> Report:
    async def remove(client: Client) -> str:
        await client.remove_alert(receiver.id)
        return f"Alerts no longer go to {label_of(receiver)}"

    line = f"dfs-core alerts remove {shell_word(receiver.id)}"
    return await _tracked(bridge, line, "Removing the receiver failed", remove)


async def forget_folder(bridge: Bridge, folder: RememberedFolder) -> Report:
    async def forget(client: Client) -> str:
        await client.forget_folders(folder.node, folder.path)
        return f"The cluster has forgotten {folder.path} of {folder.machine}"

    line = f"dfs-core folder forget {shell_line([short_id(folder.node), folder.path])}"
    return await _tracked(bridge, line, "Forgetting the folder failed", forget)


async def mute_alerts(bridge: Bridge, kind: str, duration: str) -> Report:
    """Mute the problems of `kind` for `duration`, such as "7d"."""

    async def mute(client: Client) -> str:
        return describe_mute(await client.mute_alerts(kind, parse_duration(duration)))

    line = f"dfs-core alerts mute {shell_line([kind, '--for', duration])}"
    return await _tracked(bridge, line, "Nothing was muted", mute)


async def unmute_alerts(bridge: Bridge, kind: str) -> Report:
    async def unmute(client: Client) -> str:
        await client.unmute_alerts(kind)
        return f"{kind} is no longer muted"

    return await _tracked(bridge, f"dfs-core alerts unmute {shell_word(kind)}", "Ending the mute failed", unmute)


def label_of(receiver: Receiver) -> str:
    return f"{receiver.shown} ({receiver.kind})"


async def _tracked(
    bridge: Bridge, line: str, error_prefix: str, request: Callable[[Client], Awaitable[str]], link: str = ""
) -> Report:
    with bridge.track_action(line, error_prefix) as action:
        try:
            action.message = await bridge.source.call(request, link)
        except SourceError as error:
            action.message = f"{error_prefix}: {error}"
            action.level = Level.ERROR
            action.failed = True
    return Report(action.message, action.failed)
