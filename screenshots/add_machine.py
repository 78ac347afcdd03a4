"""Capture "To do" and the dialog that invites a machine. The practice cluster suggests nothing, and invites nobody."""

from __future__ import annotations

import os
from pathlib import Path

from dfs_core.machine.node_record import RecordedNode, system_record_path, write_record
from dfs_core.paths import default_node
from dfs_core.problems.suggestion_kinds import NO_PAGE_CHECKSUMS, NO_SERVICE, SLOW_FSYNC, UNENCRYPTED_SWAP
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
SUGGESTIONS_FOR_THIS_MACHINE = (NO_PAGE_CHECKSUMS, NO_SERVICE, SLOW_FSYNC, UNENCRYPTED_SWAP)


async def capture(directory: Path) -> None:
    """Save both pictures. The invitation is hidden."""
    await run_command("init", "--name", "desk", "--listen", f"127.0.0.1:{BASE_PORT}")
    data_dir = str(default_node())
    clock = SystemClock()
    source = connect.attached(clock, data_dir=data_dir, label="this machine")
    app = DfsApp(Bridge(source, clock), UNICODE)
    async with running_command("node", "--advertise", ADDRESS), app.run_test(size=SIZE) as pilot:
        camera = Camera(app, pilot)
        await camera.until(lambda: app.bridge.view.can_store)
        await run_command("recovery", "confirm")
        await run_command("dismiss", *(kind.name for kind in SUGGESTIONS_FOR_THIS_MACHINE))
        await camera.until_gone("problem")  # the unconfirmed sheet
        app.machine_check.check_soon()
        await camera.until_no_message()
        await camera.press("C", "j")
        await camera.until_gone("checking this machine")
        await camera.until_gone("no systemd")
        to_do = await camera.capture_at_rest()
        # The manual is for the Debian package, whose node is the system node. That changes the command to join.
        write_record(system_record_path(), RecordedNode(data_dir, user=str(os.getuid())))
        await camera.press("escape", "A", "enter")
        await camera.until_shown("sudo dfs-core join")
        assert isinstance(app.screen, InvitationDialog)
        app.screen.hide_secrets()
        await camera.until_shown(HIDDEN)
        screen = await camera.capture_at_rest()
    save_png(to_do, directory / "to-do.png")
    save_png(screen, directory / "add-machine.png")
