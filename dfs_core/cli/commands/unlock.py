"""`dfs-core unlock`: give a node with autolock its key, or let its keepers do so."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

import click

from dfs_core.cli.data_dir_access import enter_data_dir
from dfs_core.cli.options import NODE, PATH, node_options, not_empty
from dfs_core.cli.run import NodeSelector, connected, run_async, with_client
from dfs_core.cli.secret_prompt import ask_for_sheet, read_piped
from dfs_core.cli.terminal import out, printable, say, saying_if_slow
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import FileUnusable, InvalidInput, NodeLocked, NodeNotRunning, PeerUnreachable, StoreError

if TYPE_CHECKING:
    from dfs_core.client import Client

T = TypeVar("T")

START_WAIT_S, POLL_S = 20.0, 0.1
ATTEMPTS = 3
_INPUT_BYTES_MAX = 256 * 1024
_NOT_LOCKED = "the node is not locked"
_NO_KEY_MEMORY = "this machine cannot keep the key in memory: start the node first, and then unlock it"


class _Secret(NamedTuple):
    """The user's input. Only the node's slots show whether a file is text or a key file."""

    text: str
    key_file: bytes = b""


@click.command()
@click.argument("node", type=NODE, required=False, callback=not_empty)
@click.option(
    "--file", type=PATH, help="Read the passphrase or the recovery sheet from this file, or use it as the key file."
)
@node_options
def unlock(node: str | None, file: Path | None, where: NodeSelector) -> None:
    """Unlock this machine's node with its passphrase or the recovery sheet, or let the cluster unlock NODE.

    A node with autolock is locked after its machine has been off. Usually another node unlocks it within seconds. If
    none can, type the passphrase or the code on the sheet, or pass it on standard input. The node may be running or
    stopped, and then unlocks the others. For a stopped system service, use sudo.

    The other nodes refuse a node that asks from another network or has been away for too long. If you know that it was
    not stolen, name it as NODE on a running node. It may then ask once within 15 minutes.
    """
    from dfs_core.cli.autolock_scope import selected_nodes

    if node is not None:
        _allow(node, file, where)
    elif where.is_remote:
        raise InvalidInput("a passphrase unlocks only a node on this machine: run this command there, or name the NODE")
    elif (nodes := selected_nodes(where)) != [where]:
        _unlock_local_cluster(nodes, file)
    elif (is_locked := run_async(_is_locked(where))) is None:
        _unlock_stopped(file, where)
    elif is_locked:
        _with_secret(_read_secret(file) if file else None, lambda secret: run_async(_unlock_running(where, secret)))
        out("unlocked")
    else:
        out(_NOT_LOCKED)


def _allow(node: str, file: Path | None, where: NodeSelector) -> None:
    from dfs_core.crypto.recovery import has_code_prefix

    if file is not None:
        raise InvalidInput("--file unlocks the node of this machine: leave out either --file or NODE")
    if has_code_prefix(node) or ("." in node and Path(node).is_file()):
        raise InvalidInput("NODE is the name of another node: give a sheet with --file, or on standard input")
    keepers: list[str] = with_client(where, lambda client: client.allow_unlock(node))
    out(printable(f"{', '.join(keepers)} will unlock {node} when it next asks, within 15 minutes"))


async def _is_locked(where: NodeSelector) -> bool | None:
    """Return whether the node waits for its key, or None if it is not running."""
    try:
        client: Client = await connected(where)
        async with client:
            await client.status()
    except NodeLocked:
        return True
    except NodeNotRunning:
        if where.control:
            raise
        return None
    return False


async def _unlock_running(where: NodeSelector, secret: _Secret) -> None:
    """Unlock the node, and give it some time to start, so that the user's next command finds it."""
    await _send(where, secret)
    await _wait_for_start(where)


async def _send(where: NodeSelector, secret: _Secret) -> None:
    async with await connected(where) as client:
        await client.unlock(secret.text, key_file=secret.key_file)


async def _wait_for_start(where: NodeSelector) -> None:
    import asyncio

    with suppress(TimeoutError), saying_if_slow("waiting for the node to start"):
        async with asyncio.timeout(START_WAIT_S):
            while True:
                with suppress(NodeNotRunning, PeerUnreachable):
                    if await _is_locked(where) is False:
                        return
                await asyncio.sleep(POLL_S)


def _unlock_local_cluster(nodes: list[NodeSelector], file: Path | None) -> None:
    """Unlock each locked node that one secret opens. A node that was added later has no passphrase, only keepers."""
    from dfs_core.autolock import disk_key
    from dfs_core.autolock.slots import read_slots
    from dfs_core.server.autolock.typed_key import key_from_text

    def needs_key(where: NodeSelector) -> bool:
        if (is_locked := run_async(_is_locked(where))) is not None:
            return is_locked
        slots = read_slots(data_dir := enter_data_dir(where.data_dir))
        return slots is not None and not disk_key.available_key(data_dir, slots)

    def unlock_one(where: NodeSelector, secret: _Secret) -> None:
        if where in running:
            run_async(_send(where, secret))
            return
        slots = read_slots(data_dir := enter_data_dir(where.data_dir))
        if slots and not disk_key.unlock(data_dir, key_from_text(slots, *secret)):
            raise StoreError(_NO_KEY_MEMORY)

    def unlock_all(secret: _Secret) -> None:
        refusals = []
        for where in locked:
            try:
                unlock_one(where, secret)
            except InvalidInput as error:
                refusals.append(error)
            except (NodeNotRunning, PeerUnreachable):  # a keeper has just unlocked it, and it is starting
                continue
        if len(refusals) == len(locked):
            raise refusals[0]

    locked = [where for where in nodes if needs_key(where)]
    running = [where for where in locked if run_async(_is_locked(where)) is not None]
    if not locked:
        out("no node of the local cluster is locked")
        return
    _with_secret(_read_secret(file) if file else None, unlock_all)
    for where in locked:
        if where in running:
            run_async(_wait_for_start(where))
        state = "stays locked until it gets the sheet or another node unlocks it" if needs_key(where) else "is unlocked"
        out(printable(f"the node in {where.data_dir} {state}"))


def _unlock_stopped(file: Path | None, where: NodeSelector) -> None:
    from dfs_core.autolock import disk_key
    from dfs_core.server.autolock.typed_key import key_from_text
    from dfs_core.server.recovery.locked_directories import slots_of_stopped

    given = None if file is None else _read_secret(file)  # root reads it before it becomes the node's user
    data_dir = enter_data_dir(where.data_dir)
    slots = slots_of_stopped(data_dir)
    if slots is None:
        raise InvalidInput(f"there is no node with autolock in {data_dir}")
    if disk_key.available_key(data_dir, slots):
        out(_NOT_LOCKED)
    elif disk_key.unlock(data_dir, _with_secret(given, lambda secret: key_from_text(slots, *secret))):
        out("unlocked until this machine is switched off; the node is not running")
    else:
        raise StoreError(_NO_KEY_MEMORY)


def enter_stopped_node(given: Path | None) -> Path:
    """Return the directory as `enter_data_dir` does, for a command that needs its key but takes no recovery sheet.

    On a terminal, this unlocks a locked node. A script runs `unlock` first, unless the machine cannot keep a key in
    memory, as on macOS: the command then reads the sheet from standard input.
    """
    from dfs_core.autolock import key_memory

    data_dir = enter_data_dir(given)
    if sys.stdin.isatty() or not key_memory.exists():
        ask_for_key(data_dir)
    return data_dir


def ask_for_key(data_dir: Path) -> None:
    """Ask for the passphrase or a sheet if this process lacks the directory's disk key, and unlock the node with it."""
    from dfs_core.autolock import disk_key, key_memory
    from dfs_core.server.autolock.typed_key import key_from_text
    from dfs_core.server.recovery.locked_directories import slots_of_stopped

    slots = slots_of_stopped(data_dir)
    if slots is None or disk_key.available_key(data_dir, slots):
        return
    if sys.stdin.isatty():
        say(printable(f"the node in {data_dir} is locked"))
    key = _with_secret(None, lambda secret: key_from_text(slots, *secret))
    disk_key.unlock_for_process(key)
    if key_memory.exists():  # the node's next start may find no keeper either
        key_memory.save(data_dir, key)


def _read_secret(file: Path | None) -> _Secret:
    """Return the passphrase, the key file or the sheet from `file`, a terminal or standard input."""
    if file is not None:
        try:
            with saying_if_slow(f"waiting for the content of {file}"):
                secret = _decode(read_whole(file, _INPUT_BYTES_MAX))
        except OSError as error:
            raise FileUnusable(str(file), f"cannot be read: {error.strerror}") from error
    elif sys.stdin.isatty():
        secret = _Secret(ask_for_sheet("passphrase or recovery code: ", or_passphrase=True))
    else:
        secret = _decode(read_piped("the passphrase or the recovery sheet", _INPUT_BYTES_MAX))
    if not secret.text.strip():
        raise InvalidInput("neither a passphrase nor a recovery sheet was given")
    return secret


def _decode(content: bytes) -> _Secret:
    from dfs_core.autolock.passphrases import KEY_FILE_BYTES_MAX
    from dfs_core.util.typed_text import decode

    text = decode(content, replace=True).replace("\0", "")  # some programs end a secret with a zero byte
    return _Secret(text, content if len(content) <= KEY_FILE_BYTES_MAX else b"")


def _with_secret(given: _Secret | None, attempt: Callable[[_Secret], T]) -> T:
    """Call `attempt` with `given`, or else with the secret from standard input. A terminal may try several times."""
    if given is not None or not sys.stdin.isatty():
        return attempt(given or _read_secret(None))
    for _ in range(ATTEMPTS):
        secret = _read_secret(None)
        try:
            return attempt(secret)
        except InvalidInput as error:
            say(str(error))
    raise InvalidInput(f"the node is still locked after {ATTEMPTS} attempts")
