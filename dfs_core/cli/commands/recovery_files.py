"""`dfs-core recovery files`: recover files with only the vaults and the recovery sheet.

Vaults are nodes that store only encrypted chunks, and the recovery sheet is a printout of the secrets that decrypt
them. Most people use this command once in their life, after a theft or a fire. Each step therefore ends by printing the
next command, ready to be copied.

The vaults hold encrypted snapshots of the catalog. `_run` opens the sources, finds the snapshots, lets the user choose
one, and serves that snapshot on a temporary socket, from which an ordinary client lists or downloads the files. The
catalog in a full node's data directory counts as one more snapshot, which has that catalog's path as its `source`.

The node's modules are imported inside the functions, so that the other `recovery` commands and --help start quickly.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from dfs_core.cli.options import KEY, PATH, arrival_option, json_option, node_options
from dfs_core.cli.output import out_table
from dfs_core.cli.progress import PeriodicProgress, ProgressBar, SnapshotDownloadProgress
from dfs_core.cli.recovery_sheet_input import read_sheet
from dfs_core.cli.run import NodeSelector, exit_code_of_all, run_async
from dfs_core.cli.terminal import StatusLine, confirmed, out, printable, say
from dfs_core.client.texts.timespec import last_ms
from dfs_core.disk import presence
from dfs_core.errors import DfsError, FileThere, IntegrityError, InvalidInput, KeyNotFound
from dfs_core.util.format import counted, format_size, shell_line

if TYPE_CHECKING:
    from dfs_core.cli.commands.recovery_catalogs import ExaminedCatalog
    from dfs_core.cli.commands.recovery_comparison import Comparison
    from dfs_core.cli.commands.retrieve import RetrieveReport
    from dfs_core.client import Client
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.server.recovery.earlier_versions import EarlierVersion
    from dfs_core.server.recovery.surviving_nodes import Survivor
    from dfs_core.server.recovery.vault_snapshots import SnapshotComparison, VaultSnapshot, VaultSnapshots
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
@click.option(
    "--lost",
    "only_lost",
    is_flag=True,
    help="Write only the files whose content the running cluster has in no readable version.",
)
@json_option
@node_options
def files(
    words: tuple[str, ...],
    places: tuple[str, ...],
    at: datetime | None,
    target: Path | None,
    keys: tuple[str, ...],
    everything: bool,
    only_lost: bool,
    as_json: bool,
    where: NodeSelector,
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

    After a purge or a theft, add --lost, on a machine that uses the cluster. It writes only what the cluster has lost,
    and prints the commands that store it and that restore the rest from the history. Lost files whose name is taken go
    into DIR/.name-taken, and are not stored.

    Existing files are never overwritten. After an interruption, run the same command again.
    """
    if only_lost and everything:
        raise click.UsageError("--lost and --all cannot be combined")
    sheet = read_sheet(words)
    # Repeat the sheet argument only if it is a file name. A typed recovery code must not be printed.
    sheet_name = words[0] if len(words) == 1 and presence.is_file(Path(words[0])) else "SHEET"
    options = _Options(sheet_name, places, at, target, keys, everything, only_lost, as_json, where)
    return run_async(_run(sheet, options), fast=True)


class _Options(NamedTuple):
    """The arguments of the command."""

    sheet_name: str  # stands for the recovery sheet in a printed command
    source_names: Sequence[str]  # --from
    at: datetime | None
    target: Path | None  # --to
    keys: Sequence[str]  # --only
    everything: bool  # --all
    only_lost: bool  # --lost
    as_json: bool
    where: NodeSelector  # the node of the running cluster

    def next_command(self, arrived: str) -> str:
        """Return the command line that writes the files of the snapshot with the arrival time `arrived`."""
        words = ["dfs-core", "recovery", "files", self.sheet_name]
        for name in self.source_names:
            words += ["--from", name]
        for key in self.keys:
            words += ["--only", key]
        if self.everything:
            words.append("--all")
        if self.only_lost:
            words.append("--lost")
        return shell_line([*words, *self.where.arguments(), "--at", arrived, "--to", "back"])


class _Sources(NamedTuple):
    """What was found at the places that --from names."""

    chunk_sources: list[VaultSource]
    catalogs: list[Path]  # in the data directories of full nodes
    full_nodes: list[Survivor]  # the running ones that have responded


def arrival_time(snapshot: VaultSnapshot, snapshots: VaultSnapshots) -> str:
    """Format the time at which a snapshot reached the vault, with the precision that --at needs to select it."""
    second, ms = divmod(snapshot.since_ms, 1000)
    newest_of_second = snapshots.until(1000 * second + 999)[0]
    text = _local_time(snapshot.since_ms)
    return text if newest_of_second == snapshot else f"{text}.{ms:03}"


def _local_time(wall_ms: int) -> str:
    return f"{datetime.fromtimestamp(wall_ms // 1000):%Y-%m-%d %H:%M:%S}"


async def _run(sheet: RecoverySheet, options: _Options) -> int:
    """Run the command, and return its exit code."""
    from dfs_core.server.recovery.directory_catalogs import data_dir_of
    from dfs_core.server.recovery.locked_directories import work_directory

    async with _cluster_to_compare(sheet, options) as cluster, _open_sources(sheet, options.source_names) as sources:
        with work_directory("dfs-past-", map(data_dir_of, sources.catalogs)) as temp_dir:
            recovery = _FileRecovery(sheet, options, sources, temp_dir, cluster)
            await recovery.find_snapshots()
            if options.at is not None:
                return await recovery.read_snapshot(last_ms(options.at))
            catalogs = await recovery.examine_node_catalogs()
            if options.target is None:
                await _list_snapshots(recovery.snapshots, catalogs, options)
                return 0
            snapshot = await _offer_snapshot(recovery.snapshots, catalogs, options, options.target)
            if snapshot is None:
                raise InvalidInput(f"nothing was written to {options.target}: choose a snapshot with --at")
            return await recovery.read_snapshot(snapshot.since_ms)


def _cluster_to_compare(sheet: RecoverySheet, options: _Options) -> AbstractAsyncContextManager[Client | None]:
    """Connect to the running cluster if --lost needs it. That comes first, so that a failure costs no download."""
    from dfs_core.cli.commands.recovery_lost_files import running_cluster

    if options.only_lost and options.target is not None:
        return running_cluster(options.where, sheet.cluster)
    return nullcontext()


class _FileRecovery:
    """The steps of the command that read from the opened sources."""

    def __init__(
        self, sheet: RecoverySheet, options: _Options, sources: _Sources, temp_dir: Path, cluster: Client | None
    ) -> None:
        """With a client of the running `cluster`, only the files that it has lost are written."""
        from dfs_core.server.recovery.snapshot_unpacker import SnapshotUnpacker
        from dfs_core.server.recovery.vault_snapshots import VaultSnapshots, VaultSources

        self._sheet = sheet
        self._options = options
        self._sources = sources
        self._temp_dir = temp_dir
        self._cluster = cluster
        self._chunks = VaultSources(sources.chunk_sources)
        unpacker = SnapshotUnpacker(sheet.cluster, temp_dir, SnapshotDownloadProgress())
        self.snapshots = VaultSnapshots(sheet, self._chunks, temp_dir, unpacker)

    async def find_snapshots(self) -> None:
        """Fill `snapshots` from all sources, and print what cannot be used."""
        for catalog in self._sources.catalogs:
            try:
                await self.snapshots.add_catalog(catalog)
            except DfsError as error:
                say(f"not usable: {catalog}: {error}")
        for disk in await self._chunks.missing_disks():
            say(str(disk))
        names = self._options.source_names
        say(f"searching for snapshots in {'these sources' if len(names) > 1 else names[0]}")
        await self.snapshots.find_snapshots(PeriodicProgress("snapshot", "examined"))
        if self.snapshots.later:
            say(undecrypted_text(self.snapshots.later))

    async def examine_node_catalogs(self) -> Sequence[ExaminedCatalog]:
        """Compare the full nodes' catalogs with the running cluster, so that the best one can be suggested."""
        from dfs_core.cli.commands.recovery_catalogs import examine_catalogs

        if self._options.as_json:
            return []
        return await examine_catalogs(self.snapshots, self._compare_snapshot)

    async def _compare_snapshot(self, snapshot: VaultSnapshot) -> Comparison | None:
        catalog = await self.snapshots.catalog(snapshot)
        async with self._client_of(catalog) as client:
            return await self._compare(client)

    async def _compare(self, client: Client) -> Comparison | None:
        """Compare the files that `client` reads with those of the running cluster. Returns None if none is reached."""
        from dfs_core.cli.commands.recovery_comparison import compare_with_cluster

        options = self._options
        return await compare_with_cluster(
            client, keys=options.keys, cluster=self._sheet.cluster, nodes=self._sources.full_nodes, where=options.where
        )

    async def read_snapshot(self, at_ms: int) -> int:
        """List or write the files of the newest snapshot that had arrived by `at_ms`, and return the exit code."""
        from dfs_core.catalog.given_up import vault_of

        options = self._options
        snapshot, unusable = await self.snapshots.newest_until(at_ms)
        for why in unusable:
            say(f"not usable: {why}")
        arrived = arrival_time(snapshot, self.snapshots)
        say(f"using {snapshot.source or f'the snapshot that reached a vault on {arrived}'}")
        catalog = await self.snapshots.take_catalog(snapshot)
        if options.target is None:
            async with self._client_of(catalog) as client:
                await _list_files(client, options, arrived)
            return 0
        is_node_catalog = bool(snapshot.source)
        if not is_node_catalog:
            await self._use_earlier_versions(snapshot, catalog, at_ms)
        elif vault_of(Path(snapshot.source)):  # this catalog is a vault's snapshot that the node has kept
            await self._use_earlier_versions(snapshot, catalog, at_ms=None)
        if self._cluster is not None:
            return await self._write_lost_files(snapshot, catalog, self._cluster, options.target)
        # Without --lost, a vault's snapshot is not compared: it may be meant to replace newer versions.
        compare = self._compare if is_node_catalog and not options.everything else None
        async with self._client_of(catalog) as client:
            return await _write_files(client, options.target, self._options.keys, options.where, compare)

    async def _write_lost_files(self, snapshot: VaultSnapshot, catalog: Path, cluster: Client, target: Path) -> int:
        from dfs_core.cli.commands.recovery_lost_files import LostFileRecovery

        options = self._options
        taken_ms = min(snapshot.taken_ms, int(time.time() * 1000))  # `restore --at` refuses a time in the future
        async with self._client_of(catalog) as client:
            recovery = LostFileRecovery(client, cluster, datetime.fromtimestamp(taken_ms / 1000), target, options.where)
            return await recovery.run(options.keys, as_json=options.as_json)

    async def _use_earlier_versions(self, snapshot: VaultSnapshot, catalog: Path, at_ms: int | None) -> None:
        """Give each chosen file that lacks chunks its newest intact version in `catalog`, and print its name.

        A version that comes back in another folder is added to the chosen files.
        """
        from dfs_core.catalog.missing_versions import drop_missing_versions
        from dfs_core.cli.commands.recovery_lost_comparison import LostFileSearch
        from dfs_core.server.recovery.earlier_versions import EarlierVersionSearch

        epoch = snapshot.epoch or self._sheet.secrets.current
        restore_point = self.snapshots.restore_point_before(snapshot.root, at_ms)
        search = EarlierVersionSearch(self._sheet, self.snapshots, catalog, epoch, restore_point)
        paths = [key.strip("/") for key in self._options.keys] or [""]
        incomplete = await search.incomplete_files(paths)
        if incomplete and self._cluster is not None:  # what the cluster still has needs no substitute
            async with self._client_of(catalog) as client:
                incomplete = await LostFileSearch(client, self._cluster).lost_among(incomplete)
        found = await search.run(incomplete, self.snapshots.before(snapshot.root, at_ms))
        if found.earlier:
            await asyncio.to_thread(drop_missing_versions, catalog, found.missing, found.copies)
        for version in found.earlier:
            say(earlier_version_text(version))
        chosen = tuple(f"{path}/" if path else "" for path in paths)
        outside = [each.key for each in found.earlier if each.moved_to and not each.key.startswith(chosen)]
        self._options = self._options._replace(keys=[*self._options.keys, *outside])
        if incomplete and restore_point and not snapshot.source:
            say(restore_point_text(restore_point.since_ms))

    @asynccontextmanager
    async def _client_of(self, catalog: Path) -> AsyncIterator[Client]:
        """Yield a client that reads the files in `catalog`."""
        from dfs_core.client import Client
        from dfs_core.server.recovery.offline_file_server import serve_snapshot

        socket = self._temp_dir / "past.sock"
        async with serve_snapshot(self._sheet, catalog, self._chunks, socket), Client.connect(socket) as client:
            yield client


def undecrypted_text(snapshots: int) -> str:
    """Return the line that counts the snapshots from after a rotation of which the sheet does not know."""
    return (
        f"{counted(snapshots, 'later snapshot')} cannot be decrypted with this sheet: if you ran 'dfs-core rotate'"
        " yourself, use the sheet printed after it"
    )


def restore_point_text(since_ms: int) -> str:
    """Return the line that offers the newest restore point, a snapshot of which the vaults have every chunk."""
    at = f"{_local_time(since_ms)}.{since_ms % 1000:03}"
    return (
        f"this is the newest complete restore point with the later changes that are intact; without them: --at '{at}'"
    )


def earlier_version_text(earlier: EarlierVersion) -> str:
    """Return the line that names a file for which a recovery takes an earlier version."""
    stored = _local_time(earlier.stored_ms)
    newest = (
        f"its newest one, which was moved to {printable(earlier.moved_to)}" if earlier.moved_to else "its newest one"
    )
    return f"earlier version: {printable(earlier.key)}, as stored on {stored}; the vaults lack parts of {newest}"


@asynccontextmanager
async def _open_sources(sheet: RecoverySheet, names: Sequence[str]) -> AsyncIterator[_Sources]:
    """Open the sources of chunks in `names`, each a data directory, a bucket URL or a HOST:PORT address.

    Raises InvalidInput if a name has none of the three forms.
    """
    from dfs_core.model.members.member import split_host_port
    from dfs_core.server.config import chunks_setting
    from dfs_core.server.recovery.directory_catalogs import catalogs_in
    from dfs_core.server.recovery.surviving_nodes import Survivors
    from dfs_core.server.recovery.vault_sources import DirectVaultSource, storage_named

    chunk_sources: list[VaultSource] = []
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
            place = chunks_setting(place) or place  # a full node may keep its chunks outside its data directory
        chunk_sources.append(await asyncio.to_thread(DirectVaultSource.open, place, sheet.cluster))
    async with AsyncExitStack() as stack:
        if addresses:
            running_nodes = await stack.enter_async_context(Survivors(sheet))
            if catalogs:
                await running_nodes.connect_all_nodes(addresses)
            else:
                await running_nodes.connect_vaults_only(addresses)
            chunk_sources.append(running_nodes)
            full_nodes = running_nodes.full_nodes
        yield _Sources(chunk_sources, catalogs, full_nodes)


async def _list_snapshots(
    snapshots: VaultSnapshots, catalogs: Sequence[ExaminedCatalog], options: _Options
) -> VaultSnapshot | None:
    """Print the snapshots, and return the one that is suggested. With --json, none is."""
    from dfs_core.cli.commands.recovery_catalogs import best_catalog, warning_about

    line = StatusLine()
    try:
        found = await snapshots.overview(
            lambda state: line.show(f"reading the snapshot of {_local_time(state.taken_ms)}")
        )
    finally:
        line.remove()
    for error in list(snapshots.too_large.values())[-1:]:
        say(f"{counted(len(snapshots.too_large), 'snapshot')} not listed: {error}")
    if found:
        newest = found[-1].state
        for why in snapshots.unreadable_after(newest.root, None):
            say(f"not usable: {why}")
        for skipped in snapshots.snapshots[snapshots.snapshots.index(newest) + 1 :]:
            say(f"not listed: the newer {skipped} could not be read")
    if options.as_json:
        for each in found:
            out(_json_line(each))
        return None
    if not found:
        raise IntegrityError("these vaults have no complete catalog snapshot: add the other vaults with --from")
    notes = {each.state: each.note for each in catalogs}
    before_mass_changes = [earlier.state for earlier, later in pairwise(found) if later.is_mass_change]
    rows = (
        _row(each, arrival_time(each.state, snapshots), notes.get(each.state, ""), each.state in before_mass_changes)
        for each in found
    )
    out_table(("ARRIVED", "TAKEN", "FILES", "SIZE", "SINCE THE LINE ABOVE"), rows, right=frozenset((2, 3)))
    if catalogs:
        best = best_catalog(catalogs)
    elif before_mass_changes:
        best = before_mass_changes[-1]
    else:
        best = found[-1].state
    if warning := warning_about(catalogs):
        say(warning)
    if before_mass_changes:
        say(f"a line marked '{LOOK_HERE}' still has many files that were removed or replaced before the next line")
    say("next: choose a line and pass its ARRIVED time to --at. For example, this writes the files to 'back':")
    out(options.next_command(arrival_time(best, snapshots)))
    return best


async def _offer_snapshot(
    snapshots: VaultSnapshots, catalogs: Sequence[ExaminedCatalog], options: _Options, target: Path
) -> VaultSnapshot | None:
    """Return the suggested snapshot if the user accepts it. A node's catalog is offered before the list is shown."""
    from dfs_core.cli.commands.recovery_catalogs import best_catalog, warning_about

    if not catalogs or warning_about(catalogs) or not sys.stdin.isatty():
        suggested = await _list_snapshots(snapshots, catalogs, options)
        if suggested and _accepts(arrival_time(suggested, snapshots), catalogs, target):
            return suggested
        return None
    best = best_catalog(catalogs)
    if note := next(each.note for each in catalogs if each.state == best):
        say(note)
    if _accepts(arrival_time(best, snapshots), catalogs, target):
        return best
    await _list_snapshots(snapshots, catalogs, options)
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


def _json_line(each: SnapshotComparison) -> str:
    snapshot = each.state
    fields: dict[str, object] = {
        "number": snapshot.number,
        "since_ms": snapshot.since_ms,
        "taken_ms": snapshot.taken_ms,
    }
    if snapshot.source:
        fields["catalog"] = snapshot.source
    fields |= each.totals._asdict()
    if each.since:
        fields |= each.since._asdict()
    fields["cliff"] = each.is_mass_change
    return json.dumps(fields)


def _row(each: SnapshotComparison, arrived: str, note: str, precedes_mass_change: bool) -> tuple[str, ...]:
    changes = []
    if each.since is not None:
        words = (("new", each.since.added), ("changed", each.since.changed), ("removed", each.since.removed))
        changes = [f"{count:,} {word}" for word, count in words if count] or ["no change"]
    notes = (
        ", ".join(changes),
        f"({printable(each.state.source)})" if each.state.source else "",
        note,
        "(complete restore point)" if each.state.is_restore_point else "",
        LOOK_HERE if precedes_mass_change else "",
    )
    text = "  ".join(filter(None, notes))
    return arrived, _local_time(each.state.taken_ms), f"{each.totals.files:,}", format_size(each.totals.bytes), text


async def _list_files(client: Client, options: _Options, arrived: str) -> None:
    """Print the chosen folders of a snapshot, and the command that writes their files."""
    from dfs_core.cli.commands.du_diff import list_folder

    for key in options.keys or [""]:
        await list_folder(client, key, None, as_json=options.as_json)
    if not options.as_json:
        say("next: write the files to a new directory; add --only KEY to select a file or folder:")
        out(options.next_command(arrived))


async def _write_files(
    client: Client,
    target: Path,
    keys: Sequence[str],
    where: NodeSelector,
    compare: Callable[[Client], Awaitable[Comparison | None]] | None,
) -> int:
    """Download `keys`, or with `compare` only the files that the running cluster lacks. Returns the exit code."""
    from dfs_core.cli.commands.retrieve import RetrieveReport

    report = RetrieveReport()
    comparison = await compare(client) if compare else None
    if comparison is not None:
        await _download_missing(client, comparison, target, report)
    else:
        for key in keys or [""]:
            await _download(client, key, target, report)
    out(f"{counted(report.files, 'file')} ({format_size(report.bytes)}) written to {printable(str(target))}")
    _print_problems(report)
    has_foreign_files = any(isinstance(error, FileThere) for error in report.errors)  # in `target`
    is_rest_storable = comparison and report.files and not has_foreign_files
    if not report.errors or is_rest_storable:  # a file that is lost for good must not keep the others out
        _print_next_step(target, where, comparison, is_comparison_needed=compare is not None)
    return exit_code_of_all(report.errors)


async def _download_missing(client: Client, comparison: Comparison, target: Path, report: RetrieveReport) -> None:
    """Download the files that the running cluster lacks to `target`, and report which files were skipped."""
    from dfs_core.sync.retrieve import LocalFiles, retrieve_entries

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
        except KeyNotFound:  # there is no such folder, but `key` may be a file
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


def _print_next_step(
    target: Path, where: NodeSelector, comparison: Comparison | None, *, is_comparison_needed: bool
) -> None:
    """Print the user's next step: usually the command that stores the recovered files in `target` in the cluster.

    A warning is printed instead if that command could silently overwrite newer versions in the cluster.
    """
    from dfs_core.cli.commands.recovery_store_command import store_command

    if comparison is None and is_comparison_needed:
        say(
            "no running cluster was reached, so it may have newer versions of these files. Before you store them, run"
            " this again with --from and the address of a running node, and with a new directory for --to. If the"
            " cluster no longer exists, add --all instead"
        )
    elif comparison is None:
        say("next: check the files. This puts them into a cluster, where they replace even newer versions:")
        out(printable(store_command(target, where)))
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
        out(printable(store_command(target, where)))
    else:
        say(
            "the cluster lacks none of these files, so there is nothing to store. Omit --at to check the other catalogs"
        )
