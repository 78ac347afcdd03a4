"""`recovery force-quorum`: one full node continues alone after the majority of the voters was lost for good.

All entries in this node's log count as decided, committed or not, because they may contain acknowledged files. They are
applied to the catalog. Then a new log begins, far above every index that a lost node can have used, with this node as
its only voter, and in a new generation. Nodes of the old generation get no links. All other full nodes are removed, and
what they decided without this node is lost; they join again with empty folders.

catalog applies all of the log → `log.next` is written → the catalog moves behind it → `log.next` becomes the log

The third step decides: after an interruption before it, nothing has changed; after it, the same command finishes the
work. The old log stays in the folder under another name.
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
from dfs_core.db.connection import sync_folder
from dfs_core.encoding.commands import AnyCommand, BeginGeneration, SetMember, encode_batch, encode_command
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.model.node_names import meant
from dfs_core.model.raft_types import COMMAND, CONFIGURATION, Configuration, LogEntry
from dfs_core.replication.log.members import known_members
from dfs_core.replication.log.start_counter import StartCounter
from dfs_core.server.api.node_names import saved_names
from dfs_core.server.db_repair import CATALOG_NAME, LOG_NAME, NEXT_NAME, STATE_NAME
from dfs_core.server.db_upgrade import adopt_databases
from dfs_core.server.members.heartbeat import save_members
from dfs_core.store.data_dir import DataFolder
from dfs_core.store.node_state import NodeState

_READ_BYTES = 4 * MIB


@dataclass(frozen=True, slots=True)
class Plan:
    """What the command would do, for confirmation."""

    node: NodeId
    generation: int  # of the log that begins
    index: int  # last log index that is kept
    lost: tuple[NodeId, ...]  # the other voters that are full nodes, which are removed
    followers: tuple[NodeId, ...]  # the other full nodes, which are removed and have to join again
    missing: tuple[NodeId, ...]  # other voters that the command did not name
    named: Callable[[str], str] = str  # puts names of nodes into a text
    witnesses: tuple[NodeId, ...] = ()  # vaults that voted: they stay, since their chunks are worth as much as before


@dataclass(frozen=True, slots=True)
class ForceResult:
    """What was done. `plan` is None if an earlier, interrupted call was finished."""

    plan: Plan | None


def force_majority(
    data_dir: Path,
    destroyed: Sequence[str],
    *,
    agree: Callable[[Plan], bool],
    last_voter: bool = False,
    token: Callable[[int], bytes] = random_bytes.token_bytes,
) -> ForceResult:
    """Make the stopped node in `data_dir` the only voter of a new generation. Durable on return.

    `destroyed`: every other voter, by its name, its id or the beginning of it. `agree` gets the plan and returns
    whether to continue. `last_voter`: no other voter is left, so this one may continue even if its log lost entries.

    InvalidInput: not agreed, a voter is missing in `destroyed`, another node is named, there is no other voter, or the
    log lost entries.
    StoreError: the folder is in use.
    """
    with DataFolder.open(data_dir) as folder:
        if folder.marker.role != "full":
            raise InvalidInput(
                f"{data_dir} belongs to a {folder.marker.role} node, which has no log; run this on a full node that "
                "voted"
            )
        adopt_databases(folder.path)
        if _end_earlier(folder.path):
            return ForceResult(None)
        plan, term, known = _read_log(folder.path, folder.marker.node, destroyed, last_voter)
        waits_for_followers = last_voter and plan.followers  # a node that votes alone and has lost entries does
        if plan.missing or not (plan.lost or plan.witnesses or waits_for_followers):
            raise InvalidInput(_why_not(plan))
        if not agree(plan):
            raise InvalidInput("not confirmed: nothing was changed")
        _begin(folder.path, plan, term, known, token)
    return ForceResult(plan)


def _read_log(folder: Path, node: NodeId, destroyed: Sequence[str], last_voter: bool) -> tuple[Plan, int, MembersKnown]:
    """Apply the whole log. Returns the plan, the newest term, and the member list."""
    with closing(Applier(folder / CATALOG_NAME)) as applier, closing(LogStore(folder / LOG_NAME)) as log:
        if not last_voter and (_is_older(folder, node, log) or not log.is_whole()):
            raise InvalidInput(
                "the log of this node was damaged or put back from a copy and lacks entries, so acknowledged files may"
                " be missing: run this on another voter that is left. If there is none, add --last-voter"
            )
        loaded = log.load(applied=applier.applied_index)
        while applier.applied_index < loaded.last_index:
            applier.apply(log.read(applier.applied_index + 1, loaded.last_index, _READ_BYTES))
        applier.make_durable()
        index, term = loaded.last_index, max(loaded.hard_state.term, applier.applied_term)
        voters = loaded.configurations[-1][1].voters
    with closing(CatalogReader(folder / CATALOG_NAME)) as reader:
        layout, generation = reader.layout(), reader.generation()
    if node.digest not in voters:
        raise InvalidInput("this node is not a voter and may lack the newest entries: run this on a surviving voter")
    full = [member.node for member in layout.members if member.listed and member.role == "full" and member.node != node]
    others = tuple(NodeId(voter) for voter in voters if voter != node.digest)
    witnesses = tuple(voter for voter in others if layout.has_role(voter, "vault"))
    known = known_members(layout.revision, layout.copies, layout.members, vault_copies=layout.vault_copies)
    names = saved_names(folder, known)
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


def _is_older(folder: Path, node: NodeId, log: LogStore) -> bool:
    with closing(NodeState(folder / STATE_NAME)) as state:
        return bool(StartCounter(node, state, folder).why_older(log))


def _voter(name: str, voters: Sequence[NodeId], labels: Mapping[str, str]) -> NodeId:
    """The voter that `name` means; `labels` has those of all members, since a name of another one is no id."""
    called = meant(name, labels.items())
    found = [voter for voter in voters if str(voter) in called]
    if len(found) != 1 or len(called) != 1:
        known = ", ".join(labels[str(voter)] for voter in voters) or "there are none"
        raise InvalidInput(f"{name!r} is not another voter; the other voters are: {known}")
    return found[0]


def _why_not(plan: Plan) -> str:
    if not (plan.lost or plan.witnesses):
        hint = "; if it waits for others that are lost for good, add --last-voter" if plan.followers else ""
        return f"this node is the only voter: there is nothing to force{hint}"
    missing = plan.named(" ".join(f"--destroyed {node.short}" for node in plan.missing))
    witness = plan.named(", ".join(node.short for node in plan.witnesses if node in plan.missing))
    hint = f"{witness} is a witness: if it can run, start it and this node, and nothing is lost. Otherwise: "
    return (hint if witness else "") + (
        "a voter that still runs may continue to decide, and then there are two clusters. Make sure that none of them"
        f" ever runs again, and name all of them: {missing}"
    )


def _begin(folder: Path, plan: Plan, term: int, known: MembersKnown, token: Callable[[int], bytes]) -> None:
    stand_at, me = first_free_index(plan.index), plan.node.digest
    removed = [node.digest for node in (*plan.lost, *plan.followers)]
    generation = BeginGeneration(token(16), plan.generation, token(16))
    commands: list[AnyCommand] = [generation, *(SetMember(token(16), node, state="removed") for node in removed)]
    entries = [
        LogEntry(stand_at + 1, term + 1, CONFIGURATION, Configuration.of([me]).encode()),
        LogEntry(stand_at + 2, term + 1, COMMAND, encode_batch(0, [encode_command(each) for each in commands])),
    ]
    begin_log(folder / NEXT_NAME, index=stand_at, term=term, founder=me, entries=entries)
    list_ = msgspec.structs.replace(
        known,
        revision=stand_at + 2,
        members=[
            msgspec.structs.replace(each, state="removed") if each.node in removed else each for each in known.members
        ],
        voters=[me],
        generation=generation.number,
        generation_id=generation.generation_id,
    )
    move_catalog(folder / CATALOG_NAME, stand_at, me, generation)
    save_members(folder, list_)
    _swap(folder)


def _end_earlier(folder: Path) -> bool:
    """Finish an interrupted call if it had decided, else forget it. True: it had decided."""
    path = folder / NEXT_NAME
    if not path.exists():
        return False
    with closing(Applier(folder / CATALOG_NAME)) as applier, closing(LogStore(path)) as log:
        decided = applier.applied_index == log.first_index - 1
    if decided:
        _swap(folder)
    else:
        path.unlink()
        path.with_suffix(".end").unlink(missing_ok=True)
    return decided


def _swap(folder: Path) -> None:
    """Make `log.next` the log, and keep the old one beside it."""
    try:
        old = folder / LOG_NAME
        number = 1
        while (kept := folder / f"log.given-up-{number}.sqlite").exists():
            number += 1
        if old.exists():
            old.rename(kept)
        (folder / NEXT_NAME).rename(old)
        (folder / NEXT_NAME).with_suffix(".end").rename(old.with_suffix(".end"))
    except OSError as error:
        raise StoreError(f"cannot replace the log: {error.strerror}; run the command again") from error
    sync_folder(folder)
