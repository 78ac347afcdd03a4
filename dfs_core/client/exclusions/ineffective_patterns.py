"""Find the lines of an ignore file that are valid, but evidently cannot do what their author meant.

`ignore_file_syntax` judges a line by its text. Here it is compared with the other lines and with the directory. These
lines have a clear meaning, so they stay in effect and only cause a warning.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Sequence

from dfs_core.client.exclusions.excludes import IGNORE_BYTES_MAX, IGNORE_NAME, Rules
from dfs_core.client.exclusions.gitignore_pattern import Pattern
from dfs_core.client.exclusions.ignore_file_syntax import anchor_dot, parse_ignore_file
from dfs_core.client.filename_key_mapping import folders_above, to_nfc
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.symlink_following import open_followed
from dfs_core.util.typed_text import TypingMistake, decode

_WILDCARD = re.compile(r"[*?\[\\]")
_OTHER_SYNTAX = re.compile(r"#include\s|[-+] \S|\^|\.\*\\\..*|.*[\w)]\$$")


def ineffective_lines(path: str) -> list[str]:
    """Return a warning for each such line of the ignore file at `path`. Does blocking I/O."""
    folder = path.rpartition("/")[0] or os.curdir
    with contextlib.suppress(OSError, TypingMistake):  # the walk reports these
        with os.fdopen(open_followed(path, within_root=True), "rb") as file:
            data = file.read(IGNORE_BYTES_MAX)
        patterns = parse_ignore_file(data, folder)
        lines = enumerate((line.strip() for line in to_nfc(decode(data)).split("\n")), 1)
        return [f"{path}, line {number}: {why}" for number, line in lines if (why := _flaw(line, folder, patterns))]
    return []


def _flaw(line: str, folder: str, patterns: Sequence[Pattern]) -> str:
    if _OTHER_SYNTAX.match(line):
        return "this is the syntax of another program, and excludes nothing: write a pattern as in .gitignore"
    if not line or line.startswith("#"):
        return ""
    name = anchor_dot(line).removeprefix("!").strip("/")
    if line.startswith("!"):
        rules = Rules.of_file(folder, patterns)
        for above in reversed(list(folders_above(name))):
            if not _WILDCARD.search(above) and rules.leave_out(f"{folder}/{above}", is_folder=True):
                return f"this has no effect, because all of {above} is excluded: add !/{above}/ and /{above}/* above it"
        return ""
    if name.rpartition("/")[2] == IGNORE_NAME:
        return f"a {IGNORE_NAME} is always uploaded, so that its patterns apply on all machines: remove this line"
    if _WILDCARD.search(name) or not (meant := _meant_path(folder, name, is_folder=line.endswith("/"))):
        return ""
    rules, path = Rules.of_file(folder, patterns), f"{folder}/{meant}"
    if any(rules.leave_out(f"{folder}/{one}", is_folder=True) for one in folders_above(meant)):
        return ""
    if rules.leave_out(path, is_folder=disk.is_dir(path)):
        return ""
    return f"this does not exclude {path}, which is uploaded. To exclude it, write {meant}"


def _meant_path(folder: str, name: str, *, is_folder: bool) -> str:
    """Return the existing path that `name` misses by its case, a final slash or the name of `folder` itself, or ""."""
    first, _, rest = name.partition("/")
    found = _spelled_on_disk(folder, name)
    if found == name:
        return name if is_folder and not disk.is_dir(f"{folder}/{name}") else ""
    is_own_name = rest and first == to_nfc(os.path.abspath(folder).rpartition("/")[2])  # noqa: PTH100 - keeps symlinks
    return found or (_spelled_on_disk(folder, rest) if is_own_name else "")


def _spelled_on_disk(folder: str, name: str) -> str:
    """Return the relative path `name` in the case that it has on disk, or "" if it does not exist in any."""
    parts: list[str] = []
    for part in name.split("/"):
        try:
            names = [to_nfc(one) for one in disk.listdir("/".join((folder, *parts)))]
        except OSError:
            return ""
        parts.append(part if part in names else next((one for one in names if one.casefold() == part.casefold()), ""))
        if not parts[-1]:
            return ""
    return "/".join(parts)
