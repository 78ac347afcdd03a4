"""Fill a cluster with files, and capture the views of its dashboard."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from subprocess import DEVNULL

from dfs_core.client import Client
from dfs_core.client.sync_service.add import add as add_to_list
from dfs_core.client.sync_service.add import examine, new_synced_folder

from .camera import BASE_PORT, Camera, open_dashboard
from .rendering import Screen
from .sample_files import FILES, NEW_PHOTOS, write_files

SIZE = (120, 32)
OTHER_VIEWS = {
    "peers": "2 tab",
    "repair": "tab",
    "logs": "6",
    "timeline": "right_square_bracket",
    "activity": "right_square_bracket",
    "help": "question_mark",
}
Screens = dict[str, Screen]


async def capture_views(screens: Screens, others: Screens | None) -> None:
    """Add the pictures of the manual to `screens`, and those of OTHER_VIEWS to `others` if it is given."""
    home = Path.home()
    write_files(home, FILES)
    async with open_dashboard(SIZE) as camera:
        await run_command("recovery", "confirm")
        for name in ("backups", "music", "photos"):
            await _store(camera, home / name)
        await _upload(camera, screens)
        await _files(camera, screens)
        await _add_synced_folders()
        async with running_command("folder", "run"):  # to the end, or the later pictures would report them
            await _sync(camera, screens)
            await _sharing(camera, screens)
            await _space(camera, screens)
            await _failure(camera, screens)
            if others is not None:
                for name, keys in OTHER_VIEWS.items():
                    await camera.press(*keys.split())
                    others[name] = await camera.capture()


async def _start(*arguments: str) -> asyncio.subprocess.Process:
    command = (sys.executable, "-m", "dfs_core", *arguments)
    return await asyncio.create_subprocess_exec(*command, stdin=DEVNULL, stdout=DEVNULL)


async def run_command(*arguments: str) -> None:
    if await (await _start(*arguments)).wait():
        raise RuntimeError(f"dfs-core {' '.join(arguments)} failed")


@contextlib.asynccontextmanager
async def running_command(*arguments: str) -> AsyncIterator[None]:
    process = await _start(*arguments)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.wait()


async def _store(camera: Camera, path: Path) -> None:
    await camera.drop(path)
    await _confirm_upload(camera)
    await camera.until(lambda: not camera.transferring)


async def _confirm_upload(camera: Camera) -> None:
    before = set(camera.app.bridge.transfers)
    await camera.press("enter")
    await camera.until(lambda: set(camera.app.bridge.transfers) - before)


async def _upload(camera: Camera, screens: Screens) -> None:
    write_files(Path.home(), NEW_PHOTOS)
    await camera.drop(Path.home() / "photos")
    screens["store"] = await camera.capture()
    await _confirm_upload(camera)
    await camera.until(lambda: not camera.transferring)
    await camera.drop(Path.home() / "films")
    await _confirm_upload(camera)
    await camera.press("1")
    await camera.until(lambda: any(each.done_bytes > 150e6 for each in camera.app.bridge.transfers.values()))
    screens["home"] = await camera.capture()
    await camera.press("5")
    screens["transfers"] = await camera.capture()
    await camera.until(lambda: not camera.transferring)
    await camera.press("2")
    await camera.until_no_message()
    screens["nodes"] = await camera.capture_at_rest()


async def _files(camera: Camera, screens: Screens) -> None:
    await camera.press("4", "G", "enter")
    await camera.until_shown("Files ▸ photos/")
    await camera.press("g", "j", "enter")
    await camera.until_shown("alps-008.jpg")
    await camera.press("j", "j")
    await camera.until_shown("▀▀▀▀")  # the preview
    screens["files"] = await camera.capture_at_rest()


async def _add_synced_folders() -> None:
    async with Client.connect() as client:  # not with `dfs-core folder add`, which would install a service
        for name in ("Documents", "Notes"):
            add_to_list((await examine(client, new_synced_folder(Path.home() / name, name))).folder)


async def _sync(camera: Camera, screens: Screens) -> None:
    await camera.press("3")
    await camera.until(lambda: "Notes/recipes.odt" in camera.app.bridge.keys.entries)
    await camera.until_shown("3 on both sides")
    await asyncio.sleep(3)  # for the state of the second folder
    screens["sync"] = await camera.capture_at_rest()


async def _sharing(camera: Camera, screens: Screens) -> None:
    await run_command("access", "create", "backup", "--bucket", "restic", "--objects-only")
    await run_command("access", "create", "photo-frame", "--bucket", "photos", "--read-only")
    await run_command("share", "music", "--endpoint", "https://files.example.org")
    async with running_command("serve", "s3", "--listen", f"127.0.0.1:{BASE_PORT + 60}"):
        await camera.press("7")
        await camera.until_shown("photo-frame")
        await camera.until_shown("http://127.0.0.1")
        screens["sharing"] = await camera.capture_at_rest()


async def _space(camera: Camera, screens: Screens) -> None:
    await run_command("rm", "films/birthday.mp4")
    await camera.until(lambda: "films/birthday.mp4" not in camera.app.bridge.keys.entries)
    await asyncio.sleep(3)  # otherwise the view says that its figures are out of date
    await camera.press("u")
    await camera.until_shown("measured at")
    screens["space"] = await camera.capture_at_rest()


async def _failure(camera: Camera, screens: Screens) -> None:
    await camera.press("2", "G", "ctrl+k")
    await camera.until(lambda: len(camera.app.screen_stack) > 1)
    await asyncio.sleep(1)  # a dialog ignores keys at first
    await camera.press("x", "1")
    await camera.until(lambda: 2 in camera.app.bridge.keys.by_copies)
    await camera.until_no_message()
    screens["node-down"] = await camera.capture_at_rest()
