"""`recovery files --lost`: write the files of a snapshot that the cluster has lost, and print the commands that follow.

Nothing is stored here. Invariant: the printed `put` changes only the files that were named as lost. Files whose name is
taken therefore go into a directory that it leaves out, and no `put` is printed if the target has any other file.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path

from dfs_core.cli.commands.recovery_lost_comparison import ComparedFile, Fate, LostFileSearch
from dfs_core.cli.commands.recovery_store_command import absolute_options, store_command
from dfs_core.cli.commands.retrieve import RetrieveReport
from dfs_core.cli.output import out_json
from dfs_core.cli.progress import ProgressBar
from dfs_core.cli.run import EXIT_CODES, NodeSelector, connected, exit_code_of_all
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import Client, KeyEntry, Problem
from dfs_core.client.connections.connection import repeated_requests
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import folders_above, is_below, is_folder_key
from dfs_core.client.texts.missing_files import TAKEN_DIRECTORY, LostFilesWritten
from dfs_core.client.transfers.download import Retrieved
from dfs_core.client.tree import is_partial
from dfs_core.errors import ConfigError, DfsError, FileThere
from dfs_core.model.ids import ClusterId, to_nfc
from dfs_core.sync.retrieve import LocalFiles, retrieve_entries
from dfs_core.util.format import command_line, counted, format_size

_NEEDS_CLUSTER = "--lost compares with the running cluster; without it, the command writes all files of the snapshot"


@asynccontextmanager
async def running_cluster(where: NodeSelector, cluster: ClusterId) -> AsyncIterator[Client]:
    """Yield a client of the selected node, whose reads a majority confirms.

    Raises ConfigError if the node is not of `cluster`, and another DfsError if it does not respond.
    """
    try:
        client = await connected(where)
    except DfsError as error:
        error.add_note(_NEEDS_CLUSTER)
        raise
    async with client:
        if (await client.status()).cluster != str(cluster):
            raise ConfigError(f"this machine uses another cluster than that of the recovery sheet. {_NEEDS_CLUSTER}")
        with repeated_requests(), confirmed_reads():
            yield client


class _DownloadReport(RetrieveReport):
    """Names each file when it is written, and keeps nothing that grows with the number of files."""

    def __init__(self) -> None:
        super().__init__()
        self.fate = Fate.NAME_FREE  # of the files that are being written
        self.counts = {Fate.NAME_FREE: 0, Fate.NAME_TAKEN: 0}  # including those that an earlier run has written
        self.failures = 0

    def retrieved(self, outcome: Retrieved) -> None:
        super().retrieved(outcome._replace(renamed=False))
        self.counts[self.fate] += 1
        key = outcome.entry.key
        if self.fate is Fate.NAME_TAKEN:
            say(f"lost, but its name is taken: {key}; it stays in {outcome.path}")
        elif outcome.renamed:
            say(f"lost: {key}; this disk does not allow its name, so it is written and stored as {outcome.path}")
        else:
            say(f"lost: {key}")

    def failed(self, problem: Problem) -> None:
        super().failed(problem)
        self.failures += 1
        self.errors = list({error.code: error for error in self.errors}.values())


class LostFileRecovery:
    """One run of `recovery files --lost --to`, for a snapshot that was taken at the time `at`."""

    def __init__(self, snapshot: Client, cluster: Client, at: datetime, target: Path, where: NodeSelector) -> None:
        self._snapshot, self._at, self._target = snapshot, at, target
        self._search = LostFileSearch(snapshot, cluster)
        self._where = where
        self._report = _DownloadReport()
        self._restorable_files = self._other_versions = 0
        self._restore_folders: dict[str, str] = {}  # by selected or top-level folder: the deepest that has all files

    async def run(self, keys: Sequence[str], *, as_json: bool) -> int:
        """Write the lost files at or below `keys` (all if empty), print the result, and return the exit code."""
        say("comparing the snapshot with the cluster")
        with ProgressBar("reading", self._report.job):
            for path in _distinct_paths(keys):
                async for files in self._search.compare(path, self._at):
                    await self._handle_page(path, files)
        foreign_files = await asyncio.to_thread(self._count_foreign_files)
        result = self._result(has_foreign_files=foreign_files > 0)
        if as_json:
            out_json(result)
        else:
            out(f"{counted(result.files, 'file')} ({format_size(result.bytes)}) written to {self._shown_target}")
        self._say_remarks(result, foreign_files)
        if not as_json:
            self._print_commands(result)
        return EXIT_CODES[FileThere.code] if foreign_files else exit_code_of_all(self._report.errors)

    @property
    def _shown_target(self) -> str:
        return printable(str(self._target))

    async def _handle_page(self, path: str, files: Sequence[ComparedFile]) -> None:
        free: list[KeyEntry] = []
        taken: list[KeyEntry] = []
        for entry, fate, version in files:
            if fate is Fate.AT_THAT_TIME:
                self._note_restorable(path, entry)
            elif fate is Fate.IN_OTHER_VERSION and version is not None:
                self._name_version(version)
            elif fate is Fate.NAME_FREE and entry.key.partition("/")[0] != TAKEN_DIRECTORY:
                free.append(entry)
            elif fate is not Fate.UNCHANGED:
                taken.append(entry)
        await self._download(free, Fate.NAME_FREE, self._target)
        await self._download(taken, Fate.NAME_TAKEN, self._target / TAKEN_DIRECTORY)

    def _note_restorable(self, path: str, entry: KeyEntry) -> None:
        """Extend the `restore` of the file's folder to it. That command never reaches beyond the selected `path`."""
        depth = path.count("/") + 1
        parts = entry.key.split("/")
        if len(parts) <= depth:  # the file is selected alone, or is in no folder
            self._name_version(entry)
            return
        self._restorable_files += 1
        group = "/".join(parts[:depth])
        folder = self._restore_folders.get(group, entry.key.rpartition("/")[0])
        while not is_below(entry.key, folder):
            folder = folder.rpartition("/")[0]
        self._restore_folders[group] = folder

    def _name_version(self, version: KeyEntry) -> None:
        self._other_versions += 1
        say(f"in the history as version {version.version}: {version.key}")

    async def _download(self, entries: Sequence[KeyEntry], fate: Fate, directory: Path) -> None:
        if not entries:
            return
        files = [entry for entry in entries if not is_folder_key(entry.key)]
        folders = await self._search.folder_entries(entries)
        ordered = sorted([*files, *folders], key=lambda entry: entry.key)
        self._report.fate = fate
        await retrieve_entries(self._snapshot, "", directory, ordered, self._report, LocalFiles({}, {}))

    def _count_foreign_files(self) -> int:
        """Return how many files `put` would store that this run has not named as lost. Does blocking I/O."""
        named = self._report.counts[Fate.NAME_FREE]
        return max(0, _count_storable_files(self._target) - named) if named else 0

    def _result(self, *, has_foreign_files: bool) -> LostFilesWritten:
        report = self._report
        at = f"{self._at:%Y-%m-%d %H:%M:%S}.{self._at.microsecond // 1000:03}"
        words = ["restore", "-r", "--at", at, "--dry-run", *absolute_options(self._where)]
        return LostFilesWritten(
            files=report.files,
            bytes=report.bytes,
            to_store=0 if has_foreign_files else report.counts[Fate.NAME_FREE],
            name_taken=report.counts[Fate.NAME_TAKEN],
            failed=report.failures,
            in_history=self._restorable_files + self._other_versions,
            restore_commands=[command_line(words, folder) for folder in self._restore_folders.values()],
        )

    def _say_remarks(self, result: LostFilesWritten, foreign_files: int) -> None:
        if self._report.existing:
            say(f"{counted(self._report.existing, 'file')} already written by an earlier run")
        if not any(self._report.counts.values()) and not result.failed:
            say("the cluster has lost no file of this snapshot. An earlier --at may have other files")
        if any(not isinstance(error, FileThere) for error in self._report.errors):
            say(
                "some files could not be recovered. If there are other vaults, run the command again with --from for"
                " each one. An earlier --at may have an earlier version"
            )
        if foreign_files:
            say(
                f"do not store {self._target}: it also has {counted(foreign_files, 'other file')}, which could replace"
                " newer ones. Run this again with a new directory for --to"
            )
        elif any(isinstance(error, FileThere) for error in self._report.errors):
            say("existing files were not overwritten: to get their stored content, give a new directory with --to")
        if result.name_taken:
            say(
                f"{counted(result.name_taken, 'file')} in {self._target / TAKEN_DIRECTORY} will not be stored, because"
                " the cluster has something else under the same name. Compare them, and store those that you want"
            )
        if self._other_versions:
            say(
                "for each file that is named with a version, 'dfs-core restore KEY --version N' makes that version"
                " current. This undoes your own changes too"
            )

    def _print_commands(self, result: LostFilesWritten) -> None:
        if result.restore_commands:
            say(
                f"the history still has {counted(self._restorable_files, 'file')} that changed since. This lists them;"
                " without --dry-run, it restores them, which undoes your own changes too:"
            )
        for command in result.restore_commands:
            out(printable(command))
        if result.to_store:
            say(
                f"next: check the files in {self._target}, and delete any that you have purged on purpose. Then store"
                " the others, before anybody uses their names:"
            )
            out(printable(store_command(self._target, self._where, skips_taken=True)))


def _distinct_paths(keys: Sequence[str]) -> list[str]:
    """Return the selected files and folders, without those that are within another. The path "" selects all."""
    paths = {to_nfc(key.strip("/")): key.strip("/") for key in keys}
    if not paths or "" in paths:
        return [""]
    return [path for normal, path in sorted(paths.items()) if paths.keys().isdisjoint(folders_above(normal))]


def _count_storable_files(target: Path) -> int:
    """Count the files and symlinks below `target`, except unfinished downloads and those in TAKEN_DIRECTORY."""
    count = 0
    skipped = str(target / TAKEN_DIRECTORY)
    waiting = [target]
    while waiting:
        with os.scandir(waiting.pop()) as entries:
            for entry in entries:
                if not entry.is_dir(follow_symlinks=False):
                    count += not is_partial(entry.name)
                elif str(Path(entry.path)) != skipped:
                    waiting.append(Path(entry.path))
    return count
