"""Factories for the client's result types. A test passes only the fields that matter to it; the rest get defaults."""

import dataclasses

import msgspec

from dfs_core import client as api
from dfs_tui.cluster.shared_value_types import with_defaults
from tests.unit.tui.generated.content import entry_of as entry_of

FIELD_NAMES = {
    "size_bytes": "bytes",
    "capacity_bytes": "capacity",
    "free_bytes": "free",
    "repair_limit": "repair_bytes_s",
}


def _named(known):
    """Translate keyword arguments to the client's field names, such as `size_bytes` to `bytes`, and tuples to lists."""
    return {
        FIELD_NAMES.get(name, name): list(value) if isinstance(value, tuple) else value for name, value in known.items()
    }


def replace(value, **changes):
    """Return a copy of a msgspec Struct or a dataclass with some fields changed."""
    if not isinstance(value, msgspec.Struct):
        return dataclasses.replace(value, **changes)
    return msgspec.structs.replace(value, **_named(changes))


def status_of(*, node, **known):
    """Return a `NodeStatus`, by default of a full node that is ready."""
    usual = {"state": "ready", "role": "full", "copies": 3, "recovery_confirmed": True}
    return with_defaults(api.NodeStatus, node=node, **usual | _named(known))


def peer_of(*, address="", **known):
    """Return a `PeerStatus`, by default of a full node that has joined and votes."""
    usual = {"member_state": "joined", "role": "full", "voter": True, "seen_s": -1.0, "rtt_ms": -1.0}
    return with_defaults(api.PeerStatus, addresses=[address] if address else [], **usual | _named(known))


def worker_of(name, state, **known):
    """Return the `WorkerStatus` of a background worker."""
    return with_defaults(api.WorkerStatus, name=name, state=state, **{"oldest_s": -1.0} | known)


def version_of(version, size, stored_s, author="", *, removed=False, digest=""):
    """Return a `KeyEntry` for one version of the key "k"."""
    return replace(entry_of("k", version, size, stored_s, author=author, removed=removed), hash=digest)


def transfer_of(name, direction, key, state, done, size, *, copied_bytes=0, elapsed_s=0.0, **known):
    """Return a `Transfer` as a node reports it."""
    return api.Transfer(name, direction, key, state, done, size, 0.0, elapsed_s, bytes_copied=copied_bytes, **known)


def preview_of(moved_chunks, moved_bytes, usable_before, usable_after, **known):
    """Return the preview of a layout change. The keyword `shares` takes tuples of (node, bytes before, bytes after)."""
    usual = {"copies_before": 3, "copies_after": 3, "exact": True}
    nodes = [api.NodeBytes(*share) for share in known.pop("shares", ())]
    sums = {"moved_chunks": moved_chunks, "moved_bytes": moved_bytes}
    sums |= {"usable_before": usable_before, "usable_after": usable_after}
    return with_defaults(api.LayoutPreviewed, nodes=nodes, **sums, **usual | known)


def facts_of(key, current, chunks, holders=(), chunk_copies=(), history=(), *, stale=False):
    """Return a `KeyDetail`. `holders` has tuples of (node, chunks that it has, chunks that it should have)."""
    copies = min(chunk_copies, default=sum(count for _, count, _ in holders) // max(1, chunks))
    entry = replace(current, key=key, chunks=chunks, copies=copies)
    lists = [api.ChunkHolders("", 1, [""] * copies, []) for copies in chunk_copies]
    held = {node: count for node, count, _ in holders if count}
    return api.KeyDetail(entry, held, {node: count for node, _, count in holders if count}, lists, list(history), stale)


def matches(wanted, entry, wall_s):
    """Return whether `entry` passes the filter `wanted`. This is the equivalent of `Filter.select` for a single key."""
    return wanted.matches_words(entry.key) and all(
        test(getattr(entry, column), wall_s) for column, test in wanted.tests
    )
