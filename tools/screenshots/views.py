"""Build the cluster of a household, use it, lose it, and capture the views of its dashboard on the way."""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
from pathlib import Path

from dfs_core.client import Client
from dfs_core.machine.node_record import RecordedNode, system_record_path, write_record
from dfs_core.paths import default_node
from dfs_core.problems.suggestion_kinds import NO_PAGE_CHECKSUMS, NO_SERVICE, SLOW_FSYNC, UNENCRYPTED_SWAP
from dfs_core.sync.service.add import add as add_to_list
from dfs_core.sync.service.add import examine, new_synced_folder
from dfs_tui.cluster import connect
from dfs_tui.cluster.source import SystemClock

from . import sample_files
from .camera import Camera, open_dashboard
from .household import ATTIC, CELLAR, DESK, MACHINES, SHARED_ADDRESS, Machine, connected_machines
from .rendering import Screen
from .sample_files import write_files

SIZE = (120, 32)
SPACE_SIZE = (120, 28)  # this view has fewer lines
OTHER_VIEWS = {
    "peers": "2 tab",
    "repair": "tab",
    "logs": "6",
    "timeline": "right_square_bracket",
    "activity": "right_square_bracket",
    "help": "question_mark",
}
SUGGESTIONS_FOR_THIS_MACHINE = (NO_PAGE_CHECKSUMS, NO_SERVICE, SLOW_FSYNC, UNENCRYPTED_SWAP)
ACCESS_KEYS = (
    "anna-phone --bucket photos",
    "ben-laptop --bucket restic --no-delete",
    "photo-frame --bucket photos/2025/ --read-only",
    "scanner --bucket scans --write-only",
)
LINKS = {"photos/2024": "30d", "music": "7d"}
Screens = dict[str, Screen]


async def capture_views(screens: Screens, others: Screens | None) -> None:
    """Add the pictures of the manual to `screens`, and those of OTHER_VIEWS to `others` if it is given."""
    write_files(Path.home(), sample_files.FILES | sample_files.SYNCED | sample_files.NEW_FILMS)
    async with connected_machines():
        await _capture_views(screens, others)


async def _capture_views(screens: Screens, others: Screens | None) -> None:
    await DESK.dfs("init", "--name", DESK.name, "--capacity", DESK.capacity)
    data_dir = str(default_node())
    nodes = {DESK: await DESK.start_node()}
    await DESK.dfs("recovery", "confirm")
    await DESK.dfs("dismiss", *(kind.name for kind in SUGGESTIONS_FOR_THIS_MACHINE))
    nodes[ATTIC] = await ATTIC.join(json.loads(await DESK.dfs("invite", "--json"))["line"])
    source = connect.attached(SystemClock(), data_dir=data_dir, label="this machine")
    async with open_dashboard(source, SIZE) as camera:
        for name in _folders_of(sample_files.FILES):
            await _store(camera, Path.home() / name)
        nodes[CELLAR] = await _add_cellar(camera, screens, data_dir)
        await camera.until(lambda: camera.is_complete(len(MACHINES)))
        await _to_do(camera, screens)
        await _add_synced_folders()
        await DESK.start(sys.executable, "-m", "dfs_core", "folder", "run")
        await _sync(camera, screens)
        await _upload(camera, screens)
        await _files(camera, screens)
        await _space(camera, screens)
        await _nodes(camera, screens)
        await _sharing(camera, screens)
        if others is not None:
            for name, keys in OTHER_VIEWS.items():
                await camera.press(*keys.split())
                others[name] = await camera.capture()
            await camera.press("escape")
        await _failure(camera, screens, nodes)
        await _recovery(camera, screens, nodes)


def _folders_of(files: sample_files.Files) -> list[str]:
    return list(dict.fromkeys(directory.partition("/")[0] for directory in files))


async def _store(camera: Camera, path: Path) -> None:
    await camera.drop(path)
    await _confirm_upload(camera)
    await camera.until(lambda: not camera.transferring)


async def _confirm_upload(camera: Camera) -> None:
    before = set(camera.app.bridge.transfers)
    await camera.press("enter")
    await camera.until(lambda: set(camera.app.bridge.transfers) - before)


async def _add_cellar(camera: Camera, screens: Screens, data_dir: str) -> asyncio.subprocess.Process:
    """Capture the dialog before and after cellar joins. The invitation is used up then, so it need not be hidden."""
    # The manual is for the Debian package, whose node is the system node. That changes the command to join.
    write_record(system_record_path(), RecordedNode(data_dir, user=str(os.getuid())))
    await camera.until_no_message()
    await camera.press("1", "A")
    await camera.until_dialog()
    await camera.press("enter")
    await camera.until_shown("sudo dfs-core join")
    invitation = await camera.capture_dialog()
    await camera.press("c")
    system_record_path().unlink()
    node = await CELLAR.join(camera.app.clipboard)
    await camera.until(lambda: re.search(r"\d{3} MiB of about|holds its share", camera.text()))
    screens["add-machine"] = [*invitation, *await camera.capture_dialog()]
    await camera.press("escape")
    return node


async def _to_do(camera: Camera, screens: Screens) -> None:
    camera.app.machine_check.check_soon()
    await camera.until_no_message()
    await camera.press("1", "C")
    await camera.until_gone("checking this machine")
    await camera.until_gone("no systemd")
    screens["to-do"] = await camera.capture_at_rest()
    await camera.press("escape")


async def _add_synced_folders() -> None:
    async with Client.connect() as client:  # not with `dfs-core folder add`, which would install a service
        for name in _folders_of(sample_files.SYNCED):
            add_to_list((await examine(client, new_synced_folder(Path.home() / name, name))).folder)


def _is_in_sync(camera: Camera) -> bool:
    return camera.text().count("✓ both sides are the same") == len(_folders_of(sample_files.SYNCED))


async def _sync(camera: Camera, screens: Screens) -> None:
    await camera.press("3")
    await camera.until(lambda: _is_in_sync(camera))
    write_files(Path.home(), sample_files.EDITED)
    (Path.home() / "Documents/car/old insurance.pdf").unlink()
    scan = Path.home() / "scans/scan-001.pdf"
    await ATTIC.dfs("put", str(scan), "Documents/school/report.pdf")
    await camera.until_shown("school/report.pdf")
    await camera.until(lambda: _is_in_sync(camera))
    await asyncio.sleep(3)  # for the list of changes
    screens["sync"] = await camera.capture_at_rest()


async def _upload(camera: Camera, screens: Screens) -> None:
    await camera.press("1")
    write_files(Path.home(), sample_files.NEW_PHOTOS)
    await camera.drop(Path.home() / "photos")
    screens["store"] = await camera.capture()
    await _confirm_upload(camera)
    await camera.until(lambda: not camera.transferring)
    write_files(Path.home(), sample_files.NEW_BACKUPS)
    await _store(camera, Path.home() / "backups")
    await DESK.dfs("get", "-r", "videos", "-o", str(Path.home() / "Downloads"))
    await camera.until_gone("Missing copies")  # since cellar has joined
    await camera.drop(Path.home() / "films")
    earlier = set(camera.app.bridge.transfers)
    await _confirm_upload(camera)
    (films,) = set(camera.app.bridge.transfers) - earlier
    await camera.until(lambda: camera.app.bridge.transfers[films].done_bytes > 200e6)
    await camera.until_shown("ETA")
    screens["home"] = await camera.capture()
    await camera.press("5")
    screens["transfers"] = await camera.capture()
    await camera.until(lambda: not camera.transferring)


async def _files(camera: Camera, screens: Screens) -> None:
    await camera.press("4", "G", "k", "k", "enter")
    await camera.until_shown("Files ▸ photos/")
    await camera.press("g", "j", "enter")
    await camera.until_shown("alps-008.jpg")
    await camera.press(*"jjjj")
    await camera.until_shown("▀▀▀▀")  # the preview
    await camera.until_no_message()
    screens["files"] = await camera.capture_at_rest()


async def _space(camera: Camera, screens: Screens) -> None:
    removed = ("videos/concert.mp4", "videos/first snow.mp4", "scans/scan-002.pdf", "backups/etc.tar.zst")
    await DESK.dfs("rm", *removed)
    await camera.until(lambda: not any(key in camera.app.bridge.keys.entries for key in removed))
    await asyncio.sleep(3)  # otherwise the view says that its figures are out of date
    await camera.press("u")
    await camera.until_shown("measured at")
    await camera.press("j", "j")
    await camera.resize(SPACE_SIZE)
    screens["space"] = await camera.capture_at_rest()
    await camera.resize(SIZE)
    await camera.press("escape")


async def _nodes(camera: Camera, screens: Screens) -> None:
    await camera.press("2")
    await camera.until_gone("Counting the copies")
    await camera.until(lambda: camera.is_complete(len(MACHINES)))
    await camera.until_no_message()
    screens["nodes"] = await camera.capture_at_rest()


async def _sharing(camera: Camera, screens: Screens) -> None:
    await DESK.dfs("shared-address", "set", SHARED_ADDRESS)
    report = camera.app.bridge.view.reference
    assert report
    for machine in MACHINES:
        await machine.start_keepalived(report.cluster)
    for key in ACCESS_KEYS:
        await DESK.dfs("access", "create", *key.split())
    await camera.press("7")
    await camera.until(lambda: re.search(r"; \w+(,| and) \w+ can take", camera.text()))
    for folder, duration in LINKS.items():
        await DESK.dfs("share", folder, "--for", duration)
    await camera.until_shown(f"{len(LINKS)} links")
    screens["sharing"] = await camera.capture_at_rest()


async def _failure(camera: Camera, screens: Screens, nodes: dict[Machine, asyncio.subprocess.Process]) -> None:
    await camera.press("1")
    nodes[CELLAR].kill()
    await camera.until(lambda: 2 in camera.app.bridge.keys.by_copies)
    await camera.until_shown("DEGRADED")
    await camera.until_shown("✖")  # at first, the node is only a suspect
    await camera.until_no_message()
    screens["node-down"] = await camera.capture_at_rest()


async def _recovery(camera: Camera, screens: Screens, nodes: dict[Machine, asyncio.subprocess.Process]) -> None:
    """Lose the second machine too, and go on with desk alone."""
    nodes[ATTIC].kill()
    nodes[DESK].terminate()
    await nodes[DESK].wait()
    await DESK.dfs("recovery", "force-quorum", "--yes", "--destroyed", ATTIC.name, "--destroyed", CELLAR.name)
    await DESK.start_node()
    await camera.until_shown("Recovery, step")
    await camera.until_no_message()
    await camera.press("C")
    await camera.until_dialog()
    await camera.select("Recovery, step")
    await camera.press("enter")
    await camera.until_shown("Check the files, and finish")
    await asyncio.sleep(5)  # for the check whether files are missing
    screens["recovery"] = await camera.capture_dialog()
