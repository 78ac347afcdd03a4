"""Keep a private S3 object private if its local file was renamed, and is uploaded because its key cannot be moved.

That happens if the new name has a key already, or the old key has changed meanwhile.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict

from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.errors import FileUnusable
from dfs_core.model.s3.object_acl import inherited_acl
from dfs_core.sync.batch_listing_and_hashing import local_hash
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import Step, SyncAction


async def with_inherited_acls(seen: Observation, steps: list[Step]) -> list[Step]:
    """Give each upload the ACL of the key under which its file was last synced."""
    uploads = [step for step in steps if step.action is SyncAction.STORE and step.source is None and step.size]
    earlier = defaultdict[tuple[int, int], list[tuple[str, str]]](list)  # keys and hashes, by size and mtime
    for step in steps if uploads else ():
        if step.base is not None and step.action is not SyncAction.AGREE:
            earlier[step.base.size, step.base.mtime_ns].append((step.pair.key, step.base.hash))
    changed: dict[str, Step] = {}

    async def inherit(step: Step) -> None:
        key, found, _ = step.pair
        assert found is not None
        others = [one for one in earlier.get((step.size, found.facts.st_mtime_ns), ()) if one[0] != key]
        content = None
        with contextlib.suppress(FileUnusable, OSError):  # the upload reports it
            content = await local_hash(found) if others else None
        for old in (old for old, old_content in others if old_content == content):
            versions = (one for one in await seen.cluster.history(old) if one.hash == content)
            if (last := next(versions, None)) is not None and (acl := inherited_acl(last.attributes)):
                changed[key] = step._replace(attributes=acl)
                return

    await run_concurrently(as_async(uploads if earlier else ()), inherit)
    return [changed.get(step.pair.key, step) for step in steps] if changed else steps
