"""`dfs-core doctor`: looks for everything that makes a node unreliable, and says what to do."""

from __future__ import annotations

import shutil
import statistics
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import click
import msgspec

from dfs_core.advice import (
    ADD_OR_FEWER,
    ADD_TWO,
    ADD_WITNESS,
    CONNECT_DISK,
    FASTER_DISK,
    HOLD,
    INSTALL_APSW,
    INSTALL_SERVICE,
    KEEP_SHEET,
    LET_GO,
    LET_VOTE,
    MAKE_ROOM,
    MORE_COPIES,
    NAME_ADDRESS,
    NAME_FILES,
    OPEN_PORT,
    REPLACE,
    REPLACE_DISK,
    RUN_AS,
    SEE_FOLDERS,
    SEE_SERVICE,
    SET_CLOCK,
    START,
    START_NODE,
    STORE_AGAIN,
    UPGRADE,
    fact_of,
    steps_of,
)
from dfs_core.cli.options import json_option, node_options
from dfs_core.cli.output import out_json
from dfs_core.cli.run import OK, PART, Where, with_client
from dfs_core.cli.terminal import out, printable
from dfs_core.errors import ConfigError, DfsError, NodeNotRunning
from dfs_core.limits import RESERVE_BYTES_MIN
from dfs_core.paths import local_cluster_of, meant_node
from dfs_core.util.format import counted, format_duration, format_size

if TYPE_CHECKING:
    from dfs_core.client import Client, MemberExamined, NodeStatus
    from dfs_core.local.service import ServiceState

State = Literal["ok", "note", "wrong"]

CLOCK_MS = 5_000  # S3 clients are refused after 15 minutes; dates of versions are confusing much earlier
SLOW_SYNC_S = 0.1
LITTLE_ROOM = 0.05  # of the disk


class Finding(msgspec.Struct, frozen=True):
    """One check. `state`: `ok`, `note` (worth knowing) or `wrong`. `advice`: what to do, or empty."""

    check: str
    state: State
    text: str
    advice: str = ""


@click.command()
@json_option
@node_options
def doctor(as_json: bool, where: Where) -> int:
    """Check this machine's node and its links to the others, and say what to do about each problem.

    Checks clock, disk, file system, ports, versions, the reachability of each node, the recovery sheet and the service.
    Without a running node, only this machine is checked. Exit code 1 if something is wrong.
    """
    findings = [*_findings(where), *_queue(), *_folders()]
    for finding in findings:
        if as_json:
            out_json(finding)
        else:
            _show(finding)
    return PART if any(finding.state == "wrong" for finding in findings) else OK


def _show(finding: Finding) -> None:
    mark = {"ok": "ok", "note": "note", "wrong": "WRONG"}[finding.state]
    out(f"{mark:5}  {finding.check:15}  {printable(finding.text)}")
    if finding.advice:
        out(f"{'':24}→ {printable(finding.advice)}")


def _findings(where: Where) -> list[Finding]:
    async def ask(client: Client) -> tuple[NodeStatus, list[MemberExamined] | None]:
        status = await client.status()
        try:
            return status, await client.examine()
        except DfsError:  # an older node does not know this question
            return status, None

    try:
        status, members = with_client(where, ask)
    except NodeNotRunning as error:
        return [Finding("node", "wrong", "it is not running", str(error)), *_stopped(where)]
    findings = [*_node(status), *_members(status, members)]
    if where.elsewhere:
        return findings
    return findings + _machine(Path(status.data_dir), status)


# -- a running node


def _node(status: NodeStatus) -> Iterator[Finding]:
    yield Finding("node", "ok", f"{status.name}, {status.role}, running for {format_duration(status.up_s)}")
    facts, steps = map(fact_of, status.reasons), [*filter(None, map(steps_of, status.reasons))]
    if status.under_chunks and status.role == "full":
        steps.append(NAME_FILES())
    yield Finding(
        "files", _worse(status.health != "HEALTHY"), "; ".join((status.health, *facts)), "; ".join(dict.fromkeys(steps))
    )
    for alarm in status.alarms:
        yield Finding("node", "wrong", alarm)
    if status.damaged:
        damaged = f"{counted(status.damaged, 'damaged copy')} found since the start, and replaced"
        yield Finding("disk errors", "wrong", damaged, REPLACE_DISK())
    else:
        yield Finding("disk errors", "ok", "no damaged copy found since the start")
    if status.durability != "durable":
        yield Finding("durability", "note", "it is relaxed: a power cut may lose files that were just stored")
    if status.role == "vault":
        holds = status.held.hold_s > 0
        text = (
            f"what the cluster orders away stays restorable for {format_duration(status.held.hold_s)}"
            if holds
            else "whoever controls the cluster can delete the files here at once"
        )
        advice = "" if holds else HOLD(file=f"{status.data_dir}/node.toml")
        yield Finding("hold", "ok" if holds else "note", text, advice)
    if status.role == "full":
        safe = status.recovery_confirmed
        text = "it is in a safe place" if safe else "nobody has confirmed that it is in a safe place"
        advice = "" if safe else KEEP_SHEET()
        yield Finding("recovery sheet", _worse(not safe), text, advice)


def _members(status: NodeStatus, members: list[MemberExamined] | None) -> Iterator[Finding]:
    versions = {peer.version for peer in status.peers if peer.version}
    if len(versions) > 1:
        mixed = f"nodes run {' and '.join(sorted(versions))}"
        yield Finding("versions", "note", mixed, UPGRADE(it="the older ones when you are satisfied"))
    else:
        yield Finding("versions", "ok", f"all nodes run {status.version}")
    if members is None:
        yield Finding("links", "note", "this node runs a dfs that cannot check them", UPGRADE(it="it"))
        return
    if not members:
        yield Finding("links", "note", "there is no other node", ADD_TWO())
        return
    yield from _copies(status, members)
    yield from _votes(status, members)
    yield from _habits(status, members)
    away = [member for member in members if member.error and not member.away_s]
    for member in away:
        usual = START(it="it") + (f"; {REPLACE(it='it')}" if status.leader else "")
        text = f"{member.name} cannot be reached: {fact_of(member.error)}"
        yield Finding("links", "wrong", text, steps_of(member.error) or usual)
    if not away:
        guests = [member.name for member in members if member.error]
        expected = f"; away, as expected of them: {', '.join(guests)}" if guests else ""
        yield Finding("links", "ok", f"{counted(len(members) - len(guests), 'other node')} reachable{expected}")
    yield from _ports(status, [member for member in members if member.asked])
    yield from _clocks(status, [member for member in members if member.asked])


def _habits(status: NodeStatus, members: list[MemberExamined]) -> Iterator[Finding]:
    """Who comes and goes should not vote. Of three voters, two would be left, and both would have to be there."""
    voters = [peer for peer in status.peers if peer.voter]
    for member in members:
        if member.often_away and not member.away_s:
            text = f"{member.name} often goes and comes back, and the others then make its copies"
            leaves_two = len(voters) == 3 and all(peer.role == "full" for peer in voters)
            first = (_another_voter(status),) if leaves_two else ()
            yield Finding("presence", "note", text, "; ".join((*first, LET_GO(node=member.name))))


def _another_voter(status: NodeStatus) -> str:
    vaults = (peer.name for peer in status.peers if peer.role == "vault" and peer.liveness in ("self", "up"))
    vault = next(vaults, "")
    return LET_VOTE(vault=vault) if vault else ADD_WITNESS()


def _copies(status: NodeStatus, members: list[MemberExamined]) -> Iterator[Finding]:
    """What `health` does not say before there are files."""
    guests = {member.node for member in members if member.away_s}
    storing = [peer for peer in status.peers if peer.capacity > 0 and peer.node not in guests]
    if len(storing) < 2 or any(peer.member_state != "joined" or peer.liveness == "down" for peer in storing):
        return
    if status.wanted_copies == 1:
        yield Finding("copies", "note", "each file is on one node only", MORE_COPIES(copies=min(len(storing), 3)))
    elif len(storing) < status.wanted_copies and status.health == "HEALTHY":
        text = f"{status.wanted_copies} of each chunk are wanted, but only {len(storing)} nodes store chunks"
        yield Finding("copies", "note", text, ADD_OR_FEWER(copies=len(storing)))


def _votes(status: NodeStatus, members: list[MemberExamined]) -> Iterator[Finding]:
    """Vaults that do not vote do not know who does."""
    guests = {member.node for member in members if member.away_s}
    full = [peer for peer in status.peers if peer.role == "full" and peer.node not in guests]
    if len(full) == sum(peer.voter for peer in status.peers) == 2:
        text = "nothing can be stored while one of the two full nodes is away"
        yield Finding("votes", "note", text, _another_voter(status))


def _ports(status: NodeStatus, asked: list[MemberExamined]) -> Iterator[Finding]:
    places = ", ".join(status.advertise or [status.listen])
    deaf = [member for member in asked if member.no_way_back]
    port, settings = status.listen.rpartition(":")[2], Path(status.data_dir) / "node.toml"
    if deaf:  # they were asked over a link, so this node has dialled them, or another one relays
        names = ", ".join(member.name for member in deaf)
        text = f"connected, but {names} cannot dial this node: {deaf[0].no_way_back}"
        yield Finding("port", "note", text, OPEN_PORT(port=port, file=settings))
    if through := [member for member in asked if member.forwarded]:
        names = ", ".join(member.name for member in through)
        text = f"{names} can only reach this node at {through[0].forwarded}, which the provider may change at any time"
        yield Finding("port", "note", text, NAME_ADDRESS())
    elif asked and not deaf:
        yield Finding("port", "ok", f"others reach this node at {places}")


def _clocks(status: NodeStatus, asked: list[MemberExamined]) -> Iterator[Finding]:
    """Compare with the median, so that one wrong clock is found among three."""
    if not asked:
        return
    ahead = {status.name: 0, **{member.name: member.ahead_ms for member in asked}}
    middle = statistics.median_low(ahead.values()) if len(ahead) > 2 else 0
    wrong = {name: ms - middle for name, ms in ahead.items() if abs(ms - middle) > CLOCK_MS}
    for name, ms in wrong.items():
        away = f"{format_duration(abs(ms) / 1000)} {'ahead' if ms > 0 else 'behind'}"
        whose = f"that of {name} is {away}" + ("" if len(ahead) > 2 else f" of that of {status.name}")
        yield Finding("clock", "wrong", whose, SET_CLOCK())
    if not wrong:
        yield Finding("clock", "ok", f"within {CLOCK_MS // 1000} s of the others")


# -- this machine


def _stopped(where: Where) -> list[Finding]:
    """What can be said of a node that does not run."""
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.members.addresses import check_listening
    from dfs_core.store.data_dir import MARKER_NAME

    if where.elsewhere:
        return []
    sockets = meant_node(where.data_dir).sockets if where.control is None else (where.control,)
    folder = where.data_dir or (sockets[0].parent if sockets else None)
    if folder is None or not (folder / MARKER_NAME).exists():
        return []
    findings = _machine(folder.absolute(), None)
    try:
        config = NodeConfig.load(folder)
        check_listening(config.listen)
        findings.append(Finding("port", "ok", f"{config.listen} is free"))
    except DfsError as error:
        findings.append(Finding("port", "wrong", str(error)))
    return findings


def _queue() -> Iterator[Finding]:
    """Commands with `--queue` that are not stored by waiting."""
    from dfs_core.cli.commands.queue import hopeless

    for job in hopeless():
        text = f"'{job.command}' is not stored completely: {job.text}"
        yield Finding("queue", "note", text, STORE_AGAIN(job=job.id))


def _folders() -> Iterator[Finding]:
    """Synchronised folders that need somebody."""
    from dfs_core.client.sync_service.config import listed
    from dfs_core.client.sync_service.state import state_now
    from dfs_core.client.sync_service.status_text import summary

    with suppress(ConfigError):  # without a home folder, there are none
        for folder in listed():
            state = state_now(folder)
            if state.state in ("waits", "trouble", "stopped"):
                yield Finding("folders", "wrong", f"{folder.path}: {summary(state)}", SEE_FOLDERS())


def _machine(folder: Path, status: NodeStatus | None) -> list[Finding]:
    checks: list[Callable[[Path], Iterator[Finding]]] = [_file_system, _room, _syncing, _checksums]
    findings = []
    for check in checks:
        try:
            findings += list(check(folder))
        except PermissionError:
            advice = RUN_AS(user="the user who runs the node")
            return [*findings, Finding("disk", "note", f"{folder} belongs to another user", advice)]
        except OSError as error:
            findings.append(Finding("disk", "wrong", f"{folder}: {error.strerror}", CONNECT_DISK()))
    return [*findings, *_service(folder)]


def _file_system(folder: Path) -> Iterator[Finding]:
    from dfs_core.disk.mounts import mount_of
    from dfs_core.local.disk_checks import trouble_of

    mount = mount_of(folder)
    if mount is None:
        yield Finding("file system", "note", "its type is not known")
        return
    trouble, advice = trouble_of(mount)
    text = f"{mount.kind} at {mount.path}"
    yield Finding("file system", _worse(bool(trouble)), f"{text}: {trouble}" if trouble else text, advice)


def _room(folder: Path) -> Iterator[Finding]:
    total, _, free = shutil.disk_usage(folder)
    text = f"{format_size(free)} of {format_size(total)} free"
    if free < RESERVE_BYTES_MIN:
        yield Finding("room", "wrong", f"{text}: the node takes no chunks", MAKE_ROOM())
    elif free < LITTLE_ROOM * total:
        yield Finding("room", "note", text, MAKE_ROOM())
    else:
        yield Finding("room", "ok", text)


def _syncing(folder: Path) -> Iterator[Finding]:
    from dfs_core.local.disk_checks import sync_seconds

    took_s = sync_seconds(folder / "tmp")  # the node empties it at each start
    slow = took_s > SLOW_SYNC_S
    advice = FASTER_DISK() if slow else ""
    yield Finding("syncing", "note" if slow else "ok", f"a small file is on disk after {took_s * 1000:.1f} ms", advice)


def _checksums(_: Path) -> Iterator[Finding]:
    from dfs_core.db.page_checksums import MISSING

    if MISSING:
        yield Finding("databases", "note", f"damage of log and catalog is found late: {MISSING}", INSTALL_APSW())
    else:
        yield Finding("databases", "ok", "their pages have checksums")


def _service(folder: Path) -> Iterator[Finding]:
    from dfs_core.local.service import services_of

    if local_cluster_of(folder) is not None:
        yield Finding("service", "note", "the node belongs to a local cluster", START_NODE(command="local up"))
        return
    services = services_of(folder)
    if not services:
        yield Finding("service", "note", "the node does not start with this machine", INSTALL_SERVICE())
    for each in services:
        yield _of_service(each)


def _of_service(service: ServiceState) -> Finding:
    if service.state not in ("active", "activating"):
        return Finding("service", "wrong", f"{service.name} is {service.state}", SEE_SERVICE())
    if not service.at_boot:
        return Finding("service", "note", "it starts at login, not at boot", SEE_SERVICE())
    return Finding("service", "ok", f"{service.name} starts with this machine")


def _worse(bad: bool) -> State:
    return "wrong" if bad else "ok"
