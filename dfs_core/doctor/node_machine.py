"""Check the machine of a node: its disks, its file system, its swap space and its service."""

from __future__ import annotations

import errno
import os
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.doctor.finding import Finding, Result, noted, passed
from dfs_core.errors import DfsError, NodeLocked
from dfs_core.limits import RESERVE_BYTES_MIN
from dfs_core.machine.node_record import DEFAULT_SERVICE
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.machine.system_node import system_node_in
from dfs_core.model.space.fullness import is_full
from dfs_core.paths import local_cluster_of
from dfs_core.problems import machine_kinds as kinds
from dfs_core.problems import suggestion_kinds
from dfs_core.problems.advice import (
    CONNECT_DISK,
    ENCRYPT_SWAP,
    FASTER_DISK,
    FREE_DISK,
    FREE_SPACE,
    INSTALL_APSW,
    INSTALL_SERVICE,
    LOWER_DISK_CAPACITY,
    MOUNT_DISK,
    MOUNT_WRITABLE,
    REPAIR_SERVICE,
    RUN_AS,
    SEE_SERVICE,
    UNLOCK_HERE,
    USE_NEWER_PYTHON,
)
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import WARNING
from dfs_core.util.format import format_size, shell_word
from dfs_core.util.installation import how_to_install

if TYPE_CHECKING:
    from dfs_core.client import NodeStatus
    from dfs_core.local.service import ServiceState

SLOW_FSYNC_S = 0.1
LOW_SPACE_FRACTION = 0.05  # warn below this fraction of the disk's size


def check_running_node(status: NodeStatus) -> Iterator[Result]:
    yield from _check_machine(Path(status.data_dir), status)
    if any(peer.locked or (peer.autolock and peer.autolock.on) for peer in status.peers):
        yield from _check_swap()
    for disk in (disk for peer in status.peers if peer.node == status.node for disk in peer.disks):
        if not (disk.is_data_dir or disk.is_lost):  # a failed disk could hang
            yield from _check_added_disk(Path(disk.path), disk.capacity)


def check_locked_node(error: NodeLocked) -> Iterator[Result]:
    yield kinds.NODE_LOCKED("the node is locked", UNLOCK_HERE())
    for sentence in error.reason_sentences():
        yield noted("autolock", sentence)
    yield from _check_machine(Path(error.data_dir), None)
    yield from _check_swap()


def _check_stopped_autolock(data_dir: Path) -> list[Result]:
    from dfs_core.autolock.disk_key import key_of

    try:
        return [] if key_of(data_dir) is None else [*_check_swap()]
    except NodeLocked:
        text = "the node is locked; when it starts, it asks the other nodes for its key"
        return [noted("autolock", text, f"if none is running, {UNLOCK_HERE()}"), *_check_swap()]
    except DfsError as error:
        return [kinds.AUTOLOCK_DAMAGED(str(error))] if os.path.lexists(data_dir / "autolock") else []


def _check_swap() -> Iterator[Result]:
    from dfs_core.local.swap import unencrypted_swap

    if found := unencrypted_swap():
        text = f"{some_names(found)} is not encrypted, so keys and names may reach a disk despite autolock"
        yield suggestion_kinds.UNENCRYPTED_SWAP(text, ENCRYPT_SWAP())


def check_stopped_node(data_dir: Path) -> list[Result]:
    """Run the checks that work while the node is stopped: disk, service and listening port."""
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.members.addresses import check_listening
    from dfs_core.store.data_dir import MARKER_NAME
    from dfs_core.store.disks.disk_list import added_disks

    if not os.path.lexists(data_dir / MARKER_NAME):  # the disk is missing, or this user cannot look into it
        return list(_check_services(data_dir)) if system_node_in(data_dir) else []
    findings = [*_check_stopped_autolock(data_dir.absolute()), *_check_machine(data_dir.absolute(), None)]
    for disk in added_disks(data_dir):
        if os.path.isdir(disk.directory(data_dir)):  # noqa: PTH112 - an error counts as absence
            findings.append(passed("disks", f"{disk.path} is mounted"))
            findings += _check_added_disk(Path(disk.path), disk.capacity)
        else:
            findings.append(kinds.DISK_MISSING(f"{disk.path} is missing", MOUNT_DISK(path=shell_word(disk.path))))
    try:
        config = NodeConfig.load(data_dir)
        check_listening(config.listen)
        findings.append(passed("port", f"{config.listen} is free"))
    except DfsError as error:
        findings.append(kinds.PORT_TAKEN(str(error)))
    return findings


def _check_machine(data_dir: Path, status: NodeStatus | None) -> list[Result]:
    checks: list[Callable[[Path], Iterator[Result]]] = [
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
            findings.append(noted("disk", f"not checked fully: {data_dir} belongs to another user", advice))
            break
        except OSError as error:
            known = {errno.ENOSPC: FREE_DISK, errno.EDQUOT: FREE_DISK, errno.EROFS: MOUNT_WRITABLE}
            advice = known.get(error.errno or 0, CONNECT_DISK)()
            findings.append(kinds.DISK_ERROR(f"{data_dir}: {error.strerror}", advice))
    return [*findings, *_check_services(data_dir)]


def _check_added_disk(path: Path, capacity: int) -> Iterator[Result]:
    """Check the file system and the size of a disk. This writes nothing, so a sleeping disk stays asleep."""
    with suppress(OSError):  # the node reports a disk that it cannot use
        for found in (*_check_file_system(path), *_check_disk_size(path)):
            yield found.prefixed(f"{path}: ")
        if capacity > (total := shutil.disk_usage(path).total):
            text = f"{path}: its capacity, {format_size(capacity)}, exceeds the size of the disk, {format_size(total)}"
            yield kinds.DISK_TOO_SMALL(text, LOWER_DISK_CAPACITY(path=shell_word(str(path))), subject=str(path))


def _check_file_system(data_dir: Path) -> Iterator[Result]:
    from dfs_core.disk.mounts import mount_of
    from dfs_core.local.disk_checks import mount_problem

    mount = mount_of(data_dir)
    if mount is None:
        yield noted("file system", "the type of the file system is unknown")
        return
    trouble, advice = mount_problem(mount)
    text = f"{mount.kind} at {mount.path}"
    yield kinds.BAD_FILE_SYSTEM(f"{text}: {trouble}", advice) if trouble else passed("file system", text)


def _check_disk_size(data_dir: Path) -> Iterator[Result]:
    from dfs_core.local.disk_checks import misread_size

    if size := misread_size(data_dir):
        seen = format_size(shutil.disk_usage(data_dir).total)
        text = f"this Python misreads the disk of {format_size(size)} as {seen}, so its free space is wrong too"
        yield kinds.DISK_SIZE_MISREAD(text, USE_NEWER_PYTHON())


def _check_free_space(data_dir: Path, status: NodeStatus | None) -> Iterator[Result]:
    total, _, free = shutil.disk_usage(data_dir)
    text = f"{format_size(free)} of {format_size(total)} free on the node's disk"
    own = [peer for peer in status.peers if peer.node == status.node] if status is not None else []
    if any(peer.crowded or peer.full for peer in own):  # its own problem has the advice, but scripts read this line
        yield Finding("room", "wrong", f"the node accepts no more chunks; {text}")
    elif is_full(free - RESERVE_BYTES_MIN, total) and (status is None or free < RESERVE_BYTES_MIN):
        yield kinds.LOW_DISK_SPACE(f"{text}: the node accepts no more chunks", FREE_SPACE())
    elif free < LOW_SPACE_FRACTION * total:
        yield kinds.LOW_DISK_SPACE(text, FREE_SPACE(), severity=WARNING)
    else:
        yield passed("room", text + (f"; {format_size(status.free)} left for chunks" if status else ""))


def _check_fsync(data_dir: Path) -> Iterator[Result]:
    from dfs_core.local.disk_checks import measure_fsync

    took_s = measure_fsync(data_dir / "tmp")  # the node empties this directory when it starts
    text = f"fsync of a small file takes {took_s * 1000:.1f} ms"
    yield suggestion_kinds.SLOW_FSYNC(text, FASTER_DISK()) if took_s > SLOW_FSYNC_S else passed("syncing", text)


def _check_checksums(_: Path) -> Iterator[Result]:
    from dfs_core.db.page_checksums import MISSING

    if MISSING:
        yield suggestion_kinds.NO_PAGE_CHECKSUMS(
            f"corruption of the log or the catalog would be detected late: {MISSING}",
            INSTALL_APSW(how=how_to_install("apsw", from_wheel=True)),
        )
    else:
        yield passed("databases", "the log and the catalog have page checksums")


def _check_services(data_dir: Path) -> Iterator[Result]:
    from dfs_core.local.service import has_service_manager, services_of

    if why_rejected(data_dir):  # the finding about the node has the advice
        return
    if local_cluster_of(data_dir) is not None:
        yield suggestion_kinds.NO_SERVICE("the node belongs to a local cluster, which does not start at boot")
        return
    services = services_of(data_dir)
    if not services and not has_service_manager():
        text = "there is no systemd here: the container engine or another service manager must start the node"
        yield suggestion_kinds.NO_SERVICE(text)
    elif not services:
        words = {"sudo": "sudo ", "options": " --system"} if system_node_in(data_dir) else {}
        yield suggestion_kinds.NO_SERVICE("the node does not start at boot", INSTALL_SERVICE(**words))
    for each in services:
        yield _service_finding(each, data_dir)


def _service_finding(service: ServiceState, data_dir: Path) -> Result:
    from dfs_core.local.service_text import state_text

    if service.missing:
        install = "sudo dfs-core service install --system" if system_node_in(data_dir) else "dfs-core service install"
        install += "" if service.name == DEFAULT_SERVICE else f" --unit {service.name}"
        text = f"{service.name} cannot start{' again' if service.pid else ''}: {service.missing}"
        return kinds.SERVICE_FAILING(text, REPAIR_SERVICE(install=install))
    if service.state != "active":
        starts = service.state == "activating" and not service.keeps_failing
        text = f"{service.name}: {state_text(service, data_dir)}"
        return noted("service", text, SEE_SERVICE()) if starts else kinds.SERVICE_FAILING(text, SEE_SERVICE())
    if service.at_boot:
        return passed("service", f"{service.name} starts at boot")
    if sys.platform == "darwin":
        return suggestion_kinds.NO_SERVICE("the service starts at login, not at boot", SEE_SERVICE())
    text = "stops when you log out, and does not" if service.ends_at_logout else "does not"
    return kinds.SERVICE_FAILING(f"{service.name} {text} start at boot", SEE_SERVICE())
