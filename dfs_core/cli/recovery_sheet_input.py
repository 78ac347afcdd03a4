"""Read a recovery sheet (the printout of the cluster's secrets) from a file, the command line or standard input."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.cli.secret_prompt import ask_for_sheet, read_piped
from dfs_core.cli.terminal import say, saying_if_slow
from dfs_core.disk import presence
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import FileUnusable, InvalidInput

if TYPE_CHECKING:
    from dfs_core.crypto.recovery import RecoverySheet

SHEET_BYTES_MAX = 8 << 20  # a sheet may be a picture


def read_sheet_file(path: Path | None) -> RecoverySheet:
    """Read the recovery sheet from a file, or from standard input for None and '-'. Raises like `read_sheet`."""
    from dfs_core.crypto.recovery import RecoverySheet, has_code_prefix

    if path is None or str(path) == "-":
        return read_sheet(())
    try:
        with saying_if_slow(f"waiting for the content of {path}"):
            return RecoverySheet.read(read_whole(path, SHEET_BYTES_MAX))
    except OSError as error:
        name = "the sheet" if has_code_prefix(str(path)) else str(path)  # do not echo a secret
        raise FileUnusable(name, f"cannot be read: {error.strerror}") from error


def read_sheet(words: Sequence[str]) -> RecoverySheet:
    """Read the recovery sheet from the SHEET arguments: a file name, the code itself, or standard input ('-' or none).

    Raises InvalidInput if the sheet is empty or malformed, and FileUnusable if the file cannot be read.
    """
    from dfs_core.crypto.recovery import PREFIX, RecoverySheet, has_code_prefix

    if not words or list(words) == ["-"]:
        if sys.stdin.isatty():
            say("type or paste the recovery sheet, then press Enter")
            given: str | bytes = ask_for_sheet("")
        else:
            given = read_piped("the recovery sheet", SHEET_BYTES_MAX)
        if not given.strip():
            raise InvalidInput("no recovery sheet was given: type it on a terminal, or add '< FILE' to the command")
        return RecoverySheet.parse(given) if isinstance(given, str) else RecoverySheet.read(given)
    # A code with three secrets is too long for a file name, and that error would show it.
    is_file = os.path.isfile if has_code_prefix(words[0]) else presence.is_file
    if len(words) == 1 and is_file(Path(words[0])):
        return read_sheet_file(Path(words[0]))
    if len(words) == 1 and not has_code_prefix(words[0]):
        # Do not echo the argument: it may be most of a secret recovery code.
        raise FileUnusable("the sheet", f"no such file, and not a recovery code either (those begin with {PREFIX!r})")
    return RecoverySheet.parse(" ".join(words))
