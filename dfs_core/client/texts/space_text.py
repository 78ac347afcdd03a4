"""Texts about used and freeable space, which `dfs-core free` and the dashboard share.

An *account* says how one node uses its space, by *category*. A *survey* has the accounts of all nodes, and what could
be deleted, by *kind*.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from dfs_core.client.texts.change_preview_text import FREEABLE, HARMLESS
from dfs_core.model.space.folder_history import is_inside
from dfs_core.model.space.space_account import (
    CATEGORIES,
    CURRENT,
    DEAD,
    HELD,
    METADATA,
    OTHER,
    RESERVE_FILE,
    UNFINISHED,
    UNLISTED,
    UNUSED_PAGES,
)
from dfs_core.problems.advice import Explanation
from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import counted, format_size, shell_line, short_id

if TYPE_CHECKING:
    from dfs_core.client import Client, Freeable, FreeableFolder, FreeableFound, SpaceAccount
    from dfs_core.encoding.space_messages import DataSize

_MEASURED_BY_NODE = (DEAD, METADATA, UNUSED_PAGES, RESERVE_FILE, OTHER)


def saving_text(logical_bytes: int, physical_bytes: int) -> str:
    """Return the share of the logical size that is saved, such as "63%". Padding is no negative saving."""
    return f"{100 * max(0, logical_bytes - physical_bytes) // max(1, logical_bytes)}%"


def data_size_text(data: DataSize) -> str:
    """Return the logical size, the physical size and the saving, or "" if they are unknown or nothing is stored."""
    if data.logical_bytes <= 0:
        return ""
    saved = saving_text(data.logical_bytes, data.physical_bytes)
    return f"{format_size(data.logical_bytes)} logical, {format_size(data.physical_bytes)} physical, {saved} saved"


def available(survey: FreeableFound) -> list[Freeable]:
    """Return the kinds of data of which something can be deleted."""
    return [kind for kind in survey.kinds if kind.count or kind.bytes or kind.unerased]


def count_text(kind: Freeable) -> str:
    """Return the number of items, such as "3 versions", or "-" if there are only dead bytes and unused pages."""
    if not kind.count:
        return "-"
    noun, _ = FREEABLE[kind.kind]
    return counted(kind.count, noun)


def freed_text(kinds: Sequence[Freeable]) -> str:
    """Return the space that deleting `kinds` frees on all nodes."""
    return format_size(sum(kind.disk_bytes for kind in kinds))


def folder_bytes(folder: FreeableFolder, kinds: Collection[str]) -> int:
    """Return the size of one copy of the data that freeing `kinds` in `folder` deletes."""
    return sum(folder.sizes.get(kind, 0) for kind in kinds)


def folders_to_free(survey: FreeableFound, kinds: Collection[str]) -> list[FreeableFolder]:
    """Return the folders that hold data of `kinds`, in the order in which to advise them.

    A folder is ranked without its listed subfolders, so that `home/one` comes before `home`.
    """

    def own_bytes(parent: FreeableFolder) -> int:
        inside = (folder for folder in survey.folders if is_inside(folder.folder, parent.folder))
        return folder_bytes(parent, kinds) - sum(folder_bytes(folder, kinds) for folder in inside)

    with_data = [folder for folder in survey.folders if folder_bytes(folder, kinds)]
    return sorted(with_data, key=own_bytes, reverse=True)


def scope_text(survey: FreeableFound) -> str:
    """Return whose history is lost by freeing the data in `survey`."""
    return f"in the folder {survey.folder!r}" if survey.folder else "in all folders"


def free_command(kinds: Sequence[str], folder: str) -> str:
    """Return the command that frees `kinds` in `folder`, or everywhere if that is empty."""
    words = ["dfs-core", "free", *kinds]
    if folder:
        words += ["--folder", folder]
    return shell_line(words)


def categories_in(accounts: Sequence[SpaceAccount]) -> list[tuple[str, str]]:
    """Return the key and the name of each category that any of `accounts` uses. Current files are always included."""
    used = {CURRENT}.union(*(account.used for account in accounts))
    return [(category, name) for category, name in CATEGORIES.items() if category in used]


def is_known(account: SpaceAccount, category: str) -> bool:
    """Return whether the size of `category` is known. A known category that `used` omits is empty."""
    if category in account.used or account.complete:
        return True
    if category in (UNLISTED, HELD):
        return _has_reported(account)
    return account.reachable and category not in _MEASURED_BY_NODE


def _has_reported(account: SpaceAccount) -> bool:
    return account.free >= 0  # it is -1 until the node's first report


def size_text(account: SpaceAccount, category: str) -> str:
    """Return the size of a category, "-" if it is empty, or "?" if it is unknown."""
    if category in account.used:
        return format_size(account.used[category])
    return "-" if is_known(account, category) else "?"


def total_text(account: SpaceAccount) -> str:
    """Return the sum of all categories, marked as a lower bound if some are unknown."""
    if not _has_reported(account):
        return "?"
    size = format_size(account.used_bytes)
    return size if account.complete else f">{size}"


def paused_note(survey: FreeableFound) -> str:
    return f"nothing can be freed now: {survey.paused}"


def notes(survey: FreeableFound) -> list[str]:
    """Return sentences that explain which figures are missing or old, and which space only a vault can free."""
    lines = _notes_on_accounts(survey.accounts)
    if _has_uploads_that_cannot_be_freed(survey):
        lines.append("unfinished uploads may still be running; S3 parts can be freed an hour after their upload stops")
    if any(kind.unerased for kind in survey.kinds):
        lines.append("purged files have left traces on the nodes; freeing 'deleted' erases them")
    if survey.moved_in:
        moved = counted(survey.moved_in, "file")
        lines.append(f"{moved} came from other folders; the versions from before the move stay, and keep their space")
    if survey.paused:
        lines.append(paused_note(survey))
    if survey.stale:
        lines.append("no majority has confirmed these figures, so they may be out of date")
    names = {account.node: account.name for account in survey.accounts}
    for vault in survey.held:
        name = names.get(vault.node) or short_id(vault.node)
        lines.append(
            f"vault {name} holds {format_size(vault.bytes)} of deleted chunks; "
            "to free them, run 'dfs-core held --release' on its machine"
        )
    return lines


def _notes_on_accounts(accounts: Sequence[SpaceAccount]) -> list[str]:
    lines = []
    if unreachable := [account.name for account in accounts if not account.reachable]:
        lines.append(f"{some_names(unreachable)}: not connected, so the last report is shown")
    if incomplete := [account.name for account in accounts if account.reachable and not account.complete]:
        lines.append(
            f"{some_names(incomplete)}: only chunks are counted; the node did not finish measuring its directory"
        )
    if in_object_storage := [account.name for account in accounts if account.object_storage]:
        lines.append(f"{some_names(in_object_storage)}: the chunks are in object storage")
    return lines


def _has_uploads_that_cannot_be_freed(survey: FreeableFound) -> bool:
    if survey.paused or survey.folder:  # such a survey does not count unfinished uploads
        return False
    unfinished_bytes = sum(account.used.get(UNFINISHED, 0) for account in survey.accounts)
    can_be_freed = any(kind.kind == UNFINISHED for kind in available(survey))
    return bool(unfinished_bytes) and not can_be_freed


OUTDATED_SNAPSHOT = Explanation(
    "until the next automatic snapshot, a restore from the vaults may report the deleted files as lost",
    "to take one now, run 'dfs-core recovery snapshot' on a full node",
    separator="; ",
)


def freed_lines(chosen: Sequence[Freeable], freed: FreeableFound) -> list[str]:
    """Return what deleting `chosen` has achieved. `freed` is the node's response."""
    lines = [f"{freed_text(chosen)} will be freed in the background"]
    if any(kind.unerased for kind in chosen) and not freed.unerased:
        lines.append("the purged files are erased from the databases of all full nodes")
    return lines


async def freed_warnings(client: Client, chosen: Sequence[Freeable], freed: FreeableFound) -> list[Explanation]:
    """Return the warnings about places that still name the data of `chosen` after it was deleted."""
    warnings = [Explanation(note) for note in freed.unerased]
    vaults = (await client.status()).vaults
    deletes_history = any(kind.kind not in HARMLESS for kind in chosen)
    if vaults.deleted or (vaults.until_ms and deletes_history):
        warnings.append(OUTDATED_SNAPSHOT)
    return warnings
