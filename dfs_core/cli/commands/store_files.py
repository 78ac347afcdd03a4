"""`dfs-core put` and `store`: upload files, directories or standard input to the cluster.

`store` checks the options and connects. `_store` decides which arguments are sources and which keys they get, and turns
each source into a `Root`. `_store_roots` passes the roots to the client's `store_chosen`, which reports each file to
`StoreReport`. Standard input goes through `_store_stdin` instead.

The docstring of `store` is the command's --help. `put` is the same command under the name for interactive use.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import select
import stat
import sys
import threading
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import NamedTuple

import click

from dfs_core.cli.command_hints import plain_key, retyped, with_commands
from dfs_core.cli.copy_arguments import refuse_marked_destination
from dfs_core.cli.options import (
    KEY,
    WholeNumber,
    complete_upload,
    exclude_options,
    json_option,
    limit_rate_option,
    links_option,
    node_options,
    queue_option,
    recursive_option,
    verbose_option,
)
from dfs_core.cli.output import out_json
from dfs_core.cli.progress import Report, shown_job
from dfs_core.cli.quiet import out_routine, quiet_option, say_routine
from dfs_core.cli.run import QUEUED_FOR, NodeSelector, exit_code_of_all, with_client
from dfs_core.cli.terminal import is_interactive, out, printable, say
from dfs_core.cli.transfer_arguments import UploadArgument, one_by_one, plan_upload, refuse_queued_destination
from dfs_core.client import (
    Client,
    FileStored,
    Found,
    KeyEntry,
    Problem,
    Root,
    check_distinct,
    root_of,
    walk,
)
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.progress.job_progress import job_name
from dfs_core.client.progress.jobs import RunningJob, unread_text
from dfs_core.client.texts.missing_space import SpaceForCopies
from dfs_core.client.tree import SpecialFile, Walked
from dfs_core.errors import DfsError, FileUnusable, InvalidInput, NotEnoughCopies
from dfs_core.model.folder_move import copies_at
from dfs_core.model.ids import check_key, slash_error
from dfs_core.sync.omissions import own_data_note
from dfs_core.sync.store import files_to_store, store_chosen
from dfs_core.util.format import counted, escaped, format_size
from dfs_core.util.malloc import use_one_heap

STDIN = "-"

_COMMANDS_SHOWN = 5
_STDIN_POLL_S = 0.05
_STDIN_BLOCK_BYTES = 1024 * 1024


class StoreOptions(NamedTuple):
    """The parsed options of `dfs-core put`."""

    key: str
    prefix: str
    recursive: bool
    min_copies: int
    as_json: bool
    keep_links: bool = False
    excluded: Excluded = Excluded()
    dry_run: bool = False
    verbose: bool = False


@click.command()
@click.argument("paths", metavar="PATH... [DEST]", nargs=-1, required=True, shell_complete=complete_upload)
@click.option(
    "--key", default="", type=KEY, help="Key under which to store a single PATH. Required for standard input ('-')."
)
@click.option("--prefix", default="", type=KEY, help="Put keys below PREFIX: PREFIX/NAME.")
@recursive_option("Store directories recursively.")
@click.option("--dry-run", is_flag=True, help="Only list what would be stored.")
@verbose_option("With -r, list each file that is stored.")
@quiet_option
@click.option("--min-copies", type=WholeNumber(1, 10), help="Wait until N copies of each chunk are on disk.")
@links_option()
@exclude_options
@limit_rate_option
@queue_option
@json_option
@node_options
def store(
    paths: tuple[str, ...],
    key: str,
    prefix: str,
    recursive: bool,
    dry_run: bool,
    verbose: bool,
    min_copies: int | None,
    links: str,
    excluded: Excluded,
    limit_rate: int | None,
    queue: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Store files in the cluster. To store standard input, give '-' as PATH and name it with --key.

    The key of a file is its name: photos/a.jpg is stored as 'a.jpg', or with --prefix P as 'P/a.jpg'. With -r, the key
    of each file is the directory's name followed by the file's path within it. Storing a key again creates a new
    version.

    If the last argument is not a local file, it is the destination DEST, as in cp: a folder if it ends with '/' or
    exists, and otherwise the new key. If it looks like a mistyped source, or like one that was stored before and is
    gone, nothing is stored, and the command for each meaning is shown. 'put' also stores nothing if another source is
    missing or unusable.

    'store' is this command for scripts, and differs in two ways. It also refuses 'a.txt b.txt' and '-r photos videos/',
    whose last argument may be a missing source; so name the destination with --key or --prefix. And without a terminal
    or DEST, it stores the other sources if one is missing or unusable, and then fails.

    The command returns when every file is durable on enough nodes. With -r, files that are already stored with the same
    content are skipped, so you can repeat the command after an interruption. Unreadable files are reported and the rest
    are stored; the exit code is then not 0. Files that belong to dfs itself (nodes, secrets, unfinished downloads) are
    skipped. A .dfsignore file, in the syntax of .gitignore, excludes files in its directory.

    Example: dfs-core put notes.txt plan.pdf Documents/
    """
    options = StoreOptions(
        key=key,
        prefix=prefix,
        recursive=recursive,
        min_copies=min_copies or 0,
        as_json=as_json,
        keep_links=links == "keep",
        excluded=excluded,
        dry_run=dry_run,
        verbose=verbose,
    )
    _check_options(paths, options, queue=queue)
    if STDIN in paths:
        _check_stdin(paths, options, queue=queue)
    if queue:
        _check_queued_paths(paths, options)
    is_queued = queue or QUEUED_FOR in os.environ  # the variable is set when the queue runs the command later
    is_put = click.get_current_context().info_name == "put"
    return with_client(
        where, lambda client: _store(client, paths, options, is_put=is_put, is_queued=is_queued), limit_rate=limit_rate
    )


def _check_options(paths: Sequence[str], options: StoreOptions, *, queue: bool) -> None:
    if options.excluded != Excluded() and not options.recursive:
        raise click.UsageError("--exclude, --include and --exclude-caches only apply to directories: add -r")
    if options.key and options.prefix:
        raise click.UsageError("--key and --prefix cannot be combined: --key is the whole key")
    if options.key and len(paths) > 1:
        raise click.UsageError("--key is for one PATH; use --prefix for several")
    if options.key.endswith("/") and not options.recursive:
        commands = {}
        if STDIN not in paths:
            prefix = plain_key(options.key) or "/"
            commands["store into a folder"] = retyped(*paths, add=("--prefix", prefix), drop=["--key"])
        raise with_commands(InvalidInput("the key of a file cannot end with '/'"), commands)
    folder = options.prefix.rstrip("/")
    if folder and (problem := slash_error(folder)):
        raise InvalidInput(f"--prefix {options.prefix}: {problem}")
    if options.dry_run and (queue or options.as_json):
        raise click.UsageError("--dry-run cannot be combined with --queue or --json")


def _check_stdin(paths: Sequence[str], options: StoreOptions, *, queue: bool) -> None:
    """Standard input has no name, so its key must come from --key, or from the form `put - KEY`."""
    if queue:
        raise click.UsageError("'-' (standard input) cannot be queued: store a file")
    has_key_argument = not options.prefix and len(paths) == 2 and paths[1] != STDIN and not paths[1].endswith("/")
    if not options.key and not has_key_argument:
        raise click.UsageError("'-' (standard input) needs --key")


def _check_queued_paths(paths: Sequence[str], options: StoreOptions) -> None:
    """Refuse mistakes now, because a queued command runs later, when nobody sees its errors."""
    if not (options.key or options.prefix):
        refuse_queued_destination(paths)
    for path in paths:
        if not os.path.lexists(path):
            raise FileUnusable(path, "no such file or directory")


async def _store(client: Client, paths: Sequence[str], options: StoreOptions, *, is_put: bool, is_queued: bool) -> int:
    """Decide what `paths` mean, store them, and return the exit code."""
    await refuse_marked_destination(client, paths, options.key, options.prefix)
    if options.key or options.prefix or is_queued:
        uploads = [UploadArgument(path, options.key, options.prefix) for path in paths]
    else:  # the last argument may be the destination, which depends on what the cluster has
        with confirmed_reads():
            uploads = await plan_upload(client, paths, recursive=options.recursive, is_put=is_put)
    if uploads[0].path == STDIN:
        return await _store_stdin(client, options._replace(key=check_key(uploads[0].key)))
    has_destination = len(uploads) < len(paths)  # `plan_upload` has taken the last path for a DEST
    seems_typed_by_hand = not is_queued and (is_put or is_interactive() or has_destination)
    roots, problems = _roots(uploads, options)
    # A person can correct the command, whereas a backup script must store the other files if one has vanished.
    if problems and seems_typed_by_hand:
        return _refuse_sources(uploads, problems, recursive=options.recursive)
    return await _store_roots(client, roots, problems, options)


def _roots(uploads: Sequence[UploadArgument], options: StoreOptions) -> tuple[list[Root], list[Problem]]:
    """Return a root for each usable source, and the problems of the others. Raises InvalidInput if two share a key."""
    roots: list[Root] = []
    problems: list[Problem] = []
    for path, key, prefix in uploads:
        try:
            roots.append(
                root_of(path, key=key, prefix=prefix, recursive=options.recursive, keep_links=options.keep_links)
            )
        except DfsError as error:
            problems.append(Problem(path, error))
    try:
        check_distinct(roots)
    except InvalidInput as error:
        paths = list(dict.fromkeys(root.path for root in roots))
        has_repeated_path = len(paths) < len(roots)
        if not has_repeated_path and len(paths) <= _COMMANDS_SHOWN:
            commands = {"store them with their directories": one_by_one(paths, uploads[0].prefix)}
            with_commands(error, commands)  # adds them to `error` as hints
        raise
    return roots, problems


def _refuse_sources(uploads: Sequence[UploadArgument], problems: Sequence[Problem], *, recursive: bool) -> int:
    """Report the arguments that cannot be stored, and the command that works. Return the exit code."""
    for problem in problems:
        say(problem.text)
    failed = {problem.name for problem in problems}
    directories = {path for path in failed if os.path.isdir(path)}  # noqa: PTH112 - Path("") is "."
    hopeless = failed - directories  # a directory may only lack -r, but these must be left out
    paths = [upload.path for upload in uploads if upload.path not in hopeless]
    directory_failed_despite_r = bool(directories) and recursive
    if paths and not directory_failed_despite_r:
        command = _corrected_command(paths, uploads[0], adds_recursive=bool(directories))
        say(f"nothing was stored; to store {'the others' if hopeless else 'directories too'}: {command}")
    return exit_code_of_all(problem.error for problem in problems)


def _corrected_command(paths: Sequence[str], upload: UploadArgument, *, adds_recursive: bool) -> str:
    """Return the user's command with only `paths` as arguments, and the destination of `upload` as an option."""
    added_options = ["-r"] if adds_recursive else []
    if upload.key:
        added_options += ["--key", upload.key]
    elif upload.prefix or len(paths) > 1:  # with --prefix, the last path cannot be taken for a destination
        added_options += ["--prefix", upload.prefix or "/"]
    return retyped(*paths, add=added_options)


async def _store_stdin(client: Client, options: StoreOptions) -> int:
    if options.dry_run:
        out(f"would store standard input as {printable(options.key)}")
        return 0
    target_copies, space = await _target_copies_and_space(client)
    job = RunningJob("store", options.key, "standard input")
    async with shown_job(client, job, f"storing {escaped(options.key)}"):
        outcome = await client.store_stream(
            _read_stdin(), options.key, min_copies=options.min_copies, progress=job.file_progress()
        )
        job.file_done(outcome.key, outcome.size)
    _print_stored(outcome, STDIN, options, target_copies, space)
    space.add(outcome, copies_at(target_copies, outcome.key))
    if warning := space.warning():
        say(warning)
    return 0


async def _read_stdin() -> AsyncIterator[bytes]:
    """Yield standard input in blocks. A pipe is awaited in the event loop, so that Ctrl-C takes effect immediately."""
    descriptor = sys.stdin.fileno()
    may_block = not stat.S_ISREG(os.fstat(descriptor).st_mode)
    while True:
        if may_block:
            await _wait_until_readable(descriptor)
            block = os.read(descriptor, _STDIN_BLOCK_BYTES)
        else:
            block = await asyncio.to_thread(os.read, descriptor, _STDIN_BLOCK_BYTES)
        if not block:
            return
        yield block


async def _wait_until_readable(descriptor: int) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    try:
        loop.add_reader(descriptor, ready.set)
    except OSError:  # epoll refuses /dev/null, and the kqueue of macOS also /dev/tty
        while not select.select([descriptor], [], [], 0)[0]:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(_STDIN_POLL_S)
        return
    try:
        await ready.wait()
    finally:
        loop.remove_reader(descriptor)


async def _store_roots(client: Client, roots: list[Root], problems: Sequence[Problem], options: StoreOptions) -> int:
    """Upload `roots` with a progress bar, and return the exit code. `problems` are those of the unusable sources."""
    keys = [f"{root.key}/" if root.folder else root.key for root in roots]
    name = job_name(keys or [problem.name for problem in problems])
    job = RunningJob("store", name, place=job_name([root.path for root in roots]))
    target_copies, space = await _target_copies_and_space(client)
    report = StoreReport(job, options, target_copies, space)
    for problem in problems:
        report.failed(problem)
    if options.dry_run:
        await _preview(client, roots, report, options)
        return exit_code_of_all(report.errors)
    use_one_heap()  # saves memory and time when many threads allocate large buffers
    count_total = partial(_count_total, roots, options, len(problems))
    try:
        async with shown_job(client, job, "storing", count_total):
            await store_chosen(
                client,
                roots,
                report,
                choices=None,
                min_copies=options.min_copies,
                keep_links=options.keep_links,
                excluded=options.excluded,
                looks_up_files=options.recursive,
            )
    except NotEnoughCopies:
        if report.errors:  # some files did not fit, but the run went on with the others
            report.print_summary(roots)
        raise
    report.print_summary(roots)
    return exit_code_of_all(report.errors)


async def _preview(client: Client, roots: Sequence[Root], report: StoreReport, options: StoreOptions) -> None:
    """List the files that an upload would store, by the same comparison."""
    files = size = 0
    async for found in files_to_store(client, roots, report, keep_links=options.keep_links, excluded=options.excluded):
        out(f"would store {printable(found.path)} as {printable(found.key)}")
        files += 1
        size += found.facts.st_size
    say_routine(f"{counted(files, 'file')} ({format_size(size)}) would be stored; nothing was changed")


async def _count_total(roots: Sequence[Root], options: StoreOptions, unusable_sources: int) -> tuple[int, int]:
    """Return the total size and number of files for the progress bar. Each unusable source counts as a file."""
    should_stop = threading.Event()

    def count() -> tuple[int, int]:
        size_bytes = 0
        files = unusable_sources
        walk_options = Walked(options.keep_links, excluded=options.excluded)
        for item in chain.from_iterable(walk(root, walk_options) for root in roots):
            if should_stop.is_set():
                break
            if isinstance(item, Found):
                size_bytes += item.facts.st_size
            if not isinstance(item, SpecialFile):  # an unreadable file counts too, since it is reported as failed
                files += 1
        return size_bytes, files

    try:
        return await asyncio.to_thread(count)
    finally:
        should_stop.set()  # the process would wait for the thread before it exits


class StoreReport(Report):
    """Progress reporter of `store`: prints failures and single files immediately, and a summary for directories."""

    def __init__(
        self, job: RunningJob, options: StoreOptions, target_copies: Mapping[str, int], space: SpaceForCopies
    ) -> None:
        super().__init__(job, names_special_files=options.verbose or options.dry_run or options.as_json)
        self._options = options
        self._target_copies = target_copies
        self._space = space
        self._files = self._bytes = self._sent = self._unchanged = self._replaced = 0
        self._first_version = math.inf  # of this run
        self._replacing = ""  # the key of the next `stored`, if it has replaced a file

    def replaced(self, found: Found, entry: KeyEntry) -> None:
        if entry.version < self._first_version:  # else a file has changed during the run, and is stored a second time
            self._replacing = found.key

    def stored(self, found: Found, outcome: FileStored) -> None:
        has_replaced, self._replacing = self._replacing == found.key, ""
        self._replaced += has_replaced
        self._first_version = min(self._first_version, outcome.version)
        if self._options.as_json and self._options.recursive:
            out_json(outcome, path=found.path, unchanged=False, replaced=has_replaced)
        elif self._options.as_json or self._options.verbose or not self._options.recursive:
            _print_stored(outcome, found.path, self._options, self._target_copies, self._space)
        self._space.add(outcome, copies_at(self._target_copies, outcome.key))
        self.job.file_done(outcome.key, outcome.size)
        self._files += 1
        self._bytes += outcome.size
        self._sent += outcome.sent_bytes

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        if self._options.as_json:
            outcome = FileStored(
                entry.key,
                entry.version,
                entry.size,
                hash="",
                chunks=entry.chunks,
                new_chunks=0,
                sent_bytes=0,
                copies=entry.copies,
            )
            out_json(outcome, path=found.path, unchanged=True, replaced=False)
        self.job.file_done(entry.key, entry.size, unchanged=True)
        self._unchanged += 1

    def left_out(self, path: str) -> None:
        self.noted(*own_data_note(path))
        self.job.file_skipped(path, "belongs to dfs itself")

    def print_summary(self, roots: Sequence[Root]) -> None:
        """Print the totals of a recursive upload, and mention copies that do not fit."""
        if warning := self._space.warning():
            say(warning)
        if self._options.as_json or not self._options.recursive or not roots:
            return
        keys = ", ".join(printable(root.key) for root in roots)
        sizes = f"{format_size(self._bytes)}, {format_size(self._sent)} of new copies"
        parts = [f"stored {counted(self._files, 'file')}, {sizes}"]
        if self._replaced:
            parts.append(f"{counted(self._replaced, 'file')} replaced")
        if self._unchanged:
            parts.append(f"{counted(self._unchanged, 'file')} unchanged")
        if failed_files := len(self.errors) - self.job.folders_failed:
            parts.append(f"{counted(failed_files, 'file')} not stored")
        if self.job.folders_failed:
            parts.append(unread_text(self.job.folders_failed))
        parts += self.skipped_parts()
        out_routine(f"{keys}: {'; '.join(parts)}")


async def _target_copies_and_space(client: Client) -> tuple[Mapping[str, int], SpaceForCopies]:
    """Return the target number of copies by folder, and the nodes' free space. The report warns of missing copies."""
    target_copies = {"": 0}  # the number for the top folder is unknown unless the node responds
    peers = []
    with contextlib.suppress(DfsError):  # the upload reports any real problem
        listing = await client.copies(sizes=False)
        target_copies |= {folder.path: folder.copies for folder in listing.folders}
        peers = await client.peers()
    return target_copies, SpaceForCopies(peers)


def _print_stored(
    outcome: FileStored, path: str, options: StoreOptions, target_copies: Mapping[str, int], space: SpaceForCopies
) -> None:
    if options.as_json:
        out_json(outcome, path=path, unchanged=False)
        return
    copies = space.copies_text(outcome, copies_at(target_copies, outcome.key))
    out_routine(f"stored {printable(outcome.key)} ({format_size(outcome.size)}, {copies}, version {outcome.version})")
