"""Highlight the text of a preview, in the terminal's ANSI colours so that it suits every theme.

Each move of the cursor in Files highlights a file, so lines are highlighted only as they are taken.
"""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import lru_cache

from pygments.lexer import Lexer  # type: ignore[import-untyped]
from pygments.lexers import find_lexer_class, get_all_lexers, get_lexer_for_filename  # type: ignore[import-untyped]
from rich.syntax import Syntax

from dfs_tui.widgets.cells import Cell, Span, SpanStyle

_THEME = Syntax.get_theme("ansi_dark")


def highlighted_lines(name: str, text: str) -> Iterator[Cell]:
    """Yield the lines of `text`, which is the printable content of the file `name`."""
    spans: list[Span] = []
    for token, value in _lexer_for(name.rpartition("/")[2], text).get_tokens(text):
        style: SpanStyle = _THEME.get_style_for_token(token) or ""
        for number, part in enumerate(value.split("\n")):
            if number:
                yield tuple(spans)
                spans = []
            if spans and spans[-1][1] == style:  # some lexers yield each character of plain text by itself
                spans[-1] = (spans[-1][0] + part, style)
            elif part:
                spans.append((part, style))


def _lexer_for(name: str, text: str) -> Lexer:
    """Return the lexer for a file. Pygments' own search reads the metadata of all installed packages each time."""
    languages = {language for pattern, language in _patterns(name.rpartition(".")[2]) if fnmatchcase(name, pattern)}
    if len(languages) > 1:  # the content decides
        return get_lexer_for_filename(name, text, stripnl=False)
    return find_lexer_class(languages.pop() if languages else "Text only")(stripnl=False)


@lru_cache(maxsize=64)
def _patterns(extension: str) -> list[tuple[str, str]]:
    """Return the patterns of file names that may match a name with this extension, each with its language."""
    found = []
    for language, _aliases, patterns, _types in get_all_lexers(plugins=False):
        for pattern in patterns:
            ending = pattern.rpartition(".")[2]
            if ending == extension or not ending.isalnum():
                found.append((pattern, language))
    return found
