"""The questions that a sync asks before it carries out the steps that look like an accident.

Each question is an `Unconfirmed` error. It states a *fact* (what was found) and the *effect* of confirming. A file is
*spoiled* if it still exists but has lost its content (`losses`), and *foreign* if its stored version did not come from
this directory (`foreign_files`).

A question often arrives in a mail from cron. It therefore suggests `--yes` only for one run: in a script, that option
would also confirm every later accident, such as a missing disk.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from datetime import datetime
from pathlib import Path

from dfs_core.client.tree import has_files
from dfs_core.errors import Unconfirmed
from dfs_core.problems.advice import Explanation
from dfs_core.sync.delete_confirmation import keys_digest
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.foreign_files import ForeignSteps
from dfs_core.sync.plan.losses import Loss
from dfs_core.sync.plan.steps import SyncAction
from dfs_core.util.format import counted, shell_line

_NAMES_SHOWN = 3
_SPOILED = {
    Loss.SET_BACK: "went back to older versions, as if the directory was restored from a backup",
    Loss.EMPTIED: "became empty",
    Loss.LINKED: "became symlinks",
}


async def question_about(
    seen: Observation, losses: Mapping[str, Loss], foreign: ForeignSteps, max_delete: int | None, *, is_emptied: bool
) -> Unconfirmed:
    """Build the question about the files that the guard holds.

    `max_delete` is the user's limit for deletions, if they exceed it. With `is_emptied`, no such limit answers.
    """
    by_loss = _keys_by_loss(losses)
    remarks = foreign_facts(seen, foreign)
    if any(loss in by_loss for loss in _SPOILED):
        return _spoiled_question(seen, by_loss, remarks)
    is_empty = not await asyncio.to_thread(has_files, seen.real_folder)
    are_all_foreign = all(key in foreign.removed_files for key in losses)
    if are_all_foreign and max_delete is None and not is_empty:
        return _foreign_question(seen, foreign, remarks)

    actions = {
        key: SyncAction.DELETE if losses[key] is Loss.MISSING_THERE else SyncAction.REMOVE for key in sorted(losses)
    }
    if max_delete is None:
        reason = _deletion_reason(seen, by_loss, is_empty=is_empty)
        option = "--yes"
    else:
        reason = f"more than {counted(max_delete, 'file')} would be removed in one run, so none was removed"
        option = f"--max-delete {len(actions)}"
        if foreign.unconfirmed or is_emptied:
            option += " --yes"
    # Without --since, the suggested `restore` would also bring back files that were deliberately removed earlier.
    removed_at = await _first_removal_time(seen, by_loss.get(Loss.MISSING_THERE, []))
    return deletion_question(seen, seen.real_folder, ". ".join((reason, *remarks)), actions, option, removed_at)


def _keys_by_loss(losses: Mapping[str, Loss]) -> dict[Loss, list[str]]:
    """Return the sorted keys of each kind of loss that occurs."""
    by_loss = {}
    for loss in Loss:
        keys = sorted(key for key in losses if losses[key] is loss)
        if keys:
            by_loss[loss] = keys
    return by_loss


def _deletion_reason(seen: Observation, by_loss: Mapping[Loss, list[str]], *, is_empty: bool) -> str:
    """Return what seems to have happened to the missing files. The text follows the name of the directory."""
    total = sum(len(keys) for keys in by_loss.values())
    if len(by_loss.get(Loss.MISSING_THERE, ())) == total:
        return f"has {file_count(total)} that are gone from {seen.root.key}/ in the cluster. They were not deleted"
    if linked := by_loss.get(Loss.BEHIND_SYMLINK):
        return (
            f"a symlink has replaced the directory of {_named(seen, linked)}, and dfs does not sync the files behind a"
            " symlink. Nothing was removed from the cluster"
        )
    state = "is empty" if is_empty else f"lacks {file_count(total)}"
    return f"{state}; perhaps its disk is not mounted or was replaced. Nothing was removed from the cluster"


async def _first_removal_time(seen: Observation, keys: Collection[str]) -> str:
    """Return the time at which the first of `keys` was removed from the cluster, or "" if that is not known."""
    if not keys:
        return ""
    first_ms = await seen.cluster.first_removal_ms(set(keys))
    if not first_ms:
        return ""
    return datetime.fromtimestamp(first_ms // 1000).isoformat()


def foreign_facts(seen: Observation, foreign: ForeignSteps) -> list[str]:
    """Return the sentences that name the foreign files which wait."""
    facts = []
    if removed := sorted(foreign.removed_files):
        origin = "did not come from this directory, or its restore is unfinished"
        facts.append(f"{_named(seen, removed)} in {seen.root.key}/ {origin}")
    return [*facts, *_waiting_upload_facts(seen, foreign.replaced_files)]


def _waiting_upload_facts(seen: Observation, keys: Collection[str]) -> list[str]:
    if not keys:
        return []
    return [f"The upload of {_named(seen, sorted(keys))} waits too, since it would replace what others have stored"]


def _foreign_question(seen: Observation, foreign: ForeignSteps, facts: list[str]) -> Unconfirmed:
    keys = foreign.removed_files
    fact = ". ".join(facts)
    effect = f"remove {file_count(len(keys))} from {seen.root.key}/ in the cluster"
    if foreign.replaced_files:
        effect += f" and replace {len(foreign.replaced_files):,}"
    advice = (
        "To keep what is stored, sync to a folder that nothing else uses, or exclude these files. Only if nobody needs"
        f" them, run sync once with --yes to {effect}. To restore them, {_run_download(seen)}"
    )
    text = Explanation(fact, advice, ". ")
    return Unconfirmed(str(seen.real_folder), text, len(keys), effect, fact, keys_digest(keys))


def first_sync_question(
    seen: Observation, keys: list[str], waiting_uploads: Collection[str], *, is_emptied: bool
) -> Unconfirmed:
    """Build the question about the files that the first sync of a directory would remove (`first_removals`).

    With `is_emptied`, a limit for deletions does not answer it.
    """
    folder, root = str(seen.real_folder), seen.root.key
    sync = ("sync", folder, root, *seen.options.arguments())
    if seen.is_backup:
        finding = f"lacks {_named(seen, keys)} of {root}/. Nothing was removed from the cluster"
        effect = f"remove {file_count(len(keys))} from {root}/ in the cluster"
        if waiting_uploads:
            effect += f" and replace {len(waiting_uploads):,}"
        keep = (
            "If that folder belongs to another directory, sync to a folder that nothing else uses. To download what is"
            f" missing, {_run(seen, *sync, '--down')}"
        )
    else:
        sync += ("--down",)
        finding = f"has {_named(seen, keys)} that {root}/ lacks. Nothing was deleted"
        effect = f"delete {file_count(len(keys))} in {folder}"
        keep = f"To keep what is here, leave out --delete and {_run(seen, *sync)}"
    answer = ("--delete", "--max-delete", str(len(keys)), *["--yes"] * is_emptied)
    advice = f"{keep}. To {effect}, {_run(seen, *sync, *answer)}"
    fact = ". ".join((f"is synced for the first time, and {finding}", *_waiting_upload_facts(seen, waiting_uploads)))
    return Unconfirmed(folder, Explanation(fact, advice, ". "), len(keys), effect, fact, keys_digest(keys))


def _spoiled_question(seen: Observation, by_loss: Mapping[Loss, list[str]], remarks: list[str]) -> Unconfirmed:
    folder = str(seen.real_folder)
    root = seen.root.key
    options = seen.options
    facts = " and ".join(f"{_named(seen, by_loss[loss])} {text}" for loss, text in _SPOILED.items() if loss in by_loss)
    fact = ". ".join((facts, "The cluster still has their last content", *remarks))
    spoiled_count = sum(len(by_loss.get(loss, ())) for loss in _SPOILED)
    effects = [f"store {file_count(spoiled_count)} as {'it is' if spoiled_count == 1 else 'they are'} now"]
    missing_count = len(by_loss.get(Loss.MISSING_HERE, ())) + len(by_loss.get(Loss.BEHIND_SYMLINK, ()))
    if missing_count:
        effects.append(f"remove {counted(missing_count, 'missing file')} from {root}/ in the cluster")
    if gone_from_cluster := by_loss.get(Loss.MISSING_THERE):
        effects.append(f"delete {file_count(len(gone_from_cluster))} that the cluster no longer has")
    effect = " and ".join(effects)
    keys = [key for keys_of_loss in by_loss.values() for key in keys_of_loss]
    undo = shell_line(("dfs-core", "sync", folder, root, "--down", *options.arguments(), *options.node_arguments))
    advice = f"To {effect}, run sync once with --yes. To get the cluster's versions back, run: {undo}"
    text = Explanation(fact, advice, ". ")
    question = Unconfirmed(folder, text, len(keys), effect, fact, keys_digest(keys))
    question.went_back = True
    return question


def merge_question(seen: Observation, count: int) -> Unconfirmed:
    """Build the question about a first sync that would merge `count` local files with others. Does blocking I/O."""
    root = seen.root.key
    fact = (
        f"is synced for the first time, and {root}/ in the cluster has other files. Nothing was synced. In a merge,"
        f" {merge_effect(seen)}"
    )
    advice = "If that folder is somebody else's, sync with one of your own. To merge them, run sync with --merge"
    effect = f"merge {seen.real_folder} with {root}/"
    text = Explanation(fact, advice, ". ")
    question = Unconfirmed(str(seen.real_folder), text, count, effect, fact, keys_digest([f"{root}/"]))
    question.merges = True
    question.deletes = False
    return question


def merge_effect(seen: Observation) -> str:
    """Return what follows from a merge. The text continues "In a merge,"."""
    if seen.is_backup:
        return "the local files are uploaded and replace stored ones that differ, on all machines that sync the folder"
    deletions = ", and a file that is deleted on one machine is deleted on all" if seen.options.policy.removes else ""
    return f"each side gets the other's files{deletions}"


def returned_question(seen: Observation, keys: list[str]) -> Unconfirmed:
    """Build the question about the local files whose keys were deleted or renamed before the first sync."""
    verb, them = ("was", "it") if len(keys) == 1 else ("were", "them")
    fact = (
        f"has {_named(seen, keys)} that {verb} deleted or renamed in {seen.root.key}/, perhaps from an older backup."
        " Nothing else waits"
    )
    effect = f"upload {file_count(len(keys))} again, for all machines"
    advice = f"To upload {them} again, run sync once with --yes. To delete {them} here, add --delete-returned"
    text = Explanation(fact, advice, ". ")
    question = Unconfirmed(str(seen.real_folder), text, len(keys), effect, fact, keys_digest(keys))
    question.returned = True
    return question


def excluded_question(seen: Observation, keys: list[str]) -> Unconfirmed:
    """Build the question about missing files that were excluded at the last run."""
    reason = (
        f"{_named(seen, keys)} are gone on one side, but stay on the other because they were excluded at the last run"
    )
    text = f"{reason}. To remove them, run sync once with --yes"
    effect = f"remove {file_count(len(keys))} on the other side, too"
    return Unconfirmed(str(seen.real_folder), text, len(keys), effect, reason, keys_digest(keys))


def deletion_question(
    seen: Observation, path: Path, reason: str, gone: Mapping[str, SyncAction], option: str, removed_at: str = ""
) -> Unconfirmed:
    """Build a question that explains what confirming would do, and how to get the files back.

    `gone` has the planned action for each key that one side lacks. `option` is the command line option that confirms.
    """
    root = seen.root.key
    consequences: list[str] = []  # each continues "If you run it once with --yes, sync …"
    alternatives: list[str] = []
    effects: list[str] = []
    to_remove = [key for key, action in gone.items() if action is SyncAction.REMOVE]
    to_delete = [key for key, action in gone.items() if action is SyncAction.DELETE]
    to_retrieve = [key for key, action in gone.items() if action is SyncAction.RETRIEVE]
    if to_remove:
        consequences.append(f"removes {_named(seen, to_remove)} from {root}/ in the cluster, too")
        alternatives.append(f"To bring them back onto the disk instead, {_run_download(seen)}")
        effects.append(f"remove {file_count(len(to_remove))} from {root}/ in the cluster, too")
    if to_delete:
        since = ("--since", removed_at) if removed_at else ()
        consequences.append(f"deletes {_named(seen, to_delete)} here, too")
        alternatives.append(f"To bring them back to the cluster instead, {_run(seen, 'restore', '-r', root, *since)}")
        effects.append(f"delete {file_count(len(to_delete))} in {path}, too")
    if to_retrieve:
        consequences.append(f"retrieves {_named(seen, to_retrieve)} again")
        effects.append(f"retrieve {file_count(len(to_retrieve))} to {path}")
    advice = ". ".join((f"If you run it once with {option}, sync {' and '.join(consequences)}", *alternatives))
    text = Explanation(reason, advice, ". ")
    question = Unconfirmed(str(path), text, len(gone), " and ".join(effects), reason, keys_digest(gone))
    question.deletes = any(action is not SyncAction.RETRIEVE for action in gone.values())
    return question


def _run_download(seen: Observation) -> str:
    return _run(seen, "sync", str(seen.real_folder), seen.root.key, "--down", "--yes", *seen.options.arguments())


def _run(seen: Observation, *words: str) -> str:
    """Return the phrase "run 'dfs-core WORDS'" for this sync's node. Quotes are not nested."""
    command = shell_line(("dfs-core", *words, *seen.options.node_arguments))
    return f"run: {command}" if "'" in command else f"run '{command}'"


def _named(seen: Observation, keys: list[str]) -> str:
    """Format the number of files and the first few names, as in "5 files (a.jpg, b/c.jpg, d.jpg, …)"."""
    names = [key.removeprefix(f"{seen.root.key}/") for key in keys[:_NAMES_SHOWN]]
    if len(keys) > _NAMES_SHOWN:
        names.append("…")
    return f"{file_count(len(keys))} ({', '.join(names)})"


def file_count(count: int) -> str:
    return counted(count, "file")
