"""The dashboard's command line: the commands, parsing and completion.

Every command does the same as a key and asks the same questions. Words are split as in a shell; an unclosed quote is an
ordinary letter. A view can be given with a cluster and a filter: `keys /photos @nas` shows the keys of the cluster
`nas` that match `photos`, `transfers failed /raw` the failed transfers that match `raw`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from fnmatch import translate
from typing import Literal

import msgspec
from msgspec.structs import replace

from dfs_core.client import IfExists
from dfs_core.client.excludes import Excluded
from dfs_core.client.summary_text import survival
from dfs_core.util.format import shell_word
from dfs_tui.keymap import VIEW_NAMES
from dfs_tui.nodes.new_node_form import OPTIONS, read_words
from dfs_tui.repair.state import EVERY, WORKER_ACTIONS, parse_worker_request
from dfs_tui.transfers.drop_handler import DROPS
from dfs_tui.transfers.state import NAMES
from dfs_tui.widgets.path_completion import COMPLETIONS_MAX, CommandCompletion, split

Actions = Literal["action", "worker", "link"]  # several words, each completed for itself
Kind = (
    Literal["", "key", "node", "path", "words", "theme", "sort", "cluster", "place", "tab", "drop", "limit"] | Actions
)


class Verb(msgspec.Struct, frozen=True):
    """One command. `takes`: its arguments; `least`: how many it needs."""

    name: str
    usage: str
    text: str
    takes: Kind = ""
    least: int = 0


VERBS: tuple[Verb, ...] = (  # descriptions have at most 40 letters, to fit a screen of 80 cells
    Verb("store", "store [PATH ...] [--exclude '*.tmp'] [as DIR/]", "store files or folders", "path"),
    Verb("retrieve", "retrieve [KEY] [to PLACE] [--if-exists skip]", "a key, or all of photos/*", "key"),
    Verb("open", "open", "open what was retrieved last"),
    Verb("rm", "rm [KEY]", "delete a key, or all of photos/*", "key"),
    Verb("mv", "mv [KEY] to KEY", "rename or move a key or a folder", "key", 2),
    Verb("cp", "cp [KEY] to KEY", "the same content under another name too", "key", 2),
    Verb("copies", "copies KEY N", "how many copies a folder or file has", "key", 2),
    Verb("drop", "drop [ask|instant]", "store a small file that is dropped at once", "drop"),
    Verb("history", "history [KEY]", "versions of a key", "key"),
    Verb("keys", "keys [/FILTER] [@CLUSTER]", "the keys, filtered", "words"),
    Verb("logs", "logs [/FILTER] [@CLUSTER]", "the log: words, a node's name, !without", "words"),
    Verb("up", "up [N]", "run N nodes on this machine", "words"),
    Verb("node", "node ACTION [NODE ...]", "add, start, stop, kill, drain, rm, ...", "action", 1),
    Verb("at", "at MOMENT", "the keys as they were 2d ago, or a date", "words", 1),
    Verb("trash", "trash", "what was deleted in the last 30 days"),
    Verb("sort", "sort COLUMN", "order the keys", "sort", 1),
    Verb("theme", "theme NAME", "other colours", "theme", 1),
    Verb("cluster", "cluster [LABEL]", "the cluster view, or another cluster", "cluster"),
    Verb("chaos", "chaos [30s] [SEED]", "kill nodes as a test; 'stop' ends it", "words"),
    Verb("attach", "attach PLACE", "HOST:PORT, a folder, a recording, demo", "place", 1),
    Verb("nodes", "nodes [/FILTER]", "the nodes, filtered"),
    Verb("peers", "peers [ACTION FROM TO]", "links; ban, allow, disconnect two nodes", "link"),
    Verb("transfers", "transfers [TAB] [/FILTER]", "transfers: active, queued, done, failed", "tab"),
    Verb("repair", "repair [rate 80M]", "repair, and its limit (0: none)", "limit"),
    Verb("workers", "workers [ACTION WORKER [NODE]]", "pause, resume or pace background work", "worker"),
    Verb("scrub", "scrub [NODE]", "read all chunks again now", "node"),
    Verb("recovery", "recovery", "the recovery sheet, and its confirmation"),
    Verb("collect", "collect", "free chunks without references now"),
    Verb("free", "free", "make room: see what can be deleted"),
    Verb("verify", "verify [KEY]", "read every copy of a key again", "key"),
    Verb("demo", "demo", "five nodes in a temporary folder"),
    Verb("timeline", "timeline [/FILTER]", "what happened since a node went away"),
    Verb("activity", "activity [/FILTER]", "what was done here"),
    Verb("folders", "folders [/FILTER]", "folders that are kept the same"),
    Verb("gateways", "gateways [/FILTER]", "gateways for S3, and access keys"),
    Verb("clusters", "clusters [/FILTER]", "all clusters; enter opens one"),
    Verb("freeze", "freeze", "freeze the screen, or resume"),
    Verb("copy", "copy", "copy the selected row, or a part of it"),
    Verb("undo", "undo", "take back the last deletion, move or copy"),
    Verb("redo", "redo", "do again what was undone"),
    Verb("guide", "guide", "the first steps again"),
    Verb("help", "help", "all keys"),
    Verb("quit", "quit", "leave"),
)
BY_NAME: Mapping[str, Verb] = {verb.name: verb for verb in VERBS}
SHORT: Mapping[str, str] = {
    "q": "quit", "put": "store", "get": "retrieve", "delete": "rm", "remove": "rm", "home": "cluster", "log": "logs",
    "filter": "keys", "connect": "attach", "cop": "copy",
}  # fmt: skip
# Actions on a node, with their names in the key table.
NODE_ACTIONS: Mapping[str, str] = {
    "add": "add",
    "start": "start",
    "stop": "stop",
    "restart": "restart",
    "kill": "kill",
    "drain": "drain",
    "undrain": "drain",
    "log": "node_log",
    "remove": "remove_node",
    "rm": "remove_node",
}
IF_EXISTS = "--if-exists"
EXCLUDE, EXCLUDE_CACHES = "--exclude", "--exclude-caches"
FILE_EXISTS_CHOICES: Mapping[str, IfExists] = {  # as in the command line, without the one that is the default
    "number": IfExists.NUMBER,
    "skip": IfExists.SKIP,
    "replace": IfExists.REPLACE,
    "overwrite": IfExists.REPLACE,
}
AS_ABOVE = "--default"
COPIES_OFFERED = 4
LINK_ACTIONS = ("disconnect", "ban", "allow")


class InvalidCommand(Exception):
    """The line is not a command; the text says what was expected."""


class Command(msgspec.Struct, frozen=True):
    """A parsed command."""

    verb: Verb
    words: tuple[str, ...]
    rest: str  # the arguments as they were typed
    cluster: str = ""  # label of the cluster; empty: the one on screen
    filter: str = ""  # filter of the view

    @property
    def line(self) -> str:
        filtered = f"/{self.filter}" if self.filter else ""
        parts = (self.verb.name, self.rest, filtered, f"@{self.cluster}" if self.cluster else "")
        return " ".join(part for part in parts if part)

    def without_exclusions(self) -> tuple[Command, Excluded]:
        """The command without `--exclude PATTERN` and `--exclude-caches`, and what they say."""
        words, patterns = list(self.words), []
        while EXCLUDE in words:
            at = words.index(EXCLUDE)
            patterns += words[at + 1 : at + 2]
            del words[at : at + 2]
        left = tuple(word for word in words if word != EXCLUDE_CACHES)
        return replace(self, words=left), Excluded(tuple(patterns), caches=len(left) < len(words))

    def parted(self, by: str) -> tuple[tuple[str, ...], str]:
        """The words before `by`, and the one after it, as in `a.txt b.txt as photos/`; empty if `by` is missing."""
        if len(self.words) > 1 and self.words[-2] == by:
            return self.words[:-2], self.words[-1]
        return self.words, ""

    def without_if_exists(self) -> tuple[Command, IfExists]:
        """The command without `--if-exists CHOICE`, and the choice. By default, the new file gets a number."""
        if IF_EXISTS not in self.words:
            return self, IfExists.NUMBER
        at = self.words.index(IF_EXISTS)
        return replace(self, words=self.words[:at] + self.words[at + 2 :]), FILE_EXISTS_CHOICES[self.words[at + 1]]


class CompletionSources(msgspec.Struct, frozen=True):
    """The values that completions come from."""

    keys: Collection[str] = ()
    nodes: Sequence[str] = ()
    themes: Sequence[str] = ()
    clusters: Sequence[str] = ()
    places: Sequence[str] = ()  # addresses of clusters
    sorts: Sequence[str] = ()
    workers: Sequence[str] = ()


def understood(text: str) -> Command:
    """Parse a line, with or without the colon. InvalidCommand: it is not a command."""
    line = text.strip().removeprefix(":").strip()
    name, _, rest = line.partition(" ")
    name, rest = name.casefold(), rest.strip()
    verb = BY_NAME.get(SHORT.get(name, name))
    if verb is None:
        near = [each for each in BY_NAME if name and each.startswith(name)]
        if len(near) != 1:
            action_for = f"; did you mean {' or '.join(near[:3])}?" if near else "; tab lists all commands"
            raise InvalidCommand(
                f"There is no command '{name}'{action_for}" if name else "Type a command; tab lists them all."
            )
        verb = BY_NAME[near[0]]
    rest, cluster = _without_cluster(rest) if verb.name in VIEW_NAMES else (rest, "")
    rest, filtered = _without_filter(verb, rest) if verb.name in VIEW_NAMES else (rest, "")
    words = split(rest)
    if len(words) < verb.least:
        raise InvalidCommand(f"{verb.name} needs more: {verb.usage}")
    if words and words[-1] in _NEEDS_MORE.get(verb.name, ()):
        raise InvalidCommand(f"What follows '{words[-1]}'? {verb.usage}")
    if verb.name == "retrieve" and IF_EXISTS in words:
        choice = words[words.index(IF_EXISTS) + 1 :][:1]
        if not choice or choice[0] not in FILE_EXISTS_CHOICES:
            raise InvalidCommand(f"{IF_EXISTS} is one of number, skip, replace.")
    elif verb.name == "node":
        if words[0] not in NODE_ACTIONS:
            raise InvalidCommand(f"The actions on a node are {', '.join(NODE_ACTIONS)}; not '{words[0]}'.")
        if words[0] == "add" and isinstance(said := read_words(words[1:]), str):
            raise InvalidCommand(said)
    elif verb.name in ("mv", "cp"):
        if "to" not in words:
            raise InvalidCommand(f"Write 'to' before the new name: {verb.usage}")
        new = len(words) - words[::-1].index("to")
        words = (*words[:new], " ".join(words[new:]))
    elif verb.name == "copies" and words[-1] != AS_ABOVE and not re.fullmatch("[1-9][0-9]?", words[-1]):
        raise InvalidCommand(f"How many copies? {verb.usage}, or {AS_ABOVE} for as many as the folder above.")
    elif verb.name == "workers" and words:
        request = parse_worker_request(words)
        if isinstance(request, str):
            raise InvalidCommand(request)
    elif verb.name == "peers" and words and (words[0] not in LINK_ACTIONS or len(words) != 3):
        raise InvalidCommand(f"The actions on a link are {', '.join(LINK_ACTIONS)}, with two nodes: 'peers ban n1 n3'.")
    elif verb.takes == "" and words:
        raise InvalidCommand(f"{verb.name} takes no arguments.")
    return Command(verb, words, rest, cluster, filtered)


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


def _without_filter(verb: Verb, rest: str) -> tuple[str, str]:
    """The text after `/` is the view's filter. If the command takes no arguments, all of the text is."""
    if verb.takes in ("", "words"):
        return "", rest.removeprefix("/").strip()
    before, slash, filtered = f" {rest}".partition(" /")
    return (before.strip(), filtered.strip()) if slash else (rest, "")


def offers(text: str, known: CompletionSources) -> list[CommandCompletion]:
    """Completions of the line, best first, at most COMPLETIONS_MAX."""
    line = text.lstrip().removeprefix(":").lstrip()
    name, blank, rest = line.partition(" ")
    if not blank:
        return [CommandCompletion(verb.name, verb.text, verb.usage) for verb in VERBS if verb.name.startswith(name)]
    verb = BY_NAME.get(SHORT.get(name, name))
    if verb is None:
        return []
    before, at, label = rest.rpartition("@")
    if at and verb.name in VIEW_NAMES and (not before or before.endswith(" ")):
        return _from([f"@{each}" for each in known.clusters], f"@{label}", f"{verb.name} {before}".rstrip())
    if verb.name == "copies" and (found := _copies_offers(rest)):
        return found
    if verb.takes in ("action", "worker", "link"):
        before, _, typed = rest.rpartition(" ")
        return _from(_next_words(verb.takes, before.split(), typed, known), typed, f"{verb.name} {before}".rstrip())
    values: Mapping[Kind, Collection[str]] = {
        "key": known.keys,
        "node": known.nodes,
        "theme": known.themes,
        "sort": known.sorts,
        "cluster": known.clusters,
        "place": known.places,
        "tab": NAMES,
        "drop": DROPS,
        "limit": ("rate 80M", "rate 0"),
    }
    return _from(values.get(verb.takes, ()), rest, verb.name, quoted=verb.takes == "key")


def _copies_offers(rest: str) -> list[CommandCompletion]:
    """Numbers of copies, with what they mean, behind the name of a folder."""
    before, _, typed = rest.rpartition(" ")
    said = {str(number): survival(number) for number in range(1, COPIES_OFFERED + 1)}
    said[AS_ABOVE] = "as many as the folder above"
    return [
        CommandCompletion(f"copies {before} {word}", text)
        for word, text in said.items()
        if before and word.startswith(typed)
    ]


def _next_words(kind: Actions, said: list[str], typed: str, known: CompletionSources) -> Collection[str]:
    """What may follow the words of an action on nodes, workers or links. `typed`: the beginning of it."""
    match kind, said:
        case "action", []:
            return [action for action in NODE_ACTIONS if action.startswith(typed)]
        case "action", ["add", *_]:
            return OPTIONS if typed[:1] in ("", "-") else ()
        case "action", [_, *names]:
            return [name for name in known.nodes if name not in names]
        case "worker", []:
            return WORKER_ACTIONS
        case "worker", [_]:
            return [*known.workers, EVERY]
        case "link", []:
            return LINK_ACTIONS
        case ("worker", ["pace", _, _] | ["pause" | "resume", _]) | ("link", [_] | [_, _]):
            return known.nodes
    return ()


def _from(values: Collection[str], typed: str, before: str, *, quoted: bool = False) -> list[CommandCompletion]:
    """The values that begin with the typed text, then those that contain it."""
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


def common(found: Sequence[CommandCompletion]) -> str:
    """The common beginning of all completions, which tab inserts."""
    if not found:
        return ""
    least, most = min(offer.line for offer in found), max(offer.line for offer in found)
    length = next((at for at, char in enumerate(least) if at >= len(most) or most[at] != char), len(least))
    return least[:length]


def is_pattern(wanted: str) -> bool:
    """Does the text contain a wildcard?"""
    return any(char in wanted for char in "*?[")


def matching_keys(wanted: str, keys: Mapping[str, object]) -> list[str]:
    """The key with this name, else the keys that match the pattern, in order. `*` also matches slashes.

    A name with a slash at the end means everything below that folder.
    """
    if wanted in keys:
        return [wanted]
    if wanted.endswith("/"):
        return sorted(key for key in keys if key.startswith(wanted))
    if not is_pattern(wanted):
        return []
    matches = re.compile(translate(wanted)).match
    return sorted(key for key in keys if matches(key))
