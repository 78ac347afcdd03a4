"""`dfs-core get` and `cat`: download stored files to disk or to standard output.

Each command checks its options, and `plan_download` turns its arguments into a list of `Download`s. These run one after
the other under one progress bar, each through `_retrieve_file`, `_retrieve_folder` or `_to_stdout`.

Throughout, a `version` of 0 means the current version, or the one that was current at the time `at`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.command_hints import advise_stale_download, plain_key, retyped, with_commands
from dfs_core.cli.missing_key_hints import refuse_folders, warn_if_expired
from dfs_core.cli.options import (
    KEY,
    PLACE,
    RANGE,
    ByteRange,
    WholeNumber,
    at_option,
    complete_download,
    limit_rate_option,
    node_options,
    outside_links_option,
    recursive_option,
    verbose_option,
)
from dfs_core.cli.progress import Report, shown_job
from dfs_core.cli.quiet import out_routine, quiet_option
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, exit_code_of, exit_code_of_all, with_client
from dfs_core.cli.terminal import printable, say
from dfs_core.cli.transfer_arguments import Download, KeyOptions, plan_download
from dfs_core.client import Client, IfExists, Place
from dfs_core.client.filename_key_mapping import file_name
from dfs_core.client.progress.job_progress import job_name
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.client.texts.timespec import empty_at_time_error
from dfs_core.errors import FileThere, InvalidInput, KeyNotFound, NoMajority
from dfs_core.util.format import counted, escaped, format_size

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import Retrieved

STDOUT = "-"

RENAMED_SHOWN = 10

IF_EXISTS_HINT = "to handle existing files, use --if-exists replace, number or skip"
OTHER_PLACE_HINT = "to keep both, name another directory with -o; to replace it, use --if-exists replace"


@click.command()
@click.argument("names", metavar="KEY... [DEST]", nargs=-1, required=True, shell_complete=complete_download)
@click.option(
    "-o",
    "output",
    metavar="PATH",
    type=PLACE,
    help=("Output path; '-' for standard output. Default: the last part of the key, in the current directory."),
)
@recursive_option("Write everything below KEY/ to a directory.")
@verbose_option("With -r, list each file that is written.")
@quiet_option
@click.option("--version", "version", type=WholeNumber(1), help="Retrieve this version (see 'dfs-core history').")
@at_option
@click.option("--range", "part", type=RANGE, help="Byte range: A-B (inclusive), A- or -N (the last N bytes).")
@click.option(
    "--if-exists",
    type=click.Choice([choice.value for choice in IfExists]),
    help="What to do if the file exists. Default: replace if -o names it, else fail.",
)
@outside_links_option
@limit_rate_option
@node_options
def retrieve(
    names: tuple[str, ...],
    output: str | None,
    recursive: bool,
    verbose: bool,
    version: int | None,
    at: datetime | None,
    part: ByteRange | None,
    if_exists: str | None,
    outside_links: bool,
    limit_rate: int | None,
    where: NodeSelector,
) -> int:
    """Retrieve stored files or, with -r, folders. A KEY can be a pattern (see 'dfs-core ls'), or b3:HASH.

    The last of several arguments is the destination DEST, as in cp: a directory if it ends with '/' or exists, and
    otherwise the new name. If it is also a key, nothing is retrieved, and the command for each meaning is shown. With
    -o, all arguments are keys.

    A file appears only once it is complete and verified. If -o names a directory, the file is written into it. To
    resume an interrupted download, repeat the command.

    An existing file is replaced if -o names it. Otherwise (also with DEST, -o DIRECTORY or -r), an
    existing file is kept, and the command fails unless the file already has the stored content.
    --if-exists overrides this: replace, number (save the new file as NAME-2), skip or fail. If the target is a device
    or a pipe, the content is written to it.

    With -r, everything below KEY/ is written to the directory given by -o, which is created if necessary (default: the
    last part of the key, in the current directory). KEY '' means everything. Repeating the command retrieves the
    missing files. With --if-exists replace, it also replaces files whose content, permissions or modification time
    differ. Stored symlinks are restored as symlinks. Those that may lead out of the directory need --outside-links.

    Example: dfs-core get 'Pictures/2024/*.jpg' ~/Desktop/
    """
    is_dest_stdout = output is None and len(names) > 1 and names[-1] == STDOUT
    to_stdout = output == STDOUT or is_dest_stdout
    if if_exists and to_stdout:
        raise click.UsageError("--if-exists has no effect with '-o -', which writes no file")
    _check_version_or_time(version, at)
    if recursive and (version or part or to_stdout):
        raise click.UsageError("-r cannot be combined with --version, --range or '-o -'")
    if recursive and output is None and len(names) == 1 and not plain_key(names[0]):
        commands = {"use the current one": retyped(*names, add=("-o", "."))}
        raise with_commands(InvalidInput("retrieving everything needs a target directory: add -o DIR"), commands)
    if outside_links and not recursive:
        raise click.UsageError("--outside-links needs -r")
    if not recursive:
        refuse_folders(names[0])  # only the first name is certainly a key; a DEST may end with a slash
    # By default, only a file that -o names is replaced (see `_destination`). A DEST may have been meant as a key.
    if if_exists is None and output is None:
        if_exists = IfExists.FAIL.value

    async def retrieve_one(client: Client, job: RunningJob, download: Download) -> int:
        key = download.key
        path = download.output
        if download.is_folder:
            return await _retrieve_folder(client, job, key, path, if_exists, at, outside_links, verbose=verbose)
        if path == STDOUT:
            return await _to_stdout(client, job, key, version or 0, at, part)
        is_output_option = path == output  # the directory of '-o DIR/' must exist
        if path and path.endswith("/") and not is_output_option:  # that of a DEST is created, as in rclone
            await asyncio.to_thread(Path(path).mkdir, parents=True, exist_ok=True)
        return await _retrieve_file(client, job, key, _destination(key, path, if_exists), version or 0, at, part)

    async def run(client: Client) -> int:
        downloads = await plan_download(client, names, output, KeyOptions(recursive, version or 0, at))
        job = _job_of(downloads)
        failure_codes: set[int] = set()
        async with _restoring(client, downloads), _progress_bar(client, job, downloads, version or 0, at, part):
            for download in downloads:
                exit_code = await retrieve_one(client, job, download)
                if exit_code != OK:
                    failure_codes.add(exit_code)
        if not failure_codes:
            return OK
        return failure_codes.pop() if len(failure_codes) == 1 else PARTIAL

    try:
        return with_client(where, run, limit_rate=limit_rate)
    except NoMajority as error:  # a download needs a majority only if it replaces a file
        advise_stale_download(error, *names, is_folder=recursive)
        raise


@click.command()
@click.argument("names", metavar="KEY...", nargs=-1, required=True, type=KEY)
@click.option("--version", "version", type=WholeNumber(1), help="Write this older version.")
@at_option
@click.option("--range", "part", type=RANGE, help="Byte range: A-B (inclusive), A- or -N (the last N bytes).")
@node_options
def cat(
    names: tuple[str, ...], version: int | None, at: datetime | None, part: ByteRange | None, where: NodeSelector
) -> int:
    """Write stored files to standard output. A KEY can be a pattern (see 'dfs-core ls'), or b3:HASH.

    An error can occur after some of the content has been written, so check the exit code.
    """
    _check_version_or_time(version, at)
    refuse_folders(*names)

    async def run(client: Client) -> int:
        downloads = await plan_download(client, names, STDOUT, KeyOptions(version=version or 0, at=at))
        job = _job_of(downloads)
        async with _progress_bar(client, job, downloads, version or 0, at, part):
            for download in downloads:
                await _to_stdout(client, job, download.key, version or 0, at, part)
        return 0

    return with_client(where, run)


def _job_of(downloads: Sequence[Download]) -> RunningJob:
    names = [f"{download.key.rstrip('/')}/" if download.is_folder else download.key for download in downloads]
    outputs = [download.output or "." for download in downloads]
    places = ["standard output" if output == STDOUT else output for output in outputs]
    return RunningJob("retrieve", job_name(names), place=job_name(list(dict.fromkeys(places))))


@contextlib.asynccontextmanager
async def _restoring(client: Client, downloads: Sequence[Download]) -> AsyncIterator[None]:
    """Keep a sync from taking those of several downloads that do not arrive for deleted files."""
    if len(downloads) < 2 or downloads[0].output == STDOUT:
        yield
        return
    from dfs_core.sync.record.begun_restores import restoring  # a single file starts faster without it

    targets = [(_target_of(each), each.key.rstrip("/")) for each in downloads]
    async with restoring((await client.status()).cluster, targets):
        yield


def _target_of(download: Download) -> Path:
    if download.is_folder:
        return _directory_for(download.key, download.output)
    return _destination(download.key, download.output, None).path


def _directory_for(name: str, output: str | None) -> Path:
    return Path(output if output is not None else file_name(name.rstrip("/").rpartition("/")[2]))


def _progress_bar(
    client: Client,
    job: RunningJob,
    downloads: Sequence[Download],
    version: int,
    at: datetime | None,
    part: ByteRange | None,
) -> contextlib.AbstractAsyncContextManager[None]:
    """Return a context that shows the progress of `job`, on the terminal and in dashboards."""

    async def count_total() -> tuple[int, int]:
        size = files = 0
        for download in downloads:
            totals = (await client.folder_totals(download.key, at=at)).totals if download.is_folder else []
            if any(total.files for total in totals):
                size += sum(total.bytes for total in totals)
                files += sum(total.files for total in totals)
                continue
            # The key names one file, which is possible with -r too. An empty range fetches only its metadata.
            async with client.retrieve_stream(download.key, version=version, at=at, start=0, end=0) as file:
                file_size = file.entry.size
            start, end = await _bounds(client, download.key, file.entry.version, part)
            end = file_size if end < 0 else min(end, file_size)
            size += max(end - start, 0)
            files += 1
        return size, files

    to_stdout = any(download.output == STDOUT for download in downloads)
    label = f"retrieving {'everything' if job.name == '/' else escaped(job.name)}"
    return shown_job(client, job, label, count_total, data_on_stdout=to_stdout)


def _check_version_or_time(version: int | None, at: datetime | None) -> None:
    if version and at:
        raise click.UsageError("--version and --at cannot be combined")


def _destination(name: str, output: str | None, if_exists: str | None) -> Place:
    """Return the path that the key `name` is downloaded to, and what to do if that path exists.

    By default, a file that the user named with -o is replaced. A file whose name comes from the key is not, because it
    may be an unrelated file.
    """
    base_name = file_name(name.rpartition("/")[2] or name)
    policy = IfExists(if_exists) if if_exists else None
    if output is None:
        path = Path(base_name)
    elif output.endswith("/") or Path(output).is_dir():
        path = Path(output) / base_name
    else:
        return Place(Path(output), policy or IfExists.REPLACE)
    from dfs_core.client.local_files.substitute_names import SupportedNames  # `cat` starts faster without it

    if path.parent.is_dir():
        path = SupportedNames().of(path)  # the file system may not support the name of the key
    return Place(path, policy or IfExists.FAIL)


async def _bounds(client: Client, name: str, version: int, part: ByteRange | None) -> tuple[int, int]:
    """Return the byte range to request as (start, end). `end` is exclusive, or -1 for the end of the file.

    A request for the last N bytes first queries the file's size.
    """
    if part is None:
        return 0, -1
    if not part.last:
        return part.start, part.end
    async with client.retrieve_stream(name, version=version, start=0, end=0) as file:
        return max(0, file.entry.size - part.last), -1


@asynccontextmanager
async def _keeping_exclusions(target: Place) -> AsyncIterator[None]:
    """Keep the local files excluded that a download to `target` would uncover."""
    from dfs_core.client.exclusions.excludes import is_ignore_file  # `cat` starts faster without these imports

    if not is_ignore_file(target.path.name):
        yield
        return
    from dfs_core.sync.downloaded_rules import DownloadedRules

    async with DownloadedRules(target.if_exists, lambda _, text: say(text)) as rules:
        await rules.protect(target.path)
        yield


async def _retrieve_file(
    client: Client, job: RunningJob, name: str, target: Place, version: int, at: datetime | None, part: ByteRange | None
) -> int:
    """Download one file or range to `target`, print the result, and return the exit code."""
    chosen_version = (await client.version_at(name, at)).version if at else version  # by --at or --version, or 0
    progress = job.file_progress()
    job.started(name)
    start, end = await _bounds(client, name, chosen_version, part)
    try:
        # Pass `at`, and not `chosen_version`, which may come from a stale read. `retrieve_path` trusts a version
        # number, whereas it has a leader confirm `at` before it replaces a file.
        async with _keeping_exclusions(target):
            result = await client.retrieve_path(
                name,
                target.path,
                version=version,
                at=at,
                start=start,
                end=end,
                progress=progress,
                if_exists=target.if_exists,
            )
    except FileThere as error:
        job.file_failed(name, error)
        say(f"{error}; {IF_EXISTS_HINT}")
        replacing = retyped(name, add=("-o", str(target.path)), drop=("--if-exists", "-r"))
        say(f"to replace it: {replacing}")
        return exit_code_of(error)
    size = result.entry.size if result.skipped else result.length
    progress(size)
    job.file_done(name, size, unchanged=result.skipped)
    out_routine(_result_line(result, target))
    if not result.skipped and not chosen_version:  # warn if this is a database whose journal was not retrieved
        # Imported late, because `cat` starts faster without it.
        from dfs_core.client.units.sqlite.stored_journals import missing_journal_warning

        if warning := await missing_journal_warning(client, result.entry, result.path):
            say(warning)
    return 0


def _result_line(result: Retrieved, target: Place) -> str:
    shown_path = target.path  # as the user gave it, whereas `result.path` may be the target of a symlink
    if target.if_exists is IfExists.NUMBER:
        shown_path = shown_path.with_name(result.path.name)
    path = printable(str(shown_path))
    key = printable(result.entry.key)
    if not result.skipped:
        resumed = f", {format_size(result.resumed)} of it from an earlier run" if result.resumed else ""
        replaced = ", existing file replaced" if result.replaced else ""
        return f"retrieved {key} to {path} ({format_size(result.length)}{resumed}){replaced}"
    if target.if_exists is IfExists.FAIL:  # a file with other content would have raised FileThere
        differs = ", but a different mtime or permissions" if result.differs else ""
        return f"skipped {key}: the local file {path} has the same content{differs}"
    return f"skipped {key}: {path} exists"


async def _to_stdout(
    client: Client, job: RunningJob, name: str, version: int, at: datetime | None, part: ByteRange | None
) -> int:
    if at:
        version = (await client.version_at(name, at)).version
    sys.stdout.flush()
    write = functools.partial(os.write, sys.stdout.fileno())
    start, end = await _bounds(client, name, version, part)
    job.started(name)
    result = await client.retrieve_into(
        name, write, version=version, start=start, end=end, progress=job.file_progress()
    )
    job.file_done(name, result.length)
    return 0


async def _retrieve_folder(
    client: Client,
    job: RunningJob,
    name: str,
    output: str | None,
    if_exists: str | None,
    at: datetime | None,
    outside_links: bool,
    *,
    verbose: bool,
) -> int:
    """Download everything below `name`, print a summary, and return the exit code."""
    from dfs_core.client import retrieve_folder  # `cat` starts faster without it
    from dfs_core.util.malloc import use_one_heap

    use_one_heap()  # saves memory and time when many threads allocate large buffers
    await warn_if_expired(client, at)
    prefix = name.rstrip("/")
    target = _directory_for(name, output)
    report = RetrieveReport(job, verbose=verbose)
    policy = IfExists(if_exists or IfExists.FAIL)
    try:
        await retrieve_folder(
            client,
            prefix,
            target,
            report,
            if_exists=policy,
            keep_same=True,  # a local file that has the stored content already is not downloaded again
            at=at,
            outside_links=outside_links,
            leave_base=True,  # record what was written, as the starting point of a later sync
        )
    except KeyNotFound:
        if not prefix:  # the cluster has no files at all
            if at:
                raise empty_at_time_error("") from None
            raise
        try:  # there is no such folder, but `name` may be a file
            place = _destination(name, output, if_exists)
            return await _retrieve_file(client, job, name, place, version=0, at=at, part=None)
        except KeyNotFound:
            if at:
                raise empty_at_time_error(f"{prefix}/") from None
            raise
    _print_folder_summary(report, target, policy)
    return exit_code_of_all(report.errors)


def _print_folder_summary(report: RetrieveReport, target: Path, policy: IfExists) -> None:
    skipped = f"; {report.existing:,} existed already" if report.existing else ""
    if report.differing:
        skipped += f", {report.differing:,} of them with a different mtime or permissions"
    size = format_size(report.bytes)
    out_routine(f"retrieved {counted(report.files, 'file')} to {printable(str(target))} ({size}){skipped}")
    for outcome in report.renamed[:RENAMED_SHOWN]:
        say(
            f"{outcome.entry.key} was written as {outcome.path}: a directory has the same name, or the file system"
            " rejects the name or treats it as equal to another file's name"
        )
    if len(report.renamed) > RENAMED_SHOWN:
        say(f"and {len(report.renamed) - RENAMED_SHOWN:,} more were renamed for the same reason")
    if any(isinstance(error, FileThere) for error in report.errors):
        say(OTHER_PLACE_HINT if policy is IfExists.NUMBER else IF_EXISTS_HINT)


class RetrieveReport(Report):
    """Progress reporter of a folder download: counts the files that were written, skipped or renamed."""

    def __init__(self, job: RunningJob | None = None, *, verbose: bool = False) -> None:
        super().__init__(job)
        self._verbose = verbose
        self.renamed: list[Retrieved] = []
        self.files = self.bytes = self.existing = self.differing = 0

    def retrieved(self, outcome: Retrieved) -> None:
        self.job.file_done(outcome.entry.key, outcome.entry.size, unchanged=outcome.skipped)
        if outcome.renamed:
            self.renamed.append(outcome)
        if outcome.skipped:
            self.job.moved(outcome.entry.size)
            self.existing += 1
            if outcome.differs:
                self.differing += 1
            return
        if self._verbose:
            out_routine(f"retrieved {printable(outcome.entry.key)} to {printable(str(outcome.path))}")
        self.files += 1
        self.bytes += outcome.length
