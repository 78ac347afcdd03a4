"""Parse the user's settings file (TOML): initial view, mouse, images, columns, key bindings, clusters and commands.

An error never keeps the dashboard from starting. It is reported with its line number, and all valid settings still
apply.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePath
from typing import Any

from dfs_core.util.format import shell_word
from dfs_core.util.typed_text import TypingMistake
from dfs_core.util.typed_toml import TomlPath, line_numbers, parse_toml
from dfs_tui.files.folder_listing import FOLDER_COLUMNS
from dfs_tui.files.render import KEY_COLUMNS
from dfs_tui.keymap import (
    ACTIONS,
    DEFAULT_KEY_TABLE,
    USER_COMMANDS,
    VIEW_ALIASES,
    VIEW_NAMES,
    Action,
    KeyTable,
    in_view,
    parse_key,
    shown_keys,
)
from dfs_tui.logs.action_history import ACTIVITY_COLUMNS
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
_FORMER_COLUMNS = {"folders": ("share",)}  # settings files of earlier releases name them; they are ignored
_FORMER_ACTIONS = ("sooner", "later", "tab_before", "tab_after")  # likewise
_CHOICES = {  # for each setting, its name in error messages and its allowed values
    "view": ("view", ("", *VIEW_NAMES, *VIEW_ALIASES)),
    "pictures": ("image protocol", ("auto", "blocks", "kitty", "iterm2", "sixel")),
}
USER_ACTION_PREFIX = "own_"  # the action id of a user command is this prefix followed by the command's number
PLACEHOLDERS = ("key", "node", "cluster", "answer")
_PLACEHOLDER = re.compile(rf"\{{({'|'.join(PLACEHOLDERS)})\}}")
# Programs that pass their arguments to a shell. Values are shell-quoted for them, which is safe only outside of other
# quotes.
_SHELLS = frozenset(("sh", "bash", "dash", "ash", "ksh", "zsh", "fish"))
_SHELL_WRAPPERS = frozenset(("autossh", "rsh", "ssh", "su", "watch"))
# Other programs may do so too (tmux, script, flock, env -S), typically with an argument that is a longer text. A value
# is inserted into such a text only if it has no shell metacharacters. Old versions of scp and rsync pass the text after
# HOST: to a shell.
_LONG_TEXT = re.compile(r"[^\w@%+=:,./-]")
_REMOTE_COPIERS = frozenset(("rsync", "scp"))
_HARMLESS = re.compile(r"[\w@%=:,./][\w@%+=:,./-]*")
_QUOTING = re.compile(r"['\"`\\#]|<<|\$\{")


@dataclass(frozen=True, slots=True)
class UserCommand:
    """A command defined in the user's settings. `run` is the program and its arguments, with placeholders.

    If `question` is set, the user must confirm it first. If `prompt` is set, the user is asked for a text, which
    replaces `{answer}`. If `terminal` is true, the program takes over the terminal until it exits.
    """

    name: str
    run: tuple[str, ...]
    key: str = ""
    views: tuple[str, ...] = ()
    prompt: str = ""
    question: str = ""
    terminal: bool = False

    def needs(self, placeholder: str) -> bool:
        """Return whether the command's arguments or its question use the placeholder, such as "key" for `{key}`."""
        return any(f"{{{placeholder}}}" in text for text in (*self.run, self.question))

    def build_argv(self, values: Mapping[str, str]) -> list[str]:
        """Return the program and its arguments with `values` substituted. A value is never split into several
        arguments.

        Raises ValueError if a value has special characters and the program might pass it to a shell unquoted.
        """
        shell, words = _shell_arguments(self.run), []
        for at, word in enumerate(self.run):
            for name in () if at in shell or self._is_plain(word) else _PLACEHOLDER.findall(word):
                if name != "answer" and values[name] and not _HARMLESS.fullmatch(values[name]):
                    why = "could be run as shell code: make its placeholder a separate argument, or use sh -c"
                    raise ValueError(f"{values[name]!r} {why}")
            words.append(fill_placeholders(word, values, shell_word if at in shell else str))
        return words

    def _is_plain(self, word: str) -> bool:
        """Return whether the argument `word` is simple enough that no program is likely to pass it to a shell."""
        before, _, _ = word.partition("{")
        to_host = ":" in before and any(PurePath(each).name in _REMOTE_COPIERS for each in self.run)
        return not to_host and not _LONG_TEXT.search(_PLACEHOLDER.sub("", word))


def fill_placeholders(text: str, values: Mapping[str, str], quote: Callable[[str], str] = str) -> str:
    """Return `text` with each placeholder replaced by its entry in `values`, passed through `quote`."""
    return _PLACEHOLDER.sub(lambda found: quote(values[found[1]]), text)


def _shell_arguments(words: Sequence[str]) -> frozenset[int]:
    """Return the indexes of the arguments in `words` that a shell will interpret, such as the script of `sh -c`."""
    names = [PurePath(word).name for word in words]
    for at, name in enumerate(names):
        if name in _SHELL_WRAPPERS:
            return frozenset(range(at + 1, len(words)))
        if name in _SHELLS:
            options = [index for index in range(at + 1, len(words)) if re.fullmatch(r"[-+]\w*c\w*", words[index])]
            rest = range(options[0] + 1, len(words)) if options else ()
            return frozenset(next(([index] for index in rest if words[index][:1] not in "-+"), ()))
    return frozenset()


@dataclass(frozen=True, slots=True)
class Settings:
    """The parsed settings file.

    `columns` maps the names of a table's default columns to the names of those to show. `commands` holds the user's
    commands by action id. `mistakes` lists the errors found in the file.
    """

    view: str = ""
    mouse: bool = True
    pictures: str = "auto"
    clusters: Mapping[str, str] = field(default_factory=dict)
    columns: Mapping[tuple[str, ...], tuple[str, ...]] = field(default_factory=dict)
    table: KeyTable = DEFAULT_KEY_TABLE
    commands: Mapping[str, UserCommand] = field(default_factory=dict)
    mistakes: tuple[str, ...] = ()

    def arranged(self, columns: Sequence[Column]) -> tuple[Column, ...]:
        """Return a table's default `columns` filtered and ordered according to the settings."""
        wanted = self.columns.get(tuple(column.name for column in columns))
        by_name = {column.name: column for column in columns}
        return tuple(by_name[name] for name in wanted or _usual_names(columns))


class _Reader:
    """Validates the values of a TOML document and collects the errors with their line numbers."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._lines: dict[TomlPath, int] | None = None
        self.mistakes: list[tuple[int, str]] = []

    def add_error(self, path: TomlPath, why: str) -> None:
        if self._lines is None:
            self._lines = line_numbers(self._text)
        while path and path not in self._lines:
            path = path[:-1]
        self.mistakes.append((self._lines.get(path, 1), why))

    def known_entries(
        self, given: object, path: TomlPath, names: Sequence[str] | None, what: str
    ) -> Iterator[tuple[str, Any]]:
        """Yield the entries of the table `given` whose names are in `names`, and record an error for each other entry.

        If `names` is None, every name is accepted. `what` is the noun for an entry in error messages.
        """
        if not isinstance(given, dict):
            self.add_error(path, f"{path[-1]} must be a TOML table")
            return
        for name, value in given.items():
            if names is None or name in names:
                yield name, value
                continue
            from difflib import get_close_matches  # imported here, because only errors need it

            near = get_close_matches(name, names, 1)
            self.add_error(
                (*path, name), f"there is no {what} {name!r}{f'; did you mean {near[0]!r}?' if near else ''}"
            )

    def check_type(self, value: object, path: TomlPath, like: object) -> bool:
        """Return whether `value` has the same type as `like`, and record an error if not."""
        kinds = {str: "a string in quotes", bool: "true or false", list: "a list of strings"}
        right = type(value) is type(like) and (not isinstance(value, list) or all(isinstance(v, str) for v in value))
        if not right:
            self.add_error(path, f"{path[-1]} must be {kinds[type(like)]}")
        return right


def parse_settings(text: str) -> Settings:
    """Parse the TOML text of a settings file. Errors are returned in `Settings.mistakes`, not raised."""
    try:
        given = parse_toml(text)
    except TypingMistake as mistake:
        return Settings(mistakes=(f"{mistake}; the whole settings file is ignored",))
    reader = _Reader(text)
    names = ("view", "mouse", "pictures", "clusters", "columns", "keys", "commands")
    tables = dict(reader.known_entries(given, (), names, "setting"))
    simple: dict[str, Any] = {}
    if "mouse" in tables and reader.check_type(tables["mouse"], ("mouse",), True):
        simple["mouse"] = tables["mouse"]
    for name, (what, choices) in _CHOICES.items():
        value = tables.get(name, choices[0])
        if reader.check_type(value, (name,), "") and value in choices:
            simple[name] = VIEW_ALIASES.get(value, value) if name == "view" else value
        elif isinstance(value, str):
            reader.add_error((name,), f"there is no {what} {value!r}; choose from {', '.join(filter(None, choices))}")
    places: dict[str, str] = {}
    for name, place in reader.known_entries(tables.get("clusters", {}), ("clusters",), None, ""):
        if (name == "mouse" and isinstance(place, bool)) or (name in _CHOICES and place in _CHOICES[name][1]):
            reader.add_error(("clusters", name), f"{name} is a setting, not a cluster: move it above the first [table]")
        elif reader.check_type(place, ("clusters", name), "") and place.strip():
            places[name] = place
        elif isinstance(place, str):
            reader.add_error(
                ("clusters", name), f"cluster {name} needs HOST:PORT, a data directory or a control socket"
            )
    commands = dict(_commands(reader, tables.get("commands", [])))
    found = Settings(
        **simple,
        clusters=places,
        columns=dict(_columns(reader, tables.get("columns", {}))),
        table=_key_table(reader, tables.get("keys", {}), commands),
        commands=commands,
    )
    return replace(found, mistakes=tuple(f"line {line}: {why}" for line, why in sorted(reader.mistakes)))


def _usual_names(columns: Sequence[Column]) -> list[str]:
    return [column.name for column in columns if not column.optional]


def _columns(reader: _Reader, given: object) -> Iterator[tuple[tuple[str, ...], tuple[str, ...]]]:
    for name, wanted in reader.known_entries(given, ("columns",), tuple(LISTS), "list"):
        usual = tuple(column.name for column in LISTS[name])
        path = ("columns", name)
        if not reader.check_type(wanted, path, []):
            continue
        accepted = (*usual, *_FORMER_COLUMNS.get(name, ()))
        for unknown in [each for each in wanted if each not in accepted]:
            reader.add_error(path, f"the table {name} has no column {unknown!r}; it has {', '.join(usual)}")
        if kept := tuple(dict.fromkeys(each for each in wanted if each in usual)):
            yield usual, kept


def _commands(reader: _Reader, given: object) -> Iterator[tuple[str, UserCommand]]:
    if not isinstance(given, list) or not all(isinstance(each, dict) for each in given):
        reader.add_error(("commands",), "each command must begin with a [[commands]] line")
        return
    like = {"name": "", "run": "", "key": "", "views": [], "prompt": "", "question": "", "terminal": True}
    for number, each in enumerate(given):
        path: TomlPath = ("commands", number)
        values: dict[str, Any] = {}
        for name, value in reader.known_entries(each, path, tuple(like), "setting of a command"):
            if reader.check_type(value, (*path, name), [] if name == "run" and isinstance(value, list) else like[name]):
                values[name] = tuple(value) if isinstance(value, list) else value
        try:
            run = values.get("run", "")
            values["run"] = run if isinstance(run, tuple) else tuple(shlex.split(run))
        except ValueError as error:
            reader.add_error((*path, "run"), f"{str(error).lower()} in 'run'")
            continue
        if not values.get("name") or not values["run"]:
            reader.add_error(path, "a command needs both 'name' and 'run'")
            continue
        if why := _unsafe(values["run"]):
            reader.add_error((*path, "run"), why)
            continue
        if "views" in values:
            values["views"] = tuple(VIEW_ALIASES.get(view, view) for view in values["views"])
        for unknown in [view for view in values.get("views", ()) if view not in VIEW_NAMES]:
            reader.add_error((*path, "views"), f"there is no view {unknown!r}; choose from {', '.join(VIEW_NAMES)}")
        yield f"{USER_ACTION_PREFIX}{number + 1}", UserCommand(**values)


def _unsafe(words: Sequence[str]) -> str:
    """Check the shell scripts among the arguments `words` for quoting that would make a placeholder unsafe.

    Returns an error message, or "" if there is no such quoting.
    """
    for at in _shell_arguments(words):
        if (found := _PLACEHOLDER.search(words[at])) and _QUOTING.search(words[at]):
            return f"shell script {words[at]!r} must not contain quotes, \\, # or ${{; {found[0]} is quoted for you"
    return ""


def _key_table(reader: _Reader, given: object, commands: Mapping[str, UserCommand]) -> KeyTable:
    """Build the key table from the defaults, the [keys] table `given` and the user's commands.

    A key that the user binds is removed from the action that has it by default.
    """
    user_actions = [
        Action(name, "", each.name, " ".join(each.run), each.views or ("keys",) * each.needs("key"), USER_COMMANDS)
        for name, each in commands.items()
    ]
    every = {action.id: action for action in (*ACTIONS, *user_actions)}
    paths: dict[str, TomlPath] = {
        name: ("commands", int(name.removeprefix(USER_ACTION_PREFIX)) - 1, "key") for name in commands
    }
    wanted = [(name, each.key) for name, each in commands.items()]
    names = (*(action.id for action in ACTIONS), *_FORMER_ACTIONS)
    wanted += [each for each in reader.known_entries(given, ("keys",), names, "action") if each[0] in every]
    chosen: dict[str, list[str]] = {}

    def conflicting_action(action: Action, key: str) -> str:
        """Return the id of another action that the user has bound to `key` in a view of `action`, or "" if none."""
        views = set(action.views)
        met = (other for other in chosen if action.views == every[other].views or views & set(every[other].views))
        return next((other for other in met if key in chosen[other]), "")

    def is_taken(action: Action, key: str) -> bool:
        """Return whether `action` would shadow a binding of the user if it kept its default `key`."""
        moved = (every[other] for other in chosen if key in chosen[other] and key not in every[other].keys)
        shadowed = any(in_view(other, view) for other in moved for view in action.views)
        return shadowed or bool(conflicting_action(action, key))

    for name, written in wanted:
        path = paths.get(name, ("keys", name))
        if not reader.check_type(written, path, ""):
            continue
        keys: list[str] = []
        for each in written.split():
            key = parse_key(each)
            if not key:
                reader.add_error(path, f"there is no key {each!r}; keys are written like a, A, /, f5, ctrl+a")
            elif other := conflicting_action(every[name], key):
                reader.add_error(path, f"the key {each} is already bound to {every[other].label}")
            else:
                keys.append(key)
        chosen[name] = keys
    return KeyTable(
        replace(
            action,
            bound=" ".join(chosen.get(name, [key for key in action.keys if not is_taken(action, key)])),
        )
        for name, action in every.items()
    )


def default_settings_text() -> str:
    """Return the text of a settings file with all defaults, for --print-settings."""
    lines = [
        "# Settings of dfs-tui. A setting that is left out keeps its default.",
        "",
        f'view = ""  # view at startup; empty for the last one used. {", ".join(VIEW_NAMES)}',
        "mouse = true  # false leaves the mouse to the terminal, for selecting text",
        'pictures = "auto"  # image protocol: auto (detect it, fall back to blocks), blocks, kitty, iterm2 or sixel',
        "",
        "# More clusters for the list of clusters (w): a name, and HOST:PORT, a data directory or a control socket.",
        "[clusters]",
        '# nas = "nas.lan:7420"',
        "",
        "# The columns of each list in order. Columns that do not fit are hidden.",
        "[columns]",
    ]
    lines += [f"{name} = [{', '.join(map(_quoted, _usual_names(columns)))}]" for name, columns in LISTS.items()]
    lines += [
        "",
        '# Key bindings, written like a, A, /, f5, ctrl+a. Separate several with spaces; use "" for none.',
        "[keys]",
    ]
    lines += [f"{action.id} = {_quoted(shown_keys(action))}  # {action.text}" for action in ACTIONS]
    return "\n".join(lines) + _EXAMPLE


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


_EXAMPLE = """
# Your own commands. {key}, {node} and {cluster} stand for the selection, {answer} for what you type at the prompt.
# A value is never split into several arguments. Inside a longer argument, which the program may pass to a shell, it
# must have no spaces or special characters, except in the script of sh -c. The command runs once for each marked key.
# [[commands]]
# name = "Page through"
# key = "ctrl+e"
# run = "sh -c 'dfs-core cat -- {key} | less'"
# terminal = true            # the program gets the terminal; without this, its output is shown when it ends
# views = ["keys"]           # empty: every view
# prompt = ""                # asks for {answer}
# question = ""              # must be confirmed first, like "Publish {key}?"
"""
