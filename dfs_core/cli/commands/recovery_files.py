"""`dfs-core recovery files`: recover files with only the vaults and the recovery sheet.

Vaults are nodes that store only encrypted chunks, and the recovery sheet is a printout of the secrets that decrypt
them. Most people use this command once in their life, after a theft or a fire. Each step therefore ends by printing the
next command, ready to be copied.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import KEY, PATH, arrival_option, json_option
from dfs_core.cli.output import out_table
from dfs_core.cli.progress import PeriodicProgress, ProgressBar
from dfs_core.cli.recovery_sheet_input import read_sheet
from dfs_core.cli.run import exit_code_of_all, run_async
from dfs_core.cli.terminal import StatusLine, confirmed, out, printable, say
from dfs_core.client.texts.timespec import last_ms
from dfs_core.disk import presence
from dfs_core.errors import DfsError, FileThere, IntegrityError, InvalidInput, KeyNotFound
from dfs_core.util.format import counted, format_size, shell_line, shell_word

if TYPE_CHECKING:
    from dfs_core.cli.commands.recovery_catalogs import ExaminedCatalog
    from dfs_core.cli.commands.recovery_comparison import Comparison
    from dfs_core.cli.commands.retrieve import RetrieveReport
    from dfs_core.client import Client
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.server.recovery.earlier_versions import EarlierVersion
    from dfs_core.server.recovery.surviving_nodes import Survivor
    from dfs_core.server.recovery.vault_snapshots import SnapshotComparison, VaultSnapshot, VaultSnapshots, VaultSources
    from dfs_core.server.recovery.vault_sources import VaultSource

LOOK_HERE = "<- look here"


@click.command("files")
@click.argument("words", metavar="[SHEET]...", nargs=-1)
@click.option(
    "--from",
    "places",
    metavar="VAULT",
    multiple=True,
    required=True,
    help="Data directory, bucket URL or HOST:PORT of a vault or a full node; repeat for each one.",
)
@arrival_option
@click.option("--to", "target", metavar="DIR", type=PATH, help="Directory to write the files to.")
@click.option(
    "--only", "keys", metavar="KEY", type=KEY, multiple=True, help="Recover only this file or folder; repeatable."
)
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help=(
        "When reading a full node's catalog, also write files that the running cluster has in the same or a newer"
        " version."
    ),
)
@json_option
def files(
    words: tuple[str, ...],
    places: tuple[str, ...],
    at: datetime | None,
    target: Path | None,
    keys: tuple[str, ...],
    everything: bool,
    as_json: bool,
) -> int:
    """Recover files from a vault or a stopped node, using only the recovery sheet.

    This works while the cluster is running (for example after an attacker has purged files) and after it is lost. It
    needs no full node and changes nothing. SHEET is a file or the recovery code itself. If it is omitted or '-', it is
    read from standard input.

    The data directory of a full node also offers its own catalog, and those that it had before a forced recovery or
    'recovery rejoin'. Use it for files that only that node knew. Chunks that it lacks are read from the other sources,
    so also name a running node. From such a catalog, only the files that the running cluster lacks or has in an older
    version are written.

    Without --at, it lists the catalog snapshots on the vaults in the order in which they were taken, each with its
    arrival time, its number of files, and the changes since the previous line. With an arrival time as --at, it shows
    the folders of that snapshot. With --at and --to, it writes the files. With only --to, it offers on a terminal to
    write those of the snapshot that it suggests. A file that had not fully reached the vaults is named, and written in
    its newest intact version.

    Existing files are never overwritten. After an interruption, run the same command again.
    """
    sheet = read_sheet(words)
    next_command = NextCommand(words, places, keys, everything=everything)
    return run_async(_run(sheet, places, at, target, keys, next_command, everything, as_json), fast=True)


class NextCommand:
    """Builds the `recovery files` command line for the user's next step: the same arguments, plus --at and --to."""

    def __init__(self, words: Sequence[str], places: Sequence[str], keys: Sequence[str], *, everything: bool) -> None:
        # Repeat the sheet argument only if it is a file name. A typed recovery code must not be printed.
        self._sheet = words[0] if len(words) == 1 and presence.is_file(Path(words[0])) else "SHEET"
        self._places, self._keys, self._everything = places, keys, everything

    def __call__(self, at: str, *, to: str) -> str:
        words = ["dfs-core", "recovery", "files", self._sheet]
        words += [word for place in self._places for word in ("--from", place)]
        words += [word for key in self._keys for word in ("--only", key)]
        words += ["--all"] * self._everything
        return shell_line([*words, "--at", at, "--to", to])


def arrival_time(snapshot: VaultSnapshot, snapshots: VaultSnapshots) -> str:
    """Format the time at which a snapshot reached the vault, with the precision that --at needs to select it."""
    second, ms = divmod(snapshot.since_ms, 1000)
    is_ambiguous = snapshots.until(1000 * second + 999)[0] != snapshot
    return _local_time(snapshot.since_ms) + f".{ms:03}" * is_ambiguous


def _local_time(wall_ms: int) -> str:
    return f"{datetime.fromtimestamp(wall_ms // 1000):%Y-%m-%d %H:%M:%S}"


async def _run(
    sheet: RecoverySheet,
    names: Sequence[str],
    at: datetime | None,
    target: Path | None,
    keys: Sequence[str],
    next_command: NextCommand,
    everything: bool,
    as_json: bool,
) -> int:
    from dfs_core.catalog.given_up import vault_of
    from dfs_core.cli.commands.recovery_catalogs import examine_catalogs
    from dfs_core.cli.commands.recovery_comparison import compare_with_cluster
    from dfs_core.server.recovery.directory_catalogs import data_dir_of
    from dfs_core.server.recovery.locked_directories import work_directory
    from dfs_core.server.recovery.vault_snapshots import VaultSnapshots, VaultSources

    async with _open_vaults(sheet, names) as (places, catalogs, full_nodes):
        with work_directory("dfs-past-", map(data_dir_of, catalogs)) as temp_dir:
            chunks = VaultSources(places)
            snapshots = VaultSnapshots(sheet, chunks, temp_dir)
            for catalog in catalogs:
                try:
                    await snapshots.add_catalog(catalog)
                except DfsError as error:
                    say(f"not usable: {catalog}: {error}")
            for disk in await chunks.missing_disks():
                say(str(disk))
            say(f"searching for snapshots in {'these sources' if len(names) > 1 else names[0]}")
            await snapshots.find_snapshots(PeriodicProgress("snapshot", "examined"))
            if snapshots.later:
                say(undecrypted_text(snapshots.later))
            compare = partial(compare_with_cluster, keys=keys, cluster=sheet.cluster, nodes=full_nodes)

            async def compare_catalog(state: VaultSnapshot) -> Comparison | None:
                async with _client_of(sheet, await snapshots.catalog(state), chunks, temp_dir) as client:
                    return await compare(client)

            if at is not None:
                at_ms = last_ms(at)
            else:
                examined = [] if as_json else await examine_catalogs(snapshots, compare_catalog)
                show_list = partial(_list_snapshots, snapshots, examined, next_command, as_json=as_json)
                if target is None:
                    await show_list()
                    return 0
                suggested = await _accepted_snapshot(snapshots, examined, target, show_list)
                if suggested is None:
                    raise InvalidInput(f"nothing was written to {target}: choose a snapshot with --at")
                at_ms = suggested.since_ms
            snapshot, unusable = await snapshots.newest_until(at_ms)
            for why in unusable:
                say(f"not usable: {why}")
            arrived = arrival_time(snapshot, snapshots)
            say(f"using {snapshot.source or f'the snapshot that reached a vault on {arrived}'}")
            # A vault's snapshot is meant to replace newer versions, such as those of ransomware.
            compares = snapshot.source and not everything
            catalog = await snapshots.take_catalog(snapshot)
            if target is not None and not snapshot.source:
                await _use_earlier_versions(sheet, snapshots, snapshot, catalog, keys, at_ms)
            elif target is not None and vault_of(Path(snapshot.source)):
                await _use_earlier_versions(sheet, snapshots, snapshot, catalog, keys, None)
            async with _client_of(sheet, catalog, chunks, temp_dir) as client:
                return await _read_snapshot(
                    client,
                    next_command(arrived, to="back"),
                    target,
                    keys,
                    compare if compares else None,
                    as_json=as_json,
                )


async def _use_earlier_versions(
    sheet: RecoverySheet,
    snapshots: VaultSnapshots,
    snapshot: VaultSnapshot,
    catalog: Path,
    keys: Sequence[str],
    at_ms: int | None,
) -> None:
    """Give each incomplete file below `keys` its newest intact version in `catalog`, and name it."""
    from dfs_core.catalog.missing_versions import drop_missing_versions
    from dfs_core.server.recovery.earlier_versions import EarlierVersionSearch

    search = EarlierVersionSearch(sheet, snapshots, catalog, snapshot.epoch or sheet.secrets.current)
    incomplete = await search.incomplete_files([key.strip("/") for key in keys] or [""])
    found = await search.run(incomplete, snapshots.before(snapshot.root, at_ms))
    if found.earlier:
        await asyncio.to_thread(drop_missing_versions, catalog, found.missing, found.copies)
    for each in found.earlier:
        say(earlier_version_text(each))
    if incomplete and not snapshot.source and (point := snapshots.restore_point_before(snapshot.root, at_ms)):
        say(restore_point_text(point.since_ms))


def undecrypted_text(snapshots: int) -> str:
    """Return the line that counts the snapshots from after a rotation of which the sheet does not know."""
    return (
        f"{counted(snapshots, 'later snapshot')} cannot be decrypted with this sheet: if you ran 'dfs-core rotate'"
        " yourself, use the sheet printed after it"
    )


def restore_point_text(since_ms: int) -> str:
    """Return the line that offers the newest restore point, which reached a vault at `since_ms`, by itself."""
    at = f"{_local_time(since_ms)}.{since_ms % 1000:03}"
    return (
        f"this is the newest complete restore point with the later changes that are intact; without them: --at '{at}'"
    )


def earlier_version_text(earlier: EarlierVersion) -> str:
    """Return the line that names a file for which a recovery takes an earlier version."""
    stored = _local_time(earlier.stored_ms)
    return f"earlier version: {printable(earlier.key)}, as stored on {stored}; the vaults lack parts of its newest one"


@asynccontextmanager
async def _client_of(
    sheet: RecoverySheet, catalog: Path, chunks: VaultSources, temp_dir: Path
) -> AsyncIterator[Client]:
    """Yield a client that reads the files in `catalog`."""
    from dfs_core.client import Client
    from dfs_core.server.recovery.offline_file_server import serve_snapshot

    socket = temp_dir / "past.sock"
    async with serve_snapshot(sheet, catalog, chunks, socket), Client.connect(socket) as client:
        yield client


@asynccontextmanager
async def _open_vaults(
    sheet: RecoverySheet, names: Sequence[str]
) -> AsyncIterator[tuple[list[VaultSource], list[Path], list[Survivor]]]:
    """Open the sources of chunks in `names`, each a data directory, a bucket URL or a HOST:PORT address.

    Yields the opened sources, the catalogs found in the data directories, and the full nodes that responded. Raises
    InvalidInput if a name has none of the three forms.
    """
    from dfs_core.model.members.member import split_host_port
    from dfs_core.server.config import chunks_setting
    from dfs_core.server.recovery.directory_catalogs import catalogs_in
    from dfs_core.server.recovery.surviving_nodes import Survivors
    from dfs_core.server.recovery.vault_sources import DirectVaultSource, storage_named

    places: list[VaultSource] = []
    addresses: list[str] = []
    catalogs: list[Path] = []
    full_nodes: list[Survivor] = []
    for name in names:
        if (place := storage_named(name)) is None:
            try:
                split_host_port(name)
            except InvalidInput:
                raise InvalidInput(
                    f"{name} is neither a directory nor HOST:PORT: give a vault's data directory, the URL of its bucket"
                    " (s3://…, az://…), or its network address"
                ) from None
            addresses.append(name)
            continue
        if isinstance(place, Path) and os.access(place, os.R_OK | os.X_OK) and (found := catalogs_in(place)):
            catalogs += found
            place = chunks_setting(place) or place
        places.append(await asyncio.to_thread(DirectVaultSource.open, place, sheet.cluster))
    async with AsyncExitStack() as stack:
        if addresses:
            vaults = await stack.enter_async_context(Survivors(sheet))
            await (vaults.connect_all_nodes if catalogs else vaults.connect_vaults_only)(addresses)
            places.append(vaults)
            full_nodes = vaults.full_nodes
        yield places, catalogs, full_nodes


async def _list_snapshots(
    snapshots: VaultSnapshots, catalogs: Sequence[ExaminedCatalog], next_command: NextCommand, *, as_json: bool
) -> VaultSnapshot | None:
    """Print the snapshots, and return the one that is suggested. With `as_json`, none is."""
    from dfs_core.cli.commands.recovery_catalogs import best_catalog, warning_about

    line = StatusLine()
    found = await snapshots.overview(lambda state: line.show(f"reading the snapshot of {_local_time(state.taken_ms)}"))
    line.remove()
    if found:
        newest = found[-1].state
        for why in snapshots.unreadable_after(newest.root, None):
            say(f"not usable: {why}")
        for skipped in snapshots.snapshots[snapshots.snapshots.index(newest) + 1 :]:
            say(f"not listed: the newer {skipped} could not be read")
    if as_json:
        for each in found:
            changes = each.since._asdict() if each.since else {}
            state: dict[str, object] = {"number": each.state.number, "since_ms": each.state.since_ms}
            state |= {"taken_ms": each.state.taken_ms}
            state |= {"catalog": each.state.source} if each.state.source else {}
            out(json.dumps({**state, **each.totals._asdict(), **changes, "cliff": each.is_mass_change}))
        return None
    if not found:
        raise IntegrityError("these vaults have no complete catalog snapshot: add the other vaults with --from")
    notes = {each.state: each.note for each in catalogs}
    rows = (_row(each, arrival_time(each.state, snapshots), notes.get(each.state, "")) for each in found)
    out_table(("ARRIVED", "TAKEN", "FILES", "SIZE", "SINCE THE LINE ABOVE"), rows, right=frozenset((2, 3)))
    cliffs = [index for index, each in enumerate(found) if each.is_mass_change]
    best = best_catalog(catalogs) if catalogs else found[cliffs[-1] - 1 if cliffs else -1].state
    if warning := warning_about(catalogs):
        say(warning)
    if cliffs:
        say(
            f"in a line marked '{LOOK_HERE}', many files were removed or replaced. If that was not you, use the"
            " snapshot in the line above it"
        )
    say("next: choose a line and pass its ARRIVED time to --at. For example, this writes the files to 'back':")
    out(next_command(arrival_time(best, snapshots), to="back"))
    return best


async def _accepted_snapshot(
    snapshots: VaultSnapshots,
    catalogs: Sequence[ExaminedCatalog],
    target: Path,
    show_list: Callable[[], Awaitable[VaultSnapshot | None]],
) -> VaultSnapshot | None:
    """Return the suggested snapshot if the user accepts it. A node's catalog is offered before the list is shown."""
    from dfs_core.cli.commands.recovery_catalogs import best_catalog, warning_about

    if not catalogs or warning_about(catalogs) or not sys.stdin.isatty():
        suggested = await show_list()
        return suggested if suggested and _accepts(arrival_time(suggested, snapshots), catalogs, target) else None
    best = best_catalog(catalogs)
    if note := next(each.note for each in catalogs if each.state == best):
        say(note)
    if _accepts(arrival_time(best, snapshots), catalogs, target):
        return best
    await show_list()
    return None


def _accepts(arrived: str, catalogs: Sequence[ExaminedCatalog], target: Path) -> bool:
    """Ask on a terminal whether to write the files of the suggested snapshot."""
    if not sys.stdin.isatty():
        return False
    if any(each.comparison is None for each in catalogs):  # all files would be written, also outdated ones
        say("no running cluster with a majority was reached, so it is unknown which files it lacks")
        return False
    # After a stray Enter, the sheet would have to be typed again.
    return confirmed(f"Write the files of {arrived} to {target} now?", default=None)


def _row(each: SnapshotComparison, arrived: str, note: str) -> tuple[str, ...]:
    changes = []
    if each.since is not None:
        words = (("new", each.since.added), ("changed", each.since.changed), ("removed", each.since.removed))
        changes = [f"{count:,} {word}" for word, count in words if count] or ["no change"]
    notes = (
        ", ".join(changes),
        each.state.source and f"({printable(each.state.source)})",
        note,
        "(complete restore point)" * each.state.is_restore_point,
        LOOK_HERE * each.is_mass_change,
    )
    text = "  ".join(filter(None, notes))
    return arrived, _local_time(each.state.taken_ms), f"{each.totals.files:,}", format_size(each.totals.bytes), text


async def _read_snapshot(
    client: Client,
    next_command: str,
    target: Path | None,
    keys: Sequence[str],
    compare: Callable[[Client], Awaitable[Comparison | None]] | None,
    *,
    as_json: bool,
) -> int:
    from dfs_core.cli.commands.du_diff import list_folder
    from dfs_core.cli.commands.retrieve import RetrieveReport

    if target is None:
        for key in keys or [""]:
            await list_folder(client, key, None, as_json=as_json)
        if not as_json:
            say("next: write the files to a new directory; add --only KEY to select a file or folder:")
            out(next_command)
        return 0
    report = RetrieveReport()
    comparison = await compare(client) if compare else None
    if comparison is not None:
        await _download_missing(client, comparison, target, report)
    else:
        for key in keys or [""]:
            await _download(client, key, target, report)
    out(f"{counted(report.files, 'file')} ({format_size(report.bytes)}) written to {printable(str(target))}")
    _print_problems(report)
    is_rest_storable = comparison and report.files and not any(isinstance(each, FileThere) for each in report.errors)
    if not report.errors or is_rest_storable:  # a file that is lost for good must not keep the others out
        _print_next_step(target, comparison, is_comparison_needed=compare is not None)
    return exit_code_of_all(report.errors)


async def _download_missing(client: Client, comparison: Comparison, target: Path, report: RetrieveReport) -> None:
    """Download the files that the running cluster lacks to `target`, and report which files were skipped."""
    from dfs_core.client.folders.retrieve import LocalFiles, retrieve_entries

    with ProgressBar("reading", report.job):
        report.job.set_total(sum(entry.size for entry in comparison.missing), len(comparison.missing))
        if comparison.missing:
            await retrieve_entries(client, "", target, comparison.missing, report, LocalFiles({}, {}))
    if comparison.same:
        say(f"skipped {counted(comparison.same, 'file')} that the cluster has")
    for key in comparison.superseded:
        say(f"skipped, because the cluster has replaced or removed it since: {printable(key)}")
    if comparison.superseded:
        say("to look at a skipped file, add --all --only KEY, and give another directory with --to")
    for key in comparison.undeleted:
        say(f"the cluster has lost the removal or renaming of this file, so repeat it: {printable(key)}")


async def _download(client: Client, key: str, target: Path, report: RetrieveReport) -> None:
    """Download the file or folder `key` to the same relative path below `target`."""
    from dfs_core.client import IfExists, Problem, retrieve_folder
    from dfs_core.client.tree import path_below

    key = key.strip("/")
    path = path_below(target, "", key) if key else target
    with ProgressBar("reading", report.job):
        if report.job.is_shown.is_set():
            totals = (await client.folder_totals(key)).totals
            report.job.set_total(sum(one.bytes for one in totals), sum(one.files for one in totals))
        try:
            await retrieve_folder(client, key, path, report, if_exists=IfExists.FAIL, keep_same=True)
        except KeyNotFound:
            if not key:
                raise InvalidInput("this snapshot has no files: omit --at to list the other snapshots") from None
            await asyncio.to_thread(path.parent.mkdir, parents=True, exist_ok=True)
            try:
                report.retrieved(await client.retrieve_path(key, path, if_exists=IfExists.FAIL))
            except KeyNotFound:
                raise KeyNotFound(key, "omit --to to list the available files") from None
            except DfsError as error:
                report.failed(Problem(key, error))


def _print_problems(report: RetrieveReport) -> None:
    """Print what to do about the files that were not written."""
    if report.existing:
        say(f"{counted(report.existing, 'file')} already written by an earlier run")
    if any(isinstance(error, FileThere) for error in report.errors):
        say(
            "existing files with different content were not overwritten: to get their stored content, give a new"
            " directory with --to"
        )
    if any(not isinstance(error, FileThere) for error in report.errors):
        say(
            "some files could not be recovered. If there are other vaults or nodes, run the command again with --from"
            " for each one: it downloads only the missing files. An earlier --at may have an earlier version"
        )


def _print_next_step(target: Path, comparison: Comparison | None, *, is_comparison_needed: bool) -> None:
    """Print the user's next step: usually the command that stores the recovered files in `target` in the cluster.

    A warning is printed instead if that command could silently overwrite newer versions in the cluster.
    """
    if comparison is None and is_comparison_needed:
        say(
            "no running cluster was reached, so it may have newer versions of these files. Before you store them, run"
            " this again with --from and the address of a running node, and with a new directory for --to. If the"
            " cluster no longer exists, add --all instead"
        )
    elif comparison is None:
        say("next: check the files. This puts them into a cluster, where they replace even newer versions:")
        out(_store_command(target))
    elif outdated := [key for key in comparison.superseded if os.path.lexists(target / key)]:
        say(
            f"do not store {printable(str(target))}: it already contained {counted(len(outdated), 'skipped file')}. Run"
            " this again with a new directory for --to"
        )
    elif comparison.missing:
        say(
            "next: check the files, and delete any that you have purged on purpose. Then put them into the cluster,"
            " before anybody changes them there:"
        )
        out(_store_command(target))
    else:
        say(
            "the cluster lacks none of these files, so there is nothing to store. Omit --at to check the other catalogs"
        )


def _store_command(target: Path) -> str:
    """Return the shell command that stores everything in `target`, even dot files and what a .dfsignore excludes."""
    names = sorted(path.name for path in target.iterdir())
    hidden = [shell_word(name) for name in names if name.startswith(".")]  # the shell's * does not match them
    paths = ["./*"] * (len(hidden) < len(names)) + hidden
    return f"cd {shell_word(str(target))} && dfs-core put -r --links keep --include '*' {' '.join(paths)}"
