"""Leave out of a sync the stored symlinks that this machine does not create.

A symlink is withheld if it may lead out of the synced folder and the user has not allowed that, or if the disk has no
symlinks. It stays in the cluster. Its absence from the disk is neither a failure nor a deletion, but it follows a
directory that the user renames or deletes. The first run of a backup withholds nothing, unless a download preceded it.
"""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Collection, Container

from dfs_core.client.filename_key_mapping import file_name
from dfs_core.client.transfers.download_symlinks import is_symlink_target, may_lead_outside
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.steps import HoldReason, Plan, Step, SyncAction, holding
from dfs_core.util.format import counted

_OUTSIDE = "which may lead out of the folder; the option --outside-links creates such symlinks"


async def withhold_links(seen: Observation, plan: Plan, unsupported: Container[str]) -> None:
    """Hold the steps that would create a withheld symlink, or remove it because it is absent.

    `unsupported` are the keys whose disk has no symlinks.
    """
    links = [step for step in plan.steps if concerns_absent_link(step)]
    if links and seen.is_backup:
        # Without a sync base, a backup mirrors its directory, as after a restore to an earlier time.
        is_mirror = not seen.base.was_synced and not await asyncio.to_thread(
            seen.base.has, seen.root.key, or_below=True
        )
        asked_about = await asyncio.to_thread(seen.base.guard_records)
        links = [step for step in links if not is_mirror and step.pair.key not in asked_about]
    if not links:
        return
    # The download reports a symlink that cannot be read.
    texts = await seen.cluster.link_texts([step.pair.entry for step in links if step.pair.entry])
    deleted = [step.pair.key for step in plan.steps if step.action is SyncAction.DELETE]
    plan.withheld_links = reasons = await asyncio.to_thread(_find_withheld, seen, texts, deleted, unsupported)
    if reasons:
        key = min(reasons)
        more = f" (and {counted(len(reasons) - 1, 'other symlink')})" if len(reasons) > 1 else ""
        plan.notices.append((key, f"the symlink {key}{more} is not created here: {reasons[key]}"))
    absent = {step.pair.key for step in links if step.pair.found is None and step.pair.key in reasons}
    plan.steps = holding(plan.steps, absent, HoldReason.WITHHELD_LINK)


def without_replacements(steps: list[Step], withheld: Container[str]) -> list[Step]:
    """Delete the outdated local files that withheld symlinks would replace. The steps must have their preconditions."""
    return [
        step._replace(action=SyncAction.DELETE)
        if step.action is SyncAction.RETRIEVE and step.expects is not None and step.pair.key in withheld
        else step
        for step in steps
    ]


def _find_withheld(
    seen: Observation, texts: dict[str, str], deleted: Collection[str], unsupported: Container[str]
) -> dict[str, str]:
    """Return the reason for each withheld symlink among `texts`, their targets by key. Does blocking I/O."""
    root = disk.split(seen.folder)[0]

    def path_of(key: str) -> str:
        names = seen.key_on_disk(key).removeprefix(f"{seen.root.key}/").split("/")
        return str(root.joinpath(*map(file_name, names)))

    # The result must not depend on which other symlinks arrive in the same pass. They all count as absent, since
    # each one that is created stays inside.
    absent = dict.fromkeys(map(path_of, (*texts, *deleted)), "")
    reasons = {}
    for key, text in texts.items():
        path = path_of(key)
        if not is_symlink_target(text):
            reasons[key] = f"its target {text!r} is not a path"
        elif not seen.options.policy.outside_links and may_lead_outside(str(root), path, text, absent):
            reasons[key] = f"it points to {text!r}, {_OUTSIDE}"
        elif key in unsupported:
            reasons[key] = "this disk does not support symlinks"
    return reasons


def concerns_absent_link(step: Step) -> bool:
    """Return whether the step would create a stored symlink, or remove one that this machine never had."""
    entry = step.pair.entry
    if entry is None or not stat.S_ISLNK(entry.mode):
        return False
    if step.action is SyncAction.REMOVE:
        return step.never_shared or (step.base is not None and step.base.version != entry.version)
    return step.action in (SyncAction.RETRIEVE, SyncAction.CONFLICT)
