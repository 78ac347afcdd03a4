"""The rows of the box Space, which group the categories of the nodes' space accounts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from dfs_core.client import Freeable, FreeableFound, SpaceAccount
from dfs_core.client.texts.space_text import available
from dfs_tui.cluster.state import ClusterView
from dfs_tui.widgets.cells import Tone


class Group(NamedTuple):
    """A row of the box Space. `kind` is the `Freeable.kind` that deletes such data, or "" if there is none."""

    name: str
    categories: tuple[str, ...]
    tone: Tone
    means: str
    kind: str = ""
    is_always_shown: bool = False

    def size_in(self, accounts: Sequence[SpaceAccount]) -> int:
        """Return the bytes that this group uses on these nodes."""
        return sum(each.used.get(category, 0) for each in accounts for category in self.categories)


GROUPS = (
    Group("Files", ("current",), "accent", "The current version of every file, with all its copies.", "", True),
    Group(
        "Old versions",
        ("versions",),
        "image",
        "Earlier states of files. {history} in Files lists them.",
        "versions",
        True,
    ),
    Group(
        "Deleted files",
        ("removed",),
        "warn",
        "Files that can be restored. {trash} in Files lists them.",
        "removed",
        True,
    ),
    Group("Surplus copies", ("surplus",), "good", "Copies beyond the number that their folder needs.", "copies", True),
    Group("Uploads", ("unfinished",), "video", "Uploads in progress, and parts of S3 uploads.", "unfinished"),
    Group(
        "Unused data", ("orphans", "dead", "unused_pages"), "bad", "Left by purged files and failed uploads.", "deleted"
    ),
    Group("Held by vaults", ("held",), "audio", "Deleted chunks that a vault keeps, in case of an attack."),
    Group("Unknown", ("unlisted",), "", "The chunks of unreachable nodes, as last reported."),
    Group(
        "Overhead",
        ("metadata", "snapshots", "reserve_file", "other"),
        "dim",
        "The list of files, with the content of files of up to 4 KiB, its backups, and a reserve.",
        is_always_shown=True,
    ),
)


def with_inline_content(found: FreeableFound) -> FreeableFound:
    """Return `found` with the freeable bytes inside the catalogs moved from the overhead to their own groups.

    Nodes count the content of small files as metadata, so a group could otherwise free more than it seems to use.
    """
    accounts = [replace(each, used=dict(each.used)) for each in found.accounts]
    catalogs = [each.used for each in accounts if each.role == "full" and "metadata" in each.used]
    for group in GROUPS:
        deletable, category = freeable(found, group), group.categories[-1]
        excess = deletable.disk_bytes - group.size_in(accounts) if deletable else 0
        for number, used in enumerate(catalogs):
            if (moved := min(excess // (len(catalogs) - number), used["metadata"])) > 0:
                used["metadata"] -= moved
                used[category] = used.get(category, 0) + moved
                excess -= moved
    return replace(found, accounts=accounts)


def groups_in(found: FreeableFound) -> list[Group]:
    """Return the groups to show."""
    return [each for each in GROUPS if each.is_always_shown or each.size_in(found.accounts) or freeable(found, each)]


def freeable(found: FreeableFound, group: Group) -> Freeable | None:
    """Return what can be deleted of `group` now, or None if nothing can."""
    return next((each for each in available(found) if each.kind == group.kind), None)


def fingerprint(view: ClusterView) -> object:
    """Return a value that changes when the cluster's use of space changes, or None while no node has reported."""
    if (report := view.reference) is None:
        return None
    nodes = [(peer.node, peer.bytes, peer.capacity, peer.liveness in ("self", "up")) for peer in report.peers]
    deleted = {each.report.node: (each.report.held.bytes, each.report.dead) for each in view.live}
    return nodes, deleted, report.keys, report.versions, report.copies_found
