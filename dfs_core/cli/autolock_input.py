"""The options and prompts with which a user chooses the passphrase and the key file of a node with autolock."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from dfs_core.cli.options import PATH
from dfs_core.cli.secret_prompt import ask_hidden
from dfs_core.cli.terminal import say, saying_if_slow
from dfs_core.disk.whole_files import FileTooLarge, read_whole
from dfs_core.errors import FileUnusable, InvalidInput

_FILE_BYTES_MAX = 4096


@dataclass(frozen=True, slots=True)
class UnlockOptions:
    """The values of --passphrase, --passphrase-file and --key-file."""

    asks: bool
    passphrase_file: Path | None
    key_file: Path | None

    @property
    def has_passphrase(self) -> bool:
        return self.asks or self.passphrase_file is not None

    def passphrase(self) -> str:
        """Return the passphrase from the file or from the terminal, or "" if none is wanted."""
        if self.passphrase_file is not None:
            return read_passphrase(self.passphrase_file)
        return _ask_for_passphrase() if self.asks else ""


def unlock_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add --passphrase, --passphrase-file and --key-file, and pass them to the command as `unlocking`."""

    @click.option(
        "--passphrase", "asks", is_flag=True, help="Let a passphrase unlock the node, too. A random one is proposed."
    )
    @click.option("--passphrase-file", metavar="FILE", type=PATH, help="Read that passphrase from FILE, once.")
    @click.option(
        "--key-file",
        metavar="FILE",
        type=PATH,
        help="Let the node unlock itself whenever it can read FILE, such as a file on a USB stick.",
    )
    @functools.wraps(command)
    def with_options(asks: bool, passphrase_file: Path | None, key_file: Path | None, **others: Any) -> int:
        if asks and passphrase_file is None and not sys.stdin.isatty():
            raise InvalidInput("--passphrase needs a terminal: in a script, use --passphrase-file FILE")
        return command(unlocking=UnlockOptions(asks, passphrase_file, key_file and key_file.absolute()), **others)

    return with_options


def read_passphrase(path: Path) -> str:
    """Return the new passphrase in a file. Raises a DfsError if the file is unreadable or the passphrase invalid."""
    from dfs_core.autolock.passphrases import check_passphrase
    from dfs_core.util.typed_text import UNDECODED, decode

    try:
        with saying_if_slow(f"waiting for the content of {path}"):
            content = read_whole(path, _FILE_BYTES_MAX)
    except FileTooLarge:
        raise FileUnusable(str(path), "it is too large for a passphrase; did you mean --key-file?") from None
    except OSError as error:
        raise FileUnusable(str(path), f"cannot be read: {error.strerror}") from error
    if UNDECODED.search(text := decode(content)):
        raise FileUnusable(str(path), "it is not UTF-8 text: save it as UTF-8, or give it as --key-file")
    return check_passphrase(text.strip())


def _ask_for_passphrase() -> str:
    from dfs_core.autolock.passphrases import check_passphrase, random_passphrase

    proposed = random_passphrase()
    say(f"a random passphrase for you: {proposed}")
    while True:
        try:
            chosen = check_passphrase(_hidden("Press Enter to take it, or type your own") or proposed)
        except InvalidInput as error:
            say(str(error))
            continue
        if _hidden("Write it down, and type it again") == chosen:
            return chosen
        say("the two passphrases differ")


def _hidden(question: str) -> str:
    answer = ask_hidden(f"{question}: ")
    if not answer:
        raise click.Abort
    return answer.strip()


def warn_about_key_file(key_file: Path | None, data_dir: Path) -> None:
    """Warn if a thief who takes the data directory's disk also gets the key file."""
    if key_file is not None and key_file.stat().st_dev == data_dir.stat().st_dev:
        say("warning: the key file is on the same file system as the node, so a thief would get both")


def warn_if_key_is_not_kept(data_dir: Path) -> None:
    """Warn if a node with autolock will be locked at its next start, even without a reboot."""
    from dfs_core.autolock import key_memory
    from dfs_core.autolock.slots import read_slots

    slots = read_slots(data_dir)
    if slots is not None and key_memory.load(data_dir, slots.key_id) is None:
        say("warning: this machine cannot keep the key in memory, so each start of the node counts as a reboot")


def report_new_node(data_dir: Path, key_file: Path | None) -> None:
    """Say what a node that was just created needs after a reboot, if it has autolock."""
    from dfs_core.autolock.slots import read_slots

    slots = read_slots(data_dir)
    if slots is None:
        return
    if slots.is_cluster_lock:
        say("this node is under the cluster lock: start it before this machine reboots, or it needs the recovery sheet")
        warn_if_key_is_not_kept(data_dir)
        return
    has_passphrase = any(not slot.is_key_file for slot in slots.passphrases)
    ways = "its passphrase or the recovery sheet" if has_passphrase else "the recovery sheet"
    first = "its key file" if key_file else "a running node that it has met"
    say(f"autolock is on: after a reboot, this node needs {first}, or 'dfs-core unlock' with {ways}")
    warn_if_key_is_not_kept(data_dir)
    warn_about_key_file(key_file, data_dir)
