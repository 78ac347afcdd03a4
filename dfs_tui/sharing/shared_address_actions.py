"""The actions that set and remove the cluster's shared address, let machines take it, and replace its authority."""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import SharedAddress
from dfs_core.client.texts.shared_address_text import NO_AUTHORITY, REPLACEMENT_EFFECTS
from dfs_core.util.format import shell_line
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.sharing.drive_setup import change_setting
from dfs_tui.sharing.state import shared_address
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_INSTALLS = (
    "This starts keepalived, which gives the address to this machine whenever no other has it. It needs the package"
    " keepalived, and leaves your own configuration of keepalived alone.",
    "Do this on each machine with a drive or an S3 gateway.",
)
_UNINSTALLS = ("This removes the service dfs-address. If this machine has the address, another one takes it.",)


class SharedAddressActions(Controller):
    """The controller of the shared address."""

    def do_shared_address(self) -> None:
        from dfs_tui.sharing.shared_address_dialog import SharedAddressDialog  # imported on first use

        if not self.refuse_without_majority("change the shared address"):
            view, change = self.bridge.view, partial(set_shared_address, self.bridge)
            peers = view.reference.peers if view.reference else []
            self.show_dialog(SharedAddressDialog(shared_address(view), peers, change, self.glyphs))

    def can_install_address(self) -> bool:
        return bool(shared_address(self.bridge.view).address)

    def do_install_address(self) -> None:
        report = self.bridge.view.reference
        if report is None or not self.can_install_address():
            self.show_message("The cluster has no shared address: set one first.", Level.WARNING)
        else:
            command = self._on_full_node("install")
            if not command.machine:  # root has another default node
                command = command._replace(arguments=(*command.arguments, "--data-dir", report.data_dir))
            self.app.terminal.offer("Let this machine take the shared address", _INSTALLS, command, harmless=False)

    def do_uninstall_address(self) -> None:
        title = "Keep the shared address off this machine"
        self.app.terminal.offer(title, _UNINSTALLS, self._on_full_node("uninstall"), harmless=False)

    def _on_full_node(self, verb: str) -> CoreCommand:
        command = CoreCommand(("shared-address", verb), sudo=True, selects_node=False)
        if self.app.terminal.is_remote or self.bridge.view.is_of_vault:
            return command._replace(machine="the machine of a full node")
        return command._replace(sudo=os.geteuid() != 0)

    def can_replace_authority(self) -> bool:
        return bool(shared_address(self.bridge.view).authorities)

    def do_replace_authority(self) -> None:
        if not self.can_replace_authority():
            self.show_message(f"{NO_AUTHORITY.capitalize()}.", Level.WARNING)
        elif not self.refuse_without_majority("replace the authority"):
            bridge = self.bridge
            replace = Answer("Replace it", lambda: self.run(replace_authority(bridge), "replace authority"))
            self.confirm("Replace the authority of the shared address?", REPLACEMENT_EFFECTS, replace, danger=True)


async def set_shared_address(bridge: Bridge, address: str, name: str) -> SharedAddress | str:
    """Set the shared address, or remove it if `address` is empty. Returns a message on failure."""
    words = ["set", address, *["--name", name] * bool(name)] if address else ["unset"]
    return await change_setting(
        bridge,
        "",
        lambda client: client.set_shared_address(address, name) if address else client.unset_shared_address(),
        line=f"dfs-core shared-address {shell_line(words)}",
        failed="The shared address was not changed",
        done=lambda shared: f"The shared address is {shared.host}" if shared.host else "Removed the shared address",
    )


async def replace_authority(bridge: Bridge) -> SharedAddress | str:
    """Replace the authorities of the shared address. Returns a message on failure."""
    return await change_setting(
        bridge,
        "",
        lambda client: client.replace_shared_authority(),
        line="dfs-core shared-address replace-authority --yes",
        failed="The authority was not replaced",
        done=lambda _: "Replaced the authority of the shared address; every device needs the new one",
    )
