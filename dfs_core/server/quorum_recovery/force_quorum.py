"""`recovery force-quorum`: let one full node start a new log after a majority of the voters was permanently lost.

The new log has this node as its only voter, a higher generation number, and an index far above any that a lost node can
have used. Only the full nodes that the user names as destroyed are removed. The others stay members, and rejoin with
their chunks (`members/abandoned_log.py`). The new catalog contains every entry of this node's log, committed or not,
because it may be an acknowledged file. If a survivor has applied entries that this log lacks, its catalog is used.
Files in entries that a survivor has not applied are reported when it rejoins (`recovery/abandoned_files.py`).

    prepare the catalog in tmp/ → ask the user → write `log.next` → install the catalog → make `log.next` the log

Installing the catalog is the commit point. If the command is interrupted before it, nothing has changed; if after it,
running the command again or starting the node finishes the work. The old log stays in the data directory under another
name.

A surviving voter could form a majority of the old log with a lost voter that returns. It may therefore stay only if it
is running, and the command makes it abandon the old log before it ends (`await_voters`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.given_up import free_number, keep_copy
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import GAP, begin_log, first_free_index, move_catalog, snapshot_place, write_snapshot
from dfs_core.catalog.untrusted_snapshot import delete_catalog
from dfs_core.db.connection import fsync_directory
from dfs_core.disk import presence
from dfs_core.encoding.commands import (
    AnyCommand,
    BeginGeneration,
    SetMember,
    decode_batch,
    decode_command,
    encode_batch,
    encode_command,
)
from dfs_core.errors import DfsError, InvalidInput, StoreError
from dfs_core.limits import MIB
from dfs_core.model.consensus.raft_types import COMMAND, CONFIGURATION, Configuration, LogEntry
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.node_names import resolve_node
from dfs_core.problems.text_parsers import decode_event
from dfs_core.problems.too_old import THIS_MACHINE, too_old
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.member_list import members_in
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.server.config import NodeConfig
from dfs_core.server.databases.db_repair import CATALOG_NAME, LOG_NAME, NEXT_LOG_NAME, STATE_NAME
from dfs_core.server.databases.db_upgrade import upgrade_databases
from dfs_core.server.follow_up.steps import save_after_recovery
from dfs_core.server.members.abandoned_log import apply_whole_log, forget_rejoin, move_aside, newest_generation
from dfs_core.server.members.heartbeat import save_members
from dfs_core.server.node import Node
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.node_names import NameRegistry, saved_names
from dfs_core.server.quorum_recovery.quorum_survey import QuorumSurvey, UnreadableFile, open_survey
from dfs_core.store.data_dir import DataDir
from dfs_core.store.node_state import NodeState
from dfs_core.util.format import shell_word

REJOIN_WAIT_S = 30.0
_NEXT_CATALOG = "tmp/catalog.next.sqlite"

Progress = Callable[[int, int], None]


@dataclass(frozen=True, slots=True)
class ForcePlan:
    """The changes that forcing the quorum would make, shown to the user for confirmation."""

    node: NodeId
    generation: int  # of the new log
    index: int  # last log index that is kept
    term: int  # the highest term of the old log
    lost: tuple[NodeId, ...] = ()  # the full nodes named as destroyed, which are removed
    witnesses: tuple[NodeId, ...] = ()  # voting vaults; they stay members, as their chunks are still valid
    survivors: tuple[NodeId, ...] = ()  # the other full nodes, which stay members and rejoin
    voters: tuple[NodeId, ...] = ()  # the survivors that vote in the old log
    silent: tuple[NodeId, ...] = ()  # nodes that stay members but did not respond
    running: tuple[NodeId, ...] = ()  # nodes that were named as destroyed but responded
    source: NodeId | None = None  # the survivor whose catalog is used, if it is ahead of this node
    unreadable: tuple[UnreadableFile, ...] = ()
    access_keys: tuple[str, ...] = ()  # the names of those that are valid afterwards
    operators: tuple[NodeId, ...] = ()  # those that are valid afterwards
    named: Callable[[str], str] = str  # replaces node ids in a text with names
    missed: int = 0  # generations that came after the kept catalog and were lost in turn
    may_lack_entries: bool = False  # only `last_voter` lets this node continue
    vaults: tuple[NodeId, ...] = ()  # their snapshots are compared with the new catalog afterwards
    too_old: tuple[NodeId, ...] = ()  # nodes that stay members, but could not be asked for their chunks


@dataclass(frozen=True, slots=True)
class ForceResult:
    """The result of `force_quorum`. `plan` is None if the call only finished an earlier, interrupted one."""

    plan: ForcePlan | None
    awaited: tuple[NodeId, ...] = ()  # surviving voters that may not have abandoned the old log yet


@dataclass(frozen=True, slots=True)
class _OldLog:
    """The facts about this node's log that decide whether and how the quorum can be forced."""

    applied: int
    last_index: int
    term: int
    voters: frozenset[NodeId]
    counts: bool  # towards a majority: this node is a voter, and its log has lost no entries
    generation: int  # the newest one that this node has heard of


def force_quorum(
    data_dir: Path,
    destroyed: Sequence[str],
    *,
    agree: Callable[[ForcePlan], bool],
    last_voter: bool = False,
    progress: Progress = lambda done, chunks: None,
) -> ForceResult:
    """Make the stopped node in `data_dir` the only voter of a new log. The change is durable on return.

    `agree` receives the plan and returns whether to continue. The other arguments are those of `make_plan`. Raises
    InvalidInput if the user declines or `make_plan` refuses, and StoreError if the data directory is in use.
    """
    environment = Environment()
    with DataDir.open(data_dir) as directory:
        if finish_interrupted(directory):
            return ForceResult(None)
        plan = asyncio.run(make_plan(directory, destroyed, environment, last_voter=last_voter, progress=progress))
        if not agree(plan):
            delete_catalog(directory.path / _NEXT_CATALOG)
            raise InvalidInput("not confirmed: nothing was changed")
        begin_generation(directory.path, plan, environment.token)
    return ForceResult(plan, asyncio.run(await_voters(data_dir, plan, environment)))


# -- Planning


async def make_plan(
    directory: DataDir,
    destroyed: Sequence[str],
    environment: Environment,
    *,
    last_voter: bool = False,
    progress: Progress = lambda done, chunks: None,
) -> ForcePlan:
    """Survey the other nodes, prepare the new catalog in tmp/, and return the plan. Changes neither log nor catalog.

    `destroyed` must identify every other voter that does not respond, by name, id or id prefix. `last_voter` lets this
    node continue even if it is no voter or its log has lost entries. `progress(done, chunks)` is called while chunks
    are located.

    Raises InvalidInput if a voter is not accounted for, if no force is needed, if the log has lost entries, or if a
    node in `destroyed` is running and has changes or chunks that would be lost, or may have because it is too old.
    """
    path, me = directory.path, directory.marker.node
    log = _read_log(path, me, last_voter)
    with closing(CatalogReader(path / _NEXT_CATALOG)) as catalog:
        layout, known = catalog.layout(), members_in(catalog)
    if not any(member.node == me and member.listed for member in layout.members):
        raise InvalidInput(
            "this node was removed from the cluster, so it cannot continue it: get its files with 'dfs-core recovery"
            f" files SHEET --from {shell_word(str(path))}'"
        )
    names = saved_names(path, known)
    named = {_destroyed_node(name, layout, log.voters, me, names) for name in destroyed}
    _check_other_voters(layout, log.voters - {me}, me, last_voter)
    async with open_survey(directory, known, environment) as survey:
        await survey.wait_for_nodes(named or log.voters)
        running = [node for node in sorted(named.intersection(survey.reports)) if layout.has_role(node, "full")]
        if refusal := _refusal(survey, layout, log, named, me) or await _newer_refusal(
            survey, path, log, named, running
        ):
            raise InvalidInput(names.in_text(refusal))
        source = await _adopt_newer_catalog(survey, path, log, named)
        with closing(CatalogReader(path / _NEXT_CATALOG)) as catalog:
            layout, (index, term) = catalog.layout(), catalog.applied()
            if source is not None:  # it may list nodes that have joined since
                survey.set_members(members_in(catalog))
                await survey.wait_for_nodes(named)
                if refusal := _upgrade_refusal(survey, layout, log, named):
                    raise InvalidInput(names.in_text(refusal))
            lost = tuple(sorted(node for node in named if not layout.has_role(node, "vault")))
            unreadable = await survey.unreadable_files(catalog, lost, progress)
            if running and unreadable and unreadable != await survey.unreadable_files(catalog, (), progress):
                raise InvalidInput(names.in_text(_last_copies_refusal(running)))
            kept = catalog.generation().number
            generation = max(kept, log.generation, survey.newest_generation()) + 1
            access_keys = tuple(key.name for key in catalog.access_keys())
        reports, refused = dict(survey.reports), survey.mesh.too_old()
        too_old_nodes = {*refused, *survey.too_old_when_last_seen().difference(named)}.intersection(survey.others)
    survivors = tuple(each.node for each in layout.members if each.holds_secrets and each.node not in {me, *named})
    voters = {*log.voters, *map(NodeId, snapshot_place(path / _NEXT_CATALOG).configuration.voters)}
    return ForcePlan(
        node=me,
        generation=generation,
        index=index,
        term=max(log.term, term),
        lost=lost,
        witnesses=tuple(sorted(named.difference(lost))),
        survivors=survivors,
        voters=tuple(node for node in survivors if node in voters),
        silent=tuple(node for node in survey.others if node not in {*reports, *named, *too_old_nodes}),
        running=tuple(sorted(named.intersection([*reports, *refused]))),
        source=source,
        unreadable=unreadable,
        access_keys=access_keys,
        operators=tuple(each.node for each in layout.members if each.role == "operator" and each.listed),
        named=names.in_text,
        missed=generation - kept - 1,
        may_lack_entries=not log.counts,
        vaults=tuple(each.node for each in layout.members if each.role == "vault" and each.listed and each.capacity),
        too_old=tuple(sorted(too_old_nodes)),
    )


def _read_log(data_dir: Path, node: NodeId, last_voter: bool) -> _OldLog:
    """Apply the whole log to a copy of the catalog in tmp/. Raises InvalidInput if this node must not continue."""
    if not presence.exists(data_dir / LOG_NAME) or not presence.exists(data_dir / CATALOG_NAME):
        raise InvalidInput("this node has no log or no catalog: start it, so that it can rebuild them")
    with closing(LogStore(data_dir / LOG_NAME)) as log:
        with closing(NodeState(data_dir / STATE_NAME)) as state:
            is_whole = log.is_whole() and not StartCounter(node, state, data_dir).why_rolled_back(log)
            generation = newest_generation(state)
        if not is_whole and not last_voter:
            raise InvalidInput(
                "this node's log lacks entries because it was damaged or restored from a backup, so acknowledged files"
                " may be missing: run this on another surviving voter. If there is none, add --last-voter"
            )
        with closing(Applier(data_dir / CATALOG_NAME)) as applier:
            applied = applier.applied_index
        loaded, last_index = log.load(applied=applied), log.last_index
        voters = frozenset(map(NodeId, loaded.configurations[-1][1].voters))
        if node not in voters and not last_voter:
            raise InvalidInput(
                "this node is not a voter and may lack the newest log entries: run this on a surviving voter. If there"
                " is none, add --last-voter"
            )
        write_snapshot(data_dir / CATALOG_NAME, data_dir / _NEXT_CATALOG)
        with closing(Applier(data_dir / _NEXT_CATALOG)) as applier:
            apply_whole_log(log, applier)
    return _OldLog(applied, last_index, loaded.hard_state.term, voters, is_whole and node in voters, generation)


def _destroyed_node(name: str, layout: Layout, voters: Collection[NodeId], me: NodeId, names: NameRegistry) -> NodeId:
    """Return the node that `name` refers to. Raises InvalidInput unless it is one other voter or full node."""
    everyone = {*voters, *(member.node for member in layout.members if member.listed)}
    matches = [NodeId.parse(each) for each in resolve_node(name, [(str(node), names.label(node)) for node in everyone])]
    if len(matches) != 1 or matches[0] == me or not (matches[0] in voters or layout.has_role(matches[0], "full")):
        known = ", ".join(names.label(voter) for voter in sorted(voters) if voter != me) or "there are none"
        raise InvalidInput(f"{name!r} does not name another voter or full node; the other voters are: {known}")
    return matches[0]


def _check_other_voters(layout: Layout, others: Collection[NodeId], me: NodeId, last_voter: bool) -> None:
    """Raise InvalidInput if this node is the only voter, since there is then nothing to force.

    `last_voter` overrides this if there are other full nodes. A sole voter that has lost log entries waits for them.
    """
    has_followers = any(member.holds_secrets and member.node != me for member in layout.members)
    if not others and not (last_voter and has_followers):
        hint = "; if it is waiting for nodes that are permanently lost, add --last-voter" if has_followers else ""
        raise InvalidInput(f"this node is the only voter: there is nothing to force{hint}")


def _refusal(survey: QuorumSurvey, layout: Layout, log: _OldLog, named: set[NodeId], me: NodeId) -> str:
    """Return why the quorum must not be forced, given which nodes have responded, or "" if it may be."""
    if forced := survey.forced_elsewhere():
        return (
            f"no force is needed, because {forced[0].short} already continues after a forced recovery: start this node."
            " It rejoins by itself, unless it was named as destroyed"
        )
    running = log.voters.intersection(survey.reports)
    if running and 2 * (len(running - survey.lacking_entries) + log.counts) > len(log.voters):
        return (
            "no force is needed, because this node has a majority with the voters that are running"
            f" ({', '.join(node.short for node in sorted(running))}): start this node. To continue without them"
            " anyway, stop them first"
        )
    if refusal := _upgrade_refusal(survey, layout, log, named):
        return refusal
    witnesses = {node for node in log.voters if layout.has_role(node, "vault")}
    missing = sorted(log.voters - {me} - named - (running - witnesses))
    if not missing:
        return ""
    witness = ", ".join(node.short for node in missing if node in witnesses and node not in running)
    hint = f"{witness} is a witness (a vault that votes): if it can run, start it and this node, and nothing is lost. "
    return (hint if witness else "") + (
        "a voter that is still running may go on committing, which would split the cluster in two. Start every voter"
        " that can run, so that it stays a member, and try again. Make sure that the other voters never run again, and"
        f" confirm that by adding: {_as_options(missing)}"
    )


def _upgrade_refusal(survey: QuorumSurvey, layout: Layout, log: _OldLog, named: set[NodeId]) -> str:
    """Return which machines must be upgraded first, or "" if none must.

    A full node that is too old cannot be asked for its log or its chunks, so it may have the newest changes, and it
    would go on with the old log. A running witness has neither, and matters only if it completes a majority.
    """
    if newer := survey.mesh.too_new():
        why = too_old(THIS_MACHINE, newer=newer[0].short, where=THIS_MACHINE)
        return str(why.within("nothing was changed, because "))
    refused = set(survey.mesh.too_old()).intersection(survey.others)
    voting = log.voters & (refused | survey.reports.keys()) - survey.lacking_entries
    has_majority = 2 * (len(voting) + log.counts) > len(log.voters)
    running = {node for node in refused if layout.has_role(node, "full") or (node in log.voters and has_majority)}
    unnamed = log.voters & (refused | survey.too_old_when_last_seen()) - named
    if not (nodes := sorted(running | unnamed)):
        return ""
    why = too_old(*(node.short for node in nodes)).within("nothing was changed, because ")
    return f"{why}. Then start this node: the cluster may need no force"


def _as_options(destroyed: Collection[NodeId]) -> str:
    return " ".join(f"--destroyed {node.short}" for node in sorted(destroyed))


async def _newer_refusal(
    survey: QuorumSurvey, data_dir: Path, log: _OldLog, named: set[NodeId], running: Collection[NodeId]
) -> str:
    """Return an error text if a node that the user declared destroyed has log entries that this node lacks, or else "".

    `running` are the nodes that were declared destroyed but have responded.
    """
    for node in running:
        applied = survey.reports[node].applied
        if max(applied, survey.log_ends.get(node, 0)) <= log.last_index:
            if applied <= log.applied or not (fetched := await _fetch_newer_catalog(survey, data_dir, node)):
                continue
            delete_catalog(fetched)
        fact = f"{node.short} is named as destroyed, but it is running and has newer changes than this node"
        if node not in log.voters:
            return f"{fact}. Nothing was changed. Run the command again without {_as_options([node])}"
        command = f"dfs-core recovery force-quorum {_as_options(named.difference(running))}".strip()
        return (
            f"{fact}. Nothing was changed. Start this node, stop {node.short}, and run '{command}' there. This node"
            " then rejoins by itself; if it exits instead, use 'dfs-core recovery rejoin'"
        )
    return ""


def _last_copies_refusal(running: Collection[NodeId]) -> str:
    return (
        "these nodes are named as destroyed, but they are running and have the last copies of some files:"
        f" {', '.join(node.short for node in running)}. Nothing was changed. Run the command again without"
        f" {_as_options(running)}"
    )


async def _adopt_newer_catalog(
    survey: QuorumSurvey, data_dir: Path, log: _OldLog, named: Collection[NodeId]
) -> NodeId | None:
    """Replace the catalog in tmp/ with that of a survivor that has applied entries which this node's log lacks.

    Returns that survivor, or None if there is none. A log that is longer than the survivor's may still lack them,
    because its last entries may come from a deposed leader.
    """
    source = survey.most_advanced(log.applied, named)
    if source is None or not (fetched := await _fetch_newer_catalog(survey, data_dir, source)):
        return None
    delete_catalog(data_dir / _NEXT_CATALOG)
    fetched.rename(data_dir / _NEXT_CATALOG)
    return source


async def _fetch_newer_catalog(survey: QuorumSurvey, data_dir: Path, source: NodeId) -> Path | None:
    """Download the catalog of `source` and return its path, or None if this node's log has all of its entries."""
    try:
        fetched = await survey.fetch_catalog(source)
    except DfsError as error:
        raise StoreError(
            f"{source.short} may know newer files than this node, but its catalog cannot be fetched: {error}. Try"
            " again, or stop that node to continue without these files"
        ) from error
    place = snapshot_place(fetched)
    with closing(LogStore(data_dir / LOG_NAME)) as entries:
        is_in_log = [entry.term for entry in entries.read(place.index, place.index, MIB)] == [place.term]
    if is_in_log:
        delete_catalog(fetched)
        return None
    return fetched


# -- Carrying out the plan


def begin_generation(data_dir: Path, plan: ForcePlan, token: Callable[[int], bytes]) -> None:
    """Start the new log with the catalog that `make_plan` has prepared. The data directory must still be locked."""
    base_index, me = first_free_index(plan.index) + plan.missed * GAP, plan.node.digest
    generation = BeginGeneration(token(16), plan.generation, token(16))
    commands: list[AnyCommand] = [
        generation,
        *(SetMember(token(16), node.digest, state="removed") for node in plan.lost),
    ]
    entries = [
        LogEntry(base_index + 1, plan.term + 1, CONFIGURATION, Configuration.of([me]).encode()),
        LogEntry(base_index + 2, plan.term + 1, COMMAND, encode_batch(0, [encode_command(each) for each in commands])),
    ]
    catalog, prepared = data_dir / CATALOG_NAME, data_dir / _NEXT_CATALOG
    with closing(CatalogReader(prepared)) as reader:
        lost = {str(node): plan.named(node.short) for node in plan.lost}
        save_after_recovery(data_dir, plan.generation, reader.layout(), lost, is_restore=False)
    begin_log(data_dir / NEXT_LOG_NAME, index=base_index, term=plan.term, founder=me, entries=entries)
    move_catalog(prepared, base_index, me, generation)
    if plan.source is not None:  # after a rollback, each of the two catalogs may have files that the other lacks
        with closing(Applier(keep_copy(catalog))) as applier, closing(LogStore(data_dir / LOG_NAME)) as log:
            apply_whole_log(log, applier)
    with closing(Applier(catalog)) as applier:
        applier.install(prepared)
    delete_catalog(prepared)
    _switch_to_next_log(data_dir)


def finish_interrupted(directory: DataDir) -> bool:
    """Make the data directory ready for `make_plan`, and return whether that completed an interrupted recovery.

    If the interrupted call had passed its commit point, its remaining steps are carried out. Otherwise its files are
    deleted. Raises InvalidInput if the directory does not belong to a full node.
    """
    data_dir, role = directory.path, directory.marker.role
    if role != "full":
        raise InvalidInput(f"{data_dir} belongs to a {role} node, which has no log; run this on a full node that voted")
    upgrade_databases(data_dir)
    path = data_dir / NEXT_LOG_NAME
    if not presence.exists(path):
        return False
    with closing(Applier(data_dir / CATALOG_NAME)) as applier, closing(LogStore(path)) as log:
        committed = applier.applied_index == log.first_index - 1
    if committed:
        _switch_to_next_log(data_dir)
    else:
        path.unlink()
        path.with_suffix(".end").unlink(missing_ok=True)
    return committed


def _switch_to_next_log(data_dir: Path) -> None:
    """Save the member list of the new log, make `log.next` the log, and keep the old log under another name."""
    old, new = data_dir / LOG_NAME, data_dir / NEXT_LOG_NAME
    with closing(LogStore(new)) as log, closing(CatalogReader(data_dir / CATALOG_NAME)) as catalog:
        (voters, batch), known = log.read(log.first_index, log.last_index, MIB), members_in(catalog)
    generation, *removals = (decode_command(bytes(each)) for each in decode_batch(batch.data).commands)
    assert isinstance(generation, BeginGeneration)
    removed = {each.node for each in removals if isinstance(each, SetMember)}
    members = msgspec.structs.replace(
        known,
        revision=batch.index,
        members=[
            msgspec.structs.replace(each, state="removed") if each.node in removed else each for each in known.members
        ],
        voters=list(Configuration.decode(voters.data).voters),
        generation=generation.number,
        generation_id=generation.generation_id,
    )
    with closing(NodeState(data_dir / STATE_NAME)) as state:
        forget_rejoin(state)
    save_members(data_dir, members)
    try:
        move_aside(old, free_number(data_dir))
        new.with_suffix(".end").rename(old.with_suffix(".end"))
        new.rename(old)
    except OSError as error:
        raise StoreError(f"cannot replace the log: {error.strerror}; run the command again") from error
    fsync_directory(data_dir)


async def await_voters(data_dir: Path, plan: ForcePlan, environment: Environment) -> tuple[NodeId, ...]:
    """Run the node until the surviving voters have rejoined, and return those that have not within REJOIN_WAIT_S.

    Does nothing if no other voter has survived.
    """
    if not plan.voters:
        return ()
    clock, start = environment.clock, environment.clock.now()
    awaited = plan.voters
    with suppress(DfsError), _without_lost_links():  # starting the node shows the error
        async with Node(NodeConfig.load(data_dir), replace(environment, local_clients=False)) as node:
            while awaited and clock.now() - start < REJOIN_WAIT_S:
                await clock.sleep(0.1)
                rejoined = {each for each, report in node.context.reports.items() if report.log_term}
                awaited = tuple(each for each in awaited if each not in rejoined)
    return awaited


@contextmanager
def _without_lost_links() -> Iterator[None]:
    """Keep lost links out of the command's output. They are expected, because a survivor restarts to rejoin."""

    def is_shown(record: logging.LogRecord) -> bool:
        event = decode_event(record.getMessage())
        return not (event and event.lost)

    logger = logging.getLogger(EventBus.__module__)
    logger.addFilter(is_shown)
    try:
        yield
    finally:
        logger.removeFilter(is_shown)
