"""Find out whether macOS denies a new launchd job its folders or the local network.

A command in Terminal has more permissions than the job, so only the job can try. The sync daemon opens each folder and
connects to its node when it starts, and a node dials its peers. This module waits for their results.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from pathlib import Path

from dfs_core.errors import DfsError
from dfs_core.problems import macos_privacy
from dfs_core.problems.text_parsers import names_privacy_setting
from dfs_core.sync.service.config import load_folders
from dfs_core.sync.service.state import read_state

WAIT_S = 5.0
_POLL_S = 0.2


def folders_warning(started_ms: int = 0) -> str:
    """Return what the user must allow for the sync daemon, or "". States from before `started_ms` are outdated."""
    if not macos_privacy.applies():
        return ""
    folders = [folder for folder in load_folders() if not folder.paused]
    give_up_at = time.monotonic() + WAIT_S
    while True:
        states = [read_state(folder) for folder in folders]
        tried = [state for state in states if state.state != "starting" and state.since_ms >= started_ms]
        for text in (text for state in tried for text in (state.problem, *state.problems)):
            if names_privacy_setting(text):
                return f"the sync service lacks a permission: {text}"
        if len(tried) == len(states):
            return ""
        if time.monotonic() >= give_up_at:  # the daemon blocks while macOS shows its question
            return "if macOS asks whether Python may access a folder or the local network, allow it"
        time.sleep(_POLL_S)


def peers_warning(data_dir: Path) -> str:
    """Return a warning if macOS seems to keep the running node in `data_dir` from a peer, and otherwise ""."""
    if macos_privacy.applies():
        with suppress(DfsError, TimeoutError):  # 'dfs-core doctor' reports other problems
            return asyncio.run(_blocked_peer(data_dir))
    return ""


async def _blocked_peer(data_dir: Path) -> str:
    from dfs_core.client import Client

    async with asyncio.timeout(WAIT_S), Client.connect(data_dir=data_dir) as client:
        while unreached := [member for member in await client.examine() if member.error]:
            for member in unreached:
                if names_privacy_setting(member.error):
                    return f"the service cannot reach {member.name}: {member.error}"
            await asyncio.sleep(_POLL_S)
    return ""


def start_advice() -> str:
    """Return advice for a node that did not start as a launchd job, or "" on other systems."""
    if not macos_privacy.applies():
        return ""
    places = "in Documents, Desktop or Downloads, or on an external disk"
    return f"if the data directory is {places}, add {macos_privacy.interpreter()} to {macos_privacy.DISK_ACCESS}"
