"""`recovery force-quorum`: let one full node continue alone after a majority of the voters was permanently lost.

Every entry in this node's log is treated as committed and applied to the catalog, because it may contain acknowledged
files. A new log then starts, with this node as its only voter and at an index far above any that a lost node can have
used. The new log has a higher generation number, and nodes of the old generation are refused. All other full nodes are
removed and must join again with empty data directories. Whatever they committed without this node is lost.

    apply the whole log → write `log.next` → advance the catalog to its start → rename `log.next` to be the log

The third step is the commit point. If the command is interrupted before it, nothing has changed; if after it, running
the command again finishes the work. The old log stays in the data directory under another name.
"""

from __future__ import annotations

import secrets as random_bytes
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import begin_log, first_free_index, move_catalog
from dfs_core.db.connection import fsync_directory
from dfs_core.encoding.commands import AnyCommand, BeginGeneration, SetMember, encode_batch, encode_command
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.model.node_names import resolve_node
from dfs_core.model.raft_types import COMMAND, CONFIGURATION, Configuration, LogEntry
from dfs_core.replication.log.member_list import known_members
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.server.api.node_names import saved_names
from dfs_core.server.db_repair import CATALOG_NAME, LOG_NAME, NEXT_LOG_NAME, STATE_NAME
from dfs_core.server.db_upgrade import upgrade_databases
from dfs_core.server.members.heartbeat import save_members
from dfs_core.store.data_dir import DataDir
from dfs_core.store.node_state import NodeState

_READ_BYTES = 4 * MIB


@dataclass(frozen=True, slots=True)
class Plan:
    """The changes that forcing the quorum would make, shown to the user for confirmation."""

    node: NodeId
    generation: int  # of the new log
    index: int  # last log index that is kept
    lost: tuple[NodeId, ...]  # the other voters that are full nodes, which are removed
    followers: tuple[NodeId, ...]  # the other full nodes, which are removed and have to join again
    missing: tuple[NodeId, ...]  # other voters that the user did not name as destroyed
    named: Callable[[str], str] = str  # replaces node ids in a text with names
    witnesses: tuple[NodeId, ...] = ()  # voting vaults; they stay members, as their chunks are still valid


@dataclass(frozen=True, slots=True)
class ForceResult:
    """The result of `force_quorum`. `plan` is None if the call only finished an earlier, interrupted one."""

    plan: Plan | None


def force_quorum(
    data_dir: Path,
    destroyed: Sequence[str],
    *,
    agree: Callable[[Plan], bool],
    last_voter: bool = False,
    token: Callable[[int], bytes] = random_bytes.token_bytes,
) -> ForceResult:
    """Make the stopped node in `data_dir` the only voter of a new log. The change is durable on return.

    `destroyed` must identify every other voter, by name, id or id prefix. `agree` receives the plan and returns whether
    to continue. `last_voter` means that no other voter is left, so this one may continue even if its log has lost
    entries.

    Raises InvalidInput if the user declines, if `destroyed` does not list exactly the other voters, if there is no
    other voter, or if the log has lost entries. Raises StoreError if the data directory is in use.
    """
    with DataDir.open(data_dir) as directory:
        if directory.marker.role != "full":
            raise InvalidInput(
                f"{data_dir} belongs to a {directory.marker.role} node, which has no log; run this on a full node that "
                "voted"
            )
        upgrade_databases(directory.path)
        if _finish_interrupted(directory.path):
            return ForceResult(None)
        plan, term, known = _read_log(directory.path, directory.marker.node, destroyed, last_voter)
        waits_for_followers = last_voter and plan.followers  # even a sole voter waits for them after losing entries
        if plan.missing or not (plan.lost or plan.witnesses or waits_for_followers):
            raise InvalidInput(_refusal(plan))
        if not agree(plan):
            raise InvalidInput("not confirmed: nothing was changed")
        _begin_generation(directory.path, plan, term, known, token)
    return ForceResult(plan)


def _read_log(
    data_dir: Path, node: NodeId, destroyed: Sequence[str], last_voter: bool
) -> tuple[Plan, int, MembersKnown]:
    """Apply the whole log to the catalog, and return the plan, the latest term and the member list."""
    with closing(Applier(data_dir / CATALOG_NAME)) as applier, closing(LogStore(data_dir / LOG_NAME)) as log:
        if not last_voter and (_is_rolled_back(data_dir, node, log) or not log.is_whole()):
            raise InvalidInput(
                "this node's log lacks entries because it was damaged or restored from a backup, so acknowledged files"
                " may be missing: run this on another surviving voter. If there is none, add --last-voter"
            )
        loaded = log.load(applied=applier.applied_index)
        while applier.applied_index < loaded.last_index:
            applier.apply(log.read(applier.applied_index + 1, loaded.last_index, _READ_BYTES))
        applier.make_durable()
        index, term = loaded.last_index, max(loaded.hard_state.term, applier.applied_term)
        voters = loaded.configurations[-1][1].voters
    with closing(CatalogReader(data_dir / CATALOG_NAME)) as reader:
        layout, generation = reader.layout(), reader.generation()
    if node.digest not in voters:
        raise InvalidInput(
            "this node is not a voter and may lack the newest log entries: run this on a surviving voter"
        )
    full = [member.node for member in layout.members if member.listed and member.role == "full" and member.node != node]
    others = tuple(NodeId(voter) for voter in voters if voter != node.digest)
    witnesses = tuple(voter for voter in others if layout.has_role(voter, "vault"))
    known = known_members(layout.revision, layout.copies, layout.members, vault_copies=layout.vault_copies)
    names = saved_names(data_dir, known)
    everyone = {*others, *(member.node for member in layout.members if member.listed)}
    named = [_voter(name, others, {str(member): names.label(member) for member in everyone}) for name in destroyed]
    plan = Plan(
        node=node,
        generation=generation.number + 1,
        index=index,
        lost=tuple(voter for voter in others if voter not in witnesses),
        followers=tuple(sorted(each for each in full if each not in others)),
        missing=tuple(voter for voter in others if voter not in named),
        witnesses=witnesses,
        named=names.in_text,
    )
    return plan, term, known


def _is_rolled_back(data_dir: Path, node: NodeId, log: LogStore) -> bool:
    with closing(NodeState(data_dir / STATE_NAME)) as state:
        return bool(StartCounter(node, state, data_dir).why_rolled_back(log))


def _voter(name: str, voters: Sequence[NodeId], labels: Mapping[str, str]) -> NodeId:
    """Return the voter that `name` refers to.

    `labels` maps the ids of all members to their names, so that another member's name is not mistaken for a voter's id
    prefix. Raises InvalidInput unless `name` matches exactly one member and that member is in `voters`.
    """
    matches = resolve_node(name, labels.items())
    found = [voter for voter in voters if str(voter) in matches]
    if len(found) != 1 or len(matches) != 1:
        known = ", ".join(labels[str(voter)] for voter in voters) or "there are none"
        raise InvalidInput(f"{name!r} does not name another voter; the other voters are: {known}")
    return found[0]


def _refusal(plan: Plan) -> str:
    if not (plan.lost or plan.witnesses):
        hint = "; if it is waiting for nodes that are permanently lost, add --last-voter" if plan.followers else ""
        return f"this node is the only voter: there is nothing to force{hint}"
    missing = plan.named(" ".join(f"--destroyed {node.short}" for node in plan.missing))
    witness = plan.named(", ".join(node.short for node in plan.witnesses if node in plan.missing))
    hint = (
        f"{witness} is a witness (a vault that votes): if it can run, start it and this node, and nothing is lost."
        " Otherwise: "
    )
    return (hint if witness else "") + (
        "a voter that is still running may go on committing, which would split the cluster in two. Make sure that the"
        f" other voters never run again, and confirm that by adding: {missing}"
    )


def _begin_generation(
    data_dir: Path, plan: Plan, term: int, known: MembersKnown, token: Callable[[int], bytes]
) -> None:
    base_index, me = first_free_index(plan.index), plan.node.digest
    removed = [node.digest for node in (*plan.lost, *plan.followers)]
    generation = BeginGeneration(token(16), plan.generation, token(16))
    commands: list[AnyCommand] = [generation, *(SetMember(token(16), node, state="removed") for node in removed)]
    entries = [
        LogEntry(base_index + 1, term + 1, CONFIGURATION, Configuration.of([me]).encode()),
        LogEntry(base_index + 2, term + 1, COMMAND, encode_batch(0, [encode_command(each) for each in commands])),
    ]
    begin_log(data_dir / NEXT_LOG_NAME, index=base_index, term=term, founder=me, entries=entries)
    members = msgspec.structs.replace(
        known,
        revision=base_index + 2,
        members=[
            msgspec.structs.replace(each, state="removed") if each.node in removed else each for each in known.members
        ],
        voters=[me],
        generation=generation.number,
        generation_id=generation.generation_id,
    )
    move_catalog(data_dir / CATALOG_NAME, base_index, me, generation)
    save_members(data_dir, members)
    _swap(data_dir)


def _finish_interrupted(data_dir: Path) -> bool:
    """Clean up after an interrupted `force_quorum`, and return whether that completed the recovery.

    If the interrupted call had passed its commit point, its remaining step is carried out. Otherwise its files are
    deleted.
    """
    path = data_dir / NEXT_LOG_NAME
    if not path.exists():
        return False
    with closing(Applier(data_dir / CATALOG_NAME)) as applier, closing(LogStore(path)) as log:
        committed = applier.applied_index == log.first_index - 1
    if committed:
        _swap(data_dir)
    else:
        path.unlink()
        path.with_suffix(".end").unlink(missing_ok=True)
    return committed


def _swap(data_dir: Path) -> None:
    """Make `log.next` the log, and keep the old log under another name."""
    try:
        old = data_dir / LOG_NAME
        number = 1
        while (backup := data_dir / f"log.given-up-{number}.sqlite").exists():
            number += 1
        if old.exists():
            old.rename(backup)
        (data_dir / NEXT_LOG_NAME).rename(old)
        (data_dir / NEXT_LOG_NAME).with_suffix(".end").rename(old.with_suffix(".end"))
    except OSError as error:
        raise StoreError(f"cannot replace the log: {error.strerror}; run the command again") from error
    fsync_directory(data_dir)
