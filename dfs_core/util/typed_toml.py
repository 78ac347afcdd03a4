"""Parse a TOML file that a person typed, and explain its mistakes by line and cause.

The messages of `tomllib` say what the parser expected, such as "Invalid value". Those here say what to change.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Any

from dfs_core.util.typed_text import TypingMistake, check_plain_text, describe_character

_PLACE = re.compile(r"(.*) \(at (?:line (\d+), column (\d+)|end of document)\)", re.DOTALL)
_STRING = re.compile(r""" "(?:[^"\\]|\\.)*" | '[^']*+' """, re.VERBOSE)
_SYNTAX = 'write a setting as name = "value", and begin a comment with #'
_UNCLOSED = "a closing quote is missing: end the value on this line, with the quote that it begins with"
_BACKSLASH = "a backslash is special between double quotes: double it, or put the value in single quotes"
_CAUSES = {  # by the beginning of the message of tomllib
    "Cannot overwrite": "a setting appears twice: delete one of its lines",
    "Cannot declare": "a table appears twice: move its settings below the first header, and delete this one",
    "Unescaped": _BACKSLASH,
    "Invalid hex": _BACKSLASH,
    "Unterminated string": _UNCLOSED,
    "Illegal character '\\n'": _UNCLOSED,
    "Found invalid character '\\n'": _UNCLOSED,
    'Expected "\'"': _UNCLOSED,
    "Unclosed array": 'a list is malformed: write it as ["one", "two"], with quotes, commas and a closing bracket',
    "Expected ']": "a table's header is malformed: write it as [name]",
    "Expected '='": _SYNTAX,
    "Invalid statement": _SYNTAX,
}

TomlPath = tuple[str | int, ...]


def line_numbers(text: str) -> dict[TomlPath, int]:
    """Return the line number of each TOML table and value by its path, such as ("commands", 0, "run").

    Only entries that start a line below their table's header are found; inline tables are not searched.
    """
    found: dict[TomlPath, int] = {}
    tables: Counter[str] = Counter()
    table: TomlPath = ()
    for number, line in enumerate(text.split("\n"), 1):
        name = re.split("[]=#]", line.lstrip(" \t["))[0].strip(" \t\"'")
        if line.lstrip().startswith("["):
            table = (name, tables[name]) if line.lstrip().startswith("[[") else (name,)
            tables[name] += 1
            found[table] = number
        elif "=" in line:
            found.setdefault((*table, name), number)
    return found


def parse_toml(text: str) -> dict[str, Any]:
    """Parse the text of a TOML file, as `typed_text.decode` returns it. Raises TypingMistake if it is invalid."""
    import tomllib  # imported here, because most users of the dashboard have no settings file

    check_plain_text(text)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        lines = text.rstrip("\n").split("\n")
        place = _PLACE.fullmatch(str(error))
        message, number, column = place.groups() if place else (str(error), None, None)
        at = min(int(number or len(lines)), len(lines))
        if not number and message.startswith('Expected "\'"'):  # the parser has searched the rest of the file
            at = max((n for n, line in enumerate(lines, 1) if "'" in line), default=at)
        line = lines[at - 1]
        raise TypingMistake(at, _cause(message, line, int(column or len(line) + 1) - 1)) from None
    except (RecursionError, ValueError):
        raise TypingMistake(1, f"a value in the file is too long or too deeply nested: {_SYNTAX}") from None


def _cause(message: str, line: str, column: int) -> str:
    """Explain the error `message` that tomllib reported at index `column` of `line`."""
    character = line[column : column + 1]
    if character and not character.isprintable() and character != "\t":
        return f"column {column + 1} has the invisible character {describe_character(character)}: delete it"
    if re.search("[“”„‘’«»]", _STRING.sub("", line[:1000]).partition("#")[0]):
        return 'this line has typographic quotes: replace them with straight quotes (")'
    for beginning, cause in _CAUSES.items():
        if message.startswith(beginning):
            return cause
    value = line.partition("=")[2].partition("#")[0].strip()
    if "=" in line and not value:
        return "the value is missing: write it in quotes after the =, or delete the line"
    if value.lower() in ("true", "false") and not value.islower():
        return f"write {value.lower()} in lower case"
    if value.startswith(("'", '"')):
        return "there is text after the closing quote: write one value on each line, and begin a comment with #"
    if message.startswith(("Invalid value", "Invalid date", "Expected newline")):
        is_list = value.startswith("[") or "=" not in line
        return _CAUSES["Unclosed array"] if is_list else 'text must be in quotes: write name = "value"'
    return f"{message}: {_SYNTAX}"
