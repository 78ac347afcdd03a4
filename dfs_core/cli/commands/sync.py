"""`dfs-core sync`: a folder and a key folder become the same, once or as long as the command runs."""

from __future__ import annotations

import asyncio
import sys
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NoReturn

import click

from dfs_core.cli.options import (
    KEY,
    PATH,
    WholeNumber,
    exclude_options,
    json_option,
    links_option,
    node_options,
    queue_option,
)
from dfs_core.cli.output import STALE, out_json
from dfs_core.cli.progress import ProgressBar, Report
from dfs_core.cli.run import Where, exit_code_of, exit_code_of_all, with_client
from dfs_core.cli.terminal import confirmed, out, printable, say
from dfs_core.client import Client, Problem, WatchedFolder
from dfs_core.client.excludes import Excluded
from dfs_core.client.filenames import is_folder_key
from dfs_core.client.folders.command_policy import Direction, sync_policy
from dfs_core.client.folders.plan import Compared, SyncOptions
from dfs_core.client.folders.sync import Synchroniser
from dfs_core.client.folders.sync_run import Synced
from dfs_core.client.folders.watch import keep_synchronised
from dfs_core.client.service_registration import FolderAnnouncement
from dfs_core.client.summary_text import SYNCHRONISED
from dfs_core.errors import Unconfirmed
from dfs_core.util.format import counted, escaped, format_size

_AGAIN_S = 3600.0  # until --watch repeats a problem


@click.command()
@click.argument("folder", metavar="FOLDER", type=PATH)
@click.argument("key", metavar="KEY", type=KEY)
@click.option("--down", is_flag=True, help="Copy from KEY to FOLDER, not the other way round.")
@click.option("--both", is_flag=True, help="Copy what was changed on either side to the other.")
@click.option("--delete", is_flag=True, help="Also remove what the other side no longer has.")
@click.option("--dry-run", is_flag=True, help="Only list what would be done.")
@click.option("--watch", is_flag=True, help="Continue with every change until Ctrl-C.")
@click.option("--checksum", is_flag=True, help="Read all files, also those that did not change.")
@click.option("--max-delete", metavar="N", type=WholeNumber(0), help="Stop if more files would be removed at once.")
@click.option("--yes", is_flag=True, help="Go on where the command would ask.")
@links_option()
@exclude_options
@queue_option
@json_option
@node_options
def sync(
    folder: Path,
    key: str,
    down: bool,
    both: bool,
    delete: bool,
    dry_run: bool,
    watch: bool,
    checksum: bool,
    max_delete: int | None,
    yes: bool,
    links: str,
    excluded: Excluded,
    queue: bool,
    as_json: bool,
    where: Where,
) -> int:
    """Copy what is missing or was changed in FOLDER to the folder KEY of the store.

    With --down, it copies from KEY to FOLDER. With --both, each side gets the changes of the other one since the last
    run. A file is read if it may have changed since then, also if its size and date are the same. Renamed files
    are renamed on the other side, too, and not sent again.

    Nothing is removed without --delete. Removed keys can be restored ('dfs-core restore -r'). A file on disk is only
    deleted or replaced if its content is in the history of its key. Otherwise it is kept, as NAME.conflict-… where
    another version gets its name. So is one of two versions that were changed on both sides.

    If nearly everything would be removed at once, the command does everything else and asks before it removes
    anything. Where a disk that was mounted at the last run is missing, it changes nothing and asks. Without a terminal
    it ends with exit code 16, and --yes goes on.

    Excluded files and their keys are neither copied nor removed, on both sides; a file named .dfsignore excludes
    files in its folder, too. After an interruption, repeat the command.

    Example: dfs-core sync ~/Pictures Pictures --delete
    """
    if down and both:
        raise click.UsageError("--down and --both cannot be combined")
    if watch + dry_run + queue > 1:
        raise click.UsageError("--watch, --dry-run and --queue cannot be combined")
    direction = Direction.DOWN if down else Direction.BOTH if both else Direction.UP
    policy = sync_policy(direction, delete=delete, checksum=checksum, keep_links=links == "keep")
    confirmed = (sys.maxsize if max_delete is None else max_delete) if yes else 0
    options = SyncOptions(policy, excluded, dry_run, confirmed, max_delete)
    report = SyncReport(key.rstrip("/"), options, as_json=as_json, watch=watch)
    place = str(folder.absolute())

    async def run(client: Client, options: SyncOptions = options) -> int:
        synchroniser = Synchroniser(client, folder, key, options, report)
        if watch:
            await _watch(synchroniser, place, report)
        return await _once(synchroniser, report)

    try:
        return with_client(where, run, fast=watch)
    except Unconfirmed as doubt:
        if not _may_go_on(doubt):
            report.sum_up()
            return exit_code_of(doubt)
        return with_client(where, partial(run, options=options._replace(confirmed=doubt.count)), fast=watch)


async def _once(sync: Synchroniser, report: SyncReport) -> int:
    try:
        with ProgressBar(f"synchronising {escaped(report.key)}") as report.bar:
            await sync.run()
    finally:
        report.done = sync.compared
    report.sum_up()
    return exit_code_of_all(report.errors)


def _may_go_on(doubt: Unconfirmed) -> bool:
    """Ask on a terminal whether so many files may be removed."""
    say(str(doubt))
    may_ask = sys.stdin.isatty() and sys.stderr.isatty()
    return may_ask and confirmed(f"{doubt.wish[:1].upper() + doubt.wish[1:]}?")


async def _watch(sync: Synchroniser, path: str, report: SyncReport) -> NoReturn:
    """Synchronise until cancelled. The node lists the folder with its last change and problem, for the dashboard."""
    folder = WatchedFolder(path, sync.root.key, sync.options.policy.leads.value, _now_ms())
    announcement = FolderAnnouncement(sync.client, folder)
    report.folder, report.news = sync.root.path, announcement.tell
    announcing = asyncio.create_task(announcement.run())
    try:
        await keep_synchronised(sync, report.compared)
    finally:
        announcing.cancel()
        await asyncio.gather(announcing, return_exceptions=True)


def _now_ms() -> int:
    return int(time.time() * 1000)


class SyncReport(Report):
    """Reports failures and conflicts at once, other files as a sum; with --dry-run, --watch and --json each file."""

    def __init__(self, key: str, options: SyncOptions, *, as_json: bool, watch: bool) -> None:
        self.key = key
        super().__init__("synchronising")
        self.done: Compared | None = None  # the last comparison; None: nothing was changed
        self._dry_run, self._as_json = options.dry_run, as_json
        self._each = (watch or options.dry_run) and not as_json
        self._watch = watch
        self._counts, self._bytes = Counter[str](), Counter[str]()
        self._sent = 0
        self._silent_until: dict[str, float] = {}  # problems that were reported, while watching
        self.folder = ""  # while it is watched
        self.news: Callable[..., None] = lambda **_: None  # is told changed fields of `WatchedFolder`

    def synced(self, done: Synced, sent: int) -> None:
        if is_folder_key(done.key):  # an empty folder, or permissions of one: only files are listed and counted
            return
        self.news(changed=done.key, changed_ms=_now_ms())
        self._counts[done.act] += 1
        self._bytes[done.act] += done.size
        self._sent += sent
        if self._as_json:
            out_json(done)
        elif self._each:
            out(self._line(done))
        elif done.act == "conflict":
            say(f"{done.path}: another version is stored; this one is now {done.other}")
        if self._watch:  # into a log, lines would wait for some KiB of others
            sys.stdout.flush()

    def _line(self, done: Synced) -> str:
        words = SYNCHRONISED[done.act][self._dry_run]
        name = done.path if done.act in ("retrieve", "delete", "touch", "conflict") else done.key
        if done.act == "rename":
            name = f"{done.other} to {done.key if done.other.startswith(f'{self.key}/') else done.path}"
        kept = f": this one as {done.other}" if done.act == "conflict" else ""
        return (
            f"{'would ' if self._dry_run else ''}{words} {printable(name)} ({format_size(done.size)}){printable(kept)}"
        )

    def failed(self, problem: Problem) -> None:
        self.errors.append(problem.error)
        self.news(problem=problem.text)
        now = time.monotonic()
        if not self._watch or now >= self._silent_until.get(problem.text, 0.0):
            self._silent_until[problem.text] = now + _AGAIN_S
            say(problem.text)

    def noted(self, path: str, text: str) -> None:
        if path == self.folder:
            self.news(problem=text)
        say(text)

    def begins(self, total: int) -> None:
        self.bar.set_total(total)

    def sum_up(self) -> None:
        """Print the sums."""
        seen = self.done
        if seen is None:
            return
        if seen.left_out:
            more = f" and {len(seen.left_out) - 1} more" if len(seen.left_out) > 1 else ""
            say(f"left out because it belongs to dfs itself: {seen.left_out[0]}{more}")
        if seen.stale:
            say(STALE)
        if self._as_json:
            return
        if self._dry_run:
            say(f"{counted(self._counts.total(), 'change')} would be made; nothing was changed")
            return
        parts = []
        for act, words in SYNCHRONISED.items():
            if count := self._counts[act]:
                size = f", {format_size(self._bytes[act])}" if act in ("store", "retrieve") else ""
                sent = f", {format_size(self._sent)} sent" if act == "store" else ""
                parts.append(f"{words[0]} {counted(count, 'file')}{size}{sent}")
        parts.append(f"{counted(seen.same, 'file')} unchanged")
        if self.errors:
            parts.append(f"{counted(len(self.errors), 'file')} not synchronised")
        out(f"{printable(self.key)}: {'; '.join(parts)}")

    def compared(self) -> None:
        """One run of --watch has ended."""
        if not self.errors:
            self.news(problem="")
        self.errors.clear()
