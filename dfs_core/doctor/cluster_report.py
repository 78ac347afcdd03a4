"""Present the cluster's list of problems, and confirm what is in order. The nodes have done the checking."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.doctor.finding import Finding, Result, noted, passed
from dfs_core.problems.advice import SEE_HEALTH_ITEMS, with_labels
from dfs_core.problems.cluster_kinds import SNAPSHOT_STUCK
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import Problem, condensed
from dfs_core.problems.wordings import snapshot_lag, stuck_snapshot
from dfs_core.util.format import folder_list, format_duration, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import NodeStatus


def report_cluster(status: NodeStatus, settings: Mapping[str, int]) -> Iterator[Result]:
    problems = status.problems
    of_files = [each for each in problems if each.in_health and kind_of(each).check == "files"]
    yield passed("node", f"{status.name}, {status.role}, running for {format_duration(status.up_s)}")
    yield _files(status, of_files)
    if status.limited_to:  # the rest of the status is empty
        yield passed("folders", f"this operator is limited to {folder_list(status.limited_to)}")
        return
    yield from _disks(status)
    yield from _snapshots(status, problems)
    failed_checks = {kind_of(each).check for each in problems}
    yield from (each for each in _confirmations(status, settings) if each.check not in failed_checks)
    yield from _drives(status, problems)
    yield from condensed(each for each in problems if each not in of_files)


def _files(status: NodeStatus, problems: list[Problem]) -> Finding:
    """Return the one line for the health state, which scripts look for."""
    steps = [each.remedy.text for each in problems if each.remedy.text]
    if status.limited_to and status.health != "HEALTHY":
        steps.append("the cluster's owner sees why")
    elif status.under_chunks and status.role == "full":
        steps.append(SEE_HEALTH_ITEMS())
    text = "; ".join((status.health, *(each.statement for each in problems)))
    advice = "; ".join(dict.fromkeys(steps))
    return Finding("files", "ok" if status.health == "HEALTHY" else "wrong", text, advice, problems)


def _disks(status: NodeStatus) -> Iterator[Result]:
    for disk in (disk for peer in status.peers if peer.liveness == "self" for disk in peer.disks):
        if disk.is_lost:
            continue
        text = f"{disk.path}: {disk.shown_state}, {format_size(disk.bytes)} of {format_size(disk.capacity)}"
        if disk.moving_bytes:
            text += f", {format_size(disk.moving_bytes)} to move"
        if disk.reason:
            text += f"; {disk.reason}"
        yield passed("disks", text) if disk.shown_state == "working" else noted("disks", text)


def _snapshots(status: NodeStatus, problems: list[Problem]) -> Iterator[Result]:
    """Yield a line for each vault that lacks the current catalog snapshot, unless one of `problems` says so."""
    listed = {node for each in problems if each.kind == SNAPSHOT_STUCK.name for node in each.nodes}
    named = partial(with_labels, label={short_id(peer.node): peer.name for peer in status.peers}.get)
    has_room = any(peer.node in status.vaults.snapshot_on and not (peer.full or peer.crowded) for peer in status.peers)
    for peer in status.peers:
        lag = snapshot_lag(status.vaults, peer.node)
        if not lag or short_id(peer.node) in listed:
            continue
        if not has_room:  # vaults do not list this
            yield stuck_snapshot(short_id(peer.node), lag).map(named)
        else:  # the chunks are on their way
            yield noted("snapshot", named(lag))


def _confirmations(status: NodeStatus, settings: Mapping[str, int]) -> Iterator[Finding]:
    """Yield what is in order. Each line has its own condition, since a dismissed suggestion is in no list."""
    yield passed("disk errors", "no damaged copy is reported")
    if status.held.hold_s > 0:
        yield passed(
            "hold", f"chunks that the cluster deletes can be restored for {format_duration(status.held.hold_s)}"
        )
    if status.role == "full":
        sheet = "the sheet is in a safe place" if status.recovery_confirmed else "a practice cluster needs none"
        yield passed("recovery sheet", sheet)
    cover = status.vaults
    if cover.vaults and cover.text:
        yield passed("vault backup", cover.text) if cover.restorable else noted("vault backup", cover.text)
    versions = {status.version, *(peer.version for peer in status.peers if peer.version)}
    if len(versions) == 1:
        nodes = "connected nodes" if any(peer.too_old for peer in status.peers) else "nodes"
        yield passed("versions", f"all {nodes} run {status.version}")
    elif status.role != "full":  # a vault makes no suggestions about the cluster
        yield noted("versions", f"nodes run {' and '.join(sorted(versions))}")
    if settings.get("compress"):
        yield passed("compression", "on")
    setups = [peer.autolock for peer in status.peers if peer.role == "full" and peer.autolock]
    if setups and all(setup.on for setup in setups):
        is_locked = status.cluster_lock.is_on
        yield passed("autolock", f"{'the cluster lock is ' * is_locked}on for all running full nodes")


def _drives(status: NodeStatus, problems: list[Problem]) -> Iterator[Finding]:
    """Yield each drive's address. It is confirmed only if no drive of its node has a problem."""
    of_drives = [each for each in problems if kind_of(each).check == "gateways" and each.subject.startswith("drive")]
    for peer in status.peers:
        result = noted if any(short_id(peer.node) in each.nodes for each in of_drives) else passed
        for drive in peer.drives if peer.liveness in ("self", "up") else ():
            for url, fingerprint in {drive.url: drive.fingerprint, drive.own_url: drive.own_fingerprint}.items():
                authority = f"; its certificate authority has the SHA-256 fingerprint {fingerprint}" * bool(fingerprint)
                if url:
                    yield result("drive", f"{url} on {peer.name}{authority}")
