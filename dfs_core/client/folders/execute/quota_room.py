"""Let the removals of a sync precede its uploads where a quota would refuse these.

Removals usually come last, because a deleted file may live on, renamed and edited, in a new one. In a full folder, each
would then wait for the other. The executor therefore calls `QuotaRoom` twice:

1. Before the uploads, it predicts which of them will not fit even after the removals. It holds the removals of their
   predecessors (`plan.predecessors`), and carries out all others. The history keeps those files.
2. After the uploads, it releases the held removals whose new files were stored after all, and reports the rest.

A git repository keeps its own order, in which it is valid at every moment.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.client.folders.execute.delete_propagation import remove_keys
from dfs_core.client.folders.execute.execution import Execution
from dfs_core.client.folders.plan.losses import is_tidied_up
from dfs_core.client.folders.plan.predecessors import Predecessors, find_predecessors
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.operations.quota_lookup import quotas_by_folder
from dfs_core.client.tree import Problem
from dfs_core.errors import QuotaExceeded
from dfs_core.model.space.quotas import Quotas
from dfs_core.problems.advice import explained
from dfs_core.quota_growth import Growth
from dfs_core.util.format import counted, format_size, shell_line

OverQuota = dict[str, tuple[Step, QuotaExceeded]]  # uploads by key, each with its refusal


class QuotaRoom:
    """Orders the removals and uploads of one wave of a pass."""

    def __init__(self, run: Execution) -> None:
        self._run = run
        self.expected_refusals: OverQuota = {}  # only a prediction, since the node admits some files beyond a quota
        self._held_removals: list[Step] = []

    async def remove_early(self, steps: list[Step], waiting_uploads: Iterable[Step] = ()) -> list[Step]:
        """Carry out the removals that need not wait, if a quota would refuse uploads. Return the remaining steps.

        `waiting_uploads` are those that a continuous sync leaves to a later pass.
        """
        run = self._run
        removals = [step for step in steps if step.action is SyncAction.REMOVE and not step.repository]
        uploads = [step for step in steps if step.action is SyncAction.STORE]
        uploads += waiting_uploads
        if not removals or not uploads or run.report.postpones_removals:
            return steps
        quotas = await quotas_by_folder(run.client)
        if not quotas or _all_fit(quotas, uploads):
            return steps
        predecessors = find_predecessors(uploads, removals)
        self.expected_refusals = _predict_refusals(quotas, uploads, removals, predecessors)
        if not self.expected_refusals and not any(step.action is SyncAction.STORE for step in steps):
            return steps  # only a later pass needs the room, so the scheduler may still delay a removal
        held = [removal for key, removal in predecessors.items() if key in self.expected_refusals]
        self._held_removals = _with_folder_entries(held, removals)
        await remove_keys(run, _without(removals, self._held_removals))
        run.refusals.quotas.clear()  # their use is outdated now
        return _without(steps, removals)

    def release_removals(self, removals: list[Step], refused: OverQuota) -> list[Step]:
        """Return those of `removals` and of the held ones that may follow the uploads, and report the others."""
        run = self._run
        removals = [*removals, *self._held_removals]
        stored = run.recorder.transferred() if self.expected_refusals else set()
        unstored = {key: one for key, one in self.expected_refusals.items() if key not in stored}
        unstored |= refused
        if not unstored:
            return removals
        uploads = [upload for upload, _ in unstored.values()]
        predecessors = find_predecessors(uploads, (step for step in removals if not is_tidied_up(run.seen, step)))
        for key, removal in sorted(predecessors.items()):
            _, refusal = unstored[key]
            report_old_name(run, removal, key, refusal)
        return _without(removals, _with_folder_entries(list(predecessors.values()), removals))


def _all_fit(quotas: Quotas, uploads: Iterable[Step]) -> bool:
    growth = Growth(quotas)
    for upload in uploads:
        growth.add(upload.pair.key, _growth(upload))
    return growth.refusal() is None


def _predict_refusals(
    quotas: Quotas, uploads: Sequence[Step], removals: Sequence[Step], predecessors: Predecessors
) -> OverQuota:
    """Return the uploads that do not fit, if all `removals` come first except those of their own predecessors.

    The prediction starts with every step carried out. While a folder is above its quota, it then takes back the upload
    that has added the most, together with the removal of its predecessor.
    """
    total = Growth(quotas)
    for removal in removals:
        total.add(removal.pair.key, -removal.size)
    for upload in uploads:
        total.add(upload.pair.key, _growth(upload))

    def net_growth(upload: Step) -> int:
        predecessor = predecessors.get(upload.pair.key)
        return _growth(upload) - (predecessor.size if predecessor else 0)

    refusals: OverQuota = {}
    accepted = sorted(uploads, key=net_growth)
    while True:
        for upload in reversed(accepted):
            key = upload.pair.key
            total.add(key, -_growth(upload))
            own = Growth(quotas)
            own.add(key, _growth(upload))
            refusal = own.refusal(total.by_folder)
            if refusal is None:
                total.add(key, _growth(upload))
                continue
            refusals[key] = upload, refusal
            if predecessor := predecessors.get(key):
                total.add(predecessor.pair.key, predecessor.size)
        # A predecessor that stays may have taken the room of an upload that was accepted earlier in this round.
        remaining = [upload for upload in accepted if upload.pair.key not in refusals]
        if len(remaining) == len(accepted):
            return refusals
        accepted = remaining


def _growth(upload: Step) -> int:
    """Return the bytes that an upload adds. A file that shrinks frees none, since it may be the last to be stored."""
    return max(0, upload.size - (upload.pair.entry.size if upload.pair.entry else 0))


def _without(steps: Iterable[Step], others: Iterable[Step]) -> list[Step]:
    keys = {step.pair.key for step in others}
    return [step for step in steps if step.pair.key not in keys]


def _with_folder_entries(held: list[Step], removals: Iterable[Step]) -> list[Step]:
    """Return the `held` removals, and those of the folder entries above them."""
    folders = {folder_key(above) for step in held for above in folders_above(step.pair.key)}
    return [*held, *(step for step in removals if step.pair.key in folders)]


def report_old_name(run: Execution, removal: Step, new_key: str, refusal: QuotaExceeded) -> None:
    """Report a removal that waits for `new_key`. As a failure, a continuous sync retries it along with that file."""
    key = removal.pair.key
    problem = f"{key} stays in the cluster, because it may live on as {new_key}, for which the quota has no room"
    command = shell_line(("dfs-core", "rm", key, *run.seen.options.node_arguments))
    _report(run, key, refusal, problem, f"to remove it now, run: {command}")


def report_stalled_repositories(run: Execution, steps: Sequence[Step], refused: OverQuota) -> None:
    """Report the repositories whose removals among `steps` wait for one of the `refused` files, such as a new pack."""
    done = set(run.recorder.forgotten)
    left = [one for one in steps if one.action is SyncAction.REMOVE and not one.is_folder and one.pair.key not in done]
    for repository, refusal in {step.repository: error for step, error in refused.values() if step.repository}.items():
        if sizes := [step.size for step in left if step.repository == repository]:
            problem = (
                f"{repository} keeps {counted(len(sizes), 'file')} ({format_size(sum(sizes))}) that git has deleted,"
                " because it would be incomplete until its new files fit beside them"
            )
            _report(run, repository, refusal, problem, "delete other files, or raise the quota for one run")


def _report(run: Execution, key: str, refusal: QuotaExceeded, problem: str, advice: str) -> None:
    error = QuotaExceeded(refusal.folder, refusal.quota_bytes, refusal.used_bytes, explained(problem, advice))
    run.report.failed(Problem(key, error, key))


def advise_locally(run: Execution, refusal: QuotaExceeded) -> None:
    """Replace the node's advice to delete stored files, which a sync would upload again."""
    if refusal.is_for_history:  # deleting files would not help
        return
    room = f"delete other files in {run.seen.root.path}"
    if not run.seen.options.policy.removes:
        room += " and in the cluster"
    advice = f"exclude this file, {room}, or raise the quota with 'dfs-core quota'"
    refusal.reword(refusal.explanation._replace(advice=advice))
