"""Translate command lines that users know from coreutils, scp, rclone and S3 clients into those of dfs.

The translation is only printed, never run: the other program's command may differ in what it overwrites or deletes.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from dfs_core.cli.command_hints import is_marked_remote, plain_key
from dfs_core.util.format import shell_line

SYNONYMS = {  # a command of another program → the command of dfs that takes the same arguments
    "add": "store",
    "add-node": "invite",
    "backup": "sync",
    "config": "settings",
    "connect": "join",
    "copy": "cp",
    "copyto": "cp",
    "create": "init",
    "del": "rm",
    "delete": "rm",
    "deletefile": "rm",
    "dir": "ls",
    "download": "get",
    "export": "get",
    "fetch": "get",
    "info": "stat",
    "leave": "remove",
    "list": "ls",
    "ll": "ls -l",
    "lsd": "ls --folders",
    "lsf": "ls",
    "lsjson": "ls --json",
    "lsl": "ls -l",
    "mb": "mkdir",
    "mirror": "sync",
    "move": "mv",
    "moveto": "mv",
    "nodes": "peers",
    "pull": "get",
    "push": "put",
    "replicas": "copies",
    "restart": "service restart",
    "run": "node",
    "save": "store",
    "scp": "cp",
    "search": "find",
    "show": "cat",
    "size": "du -s",
    "start": "node",
    "stop": "local down",
    "undelete": "restore",
    "unlink": "rm",
    "up": "local up",
    "upload": "put",
    "vault": "invite --role vault",
}
_WITHOUT_ARGUMENTS = {  # commands whose meaning depends on whether they have an argument → without one, with one
    "df": ("layout", "du -s"),
    "log": ("service status", "history"),
    "logs": ("service status", "history"),
    "trash": ("ls --deleted", "rm"),
    "undo": ("ls --deleted", "restore"),
}
_FILTERS = ("head", "tail", "less", "more", "wc")  # programs that read a file from a pipe
_FOLDER_REMOVALS = ("rmdir", "rb", "purge")
_OPTIONS = {  # options of other programs → those of dfs; [] for an option that asks for the default behaviour
    "--dryrun": ["--dry-run"],
    "--human-readable": [],
    "--max-depth": ["--depth"],
    "--progress": [],
    "-P": [],
}
_COPY_FLAGS = {"r": "r", "R": "r", "a": "r", "v": "v", "p": "", "P": "", "f": ""}  # letters of cp, scp and rclone
_COPY_COMMANDS = ("cp", "mv", "put", "get", "store", "retrieve")
_NODE_OPTIONS = ("--data-dir", "--control", "--connect", "--operator-dir")


class _Line:
    """A command line, split into its command, arguments, options that select the node, and other options."""

    def __init__(self, words: Sequence[str]) -> None:
        self.name, rest = words[0], iter(words[1:])
        self.arguments, self.options, self.node = list[str](), list[str](), list[str]()
        self.rest: list[str] = []  # the arguments and other options, in their order
        for word in rest:
            if word.partition("=")[0] in _NODE_OPTIONS:
                self.node += [word] if "=" in word else [word, next(rest, "")]
                continue
            self.rest.append(word)
            (self.options if word.startswith("-") and word != "-" else self.arguments).append(word)

    def command(self, name: str, *words: str) -> str:
        end = words.index("--") if "--" in words else len(words)
        return shell_line(["dfs-core", *name.split(), *words[:end], *self.node, *words[end:]])


def meant_commands(words: Sequence[str], known: Sequence[str]) -> dict[str, str]:
    """Return the commands, by their purpose, that do what the invalid command line `words` probably asks for.

    `known` are the names of all commands. Returns {} if the line resembles no other program's.
    """
    if words[0].startswith("-"):
        return {}
    if words[0] == "s3" and len(words) > 1:  # as in 'aws s3 ls'
        return meant_commands(words[1:], known) or {"": shell_line(["dfs-core", *words[1:]])}
    line = _Line(words)
    if line.name in _FOLDER_REMOVALS and line.arguments:
        keys = map(plain_key, line.arguments)
        return {"remove a folder with everything in it": line.command("rm -r", *keys)}
    if line.name == "undo" and not line.arguments:
        return {"list the files that 'dfs-core restore' can bring back": line.command("ls --deleted")}
    command = _other_form(line) or _with_own_words(line, known)
    return {"": command} if command else {}


def _other_form(line: _Line) -> str:
    """Return the command for a line whose arguments have to be arranged differently, or ""."""
    name, arguments = SYNONYMS.get(line.name, line.name), line.arguments
    if name in _FILTERS and arguments:
        others = list(line.rest)
        others.remove(arguments[-1])
        return f"{line.command('cat', arguments[-1])} | {shell_line([name, *others])}"
    if name == "touch" and len(arguments) == 1:  # the first command protects an existing file
        key = plain_key(arguments[0])
        return f"{line.command('stat', key)} || {line.command('put', '-', '--key', key)} < /dev/null"
    if name == "find" and len(line.rest) in (2, 3) and line.rest[-2] in ("-name", "-iname"):
        folder = plain_key(line.rest[0]).rstrip("/") if len(line.rest) == 3 else ""
        return line.command("find", f"{folder}/**/{line.rest[-1]}" if folder else line.rest[-1])
    if name in ("cp", "mv") and len(arguments) > 1 and (transfer := across(arguments[:-1], arguments[-1])):
        return line.command(*transfer, *(one for one in line.options if one == "--dry-run"))
    if name in ("cp", "mv") and len(arguments) > 2 and set(line.options) <= {"-r", "-v"}:
        folder = f"{arguments[-1].rstrip('/')}/"
        return " && ".join(line.command(name, *line.options, key, folder) for key in arguments[:-1])
    if name == "remove" and arguments and (len(arguments) > 1 or {"-r", "-f", "-rf"}.intersection(line.options)):
        return line.command("rm", *line.rest)
    return ""


def _with_own_words(line: _Line, known: Sequence[str]) -> str:
    """Return the line with dfs's words for its command and options, or "" if that changes nothing."""
    name = SYNONYMS.get(line.name, line.name)
    if line.name in _WITHOUT_ARGUMENTS:
        name = _WITHOUT_ARGUMENTS[line.name][bool(line.arguments)]
    elif line.name not in SYNONYMS and line.name not in known:
        from difflib import get_close_matches  # only needed after a typo

        candidates = [one for one in known if one != "downgrade"]  # never suggest it for 'upgrade'
        name = next(iter(get_close_matches(line.name, candidates, 1)), "")
    rest = [own for word in line.rest for own in _own_option(word, line.name, name)]
    if not name or (name, rest) == (line.name, line.rest):
        return ""
    if name != line.name and name.split()[0] in ("ls", "rm", "mv", "cp", "stat", "history", "restore"):
        rest = [plain_key(word) if is_marked_remote(word) else word for word in rest]
    return line.command(name, *rest)


def _own_option(word: str, typed_command: str, command: str) -> list[str]:
    """Return the words that stand for `word` in `command`: none, the same, or an option of dfs."""
    if (typed_command, word) == ("df", "-h"):
        return []
    if command in _COPY_COMMANDS and word.startswith("-") and word[1:] and set(word[1:]) <= _COPY_FLAGS.keys():
        letters = "".join(dict.fromkeys(_COPY_FLAGS[letter] for letter in word[1:]))
        return [word] if set(word[1:]) <= set("rRv") else [f"-{letters}"] * bool(letters)
    name, equals, value = word.partition("=")
    return [*_OPTIONS[name], *[value] * bool(equals)] if name in _OPTIONS else [word]


def across(sources: Sequence[str], target: str) -> list[str]:
    """Return the `put` or `get` command for a copy of which one side is local by its spelling, or [] if none is."""
    if all(map(_is_local, sources)) != _is_local(target) or is_marked_remote(target) != is_marked_remote(sources[0]):
        if is_marked_remote(target) or (_is_local(sources[0]) and not is_marked_remote(sources[0])):
            return upload_words(sources, target) if all(map(os.path.lexists, sources)) else []
        if not any(map(_is_local, sources)):
            return ["get", "-r", *map(plain_key, sources), target if _is_local(target) else f"./{target}"]
    return []


def upload_words(sources: Sequence[str], target: str) -> list[str]:
    """Return the `put` command that copies the local `sources` to `target`."""
    key = plain_key(target)
    is_name = len(sources) == 1 and key and not key.endswith("/")
    recursive = ["-r"] * any(map(os.path.isdir, sources))
    return ["put", *recursive, *sources, *(("--key", key) if is_name else ("--prefix", key or "/"))]


def _is_local(text: str) -> bool:
    return text.partition("/")[0] in ("", ".", "..", "~") and text != ""
