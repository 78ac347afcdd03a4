"""Values of the client as a test needs them: only what matters to it is given."""

import dataclasses

import msgspec

from dfs_core import client as api
from dfs_tui.cluster.types import with_defaults
from tests.tui.generated.content import entry_of as entry_of

CALLED = {"size_bytes": "bytes", "capacity_bytes": "capacity", "free_bytes": "free", "repair_limit": "repair_bytes_s"}


def _named(known):
    """Some fields of the client have the names of built-in functions."""
    return {CALLED.get(name, name): list(value) if isinstance(value, tuple) else value for name, value in known.items()}


def replace(value, **changes):
    """The same value with some changes, of the client or of the dashboard."""
    if not isinstance(value, msgspec.Struct):
        return dataclasses.replace(value, **changes)
    return msgspec.structs.replace(value, **_named(changes))


def status_of(*, node, **known):
    """What a node tells about itself."""
    usual = {"state": "ready", "role": "full", "copies": 3, "recovery_confirmed": True}
    return with_defaults(api.NodeStatus, node=node, **usual | _named(known))


def peer_of(*, address="", **known):
    """A member that votes, with one address."""
    usual = {"member_state": "joined", "role": "full", "voter": True, "seen_s": -1.0, "rtt_ms": -1.0}
    return with_defaults(api.PeerStatus, addresses=[address] if address else [], **usual | _named(known))


def worker_of(name, state, **known):
    """A background worker."""
    return with_defaults(api.WorkerStatus, name=name, state=state, **{"oldest_s": -1.0} | known)


def version_of(version, size, stored_s, stored_by="", *, removed=False, digest=""):
    """One version of a key."""
    return replace(entry_of("k", version, size, stored_s, stored_by=stored_by, removed=removed), hash=digest)


def transfer_of(name, direction, key, state, done, size, *, copied_bytes=0, elapsed_s=0.0, **known):
    """A transfer as a node reports it."""
    return api.Transfer(name, direction, key, state, done, size, 0.0, elapsed_s, bytes_copied=copied_bytes, **known)


def watched_of(path, key, direction, since_s, changed="", changed_s=0.0, problem=""):
    """A folder that a client keeps synchronised."""
    return api.WatchedFolder(path, key, direction, int(since_s * 1000), changed, int(changed_s * 1000), problem)


def preview_of(moved_chunks, moved_bytes, usable_before, usable_after, **known):
    """What a change of the layout would do. `shares`: node, bytes before and after."""
    usual = {"copies_before": 3, "copies_after": 3, "exact": True}
    nodes = [api.NodeBytes(*share) for share in known.pop("shares", ())]
    sums = {"moved_chunks": moved_chunks, "moved_bytes": moved_bytes}
    sums |= {"usable_before": usable_before, "usable_after": usable_after}
    return with_defaults(api.LayoutPreviewed, nodes=nodes, **sums, **usual | known)


def facts_of(key, current, chunks, holders=(), chunk_copies=(), history=(), *, stale=False):
    """A version of a key. `holders`: node, chunks that it has, and chunks that it should have."""
    entry = replace(current, key=key, chunks=chunks)
    lists = [api.ChunkHolders("", 1, [""] * copies, []) for copies in chunk_copies]
    held = {node: count for node, count, _ in holders if count}
    return api.KeyDetail(entry, held, {node: count for node, _, count in holders if count}, lists, list(history), stale)


def matches(wanted, entry, wall_s):
    """What `Filter.select` does, for a single key."""
    return wanted.matches_words(entry.key) and all(
        test(getattr(entry, column), wall_s) for column, test in wanted.tests
    )
