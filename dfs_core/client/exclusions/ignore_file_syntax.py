"""Turn the lines of a `.dfsignore` file into patterns, including lines that git would silently not match.

A line that excludes nothing sends private files to all machines. So each line keeps the meaning that it has in git, and
also gets the meaning that it evidently has for a reader: `./private` and `private  # mine` exclude `private`. A line
without an evident meaning is an error, and the caller must then upload nothing from the file's directory.
"""

from __future__ import annotations

import os
import re

from dfs_core.client.exclusions.gitignore_pattern import Pattern
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.util.typed_text import NOT_UTF8, UNDECODED, TypingMistake, check_plain_text, decode, unquoted

_MACOS_ICON = "Icon\r"  # the carriage return is part of this file name
_COMMENT = re.compile(r"(?<=\s)(?<!\\ )#+(?:\s|$)")
_INVISIBLE = re.compile("[\u200b\u2060\ufeff]")
_WINDOWS_SEPARATOR = re.compile(r"(?<!\\)\\(?![ #!?\[\]()\\])(?<!^\\(?=[*.$]))")
_IN_A_HOME = re.compile(r"/(?:home|Users)/[^/]+/.")
_REFUSED = (
    (r"\s#\D", "it is unclear whether # begins a comment: put a space after it if so, and otherwise write \\#"),
    (r"^\(\?i\)", "(?i) is not supported: write both cases, as in *.[jJ][pP][gG]"),
    (r"(?<!\\)\{[^{},]*+,[^{}]*+\}", "{a,b} is not supported: write one pattern on each line, or \\{ for a brace"),
    (r"^\*\.\w+[,; ]+\*\.", "this line has several patterns: write one on each line"),
    (r"(?:^|/)\.\.(?:/|$)", "a pattern cannot contain '..': write the path from the directory of this file"),
    (r"^(?:~|\$HOME|[A-Z]:)/.", "a pattern cannot be a full path: write the path from the directory of this file"),
)


def parse_ignore_file(data: bytes, directory: str) -> list[Pattern]:
    """Return the patterns of the ignore file in `directory`, in order. Does blocking I/O.

    Raises TypingMistake if a line is invalid.
    """
    text = decode(data)
    check_plain_text(text, allow_undecoded=True)  # a comment may also follow a pattern
    if data.endswith(b"\n") and not text.endswith("\n"):  # `echo >>` on UTF-16, which then reads as foreign letters
        cause = "this line was added in another encoding: type it again, and save the file as UTF-8"
        raise TypingMistake(text.count("\n") + 1, cause)
    patterns = []
    for number, line in enumerate(to_nfc(text).split("\n"), 1):
        readings = dict.fromkeys((line, *_evident_readings(line, number, directory)))
        patterns += [pattern for reading in readings if (pattern := Pattern.parse(reading)) is not None]
    return patterns


def mistake_in(pattern: str) -> str:
    """Return why an ignore file would refuse a pattern that was given as an option, or "" if it would not."""
    try:
        _evident_readings(re.sub(r"(?<!\\)#", r"\\#", pattern), 1, "")  # an option has no comments
    except TypingMistake as mistake:
        return mistake.cause
    return ""


def anchor_dot(pattern: str) -> str:
    """Replace a leading "./", which matches nothing in git, with the "/" that has the intended meaning."""
    return re.sub(r"^(!?)(?:\./)+", r"\1/", pattern)


def _evident_readings(line: str, number: int, directory: str) -> list[str]:
    """Return what a reader takes the line to mean, in git's syntax. Raises TypingMistake if that is unclear."""
    text = _stripped(_COMMENT.split(_INVISIBLE.sub("", line), maxsplit=1)[0])
    if not text or text.startswith("#") or line == _MACOS_ICON:
        return []
    if UNDECODED.search(text):
        raise TypingMistake(number, NOT_UTF8)
    sign = "!" if text.startswith("!") else ""
    text = unquoted(text.removeprefix(sign).lstrip().removeprefix("(?d)"))  # (?d) is a hint for Syncthing
    text = re.sub(r"/(?:\.?/)+", "/", anchor_dot(_WINDOWS_SEPARATOR.sub("/", text).replace("\xa0", " ")))
    for expression, cause in _REFUSED:
        if re.search(expression, text):
            raise TypingMistake(number, cause)
    if directory and _is_full_path(text, directory):
        raise TypingMistake(number, _REFUSED[-1][1])
    if text.startswith(("#", "!")):  # it was in quotes
        text = f"\\{text}"
    if not text.strip("/"):
        raise TypingMistake(number, "this pattern has no name: add one, or write * for all files")
    if Pattern.parse(text) is None:
        raise TypingMistake(number, "this pattern has an unclosed or invalid [...]: correct it, or write \\[ for a [")
    # In a name such as "[2020] Taxes", the brackets are no character class.
    return [sign + text, sign + re.sub(r"(?<!\\)\[", r"\\[", text)]


def _is_full_path(text: str, directory: str) -> bool:
    """Return whether a pattern is evidently a path from the root of the file system, and so cannot match.

    That the path exists proves nothing: `/tmp` and `/var/log` are common patterns for the directories of a project.
    """
    if not text.startswith("/") or "/" not in text.strip("/"):
        return False
    inside, path = directory.rstrip("/"), f"{text}/"
    own = {to_nfc(os.path.abspath(directory)), to_nfc(os.path.realpath(directory))}  # noqa: PTH100 - keeps symlinks
    if any(path.startswith(f"{one}/") and not disk.lexists(inside + one) for one in own):
        return True
    if disk.lexists(f"{inside}/{text.split('/')[1]}"):  # as in the copy of a whole system
        return False
    places = ("/".join(one.split("/")[:3]) for one in (*own, os.path.expanduser("~")))  # noqa: PTH111 - never raises
    return bool(_IN_A_HOME.match(text)) or any(path.startswith(f"{place}/") for place in places)


def _stripped(text: str) -> str:
    """Remove white space from both ends, except for a trailing space that is escaped."""
    stripped = text.strip()
    return f"{stripped} " if stripped.endswith("\\") and text.lstrip()[len(stripped) :].startswith(" ") else stripped
