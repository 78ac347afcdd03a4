"""Runs a verb: connects to a node, and turns every error into one line and an exit code.

Exit codes never change their meaning, because scripts depend on them. docs/cli.md lists them; a test compares the two.
"""

from __future__ import annotations

import atexit
import errno
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

import click

from dfs_core.cli.terminal import say, say_all
from dfs_core.errors import ConfigError, DfsError, InvalidInput, KeyNotFound, NodeNotRunning
from dfs_core.util.startup import all_imported

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from pathlib import Path

    from dfs_core.client.client import Client


OK, PART, USAGE = 0, 1, 2

QUEUED = 17

QUEUED_ARGUMENTS = "dfs_core.queued"  # in click's `Context.meta`: the parsed arguments of a command with --queue

QUEUED_FOR = "DFS_QUEUED_FOR"  # variable of a queued command: the id of the only cluster that it may be sent to

INTERRUPTED, BROKEN_PIPE = 130, 141  # 128 + SIGINT and 128 + SIGPIPE, as shells report them


# error code (errors.py) → exit code
EXIT_CODES: dict[str, int] = {
    "error": 1,
    "invalid": 2,
    "not_found": 3,
    "key_not_found": 3,
    "version_not_found": 3,
    "chunk_not_found": 4,
    "integrity": 4,
    "chunk_corrupt": 4,
    "seal_broken": 4,
    "file_changed": 5,
    "file": 5,
    "file_there": 5,
    "unconfirmed": 16,
    "copies": 6,
    "majority": 7,
    "not_leader": 7,
    "unknown": 8,
    "peer": 9,
    "peer_unreachable": 9,
    "peer_timeout": 9,
    "peer_refused": 9,
    "stale_layout": 9,
    "behind": 9,
    "not_allowed": 10,
    "not_admitted": 10,
    "refused": 10,
    "condemned": 10,
    "changed": 10,
    "store": 11,
    "full": 11,
    "damaged": 11,
    "halted": 11,
    "config": 12,
    "not_running": 13,
    "node_failed": 13,
    "expelled": 15,
    "protocol": 14,
    "hello_refused": 14,
    "cancelled": INTERRUPTED,
}


MEANINGS: dict[int, str] = {
    0: "done",
    1: "several files failed for different reasons, `check` found differences, or another error",
    2: "the command line, a key, a range or an option is invalid",
    3: "no such key, version or transfer",
    4: "data is damaged or lost: no intact copy was found",
    5: "a local file cannot be read or written, exists already, or changed while it was read",
    6: "too few nodes took a copy; nothing was stored",
    7: "no majority of the voters can be reached; nothing was stored",
    8: "the node was lost before it answered; it is safe to store again",
    9: "a node cannot be reached or did not answer in time",
    10: "not allowed, or refused by the cluster",
    11: "a node's folder is full, locked, or not for this version of dfs",
    12: "a setting is missing, malformed or unknown",
    13: "no node is running there, or it did not start",
    14: "the two programs do not speak the same protocol",
    15: "this node was removed, or its folder was copied or restored: it must not be started again",
    16: "`sync` stopped to ask: nearly everything would be removed, or a disk is not mounted; `--yes` goes on",
    QUEUED: "queued, not stored yet: `dfs-core queue` shows when it is",
    INTERRUPTED: "interrupted by Ctrl-C, or the transfer was cancelled",
    BROKEN_PIPE: "the reader of the output went away",
}


WAITS = frozenset((6, 7, 8, 9, 13))  # the same command may succeed later, without anybody changing it


def exit_code_of(error: DfsError) -> int:
    """The exit code of an error."""
    return EXIT_CODES.get(error.code, PART)


def exit_code_of_all(errors: Iterable[DfsError]) -> int:
    """OK without errors, the common code if all are of the same kind, else PART."""
    codes = {exit_code_of(error) for error in errors}
    return codes.pop() if len(codes) == 1 else PART if codes else OK


Result = TypeVar("Result")


_LOOK_S = 0.1  # between two attempts to reach a node that is starting


class Where:
    """Which node a verb talks to. It is looked up when needed, so that `--help` reads no files."""

    def __init__(
        self,
        data_dir: Path | None,
        control: Path | None,
        connect: str | None = None,
        operator_dir: Path | None = None,
    ) -> None:
        self.data_dir, self.control = data_dir, control
        self.connect, self.operator_dir = connect, operator_dir

    @property
    def elsewhere(self) -> bool:
        """Whether the node is reached over TLS, as an operator."""
        named = self.connect or os.environ.get("DFS_CONNECT", "")
        return bool(self.operator_dir or (named and not (self.control or self.data_dir)))


def with_client(
    where: Where, use: Callable[..., Awaitable[Result]], *, patience_s: float = 0.0, fast: bool = False
) -> Result:
    """Connect to the node, run `use(client)` and disconnect. Raises the DfsError of either.

    If the node is not running, wait for up to `patience_s`: it may be starting. `fast`: for a command that runs on. It
    also goes on with any node if the one of --connect ends.
    """

    async def conversation() -> Result:
        async with await _started(where, patience_s, moves=fast) as client:
            all_imported()
            if cluster := os.environ.get(QUEUED_FOR):
                await _check_cluster(client, cluster)
            try:
                return await use(client)
            except KeyNotFound as error:
                from dfs_core.cli.advice import with_advice

                raise await with_advice(client, error) from error

    return run_async(conversation(), fast=fast)


async def _check_cluster(client: Client, cluster: str) -> None:
    found = (await client.status()).cluster
    if found != cluster:
        raise ConfigError(
            f"queued for cluster {cluster[:8]}, and this machine now uses {found[:8]}: to store it there, repeat the"
            " command"
        )


async def _started(where: Where, patience_s: float, *, moves: bool) -> Client:
    import asyncio  # here and below: `--help` needs no event loop

    give_up_at = time.monotonic() + patience_s
    said = False
    while True:
        try:
            return await connected(where, moves=moves)
        except NodeNotRunning as error:
            if time.monotonic() >= give_up_at:
                raise
            if not said:
                say(f"waiting for the node to start ({error})")
                said = True
            await asyncio.sleep(_LOOK_S)


async def connected(where: Where, *, moves: bool = False) -> Client:
    """Connect to the node: over TLS with --connect or --operator-dir, else to a node of this machine.

    `moves`: as for `Client.connect_tls`.
    """
    from dfs_core.client.client import Client
    from dfs_core.paths import Meant, meant_node, operator_dir

    if where.elsewhere:
        address = where.connect or os.environ.get("DFS_CONNECT", "")
        return await Client.connect_tls(where.operator_dir or operator_dir(), address, moves=moves)
    if where.connect:
        raise InvalidInput("--connect cannot be combined with --data-dir or --control: they name different nodes")

    def find() -> Meant:
        return Meant((where.control,), "") if where.control else meant_node(where.data_dir)

    # These small files are read directly: a thread would take longer, and nothing else runs in this loop.
    return await Client._reach(find(), find)


def _fast_loop() -> AbstractEventLoop:
    """For commands that run on: importing it takes longer than most others need."""
    try:
        import uvloop
    except ImportError:
        import asyncio

        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def run_async(main: Coroutine[Any, Any, Result], *, fast: bool = False) -> Result:
    """As asyncio.run, but Ctrl-C does not wait for threads that are blocked in a pipe."""
    import asyncio

    runner = asyncio.Runner(loop_factory=_fast_loop if fast else None)
    result = runner.run(main)  # after an interruption, the process ends without closing the runner
    runner.close()
    return result


def run_command(command: Callable[[], object]) -> int:
    """Run a parsed command. Returns an exit code for every way in which it may end."""
    try:
        code = command()
        sys.stdout.flush()
    except click.exceptions.Exit as ended:
        return ended.exit_code
    except click.exceptions.NoArgsIsHelpError as error:
        say_all(error.format_message())
        return USAGE
    except click.UsageError as error:
        say(_usage_text(error))
        return USAGE
    except (KeyboardInterrupt, click.Abort):
        say("interrupted; run the same command again to continue")
        return INTERRUPTED
    except BrokenPipeError:
        return BROKEN_PIPE
    except DfsError as error:
        if os.environ.get("DFS_DEBUG"):
            raise
        say(str(error))
        return exit_code_of(error)
    except OSError as error:
        if os.environ.get("DFS_DEBUG"):
            raise
        if (
            error.errno == errno.EBADF and error.filename is None
        ):  # `dfs_core.util.startup` has opened the standard streams
            say("this command needs standard input or output, which is closed")
        else:
            say(": ".join(str(part) for part in (error.filename, error.strerror or error) if part))
        return PART
    return code if isinstance(code, int) else OK


def _usage_text(error: click.UsageError) -> str:
    command = error.ctx.command_path if error.ctx else "dfs-core"
    text = error.format_message().rstrip(".").replace("\n\t", " ")
    if "unexpected extra argument" in text and error.ctx and any("-o" in one.opts for one in error.ctx.command.params):
        text += ": a target needs -o"
    if isinstance(error, click.NoSuchOption) and command == "dfs-core":
        text += ": options come after the verb"
    return f"{text}; see '{command} --help'"


def end(code: int) -> NoReturn:
    """End the process with `code`, without waiting for blocked threads and without errors about closed pipes.

    Memory is not freed first, unless other threads are running.
    """
    if code == BROKEN_PIPE:
        os._exit(code)
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except OSError:  # reported before if possible; the interpreter would report it again
        os._exit(code or PART)
    if code != INTERRUPTED and threading.active_count() > 1:
        sys.exit(code)
    if code != INTERRUPTED:
        atexit._run_exitfuncs()
    os._exit(code)
