"""Capture "To do" and the dialog that invites a machine. The practice cluster suggests nothing, and invites nobody."""

from __future__ import annotations

from pathlib import Path

from dfs_core.paths import default_node
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster import connect
from dfs_tui.cluster.source import SystemClock
from dfs_tui.nodes.invitation_dialog import HIDDEN, InvitationDialog
from dfs_tui.widgets.cells import UNICODE

from .camera import BASE_PORT, Camera
from .rendering import save_png
from .views import run_command, running_command

SIZE = (100, 26)
ADDRESS = "192.168.1.20:7420"  # only shown: the node has no peers that would dial it


async def capture(directory: Path) -> None:
    """Save both pictures. The invitation is hidden."""
    await run_command("init", "--name", "desk", "--listen", f"127.0.0.1:{BASE_PORT}")
    clock = SystemClock()
    source = connect.attached(clock, data_dir=str(default_node()), label="this machine")
    app = DfsApp(Bridge(source, clock), UNICODE)
    async with running_command("node", "--advertise", ADDRESS), app.run_test(size=SIZE) as pilot:
        camera = Camera(app, pilot)
        await camera.until(lambda: app.bridge.view.can_store)
        await run_command("recovery", "confirm")
        await camera.until_gone("recovery sheet")
        await camera.until_no_message()
        await camera.press("C", "j")
        await camera.until_gone("checking this machine")
        to_do = await camera.capture()
        await camera.press("escape", "A", "enter")
        await camera.until_shown("dfs1-")
        assert isinstance(app.screen, InvitationDialog)
        app.screen.hide_secrets()
        await camera.until_shown(HIDDEN)
        await camera.until_gone("CPU")  # the start of the node may have caused a warning
        screen = await camera.capture()
    save_png(to_do, directory / "to-do.png")
    save_png(screen, directory / "add-machine.png")
