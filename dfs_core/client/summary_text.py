"""What changes do, and what a verification found, as the command line and the dashboard say it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Literal, NamedTuple

from dfs_core.util.format import counted, format_size

if TYPE_CHECKING:
    from dfs_core.client.client import Client
    from dfs_core.encoding.admin_messages import KeyVerified, LayoutPreviewed
    from dfs_core.encoding.space_messages import FolderCopies

Gravity = Literal["", "dim", "good", "warn", "bad"]


class Effect(NamedTuple):
    """One effect of a change."""

    name: str
    text: str
    gravity: Gravity = ""


def effects_of(found: LayoutPreviewed) -> list[Effect]:
    """The effects on the whole cluster. The first one is what moves."""
    about = "" if found.exact else "about "
    moves = f"{about}{counted(found.moved_chunks, 'copy')} of chunks, {format_size(found.moved_bytes)}"
    effects = [Effect("moves", moves)]
    if found.copies_before != found.copies_after:
        effects.append(Effect("copies", f"{found.copies_after} (before: {found.copies_before})", "warn"))
    storing = found.storing_after
    if storing < 0:  # an older node does not tell: count the nodes with bytes, unless nothing is stored
        storing = sum(share.after > 0 for share in found.nodes)
    too_few = 0 < storing < found.copies_after
    if too_few:
        few = f"only {storing} of each chunk possible, {found.copies_after} wanted: add a node first"
        effects.append(Effect("copies", few, "warn"))
    effects.append(Effect("fits", f"{format_size(found.usable_after)} (before: {format_size(found.usable_before)})"))
    risk = f"{about}{counted(found.at_risk_chunks, 'chunk')} with too few copies until new ones are made"
    if found.at_risk_chunks:
        effects.append(Effect("at risk", risk, "warn"))
    elif found.lost_chunks:
        pass  # said below
    elif too_few:
        effects.append(Effect("at risk", "nothing: no file becomes unreadable"))
    else:
        effects.append(Effect("at risk", "nothing: every chunk keeps enough copies", "good"))
    if found.lost_chunks:
        lost = f"{about}{counted(found.lost_chunks, 'chunk')} would lose the last copy"
        effects.append(Effect("lost", lost, "bad"))
    return effects


def changed_shares(found: LayoutPreviewed, named: Callable[[str], str]) -> list[Effect]:
    """The nodes that would store more or less, sorted. `named` returns the name of a node."""
    return sorted(
        Effect(named(share.node), f"{format_size(share.after)} (before: {format_size(share.before)})", "dim")
        for share in found.nodes
        if share.before != share.after
    )


def verified_words(found: KeyVerified) -> tuple[str, Gravity]:
    """The result of a verification."""
    if not found.chunks:
        return "kept in the catalog, on every full node", ""
    counts = ((found.damaged, "damaged"), (found.missing, "missing"), (found.unreachable, "out of reach"))
    bad = "".join(f", {count:,} {word}" for count, word in counts if count)
    lost = f"; {counted(found.lost, 'chunk')} without a reachable good copy" if found.lost else ""
    text = f"{counted(found.good, 'good copy')} of {counted(found.chunks, 'chunk')}{bad}{lost}"
    return text, "bad" if lost else "warn" if bad else ""


def survival(copies: int) -> str:
    """Which loss files with so many copies survive."""
    survive = {1: "they are lost with a disk", 2: "they survive the loss of one node"}
    return survive.get(copies, f"they survive the loss of {copies - 1} nodes")


def few_nodes(nodes: int) -> str:
    """Why there cannot be more copies."""
    return f"only {counted(nodes, 'node')} {'keeps' if nodes == 1 else 'keep'} copies"


async def change_of_copies(client: Client, path: str, copies: int) -> str:
    """What another number means for the files of a folder (0: that of the folder above). Empty: nothing changes."""
    now = (await client.copies(path)).folders[0]
    wanted = copies or (await client.copies(now.path.rpartition("/")[0])).folders[0].copies
    if not now.files or wanted == now.copies:
        return ""
    return effect_of_copies(now, wanted, (await client.preview_layout([], wanted)).copies_after)


def effect_of_copies(now: FolderCopies, copies: int, possible: int) -> str:
    """What another number of copies means for the files of a folder. `possible`: as many as there are nodes for.

    Content that other folders share needs no more space for more copies, and keeps those that the others want.
    """
    there = min(copies, possible)
    more = now.bytes * there - now.disk_bytes
    room = f"take up to {format_size(more)} more" if more > 0 else f"up to {format_size(-more)} become free"
    room = room if more else "take as much space as now"
    made = now.disk_bytes // now.bytes if now.bytes else now.copies
    have = f"{now.path}: {format_size(now.bytes)} have {f'{made} of ' if made < now.copies else ''}"
    have += counted(now.copies, "copy")
    few = f" they have {there}, as {few_nodes(there)}:" if there < copies else ""
    return f"{have}. With {copies},{few} {survival(there)}, and {room}."


# What can be deleted to make room (`Freeable.kind`): what is counted, and what is lost with it.
FREEABLE = {
    "deleted": ("chunk", "nothing, since their files were deleted for good"),
    "unfinished": ("part", "uploads that have rested for an hour must begin again"),
    "copies": ("copy", "a node that goes away again may need new copies"),
    "removed": ("file", "removed files can no longer be restored"),
    "versions": ("version", "files can no longer be restored to an earlier state"),
}
HARMLESS = ("deleted", "unfinished", "copies")  # no file and no state of one is lost

SYNCHRONISED = {  # `run.Synced.act`: what was done, and what would be done
    "store": ("stored", "store"),
    "retrieve": ("retrieved", "retrieve"),
    "rename": ("renamed", "rename"),
    "touch": ("set the time and permissions of", "set the time and permissions of"),
    "remove": ("removed from the store", "remove from the store"),
    "delete": ("deleted", "delete"),
    "conflict": ("kept both versions of", "keep both versions of"),
}
