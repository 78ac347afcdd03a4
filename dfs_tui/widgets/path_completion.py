"""Typed paths: the home folder and completion. Folders are read by the caller."""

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
ListFolder = Callable[[str], Sequence[str]]


class Completion(msgspec.Struct, frozen=True):
    """`text`: the input completed as far as it is certain. `choices`: the possible next names."""

    text: str
    choices: tuple[str, ...] = ()


def split_path(text: str) -> tuple[str, str, str]:
    """Split the input into the part to keep, the folder on disk, and the beginning of a name."""
    kept, slash, start = text.rpartition("/")
    kept += slash
    return kept, expand(kept) or ".", start


def expand(text: str) -> str:
    """The typed path with the home folder in place of a leading tilde."""
    return user_home().rstrip("/") + text[1:] if text == "~" or text.startswith("~/") else text


def complete(text: str, list_folder: ListFolder) -> Completion:
    """Complete a path as a shell does. Hidden names are proposed only after a dot.

    `list_folder` returns names with a slash after those of folders.
    """
    if text == "~":
        return Completion("~/")
    kept, folder, start = split_path(text)
    names = [name for name in list_folder(folder) if name.startswith(start)]
    if not start.startswith("."):
        names = [name for name in names if not name.startswith(".")]
    names.sort(key=lambda name: (not name.endswith("/"), name.casefold()))
    if not names:
        return Completion(text)
    common = os.path.commonprefix(names)  # noqa: RUF071 - of names, letter by letter, is what completing means
    return Completion(kept + common, tuple(names[:CHOICES_MAX]) if len(names) > 1 else ())


def key_folders(folder: str, keys: Iterable[str]) -> tuple[str, ...]:
    """The folders of keys in `folder` (empty, or ending with a slash), each with a slash at the end."""
    below = (key[len(folder) :].partition("/") for key in keys if key.startswith(folder))
    return tuple({f"{name}/" for name, slash, _ in below if slash})


class TypedPath(msgspec.Struct, frozen=True):
    """`before`: the line up to the path. `text`: the path without quotes."""

    before: str
    text: str


def typed_path(line: str) -> TypedPath | None:
    """The path at the end of a line such as `store PATH` or `retrieve KEY to PATH`; None for other lines."""
    verb, blank, rest = line.lstrip().removeprefix(":").lstrip().partition(" ")
    if not blank or verb not in ("store", "put", "retrieve", "get"):
        return None
    start = [0, *(blank.end() for blank in _PARTS.finditer(rest) if blank["blank"])][-1]
    before = rest[:start]
    behind = (split(before) or ("",))[-1]
    if behind == "as" or (verb in ("retrieve", "get") and behind != "to"):
        return None
    return TypedPath(f"{verb} {before}", _unquoted(rest[start:]))


def _unquoted(word: str) -> str:
    """The text of an unfinished word, which may have an open quote."""
    for closing in ("", "'", '"'):
        try:
            return "".join(shlex.split(word + closing))
        except ValueError:
            continue
    return word


def path_offers(typed: TypedPath, names: Sequence[str]) -> list[CommandCompletion]:
    """Whole lines, one for each of `names` in the typed folder."""
    found = complete(typed.text, lambda _: names)
    kept = typed.text.rpartition("/")
    paths = [kept[0] + kept[1] + name for name in found.choices] or ([found.text] if found.text != typed.text else [])
    return [CommandCompletion(typed.before + quoted(path)) for path in paths[:COMPLETIONS_MAX]]


def quoted(path: str) -> str:
    """Quote a path if it would not be read as one word. A plain path keeps its tilde."""
    plain = split(path) == (path,) and not any(char in path for char in "'\"\\")
    return path if plain else shell_word(path)


def user_home() -> str:
    """The home folder, or "~" if none is known (no HOME, and a user id without an entry)."""
    return os.path.expanduser("~")  # noqa: PTH111 - pathlib raises where there is none


COMPLETIONS_MAX = 50


class CommandCompletion(msgspec.Struct, frozen=True):
    """A completion: the whole line, and a short description."""

    line: str
    text: str = ""
    shown: str = ""  # shown in place of the line


def split(text: str) -> tuple[str, ...]:
    """Split as a shell does; with an unclosed quote, at spaces."""
    try:
        return tuple(shlex.split(text))
    except ValueError:
        return tuple(text.split())


def free_name(wanted: str, taken: set[str]) -> str:
    """`wanted`, or the first free name of "name-2.ext", "name-3.ext" and so on."""
    return next(name for name in numbered(wanted) if name not in taken)


def numbered(name: str) -> Iterator[str]:
    from dfs_core.client.local_writer import numbered  # imported here: the first picture does not need it

    return map(str, numbered(Path(name)))
