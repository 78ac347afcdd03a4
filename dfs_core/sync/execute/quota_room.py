"""Let a sync remove keys before its uploads, if a folder's quota would otherwise refuse the uploads.

Removals usually come last, because a deleted file may have been renamed and edited, and its content must not be missing
from the cluster meanwhile. The old file is then called the *predecessor* of the new one (`plan.predecessors`). In a
full folder, however, the removals would wait for the uploads, and the uploads for the room that the removals free. The
executor therefore calls `QuotaRoom` twice:

1. Before the uploads, `remove_early` predicts which uploads will not fit even after the removals. It holds back the
   removals of their predecessors, and carries out all other removals. The history still keeps the removed files.
2. After the uploads, `release_removals` releases each held removal whose new file was stored after all, and reports
   the rest.

The files of a git repository are never removed early, because their order keeps the repository valid at every moment.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.client.operations.quota_lookup import quotas_by_folder
from dfs_core.client.tree import Problem
from dfs_core.errors import QuotaExceeded
from dfs_core.model.space.quotas import Quotas
from dfs_core.problems.advice import explained
from dfs_core.quota_growth import Growth
from dfs_core.sync.execute.delete_propagation import remove_keys
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.plan.losses import is_tidied_up
from dfs_core.sync.plan.predecessors import Predecessors, find_predecessors
from dfs_core.sync.plan.steps import Step, SyncAction
from dfs_core.util.format import counted, format_size, shell_line

OverQuota = dict[str, tuple[Step, QuotaExceeded]]  # uploads by key, each with its refusal


class QuotaRoom:
    """Orders the removals and uploads of one group of sync steps."""

    def __init__(self, execution: Execution) -> None:
        self._execution = execution
        self.expected_refusals: OverQuota = {}  # only a prediction, since the node admits some files beyond a quota
        self._held_removals: list[Step] = []

    async def remove_early(self, steps: list[Step], waiting_uploads: Iterable[Step] = ()) -> list[Step]:
        """Carry out the removals that need not wait, if a quota would refuse uploads. Return the remaining steps.

        `waiting_uploads` are the uploads that a continuous sync has postponed. They need room too.
        """
        execution = self._execution
        removals = [step for step in steps if step.action is SyncAction.REMOVE and not step.repository]
        uploads = [step for step in steps if step.action is SyncAction.STORE]
        uploads += waiting_uploads
        if not removals or not uploads or execution.report.postpones_removals:
            return steps
        quotas = await quotas_by_folder(execution.client)
        if not quotas or _all_fit(quotas, uploads):
            return steps
        predecessors = find_predecessors(uploads, removals)
        self.expected_refusals = _predict_refusals(quotas, uploads, removals, predecessors)
        has_uploads_now = any(step.action is SyncAction.STORE for step in steps)
        if not self.expected_refusals and not has_uploads_now:
            return steps  # only postponed uploads need the room, so the removals may still be postponed too
        held = [removal for key, removal in predecessors.items() if key in self.expected_refusals]
        self._held_removals = _with_folder_entries(held, removals)
        await remove_keys(execution, _without(removals, self._held_removals))
        execution.refusals.quotas.clear()  # earlier refusals no longer show how full the folders are
        return _without(steps, removals)

    def release_removals(self, removals: list[Step], refused: OverQuota) -> list[Step]:
        """Return the removals that may be carried out after the uploads, out of `removals` and the held ones.

        `refused` has the uploads that a quota has refused. The predecessor of a file that was not stored stays in the
        cluster, and is reported.
        """
        execution = self._execution
        removals = [*removals, *self._held_removals]
        stored_keys = execution.recorder.transferred() if self.expected_refusals else set()
        not_stored = {key: expected for key, expected in self.expected_refusals.items() if key not in stored_keys}
        not_stored |= refused
        if not not_stored:
            return removals
        uploads = [upload for upload, _ in not_stored.values()]
        # A file that git has deleted by itself was not renamed, so it is nobody's predecessor.
        candidates = (step for step in removals if not is_tidied_up(execution.seen, step))
        predecessors = find_predecessors(uploads, candidates)
        for key, removal in sorted(predecessors.items()):
            _, refusal = not_stored[key]
            report_old_name(execution, removal, key, refusal)
        still_held = _with_folder_entries(list(predecessors.values()), removals)
        return _without(removals, still_held)


def _all_fit(quotas: Quotas, uploads: Iterable[Step]) -> bool:
    growth = Growth(quotas)
    for upload in uploads:
        growth.add(upload.pair.key, _added_bytes(upload))
    return growth.refusal() is None


def _predict_refusals(
    quotas: Quotas, uploads: Sequence[Step], removals: Sequence[Step], predecessors: Predecessors
) -> OverQuota:
    """Return the uploads that will not fit although `removals` come first. A refused upload keeps its predecessor.

    The prediction starts as if every step had been carried out. It then takes back each upload that does not fit beside
    the others, the largest first, together with the removal of that upload's predecessor.
    """
    total = Growth(quotas)
    for removal in removals:
        total.add(removal.pair.key, -removal.size)
    for upload in uploads:
        total.add(upload.pair.key, _added_bytes(upload))

    def net_added_bytes(upload: Step) -> int:
        predecessor = predecessors.get(upload.pair.key)
        return _added_bytes(upload) - (predecessor.size if predecessor else 0)

    refusals: OverQuota = {}
    accepted = sorted(uploads, key=net_added_bytes)
    while True:
        for upload in reversed(accepted):
            key = upload.pair.key
            size = _added_bytes(upload)
            total.add(key, -size)  # `total` now has the growth by all other steps
            upload_growth = Growth(quotas)
            upload_growth.add(key, size)
            refusal = upload_growth.refusal(earlier=total.by_folder)
            if refusal is None:
                total.add(key, size)
                continue
            refusals[key] = upload, refusal
            if predecessor := predecessors.get(key):
                total.add(predecessor.pair.key, predecessor.size)
        # A predecessor that stays may have taken the room of an upload that was accepted earlier in this round.
        remaining = [upload for upload in accepted if upload.pair.key not in refusals]
        if len(remaining) == len(accepted):
            return refusals
        accepted = remaining


def _added_bytes(upload: Step) -> int:
    """Return the bytes that an upload adds. A file that shrinks counts as 0, since it may be stored last."""
    stored_size = upload.pair.entry.size if upload.pair.entry else 0
    return max(0, upload.size - stored_size)


def _without(steps: Iterable[Step], others: Iterable[Step]) -> list[Step]:
    keys = {step.pair.key for step in others}
    return [step for step in steps if step.pair.key not in keys]


def _with_folder_entries(held: list[Step], removals: Iterable[Step]) -> list[Step]:
    """Return the `held` removals, and the removals of the keys that represent their parent directories."""
    folders = {folder_key(above) for step in held for above in folders_above(step.pair.key)}
    return [*held, *(step for step in removals if step.pair.key in folders)]


def report_old_name(execution: Execution, removal: Step, new_key: str, refusal: QuotaExceeded) -> None:
    """Report that a removal waits for `new_key`. It counts as a failure, so that a continuous sync retries it."""
    key = removal.pair.key
    problem = f"{key} stays in the cluster, because it may live on as {new_key}, for which the quota has no room"
    command = shell_line(("dfs-core", "rm", key, *execution.seen.options.node_arguments))
    _report(execution, key, refusal, problem, f"to remove it now, run: {command}")


def report_stalled_repositories(execution: Execution, steps: Sequence[Step], refused: OverQuota) -> None:
    """Report each git repository whose removals in `steps` wait for one of its `refused` files, such as a new pack."""
    removed_keys = set(execution.recorder.forgotten)
    waiting_removals = [
        step
        for step in steps
        if step.action is SyncAction.REMOVE and not step.is_folder and step.pair.key not in removed_keys
    ]
    refusals = {upload.repository: refusal for upload, refusal in refused.values() if upload.repository}
    for repository, refusal in refusals.items():
        sizes = [step.size for step in waiting_removals if step.repository == repository]
        if sizes:
            problem = (
                f"{repository} keeps {counted(len(sizes), 'file')} ({format_size(sum(sizes))}) that git has deleted,"
                " because it would be incomplete until its new files fit beside them"
            )
            _report(execution, repository, refusal, problem, "delete other files, or raise the quota for one run")


def _report(execution: Execution, key: str, refusal: QuotaExceeded, problem: str, advice: str) -> None:
    error = QuotaExceeded(refusal.folder, refusal.quota_bytes, refusal.used_bytes, explained(problem, advice))
    execution.report.failed(Problem(key, error, key))


def advise_locally(execution: Execution, refusal: QuotaExceeded) -> None:
    """Reword a refusal for a sync. The node advises deleting stored files, but the sync would upload them again."""
    if refusal.is_for_history:  # deleting files would not help
        return
    way_to_make_room = f"delete other files in {execution.seen.root.path}"
    if not execution.seen.options.policy.removes:
        way_to_make_room += " and in the cluster"
    advice = f"exclude this file, {way_to_make_room}, or raise the quota with 'dfs-core quota'"
    refusal.reword(refusal.explanation._replace(advice=advice))
