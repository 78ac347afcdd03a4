"""The user's settings file: the first view, the mouse, pictures, columns, keys, clusters, and commands of one's own.

It is TOML. A mistake never keeps the dashboard from starting: it is named with its line, and everything else counts.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePath
from typing import Any

from dfs_core.util.format import shell_word
from dfs_tui.files.folders import FOLDER_COLUMNS
from dfs_tui.files.render import KEY_COLUMNS
from dfs_tui.keymap import ACTIONS, OWN_COMMANDS, USUAL, VIEW_NAMES, Action, KeyTable, key_of, shown_keys
from dfs_tui.logs.activity import ACTIVITY_COLUMNS
from dfs_tui.nodes.render import NODE_COLUMNS, NODE_COLUMNS_WIDE
from dfs_tui.peers.render import PEER_COLUMNS
from dfs_tui.repair.state import WORKER_COLUMNS
from dfs_tui.transfers.render import TRANSFER_COLUMNS
from dfs_tui.widgets.cells import Column

LISTS: Mapping[str, Sequence[Column]] = {
    "cluster": NODE_COLUMNS,
    "nodes": NODE_COLUMNS_WIDE,
    "peers": PEER_COLUMNS,
    "keys": KEY_COLUMNS,
    "folders": FOLDER_COLUMNS,
    "transfers": TRANSFER_COLUMNS,
    "repair": WORKER_COLUMNS,
    "activity": ACTIVITY_COLUMNS,
}
_CHOICES = {  # what each is, and its values
    "view": ("view", ("", *VIEW_NAMES)),
    "pictures": ("kind of pictures", ("auto", "blocks", "kitty", "iterm2", "sixel")),
}
OWN = "own_"  # before the number of a command, in the name of its action
PLACEHOLDERS = ("key", "node", "cluster", "answer")
_PLACEHOLDER = re.compile(rf"\{{({'|'.join(PLACEHOLDERS)})\}}")
# Programs that hand their words to a shell: there, a name is quoted, which only works outside of other quotes.
_SHELLS = frozenset(("sh", "bash", "dash", "ash", "ksh", "zsh", "fish"))
_PASSING_ON = frozenset(("autossh", "rsh", "ssh", "su", "watch"))
# There may be other such programs (tmux, script, flock, env -S): they get a longer text, and a name only if it has none
# of the signs that mean something to a shell. Old versions of scp and rsync hand over what follows HOST:.
_LONGER = re.compile(r"[^\w@%+=:,./-]")
_TO_HOSTS = frozenset(("rsync", "scp"))
_HARMLESS = re.compile(r"[\w@%=:,./][\w@%+=:,./-]*")
_QUOTING = re.compile(r"['\"`\\#]|<<|\$\{")


@dataclass(frozen=True, slots=True)
class OwnCommand:
    """A command of the user. `run`: the program and its arguments, with placeholders.

    `question` must be answered with yes, and `prompt` with a text, which is `{answer}`. With `terminal`, the program
    gets the whole terminal until it ends.
    """

    name: str
    run: tuple[str, ...]
    key: str = ""
    views: tuple[str, ...] = ()
    prompt: str = ""
    question: str = ""
    terminal: bool = False

    def needs(self, placeholder: str) -> bool:
        """Does it act on this?"""
        return any(f"{{{placeholder}}}" in text for text in (*self.run, self.question))

    def words(self, values: Mapping[str, str]) -> list[str]:
        """The program and its arguments. Each value is one argument, or a part of one, whatever it contains.

        ValueError: the program might read a name as something else, and run a part of it.
        """
        shell, words = _shell_texts(self.run), []
        for at, word in enumerate(self.run):
            for name in () if at in shell or self._is_plain(word) else _PLACEHOLDER.findall(word):
                if name != "answer" and values[name] and not _HARMLESS.fullmatch(values[name]):
                    why = "could be read as a command there: make it an argument of its own, or use sh -c"
                    raise ValueError(f"{values[name]!r} {why}")
            words.append(filled_in(word, values, shell_word if at in shell else str))
        return words

    def _is_plain(self, word: str) -> bool:
        """Whether it is no text that another program could hand to a shell."""
        before, _, _ = word.partition("{")
        to_host = ":" in before and any(PurePath(each).name in _TO_HOSTS for each in self.run)
        return not to_host and not _LONGER.search(_PLACEHOLDER.sub("", word))


def filled_in(text: str, values: Mapping[str, str], quote: Callable[[str], str] = str) -> str:
    """The text with these values in place of the placeholders."""
    return _PLACEHOLDER.sub(lambda found: quote(values[found[1]]), text)


def _shell_texts(words: Sequence[str]) -> frozenset[int]:
    """The positions of the words that a shell reads as a part of a program."""
    names = [PurePath(word).name for word in words]
    for at, name in enumerate(names):
        if name in _PASSING_ON:
            return frozenset(range(at + 1, len(words)))
        if name in _SHELLS:
            options = [place for place in range(at + 1, len(words)) if re.fullmatch(r"[-+]\w*c\w*", words[place])]
            rest = range(options[0] + 1, len(words)) if options else ()
            return frozenset(next(([place] for place in rest if words[place][:1] not in "-+"), ()))
    return frozenset()


@dataclass(frozen=True, slots=True)
class Settings:
    """`columns`: by the names of a list's usual columns, those to show. `commands`: by the name of their action."""

    view: str = ""
    mouse: bool = True
    pictures: str = "auto"
    clusters: Mapping[str, str] = field(default_factory=dict)
    columns: Mapping[tuple[str, ...], tuple[str, ...]] = field(default_factory=dict)
    table: KeyTable = USUAL
    commands: Mapping[str, OwnCommand] = field(default_factory=dict)
    mistakes: tuple[str, ...] = ()

    def arranged(self, columns: Sequence[Column]) -> tuple[Column, ...]:
        """The columns of a list as the user wants them."""
        wanted = self.columns.get(tuple(column.name for column in columns))
        by_name = {column.name: column for column in columns}
        return tuple(by_name[name] for name in wanted) if wanted else tuple(columns)


Place = tuple[str | int, ...]


def lines_of(text: str) -> dict[Place, int]:
    """The line of each table and value by its place: ("keys", "store"), ("commands", 0, "run").

    Only what begins a line and has its table's heading above is found.
    """
    found: dict[Place, int] = {}
    tables: Counter[str] = Counter()
    table: Place = ()
    for number, line in enumerate(text.splitlines(), 1):
        name = re.split("[]=#]", line.lstrip(" \t["))[0].strip(" \t\"'")
        if line.lstrip().startswith("["):
            table = (name, tables[name]) if line.lstrip().startswith("[[") else (name,)
            tables[name] += 1
            found[table] = number
        elif "=" in line:
            found.setdefault((*table, name), number)
    return found


class _Reader:
    """Takes from a document what is right, and notes what is wrong."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._lines: dict[Place, int] | None = None
        self.mistakes: list[tuple[int, str]] = []

    def wrong(self, place: Place, why: str) -> None:
        if self._lines is None:
            self._lines = lines_of(self._text)
        while place and place not in self._lines:
            place = place[:-1]
        self.mistakes.append((self._lines.get(place, 1), why))

    def known(self, given: object, place: Place, names: Sequence[str] | None, what: str) -> Iterator[tuple[str, Any]]:
        """The entries of a table with these names; None: with any."""
        if not isinstance(given, dict):
            self.wrong(place, f"{place[-1]} must be a table")
            return
        for name, value in given.items():
            if names is None or name in names:
                yield name, value
                continue
            from difflib import get_close_matches  # only mistakes need it

            near = get_close_matches(name, names, 1)
            self.wrong((*place, name), f"there is no {what} {name!r}{f'; did you mean {near[0]!r}?' if near else ''}")

    def value(self, value: object, place: Place, like: object) -> bool:
        """Is the value of this kind?"""
        kinds = {str: "a text in quotes", bool: "true or false", list: "a list of texts"}
        right = type(value) is type(like) and (not isinstance(value, list) or all(isinstance(v, str) for v in value))
        if not right:
            self.wrong(place, f"{place[-1]} must be {kinds[type(like)]}")
        return right


def understood(text: str) -> Settings:
    """The settings in a TOML text. Mistakes are in `Settings.mistakes`."""
    import tomllib  # most users have no such file

    try:
        given = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        why, _, place = str(error).partition(" (at ")
        line = place.removeprefix("line ").partition(",")[0] if place.startswith("line ") else text.count("\n") + 1
        return Settings(mistakes=(f"line {line}: {why}; all settings have their defaults",))
    reader = _Reader(text)
    names = ("view", "mouse", "pictures", "clusters", "columns", "keys", "commands")
    tables = dict(reader.known(given, (), names, "setting"))
    simple: dict[str, Any] = {}
    if "mouse" in tables and reader.value(tables["mouse"], ("mouse",), True):
        simple["mouse"] = tables["mouse"]
    for name, (what, choices) in _CHOICES.items():
        value = tables.get(name, choices[0])
        if reader.value(value, (name,), "") and value in choices:
            simple[name] = value
        elif isinstance(value, str):
            reader.wrong((name,), f"there is no {what} {value!r}; there are {', '.join(filter(None, choices))}")
    places: dict[str, str] = {}
    for name, place in reader.known(tables.get("clusters", {}), ("clusters",), None, ""):
        if reader.value(place, ("clusters", name), "") and place.strip():
            places[name] = place
        elif isinstance(place, str):
            reader.wrong(("clusters", name), f"where is {name}? HOST:PORT, a data folder or a control socket")
    commands = dict(_commands(reader, tables.get("commands", [])))
    found = Settings(
        **simple,
        clusters=places,
        columns=dict(_columns(reader, tables.get("columns", {}))),
        table=_key_table(reader, tables.get("keys", {}), commands),
        commands=commands,
    )
    return replace(found, mistakes=tuple(f"line {line}: {why}" for line, why in sorted(reader.mistakes)))


def _columns(reader: _Reader, given: object) -> Iterator[tuple[tuple[str, ...], tuple[str, ...]]]:
    for name, wanted in reader.known(given, ("columns",), tuple(LISTS), "list"):
        usual = tuple(column.name for column in LISTS[name])
        place = ("columns", name)
        if not reader.value(wanted, place, []):
            continue
        for odd in [each for each in wanted if each not in usual]:
            reader.wrong(place, f"{name} has no column {odd!r}; it has {', '.join(usual)}")
        if kept := tuple(dict.fromkeys(each for each in wanted if each in usual)):
            yield usual, kept


def _commands(reader: _Reader, given: object) -> Iterator[tuple[str, OwnCommand]]:
    if not isinstance(given, list) or not all(isinstance(each, dict) for each in given):
        reader.wrong(("commands",), "each command begins with [[commands]]")
        return
    like = {"name": "", "run": "", "key": "", "views": [], "prompt": "", "question": "", "terminal": True}
    for number, each in enumerate(given):
        place: Place = ("commands", number)
        values: dict[str, Any] = {}
        for name, value in reader.known(each, place, tuple(like), "setting of a command"):
            if reader.value(value, (*place, name), [] if name == "run" and isinstance(value, list) else like[name]):
                values[name] = tuple(value) if isinstance(value, list) else value
        try:
            run = values.get("run", "")
            values["run"] = run if isinstance(run, tuple) else tuple(shlex.split(run))
        except ValueError as error:
            reader.wrong((*place, "run"), f"{str(error).lower()} in what to run")
            continue
        if not values.get("name") or not values["run"]:
            reader.wrong(place, "a command needs a name, and what to run")
            continue
        if why := _unsafe(values["run"]):
            reader.wrong((*place, "run"), why)
            continue
        for odd in [view for view in values.get("views", ()) if view not in VIEW_NAMES]:
            reader.wrong((*place, "views"), f"there is no view {odd!r}; there are {', '.join(VIEW_NAMES)}")
        yield f"{OWN}{number + 1}", OwnCommand(**values)


def _unsafe(words: Sequence[str]) -> str:
    """Why a name would not reach the program as one argument; empty if it does."""
    for at in _shell_texts(words):
        if (found := _PLACEHOLDER.search(words[at])) and _QUOTING.search(words[at]):
            return f"a shell reads {words[at]!r}: write no quotes, \\, # or ${{ there; {found[0]} is quoted by itself"
    return ""


def _key_table(reader: _Reader, given: object, commands: Mapping[str, OwnCommand]) -> KeyTable:
    """All actions with the keys that the user gave them. Such a key is taken from the action that usually has it."""
    own = [
        Action(name, "", each.name, " ".join(each.run), each.views or ("keys",) * each.needs("key"), 15, OWN_COMMANDS)
        for name, each in commands.items()
    ]
    every = {action.id: action for action in (*ACTIONS, *own)}
    places: dict[str, Place] = {name: ("commands", int(name.removeprefix(OWN)) - 1, "key") for name in commands}
    wanted = [(name, each.key) for name, each in commands.items()]
    wanted += reader.known(given, ("keys",), tuple(action.id for action in ACTIONS), "action")
    chosen: dict[str, list[str]] = {}

    def rival(action: Action, key: str) -> str:
        """The action that the user gave this key in the same views."""
        views = set(action.views)
        met = (other for other in chosen if action.views == every[other].views or views & set(every[other].views))
        return next((other for other in met if key in chosen[other]), "")

    for name, written in wanted:
        place = places.get(name, ("keys", name))
        if not reader.value(written, place, ""):
            continue
        keys: list[str] = []
        for each in written.split():
            key = key_of(each)
            if not key:
                reader.wrong(place, f"there is no key {each!r}; keys are written like a, A, /, f5, ctrl+a")
            elif other := rival(every[name], key):
                reader.wrong(place, f"{each} is the key of {every[other].label} already")
            else:
                keys.append(key)
        chosen[name] = keys
    return KeyTable(
        replace(action, bound=" ".join(chosen.get(name, [key for key in action.keys if not rival(action, key)])))
        for name, action in every.items()
    )


def printed() -> str:
    """A settings file with all defaults."""
    lines = [
        "# Settings of dfs-tui. A line that is left out has its default.",
        "",
        f'view = ""  # the first view; empty: the last one. {", ".join(VIEW_NAMES)}',
        "mouse = true  # false: the terminal itself selects text",
        'pictures = "auto"  # what the terminal can draw, else blocks; or one of blocks, kitty, iterm2, sixel',
        "",
        "# More clusters for the list (w): a name, and HOST:PORT, a data folder or a control socket.",
        "[clusters]",
        '# nas = "nas.lan:7420"',
        "",
        "# The columns of each list in their order. What does not fit is left out.",
        "[columns]",
    ]
    lines += [f"{name} = [{', '.join(_quoted(column.name) for column in columns)}]" for name, columns in LISTS.items()]
    lines += ["", '# Keys are written like a, A, /, f5, ctrl+a; several with spaces, "" for none.', "[keys]"]
    lines += [f"{action.id} = {_quoted(shown_keys(action))}  # {action.text}" for action in ACTIONS]
    return "\n".join(lines) + _EXAMPLE


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


_EXAMPLE = """
# Commands of your own. {key}, {node} and {cluster} are the selected ones, {answer} is what you type at the prompt.
# Each is one argument, whatever it contains. In a longer text, which the program may hand to a shell, it must have no
# spaces or special signs, unless that text is for sh -c. With marked keys, the command runs once for each.
# [[commands]]
# name = "Page through"
# key = "ctrl+e"
# run = "sh -c 'dfs-core cat -- {key} | less'"
# terminal = true            # the program gets the terminal; without this, its output is shown when it ends
# views = ["keys"]           # empty: every view
# prompt = ""                # asks for {answer}
# question = ""              # must be confirmed first, like "Publish {key}?"
"""
