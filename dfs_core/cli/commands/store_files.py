"""`dfs-core store`: upload files, directories or standard input to the cluster."""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import stat
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import NamedTuple

import click

from dfs_core.cli.options import (
    KEY,
    WholeNumber,
    exclude_options,
    json_option,
    links_option,
    node_options,
    queue_option,
)
from dfs_core.cli.output import out_json
from dfs_core.cli.progress import ProgressBar, Report
from dfs_core.cli.run import NodeSelector, exit_code_of_all, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import (
    Client,
    FileStored,
    Found,
    KeyEntry,
    Problem,
    Root,
    check_distinct,
    root_of,
    store_roots,
    walk,
)
from dfs_core.client.excludes import Excluded
from dfs_core.client.missing_space import SpaceForCopies
from dfs_core.client.tree import Walked
from dfs_core.errors import DfsError, FileUnusable, InvalidInput
from dfs_core.model.folder_move import copies_at
from dfs_core.model.ids import slash_error
from dfs_core.util.format import counted, escaped, format_size
from dfs_core.util.malloc import use_one_heap

STDIN = "-"

_STDIN_POLL_S = 0.05
_STDIN_BLOCK_BYTES = 1024 * 1024


class StoreOptions(NamedTuple):
    """The parsed options of `dfs-core store`."""

    key: str
    prefix: str
    recursive: bool
    min_copies: int
    as_json: bool
    keep_links: bool = False
    excluded: Excluded = Excluded()


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, type=click.Path(allow_dash=True, readable=False))
@click.option("--key", default="", type=KEY, help="Key to store it under; for one PATH only. Required for '-'.")
@click.option("--prefix", default="", type=KEY, help="Put keys below PREFIX: PREFIX/NAME.")
@click.option("-r", "recursive", is_flag=True, help="Store directories recursively.")
@click.option("--min-copies", type=WholeNumber(1, 10), help="Wait for N durable copies of each chunk.")
@links_option()
@exclude_options
@queue_option
@json_option
@node_options
def store(
    paths: tuple[str, ...],
    key: str,
    prefix: str,
    recursive: bool,
    min_copies: int | None,
    links: str,
    excluded: Excluded,
    queue: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Store files, or standard input with PATH '-' and --key.

    The key of a file is its name: photos/a.jpg is stored as 'a.jpg', or with --prefix P as 'P/a.jpg'. With -r, the key
    of each file is the directory's name followed by the file's path within it. Storing a key again creates a new
    version.

    The command returns when every file is durable on enough nodes. With -r, files that are already stored with the same
    content are skipped, so you can repeat the command after an interruption. Unreadable files are reported and the rest
    are stored; the exit code is then not 0. Files that belong to dfs itself (nodes, secrets, unfinished downloads) are
    skipped. A .dfsignore file, in the syntax of .gitignore, excludes files in its directory.

    Example: dfs-core store -r ~/Pictures
    """
    if excluded != Excluded() and not recursive:
        raise click.UsageError("--exclude, --include and --exclude-caches only apply to directories: add -r")
    if key and prefix:
        raise click.UsageError("--key and --prefix cannot be combined: --key is the whole key")
    if key and len(paths) > 1:
        raise click.UsageError("--key is for one PATH; use --prefix for several")
    if key.endswith("/") and not recursive:
        raise click.UsageError(f"the key of a file cannot end with '/'; to store into a folder, use --prefix {key}")
    if prefix.rstrip("/") and (problem := slash_error(prefix.rstrip("/"))):
        raise InvalidInput(f"--prefix {prefix}: {problem}")
    options = StoreOptions(key, prefix, recursive, min_copies or 0, as_json, links == "keep", excluded)
    for path in paths if queue else ():
        if path != STDIN and not os.path.lexists(path):
            raise FileUnusable(path, "no such file or directory")
    if STDIN in paths:
        if queue:
            raise click.UsageError("'-' (standard input) cannot be queued: store a file")
        if not key:
            raise click.UsageError("'-' (standard input) needs --key")
        return with_client(where, lambda client: _store_stdin(client, options))
    return with_client(where, lambda client: _store_paths(client, paths, options))


async def _store_stdin(client: Client, options: StoreOptions) -> int:
    targets, space = await _targets_and_space(client)
    with ProgressBar(f"storing {escaped(options.key)}") as bar:
        outcome = await client.store_stream(
            _read_stdin(), options.key, min_copies=options.min_copies, progress=bar.set_position
        )
    _print_stored(outcome, STDIN, options, targets)
    space.add(outcome, copies_at(targets, outcome.key))
    if warning := space.warning():
        say(warning)
    return 0


async def _read_stdin() -> AsyncIterator[bytes]:
    """Yield standard input in blocks. A pipe is awaited in the event loop, so that Ctrl-C takes effect immediately."""
    descriptor = sys.stdin.fileno()
    waits = not stat.S_ISREG(os.fstat(descriptor).st_mode)
    while True:
        if waits:
            await _readable(descriptor)
            block = os.read(descriptor, _STDIN_BLOCK_BYTES)
        else:
            block = await asyncio.to_thread(os.read, descriptor, _STDIN_BLOCK_BYTES)
        if not block:
            return
        yield block


async def _readable(descriptor: int) -> None:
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


async def _store_paths(client: Client, paths: Sequence[str], options: StoreOptions) -> int:
    roots: list[Root] = []
    report = StoreReport(options, *await _targets_and_space(client))
    for path in paths:
        try:
            root = root_of(
                path,
                key=options.key,
                prefix=options.prefix,
                recursive=options.recursive,
                keep_links=options.keep_links,
            )
            roots.append(root)
        except DfsError as error:
            report.failed(Problem(path, error))
    check_distinct(roots)
    use_one_heap()
    with ProgressBar("storing") as report.bar:
        counting = asyncio.create_task(_set_total(roots, report.bar, options.excluded)) if report.bar.visible else None
        try:
            await store_roots(
                client,
                roots,
                report,
                min_copies=options.min_copies,
                keep_links=options.keep_links,
                excluded=options.excluded,
            )
        finally:
            if counting is not None:
                counting.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await counting
    report.print_summary(roots)
    return exit_code_of_all(report.errors)


async def _set_total(roots: Sequence[Root], bar: ProgressBar, excluded: Excluded) -> None:
    """Count all files and add up their sizes, and set the result as the total of the progress bar.

    This runs in a thread during the upload, so that it does not delay the start.
    """
    bar.set_total(*await asyncio.to_thread(_bytes_and_files, roots, excluded))


def _bytes_and_files(roots: Sequence[Root], excluded: Excluded) -> tuple[int, int]:
    walk_options = Walked(excluded=excluded)
    size_bytes = files = 0
    for root in roots:
        for item in walk(root, walk_options):
            size_bytes += item.facts.st_size if isinstance(item, Found) else 0
            files += 1
    return size_bytes, files


class StoreReport(Report):
    """Progress reporter of `store`: prints failures and single files immediately, and a summary for directories."""

    def __init__(self, options: StoreOptions, targets: Mapping[str, int], space: SpaceForCopies) -> None:
        super().__init__("storing")
        self._options, self._targets, self._space = options, targets, space
        self._files = self._bytes = self._sent = self._unchanged = 0
        self._left_out: list[str] = []

    def stored(self, found: Found, outcome: FileStored) -> None:
        if self._options.as_json or not self._options.recursive:
            _print_stored(outcome, found.path, self._options, self._targets)
        self._space.add(outcome, copies_at(self._targets, outcome.key))
        self.bar.file_done()
        self._files += 1
        self._bytes += outcome.size
        self._sent += outcome.sent_bytes

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        if self._options.as_json:
            outcome = FileStored(entry.key, entry.version, entry.size, "", entry.chunks, 0, 0, entry.copies)
            out_json(outcome, path=found.path, unchanged=True)
        self.bar.file_done()
        self._unchanged += 1

    def left_out(self, path: str) -> None:
        self._left_out.append(path)

    def print_summary(self, roots: Sequence[Root]) -> None:
        """Print the totals of a recursive upload, and mention skipped files and copies that do not fit."""
        if warning := self._space.warning():
            say(warning)
        if self._left_out:
            more = f" and {len(self._left_out) - 1} more" if len(self._left_out) > 1 else ""
            say(f"skipped because it belongs to dfs itself: {self._left_out[0]}{more}")
        if self._options.as_json or not self._options.recursive or not roots:
            return
        keys = ", ".join(printable(root.key) for root in roots)
        sizes = f"{format_size(self._bytes)}, {format_size(self._sent)} of new copies"
        parts = [f"stored {counted(self._files, 'file')}, {sizes}"]
        if self._unchanged:
            parts.append(f"{counted(self._unchanged, 'file')} unchanged")
        if self.errors:
            parts.append(f"{counted(len(self.errors), 'file')} not stored")
        out(f"{keys}: {'; '.join(parts)}")


async def _targets_and_space(client: Client) -> tuple[Mapping[str, int], SpaceForCopies]:
    """Return the numbers of copies in the form that `copies_at` takes, and the nodes' free space, as far as known."""
    targets, peers = {"": 0}, []
    with contextlib.suppress(DfsError):  # the upload reports any real problem
        targets |= {each.path: each.copies for each in (await client.copies(sizes=False)).folders}
        peers = await client.peers()
    return targets, SpaceForCopies(peers)


def _print_stored(outcome: FileStored, path: str, options: StoreOptions, targets: Mapping[str, int]) -> None:
    if options.as_json:
        out_json(outcome, path=path, unchanged=False)
        return
    copies, target = counted(outcome.copies, "copy"), copies_at(targets, outcome.key)
    if 1 < outcome.copies < target:  # a cluster of one node makes no more copies
        copies = f"{outcome.copies} of {target} copies so far"
    out(f"stored {printable(outcome.key)} ({format_size(outcome.size)}, {copies}, version {outcome.version})")
