"""`dfs-core recovery` and `rotate`: the recovery sheet, restoring a lost cluster, and new secrets."""

from __future__ import annotations

import datetime
import json
import os
import sys
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.commands.node import capacity_option, data_dir_option, how_to_start, listen_option, zone_option
from dfs_core.cli.commands.recovery_files import files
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
from dfs_core.cli.output import STALE, names_of, out_json
from dfs_core.cli.progress import Slowly, decision_of
from dfs_core.cli.recovery_sheet import read_sheet
from dfs_core.cli.run import EXIT_CODES, Where, with_client
from dfs_core.cli.terminal import confirm_with_yes, out, printable, read_answer, say
from dfs_core.errors import FileUnusable, InvalidInput, NotAllowed, NotFound
from dfs_core.local.recovery_sheet import BYTES_MAX, QUIET_ZONE, code_of, matrix_of, sheet_of
from dfs_core.paths import node_data_dir
from dfs_core.util.format import counted, format_duration, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.server.recovery.force_quorum import Plan
    from dfs_core.server.recovery.restore import ClusterLives, Restored, Snapshot


@click.command("force-quorum")
@data_dir_option
@click.option("--destroyed", metavar="NODE", multiple=True, help="A voter that is lost for good; name all of them.")
@click.option("--last-voter", is_flag=True, help="Confirm that no other voter is left, if this one's log was damaged.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@json_option
def force_majority(
    data_dir: Path | None, destroyed: tuple[str, ...], last_voter: bool, yes: bool, as_json: bool
) -> int:
    """Continue after the majority of the voters was lost for good. Run this on a full node that is stopped.

    This node continues alone. Everything in its log is kept; what only the lost nodes knew is gone. All other full
    nodes are removed, and refused if one of them starts again. Nothing is deleted until 'dfs-core recovery lift'.
    If a majority still runs or may return, start those nodes instead.
    """
    from dfs_core.server.recovery.force_quorum import force_majority as force

    def agree(plan: Plan) -> bool:
        return confirm_with_yes(_described_plan(plan), yes=yes)

    forced = force((data_dir or node_data_dir()).absolute(), destroyed, agree=agree, last_voter=last_voter)
    if as_json:
        plan = forced.plan
        out(json.dumps({"generation": plan.generation if plan else None, "ended_earlier": plan is None}))
    elif forced.plan is None:
        out("an earlier, interrupted call was finished")
    else:
        out(f"this node has begun generation {forced.plan.generation} of the log")
    say(how_to_start(data_dir))
    say("then invite full nodes, check for missing files, and last run 'dfs-core recovery lift'")
    return 0


@click.command()
@with_node
async def lift(client: Client) -> None:
    """Allow deletions again after a forced recovery or a restore.

    First check that all files are there ('dfs-core ls', 'status'): chunks without references may belong to files
    that only the lost nodes knew, and are deleted after this.
    """
    await decision_of(client, client.lift_hold())
    out("collecting and expiry are allowed again")


def _described_plan(plan: Plan) -> list[str]:
    """The effects, for confirmation."""
    lines = [
        f"node {short_id(plan.node)} continues alone with everything up to log index {plan.index:,}, as generation "
        f"{plan.generation}; later changes by other nodes are lost",
    ]
    if plan.lost:
        names = ", ".join(short_id(node) for node in plan.lost)
        lines.append(f"these voters are removed permanently: {names}")
    if plan.witnesses:
        names = ", ".join(short_id(node) for node in plan.witnesses)
        lines.append(f"files that only this witness knows are lost; it stays a member until you remove it: {names}")
    if plan.followers:
        names = ", ".join(short_id(node) for node in plan.followers)
        lines.append(f"these full nodes are removed too, and can join again with empty folders: {names}")
    return [plan.named(line) for line in lines]


DRILL_FILES = 20


_ASK = "Is the sheet printed or written down, and in a safe place away from these machines? Type 'yes' if it is: "


@click.group()
def recovery() -> None:
    """Restore a cluster that has lost its full nodes, and manage the recovery sheet that this needs."""


recovery.add_command(force_majority)

recovery.add_command(lift)

recovery.add_command(files)


@recovery.command()
@click.option("--confirm", "confirmed", is_flag=True, help="Confirm that the sheet is in a safe place.")
@local_options
def show(confirmed: bool, where: Where) -> int:
    """Print the recovery sheet of the cluster. Whoever has it can read every stored file.

    On a terminal, a QR code follows, and the question whether the sheet is in a safe place; until that is confirmed,
    'dfs-core status' reminds you. Run this on a full node.
    """
    sheet = _sheet_of(where)
    out(sheet.text())
    terminal = sys.stdout.isatty()
    if terminal:
        _show_picture(sheet.picture_text())
    if confirmed or (terminal and sys.stdin.isatty() and read_answer(_ASK) in ("yes", "y")):
        _confirm(where)
    return 0


@recovery.command()
@local_options
def confirm(where: Where) -> int:
    """Confirm that the recovery sheet is in a safe place. 'dfs-core status' then stops reminding, on every node."""
    _confirm(where)
    return 0


@recovery.command()
@click.argument("file", type=PATH)
@local_options
def export(file: Path, where: Where) -> int:
    """Write the recovery sheet to FILE. Only its owner can read it, and an existing FILE is never overwritten.

    FILE.svg and FILE.png become the QR code, any other name the text. Keep it away from these machines.
    """

    sheet = _sheet_of(where)
    if is_picture(file):
        content = picture_of(sheet.picture_text(), file.suffix[1:].lower())
    else:
        content = f"{sheet.text()}\n".encode()
    _write_new(file, content)
    say(f"the recovery sheet is in {file}; move it to a safe place, then run 'dfs-core recovery confirm'")
    return 0


@recovery.command()
@click.argument("words", metavar="[SHEET]...", nargs=-1)
@node_options
def check(words: tuple[str, ...], where: Where) -> int:
    """Check which secret epochs a recovery sheet opens.

    SHEET is a file or the code itself; without it or with '-', it is read from standard input (end with Ctrl-D).
    The sheet's secrets do not leave this command: the node is only asked for their hashes.
    """
    sheet = read_sheet(words)

    async def ask(client: Client) -> int:
        await _check_cluster(sheet, client)
        listed = await client.secret_epochs()
        if listed.stale:
            say(STALE)
        hashes = {number: sheet.secrets.hash(number).hex() for number in sheet.epochs}
        good = [epoch.number for epoch in listed.epochs if hashes.get(epoch.number) == epoch.hash]
        newest = listed.epochs[-1].number if listed.epochs else 0
        if newest not in good:
            known = f"it opens {_epochs(good)}" if good else "it opens none of them"
            raise InvalidInput(
                f"this sheet is out of date: the current secret epoch is {newest}, and {known}. Print a new one "
                "('dfs-core recovery show') and destroy this one"
            )
        out(f"this sheet opens cluster {sheet.cluster}: {_epochs(good)}, including the current one")
        return 0

    return with_client(where, ask)


@click.command()
@json_option
@with_local_node
async def rotate(client: Client, as_json: bool) -> None:
    """Start a new secret epoch: files stored from then on cannot be read with the older secrets.

    Do this after removing a full node, or if somebody else may have a disk or a recovery sheet. Older files stay
    readable. Existing recovery sheets do not open new files: print a new one. A vault that is away accepts an older
    sheet until it is back and has heard of the rotation.
    """
    rotated = await decision_of(client, client.rotate_secret())
    if as_json:
        out_json(rotated)
        return
    out(f"secret epoch {rotated.epoch} has begun; nodes with its secret: {len(rotated.holding)}")
    named = await names_of(client) if rotated.waiting else short_id
    for node in rotated.waiting:
        say(f"{named(node)} gets the secret when it is back")
    say("existing recovery sheets do not open new files: print a new one with 'dfs-core recovery show'")


@recovery.command()
@click.option("--list", "listing", is_flag=True, help="Only list the existing snapshots.")
@json_option
@with_node
async def snapshot(client: Client, listing: bool, as_json: bool) -> None:
    """Store an encrypted snapshot of the catalog now. The cluster also does this some minutes after a change.

    Every node keeps pointers to the newest snapshots. 'recovery restore' needs them when all full nodes are lost: files
    stored after the newest snapshot cannot be restored from vaults alone.
    """
    found = await client.snapshots() if listing else await client.take_snapshot()
    if found.stale:
        say(STALE)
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
@click.option("--from", "addresses", metavar="HOST:PORT", multiple=True, help="A remaining node; name all of them.")
@click.option(
    "--yes", is_flag=True, help=("Do not ask for confirmation: full nodes that do not answer are lost for good.")
)
@at_option
@click.option(
    "--ignore-full-nodes",
    is_flag=True,
    help="Restore although full nodes answer, and remove them: others control them now.",
)
@listen_option
@zone_option
@capacity_option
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
    as_json: bool,
) -> int:
    """Restore a lost cluster on this machine.

    This makes a full node from the recovery sheet and the remaining nodes. SHEET is a file or the code itself;
    without it or with '-', it is read from standard input. If a full node is left, this machine only gets an
    invitation to join it. If only vaults are left, the newest catalog snapshot is restored from them, with every
    file stored before it, and the cluster continues with this node. Full nodes that do not answer are removed
    permanently. If many files were removed before the newest snapshot, and nothing else was done, the one before is
    restored; --at chooses another one.

    If the secrets of the folder's node are lost or damaged, only these are restored.
    """
    from dfs_core.server.recovery.restore import is_node_folder, restore_secrets
    from dfs_core.server.recovery.restore import restore as begin_again

    folder = (data_dir or node_data_dir()).absolute()
    sheet = read_sheet(words)
    if is_node_folder(folder):
        back = restore_secrets(sheet, folder)
        there = f"nothing was restored: {folder} contains a node with its secrets"
        out(f"{'the secrets are restored' if back else there}; {how_to_start(data_dir)}")
        return 0

    def agree(found: Snapshot) -> bool:
        return confirm_with_yes(_described(found), yes=yes)

    made = begin_again(
        sheet,
        folder,
        addresses,
        agree=agree,
        listen=listen,
        zone=zone,
        capacity=capacity,
        at_ms=int(at.timestamp() * 1000) + 999 if at else None,
        ignores_full_nodes=ignore_full_nodes,
        progress=Slowly("earlier state", "looked at"),
    )
    return _say_restored(made, data_dir, as_json)


def _say_restored(made: Restored | ClusterLives, data_dir: Path | None, as_json: bool) -> int:
    from dfs_core.server.recovery.restore import ClusterLives

    if isinstance(made, ClusterLives):
        say(f"the full node {short_id(made.node)} is running, so nothing has to be restored; this machine can join it:")
        out(f"dfs-core join {made.line}" if not as_json else json.dumps({"join": made.line, "node": made.node}))
        say("if the voters have no majority any more, first run 'dfs-core recovery force-quorum' there")
        say("if somebody else controls it, restore without it: add --ignore-full-nodes")
        return 0
    if as_json:
        lost = [{"key": each.key, "version": each.number} for each in made.snapshot.lost_files]
        where = {"node_id": made.node_id, "cluster_id": made.cluster_id, "data_dir": made.data_dir}
        out(json.dumps({**where, "keys": made.snapshot.keys, "taken_ms": made.snapshot.taken_ms, "lost": lost}))
    else:
        out(f"cluster {made.cluster_id} continues with node {short_id(made.node_id)} in {made.data_dir}")
        out(f"it is restored as {_until(made.snapshot)}; later changes are lost")
    say(how_to_start(data_dir))
    say("the vaults that were named connect by themselves")
    return 0


@recovery.command()
@click.argument("words", metavar="[SHEET]...", nargs=-1)
@click.option(
    "--from",
    "addresses",
    metavar="HOST:PORT",
    multiple=True,
    help=("A vault. Default: the vaults that this machine's node knows."),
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
    words: tuple[str, ...], addresses: tuple[str, ...], everything: bool, files: int, as_json: bool, where: Where
) -> int:
    """Test a restore without changing the cluster.

    This tests whether the vaults and this sheet would restore everything. SHEET is given as for 'restore'. The
    newest catalog snapshot is fetched from the vaults into a temporary folder and opened, the vaults are asked for
    every chunk of every file, and some files are read and compared with their stored hashes. The last line says OK
    or NOT OK; the exit code is 0 or 4.
    """
    from random import SystemRandom

    from dfs_core.server.recovery.restore import drill as rehearse

    sheet = read_sheet(words)
    known = addresses or _vaults(sheet, where)
    found = rehearse(
        sheet, known, sample=None if everything else files, chances=SystemRandom(), progress=Slowly("file", "compared")
    )
    snapshot = found.snapshot
    if as_json:
        lost = [{"key": each.key, "version": each.number, "current": each.current} for each in snapshot.lost_files]
        damaged = [{"key": key, "error": why} for key, why in found.failed]
        fields = {"ok": found.ok, "snapshot": snapshot.number, "taken_ms": snapshot.taken_ms, "keys": snapshot.keys}
        read = {"vaults": list(snapshot.vaults), "read": found.read, "read_bytes": found.read_bytes}
        out(json.dumps({**fields, **read, "lost": lost, "damaged": damaged, "passed_over": list(snapshot.passed_over)}))
        return 0 if found.ok else EXIT_CODES["integrity"]
    for line in (*_passed_over(snapshot), *_lost_files(snapshot)):
        out(line)
    for key, why in found.failed:
        out(f"cannot be read: {printable(key)}: {why}")
    compared = f"{counted(found.read, 'file')} ({format_size(found.read_bytes)}) read and compared"
    if found.ok:
        vaults = f"{counted(len(snapshot.vaults), 'vault')} and this sheet"
        out(f"OK: {vaults} restore {counted(snapshot.keys, 'file')}, as {_until(snapshot)}; {compared}")
        return 0
    bad = len({*(each.key for each in snapshot.lost_files), *(key for key, _ in found.failed)})
    out(f"NOT OK: {bad:,} of {counted(snapshot.keys, 'file')} would not be restored completely; {compared}")
    return EXIT_CODES["integrity"]


async def _check_cluster(sheet: RecoverySheet, client: Client) -> None:
    """InvalidInput: the sheet is that of another cluster."""
    cluster = (await client.status()).cluster
    if str(sheet.cluster) != cluster:
        raise InvalidInput(f"this sheet belongs to cluster {sheet.cluster}, the node to cluster {cluster}")


def _vaults(sheet: RecoverySheet, where: Where) -> list[str]:
    """The addresses of the vaults that the running node knows. NotFound: there are none. InvalidInput: the sheet is not
    that of its cluster.
    """

    async def ask(client: Client) -> list[str]:
        await _check_cluster(sheet, client)
        return [address for peer in await client.peers() if peer.role == "vault" for address in peer.addresses]

    if found := with_client(where, ask):
        return found
    raise NotFound(
        "the cluster has no vault, so losing its full nodes would lose everything: add one with 'dfs-core invite "
        "--role vault'"
    )


def _until(found: Snapshot) -> str:
    """The time of the restored state, in words."""
    if found.taken_ms:
        return f"it was on {_moment(found.taken_ms)}"
    if found.newest_ms:
        return f"it was when the newest file was stored, on {_moment(found.newest_ms)}"
    return "it was before any file was stored"


def _moment(wall_ms: int) -> str:
    return f"{datetime.datetime.fromtimestamp(wall_ms / 1000, datetime.UTC):%Y-%m-%d at %H:%M:%S} UTC"


def _passed_over(found: Snapshot) -> list[str]:
    return [f"not usable: {why}" for why in found.passed_over]


def _lost_files(found: Snapshot) -> list[str]:
    """Print each version that cannot be restored."""
    return [
        f"lost: {printable(each.key)}" + ("" if each.current else f", its older version {each.number}")
        for each in found.lost_files
    ]


def _described(found: Snapshot) -> list[str]:
    """What was found, for confirmation."""
    lines = _passed_over(found)
    stored = "it contains no files"
    if found.newest_ms:
        stored = f"its newest file was stored on {_moment(found.newest_ms)}, by the clock of the node that stored it"
    lines.append(
        f"the chosen snapshot is number {found.number} of log index {found.taken_at}, with "
        f"{counted(found.keys, 'key')}; {stored}. Later changes are lost"
    )
    if found.removed_later:
        lines.append(
            f"afterwards, {counted(found.removed_later, 'file')} were removed and nothing else was changed, so they"
            " come back; to restore the newest state instead, add --at 1s"
        )
    lines += _lost_files(found)
    lines.append(f"{counted(len(found.vaults), 'node')} answered: {', '.join(short_id(node) for node in found.vaults)}")
    if found.silent:
        names = ", ".join(short_id(node) for node in found.silent)
        lines.append(
            f"these vaults did not answer, and may have what is lost here: {names}. Start them, or name their new"
            " addresses with --from, and run this again"
        )
    names = ", ".join(short_id(node) for node in found.lost)
    lines.append(f"these full nodes did not answer and are removed from the cluster permanently: {names}")
    return lines


def _confirm(where: Where) -> None:
    async def tell(client: Client) -> None:
        await decision_of(client, client.confirm_recovery())

    with_client(where, tell)
    out("confirmed: the recovery sheet is in a safe place")


def _show_picture(code: str) -> None:

    if len(code) > BYTES_MAX:
        say("the sheet has too many secret epochs for a QR code: use the text")
        return
    out("")
    for line in lines_of(code):
        out(line)


def _write_new(file: Path, content: bytes) -> None:
    """Write a new file. InvalidInput: it exists. FileUnusable: it cannot be written."""
    try:
        handle = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    except FileExistsError:
        raise InvalidInput(f"{file} exists and is not overwritten; choose another name") from None
    except OSError as error:
        raise FileUnusable(str(file), f"cannot be written: {error.strerror}") from error
    with os.fdopen(handle, "wb") as stream:
        stream.write(content)
        stream.flush()
        os.fsync(handle)


def _epochs(numbers: Sequence[int]) -> str:
    return f"secret epoch{'s' if len(numbers) > 1 else ''} {', '.join(map(str, numbers))}"


def _sheet_of(where: Where) -> RecoverySheet:
    """The sheet, made from the files of a full node, which may be running."""
    if where.elsewhere:  # its path is one on the other machine
        raise NotAllowed("the recovery sheet is made from the files of a full node, so run this on that node's machine")
    return with_client(where, sheet_of)


_PNG_END = b"\0\0\0\0IEND"

_BLACK_ON_WHITE, _AS_BEFORE = "\x1b[30;107m", "\x1b[0m"

_HALVES = {(False, False): " ", (True, False): "▀", (False, True): "▄", (True, True): "█"}


def lines_of(text: str) -> list[str]:
    """The code as lines for a terminal, with two rows of modules per line.

    The colours are set explicitly, because scanners need dark modules on a light ground.
    """
    rows = matrix_of(text)
    if len(rows) % 2:
        rows.append([False] * len(rows[0]))
    return [
        _BLACK_ON_WHITE + "".join(_HALVES[pair] for pair in zip(upper, lower, strict=True)) + _AS_BEFORE
        for upper, lower in zip(rows[::2], rows[1::2], strict=True)
    ]


def picture_of(text: str, kind: str) -> bytes:
    """The code as a picture of `kind` "svg" or "png". The file also contains the text, which can be read without a
    scanner.
    """
    import io

    made = io.BytesIO()
    if kind == "svg":
        code_of(text).save(made, kind=kind, scale=8, border=QUIET_ZONE, desc=text)
        return made.getvalue()
    code_of(text).save(made, kind=kind, scale=8, border=QUIET_ZONE)
    return made.getvalue().replace(_PNG_END, _comment(text) + _PNG_END)


def _comment(text: str) -> bytes:
    """A text chunk of a PNG file: length, kind, keyword and text, checksum."""
    body = b"tEXtComment\0" + text.encode("ascii") + b"\n"
    return (len(body) - 4).to_bytes(4, "big") + body + zlib.crc32(body).to_bytes(4, "big")


def is_picture(path: Path) -> bool:
    """Whether a file with this name is a picture."""
    return path.suffix.lower() in (".svg", ".png")
