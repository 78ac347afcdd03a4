"""Format summaries for both the command line and the dashboard: previews of changes, and results of verifications."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Literal, NamedTuple

from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_MAX
from dfs_core.model.s3.access_rules import (
    ADD,
    OBJECTS,
    POLICY,
    WRITE_ONLY,
    BucketScope,
    KeyPolicy,
    has_expired,
)
from dfs_core.model.shared_links import issuer_name
from dfs_core.problems.advice import FREE_SPACE, explained, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import counted, escaped, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.admin_messages import AccessEntry, KeyVerified, LayoutFound, LayoutPreviewed
    from dfs_core.encoding.space_messages import CopiesListed, FolderCopies

Severity = Literal["", "dim", "good", "warn", "bad"]

_BUCKET_NAME_ACTIONS = frozenset(("listallmybuckets", "getbucketlocation"))


class Effect(NamedTuple):
    """One line in the preview of a layout change: a label, a description and a severity."""

    name: str
    text: str
    severity: Severity = ""


def effects_of(preview: LayoutPreviewed, files_max: int = 3, *, is_drain: bool = False) -> list[Effect]:
    """Describe the cluster-wide effects of a previewed layout change, starting with how much data would move.

    At most `files_max` of the files that would be lost are named.
    """
    about = "" if preview.exact else "about "
    moves = f"{about}{counted(preview.moved_chunks, 'copy')} of chunks, {format_size(preview.moved_bytes)}"
    effects = [Effect("moves", moves)]
    if preview.copies_before != preview.copies_after:
        effects.append(Effect("copies", f"{preview.copies_after} (before: {preview.copies_before})", "warn"))

    storing_nodes = preview.storing_after
    # A removal lowers the target to the number of nodes.
    wanted_copies = max(preview.copies_before, preview.copies_after, preview.folder_copies)
    has_too_few_nodes = 0 < storing_nodes < wanted_copies
    if has_too_few_nodes:
        warning = f"only {storing_nodes} of {wanted_copies} copies per chunk possible: add a node first"
        effects.append(Effect("warning", warning, "warn"))
        if is_drain:
            effects.append(Effect("warning", "the drain cannot finish until then, and keeps the copies", "warn"))

    # "In total" tells this figure apart from the room in `status`, which is what remains.
    room = f"for {format_size(preview.usable_after)} of files in total (before: {format_size(preview.usable_before)})"
    effects.append(Effect("room", room))

    may_lose_data = preview.lost_chunks or preview.lost_files or preview.more_lost or preview.lost_unknown
    if preview.at_risk_chunks:
        risk = f"{about}{counted(preview.at_risk_chunks, 'chunk')} with too few copies until new ones are made"
        effects.append(Effect("at risk", risk, "warn"))
    elif may_lose_data:
        pass  # reported below
    elif has_too_few_nodes:
        effects.append(Effect("at risk", "nothing: no file becomes unreadable"))
    else:
        effects.append(Effect("at risk", "nothing: every chunk keeps enough copies", "good"))
    if preview.lost_chunks:
        lost = f"{about}{counted(preview.lost_chunks, 'chunk')} would lose the last copy"
        effects.append(Effect("lost", lost, "bad"))
    return effects + _lost_files(preview, files_max)


def _lost_files(preview: LayoutPreviewed, files_max: int) -> list[Effect]:
    """Name the files that would have no reachable copy after a removal, one in each line."""
    if preview.lost_unknown:
        warning = f"cannot tell which files would lose their last copy: {preview.lost_unknown}"
        return [Effect("warning", warning, "warn")]
    lines = [f"{escaped(item.key)} (version {item.version})" for item in preview.lost_files[:files_max]]
    if preview.more_lost:
        lines.append("and possibly more files" if lines else "some files")
    elif more := len(preview.lost_files) - len(lines):
        lines.append(f"and {counted(more, 'more file')}")
    return [Effect("no copy", line, "bad") for line in lines]


def changed_shares(
    preview: LayoutPreviewed, named: Callable[[str], str], held: Mapping[str, int] | None = None
) -> list[Effect]:
    """Describe each node whose share of the data would change, sorted by name. `named` maps a node id to its name.

    `held` has the bytes that nodes hold now, by id. They replace the earlier share, which excludes surplus copies.
    """

    effects = []
    for share in preview.nodes:
        if share.before == share.after:
            continue
        if held and share.node in held:
            earlier = f"now: {format_size(held[share.node])}"
        else:
            earlier = f"before: {format_size(share.before)}"
        effects.append(Effect(named(share.node), f"should hold {format_size(share.after)} ({earlier})", "dim"))
    return sorted(effects)


def effects_of_groups(preview: LayoutPreviewed, named: Callable[[str], str]) -> list[Effect]:
    """Describe the previewed switch to placement groups. `named` maps a node id to its name."""
    effects = effects_of(preview)
    if preview.lacking_bytes:
        largest_first = sorted(preview.lacking_bytes.items(), key=lambda item: -item[1])
        nodes = some_names(f"{format_size(size)} on {named(node)}" for node, size in largest_first)
        problem = (
            f"the new copies do not fit beside the old ones: they lack {nodes}. Full nodes slow the move down or stop"
            " it, and uploads may fail"
        )
        effects.append(Effect("warning", with_advice(problem, FREE_SPACE()), "warn"))
    return [*effects, Effect("warning", "this cannot be undone", "warn")]


def verification_summary(result: KeyVerified) -> tuple[str, Severity]:
    """Return a one-line summary of a key's verification, and its severity."""
    if not result.chunks:
        return "no chunks to verify: the file is stored in the catalog, which the full nodes replicate", ""
    text = f"{counted(result.good, 'good copy')} of {counted(result.chunks, 'chunk')}"
    severity: Severity = ""
    bad_copies = {"damaged": result.damaged, "missing": result.missing, "unreachable": result.unreachable}
    for fault, count in bad_copies.items():
        if count:
            text += f", {count:,} {fault}"
            severity = "warn"
    if result.lost:
        text += f"; {counted(result.lost, 'chunk')} without a reachable good copy"
        severity = "bad"
    return text, severity


def describe_access(key: AccessEntry) -> tuple[str, str]:
    """Return what an S3 access key or a public permission allows, and the bucket and prefix to which it applies."""
    if key.can == POLICY:
        rights = "expired" if has_expired(key.policies, datetime.now(UTC)) else "imported policy"
        return rights, _scope(key.policies)
    scope = ", ".join(map(str, key.buckets or [BucketScope(key.bucket or "all", key.prefix)]))
    if key.ended:
        return "none (ended)", scope
    if key.public:
        return f"EVERYONE MAY {'READ' if key.read_only else 'WRITE'}", scope
    if key.read_only:
        # The key of an operator's links has no limit itself: the node checks the path of each link that it issues.
        is_of_operator = key.made_by and key.name == issuer_name(key.made_by) and not key.bucket
        return "read", "as its operator" if is_of_operator else scope
    limited_rights = {OBJECTS: "objects only", ADD: "read, add", WRITE_ONLY: "write only"}
    return limited_rights.get(key.can, "read, write"), scope


def _scope(policies: Sequence[KeyPolicy]) -> str:
    """Describe the resources that all of `policies` allow. A policy that is wider than another one is left out."""
    narrowest: list[list[str]] = []  # the resource patterns of each policy that is not wider than another
    for policy in policies:
        patterns = _allowed_resources(policy)
        if any(_includes(patterns, other) for other in narrowest):
            continue
        narrowest = [other for other in narrowest if not _includes(other, patterns)]
        narrowest.append(patterns)
    if [] in narrowest:  # one policy allows no resource
        return "within nothing"
    text = " and ".join(f"within {', '.join(patterns)}" for patterns in narrowest)
    has_deny = any(not statement.allows for policy in policies for statement in policy)
    return f"{text}, with exceptions" if has_deny else text


def _allowed_resources(policy: KeyPolicy) -> list[str]:
    """Return the resources of the Allow statements, except of those that only show the names of buckets."""
    resources: list[str] = []
    for statement in policy:
        if statement.allows and not _BUCKET_NAME_ACTIONS.issuperset(statement.actions):
            resources += statement.resources
    return list(dict.fromkeys(resources))  # without duplicates


def _includes(wide: Sequence[str], narrow: Sequence[str]) -> bool:
    """Return whether each pattern of `narrow` is in `wide`, or begins like one of its patterns that end with '*'."""
    prefixes = tuple(pattern[:-1] for pattern in wide if pattern.endswith("*"))
    return all(pattern in wide or pattern.startswith(prefixes) for pattern in narrow)


def drain_targets(layout: LayoutFound) -> int:
    """Return the number of nodes that can take over the copies of a draining node."""
    storing = [node for node in layout.nodes if node.state == "joined" and node.capacity > 0]
    return sum(node.up or not node.away_s for node in storing)  # an offline laptop may not return soon


def drain_needs(layout: LayoutFound) -> int:
    """Return how many nodes must remain, so that a draining node can give up all its copies."""
    return layout.most_copies


def disk_usage_notes(listing: CopiesListed) -> list[str]:
    """Return sentences that explain why the disk usage of folders differs from their target, or is not known."""
    notes = []
    if surplus := sum(folder.surplus_bytes for folder in listing.folders):
        why = listing.surplus_wait or "they are deleted in the background"
        notes.append(f"{format_size(surplus)} on disk are surplus copies; {why}")
    for folder in listing.folders:
        if folder.shared_bytes:
            name = escaped(folder.path) or "all other files"
            size = format_size(folder.shared_bytes)
            notes.append(f"{name}: {size} stay on disk for files or versions with the same content and more copies")
    if blocked := sum(folder.blocked_bytes for folder in listing.folders):
        notes += [f"{format_size(blocked)} of copies are missing and wait for space", *listing.space_wait]
    if listing.uncounted:
        notes.append(f"the copies on {some_names(listing.uncounted)} could not be counted")
    return notes


def no_files_note(folder: FolderCopies) -> str:
    """Return a warning that a number of copies was set for a name without files, or "" if it has files."""
    return "" if folder.files else f"there is no file or folder {folder.path}; the number applies once there is one"


def survival(copies: int) -> str:
    """Return a phrase that says how many node failures a file survives with this number of copies."""
    survive = {1: "a disk failure loses files", 2: "files survive the loss of one node"}
    return survive.get(copies, f"files survive the loss of {copies - 1} nodes")


def few_nodes(nodes: int) -> str:
    """Return the phrase "only N nodes store chunks", which explains why more copies are not possible."""
    return f"only {counted(nodes, 'node')} {'stores' if nodes == 1 else 'store'} chunks"


def fewer_copies(possible: int, copies: int) -> str:
    """Return the warning that the cluster has nodes for only `possible` of the wanted copies."""
    return f"{few_nodes(possible)}, so files get {possible} of {copies} copies"


async def few_nodes_note(client: Client, copies: int) -> str:
    """Return a warning if there are too few nodes for a folder's new number of copies (0 inherits), or else ""."""
    if not copies:
        return ""
    possible = (await client.preview_layout([], copies)).copies_after
    return fewer_copies(possible, copies) if possible < copies else ""


async def change_of_copies(client: Client, path: str, copies: int) -> str:
    """Describe the effect of setting a folder's number of copies to `copies` (0 inherits the parent's number).

    Returns "" if the folder has no files or the number would not change. Raises the error that the change would raise.
    """
    if not path.strip("/"):
        change = f"run 'dfs-core settings copies {copies or 'N'}'"
        raise InvalidInput(explained("the number for all files is the cluster's setting 'copies'", change))
    if copies > COPIES_MAX:
        raise InvalidInput(f"a folder can have 1 to {COPIES_MAX} copies, not {copies}")
    folder = (await client.copies(path)).folders[0]
    wanted = copies
    if not wanted:
        parent_path = folder.path.rpartition("/")[0]
        parent = (await client.copies(parent_path)).folders[0]
        wanted = parent.copies
    if not folder.files or wanted == folder.copies:
        return ""
    await client.check_copies(folder.path, copies)
    preview = await client.preview_layout([], wanted)
    effect = effect_of_copies(folder, wanted, possible=preview.copies_after)
    warning = await move_to_vaults(client, wanted)
    return f"{effect} Warning: {warning}." if warning else effect


async def move_to_vaults(client: Client, copies: int) -> str:
    """Return a warning if no full node would keep a chunk that has this number of copies, or else ""."""
    if copies != 1:  # placement puts a vault first and a full node second
        return ""
    nodes = (await client.layout()).nodes
    vaults = [node for node in nodes if node.role == "vault" and node.capacity and node.state in ("joined", "out")]
    if not vaults:
        return ""
    names = some_names(escaped(vault.name) or short_id(vault.node) for vault in vaults)
    place = f"the vault {names}" if len(vaults) == 1 else f"the vaults {names}"
    when = " once '--away' is undone" if all(vault.away_s for vault in vaults) else ""
    return f"the only copy moves to {place}{when}, and the full nodes delete theirs"


def effect_of_copies(folder: FolderCopies, copies: int, possible: int) -> str:
    """Describe how a new number of copies affects a folder's fault tolerance and disk usage.

    `possible` is the number of copies that the cluster has enough nodes for. The change in disk usage is an upper
    bound, because of deduplication: chunks that other folders share may already have more copies, or may have to keep
    them.
    """
    achievable = min(copies, possible)
    actual = folder.possible_copies
    before = counted(folder.copies, "copy")
    if actual < folder.copies:
        before = f"{actual} of {before}"
    after = counted(copies, "copy")
    if achievable < copies:
        after += f" ({achievable} for now, as {few_nodes(achievable)})"
    usage = _change_of_usage(folder.chunk_bytes * (achievable - actual))
    return f"{folder.path} ({format_size(folder.bytes)}) has {before}. With {after}, {survival(achievable)}. {usage}."


def _change_of_usage(added_bytes: int) -> str:
    if added_bytes > 0:
        return f"Disk usage grows by up to {format_size(added_bytes)}"
    if added_bytes < 0:
        return f"Disk usage falls by up to {format_size(-added_bytes)}"
    return "Disk usage stays the same"


# For each `Freeable.kind`: the noun to count it in, and what the user loses by deleting it.
FREEABLE = {
    "deleted": ("chunk", "nothing, since no file or version uses this data"),
    "unfinished": ("part", "uploads that have been idle for an hour must start again"),
    "copies": ("copy", "copies must be made again if a node goes offline again"),
    "removed": ("file", "removed files can no longer be restored"),
    "versions": ("version", "files can no longer be restored to an earlier state"),
}
HARMLESS = ("deleted", "unfinished", "copies")  # deleting these loses no file and no version

# For each `SyncOutcome.act`: the wording for a real run and for a dry run. `{}` stands for the file or files.
SYNC_ACTION_WORDS = {
    "store": ("stored {}", "store {}"),
    "retrieve": ("retrieved {}", "retrieve {}"),
    "rename": ("renamed {}", "rename {}"),
    "touch": ("set the time and permissions of {}", "set the time and permissions of {}"),
    "remove": ("removed {} from the cluster", "remove {} from the cluster"),
    "delete": ("deleted {}", "delete {}"),
    "conflict": ("kept both versions of {}", "keep both versions of {}"),
}
