"""Find out whether a drain has moved all files, for the command line and the dashboard.

An empty node does not prove that: a damaged copy also leaves it, for the quarantine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.encoding.admin_messages import MemberChange
from dfs_core.model.unmovable_files import explain_unmovable, name_files
from dfs_core.problems.too_old import Absence
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client


async def describe_unmoved_files(client: Client, node: str) -> str | None:
    """Return which files keep the empty `node` from being removed, with advice, or "" if none do.

    Returns None if the cluster cannot tell yet. The text names nodes by their short ids.
    """
    preview = await client.preview_layout(MemberChange(node, state="removed"))
    if preview.lost_unknown:
        return None
    if not preview.lost_files and not preview.more_lost:
        return ""
    report = (await client.health()).report
    if not report.absent_chunks and not report.lost_chunks:  # the node may have got these files after it was counted
        return None
    others = [each for each in (await client.layout()).nodes if each.node != node]
    unreachable = [short_id(each.node) for each in others if each.capacity and not each.up]
    too_old = [short_id(peer.node) for peer in await client.peers() if peer.too_old]
    absence = Absence(
        [each for each in unreachable if each not in too_old], [each for each in unreachable if each in too_old]
    )
    files = name_files(preview.lost_files, has_more=preview.more_lost)
    return str(explain_unmovable(short_id(node), files, absence))
