"""The dialog texts for the questions of a synced folder, each with labels that say what its answers do."""

from __future__ import annotations

from typing import Literal, NamedTuple

from dfs_core.sync.service.status_text import (
    DELETE_RETURNED,
    UNDO_EFFECT,
    deletes_here,
    effect_of_staying,
    new_name,
)
from dfs_tui.key_names import KEY_OF
from dfs_tui.sync.state import FolderWithState, describe_deletions

_JUST_MOUNT = "If the files are on an unmounted disk, just mount it; no answer is needed."


class Choice(NamedTuple):
    """An answer: its label, and the request that it sends to the sync service, or "move", "follow" or "restore"."""

    label: str
    request: Literal["remove", "keep", "move", "follow", "restore"]


class Prompt(NamedTuple):
    """The title of a question, the paragraphs that explain its answers, and those answers."""

    title: str
    paragraphs: list[str]
    choices: list[Choice]


def prompt_for(one: FolderWithState) -> Prompt:
    """Return the prompt for the open questions of a folder. One answer applies to all of them."""
    questions = one.state.questions
    wanted = describe_deletions(questions)
    if target := new_name(questions):
        paragraphs = [f'"Follow" will {wanted}.', f'"Stay" will {effect_of_staying(one.folder)}.']
        choices = [Choice("Follow", "follow"), Choice("Stay", "keep")]
        if deletes_here(one.folder):
            paragraphs.append('"Delete here" stays too, but deletes the files on this machine.')
            choices.append(Choice("Delete here", "remove"))
        return Prompt(f"Follow the folder to {target}/?", paragraphs, choices)
    if any(question.merges for question in questions):
        apart = "If that folder is somebody else's, stop syncing this directory, and add it with another name."
        return Prompt("Merge these folders?", [f'"Merge" will {wanted}.', apart], [Choice("Merge", "remove")])
    if any(question.returned for question in questions):
        return Prompt(
            "Upload these files again?",
            [f'Still needed? "Upload" will {wanted}.', f'Outdated? "Delete here" will {DELETE_RETURNED}.'],
            [Choice("Upload", "remove"), Choice("Delete here", "keep")],
        )
    if any(question.went_back for question in questions):
        return Prompt(
            "Did you change these files on purpose?",
            [f"On purpose? Accepting will {wanted}.", f"By accident? Undoing will {UNDO_EFFECT}."],
            [Choice("Accept the change", "remove"), Choice("Undo the change", "keep")],
        )
    if not wanted:
        return Prompt(
            "Create the missing folder again?",
            ["This creates it and brings its files back from the cluster.", _JUST_MOUNT],
            [Choice("Bring back", "keep"), Choice("It was moved", "move")],
        )
    if not any(question.deletes for question in questions):
        return Prompt(
            "Sync although the disk has changed?",
            ["If you mount the right disk, no answer is needed.", f"Syncing will {wanted}. Nothing is deleted."],
            [Choice("Sync anyway", "remove")],
        )
    delete = Choice("Delete everywhere", "remove")
    on_purpose = f'Deleted on purpose? "{delete.label}" will {wanted}.'
    if one.folder.direction == "down":
        back = (
            'Deleted by mistake? "Show them" lists the deleted files in Files,'
            f" where {KEY_OF['restore']} restores them."
        )
        choices = [delete, Choice("Show them", "restore")]
        return Prompt("Delete these files everywhere?", [on_purpose, back, _JUST_MOUNT], choices)
    back = 'Deleted by mistake? "Bring back" copies the files from the side that still has them.'
    return Prompt("Bring these files back?", [back, on_purpose, _JUST_MOUNT], [Choice("Bring back", "keep"), delete])
