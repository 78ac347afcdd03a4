"""The files, programs and accounts of this machine that the systemd and launchd services both use."""

from __future__ import annotations

import os
import pwd
import subprocess
from collections.abc import Sequence
from pathlib import Path

from dfs_core.disk.whole_files import read_whole_text
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.local.service_plan import MADE_BY

COMMAND_TIMEOUT_S = 90.0  # stopping a node takes up to a minute


def run_program(
    command: Sequence[str], timeout_s: float = COMMAND_TIMEOUT_S
) -> subprocess.CompletedProcess[str] | None:
    """Run a command and capture its output. Returns None if it could not be started or timed out."""
    try:
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout_s)
    except (OSError, subprocess.TimeoutExpired):
        return None


def write_service_file(path: Path, content: bytes, mode: int = 0o644) -> None:
    if path.exists():
        check_ours(path)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(
            path, "wb", opener=lambda name, flags: os.open(name, flags, mode)
        ) as file:  # never readable by others
            os.fchmod(file.fileno(), mode)
            file.write(content)
    except PermissionError as error:
        raise ConfigError(f"{path}: only an administrator can write it: run the same command with sudo") from error


def delete_service_file(path: Path) -> None:
    try:
        path.unlink()
    except PermissionError as error:
        raise ConfigError(f"{path}: only an administrator can delete it: run the same command with sudo") from error


def check_ours(path: Path) -> None:
    if MADE_BY not in read_whole_text(path):
        raise InvalidInput(f"{path} was not written by dfs: move it away first, or choose another --unit")


def user_home() -> Path:
    try:
        return Path.home()
    except RuntimeError:
        raise InvalidInput("this user has no home directory for user services: use --system") from None


def user_name() -> str:
    return pwd.getpwuid(os.geteuid()).pw_name


def owner_name(directory: Path) -> str:
    owner = directory.stat().st_uid
    try:
        return pwd.getpwuid(owner).pw_name
    except KeyError:
        return str(owner)


def number(text: str | None, default: int) -> int:
    return int(text) if text and text.isdigit() else default
