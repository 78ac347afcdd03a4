"""`dfs-core recovery` and `rotate`: manage the recovery sheet, restore a lost cluster, and rotate its secret.

The recovery sheet is a printout of the cluster's secrets. The secrets are numbered: each rotation adds one, and its
number is called an epoch.
"""

from __future__ import annotations

import datetime
import json
import os
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.autolock_input import UnlockOptions, report_new_node, unlock_options
from dfs_core.cli.commands.force_quorum import FOLLOW_UP, REPEAT_REVOCATIONS, force_majority
from dfs_core.cli.commands.node import (
    autolock_option,
    capacity_option,
    data_dir_option,
    how_to_start,
    listen_option,
    system_option,
    zone_option,
)
from dfs_core.cli.commands.recovery_chunks import import_chunks, rejoin
from dfs_core.cli.commands.recovery_files import (
    earlier_version_text,
    files,
    restore_point_text,
    undecrypted_text,
)
from dfs_core.cli.commands.recovery_lift import lift
from dfs_core.cli.commands.recovery_missing import missing
from dfs_core.cli.commands.unlock import ask_for_key
from dfs_core.cli.data_dir_access import enter_data_dir
from dfs_core.cli.options import (
    PATH,
    WholeNumber,
    at_option,
    json_option,
    local_options,
    node_options,
    with_local_node,
    with_node,
)
from dfs_core.cli.output import names_of, out_json
from dfs_core.cli.progress import PeriodicProgress, SnapshotDownloadProgress, with_wait_notice
from dfs_core.cli.recovery_sheet_input import read_sheet
from dfs_core.cli.run import EXIT_CODES, NodeSelector, with_client
from dfs_core.cli.sheet_output import redirected_file, show_qr_code
from dfs_core.cli.terminal import confirm_with_yes, out, printable, read_answer, say
from dfs_core.client.texts.timespec import last_ms
from dfs_core.errors import (
    DfsError,
    InvalidInput,
    KeyNotFound,
    NodeLocked,
    NotAllowed,
    NotFound,
    Refused,
    VersionNotFound,
)
from dfs_core.local.recovery_sheet_builder import check_not_locking, sheet_builder
from dfs_core.local.sheet_file import write_sheet
from dfs_core.util.format import counted, format_duration, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.cli.new_node import NodePlace
    from dfs_core.client import Client, PeerStatus
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.encoding.admin_messages import SecretEpochEntry
    from dfs_core.server.recovery.restore import ClusterAlive, DrillResult, RestoreResult, SnapshotSummary


DRILL_FILES = 20


_SHEET_PROMPT = (
    "Is the sheet printed or written down, and in a safe place away from these machines? Type 'yes' if it is: "
)
_RETURN_SECRET = "if any sheet has that secret, stop a full node and run 'dfs-core recovery restore SHEET' there"
_NO_AUTOLOCK = (
    "the new node is not encrypted, even if the lost nodes were: run 'dfs-core lock' once the cluster has three"
    " machines again. For autolock instead, restore with --autolock"
)
_MAY_RUN = (
    "You can do that after the restore. Such a vault cannot tell whether a full node still runs, and may not list its"
    " address: if one may run, do not continue, but add its address with --from"
)
_TAKES_VAULT = (
    "the restored node takes the vault from the old cluster, even if that is only offline. For a test, do not continue,"
    " but run 'dfs-core recovery drill --from VAULT'"
)


@click.group()
def recovery() -> None:
    """Restore a cluster that has lost its full nodes, and manage the recovery sheet that a restore requires."""


recovery.add_command(force_majority)

recovery.add_command(lift)

recovery.add_command(files)

recovery.add_command(missing)

recovery.add_command(rejoin)

recovery.add_command(import_chunks)


@recovery.command()
@click.option("--confirm", "confirmed", is_flag=True, help="Confirm that the sheet is in a safe place.")
@local_options
def show(confirmed: bool, where: NodeSelector) -> int:
    """Print the cluster's recovery sheet. Anyone who has it can read every stored file.

    On a terminal, this also prints a QR code and asks whether the sheet is in a safe place. Until you confirm that,
    'dfs-core status' shows a reminder. With autolock, a sheet that replaces another is confirmed by typing its code
    from your copy, unless it was written to a file or a pipe. Run this on a full node.
    """
    from dfs_core.client.api.sheet_checks import check_complete

    sheet = sheet_of(where)
    _check_place(where, redirected_file(sys.stdout))
    out(sheet.text())
    terminal = sys.stdout.isatty()
    if terminal:
        show_qr_code(sheet)
    if confirmed or (terminal and sys.stdin.isatty() and read_answer(_SHEET_PROMPT) in ("yes", "y")):
        sys.stdout.flush()  # a sheet that could not be written must not be confirmed
        listed = with_client(where, lambda client: client.secret_epochs())
        check_complete(sheet.code(), listed.epochs)  # `rotate` may have run while the user was copying it
        _confirm(where, sheet.code() if _is_output_kept() else "")
    return 0


@recovery.command()
@local_options
def confirm(where: NodeSelector) -> int:
    """Confirm that the recovery sheet is in a safe place. This ends the reminder in 'dfs-core status' on all nodes.

    With autolock, earlier sheets then no longer unlock the nodes. After 'rotate', the command therefore reads the new
    sheet from standard input.
    """
    _confirm(where)
    return 0


@recovery.command()
@click.argument("file", type=PATH)
@local_options
def export(file: Path, where: NodeSelector) -> int:
    """Write the recovery sheet to FILE. Only the file's owner can read it.

    If FILE ends in .svg or .png, it is a picture of the sheet with its QR code, and otherwise text. An existing FILE
    is never overwritten. Keep the file away from the cluster's machines. In a locked cluster, FILE must not be on the
    file system of the home directory or of the node's disks.
    """

    sheet = sheet_of(where)
    _check_place(where, file)
    write_sheet(sheet, file)
    say(f"the recovery sheet is in {file}; move it to a safe place, then run 'dfs-core recovery confirm'")
    return 0


@recovery.command()
@click.argument("words", metavar="[SHEET]...", nargs=-1)
@node_options
def check(words: tuple[str, ...], where: NodeSelector) -> int:
    """Check that a recovery sheet has all of the cluster's secrets (epochs).

    SHEET is a file or the recovery code itself. If it is omitted or '-', it is read from standard input. The
    sheet's secrets are not sent anywhere: they are compared with hashes from the node.
    """
    from dfs_core.client.api.sheet_checks import missing_from
    from dfs_core.crypto.recovery import epochs_text

    sheet = read_sheet(words)

    async def run(client: Client) -> int:
        await _check_cluster(sheet, client)
        listed = await client.secret_epochs()
        if missing := missing_from(sheet, listed.epochs):
            raise InvalidInput(_incomplete_sheet_text(missing, listed.epochs))
        status = await client.status()
        lock = status.cluster_lock
        if lock.epoch not in sheet.epochs or sheet.secrets.hash(lock.epoch) != lock.hash:
            check_not_locking(status)
        covers = f"it covers {epochs_text(sheet.epochs)}"
        if listed.stale or not listed.epochs:
            out(f"this sheet belongs to cluster {sheet.cluster}: {covers}, but this node may not know of a later one")
        else:
            out(f"this sheet is valid for cluster {sheet.cluster}: {covers}, including the current one")
        return 0

    return with_client(where, run)


def _incomplete_sheet_text(missing: Sequence[int], epochs: Sequence[SecretEpochEntry]) -> str:
    """Return what a sheet lacks, and what to do. It may have the last copy of a secret that the node lacks."""
    from dfs_core.crypto.recovery import epochs_text

    state = "out of date" if epochs[-1].number in missing else "incomplete"
    problem = f"this sheet is {state}: it lacks {epochs_text(missing)}"
    if lost := [epoch.number for epoch in epochs if epoch.lost]:
        return f"{problem}. Keep it, because no full node has {epochs_text(lost)}: {_RETURN_SECRET}"
    return f"{problem}. Print a new one ('dfs-core recovery show'), and destroy this one once your copy is valid"


def _warn_about_gaps(sheet: RecoverySheet, advice: str = "use a sheet from another full node if you have one") -> None:
    from dfs_core.crypto.recovery import epochs_text

    if sheet.gaps:
        say(f"warning: this sheet lacks {epochs_text(sheet.gaps)}, and cannot decrypt the files of that time: {advice}")


@click.command()
@json_option
@with_local_node
async def rotate(client: Client, as_json: bool) -> None:
    """Rotate the cluster secret. Files stored from now on cannot be read with the older secrets.

    This starts a new secret epoch. Do it after removing a full node, or if someone else may have a disk or a recovery
    sheet. Nothing is encrypted again, so the files stored so far stay readable on an old disk, and with an old sheet.
    Existing recovery sheets cannot decrypt new files, so print a new one. An offline vault still accepts an older sheet
    until it reconnects and learns of the rotation. All earlier invitations end.
    """
    peers = await client.peers()
    rotated = await with_wait_notice(client, client.rotate_secret())
    if as_json:
        out_json(rotated)
        return
    out(f"secret epoch {rotated.epoch} has begun; nodes with its secret: {len(rotated.holding)}")
    named = await names_of(client) if rotated.waiting else short_id
    for node in rotated.waiting:
        say(f"{named(node)} will get the secret when it is back online")
    say(_old_disks_warning(peers))
    if (await client.status()).shared_address.authorities:
        say("an old disk may also have the key of the shared address: see 'dfs-core shared-address replace-authority'")
    say("existing recovery sheets cannot decrypt new files: print a new one with 'dfs-core recovery show'")


def _old_disks_warning(peers: Sequence[PeerStatus]) -> str:
    """Return who can still read the files from before a rotation. An offline node may lack autolock."""
    full = [peer for peer in peers if peer.role == "full" and peer.member_state != "removed"]
    has_autolock = [bool(peer.autolock and peer.autolock.on) for peer in full]
    if full and all(peer.autolock and peer.autolock.is_cluster_lock for peer in full):
        return "the old sheet opens every node until you have entered the new one with 'dfs-core recovery confirm'"
    if full and all(has_autolock):
        return (
            "all full nodes have autolock, but an old sheet still decrypts the earlier files on their disks: destroy it"
            " once the new one is confirmed. Autolock does not protect a backup from before it was turned on"
        )
    which = "a full node without autolock" if any(has_autolock) else "a full node"
    return f"the files stored so far stay readable on the old disk of {which}: erase or destroy such a disk"


@recovery.command()
@click.option("--list", "listing", is_flag=True, help="Only list the existing snapshots.")
@json_option
@with_node
async def snapshot(client: Client, listing: bool, as_json: bool) -> None:
    """Store an encrypted snapshot of the catalog now.

    The cluster also does this automatically after a change: within a minute for a small catalog, within about four
    minutes for each MiB of a larger one, and at least once a day. Every node keeps pointers to the newest snapshots,
    which 'recovery restore' needs when all full nodes are lost. Files stored after the newest snapshot cannot be
    restored from vaults alone.
    """
    found = await client.snapshots() if listing else await client.take_snapshot()
    for entry in found.snapshots:
        if as_json:
            out_json(entry, nodes=found.nodes)
            continue
        age = format_duration(entry.age_s)
        size = format_size(entry.size)
        out(f"{entry.number}: {size}, {age} ago, known to {entry.known} of {counted(found.nodes, 'node')}")
    if not found.snapshots:
        say("there is no snapshot yet; make one with 'dfs-core recovery snapshot'")


@recovery.command()
@click.argument("words", metavar="[SHEET]...", nargs=-1)
@data_dir_option
@click.option(
    "--from",
    "addresses",
    metavar="VAULT",
    multiple=True,
    help="HOST:PORT of a node that has survived, a vault's data directory or bucket URL, or a disk; repeatable.",
)
@click.option("--yes", is_flag=True, help=("Do not ask before permanently removing full nodes that do not respond."))
@at_option
@click.option(
    "--ignore-full-nodes",
    is_flag=True,
    help="Restore even if full nodes respond or are connected to a vault, and remove them. Use this after a theft.",
)
@listen_option
@zone_option
@capacity_option
@autolock_option
@unlock_options
@system_option
@json_option
def restore(
    words: tuple[str, ...],
    data_dir: Path | None,
    addresses: tuple[str, ...],
    yes: bool,
    at: datetime.datetime | None,
    ignore_full_nodes: bool,
    listen: str | None,
    zone: str,
    capacity: int | None,
    autolock: bool,
    unlocking: UnlockOptions,
    system: bool,
    as_json: bool,
) -> int:
    """Restore a lost cluster on this machine.

    This creates a full node from the recovery sheet and the surviving nodes. SHEET is a file or the recovery code
    itself. If it is omitted or '-', it is read from standard input.

    The restored node takes the vaults from the old cluster, so test a vault with 'recovery drill --from' instead. If a
    vault is still connected to a full node, nothing is restored.

    If a full node responds, this only prints an invitation to join it. If only vaults have survived, the newest
    catalog snapshot is restored from them, and the cluster continues with the new node. A file that had not fully
    reached the vaults is named, and gets its newest intact version. Full nodes that do not respond are removed
    permanently. If the only change in the newest snapshot is that many files were removed, the snapshot before it is
    restored. Use --at to choose a different one.

    With sudo, on a machine that has the package or a prepared system service, the new node is the system node, and its
    service is started.

    If the data directory already contains a node whose secrets are lost or damaged, only the secrets are restored.
    """
    from dfs_core.autolock.slots import read_slots
    from dfs_core.cli.new_node import NodePlace, awaits_system_node, place_for_node
    from dfs_core.server.recovery.restore import is_data_dir, restore_secrets
    from dfs_core.server.recovery.restore import restore as restore_cluster

    sheet = read_sheet(words)  # first, since the owner of the data directory may not be able to read it
    _warn_about_gaps(sheet)
    passphrase = unlocking.passphrase()
    if system or awaits_system_node(data_dir):
        place = place_for_node(data_dir, system=True, chunks=None)
    else:
        place = NodePlace(enter_data_dir(data_dir))
    directory = place.directory
    if is_data_dir(directory):
        restored = restore_secrets(sheet, directory)
        unchanged = f"nothing was restored: {directory} already contains a node with intact secrets"
        out(f"{'the secrets are restored' if restored else unchanged}; {how_to_start(data_dir)}")
        return 0

    def agree(found: SnapshotSummary) -> bool:
        # A snapshot does not record whether the lost nodes had autolock.
        about_autolock = [_NO_AUTOLOCK] if read_slots(directory) is None else []
        return confirm_with_yes(
            chain(_describe_snapshot(found), about_autolock, [_TAKES_VAULT], _upgrades(found, _MAY_RUN)), yes=yes
        )

    with place.creating():
        result = restore_cluster(
            sheet,
            directory,
            addresses,
            agree=agree,
            listen=listen,
            zone=zone,
            capacity=capacity,
            at_ms=last_ms(at) if at else None,
            ignores_full_nodes=ignore_full_nodes,
            progress=PeriodicProgress("earlier snapshot", "examined"),
            autolock=autolock,
            passphrase=passphrase,
            key_file=unlocking.key_file,
            download_progress=SnapshotDownloadProgress(),
        )
    report_new_node(directory, unlocking.key_file)
    return _report_restore(result, place, data_dir, as_json)


def _report_restore(
    result: RestoreResult | ClusterAlive, place: NodePlace, data_dir: Path | None, as_json: bool
) -> int:
    from dfs_core.server.recovery.restore import ClusterAlive

    if isinstance(result, ClusterAlive):
        say(f"the full node {short_id(result.node)} is running, so no restore is needed; this machine can join it:")
        sudo = "sudo " if place.is_system else ""
        out(
            f"{sudo}dfs-core join {result.line}"
            if not as_json
            else json.dumps({"join": result.line, "node": result.node})
        )
        say("if the voters have no majority any more, first run 'dfs-core recovery force-quorum' on that node")
        say("to test a vault instead, run 'dfs-core recovery drill --from VAULT'")
        say("if that node is compromised, restore without it: add --ignore-full-nodes")
        return 0
    found = result.snapshot
    if as_json:
        lost = [{"key": each.key, "version": each.number} for each in found.lost_files]
        where = {"node_id": result.node_id, "cluster_id": result.cluster_id, "data_dir": result.data_dir}
        earlier = [{"key": each.key, "version": each.number, "missing": each.missing} for each in found.earlier]
        out(json.dumps({**where, "keys": found.keys, "taken_ms": found.taken_ms, "lost": lost, "earlier": earlier}))
    else:
        out(f"cluster {result.cluster_id} continues with node {short_id(result.node_id)} in {result.data_dir}")
        out(f"it is restored from {_snapshot_time_text(found)}; later changes are lost")
    if not place.is_system:
        say(how_to_start(data_dir))
    rejoin = (
        "stop it, run 'dfs-core invite --role vault' here, and 'dfs-core recovery rejoin INVITATION' on its machine"
    )
    for vault in found.unlisted:
        say(f"the snapshot does not list the vault {short_id(vault)}, so its files cannot be read yet: {rejoin}")
    for line in _upgrades(found, "The restore then continues by itself"):
        say(line)
    waiting = {*found.unlisted, *map(str, found.too_old)}
    if set(found.vaults) - waiting:
        say(f"the {'other ' * bool(waiting)}vaults that responded will connect automatically")
    absent = set(found.stored) - set(found.vaults)
    if absent & set(found.from_single_disks):
        say("the files cannot be read until a running node has these disks: add each one with 'dfs-core disk add PATH'")
    if absent - set(found.from_single_disks):
        say(f"the files cannot be read until their vault is back. If it does not connect after a start, {rejoin}")
        say("but if 'dfs-core status' then calls that vault too old, it only needs an upgrade")
    say(REPEAT_REVOCATIONS)
    say(FOLLOW_UP)
    return place.start_service() if place.is_system else 0


def _upgrades(found: SnapshotSummary, remark: str) -> Iterator[str]:
    """Yield a line that ends with `remark` for each vault that must be upgraded."""
    from dfs_core.problems.too_old import too_old

    for vault in found.too_old.values():
        why = too_old(f"the vault {vault}").within(after=", so the restored node cannot read the files on it yet")
        yield f"{why}. {remark}"


@recovery.command()
@click.argument("words", metavar="[SHEET]...", nargs=-1)
@click.option(
    "--from",
    "addresses",
    metavar="VAULT",
    multiple=True,
    help="HOST:PORT, data directory or bucket URL of a vault; repeatable. Default: the vaults that this node knows.",
)
@click.option("--all", "everything", is_flag=True, help="Read and compare every file instead of a sample.")
@click.option(
    "--files",
    metavar="N",
    type=WholeNumber(0),
    default=DRILL_FILES,
    show_default=True,
    help="Number of random files to compare.",
)
@json_option
@node_options
def drill(
    words: tuple[str, ...], addresses: tuple[str, ...], everything: bool, files: int, as_json: bool, where: NodeSelector
) -> int:
    """Test a restore without changing any stored data.

    This checks whether the vaults and this recovery sheet could restore everything. SHEET is given as for 'restore'.
    The command downloads the newest catalog snapshot from the vaults into a temporary directory, checks that the vaults
    have every chunk of every file, and verifies a sample of files against their stored hashes. The last line of output
    starts with OK (exit code 0) or NOT OK (exit code 4), and says so if only an older snapshot is usable.
    """
    from random import SystemRandom

    from dfs_core.server.recovery.restore import FELL_BACK
    from dfs_core.server.recovery.restore import drill as run_drill
    from dfs_core.server.recovery.vault_sources import storage_named

    sheet = read_sheet(words)
    _warn_about_gaps(sheet)
    known = addresses or _vault_addresses(sheet, where)
    found = run_drill(
        sheet,
        known,
        sample=None if everything else files,
        rng=SystemRandom(),
        progress=PeriodicProgress("file", "compared"),
        data_dirs=[where.data_dir] if where.data_dir else [],
        download_progress=SnapshotDownloadProgress(),
    )
    # A directory may be a copy, which proves nothing about the cluster's vaults.
    is_local = any(isinstance(storage_named(name), Path) or name.startswith("file:") for name in addresses)
    found = _compare_with_cluster(found, sheet, where, records=not is_local)
    snapshot = found.snapshot
    for disk in snapshot.missing_disks:
        say(str(disk))
    if as_json:
        lost = [{"key": each.key, "version": each.number, "current": each.current} for each in snapshot.lost_files]
        damaged = [{"key": key, "error": why} for key, why in found.failed]
        fields = {"ok": found.ok, "snapshot": snapshot.number, "taken_ms": snapshot.taken_ms, "keys": snapshot.keys}
        read = {"vaults": list(snapshot.vaults), "read": found.read, "read_bytes": found.read_bytes}
        purged = [{"key": each.key, "version": each.number} for each in found.purged]
        missing = {"lost": lost, "damaged": damaged, "passed_over": list(snapshot.passed_over), "purged": purged}
        out(json.dumps({**fields, **read, **missing}))
        return 0 if found.ok else EXIT_CODES["integrity"]
    for line in chain(_unusable_snapshots(snapshot), _lost_files(snapshot)):
        out(line)
    if found.purged:
        out(f"{counted(len(found.purged), 'version')} not counted: purged or expired since the snapshot")
    for key, why in found.failed:
        out(f"cannot be read: {printable(key)}: {why}")
    compared = f"{counted(found.read, 'file')} ({format_size(found.read_bytes)}) read and compared"
    if found.ok:
        vaults = f"{counted(len(snapshot.vaults), 'vault')} and this sheet"
        restorable = counted(snapshot.keys, "file")
        older = f", but {FELL_BACK}" if snapshot.passed_over else ""
        out(f"OK: {vaults} can restore {restorable} from {_snapshot_time_text(snapshot)}{older}; {compared}")
        return 0
    if snapshot.lost_files and not snapshot.missing_disks and not sheet.gaps:
        say("if files were purged since this snapshot, run 'dfs-core recovery snapshot' on a full node and test again")
    bad = len({*(each.key for each in snapshot.lost_files), *(key for key, _ in found.failed)})
    out(f"NOT OK: {bad:,} of {counted(snapshot.keys, 'file')} would not be restored completely; {compared}")
    return EXIT_CODES["integrity"]


def _compare_with_cluster(
    found: DrillResult, sheet: RecoverySheet, where: NodeSelector, *, records: bool
) -> DrillResult:
    """Return `found` without the versions that the cluster has deleted since the snapshot.

    With `records`, a success is reported to the cluster. A drill needs no full node, so `found` is returned unchanged
    if none responds.
    """
    from dfs_core.client.connections.read_scope import confirmed_reads

    async def run(client: Client) -> DrillResult:
        async def exists(key: str, number: int) -> bool:
            try:
                await client.stat(key, number, holders=False)
            except (KeyNotFound, VersionNotFound):
                return False
            return True

        await _check_cluster(sheet, client)
        with confirmed_reads():
            result = await found.without_purged(exists)
        # A failure may be due to the sheet or to --from.
        if records and result.ok and (result.read or not result.snapshot.keys):
            shown = result.for_status(0)
            with suppress(DfsError):  # an operator who may only read
                await client.record_drill(shown.files, shown.read, shown.text)
        return result

    try:
        return with_client(where, run)
    except DfsError:
        return found


async def _check_cluster(sheet: RecoverySheet, client: Client) -> None:
    """Raise InvalidInput if the sheet belongs to a different cluster than the node."""
    cluster = (await client.status()).cluster
    if str(sheet.cluster) != cluster:
        raise InvalidInput(f"this sheet belongs to cluster {sheet.cluster}, but the node is in cluster {cluster}")


def _vault_addresses(sheet: RecoverySheet, where: NodeSelector) -> list[str]:
    """Return the addresses of the vaults that the running node knows.

    Raises NotFound if there are none, and InvalidInput if the sheet belongs to a different cluster.
    """

    async def run(client: Client) -> list[str]:
        await _check_cluster(sheet, client)
        return [address for peer in await client.peers() if peer.role == "vault" for address in peer.addresses]

    if found := with_client(where, run):
        return found
    raise NotFound(
        "the cluster has no vault, so losing its full nodes would lose everything: add one with 'dfs-core invite "
        "--role vault'"
    )


def _snapshot_time_text(found: SnapshotSummary) -> str:
    """Return a phrase that identifies a snapshot by its time, such as "the snapshot of DATE"."""
    if found.taken_ms:
        return f"the snapshot of {_format_utc(found.taken_ms)}"
    if found.newest_ms:
        return f"a snapshot whose newest file was stored on {_format_utc(found.newest_ms)}"
    return "a snapshot that was taken before any file was stored"


def _format_utc(wall_ms: int) -> str:
    return f"{datetime.datetime.fromtimestamp(wall_ms / 1000, datetime.UTC):%Y-%m-%d at %H:%M:%S} UTC"


def _unusable_snapshots(found: SnapshotSummary) -> list[str]:
    instead = [f"the newest snapshot is not usable, so number {found.number} is used"] if found.passed_over else []
    return [*(f"not usable: {why}" for why in found.passed_over), *instead]


def _lost_files(found: SnapshotSummary) -> Iterator[str]:
    """Yield an output line for each file version that cannot be restored."""
    for each in found.lost_files:
        yield f"lost: {printable(each.key)}" + ("" if each.current else f", its older version {each.number}")


def _lost_count_text(found: SnapshotSummary) -> str:
    files = sum(version.current for version in found.lost_files)
    older_versions = len(found.lost_files) - files
    counts = [counted(files, "file")] if files else []
    if older_versions:
        counts.append(counted(older_versions, "older version"))
    return f"in all, {' and '.join(counts)} cannot be restored"


def _describe_snapshot(found: SnapshotSummary) -> Iterator[str]:
    """Yield lines that describe the chosen snapshot and what a restore would lose, for the confirmation prompt."""
    yield from _unusable_snapshots(found)
    if found.undecrypted:
        yield undecrypted_text(found.undecrypted)
    contents = counted(found.keys, "file")
    if found.newest_ms:
        contents += (
            f"; the newest was stored on {_format_utc(found.newest_ms)}, by the clock of the node that stored it"
        )
    yield f"the chosen snapshot is number {found.number}, with {contents}. Later changes are lost"
    if found.removed_later:
        yield (
            f"newer snapshots differ only by the removal of {counted(found.removed_later, 'file')}, which this"
            " restore undoes; to restore the newest snapshot instead, add --at 1s"
        )
    if found.removal_unchecked:
        yield (
            f"a mass removal was not checked ({found.removal_unchecked}): if files are missing, 'dfs-core recovery"
            " files' lists the earlier snapshots, and --at restores one"
        )
    yield from map(earlier_version_text, found.earlier)
    yield from _lost_files(found)
    if found.lost_files:
        yield _lost_count_text(found)
    if found.restore_point_ms and (found.earlier or found.lost_files):
        yield restore_point_text(found.restore_point_ms)
    if found.vaults:
        yield f"{counted(len(found.vaults), 'node')} responded: {found.named(found.vaults)}"
    if found.silent:
        names = found.named(found.silent)
        yield (
            f"these vaults did not respond, and may have the missing data: {names}. Start them, or name their new"
            " addresses or their data directories with --from, and run this again"
        )
    yield from map(str, found.missing_disks)
    if found.lost_files and found.from_single_disks:
        yield "if there are more disks, name each of them with --from, and run this again"
    if found.lost_files and (found.missing_disks or found.from_single_disks):
        yield "if you go on, the lost files keep all their versions, and are readable again if a disk returns"
    names = found.named(found.lost)
    yield f"these full nodes did not respond and are removed from the cluster permanently: {names}"


def _is_output_kept() -> bool:
    """Return whether standard output makes an exact copy, as a file or a pipe does, unlike a terminal or /dev/null."""
    with suppress(OSError):  # a program has replaced it with a stream that has no descriptor
        if stat.S_ISCHR(os.fstat(sys.stdout.fileno()).st_mode):
            return False
    return not sys.stdout.isatty()


def _confirm(where: NodeSelector, sheet: str = "") -> None:
    """Confirm the sheet. Without `sheet`, the user's copy is read from standard input if it has to be tested."""

    def send(text: str) -> None:
        with_client(where, lambda client: with_wait_notice(client, client.confirm_recovery(text)))

    try:
        send(sheet)
    except Refused as error:
        if sheet or error.reason != "sheet":
            raise
        if sys.stdin.isatty():
            say("earlier sheets will no longer unlock the nodes, so take the code from your copy of the new one")
        code = read_sheet(()).code()
        send(code)
        if with_client(where, lambda client: client.status()).cluster_lock.state == "locked":
            with_client(where, lambda client: client.prove_sheet(code))  # it has come from the owner's copy
    out("confirmed: the recovery sheet is in a safe place")


def _check_place(where: NodeSelector, place: Path | int | None) -> None:
    """Raise InvalidInput if the cluster is locked, and a sheet in this file would be stolen with the machine."""
    from dfs_core.local.lock_sheet import check_sheet_place

    if place is not None and (status := with_client(where, lambda client: client.status())).cluster_lock.is_on:
        check_sheet_place(status, place)


def sheet_of(where: NodeSelector) -> RecoverySheet:
    """Build the recovery sheet from the data directory of the selected full node.

    Raises NotAllowed if the node is on another machine.
    """
    if where.is_remote:  # the node's data directory is on the other machine
        raise NotAllowed("the recovery sheet is built from a full node's data directory, so run this on that machine")
    build: Callable[[], RecoverySheet] = with_client(where, sheet_builder)
    try:
        sheet = build()
    except NodeLocked as error:  # the node runs, but its machine keeps no key in memory, as on macOS
        ask_for_key(Path(error.data_dir))
        sheet = build()
    _warn_about_gaps(sheet, _RETURN_SECRET)
    return sheet
