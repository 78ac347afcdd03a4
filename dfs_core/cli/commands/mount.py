"""`dfs-core mount`: show the cluster's files as a read-only directory."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path

import click

from dfs_core.cli import mount_services
from dfs_core.cli.background import run_in_background
from dfs_core.cli.command_hints import plain_key
from dfs_core.cli.copy_arguments import refuse_remote_directory
from dfs_core.cli.options import KEY, PATH, SIZE, at_option, node_options
from dfs_core.cli.run import OK, NodeSelector, connected, run_async
from dfs_core.cli.terminal import out, printable, say
from dfs_core.errors import DfsError
from dfs_core.local.mount_service import plan_for, tied_cluster
from dfs_core.local.service_plan import KEEP_CACHE
from dfs_core.model.ids import check_key
from dfs_core.mount import kept_cache, mount_point, registry, safe_unmount
from dfs_core.mount.session import MountOptions, run_mount
from dfs_core.paths import mount_cache_dir
from dfs_core.util.format import tilde
from dfs_core.util.log_format import stderr_formatter
from dfs_core.util.process_setup import end_imports
from dfs_core.util.service_manager import notify_ready, notify_status

_PATH_VARIABLES = ("DFS_HOME", "DFS_DATA_DIR", "DFS_OPERATOR_DIR")


@click.command()
@click.argument("directory", metavar="DIR", type=PATH)
@click.argument("folder", metavar="[FOLDER]", default="", type=KEY)
@at_option
@click.option("--cache-size", type=SIZE, default="1G", help="Maximum size of the cache on the local disk. Default: 1G.")
@click.option(
    KEEP_CACHE,
    is_flag=True,
    help="Keep the cache, unencrypted, after the mount has ended, so that DIR can be mounted without a connection.",
)
@click.option("--foreground", is_flag=True, help="Stay in the foreground until DIR is unmounted, for use in a service.")
@click.option("--at-login", is_flag=True, help="Mount DIR now and at each login, through a service of your user.")
@click.option("--allow-other", is_flag=True, help="Let all users of this machine read FOLDER, such as a media server.")
@click.option("--system", is_flag=True, help="Mount DIR now and at each boot, through a system service. Needs sudo.")
@click.option(
    "--required-by",
    multiple=True,
    metavar="SERVICE",
    help="With --system: let this service, such as minidlna, run only while DIR is mounted; repeatable.",
)
@node_options
def mount(
    directory: Path,
    folder: str,
    at: datetime | None,
    cache_size: int,
    keep_cache: bool,
    foreground: bool,
    at_login: bool,
    allow_other: bool,
    system: bool,
    required_by: tuple[str, ...],
    where: NodeSelector,
) -> int:
    """Show the cluster's files, or those in FOLDER, in the empty directory DIR. Needs Linux.

    The mount is read-only, and downloads only what programs read. To change files, use 'dfs-core folder add'.
    Without --at and --allow-other, each folder has an unlisted directory .history with its past: .history/2d-ago/,
    .history/2026-12-23/ and .history/versions/NAME/.

    Example: dfs-core mount ~/cluster
    """
    refuse_remote_directory()
    folder = plain_key(folder).rstrip("/")
    folder = folder and check_key(folder)
    directory = safe_unmount.resolve(directory)
    _make_paths_absolute(where)
    modes = {"--system": system, "--at-login": at_login, "--at": at, "--foreground": foreground}
    if (system or at_login) and len(given := [name for name, value in modes.items() if value]) > 1:
        raise click.UsageError(f"{given[0]} cannot be combined with {given[1]}")
    if required_by and not system:
        raise click.UsageError("--required-by needs --system")
    if system and not allow_other:
        raise click.UsageError("--system needs --allow-other, or only root could read the mount")
    if allow_other and not folder:
        raise click.UsageError("--allow-other needs a FOLDER, because every user of this machine can then read it")
    if allow_other:
        os.umask(0o022)  # for new parents of DIR, and for files that were stored without permissions
    if at_login or system:
        from dfs_core.cli import service_setup

        if system:
            service_setup.check_root()
        flags = [*[KEEP_CACHE] * keep_cache, *["--allow-other"] * allow_other]
        arguments = ("--cache-size", str(cache_size), *flags, *where.arguments())
        code = mount_services.install(plan_for(directory, folder, arguments, system=system), required_by)
        if allow_other and code == OK:
            out(_readers_text(directory))
        return code
    node = " ".join((*where.arguments(), *(os.environ.get(name, "") for name in (*_PATH_VARIABLES, "DFS_CONNECT"))))
    cache_dir = mount_cache_dir()
    with _error_to_systemd():
        mount_point.prepare(directory)
        if foreground and where.is_default:
            where.cluster = tied_cluster(directory)
    # Its unit is the only record that a service keeps its cache, and one of 0.17.0 does not pass the option.
    is_keeping_service = foreground and mount_services.keeps_cache(directory)
    options = MountOptions(
        directory, folder, at, cache_dir, cache_size, node, allow_other, keep_cache or is_keeping_service
    )

    def settle_cache() -> None:
        kept_cache.note_wish(options.cache_directory, directory, is_wanted=keep_cache and not is_keeping_service)
        mount_services.delete_unwanted_cache()

    def run(detach: Callable[[], None]) -> int:
        end_imports()
        with _error_to_systemd(), registry.registered(directory, is_remote=where.is_remote):
            run_async(_serve(options, where, detach, settle_cache), fast=True)
        return OK

    return run(notify_ready) if foreground else run_in_background(run)


def _readers_text(directory: Path) -> str:
    """Return a line that says who can read a mount with --allow-other. It does not look into the mount."""
    for parent in reversed(directory.parents):
        if not parent.stat().st_mode & stat.S_IXOTH:
            shown = printable(tilde(str(parent)))
            return f"only users who may enter {shown} can read it; for a service, choose a directory such as /mnt/films"
    return "every user of this machine can read its files, unless their stored permissions forbid that"


@contextmanager
def _error_to_systemd() -> Iterator[None]:
    """Report an error of the block to the systemd that runs this process, so that `status` and `doctor` can show it."""
    try:
        yield
    except (DfsError, OSError) as error:
        notify_status(str(error))
        raise


def _make_paths_absolute(where: NodeSelector) -> None:
    """Resolve the paths that a reconnect uses, because the mount leaves its working directory."""
    where.data_dir = where.data_dir and where.data_dir.absolute()
    where.control = where.control and where.control.absolute()
    where.operator_dir = where.operator_dir and where.operator_dir.absolute()
    for name in _PATH_VARIABLES:
        if (value := os.environ.get(name)) and not value.startswith("~"):
            os.environ[name] = str(Path(value).absolute())


async def _serve(
    options: MountOptions, where: NodeSelector, detach: Callable[[], None], settle_cache: Callable[[], None]
) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            asyncio.get_running_loop().add_signal_handler(number, stop.set)
    logs = logging.StreamHandler(sys.stderr)
    logs.setFormatter(stderr_formatter("dfs-core: %(message)s"))
    logging.basicConfig(handlers=[logs])

    def on_ready(offline: DfsError | None) -> None:
        settle_cache()  # only now: after a mount has failed without a node, --keep-cache may still show the files
        if offline is not None:
            say(f"only cached files can be read until a node responds: {offline}")
        shown = f"{printable(options.folder)}/" if options.folder else "the cluster"
        shown += f" as of {options.at.astimezone():%Y-%m-%d %H:%M:%S}" if options.at else ""
        out(f"{shown} is mounted read-only on {printable(tilde(str(options.directory)))}")
        if options.allow_other:
            out(_readers_text(options.directory))
        sys.stdout.flush()  # in the foreground, a script may be waiting for this line
        detach()

    await run_mount(options, partial(connected, where, moves=True), stop, on_ready)
