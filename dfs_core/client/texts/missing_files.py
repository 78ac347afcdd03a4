"""Describe missing and recovered files, for the command line and the dashboard."""

from __future__ import annotations

from datetime import datetime

import msgspec

from dfs_core.encoding.admin_messages import MissingFilesFound
from dfs_core.util.format import counted

THEFT_TIME = "When did it happen? If in doubt, give an earlier time, such as 2026-12-01 18:00, or 2d for two days ago"

# Within the directory of the lost files, this one has those whose name is taken. A shell's * does not match it.
TAKEN_DIRECTORY = ".name-taken"


class LostFilesWritten(msgspec.Struct, frozen=True):
    """The result of `recovery files --lost --to`, as --json prints it."""

    files: int
    bytes: int
    to_store: int
    name_taken: int
    failed: int
    in_history: int
    restore_commands: list[str]


def _time(wall_ms: int) -> str:
    return f"{datetime.fromtimestamp(wall_ms // 1000):%Y-%m-%d %H:%M:%S}"


def restored_state_text(found: MissingFilesFound) -> str:
    """Return the line that says what a restore has lost without a trace, or "" if the recovery was no restore."""
    if not found.restored_ms:
        return ""
    return f"the restored state is from {_time(found.restored_ms)}: later files, links and settings are gone"


def missing_summary(found: MissingFilesFound, named: int | None = None) -> str:
    """Return the line that counts the files. It says that nothing is missing only if everything was checked.

    `named` is the number of files that the user sees, if those are not `found.files`.
    """
    named = len(found.files) if named is None else named
    since = f" since the snapshot of {_time(found.arrived_ms)}" if found.arrived_ms else ""
    if found.total:
        unnamed = f"; the first {named:,} are named" * (found.total > named)
        return f"{counted(found.total, 'file')} {'changed' if since else 'missing'}{since}{unnamed}"
    if found.unchecked:
        return "not everything is checked, so files may be missing"
    if found.restored_ms:
        return f"nothing is missing up to {_time(found.restored_ms)}"
    return f"nothing is missing{since}"


def recovery_arguments(found: MissingFilesFound) -> list[str]:
    """Return the options of `recovery files` that select the snapshot with which the cluster was compared."""
    sources = [word for address in found.vaults for word in ("--from", address)]
    return [*sources, "--at", f"{_time(found.arrived_ms)}.{found.arrived_ms % 1000:03}"]
