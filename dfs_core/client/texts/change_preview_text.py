"""Format summaries for both the command line and the dashboard: previews of changes, and results of verifications."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Literal, NamedTuple

from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_MAX
from dfs_core.model.s3.access_rules import ADD, OBJECTS, POLICY, WRITE_ONLY, BucketScope, KeyPolicy, has_expired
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


def effects_of(found: LayoutPreviewed, files_max: int = 3, *, is_drain: bool = False) -> list[Effect]:
    """Describe the cluster-wide effects of a previewed layout change, starting with how much data would move.

    At most `files_max` of the files that would be lost are named.
    """
    about = "" if found.exact else "about "
    moves = f"{about}{counted(found.moved_chunks, 'copy')} of chunks, {format_size(found.moved_bytes)}"
    effects = [Effect("moves", moves)]
    if found.copies_before != found.copies_after:
        effects.append(Effect("copies", f"{found.copies_after} (before: {found.copies_before})", "warn"))
    storing = found.storing_after
    if storing < 0:  # older nodes do not report this: count the nodes that would hold data (0 in an empty cluster)
        storing = sum(share.after > 0 for share in found.nodes)
    # A removal lowers the target to the number of nodes.
    wanted = max(found.copies_before, found.copies_after, found.folder_copies)
    too_few = 0 < storing < wanted
    if too_few:
        few = f"only {storing} of {wanted} copies per chunk possible: add a node first"
        effects.append(Effect("warning", few, "warn"))
        if is_drain:
            effects.append(Effect("warning", "the drain cannot finish until then, and keeps the copies", "warn"))
    # "In total" tells this figure apart from the room in `status`, which is what remains.
    room = f"for {format_size(found.usable_after)} of files in total (before: {format_size(found.usable_before)})"
    effects.append(Effect("room", room))
    risk = f"{about}{counted(found.at_risk_chunks, 'chunk')} with too few copies until new ones are made"
    if found.at_risk_chunks:
        effects.append(Effect("at risk", risk, "warn"))
    elif found.lost_chunks or found.lost_files or found.more_lost or found.lost_unknown:
        pass  # reported below
    elif too_few:
        effects.append(Effect("at risk", "nothing: no file becomes unreadable"))
    else:
        effects.append(Effect("at risk", "nothing: every chunk keeps enough copies", "good"))
    if found.lost_chunks:
        lost = f"{about}{counted(found.lost_chunks, 'chunk')} would lose the last copy"
        effects.append(Effect("lost", lost, "bad"))
    return effects + _lost_files(found, files_max)


def _lost_files(found: LayoutPreviewed, files_max: int) -> list[Effect]:
    """Name the files that would have no reachable copy after a removal, one in each line."""
    if found.lost_unknown:
        return [Effect("warning", f"cannot tell which files would lose their last copy: {found.lost_unknown}", "warn")]
    lines = [f"{escaped(item.key)} (version {item.version})" for item in found.lost_files[:files_max]]
    if found.more_lost:
        lines.append("and possibly more files" if lines else "some files")
    elif more := len(found.lost_files) - len(lines):
        lines.append(f"and {counted(more, 'more file')}")
    return [Effect("no copy", line, "bad") for line in lines]


def changed_shares(
    found: LayoutPreviewed, named: Callable[[str], str], held: Mapping[str, int] | None = None
) -> list[Effect]:
    """Describe each node whose share of the data would change, sorted by name. `named` maps a node id to its name.

    `held` has the bytes that nodes hold now, by id. They replace the earlier share, which excludes surplus copies.
    """

    def now(node: str, before: int) -> str:
        return f"now: {format_size(held[node])}" if held and node in held else f"before: {format_size(before)}"

    return sorted(
        Effect(named(share.node), f"should hold {format_size(share.after)} ({now(share.node, share.before)})", "dim")
        for share in found.nodes
        if share.before != share.after
    )


def effects_of_groups(found: LayoutPreviewed, named: Callable[[str], str]) -> list[Effect]:
    """Describe the previewed switch to placement groups. `named` maps a node id to its name."""
    effects = effects_of(found)
    if lacking := sorted(found.lacking_bytes.items(), key=lambda item: -item[1]):
        nodes = some_names(f"{format_size(size)} on {named(node)}" for node, size in lacking)
        problem = (
            f"the new copies do not fit beside the old ones: they lack {nodes}. Full nodes slow the move down or stop"
            " it, and uploads may fail"
        )
        effects.append(Effect("warning", with_advice(problem, FREE_SPACE()), "warn"))
    return [
        *effects,
        Effect("warning", "this cannot be undone, and 0.12.0 and older can then no longer run this cluster", "warn"),
    ]


def verification_summary(found: KeyVerified) -> tuple[str, Severity]:
    """Return a one-line summary of a key's verification, and its severity."""
    if not found.chunks:
        return "no chunks to verify: the file is stored in the catalog, which the full nodes replicate", ""
    counts = ((found.damaged, "damaged"), (found.missing, "missing"), (found.unreachable, "unreachable"))
    bad = "".join(f", {count:,} {word}" for count, word in counts if count)
    lost = f"; {counted(found.lost, 'chunk')} without a reachable good copy" if found.lost else ""
    text = f"{counted(found.good, 'good copy')} of {counted(found.chunks, 'chunk')}{bad}{lost}"
    return text, "bad" if lost else "warn" if bad else ""


def describe_access(key: AccessEntry) -> tuple[str, str]:
    """Return what an S3 access key or a public permission allows, and the bucket and prefix to which it applies."""
    if key.can == POLICY:
        return "expired" if has_expired(key.policies, datetime.now(UTC)) else "imported policy", _scope(key.policies)
    scope = ", ".join(map(str, key.buckets or [BucketScope(key.bucket or "all", key.prefix)]))
    if key.ended:
        return "none (ended)", scope
    if key.public:
        return f"EVERYONE MAY {'READ' if key.read_only else 'WRITE'}", scope
    kinds = {OBJECTS: "objects only", ADD: "read, add", WRITE_ONLY: "write only"}
    return "read" if key.read_only else kinds.get(key.can, "read, write"), scope


def _scope(policies: Sequence[KeyPolicy]) -> str:
    """Describe the resources that all of `policies` allow. A policy that is wider than another one is left out."""
    narrowest: list[list[str]] = []
    for patterns in map(_allowed_resources, policies):
        if not any(_includes(patterns, other) for other in narrowest):
            narrowest = [*(other for other in narrowest if not _includes(other, patterns)), patterns]
    if not all(narrowest):
        return "within nothing"
    has_deny = any(not each.allows for policy in policies for each in policy)
    return " and ".join(f"within {', '.join(patterns)}" for patterns in narrowest) + ", with exceptions" * has_deny


def _allowed_resources(policy: KeyPolicy) -> list[str]:
    """Return the resources of the Allow statements, except of those that only show the names of buckets."""
    allowing = (each for each in policy if each.allows and set(each.actions) - _BUCKET_NAME_ACTIONS)
    return list(dict.fromkeys(one for each in allowing for one in each.resources))


def _includes(wide: Sequence[str], narrow: Sequence[str]) -> bool:
    """Return whether each pattern of `narrow` is in `wide`, or begins like one of its patterns that end with '*'."""
    starts = tuple(each[:-1] for each in wide if each.endswith("*"))
    return all(each in wide or each.startswith(starts) for each in narrow)


def drain_targets(found: LayoutFound) -> int:
    """Return the number of nodes that can take over the copies of a draining node."""
    # An offline laptop may not return soon.
    return sum(each.state == "joined" and each.capacity > 0 and (each.up or not each.away_s) for each in found.nodes)


def drain_needs(found: LayoutFound) -> int:
    """Return how many nodes must remain, so that a draining node can give up all its copies."""
    return found.most_copies or found.copies


def disk_usage_notes(found: CopiesListed) -> list[str]:
    """Return sentences that explain why the disk usage of folders differs from their target, or is not known."""
    notes = []
    if surplus := sum(each.surplus_bytes for each in found.folders):
        why = found.surplus_wait or "they are deleted in the background"
        notes.append(f"{format_size(surplus)} on disk are surplus copies; {why}")
    notes += [
        f"{escaped(each.path) or 'all other files'}: {format_size(each.shared_bytes)} stay on disk for files or"
        " versions with the same content and more copies"
        for each in found.folders
        if each.shared_bytes
    ]
    if blocked := sum(each.blocked_bytes for each in found.folders):
        notes += [f"{format_size(blocked)} of copies are missing and wait for space", *found.space_wait]
    if found.uncounted:
        notes.append(f"the copies on {some_names(found.uncounted)} could not be counted")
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
    now = (await client.copies(path)).folders[0]
    wanted = copies or (await client.copies(now.path.rpartition("/")[0])).folders[0].copies
    if not now.files or wanted == now.copies:
        return ""
    await client.check_copies(now.path, copies)
    effect = effect_of_copies(now, wanted, (await client.preview_layout([], wanted)).copies_after)
    move = await move_to_vaults(client, wanted)
    return f"{effect} Warning: {move}." if move else effect


async def move_to_vaults(client: Client, copies: int) -> str:
    """Return a warning if no full node would keep a chunk that has this number of copies, or else ""."""
    nodes = (await client.layout()).nodes if copies == 1 else []
    vaults = [each for each in nodes if each.role == "vault" and each.capacity and each.state in ("joined", "out")]
    if not vaults:
        return ""
    names = some_names(escaped(each.name) or short_id(each.node) for each in vaults)
    place = f"the vault {names}" if len(vaults) == 1 else f"the vaults {names}"
    when = " once '--away' is undone" if all(each.away_s for each in vaults) else ""
    return f"the only copy moves to {place}{when}, and the full nodes delete theirs"


def effect_of_copies(now: FolderCopies, copies: int, possible: int) -> str:
    """Describe how a new number of copies affects a folder's fault tolerance and disk usage.

    `possible` is the number of copies that the cluster has enough nodes for. The change in disk usage is an upper
    bound, because of deduplication: chunks that other folders share may already have more copies, or may have to keep
    them.
    """
    achievable = min(copies, possible)
    actual = now.possible_copies or (now.disk_bytes // now.bytes if now.bytes else now.copies)
    more = (now.chunk_bytes if now.chunk_bytes >= 0 else now.bytes) * (achievable - actual)  # older nodes report none
    space = f"Disk usage {'grows' if more > 0 else 'falls'} by up to {format_size(abs(more))}"
    space = space if more else "Disk usage stays the same"
    have = f"{now.path} ({format_size(now.bytes)}) has {f'{actual} of ' if actual < now.copies else ''}"
    have += counted(now.copies, "copy")
    few = f" ({achievable} for now, as {few_nodes(achievable)})" if achievable < copies else ""
    return f"{have}. With {counted(copies, 'copy')}{few}, {survival(achievable)}. {space}."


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
