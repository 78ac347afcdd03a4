"""Ask whether to give up all lost files, and do it, for `lost --give-up-all` and `recovery lift`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.cli.progress import PeriodicProgress
from dfs_core.cli.run import OK, PARTIAL
from dfs_core.cli.terminal import confirmed, out, printable, say
from dfs_core.client.api.administration import all_readable
from dfs_core.client.operations.lost_files import (
    LostFiles,
    give_up_lost_files,
    is_deletion_paused,
    survey_lost_files,
)
from dfs_core.client.texts import lost_files_text as texts
from dfs_core.errors import Refused
from dfs_core.model.members.member import require_permission

if TYPE_CHECKING:
    from dfs_core.client import Client


async def give_up_all(client: Client, *, yes: bool) -> int:
    """Run `lost --give-up-all`, and return its exit code."""
    await require_deletions_allowed(client)
    lost = await survey_lost_files(client)
    if not lost.versions:
        out(texts.nothing_lost_text(lost))
        return PARTIAL if lost.is_uncertain else OK
    if not confirm_giving_up(lost, yes=yes):
        out("not confirmed: nothing was changed")
        return PARTIAL
    return await give_up(client, lost)


async def require_deletions_allowed(client: Client) -> None:
    """Raise the error with which giving up would fail, so that the user is not asked in vain."""
    require_permission(client.permission, "manage")
    if await is_deletion_paused(client):
        raise Refused("held", texts.DELETION_PAUSED)


async def survey(client: Client) -> LostFiles:
    """Count the lost files for an offer that nobody has asked for. The slow search is skipped in a readable cluster."""
    if all_readable((await client.health()).report):
        return LostFiles()
    return await survey_lost_files(client)


def confirm_giving_up(lost: LostFiles, *, yes: bool = False) -> bool:
    """Print what is lost and what giving up means, and ask unless `yes` is set. The default answer is no."""
    for line in texts.question_lines(lost):
        say(printable(line))
    return yes or confirmed(texts.question_title(lost))


async def give_up(client: Client, lost: LostFiles) -> int:
    """Give up the files of the survey `lost`, print the result, and return the exit code."""
    progress = PeriodicProgress("lost version", "deleted")
    outcome = await give_up_lost_files(
        client, lost, progress, lambda intact: out(printable(texts.intact_version_text(intact)))
    )
    out(texts.outcome_text(outcome))
    for failure in outcome.failures:
        say(printable(failure))
    if not outcome.left:
        return OK
    say(texts.left_text(outcome))
    return PARTIAL
