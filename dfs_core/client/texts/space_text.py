"""Texts about the space accounts, which `dfs-core free` and the dashboard share."""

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


def available(found: FreeableFound) -> list[Freeable]:
    """Return the kinds of data of which something can be deleted."""
    return [each for each in found.kinds if each.count or each.bytes or each.unerased]


def count_text(kind: Freeable) -> str:
    """Return the number of items, such as "3 versions", or "-" if there are only dead bytes and unused pages."""
    return counted(kind.count, FREEABLE[kind.kind][0]) if kind.count else "-"


def freed_text(kinds: Sequence[Freeable]) -> str:
    """Return the space that deleting `kinds` frees on all nodes. Older nodes report the size of one copy instead."""
    return format_size(sum(each.disk_bytes if each.disk_bytes >= 0 else each.bytes for each in kinds))


def folder_bytes(folder: FreeableFolder, kinds: Collection[str]) -> int:
    """Return the size of one copy of the data that freeing `kinds` in `folder` deletes."""
    return sum(folder.sizes.get(kind, 0) for kind in kinds)


def folders_to_free(found: FreeableFound, kinds: Collection[str]) -> list[FreeableFolder]:
    """Return the folders that hold data of `kinds`, in the order in which to advise them.

    A folder is ranked without its listed subfolders, so that `home/one` comes before `home`.
    """

    def own_bytes(parent: FreeableFolder) -> int:
        inside = (each for each in found.folders if is_inside(each.folder, parent.folder))
        return folder_bytes(parent, kinds) - sum(folder_bytes(each, kinds) for each in inside)

    return sorted((each for each in found.folders if folder_bytes(each, kinds)), key=own_bytes, reverse=True)


def scope_text(found: FreeableFound) -> str:
    """Return whose history is lost by freeing the data of `found`."""
    return f"in the folder {found.folder!r}" if found.folder else "in all folders"


def free_command(kinds: Sequence[str], folder: str) -> str:
    """Return the command that frees `kinds` in `folder`, or everywhere if that is empty."""
    return shell_line(["dfs-core", "free", *kinds, *(["--folder", folder] if folder else [])])


def categories_in(accounts: Sequence[SpaceAccount]) -> list[tuple[str, str]]:
    """Return the key and the name of each category that any of `accounts` uses. Current files are always included."""
    used = {CURRENT}.union(*(each.used for each in accounts))
    return [(category, name) for category, name in CATEGORIES.items() if category in used]


def is_known(account: SpaceAccount, category: str) -> bool:
    """Return whether the size of `category` is known. A known category that `used` omits is empty."""
    if category in account.used or account.complete:
        return True
    if category in (UNLISTED, HELD):
        return account.free >= 0
    return account.reachable and category not in _MEASURED_BY_NODE


def size_text(account: SpaceAccount, category: str) -> str:
    """Return the size of a category, "-" if it is empty, or "?" if it is unknown."""
    if category in account.used:
        return format_size(account.used[category])
    return "-" if is_known(account, category) else "?"


def total_text(account: SpaceAccount) -> str:
    """Return the sum of all categories, marked as a lower bound if some are unknown."""
    if account.free < 0:
        return "?"
    return f"{'' if account.complete else '>'}{format_size(account.used_bytes)}"


def paused_note(found: FreeableFound) -> str:
    return f"nothing can be freed now: {found.paused}"


def notes(found: FreeableFound) -> list[str]:
    """Return sentences that explain which figures are missing or old, and which space only a vault can free."""
    accounts, names = found.accounts, {each.node: each.name for each in found.accounts}
    remarks = {
        "unreachable, so the last report is shown": [each.name for each in accounts if not each.reachable],
        "only chunks are counted; the node is older than 0.10.0, or did not finish measuring its directory": [
            each.name for each in accounts if each.reachable and not each.complete
        ],
        "the chunks are in object storage": [each.name for each in accounts if each.object_storage],
    }
    lines = [f"{some_names(nodes)}: {remark}" for remark, nodes in remarks.items() if nodes]
    if not accounts:
        lines.append("this node's release does not report the space of each node; that needs dfs 0.10.0")
    unfinished_bytes = sum(each.used.get(UNFINISHED, 0) for each in accounts)
    counts_uploads = not found.paused and not found.folder
    if unfinished_bytes and counts_uploads and not any(each.kind == UNFINISHED for each in available(found)):
        lines.append("unfinished uploads may still be running; S3 parts can be freed an hour after their upload stops")
    if any(each.unerased for each in found.kinds):
        lines.append("purged files have left traces on the nodes; freeing 'deleted' erases them")
    if found.moved_in:
        moved = counted(found.moved_in, "file")
        lines.append(f"{moved} came from other folders; the versions from before the move stay, and keep their space")
    if found.paused:
        lines.append(paused_note(found))
    if found.stale:
        lines.append("no majority has confirmed these figures, so they may be out of date")
    return lines + [
        f"vault {names.get(vault.node) or short_id(vault.node)} holds {format_size(vault.bytes)} of deleted chunks; "
        "to free them, run 'dfs-core held --release' on its machine"
        for vault in found.held
    ]


OUTDATED_SNAPSHOT = Explanation(
    "until the next automatic snapshot, a restore from the vaults may report the deleted files as lost",
    "to take one now, run 'dfs-core recovery snapshot' on a full node",
    separator="; ",
)


def freed_lines(chosen: Sequence[Freeable], freed: FreeableFound) -> list[str]:
    """Return what deleting `chosen` has achieved. `freed` is the node's response."""
    lines = [f"{freed_text(chosen)} will be freed in the background"]
    if any(each.unerased for each in chosen) and not freed.unerased:
        lines.append("the purged files are erased from the databases of all full nodes")
    return lines


async def freed_warnings(client: Client, chosen: Sequence[Freeable], freed: FreeableFound) -> list[Explanation]:
    """Return the warnings about places that still name the data of `chosen` after it was deleted."""
    warnings = [Explanation(note) for note in freed.unerased]
    cover = (await client.status()).vaults
    if cover.deleted or (cover.until_ms and any(each.kind not in HARMLESS for each in chosen)):
        warnings.append(OUTDATED_SNAPSHOT)
    return warnings
