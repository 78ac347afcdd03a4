"""`dfs-core expect`: have the cluster report a backup that has stopped."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import DURATION, KEY, json_option, with_node
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.terminal import out, printable, say
from dfs_core.errors import InvalidInput
from dfs_core.model.quantities import exact_duration
from dfs_core.util.format import format_wall

if TYPE_CHECKING:
    from dfs_core.client import Client, ExpectedBackup


@click.command()
@click.argument("key", type=KEY, required=False)
@click.argument("duration", type=DURATION, required=False)
@click.option("--remove", is_flag=True, help="Stop expecting KEY. The file itself stays.")
@json_option
@with_node
async def expect(client: Client, key: str | None, duration: float | None, remove: bool, as_json: bool) -> None:
    """Report a problem if KEY gets no new version for DURATION, such as 3d.

    KEY is a file that a backup stores again after each success. While it is overdue, 'status', 'doctor' and the
    dashboard show an error, and an alert names it. Without arguments, list the expected backups.

    The time counts from when the current version was stored, by the nodes' clocks. A key that does not exist yet is due
    DURATION after it was first expected. Removing a key never postpones the problem, and may cause it at once.
    """
    if remove:
        if key is None or duration is not None:
            raise InvalidInput("--remove needs a KEY, and no DURATION")
        await client.remove_expected_backup(key)
        if not as_json:
            out(f"{printable(key)} is no longer expected")
    elif key is None:
        _show(await client.expected_backups(), as_json)
    elif duration is None:
        raise InvalidInput("DURATION is missing: add the longest time between two backups, such as 3d")
    else:
        _show([await client.expect_backup(key, duration)], as_json)


def _show(backups: list[ExpectedBackup], as_json: bool) -> None:
    if as_json:
        for backup in backups:
            out_json(backup)
    elif backups:
        out_table(("KEY", "EVERY", "LAST STORED", "DUE"), [_row(backup) for backup in backups])
    else:
        say("no backup is expected; see 'dfs-core expect --help'")


def _row(backup: ExpectedBackup) -> tuple[str, str, str, str]:
    stored = format_wall(backup.stored_ms) if backup.stored_ms else "no such key"
    due = "overdue" if backup.overdue else format_wall(backup.due_ms)
    return printable(backup.key), exact_duration(backup.every_ms // 1000), stored, due
