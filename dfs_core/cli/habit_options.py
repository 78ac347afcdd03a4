"""Translate the options of coreutils, scp, rsync, rclone and S3 clients into those of dfs.

An option is left out only if it asks for what dfs does anyway. An unknown one is kept, so that no command is suggested.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

WITH_VALUE = frozenset(  # options whose value may be the next word
    ("--at", "--exclude", "--exclude-from", "--filter", "--if-exists", "--include", "--links", "--max-delete")
) | {"--min-copies", "--range", "--version", "--expires-in", "--expire", "-name", "-iname", "-type"}

_ANY = {"--dryrun": "--dry-run", "--human-readable": "", "--max-depth": "--depth", "--progress": "", "-P": ""}
_COPY = {"-r": "-r", "-R": "-r", "--recursive": "-r", "-v": "-v", "-p": "", "-P": "", "-f": "", "-a": "-r"}
_KEEP_EXISTING = dict.fromkeys(("-n", "--no-clobber", "--ignore-existing"), "--if-exists skip")
_QUIET = {"-q": "-q", "--only-show-errors": "-q"}
_UPLOAD = _COPY | _QUIET | {"-a": "-r --links keep"}
_BY_COMMAND = {
    "cp": _COPY,
    "mv": _COPY,
    "put": _UPLOAD,
    "store": _UPLOAD,
    "get": _COPY | _QUIET | _KEEP_EXISTING,
    "retrieve": _COPY | _QUIET | _KEEP_EXISTING,
    "share": {"--expires-in": "--for", "--expire": "--for"},
    "sync": dict.fromkeys(("-r", "--recursive", "-v", "--verbose", "-p", "-t"), "")
    | _QUIET
    | {"-a": "--links keep", "-l": "--links keep", "-c": "--checksum", "-n": "--dry-run", "-z": ""},
}
_BY_PROGRAM = {"df": {"-h": ""}, "rsync": {"-n": "--dry-run", "-h": "", "-z": "", "-t": ""}}


def own_words(words: Iterable[str], typed_command: str, command: str) -> list[str]:
    """Return `words`, which were typed after `typed_command`, with the options that `command` has for them."""
    known = _ANY | _BY_COMMAND.get(command, {}) | _BY_PROGRAM.get(typed_command, {})
    found: list[str] = []
    rest = iter(words)
    for word in rest:
        name, equals, value = ("-a" if word == "--archive" else word).partition("=")
        letters = [f"-{letter}" for letter in word[1:]] if word.startswith("-") else []
        if word == "--":
            found += [word, *rest]
        elif word in WITH_VALUE:
            found += [known.get(word, word), *islice(rest, 1)]
        elif name in known:
            found += [*known[name].split(), *[value] * bool(equals)]
        elif letters and letters[0] in known and word[1:].isalpha() and "-o" not in letters:  # -o takes a value
            found += [
                own
                for option in dict.fromkeys(known.get(letter, letter) for letter in letters)
                for own in option.split()
            ]
        else:
            found.append(word)
    return found
