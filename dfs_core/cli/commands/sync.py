"""`dfs-core sync`: sync a local folder with a folder in the cluster, once or continuously (--watch)."""

from __future__ import annotations

import asyncio
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import NoReturn

import click

from dfs_core.cli.command_hints import advise_stale_download
from dfs_core.cli.copy_arguments import refuse_marked_folder, refuse_remote_directory
from dfs_core.cli.options import (
    KEY,
    PATH,
    WholeNumber,
    exclude_options,
    json_option,
    limit_rate_option,
    links_option,
    node_options,
    outside_links_option,
    queue_option,
)
from dfs_core.cli.output import out_json
from dfs_core.cli.progress import Report, shown_job
from dfs_core.cli.quiet import is_quiet, out_routine, quiet_option, say_routine
from dfs_core.cli.run import NodeSelector, exit_code_of, exit_code_of_all, with_client
from dfs_core.cli.terminal import confirmed, out, printable, say
from dfs_core.client import Client, Problem, WatchedFolder
from dfs_core.client.api.gateway_sync_registration import FolderAnnouncement
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.texts.change_preview_text import SYNC_ACTION_WORDS
from dfs_core.errors import NoMajority, NotEnoughCopies, Unconfirmed
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.observe.observation import ComparisonSummary
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_jobs import job_of_sync
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.sync_reports import SyncOutcome
from dfs_core.sync.watch import sync_continuously
from dfs_core.util.format import counted, escaped, format_size
from dfs_core.util.malloc import use_one_heap

_REPEAT_PROBLEM_S = 3600.0  # with --watch, the same problem is reported at most this often


@click.command()
@click.argument("folder", metavar="FOLDER", type=PATH)
@click.argument("key", metavar="KEY", type=KEY)
@click.option("--down", is_flag=True, help="Copy from KEY to FOLDER, not the other way round.")
@click.option("--both", is_flag=True, help="Copy changes in both directions.")
@click.option("--delete", is_flag=True, help="Also remove files that the other side no longer has.")
@click.option("--dry-run", is_flag=True, help="Only list what would be done.")
@click.option("--watch", is_flag=True, help="Keep running and sync each change, until Ctrl-C.")
@click.option("--checksum", is_flag=True, help="Read all files, even those that seem unchanged.")
@click.option(
    "--max-delete",
    metavar="N",
    type=WholeNumber(0),
    help="Stop if the sync would remove more than N files. A first sync removes up to N without asking.",
)
@click.option("--yes", is_flag=True, help="Confirm every question of this run. Not for scheduled runs.")
@click.option("--merge", is_flag=True, help="With --both: let a first sync merge FOLDER with other files in KEY.")
@click.option(
    "--delete-returned", is_flag=True, help="With --both: delete the local files that a first sync holds back."
)
@quiet_option
@links_option()
@outside_links_option
@exclude_options
@limit_rate_option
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
    merge: bool,
    delete_returned: bool,
    links: str,
    outside_links: bool,
    excluded: Excluded,
    limit_rate: int | None,
    queue: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Copy new and changed files from the local FOLDER to the folder KEY in the cluster.

    With --down, files are copied from KEY to FOLDER. With --both, each side gets the changes that the other side has
    made since the last run. A file is read if it may have changed since then, even if its size and modification time
    are the same. Renamed files are also renamed on the other side, not sent again.

    Nothing is removed without --delete. Removed keys can be restored ('dfs-core restore -r'). A local file is only
    deleted or replaced if it is unchanged since the last run, or its content is in the history of its key. Otherwise it
    is kept, and renamed to NAME.conflict-… if another version takes its name. If a file was changed on both sides, one
    version is renamed in the same way. If many files have gone back to older versions, sync asks before it stores them.

    The first sync of FOLDER asks before it removes anything, unless you set a limit with --max-delete. A later run asks
    if it would remove nearly everything, or a stored file that did not come from FOLDER. If only hidden files are left
    in the source, or none, it asks despite --max-delete. It makes all other changes first. If a disk that was mounted
    during the last run is missing, it asks before it changes anything. Without a terminal, it exits with code 16
    instead of asking. Use --yes only for a single run that you have checked: it confirms everything, even a missing
    disk.

    The first run with --both asks before it merges FOLDER with other files in KEY, and changes nothing until you agree
    or add --merge. It also holds back local files that were deleted or renamed in KEY, as after a restore from a
    backup, and asks about them. --yes uploads them again, and --delete-returned deletes them in FOLDER.

    Excluded files and their keys are neither copied nor removed on either side. A .dfsignore file also excludes files
    in its directory. After an interruption, repeat the command.

    Example: dfs-core sync ~/Pictures Pictures --delete
    """
    if down and both:
        raise click.UsageError("--down and --both cannot be combined")
    if delete_returned and not both:
        raise click.UsageError("--delete-returned needs --both")
    if merge and not both:
        raise click.UsageError("--merge needs --both")
    if watch + dry_run + queue > 1:
        raise click.UsageError("--watch, --dry-run and --queue cannot be combined")
    refuse_remote_directory(add=() if both else ("--down",))
    direction = Direction.DOWN if down else Direction.BOTH if both else Direction.UP
    policy = sync_policy(
        direction, delete=delete, checksum=checksum, keep_links=links == "keep", outside_links=outside_links
    )
    confirmed = (sys.maxsize if max_delete is None else max_delete) if yes else 0
    options = SyncOptions(policy, excluded, dry_run, confirmed, max_delete, node_arguments=where.arguments())
    options = options._replace(
        returned="delete" if delete_returned else "upload" if yes else "ask", merges=merge or yes
    )
    report = SyncReport(key.rstrip("/"), options, as_json=as_json, watch=watch)
    path = str(folder.absolute())
    use_one_heap()  # or each thread would keep the memory of its largest batch

    async def run(client: Client, options: SyncOptions) -> int:
        await refuse_marked_folder(client, key)
        synchroniser = Synchroniser(client, folder, key, options, report)
        if watch:
            await _watch(synchroniser, path, report)
        return await _once(synchroniser, report)

    def run_and_ask(options: SyncOptions) -> int:
        while True:
            try:
                return with_client(where, partial(run, options=options), long_running=watch, limit_rate=limit_rate)
            except Unconfirmed as error:
                answered = _answered(options, error)
                if answered is None:
                    report.print_summary()
                    return exit_code_of(error)
                options = answered

    try:
        return run_and_ask(options)
    except NotEnoughCopies:
        report.print_summary()
        raise
    except NoMajority as error:
        if down:
            advise_stale_download(error, key, is_folder=True, options=("-r", "-o", str(folder)))
        raise


async def _once(sync: Synchroniser, report: SyncReport) -> int:
    report.job = job_of_sync(sync)
    shown = shown_job(sync.client, report.job, f"syncing {escaped(report.key)}")
    try:
        async with nullcontext() if sync.options.dry_run else shown:
            await sync.run()
    finally:
        report.done = sync.comparison
    report.print_summary()
    return exit_code_of_all(report.errors)


def _answered(options: SyncOptions, question: Unconfirmed) -> SyncOptions | None:
    """Print the question, and return the options that carry out its answer. Returns None if there is none."""
    say(str(question))
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        return None
    if confirmed(f"{question.wish[:1].upper() + question.wish[1:]}?"):
        return options.accepting(question)
    if question.returned and confirmed(f"Delete {counted(question.count, 'file')} here instead?"):
        return options.deleting_returned(question)
    return None


async def _watch(sync: Synchroniser, path: str, report: SyncReport) -> NoReturn:
    """Sync continuously until cancelled.

    The folder is registered with the node, so that the dashboard can show its last change and its current problem.
    """
    folder = WatchedFolder(path, sync.root.key, sync.options.policy.direction.value, _now_ms())
    registration = FolderAnnouncement(sync.client, folder)
    report.folder, report.publish = sync.root.path, registration.update
    registering = asyncio.create_task(registration.run())
    try:
        await sync_continuously(sync, report.compared)
    finally:
        registering.cancel()
        await asyncio.gather(registering, return_exceptions=True)


def _now_ms() -> int:
    return int(time.time() * 1000)


class SyncReport(Report):
    """Progress reporter of `sync`: prints failures and conflicts immediately, and a summary at the end.

    With --dry-run, --watch or --json, it prints every changed file.
    """

    def __init__(self, key: str, options: SyncOptions, *, as_json: bool, watch: bool) -> None:
        self.key = key
        super().__init__(names_special_files=watch or options.dry_run or as_json)
        self.done: ComparisonSummary | None = None  # result of the last comparison; None if none has finished
        self._dry_run, self._as_json = options.dry_run, as_json
        self._print_each = options.dry_run or (watch and not is_quiet())
        self._watch = watch
        self._counts, self._bytes = Counter[str](), Counter[str]()
        self._sent = 0
        self._silent_until: dict[str, float] = {}  # with --watch: problem → when to report it again
        self.folder = ""  # the folder's path; set only with --watch
        self.publish: Callable[..., None] = lambda **_: None  # receives changed fields of `WatchedFolder`

    def synced(self, done: SyncOutcome, sent: int) -> None:
        if is_folder_key(done.key):  # an empty folder or a folder's permissions; only files are listed and counted
            return
        self.publish(changed=done.key, changed_ms=_now_ms())
        if done.act in ("store", "retrieve"):
            self.job.file_done(done.key, done.size)
        self._counts[done.act] += 1
        self._bytes[done.act] += done.size
        self._sent += sent
        if self._as_json:
            out_json(done)
        elif self._print_each:
            out(self._line(done))
        elif done.act == "conflict":
            say(f"{done.path}: conflicts with the stored version; the local file was renamed to {done.other}")
        if self._watch:  # when redirected to a log, output would otherwise sit in the buffer
            sys.stdout.flush()

    def _line(self, done: SyncOutcome) -> str:
        words = SYNC_ACTION_WORDS[done.act][self._dry_run]
        name = done.path if done.act in ("retrieve", "delete", "touch", "conflict") else done.key
        if done.act == "rename":
            name = f"{done.other} to {done.key if done.other.startswith(f'{self.key}/') else done.path}"
        kept = f": the local one is named {done.other}" if done.act == "conflict" else ""
        what = words.format(f"{printable(name)} ({format_size(done.size)})")
        return f"{'would ' if self._dry_run else ''}{what}{printable(kept)}"

    def failed(self, problem: Problem) -> None:
        self.errors.append(problem.error)
        self.publish(problem=problem.text)
        if not self._watch:
            self.job.file_failed(problem.name, problem.error, problem.key)
        now = time.monotonic()
        if not self._watch or now >= self._silent_until.get(problem.text, 0.0):
            self._silent_until[problem.text] = now + _REPEAT_PROBLEM_S
            say(problem.text)

    def noted(self, path: str, text: str) -> None:
        if path == self.folder:
            self.publish(problem=str(text))  # msgspec encodes no subclass of str
        super().noted(path, text)

    def begins(self, total: int, files: int) -> None:
        self.job.add_to_total(total, files)

    def print_summary(self) -> None:
        """Print the totals of the sync run."""
        result = self.done
        if result is None:
            return
        if self._as_json:
            return
        if self._dry_run:
            say_routine(f"{counted(self._counts.total(), 'change')} would be made; nothing was changed")
            return
        parts = []
        for action, words in SYNC_ACTION_WORDS.items():
            if count := self._counts[action]:
                size = f", {format_size(self._bytes[action])}" if action in ("store", "retrieve") else ""
                sent = f", {format_size(self._sent)} of new copies" if action == "store" else ""
                parts.append(f"{words[0].format(counted(count, 'file'))}{size}{sent}")
        parts.append(f"{counted(result.same, 'file')} unchanged")
        if self.errors:
            parts.append(f"{counted(len(self.errors), 'file')} not synced")
        parts += self.skipped_parts()
        out_routine(f"{printable(self.key)}: {'; '.join(parts)}")

    def compared(self) -> None:
        """Clear the collected errors after each pass of --watch.

        If the pass had no errors, also clear the problem that the dashboard shows for this folder.
        """
        if not self.errors:
            self.publish(problem="")
        self.errors.clear()
