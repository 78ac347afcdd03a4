"""Turn the refusal of a second storing node (`copies_guard.py`) into commands that run as they stand."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from dfs_core.cli.command_hints import retyped, with_commands
from dfs_core.errors import NotAllowed
from dfs_core.limits import MIB
from dfs_core.problems.advice import Explanation
from dfs_core.replication.log.copies_guard import LOWER_COPIES, RAISE_COPIES
from dfs_core.server.config import NodeConfig
from dfs_core.server.creation.cluster_init import capacity_to_offer
from dfs_core.util.sudo import sudo_user


@contextmanager
def naming_remedies(
    invitation: str, data_dir: Path, chunks: str | None, *, away_s: float, as_json: bool
) -> Iterator[None]:
    """Replace the advice of such a refusal by variants of the running `join`, whose argument is `invitation`.

    With `as_json`, the error stays one line, because a program such as `local add` passes it on.
    """
    try:
        yield
    except NotAllowed as error:
        if error.second_copy_bytes and not as_json:
            is_on_disk = not NodeConfig.load(data_dir, {"chunks": chunks}).chunks
            _add_commands(error, invitation, bool(away_s), capacity_to_offer(data_dir, None) if is_on_disk else None)
        raise


def _add_commands(error: NotAllowed, invitation: str, is_intermittent: bool, disk_room: int | None) -> None:
    """Add the commands, the safest one first. `disk_room` is None if the chunks go to object storage."""

    def join(add: Sequence[str] = (), drop: Sequence[str] = ()) -> str:
        return f"{'sudo ' if sudo_user() else ''}{retyped(invitation, add=add, drop=drop)}"

    needed = error.second_copy_bytes
    fits = disk_room is None or disk_room >= needed
    if fits and not is_intermittent:
        commands = {"offer enough room": join(add=("--capacity", f"{(disk_room or needed) // MIB}M"))}
    else:
        commands = {"join without storing any copies": join(add=("--capacity", "0"))}
    if fits and is_intermittent:
        commands["hold the second copy, if this machine stays on"] = join(drop=["--away"])
    commands["keep 1 copy anyway, first run on a full node"] = RAISE_COPIES
    with_commands(error.reword(Explanation(error.problem)), commands)
    error.add_note(f"then here: {join()}")
    error.add_note(f"and then on the full node: {LOWER_COPIES}")
