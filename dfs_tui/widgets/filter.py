"""Filtering and sorting of tables.

`Filter` handles the list of keys (`size>1g age<1d`). `RowFilter` handles all other tables, and refers to their columns
by name.
"""

from __future__ import annotations

import operator
import re
from array import array
from collections.abc import Callable, Sequence
from fnmatch import translate
from typing import TYPE_CHECKING, Self, TypeVar

import msgspec
from msgspec.structs import replace

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.natural_order import natural_key
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import EMPTY_CELL, Cell, Column, Row, cell, text_of

if TYPE_CHECKING:
    from dfs_tui.files.key_index import KeyEntryTable


_COMPARISON = re.compile(r"(size|copies|age)(<=|>=|<|>|=)(\d+(?:\.\d+)?)([a-z]*)")
_ON_NODE = re.compile(r"node:(\S+)")
OPERATORS: dict[str, Callable[[float, float], bool]] = {
    "<": operator.lt,
    ">": operator.gt,
    "<=": operator.le,
    ">=": operator.ge,
    "=": operator.eq,
}
_SIZE_UNITS = {"": 1, "b": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}
_SIZE_UNITS |= {f"{unit}ib": value for unit, value in _SIZE_UNITS.items() if len(unit) == 1 and unit != "b"}
_SECONDS = {
    "ms": 0.001,
    "s": 1.0,
    "m": 60.0,
    "min": 60.0,
    "h": 3600.0,
    "d": 86400.0,
    "w": 7 * 86400.0,
    "y": 365 * 86400.0,
}
_AGE_UNITS = {"": 86400.0, **_SECONDS}
_SIZE = re.compile(r"(\d+(?:\.\d+)?)([a-z]*)")


def parse_size(text: str) -> int | None:
    """Parse a size such as 80M, 1.5g or 4096 into bytes. Returns None if `text` is not a size."""
    found = _SIZE.fullmatch(text.strip().casefold().removesuffix("/s"))
    if found is None or found[2] not in _SIZE_UNITS:
        return None
    return int(float(found[1]) * _SIZE_UNITS[found[2]])


# A `KeyEntryTable` column, and a predicate on its value and the current time (seconds since 1970).
Test = tuple[str, Callable[[int, float], bool]]
T = TypeVar("T")


class NamePattern:
    """A filter term with wildcards, such as `*.jpg`. It matches a file's name, or its path if the term has a slash.

    A text that contains the term literally also matches, because names may contain `*` and `?`.
    """

    def __init__(self, term: str) -> None:
        self._term = term.removeprefix("!")
        self._excludes = term.startswith("!")
        self._match = re.compile(translate(f"*/{self._term.lstrip('/')}" if "/" in term else self._term)).match

    @property
    def required(self) -> list[str]:
        """Substrings that every accepted text contains. Searching for them is much faster than matching."""
        return [] if self._excludes else re.findall(r"[^*?]+", self._term.partition("[")[0].lstrip("/"))

    def accepts(self, *texts: str) -> bool:
        """Return whether one of `texts` matches, or for a term with `!`, whether none does."""
        return any(map(self._matches, texts)) != self._excludes

    def _matches(self, text: str) -> bool:
        name = f"/{text}" if "/" in self._term else text.rstrip("/").rpartition("/")[2]
        return self._term in text or self._match(name) is not None


class Filter(msgspec.Struct, frozen=True):
    """A parsed filter for the list of keys. An empty filter matches everything."""

    text: str = ""
    words: tuple[str, ...] = ()
    without: tuple[str, ...] = ()
    fuzzy: tuple[re.Pattern[str], ...] = ()
    tests: tuple[Test, ...] = ()
    nodes: tuple[str, ...] = ()  # nodes that must hold a copy; not checked by `select`, but by `KeyIndex`
    patterns: tuple[NamePattern, ...] = ()
    folder: str | None = None  # match only the names of the files directly in this folder; None for all folders

    def matches_words(self, *texts: str) -> bool:
        """Return whether a name, or the cells of a row, match the filter's words (`word`, `!word`, `~fuzzy`, `*.jpg`).

        Terms that compare a value, such as `size>1g`, are not checked here.
        """
        text = search_form(" ".join(texts))
        return (
            all(word in text for word in self.words)
            and not any(word in text for word in self.without)
            and all(pattern.search(text) for pattern in self.fuzzy)
            and all(pattern.accepts(*map(search_form, texts)) for pattern in self.patterns)
        )

    @property
    def depends_on_values(self) -> bool:
        """Whether the filter tests more than key names, so that a change to an entry can hide or reveal it."""
        return bool(self.tests or self.nodes)

    @property
    def tests_copies(self) -> bool:
        return any(column == "copies" for column, _ in self.tests)

    def select(self, entries: KeyEntryTable, wall_s: float) -> Sequence[int]:
        """Return the positions of the matching entries. `wall_s` is the current time, for age comparisons."""
        accepts: list[Callable[[str], object]] = [*map(_lacks, self.without), *(each.search for each in self.fuzzy)]
        if self.folder is not None:
            depth = self.folder.count("/")
            accepts = [lambda key: key.count("/") == depth, *map(_on_name, [*map(_has, self.words), *accepts])]
        found = entries.search(
            [*self.words, *(part for pattern in self.patterns for part in pattern.required)],
            [*accepts, *(pattern.accepts for pattern in self.patterns)],
            entries.below(self.folder or ""),
        )
        for column, test in self.tests:
            values = array("q", entries.column(column))
            found = array("I", (at for at in found if test(values[at], wall_s)))
        return found

    def __bool__(self) -> bool:
        return bool(self.words or self.without or self.fuzzy or self.patterns or self.tests or self.nodes)


def _on_name(test: Callable[[str], object]) -> Callable[[str], object]:
    return lambda key: test(key.rpartition("/")[2])


def _has(word: str) -> Callable[[str], bool]:
    return lambda text: word in text


def _lacks(word: str) -> Callable[[str], bool]:
    return lambda text: word not in text


def parse(text: str, folder: str | None = None) -> Filter:
    """Parse the text of a filter for the keys in `folder`, or for all keys. Any text is valid."""
    nodes = [part.partition(":")[2] for part in text.casefold().split() if _ON_NODE.fullmatch(part)]
    words, tests = split_terms(
        " ".join(part for part in text.split() if not _ON_NODE.fullmatch(part.casefold())), _comparison
    )
    return replace(words, text=text.strip(), tests=tests, nodes=tuple(nodes), folder=folder)


def split_terms(text: str, comparison: Callable[[str], T | None]) -> tuple[Filter, tuple[T, ...]]:
    """Split a filter text into a `Filter` with its plain words and a tuple of its parsed comparisons.

    `comparison` parses one term, and returns None if the term is not a comparison.
    """
    words: list[str] = []
    without: list[str] = []
    fuzzy: list[re.Pattern[str]] = []
    patterns: list[NamePattern] = []
    tests: list[T] = []
    for part in search_form(text).split():
        test = comparison(part)
        if test is not None:
            tests.append(test)
        elif ("*" in part or "?" in part) and not part.startswith("~"):
            patterns.append(NamePattern(part))
        elif part.startswith("!"):
            if part[1:]:
                without.append(part[1:])
        elif part.startswith("~"):
            if part[1:]:
                fuzzy.append(re.compile(".*?".join(re.escape(char) for char in part[1:]), re.DOTALL))
        else:
            words.append(part)
    return Filter(text.strip(), tuple(words), tuple(without), tuple(fuzzy), patterns=tuple(patterns)), tuple(tests)


def _comparison(part: str) -> Test | None:
    found = _COMPARISON.fullmatch(part)
    if found is None:
        return None
    what, sign, number, unit = found.groups()
    compare = OPERATORS[sign]
    value = float(number)
    if what == "size" and unit in _SIZE_UNITS:
        size = value * _SIZE_UNITS[unit]
        return "size", lambda value, _: compare(value, size)
    if what == "age" and unit in _AGE_UNITS:
        age_s = value * _AGE_UNITS[unit]
        return "mtime_ns", lambda value, wall_s: compare(wall_s - value / 1e9, age_s)
    if what == "copies" and not unit:
        return "copies", lambda copies, _: copies >= 0 and compare(copies, value)
    return None


_NUMBER = re.compile(r"([0-9][0-9,]*(?:\.[0-9]+)?) ?([A-Za-z%]*)(?:/s)?")
_NUMBERS = re.compile(rf"(?:{_NUMBER.pattern}\s*)+")
_SIGNS = re.compile(r"^[^\w+-]+")
Rank = tuple[int, float, str]


class Ordering(msgspec.Struct, frozen=True):
    """A table's sort column and direction. An empty `column` means the table's default order."""

    column: str = ""
    reverse: bool = False

    def clicked(self, column: str, *, numbers: bool) -> Ordering:
        """Return the ordering after a click on the heading of `column`.

        Repeated clicks cycle through sorted, reversed and the default order. If `numbers` is true, the first click
        sorts in descending order.
        """
        if column != self.column:
            return Ordering(column, numbers)
        return Ordering(column, not self.reverse) if self.reverse is numbers else Ordering()

    def reversed_order(self) -> Self:
        """Return this ordering with the direction reversed. The default order is returned unchanged."""
        return replace(self, reverse=not self.reverse) if self.column else self

    def sort(self, ids: Sequence[str], cells: Callable[[str], Row]) -> Sequence[str]:
        """Return `ids` sorted by the displayed values in the sort column.

        Numbers are compared by value, whatever their unit. Empty cells come last in both directions. The sort is
        stable.
        """
        if not self.column:
            return ids
        ranks = {name: rank(column_text(cells(name), self.column)) for name in ids}
        known = [name for name in ids if ranks[name][0] < _UNKNOWN]
        blank = [name for name in ids if ranks[name][0] == _UNKNOWN]
        return [*sorted(known, key=ranks.__getitem__, reverse=self.reverse), *blank]


_UNKNOWN = 2


def column_text(row: Row, column: str) -> str:
    """Return the full text of `column` in `row`, even if the cell is shortened on screen or spans several columns."""
    return text_of(row.get(f"={column}") or row.get(column) or row.get(f">{column}") or EMPTY_CELL)


def parse_quantity(text: str) -> tuple[float, str] | None:
    """Parse a displayed number such as "4.1 MiB" or "3 h 05 min". Returns None if `text` is not a number.

    The result is the value (in bytes for a size, in seconds for a duration) and the first unit as it was written.
    """
    stripped = _SIGNS.sub("", text.strip())
    if not _NUMBERS.fullmatch(stripped):
        return None
    found = _NUMBER.findall(stripped)
    factors = [_SECONDS.get(unit) or _SIZE_UNITS.get(unit.casefold()) or 1.0 for _, unit in found]
    return sum(float(each[0].replace(",", "")) * factor for each, factor in zip(found, factors, strict=True)), found[0][
        1
    ]


def rank(text: str) -> Rank:
    """Return the sort key of a cell's text: numbers first, then words in natural order (n2 before n10), then blanks."""
    stripped = _SIGNS.sub("", text.strip())
    if not stripped or stripped == "-":
        return (_UNKNOWN, 0.0, "")
    number = parse_quantity(stripped)
    if number is not None:
        return (0, number[0], "")
    return (1, 0.0, natural_key(stripped))


RowTest = Callable[[Row], bool]
_COLUMN_TEST = re.compile(r"(!?)([a-z]+)(:|<=|>=|<|>|=)(.+)")
_EDGES = re.compile(r"^\W+|\W+$")  # glyphs before or after a word
_TIME = re.compile(r"(\d+(?:\.\d+)?)(ms|s|min|m|h|d|w|y)")
_ALL = Filter()


class RowFilter(msgspec.Struct, frozen=True):
    """A parsed filter for the rows of a table, applied to their displayed text. An empty filter matches every row.

    Words work as in `Filter`: `word`, `!without`, `~fuzzy`. A comparison refers to a column by its heading or name:
    `chunks>3000`, `bytes>=1g`, `up<5m` and `node=n3` compare the whole cell, and `state:down` searches the cell for a
    word. Columns that are hidden on a narrow screen can be used too.
    """

    text: str = ""
    words: Filter = _ALL
    tests: tuple[RowTest, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.words or self.tests)

    def passes(self, row: Row) -> bool:
        columns = dict.fromkeys(name.lstrip(">=") for name in row)
        return self.words.matches_words(*(column_text(row, name) for name in columns)) and all(
            t(row) for t in self.tests
        )

    def select(self, ids: Sequence[str], cells: Callable[[str], Row]) -> list[str]:
        """Return the ids of the matching rows, in their original order."""
        return [name for name in ids if self.passes(cells(name))]


def parse_rows(text: str, columns: Sequence[Column]) -> RowFilter:
    """Parse the text of a filter for a table with `columns`. Any text is valid."""
    names = {_first_word(column.title): column.name for column in columns} | {
        column.name: column.name for column in columns
    }
    words, tests = split_terms(text, lambda part: _parse_row_test(part, names))
    return RowFilter(text.strip(), words, tests)


def example(columns: Sequence[Column]) -> str:
    """Return placeholder text for the filter field, with examples that use the names of `columns`."""
    numbers = [_first_word(column.title) for column in columns if column.align == "right"]
    hint = "words   !without   ~fzy"
    hint += f"   {_first_word(columns[0].title)}:word" if columns else ""
    return hint + (f"   {numbers[0]}>10" if numbers else "")


def nothing_found(noun: str, text: str) -> list[Cell]:
    """Return the lines to show in place of a table when no row matches the filter `text`."""
    return [
        ((f"No {noun} matches ", ""), (fmt.printable(text), "strong"), (".", "")),
        (),
        cell(f"{KEY_OF['back']} clears the filter", "dim"),
    ]


def _first_word(title: str) -> str:
    """Return the first word of a column heading, in lower case."""
    return next(iter(re.findall(r"[a-z]+", title.casefold())), "")


def _parse_row_test(part: str, names: dict[str, str]) -> RowTest | None:
    found = _COLUMN_TEST.fullmatch(part)
    if found is None or found[2] not in names:
        return None
    column, sign, value = names[found[2]], found[3], found[4]
    inverted = bool(found[1])
    if sign == ":":
        return lambda row: (value not in column_text(row, column).casefold()) is inverted
    if sign == "=" and _bytes(value) is None and not _TIME.fullmatch(value):
        return lambda row: (_EDGES.sub("", column_text(row, column).casefold()) != value) is inverted
    if _bytes(value) is None and not _TIME.fullmatch(value):
        return None
    return lambda row: _compares(column_text(row, column), sign, value) is not inverted


def _compares(cell_text: str, sign: str, value: str) -> bool:
    """Compare `cell_text` with `value` using the operator `sign`.

    The unit in `value` depends on the cell: 5m means five minutes if the cell shows a duration, and otherwise 5 MiB.
    """
    found = parse_quantity(cell_text)
    if found is None:
        return False
    number, unit = found
    time = _TIME.fullmatch(value)
    if unit in _SECONDS:
        bare = _SECONDS[unit] if unit == "ms" else 1.0
        wanted = float(time[1]) * _SECONDS[time[2]] if time is not None else float(_bytes(value) or 0) * bare
        return OPERATORS[sign](number, wanted)
    size = _bytes(value)
    return size is not None and OPERATORS[sign](number, size)


def _bytes(value: str) -> float | None:
    """Parse a number such as 1.5, or a size such as 5m (converted to bytes). Returns None if it is neither."""
    try:
        return float(value)
    except ValueError:
        return parse_size(value)


def search_form(text: str) -> str:
    """Normalise `text` for searching: case-folded, with composed accents, because macOS may store names decomposed."""
    return to_nfc(text).casefold()
