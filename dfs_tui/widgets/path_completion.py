"""Tab completion, tilde expansion and shell quoting for typed paths. The caller supplies the directory listings."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

import msgspec

from dfs_core.util.format import shell_word

CHOICES_MAX = 200
# A space within quotes does not end a word.
_PARTS = re.compile(r"""(?P<blank> )|\\.?|'[^']*'?|"(?:\\.|[^"\\])*"?|[^ \\'"]+""", re.DOTALL)
ListDirectory = Callable[[str], Sequence[str]]


class Completion(msgspec.Struct, frozen=True):
    """The result of completing a path.

    `text` is the input, extended as far as it is unambiguous. `choices` holds the matching names if there are several.
    """

    text: str
    choices: tuple[str, ...] = ()


def split_path(text: str) -> tuple[str, str, str]:
    """Split a typed path into its directory part as typed, that directory with `~` expanded, and the partial name."""
    kept, slash, start = text.rpartition("/")
    kept += slash
    return kept, expand(kept) or ".", start


def expand(text: str) -> str:
    """Return `text` with a leading `~` replaced by the home directory."""
    return user_home().rstrip("/") + text[1:] if text == "~" or text.startswith("~/") else text


def complete(text: str, list_directory: ListDirectory) -> Completion:
    """Complete a path as a shell does. Hidden names are offered only if the partial name starts with a dot.

    `list_directory` returns the names in a directory, with a trailing slash on subdirectories.
    """
    if text == "~":
        return Completion("~/")
    kept, directory, start = split_path(text)
    names = [name for name in list_directory(directory) if name.startswith(start)]
    if not start.startswith("."):
        names = [name for name in names if not name.startswith(".")]
    names.sort(key=lambda name: (not name.endswith("/"), name.casefold()))
    if not names:
        return Completion(text)
    common = os.path.commonprefix(names)  # noqa: RUF071 - completion needs the prefix character by character
    return Completion(kept + common, tuple(names[:CHOICES_MAX]) if len(names) > 1 else ())


def key_folders(folder: str, keys: Iterable[str]) -> tuple[str, ...]:
    """Return the names of the direct subfolders of `folder` that occur in `keys`, each with a trailing slash.

    `folder` must be empty or end with a slash.
    """
    below = (key[len(folder) :].partition("/") for key in keys if key.startswith(folder))
    return tuple({f"{name}/" for name, slash, _ in below if slash})


class TypedPath(msgspec.Struct, frozen=True):
    """A command line that ends in a path. `before` is the line up to the path, and `text` is the path without
    quotes.
    """

    before: str
    text: str


def typed_path(line: str) -> TypedPath | None:
    """Return the local path being typed at the end of a command such as `store PATH` or `retrieve KEY to PATH`.

    Returns None if the last word of `line` is not a local path argument.
    """
    command, blank, rest = line.lstrip().removeprefix(":").lstrip().partition(" ")
    if not blank or command not in ("store", "put", "retrieve", "get"):
        return None
    start = [0, *(blank.end() for blank in _PARTS.finditer(rest) if blank["blank"])][-1]
    before = rest[:start]
    previous = (split(before) or ("",))[-1]
    if previous == "as" or (command in ("retrieve", "get") and previous != "to"):
        return None
    return TypedPath(f"{command} {before}", _unquoted(rest[start:]))


def _unquoted(word: str) -> str:
    """Remove the shell quoting from a partly typed word, whose last quote may still be open."""
    for closing in ("", "'", '"'):
        try:
            return "".join(shlex.split(word + closing))
        except ValueError:
            continue
    return word


def path_completions(typed: TypedPath, names: Sequence[str]) -> list[CommandCompletion]:
    """Return a completed command line for each matching name. `names` lists the directory of the typed path."""
    found = complete(typed.text, lambda _: names)
    kept = typed.text.rpartition("/")
    paths = [kept[0] + kept[1] + name for name in found.choices] or ([found.text] if found.text != typed.text else [])
    return [CommandCompletion(typed.before + quoted(path)) for path in paths[:COMPLETIONS_MAX]]


def quoted(path: str) -> str:
    """Quote `path` only if it would not parse as a single word, so that a plain path keeps its tilde unquoted."""
    plain = split(path) == (path,) and not any(char in path for char in "'\"\\")
    return path if plain else shell_word(path)


def user_home() -> str:
    """Return the home directory, or "~" if it is unknown (HOME is unset and the user id has no passwd entry)."""
    return os.path.expanduser("~")  # noqa: PTH111 - pathlib raises if there is no home directory


COMPLETIONS_MAX = 50


class CommandCompletion(msgspec.Struct, frozen=True):
    """A suggestion for the command prompt: the whole completed `line`, and a short description in `text`."""

    line: str
    text: str = ""
    shown: str = ""  # if set, displayed instead of `line`
    is_result: bool = False  # whether a search has found it, so that it does not continue the typed text


def split(text: str) -> tuple[str, ...]:
    """Split `text` into words as a shell does. If a quote is not closed, split at whitespace instead."""
    try:
        return tuple(shlex.split(text))
    except ValueError:
        return tuple(text.split())


def free_name(wanted: str, taken: set[str]) -> str:
    """Return `wanted` if it is not in `taken`, or else the first unused name of "name-2.ext", "name-3.ext" and so
    on.
    """
    return next(name for name in numbered(wanted) if name not in taken)


def numbered(name: str) -> Iterator[str]:
    from dfs_core.client.local_files.safe_renames import numbered  # imported late: the splash screen does not need it

    return map(str, numbered(Path(name)))
