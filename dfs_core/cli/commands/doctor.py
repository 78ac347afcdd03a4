"""`dfs-core doctor`: diagnose a node, its machine and its connections, and suggest a fix for each problem."""

from __future__ import annotations

import errno
import os
import shutil
import statistics
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import click
import msgspec

from dfs_core.advice import (
    ADD_OR_FEWER,
    ADD_TWO,
    ADD_WITNESS,
    ALLOW_OFFLINE,
    CONNECT_DISK,
    ENCRYPT_SWAP,
    FASTER_DISK,
    FIND_KEEPER,
    FIX_FOLDER,
    FREE_DISK,
    FREE_SPACE,
    HOLD,
    INSTALL_APSW,
    INSTALL_SERVICE,
    KEEP_RUNNING,
    KEEP_SHEET,
    LET_VOTE,
    LOWER_DISK_CAPACITY,
    MAKE_VAULT_SPACE,
    MOUNT_DISK,
    MOUNT_WRITABLE,
    OPEN_PORT,
    REPAIR_SERVICE,
    REPAIR_STORAGE,
    REPLACE,
    REPLACE_DISK,
    RUN_AS,
    SEE_FOLDERS,
    SEE_HEALTH_ITEMS,
    SEE_SERVICE,
    SEE_UNSYNCED_FILES,
    SET_CLOCK,
    SHARE_ZONE,
    START,
    STORE_AGAIN,
    TURN_ON_AUTOLOCK,
    TURN_ON_COMPRESSION,
    UNLOCK_HERE,
    UPGRADE,
    USE_DYNAMIC_DNS,
    USE_GROUPS,
    USE_NEWER_PYTHON,
    explained,
    it,
)
from dfs_core.cli.options import json_option, node_options
from dfs_core.cli.output import out_json
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.terminal import out, printable
from dfs_core.client.texts.practice_cluster import needs_recovery_sheet
from dfs_core.disk_advice import lost_disk_advice
from dfs_core.errors import ConfigError, DfsError, NodeLocked, NodeNotRunning, NotAdmitted, PeerError
from dfs_core.limits import RESERVE_BYTES_MIN
from dfs_core.model.fullness import is_full
from dfs_core.model.health_finding import findings_of
from dfs_core.name_lists import NAMES_MAX, some_names
from dfs_core.node_record import DEFAULT_SERVICE
from dfs_core.paths import local_cluster_of, meant_node, operator_dir
from dfs_core.rejection_mark import why_rejected
from dfs_core.released_texts import decode_message, decode_refusal, reworded
from dfs_core.system_node import system_node_in
from dfs_core.util.format import counted, format_duration, format_size, shell_word, short_id
from dfs_core.util.installation import how_to_install
from dfs_core.util.sudo import with_sudo

if TYPE_CHECKING:
    from dfs_core.client import Client, MemberExamined, NodeStatus, PeerStatus
    from dfs_core.client.sync_service.state import FolderState
    from dfs_core.local.service import ServiceState

DISK_LOST, SINGLE_COPIES, LOCKED = "disk_lost", "single_copies", "locked"
State = Literal["ok", "note", "wrong"]

_NOT_RUNNING, _LOCKED = "the node is not running", "the node is locked"

# Tolerated clock skew. S3 requests only fail beyond 15 minutes, but the timestamps of versions become confusing much
# earlier.
CLOCK_SKEW_MAX_MS = 5_000
GROUPS_FROM_NODES = 12  # without placement groups, the summaries of partitions become too large from here on
SLOW_FSYNC_S = 0.1
LOW_SPACE_FRACTION = 0.05  # warn below this fraction of the disk's size


class Finding(msgspec.Struct, frozen=True):
    """The result of one check.

    `state` is "ok", "note" (worth knowing) or "wrong" (a problem). `advice` is the suggested fix, and may be empty.
    """

    check: str
    state: State
    text: str
    advice: str = ""


@click.command()
@json_option
@node_options
def doctor(as_json: bool, where: NodeSelector) -> int:
    """Check this machine's node and its connections to the other nodes, and suggest a fix for each problem.

    Checks the clock, disk, file system, ports, versions, reachability of each node, recovery sheet, service and
    mounts. If the node is not running, only the machine is checked. On an operator's machine, the certificate, the
    connection and the node that responds are checked. The exit code is 1 if a problem is found.
    """
    findings = _check_operator() if where.is_default and where.is_remote else _findings(where)
    is_stopped = any(finding.text in (_NOT_RUNNING, _LOCKED) for finding in findings)
    findings += [*_check_queue(), *_check_synced_folders(), *_check_mounts(node_is_stopped=is_stopped)]
    for finding in findings:
        if as_json:
            out_json(finding)
        else:
            _show(finding)
    return PARTIAL if any(finding.state == "wrong" for finding in findings) else OK


def _show(finding: Finding) -> None:
    mark = {"ok": "ok", "note": "note", "wrong": "WRONG"}[finding.state]
    label = "fsync" if finding.check == "syncing" else finding.check  # --json keeps the older name
    out(f"{mark:5}  {label:15}  {printable(finding.text)}")
    if finding.advice:
        out(f"{'':24}→ {printable(with_sudo(finding.advice))}")


def _findings(where: NodeSelector) -> list[Finding]:
    async def query(client: Client) -> tuple[NodeStatus, list[MemberExamined] | None, dict[str, int], list[Finding]]:
        status, members, settings = await client.status(), None, {}
        with suppress(DfsError):  # older nodes do not support this request
            members = await client.examine()
        with suppress(DfsError):  # a vault does not know the settings
            settings = {setting.name: setting.value for setting in (await client.settings()).settings}
        return status, members, settings, await _check_placement(client, status)

    try:
        status, members, settings, placement = with_client(where, query)
    except NodeLocked as error:
        return [*_check_locked_node(error), *_check_machine(Path(error.data_dir), None), *_check_swap()]
    except NodeNotRunning as error:
        return [Finding("node", "wrong", _NOT_RUNNING, str(error)), *_check_stopped_node(where)]
    findings = [*_check_node(status), *_check_members(status, members), *_check_compression(settings)]
    findings += [*placement, *_check_drives(status), *_check_autolock(status)]
    if where.is_remote:
        return [_about_remote_node(finding, status.name) for finding in findings]
    findings += _check_machine(Path(status.data_dir), status)
    findings += _check_swap() if _uses_autolock(status) else ()
    for disk in (disk for peer in status.peers if peer.node == status.node for disk in peer.disks):
        if not (disk.is_data_dir or disk.is_lost):  # a failed disk could hang
            findings += _check_added_disk(Path(disk.path), disk.capacity)
    return findings


def _about_remote_node(finding: Finding, name: str) -> Finding:
    """Replace "this node" by the node's name, also in the alarms and errors that the node has worded itself."""
    node = f"node {name}" if name else "the remote node"
    text, advice = (each.replace("this node", node) for each in (finding.text, finding.advice))
    return Finding(finding.check, finding.state, text, advice)


# -- an operator's machine


def _check_operator() -> list[Finding]:
    """Check the certificate, and the first node that responds at an address that a synced folder would try."""
    from dfs_core.client.connections.operator_connection import Operator
    from dfs_core.client.sync_service.config import load_folders

    directory = operator_dir()
    try:
        addresses = Operator.load(directory).addresses()
    except ConfigError as error:
        return [Finding("operator", "wrong", str(error))]
    with suppress(ConfigError):
        addresses[:0] = (one.reach.connect for one in load_folders() if Path(one.reach.operator_dir) == directory)
    role = Finding(
        "operator", "ok", f"this machine is an operator, and needs no node; its certificate is in {directory}"
    )
    try:
        findings = _findings(NodeSelector(None, None, ",".join(addresses), directory))
    except NotAdmitted as error:
        return [role, Finding("connection", "wrong", str(error))]
    except PeerError as error:
        return [role, Finding("connection", "wrong", f"no known node responds: {error}", START(it="the nodes"))]
    return [role, Finding("connection", "ok", "the following node of the cluster accepts the certificate"), *findings]


# -- a running node


def _check_node(status: NodeStatus) -> Iterator[Finding]:
    yield Finding("node", "ok", f"{status.name}, {status.role}, running for {format_duration(status.up_s)}")
    found = [each for each in findings_of(status) if each.kind not in (DISK_LOST, SINGLE_COPIES, LOCKED)]  # named apart
    causes, steps = [each.problem for each in found], [each.advice for each in found if each.advice]
    if status.under_chunks and status.role == "full":
        steps.append(SEE_HEALTH_ITEMS())
    yield Finding(
        "files",
        _wrong_if(status.health != "HEALTHY"),
        "; ".join((status.health, *causes)),
        "; ".join(dict.fromkeys(steps)),
    )
    for peer in status.peers:
        if peer.storage == "failed":
            yield Finding("storage", "wrong", f"{peer.name} has failed: {peer.storage_reason}", REPAIR_STORAGE())
        elif peer.storage == "slow":
            yield Finding("storage", "note", f"{peer.name} is slow: {peer.storage_reason}", FASTER_DISK())
        yield from _check_disks(peer)
    for alarm in status.alarms:
        yield Finding("node", "wrong", alarm)
    if status.damaged:
        damaged = f"{counted(status.damaged, 'damaged copy')} found and replaced since the node started"
        yield Finding("disk errors", "wrong", damaged, REPLACE_DISK())
    else:
        yield Finding("disk errors", "ok", "no damaged copy found since the node started")
    if status.durability != "durable":
        yield Finding("durability", "note", "durability is relaxed: a power cut may lose files that were just stored")
    if status.role == "vault":
        holds = status.held.hold_s > 0
        text = (
            f"chunks that the cluster deletes can be restored for {format_duration(status.held.hold_s)}"
            if holds
            else "no deletion hold: anyone who controls the cluster can delete this vault's data immediately"
        )
        advice = "" if holds else HOLD(file=f"{status.data_dir}/node.toml")
        yield Finding("hold", "ok" if holds else "note", text, advice)
    if needs_recovery_sheet(status):
        yield Finding("recovery sheet", "wrong", "the sheet is not confirmed to be in a safe place", KEEP_SHEET())
    elif status.role == "full":
        text = "the sheet is in a safe place" if status.recovery_confirmed else "a practice cluster needs none"
        yield Finding("recovery sheet", "ok", text)
    yield from _check_snapshots(status)


def _check_drives(status: NodeStatus) -> Iterator[Finding]:
    """Yield the address of each running drive. A drive that cannot start is among the node's alarms."""
    for peer in status.peers:
        for drive in peer.drives if peer.liveness in ("self", "up") else ():
            authority = f"; its certificate authority has the SHA-256 fingerprint {drive.fingerprint}"
            yield Finding("drive", "ok", f"{drive.url} on {peer.name}{authority * bool(drive.fingerprint)}")


def _uses_autolock(status: NodeStatus) -> bool:
    return any(peer.locked or (peer.autolock and peer.autolock.on) for peer in status.peers)


def _check_autolock(status: NodeStatus) -> Iterator[Finding]:
    """Yield the locked nodes and the gaps in the protection, unless the cluster has not chosen autolock."""
    if not _uses_autolock(status):
        return
    found = [Finding("autolock", "wrong", each.problem, each.advice) for each in status.findings if each.kind == LOCKED]
    setups = {peer.name: peer.autolock for peer in status.peers if peer.role == "full" and peer.autolock}
    if exposed := [name for name, setup in setups.items() if not setup.on]:
        text = f"off on {some_names(exposed)}: whoever takes such a machine can read all files"
        found.append(Finding("autolock", "note", text, TURN_ON_AUTOLOCK()))
    if alone := [name for name, setup in setups.items() if setup.on and not (setup.keepers or setup.key_file)]:
        text = f"no node keeps a key for {some_names(alone)}, so a reboot needs the passphrase or the recovery sheet"
        found.append(Finding("autolock", "note", text, FIND_KEEPER()))
    yield from found or [Finding("autolock", "ok", "on for all running full nodes")]


def _check_disks(peer: PeerStatus) -> Iterator[Finding]:
    """Yield a finding for each disk of the examined node, and for the lost ones of another node."""
    is_own = peer.liveness == "self"
    for disk in peer.disks:
        if disk.is_lost:
            advice = lost_disk_advice(disk, where="" if is_own else f" on {peer.name}")
            whose = "" if is_own else f" of {peer.name}"
            yield Finding("disks", "wrong", f"{disk.path}{whose} cannot be used: {disk.reason}", advice)
        elif is_own:
            moving = f", {format_size(disk.moving_bytes)} to move" if disk.moving_bytes else ""
            text = f"{disk.path}: {disk.shown_state}, {format_size(disk.bytes)} of {format_size(disk.capacity)}{moving}"
            state: State = "ok" if disk.shown_state == "working" else "note"
            yield Finding("disks", state, f"{text}; {disk.reason}" if disk.reason else text)


def _check_compression(settings: Mapping[str, int]) -> Iterator[Finding]:
    if settings.get("compress") == 0:
        text = "off: text, databases and edited files take more space than they need"
        yield Finding("compression", "note", text, TURN_ON_COMPRESSION())
    elif "compress" in settings:
        yield Finding("compression", "ok", "on, for versions that are stored while all nodes run 0.10.0 or later")


async def _check_placement(client: Client, status: NodeStatus) -> list[Finding]:
    """Return a note if the cluster is large enough to need placement groups, and does not use them."""
    nodes = sum(peer.member_state != "removed" for peer in status.peers)
    with suppress(DfsError):  # a vault does not answer this request
        if nodes >= GROUPS_FROM_NODES and not (await client.layout()).placement_groups:
            text = f"with {nodes} nodes and no placement groups, health and repair are late after a failure"
            return [Finding("placement", "note", text, USE_GROUPS())]
    return []


def _check_snapshots(status: NodeStatus) -> Iterator[Finding]:
    """Quote the vaults' receipt, and yield a finding for each vault whose restore point is not the newest snapshot."""
    cover = status.vaults
    if cover.vaults and cover.text:
        yield Finding("vault backup", "ok" if cover.restorable else "note", cover.text)
    for peer in status.peers:
        complete = cover.snapshot_on.get(peer.node, cover.snapshot)
        if complete < cover.snapshot:
            has = f"its newest complete one is number {complete}" if complete else "it has no complete one"
            text = f"vault {peer.name} lacks the current catalog snapshot, number {cover.snapshot}; {has}"
            is_stuck = peer.full or peer.crowded  # otherwise the chunks are on their way
            yield Finding("snapshot", "wrong" if is_stuck else "note", text, MAKE_VAULT_SPACE() if is_stuck else "")


def _check_members(status: NodeStatus, members: list[MemberExamined] | None) -> Iterator[Finding]:
    versions = {peer.version for peer in status.peers if peer.version}
    if len(versions) > 1:
        mixed = f"nodes run {' and '.join(sorted(versions))}"
        yield Finding("versions", "note", mixed, UPGRADE(it="the older nodes once the new version works for you"))
    else:
        yield Finding("versions", "ok", f"all nodes run {status.version}")
    if members is None:
        yield Finding("links", "note", "this node's version of dfs cannot check its connections", UPGRADE(it="it"))
        return
    if not members:
        yield Finding("links", "note", "there is no other node", ADD_TWO())
        return
    yield from _check_copies(status, members)
    yield from _check_zones(status)
    yield from _check_voters(status, members)
    yield from _check_often_offline(status, members)
    offline = [
        member
        for member in members
        if member.error and (not member.away_s or decode_refusal(member.error).is_permanent)
    ]
    locked = {peer.node for peer in status.peers if peer.locked}  # `_check_autolock` names them
    is_complete, offline = not offline, [member for member in offline if member.node not in locked]
    for member in offline[:NAMES_MAX]:
        usual = START(it="it") + (f"; {REPLACE(it='it')}" if status.leader else "")
        text = f"{member.name} cannot be reached: {decode_message(reworded(member.error)).problem}"
        yield Finding("links", "wrong", text, decode_message(member.error).advice or usual)
    if others := offline[NAMES_MAX:]:
        text = f"{some_names(member.name for member in others)} cannot be reached either"
        yield Finding("links", "wrong", text, START(it=it(len(others))))
    if is_complete:
        intermittent = [member.name for member in members if member.error]
        expected = f"; intermittent nodes that are offline: {some_names(intermittent)}" if intermittent else ""
        yield Finding("links", "ok", f"{counted(len(members) - len(intermittent), 'other node')} reachable{expected}")
    yield from _check_ports(status, [member for member in members if member.asked])
    yield from _check_clocks(status, [member for member in members if member.asked])


def _check_often_offline(status: NodeStatus, members: list[MemberExamined]) -> Iterator[Finding]:
    """Yield a note for each node that is often offline but is not marked as intermittent (expected to be offline).

    Marking a node as intermittent takes away its vote. With three voters, that would leave two, and writes would stop
    whenever either was offline. In that case, the advice is to add another voter first.
    """
    voters = [peer for peer in status.peers if peer.voter]
    for member in members:
        if member.often_away and not member.away_s:
            text = f"{member.name} is often offline, which makes other nodes rebuild its copies each time"
            leaves_two = len(voters) == 3 and all(peer.role == "full" for peer in voters)
            first = (_add_voter_advice(status),) if leaves_two else ()
            yield Finding("presence", "note", text, "; ".join((*first, ALLOW_OFFLINE(node=short_id(member.node)))))


def _add_voter_advice(status: NodeStatus) -> str:
    vaults = (peer.node for peer in status.peers if peer.role == "vault" and peer.liveness in ("self", "up"))
    vault = next(vaults, "")
    return LET_VOTE(vault=short_id(vault)) if vault else ADD_WITNESS()


def _check_copies(status: NodeStatus, members: list[MemberExamined]) -> Iterator[Finding]:
    """Yield a note if the target is a single copy, or more copies than there are nodes to hold them.

    `health` does not report the latter while the cluster has no files.
    """
    for each in findings_of(status):
        if each.kind == SINGLE_COPIES:
            yield Finding("copies", "note", each.problem, each.advice)
    intermittent = {member.node for member in members if member.away_s}
    storing = [peer for peer in status.peers if peer.capacity > 0 and peer.node not in intermittent]
    if len(storing) < 2 or any(peer.member_state != "joined" or peer.liveness == "down" for peer in storing):
        return
    if len(storing) < status.wanted_copies and status.health == "HEALTHY":
        text = f"the target is {status.wanted_copies} copies of each chunk, but only {len(storing)} nodes store chunks"
        yield Finding("copies", "note", text, ADD_OR_FEWER(copies=len(storing)))


def _check_zones(status: NodeStatus) -> Iterator[Finding]:
    """Yield a note for each machine whose nodes get a common zone only if the owner accepts it."""
    steps: dict[frozenset[str], list[str]] = {}
    for peer in status.peers:
        if peer.proposed_zone:
            step = SHARE_ZONE(node=short_id(peer.node), zone=shell_word(peer.proposed_zone))
            steps.setdefault(frozenset((peer.node, *peer.same_machine)), []).append(step)
    for machine, advice in steps.items():
        names = some_names(peer.name for peer in status.peers if peer.node in machine)
        text = f"{names} are on one machine but not in one zone, so that machine may hold several copies of a file"
        yield Finding("zones", "note", text, "; ".join(advice))


def _check_voters(status: NodeStatus, members: list[MemberExamined]) -> Iterator[Finding]:
    """Yield a note if two full nodes are the only voters, because writes then stop when either is offline.

    Yields nothing if the examined node is a non-voting vault, which does not know who the voters are.
    """
    intermittent = {member.node for member in members if member.away_s}
    full = [peer for peer in status.peers if peer.role == "full" and peer.node not in intermittent]
    if len(full) == sum(peer.voter for peer in status.peers) == 2:
        text = "nothing can be stored while one of the two full nodes is offline"
        yield Finding("votes", "note", text, _add_voter_advice(status))


def _check_ports(status: NodeStatus, responders: list[MemberExamined]) -> Iterator[Finding]:
    addresses = ", ".join(status.advertise or [status.listen])
    one_way = [member for member in responders if member.no_way_back]
    port, settings = status.listen.rpartition(":")[2], Path(status.data_dir) / "node.toml"
    if one_way:  # they responded, so this node connected to them or another node relays
        names = some_names(member.name for member in one_way)
        text = f"connected, but {names} cannot open a connection to this node: {one_way[0].no_way_back}"
        yield Finding("port", "note", text, OPEN_PORT(port=port, file=settings))
    if through := [member for member in responders if member.forwarded]:
        names = some_names(member.name for member in through)
        text = f"{names} can only reach this node at {through[0].forwarded}, which your ISP may change at any time"
        yield Finding("port", "note", text, USE_DYNAMIC_DNS())
    elif responders and not one_way:
        yield Finding("port", "ok", f"other nodes reach this node at {addresses}")


def _check_clocks(status: NodeStatus, responders: list[MemberExamined]) -> Iterator[Finding]:
    """Yield a finding for each node whose clock is wrong, or a single "ok" finding if all clocks agree.

    With three or more nodes, clocks are compared with the median, so that the node with the wrong clock is named.
    """
    if not responders:
        return
    ahead = {status.name: 0, **{member.name: member.ahead_ms for member in responders}}
    middle = statistics.median_low(ahead.values()) if len(ahead) > 2 else 0
    wrong = {name: ms - middle for name, ms in ahead.items() if abs(ms - middle) > CLOCK_SKEW_MAX_MS}
    for name, ms in wrong.items():
        skew = f"{format_duration(abs(ms) / 1000)} {'ahead' if ms > 0 else 'behind'}"
        text = f"the clock of {name} is {skew}" + ("" if len(ahead) > 2 else f", compared with {status.name}")
        yield Finding("clock", "wrong", text, SET_CLOCK())
    if not wrong:
        yield Finding("clock", "ok", f"within {CLOCK_SKEW_MAX_MS // 1000} s of the other nodes")


# -- this machine


def _check_locked_node(error: NodeLocked) -> Iterator[Finding]:
    yield Finding("node", "wrong", _LOCKED, UNLOCK_HERE())
    for sentence in error.reason_sentences():
        yield Finding("autolock", "note", sentence)


def _check_stopped_autolock(data_dir: Path) -> list[Finding]:
    from dfs_core.autolock.disk_key import key_of

    try:
        return [] if key_of(data_dir) is None else [*_check_swap()]
    except NodeLocked:
        text = f"{_LOCKED}; when it starts, it asks the other nodes for its key"
        return [Finding("autolock", "note", text, f"if none is running, {UNLOCK_HERE()}"), *_check_swap()]
    except DfsError as error:
        return [Finding("autolock", "wrong", str(error))] if os.path.lexists(data_dir / "autolock") else []


def _check_swap() -> Iterator[Finding]:
    from dfs_core.local.swap import unencrypted_swap

    if found := unencrypted_swap():
        text = f"{some_names(found)} is not encrypted, so keys and names may reach a disk despite autolock"
        yield Finding("swap", "note", text, ENCRYPT_SWAP())


def _check_stopped_node(where: NodeSelector) -> list[Finding]:
    """Run the checks that work while the node is stopped: disk, service and listening port."""
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.members.addresses import check_listening
    from dfs_core.store.data_dir import MARKER_NAME
    from dfs_core.store.disk_list import added_disks

    if where.is_remote:
        return []
    data_dir = meant_node(where.data_dir).folder if where.control is None else where.control.parent
    if data_dir is None:
        return []
    if not os.path.lexists(data_dir / MARKER_NAME):  # the disk is missing, or this user cannot look into it
        return list(_check_services(data_dir)) if system_node_in(data_dir) else []
    findings = [*_check_stopped_autolock(data_dir.absolute()), *_check_machine(data_dir.absolute(), None)]
    for disk in added_disks(data_dir):
        is_there = os.path.isdir(disk.directory(data_dir))  # noqa: PTH112 - an error counts as absence
        text, advice = ("is mounted", "") if is_there else ("is missing", MOUNT_DISK(path=shell_word(disk.path)))
        findings.append(Finding("disks", _wrong_if(not is_there), f"{disk.path} {text}", advice))
        findings += _check_added_disk(Path(disk.path), disk.capacity) if is_there else ()
    try:
        config = NodeConfig.load(data_dir)
        check_listening(config.listen)
        findings.append(Finding("port", "ok", f"{config.listen} is free"))
    except DfsError as error:
        findings.append(Finding("port", "wrong", str(error)))
    return findings


def _check_queue() -> Iterator[Finding]:
    """Yield a note for each queued command that has failed or that the cluster keeps refusing."""
    from dfs_core.cli.commands.queue_uploads import stuck_jobs

    for job in stuck_jobs():
        text = f"'{job.command}' has not stored all its files: {job.text}"
        yield Finding("queue", "note", text, STORE_AGAIN(job=job.id))


def _check_synced_folders() -> Iterator[Finding]:
    """Yield a finding for each synced folder that is waiting for confirmation, is failing, or is not being synced."""
    from dfs_core.client.sync_service.config import daemon_is_outdated, load_folders
    from dfs_core.client.sync_service.state import OUTDATED, current_state, how_to_renew

    with suppress(ConfigError):  # without a home directory, there are no synced folders
        for folder in load_folders():
            state = current_state(folder)
            if state.state in ("waits", "trouble", "stopped"):
                yield _folder_finding(folder.path, state)
        if daemon_is_outdated() and (active := [folder for folder in load_folders() if not folder.paused]):
            yield Finding("folders", "wrong", OUTDATED, how_to_renew(active[0]))
        if load_folders():
            yield from _check_sync_service()


def _folder_finding(path: str, state: FolderState) -> Finding:
    from dfs_core.client.sync_service.status_text import summary

    text = f"{path}: {summary(state)}"
    if state.state != "trouble":
        return Finding("folders", "wrong", text, SEE_FOLDERS(which="this"))
    if not state.problem:
        return Finding("folders", "wrong", text, SEE_UNSYNCED_FILES())
    why = explained(state.cause, state.advice) if state.cause else decode_message(state.problem)
    text = f"{path} cannot be synced: {why.problem}"
    return Finding("folders", "wrong", text, why.advice or FIX_FOLDER())


def _check_sync_service() -> Iterator[Finding]:
    from dfs_core.local.folder_service import folder_service
    from dfs_core.local.service_host import user_name

    with suppress(DfsError):  # there is no systemd, or it cannot be reached, as after `su`
        state = folder_service().state()
        if state.missing:
            text = f"the sync service cannot start{' again' if state.pid else ''}: {state.missing}"
            yield Finding("folders", "wrong", text, REPAIR_SERVICE())
        elif state.ends_at_logout:
            text = "syncing stops when you log out, and does not start at boot"
            yield Finding("folders", "note", text, KEEP_RUNNING(account=user_name()))


def _check_mounts(*, node_is_stopped: bool) -> Iterator[Finding]:
    """Yield a finding for each mount, and one if FUSE is missing, which is a problem only if a service needs it."""
    from dfs_core.cli.mount_report import advice_for, describe, mount_statuses
    from dfs_core.mount.mount_point import missing_fuse
    from dfs_core.mount.registry import uses_remote_node

    mounts = mount_statuses()
    if sys.platform == "linux" and (missing := missing_fuse()):
        yield Finding("mounts", "wrong" if any(mount.at_login for mount in mounts) else "note", missing)
    states: dict[str, State] = {"mounted": "ok", "starting": "note", "unmounted": "note"}
    for mount in mounts:
        if node_is_stopped and mount.state == "mounted" and not uses_remote_node(Path(mount.directory)):
            yield Finding("mounts", "note", f"{describe(mount)}; without a node, only cached files can be read")
            continue
        yield Finding("mounts", states.get(mount.state, "wrong"), describe(mount), advice_for(mount))


def _check_machine(data_dir: Path, status: NodeStatus | None) -> list[Finding]:
    checks: list[Callable[[Path], Iterator[Finding]]] = [
        _check_file_system,
        _check_disk_size,
        partial(_check_free_space, status=status),
        _check_fsync,
        _check_checksums,
    ]
    if status is not None and any(peer.node == status.node and peer.storage == "failed" for peer in status.peers):
        checks = []  # they could hang on that disk
    findings = []
    for check in checks:
        try:
            findings += list(check(data_dir))
        except PermissionError:
            advice = RUN_AS(user="root" if system_node_in(data_dir) else "the user who runs the node")
            findings.append(Finding("disk", "note", f"not checked fully: {data_dir} belongs to another user", advice))
            break
        except OSError as error:
            known = {errno.ENOSPC: FREE_DISK, errno.EDQUOT: FREE_DISK, errno.EROFS: MOUNT_WRITABLE}
            advice = known.get(error.errno or 0, CONNECT_DISK)()
            findings.append(Finding("disk", "wrong", f"{data_dir}: {error.strerror}", advice))
    return [*findings, *_check_services(data_dir)]


def _check_added_disk(path: Path, capacity: int) -> Iterator[Finding]:
    """Check the file system and the size of a disk. This writes nothing, so a sleeping disk stays asleep."""
    with suppress(OSError):  # the node reports a disk that it cannot use
        for found in (*_check_file_system(path), *_check_disk_size(path)):
            yield msgspec.structs.replace(found, text=f"{path}: {found.text}")
        if capacity > (total := shutil.disk_usage(path).total):
            text = f"{path}: its capacity, {format_size(capacity)}, exceeds the size of the disk, {format_size(total)}"
            yield Finding("room", "wrong", text, LOWER_DISK_CAPACITY(path=shell_word(str(path))))


def _check_file_system(data_dir: Path) -> Iterator[Finding]:
    from dfs_core.disk.mounts import mount_of
    from dfs_core.local.disk_checks import mount_problem

    mount = mount_of(data_dir)
    if mount is None:
        yield Finding("file system", "note", "the type of the file system is unknown")
        return
    trouble, advice = mount_problem(mount)
    text = f"{mount.kind} at {mount.path}"
    yield Finding("file system", _wrong_if(bool(trouble)), f"{text}: {trouble}" if trouble else text, advice)


def _check_disk_size(data_dir: Path) -> Iterator[Finding]:
    from dfs_core.local.disk_checks import misread_size

    if size := misread_size(data_dir):
        seen = format_size(shutil.disk_usage(data_dir).total)
        text = f"this Python misreads the disk of {format_size(size)} as {seen}, so its free space is wrong too"
        yield Finding("room", "wrong", text, USE_NEWER_PYTHON())


def _check_free_space(data_dir: Path, status: NodeStatus | None) -> Iterator[Finding]:
    total, _, free = shutil.disk_usage(data_dir)
    text = f"{format_size(free)} of {format_size(total)} free on the node's disk"
    own = [peer for peer in status.peers if peer.node == status.node] if status is not None else []
    if any(peer.crowded for peer in own):
        yield Finding("room", "wrong", f"other data has filled the disk or quota; {text}", FREE_DISK())
    elif status is not None and any(peer.full for peer in own):
        left = f"{format_size(status.free)} of its capacity of {format_size(status.capacity)} left"
        yield Finding("room", "wrong", f"the node is full, with {left}; {text}", FREE_SPACE())
    elif is_full(free - RESERVE_BYTES_MIN, total) and (status is None or free < RESERVE_BYTES_MIN):
        yield Finding("room", "wrong", f"{text}: the node accepts no more chunks", FREE_SPACE())
    elif free < LOW_SPACE_FRACTION * total:
        yield Finding("room", "note", text, FREE_SPACE())
    else:
        yield Finding("room", "ok", text + (f"; {format_size(status.free)} left for chunks" if status else ""))


def _check_fsync(data_dir: Path) -> Iterator[Finding]:
    from dfs_core.local.disk_checks import measure_fsync

    took_s = measure_fsync(data_dir / "tmp")  # the node empties this directory when it starts
    slow = took_s > SLOW_FSYNC_S
    advice = FASTER_DISK() if slow else ""
    yield Finding("syncing", "note" if slow else "ok", f"fsync of a small file takes {took_s * 1000:.1f} ms", advice)


def _check_checksums(_: Path) -> Iterator[Finding]:
    from dfs_core.db.page_checksums import MISSING

    if MISSING:
        yield Finding(
            "databases",
            "note",
            f"corruption of the log or the catalog would be detected late: {MISSING}",
            INSTALL_APSW(how=how_to_install("apsw", from_wheel=True)),
        )
    else:
        yield Finding("databases", "ok", "the log and the catalog have page checksums")


def _check_services(data_dir: Path) -> Iterator[Finding]:
    from dfs_core.local.service import has_service_manager, services_of

    if why_rejected(data_dir):  # the finding about the node has the advice
        return
    if local_cluster_of(data_dir) is not None:
        yield Finding("service", "note", "the node belongs to a local cluster, which does not start at boot")
        return
    services = services_of(data_dir)
    if not services and not has_service_manager():
        text = "there is no systemd here: the container engine or another service manager must start the node"
        yield Finding("service", "note", text)
    elif not services:
        words = {"sudo": "sudo ", "options": " --system"} if system_node_in(data_dir) else {}
        yield Finding("service", "note", "the node does not start at boot", INSTALL_SERVICE(**words))
    for each in services:
        yield _service_finding(each, data_dir)


def _service_finding(service: ServiceState, data_dir: Path) -> Finding:
    from dfs_core.cli.service_report import state_text

    if service.missing:
        install = "sudo dfs-core service install --system" if system_node_in(data_dir) else "dfs-core service install"
        install += "" if service.name == DEFAULT_SERVICE else f" --unit {service.name}"
        text = f"{service.name} cannot start{' again' if service.pid else ''}: {service.missing}"
        return Finding("service", "wrong", text, REPAIR_SERVICE(install=install))
    if service.state != "active":
        starts = service.state == "activating" and not service.keeps_failing
        text = f"{service.name}: {state_text(service, data_dir)}"
        return Finding("service", "note" if starts else "wrong", text, SEE_SERVICE())
    if service.at_boot:
        return Finding("service", "ok", f"{service.name} starts at boot")
    if sys.platform == "darwin":
        return Finding("service", "note", "the service starts at login, not at boot", SEE_SERVICE())
    text = "stops when you log out, and does not" if service.ends_at_logout else "does not"
    return Finding("service", "wrong", f"{service.name} {text} start at boot", SEE_SERVICE())


def _wrong_if(bad: bool) -> State:
    return "wrong" if bad else "ok"
