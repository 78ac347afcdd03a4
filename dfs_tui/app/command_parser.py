"""The dashboard's command line: the table of commands, parsing and completion.

Every command behaves like the corresponding key binding and asks for the same confirmations. Words are split as in a
shell, except that an unclosed quote is an ordinary character. A command that opens a view accepts a cluster and a
filter: `keys /photos @nas` shows the keys of the cluster `nas` that match `photos`, and `transfers failed /raw` shows
the failed transfers that match `raw`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from fnmatch import translate
from typing import Literal

import msgspec
from msgspec.structs import replace

from dfs_core.client import IfExists
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.texts.change_preview_text import survival
from dfs_core.util.format import shell_word
from dfs_tui.files.actions import COPIES_OFFERED
from dfs_tui.keymap import VIEW_ALIASES, VIEW_NAMES
from dfs_tui.nodes.new_node_form import OPTIONS, parse_add_arguments
from dfs_tui.repair.state import ALL_WORKERS, WORKER_ACTIONS, parse_worker_request
from dfs_tui.transfers.drop_handler import DROP_MODES
from dfs_tui.transfers.render import STATE_FILTERS
from dfs_tui.widgets.path_completion import COMPLETIONS_MAX, CommandCompletion, split

Actions = Literal["action", "worker", "link"]  # kinds with several words, each completed separately
Kind = (
    Literal["", "key", "node", "path", "words", "theme", "sort", "cluster", "place", "state", "drop", "limit"] | Actions
)


class CommandSpec(msgspec.Struct, frozen=True):
    """The definition of a command. `takes` is the kind of its arguments, and `min_args` how many it requires."""

    name: str
    usage: str
    text: str
    takes: Kind = ""
    min_args: int = 0


COMMANDS: tuple[CommandSpec, ...] = (  # descriptions have at most 40 characters, to fit 80 columns
    CommandSpec("store", "store [PATH ...] [--exclude '*.tmp'] [as DIR/]", "store files or folders", "path"),
    CommandSpec(
        "retrieve", "retrieve [KEY] [to PATH] [--if-exists skip]", "download a file, or all of photos/*", "key"
    ),
    CommandSpec("open", "open", "open the last retrieved file"),
    CommandSpec("rm", "rm [KEY]", "delete a file, or all of photos/*", "key"),
    CommandSpec("mv", "mv [KEY] to KEY", "rename or move a file or a folder", "key", 2),
    CommandSpec("cp", "cp [KEY] to KEY", "copy a file or a folder to another name", "key", 2),
    CommandSpec("copies", "copies KEY N", "set how many copies a folder or file has", "key", 2),
    CommandSpec("drop", "drop [ask|instant]", "ask before storing dropped files, or not", "drop"),
    CommandSpec("history", "history [KEY]", "list the versions of a file", "key"),
    CommandSpec("keys", "keys [/FILTER] [@CLUSTER]", "list the files, optionally filtered", "words"),
    CommandSpec("logs", "logs [/FILTER] [@CLUSTER]", "show the log, optionally filtered", "words"),
    CommandSpec("up", "up [N]", "run N nodes on this machine", "words"),
    CommandSpec("node", "node ACTION [NODE ...]", "add, start, stop, kill, drain, rm, ...", "action", 1),
    CommandSpec("at", "at TIME", "show past files (TIME: '2d ago', a date)", "words", 1),
    CommandSpec("trash", "trash", "show the deleted files that can be restored"),
    CommandSpec("sort", "sort COLUMN", "sort the files", "sort", 1),
    CommandSpec("theme", "theme NAME", "change the colour theme", "theme", 1),
    CommandSpec("cluster", "cluster [LABEL]", "show the overview, or switch clusters", "cluster"),
    CommandSpec("chaos", "chaos [30s] [SEED]", "test the cluster by killing random nodes", "words"),
    CommandSpec("attach", "attach PLACE", "open a cluster: HOST:PORT, path or demo", "place", 1),
    CommandSpec("nodes", "nodes [/FILTER]", "list the nodes, optionally filtered"),
    CommandSpec("peers", "peers [ACTION FROM TO]", "connections: ban, allow, disconnect", "link"),
    CommandSpec("transfers", "transfers [STATE] [/FILTER]", "transfers: active, queued, done, failed", "state"),
    CommandSpec("repair", "repair [rate 80M]", "show repair, or limit its rate (0: none)", "limit"),
    CommandSpec("workers", "workers [ACTION WORKER [NODE]]", "pause, resume or throttle workers", "worker"),
    CommandSpec("scrub", "scrub [NODE]", "check all chunks for damage now", "node"),
    CommandSpec("recovery", "recovery", "show and confirm the recovery sheet"),
    CommandSpec("settings", "settings", "show and change the cluster's settings"),
    CommandSpec("alerts", "alerts", "add, test and remove receivers of alerts"),
    CommandSpec("collect", "collect", "run garbage collection now"),
    CommandSpec("space", "space", "show what uses the disk space"),
    CommandSpec("free", "free", "free up space: see what can be deleted"),
    CommandSpec("verify", "verify [KEY]", "check every copy of a file for damage", "key"),
    CommandSpec("demo", "demo", "open a temporary cluster of five nodes"),
    CommandSpec("timeline", "timeline [/FILTER]", "show events since a node went offline"),
    CommandSpec("activity", "activity [/FILTER]", "list your actions in this dashboard"),
    CommandSpec("folders", "folders [/FILTER]", "list the synced folders"),
    CommandSpec("gateways", "gateways [/FILTER]", "list S3 gateways and access keys"),
    CommandSpec("clusters", "clusters [/FILTER]", "list all clusters; enter opens one"),
    CommandSpec("freeze", "freeze", "freeze the screen, or resume"),
    CommandSpec("copy", "copy", "copy the selected row, or a part of it"),
    CommandSpec("text", "text", "show what you copied, to select it"),
    CommandSpec("undo", "undo", "undo the last deletion, move or copy"),
    CommandSpec("redo", "redo", "redo what was undone"),
    CommandSpec("guide", "guide", "restart the first-minute guide"),
    CommandSpec("help", "help", "list all key bindings"),
    CommandSpec("quit", "quit", "quit the dashboard"),
)
BY_NAME: Mapping[str, CommandSpec] = {spec.name: spec for spec in COMMANDS}
ALIASES: Mapping[str, str] = {
    "q": "quit", "put": "store", "get": "retrieve", "delete": "rm", "remove": "rm",
    "filter": "keys", "connect": "attach", "cop": "copy", "upload": "store", "download": "retrieve",
    "rename": "mv", "move": "mv", **VIEW_ALIASES,
}  # fmt: skip
# The subcommands of `node`, with the ids of their actions in the keymap.
NODE_ACTIONS: Mapping[str, str] = {
    "add": "add",
    "start": "start",
    "stop": "stop",
    "restart": "restart",
    "kill": "kill",
    "drain": "drain",
    "undrain": "drain",
    "unlock": "unlock",
    "log": "node_log",
    "remove": "remove_node",
    "rm": "remove_node",
}
IF_EXISTS = "--if-exists"
EXCLUDE, EXCLUDE_CACHES = "--exclude", "--exclude-caches"
FILE_EXISTS_CHOICES: Mapping[str, IfExists] = {  # the values of --if-exists in dfs-core, except for its default
    "number": IfExists.NUMBER,
    "skip": IfExists.SKIP,
    "replace": IfExists.REPLACE,
    "overwrite": IfExists.REPLACE,
}
INHERIT_COPIES = "--default"
LINK_ACTIONS = ("disconnect", "ban", "allow")


class InvalidCommand(Exception):
    """The line is not a valid command. The message explains what was expected."""


class Command(msgspec.Struct, frozen=True):
    """A parsed command."""

    spec: CommandSpec
    words: tuple[str, ...]
    rest: str  # the arguments as they were typed
    cluster: str = ""  # label of the cluster; empty for the cluster on screen
    filter: str = ""  # filter of the view

    @property
    def line(self) -> str:
        filtered = f"/{self.filter}" if self.filter else ""
        parts = (self.spec.name, self.rest, filtered, f"@{self.cluster}" if self.cluster else "")
        return " ".join(part for part in parts if part)

    def without_exclusions(self) -> tuple[Command, Excluded]:
        """Return the command without its `--exclude PATTERN` and `--exclude-caches` options, and the exclude rules."""
        words, patterns = list(self.words), []
        while EXCLUDE in words:
            at = words.index(EXCLUDE)
            patterns += words[at + 1 : at + 2]
            del words[at : at + 2]
        left = tuple(word for word in words if word != EXCLUDE_CACHES)
        return replace(self, words=left), Excluded(tuple(patterns), caches=len(left) < len(words))

    def split_at(self, by: str) -> tuple[tuple[str, ...], str]:
        """Split the arguments at the keyword `by`, such as "as" in `a.txt b.txt as photos/`.

        Returns the words before the keyword and the one word after it. If `by` is not the second-to-last word, returns
        all words and "".
        """
        if len(self.words) > 1 and self.words[-2] == by:
            return self.words[:-2], self.words[-1]
        return self.words, ""

    def without_if_exists(self) -> tuple[Command, IfExists]:
        """Return the command without its `--if-exists CHOICE` option, and the choice (IfExists.NUMBER by default)."""
        if IF_EXISTS not in self.words:
            return self, IfExists.NUMBER
        at = self.words.index(IF_EXISTS)
        return replace(self, words=self.words[:at] + self.words[at + 2 :]), FILE_EXISTS_CHOICES[self.words[at + 1]]


class CompletionSources(msgspec.Struct, frozen=True):
    """The candidate values for completing each kind of command argument."""

    keys: Collection[str] = ()
    nodes: Sequence[str] = ()
    themes: Sequence[str] = ()
    clusters: Sequence[str] = ()
    locations: Sequence[str] = ()  # addresses of clusters
    sorts: Sequence[str] = ()
    workers: Sequence[str] = ()


def parse_command(text: str) -> Command:
    """Parse a command line, with or without the leading colon. Raises InvalidCommand if it is not valid."""
    line = text.strip().removeprefix(":").strip()
    name, _, rest = line.partition(" ")
    name, rest = name.casefold(), rest.strip()
    spec = BY_NAME.get(ALIASES.get(name, name))
    if spec is None:
        near = [each for each in BY_NAME if name and each.startswith(name)]
        if len(near) != 1:
            hint = f"; did you mean {' or '.join(near[:3])}?" if near else "; the empty line lists all commands"
            raise InvalidCommand(f"There is no command '{name}'{hint}" if name else "Type a command, or choose a row.")
        spec = BY_NAME[near[0]]
    rest, cluster = _without_cluster(rest) if spec.name in VIEW_NAMES else (rest, "")
    rest, filtered = _without_filter(spec, rest) if spec.name in VIEW_NAMES else (rest, "")
    words = split(rest)
    if len(words) < spec.min_args:
        raise InvalidCommand(f"{spec.name} needs more arguments: {spec.usage}")
    if words and words[-1] in _NEEDS_MORE.get(spec.name, ()):
        raise InvalidCommand(f"'{words[-1]}' needs a value after it: {spec.usage}")
    if spec.name == "retrieve" and IF_EXISTS in words:
        if words.count(IF_EXISTS) > 1:
            raise InvalidCommand(f"{IF_EXISTS} was given twice, but takes only one value.")
        choice = words[words.index(IF_EXISTS) + 1 :][:1]
        if not choice or choice[0] not in FILE_EXISTS_CHOICES:
            raise InvalidCommand(f"{IF_EXISTS} must be one of number, skip, replace.")
    elif spec.name == "node":
        if words[0] not in NODE_ACTIONS:
            raise InvalidCommand(f"Unknown node action '{words[0]}': use one of {', '.join(NODE_ACTIONS)}.")
        if words[0] == "add" and isinstance(parsed := parse_add_arguments(words[1:]), str):
            raise InvalidCommand(parsed)
    elif spec.name in ("mv", "cp"):
        if "to" not in words:
            raise InvalidCommand(f"Write 'to' before the new name: {spec.usage}")
        new = len(words) - words[::-1].index("to")
        words = (*words[:new], " ".join(words[new:]))
    elif spec.name == "copies" and words[-1] != INHERIT_COPIES and not re.fullmatch("[1-9][0-9]?", words[-1]):
        raise InvalidCommand(f"In '{spec.usage}', N is 1 to 99, or {INHERIT_COPIES} for the parent folder's number.")
    elif spec.name == "workers" and words:
        request = parse_worker_request(words)
        if isinstance(request, str):
            raise InvalidCommand(request)
    elif spec.name == "peers" and words and (words[0] not in LINK_ACTIONS or len(words) != 3):
        raise InvalidCommand(f"Give an action ({', '.join(LINK_ACTIONS)}) and two nodes, like 'peers ban n1 n3'.")
    elif spec.takes == "" and words:
        raise InvalidCommand(f"{spec.name} takes no arguments.")
    return Command(spec, words, rest, cluster, filtered)


def command_or_none(text: str) -> Command | None:
    """Parse a command line. Returns None if it is not valid."""
    try:
        return parse_command(text)
    except InvalidCommand:
        return None


_NEEDS_MORE: Mapping[str, tuple[str, ...]] = {
    "store": ("as", EXCLUDE),
    "retrieve": ("to",),
    "mv": ("to",),
    "cp": ("to",),
    "repair": ("rate",),
}


def _without_cluster(rest: str) -> tuple[str, str]:
    before, at, label = rest.rpartition("@")
    if not at or not label or " " in label or (before and not before.endswith(" ")):
        return rest, ""
    return before.strip(), label


def _without_filter(spec: CommandSpec, rest: str) -> tuple[str, str]:
    """Split `rest` into the arguments and the view's filter, which follows a `/`.

    For a command that takes no arguments or only free text, all of `rest` is the filter.
    """
    if spec.takes in ("", "words"):
        return "", rest.removeprefix("/").strip()
    before, slash, filtered = f" {rest}".partition(" /")
    return (before.strip(), filtered.strip()) if slash else (rest, "")


def completions(text: str, sources: CompletionSources) -> list[CommandCompletion]:
    """Return the completions of a partly typed command line, best first and at most COMPLETIONS_MAX."""
    line = text.lstrip().removeprefix(":").lstrip()
    name, blank, rest = line.partition(" ")
    if not blank:
        return [CommandCompletion(spec.name, spec.text, spec.usage) for spec in COMMANDS if spec.name.startswith(name)]
    spec = BY_NAME.get(ALIASES.get(name, name))
    if spec is None:
        return []
    before, at, label = rest.rpartition("@")
    if at and spec.name in VIEW_NAMES and (not before or before.endswith(" ")):
        return _matching_completions(
            [f"@{each}" for each in sources.clusters], f"@{label}", f"{spec.name} {before}".rstrip()
        )
    if spec.name == "copies" and (found := _copies_completions(rest)):
        return found
    if spec.takes in ("action", "worker", "link"):
        before, _, typed = rest.rpartition(" ")
        return _matching_completions(
            _next_words(spec.takes, before.split(), typed, sources), typed, f"{spec.name} {before}".rstrip()
        )
    values: Mapping[Kind, Collection[str]] = {
        "key": sources.keys,
        "node": sources.nodes,
        "theme": sources.themes,
        "sort": sources.sorts,
        "cluster": sources.clusters,
        "place": sources.locations,
        "state": tuple(STATE_FILTERS),
        "drop": DROP_MODES,
        "limit": ("rate 80M", "rate 0"),
    }
    return _matching_completions(values.get(spec.takes, ()), rest, spec.name, quoted=spec.takes == "key")


def _copies_completions(rest: str) -> list[CommandCompletion]:
    """Return completions for the number in `copies KEY N`, each with a note on the failures that files would
    survive.
    """
    before, _, typed = rest.rpartition(" ")
    descriptions = {str(number): survival(number) for number in range(1, COPIES_OFFERED + 1)}
    descriptions[INHERIT_COPIES] = "as many as the parent folder"
    return [
        CommandCompletion(f"copies {before} {word}", text)
        for word, text in descriptions.items()
        if before and word.startswith(typed)
    ]


def _next_words(kind: Actions, words: list[str], typed: str, sources: CompletionSources) -> Collection[str]:
    """Return the candidates for the next word of a `node`, `workers` or `peers` command.

    `words` are the arguments so far, and `typed` is the beginning of the next one.
    """
    match kind, words:
        case "action", []:
            return [action for action in NODE_ACTIONS if action.startswith(typed)]
        case "action", ["add", *_]:
            return OPTIONS if typed[:1] in ("", "-") else ()
        case "action", [_, *names]:
            return [name for name in sources.nodes if name not in names]
        case "worker", []:
            return WORKER_ACTIONS
        case "worker", [_]:
            return [*sources.workers, ALL_WORKERS]
        case "link", []:
            return LINK_ACTIONS
        case ("worker", ["pace", _, _] | ["pause" | "resume", _]) | ("link", [_] | [_, _]):
            return sources.nodes
    return ()


def _matching_completions(
    values: Collection[str], typed: str, before: str, *, quoted: bool = False
) -> list[CommandCompletion]:
    """Return completions for the `values` that start with `typed`, then for those that contain it, ignoring case.

    Each completion is the line `before` followed by the value.
    """
    wanted = typed.strip("'\"").casefold()
    first: list[str] = []
    second: list[str] = []
    for value in values:
        low = value.casefold()
        if low.startswith(wanted):
            first.append(value)
            if len(first) >= COMPLETIONS_MAX:
                break
        elif wanted in low and len(second) < COMPLETIONS_MAX:
            second.append(value)
    found = [*first, *second][:COMPLETIONS_MAX]
    return [CommandCompletion(f"{before} {shell_word(value) if quoted else value}") for value in found]


def common_prefix(found: Sequence[CommandCompletion]) -> str:
    """Return the common prefix of all completions, which the tab key inserts."""
    if not found:
        return ""
    least, most = min(offer.line for offer in found), max(offer.line for offer in found)
    length = next((at for at, char in enumerate(least) if at >= len(most) or most[at] != char), len(least))
    return least[:length]


def is_pattern(wanted: str) -> bool:
    """Return whether the text contains a glob wildcard."""
    return any(char in wanted for char in "*?[")


def matching_keys(wanted: str, keys: Mapping[str, object]) -> list[str]:
    """Return the key named `wanted` if it exists, otherwise the sorted keys that match it as a glob pattern.

    `*` also matches slashes. A name with a trailing slash matches every key in that folder.
    """
    if wanted in keys:
        return [wanted]
    if wanted.endswith("/"):
        return sorted(key for key in keys if key.startswith(wanted))
    if not is_pattern(wanted):
        return []
    matches = re.compile(translate(wanted)).match
    return sorted(key for key in keys if matches(key))
