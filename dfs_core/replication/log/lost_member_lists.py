"""Replace member lists that vaults have received from log entries which were lost later.

A list's revision is a log index, and a vault accepts only higher ones. After a rollback of most voters, a vault may
have a revision that the log has not reached, and would ignore new members and other changes. The leader therefore fills
the log up to that index with empty entries, and then gives its own list a new revision.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from dfs_core.encoding.commands import ReviseMembers, Tick, encode_command
from dfs_core.errors import NoMajority, NotLeader, OutcomeUnknown
from dfs_core.replication.log.node_context import FullContext

CHECK_INTERVAL_S = 1.0  # matches the interval of node reports
STEP_ENTRIES = 1000
ENTRIES_MAX = 10**6  # per run of the node, because a vault is not trusted to report a real revision
_TICK = encode_command(Tick(bytes(16)))


async def replace_lost_member_lists(context: FullContext) -> None:
    """Supersede any member list that a vault has received from log entries that were lost later.

    Runs until cancelled, and acts only while this node is the leader.
    """
    consensus, entries_left = context.consensus, ENTRIES_MAX
    watch = context.watch(CHECK_INTERVAL_S)
    while True:
        await watch.wait()
        revision = _newest_revision_on_vaults(context)
        if not consensus.leads or revision <= context.members.revision:
            continue
        watch.check_soon()
        if not await _is_lost(context, revision):
            continue
        missing = max(0, revision - consensus.last_index)
        if missing >= entries_left:
            continue
        with suppress(NotLeader, NoMajority, OutcomeUnknown):  # the next leader continues
            for _ in range(min(missing, STEP_ENTRIES)):
                consensus.append([_TICK])
            entries_left -= min(missing, STEP_ENTRIES) + 1
            if missing <= STEP_ENTRIES:
                await consensus.propose(ReviseMembers(context.token(16)))


def _newest_revision_on_vaults(context: FullContext) -> int:
    reports = (context.reports.get(node) for node in context.peers.alive().intersection(context.members.layout.vaults))
    return max((report.applied for report in reports if report is not None), default=0)


async def _is_lost(context: FullContext, revision: int) -> bool:
    """Return whether a member list with this `revision` can only have come from lost entries."""
    if not await context.consensus.catch_up():
        return False
    catalog = context.catalog
    return await asyncio.to_thread(lambda: catalog.layout().revision < revision)
