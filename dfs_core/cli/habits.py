"""Translate command lines that users know from coreutils, scp, rclone and S3 clients into those of dfs.

The translation is only printed, never run: the other program's command may differ in what it overwrites or deletes.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from pathlib import Path

import click

from dfs_core.cli.command_hints import is_marked_remote, plain_key, with_commands
from dfs_core.cli.habit_copies import copy_readings, rsync_folders
from dfs_core.cli.habit_options import WITH_VALUE, own_words
from dfs_core.paths import uses_local_cluster
from dfs_core.util.format import shell_line

SYNONYMS = {  # a command of another program → the command of dfs that takes the same arguments
    "add": "put",
    "add-node": "invite",
    "backup": "sync",
    "checkout": "get",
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
    "dump": "cat",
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
    "presign": "share",
    "pull": "get",
    "push": "put",
    "replicas": "copies",
    "run": "node",
    "save": "put",
    "scp": "cp",
    "search": "find",
    "show": "cat",
    "size": "du -s",
    "undelete": "restore",
    "unlink": "rm",
    "up": "local up",
    "upload": "put",
    "vault": "invite --role vault",
    "versions": "history",
}
_WITHOUT_ARGUMENTS = {  # commands whose meaning depends on whether they have an argument → without one, with one
    "df": ("layout", "du -s"),
    "log": ("", "history"),
    "logs": ("", "history"),
    "trash": ("ls --deleted", "rm"),
    "undo": ("ls --deleted", "restore"),
}
_SUBCOMMANDS = {  # words after a command of another program, which the command of dfs does without
    "config": ("list", "ls", "show", "view", "dump", "get", "set"),
    "nodes": ("list", "ls"),
    "replicas": ("list", "ls", "get", "set"),
    "trash": ("list", "ls"),
    "vault": ("add", "create"),
}
_LIFE_CYCLE = {  # → the commands for the local cluster, and those for a machine's own node
    "start": (("local up",), ("node",)),
    "stop": (("local down",), ("service --help",)),
    "restart": (("local down", "local up"), ("service restart",)),
}
_RECURSIVE = ("rm", "restore", "get", "retrieve", "cp", "mv")  # commands that need -r for a stored folder
_FILES_ONLY = ("cat", "history", "share")
_FILTERS = ("head", "tail", "less", "more", "wc")  # programs that read a file from a pipe
_CHECKSUMS = ("md5sum", "sha1sum", "sha256sum", "sha512sum", "b3sum")
_ASKING = re.compile("-[rRfv]*[iI][rRfv]*")  # options with which rm(1) asks first
_HOST = re.compile(r"^(?!\d+:)[\w.@-]*:(?!//)")  # the host or remote before a path, but not the hour of a time
_WITH_HOST = frozenset(  # commands of these programs
    ("scp", "rsync", "copy", "copyto", "move", "moveto", "delete", "deletefile", "purge", "rmdir", "rmdirs", "size")
) | {"lsd", "lsf", "lsjson", "lsl", "md5sum", "rcat", "sha1sum"}
_FOLDER_REMOVALS = ("rmdir", "rmdirs", "rb", "purge")
_NUMBERED = re.compile(r"(.+)@v?(\d+)")  # a key and a version
_SIMILAR = 0.7  # the share of equal characters from which a word counts as a typo of a command
_DESTRUCTIVE = frozenset(  # commands that delete or replace data, or take a node out
    ("collect", "downgrade", "drain", "free", "gc", "held", "lost", "mv", "remove", "rename", "rm", "rotate")
)
_NODE_OPTIONS = ("--data-dir", "--control", "--connect", "--operator-dir")


CommandFinder = Callable[[Sequence[str]], click.Context]  # returns the context of the command that the words begin with


class _NoEquivalent(Exception):
    """The command that would be suggested lacks one of the user's options, and might do harm without it."""


class _OtherArguments(Exception):
    """The command that would be suggested, which is the message, does not take the user's arguments."""


def _is_complete(command: click.Command, values: Mapping[str, object]) -> bool:
    """Return whether the parsed `values` include all that `command` requires, and only choices that it offers."""
    if isinstance(command, click.Group):
        return command.invoke_without_command
    for param in command.params:
        value = values.get(param.name or "")
        if param.required and not (isinstance(value, str | list | tuple) and value):
            return False
        if isinstance(param.type, click.Choice) and isinstance(value, str) and value not in param.type.choices:
            return False
    return True


class _Line:
    """A command line, split into its command, arguments, options that select the node, and other options."""

    def __init__(self, words: Sequence[str], find: CommandFinder) -> None:
        self.name, rest, self._find = words[0], iter(words[1:]), find
        self.arguments, self.options, self.node = list[str](), list[str](), list[str]()
        self.rest: list[str] = []  # the arguments and other options, in their order
        for word in rest:
            if word.partition("=")[0] in _NODE_OPTIONS:
                self.node += [word] if "=" in word else [word, next(rest, "")]
                continue
            is_option = word.startswith("-") and word != "-"
            if self.name in _WITH_HOST and not is_option and not os.path.lexists(word):
                word = _HOST.sub("dfs:", word)  # noqa: PLW2901
            found = [word, *islice(rest, word in WITH_VALUE)]
            self.rest += found
            (self.options if is_option else self.arguments).extend(found)
        if self.arguments and self.arguments[0] in _SUBCOMMANDS.get(self.name, ()):
            self.rest.remove(self.arguments.pop(0))

    def command(self, name: str, *words: str) -> str:
        """Return a command with the options that select the node.

        Raises _NoEquivalent if it lacks an option in `words`, and _OtherArguments if they do not fit it otherwise.
        """
        end = words.index("--") if "--" in words else len(words)
        context = self._find([*name.split(), *words])
        own = [*name.split(), *words][len(context.command_path.split()) - 1 :]
        try:
            values, extra, _ = context.command.make_parser(context).parse_args([*self.node, *own])
        except click.NoSuchOption as error:
            raise _NoEquivalent(f"the closest command, '{context.command_path}', has no {error.option_name}") from None
        except click.UsageError:  # such as a missing value
            raise _OtherArguments(context.command_path) from None
        if values.get("help") is not True and (extra or not _is_complete(context.command, values)):
            raise _OtherArguments(context.command_path)
        return shell_line(["dfs-core", *name.split(), *words[:end], *self.node, *words[end:]])

    def with_options(self, name: str, *words: str) -> str:
        """Return the command `name` with `words` and all options of this line."""
        options = own_words(self.options, self.name, name.split()[0])
        return self.command(name, *words, *(one for one in options if one != "-r" or "-r" not in words))


def add_meant_commands(error: Exception, words: Sequence[str], known: Sequence[str], find: CommandFinder) -> None:
    """Add to `error` the commands that do what the invalid command line `words` probably asks for, if there are any.

    `known` are the names of all commands. If an option has no equivalent, it is named instead.
    """
    is_s3 = words[0] == "s3" and len(words) > 1  # as in 'aws s3 ls'
    line = _Line(words[is_s3:], find)
    if line.name.startswith("-"):
        return
    try:
        commands = _meant_commands(line, known)
        if is_s3 and not commands and line.name in known:
            commands = {"": line.command(line.name, *line.rest)}
    except _NoEquivalent as reason:
        error.add_note(str(reason))
    except _OtherArguments as closest:
        if line.name not in known:  # otherwise the error already points to this help
            with_commands(error, {"see how the closest command is used": f"{closest} --help"})
    else:
        with_commands(error, commands)


def _meant_commands(line: _Line, known: Sequence[str]) -> dict[str, str]:
    """Return the commands by their purpose, or {} if the line resembles no other program's."""
    keys = [plain_key(argument) for argument in line.arguments]
    if line.name in ("grep", "egrep", "rg"):
        raise _NoEquivalent(f"to search the content of files, run {line.name} in a mount; see 'dfs-core mount --help'")
    if line.name in _FOLDER_REMOVALS and keys:
        return {"remove a folder with everything in it": line.with_options("rm", "-r", *keys)}
    if line.name in ("log", "logs") and (not keys or (line.options and all(map(str.isdigit, keys)))):  # as in '-n 5'
        return {"read the nodes' log, open the dashboard's Log view": shell_line(["dfs-tui", *line.node])}
    if line.name in _LIFE_CYCLE:
        names = _LIFE_CYCLE[line.name][bool(line.node) or not uses_local_cluster()]
        return {"": " && ".join(line.command(name, *line.rest) for name in names)}
    if line.name == "undo" and not keys:
        return {"list the files that 'dfs-core restore' can bring back": line.with_options("ls --deleted")}
    if line.name == "rm" and keys and any(map(_ASKING.fullmatch, line.options)):
        rest = [re.sub("[iI]", "", word) if _ASKING.fullmatch(word) else word for word in line.rest]
        preview = line.command("rm --dry-run", *(word for word in rest if word != "-"))
        return {"see first what would be removed": preview}
    if line.name == "ls" and keys and line.options in (["-d"], ["-ld"], ["-dl"]):
        return {"show a folder in one line": line.command("du -s", *keys)}
    if (copies := _copy_commands(line)) or line.name == "rsync":  # `sync` reads the same arguments differently
        return copies
    command = "" if "--" in line.options else _other_form(line) or _backup_tool_form(line)
    command = command or _with_own_words(line, known)
    return {"": command} if command else {}


def _copy_commands(line: _Line) -> dict[str, str]:
    """Return the commands for a copy to or from the local disk by their purpose, or {} for any other line."""
    is_copy = SYNONYMS.get(line.name, line.name) in ("cp", "mv", "rsync")
    if not is_copy or len(line.arguments) < 2 or "--" in line.options:
        return {}
    *sources, target = line.arguments
    is_rsync = line.name == "rsync" and len(sources) == 1
    if is_rsync and (folders := rsync_folders(sources[0], target, deletes="--delete" in line.options)):
        return {"": line.with_options("sync", *folders)}
    readings = copy_readings(line.name, sources, target, recursive=bool({"-r", "--recursive"} & {*line.options}))
    if (words := readings.get("")) and words[-1] == "dfs:" and any(word.endswith("/.") for word in words):
        raise _NoEquivalent("'dfs-core put -r' stores the content of a directory only into a folder; name one")
    return {purpose: line.with_options(*words) for purpose, words in readings.items()}


def _backup_tool_form(line: _Line) -> str:
    """Return the command for a line as restic, rclone, mc or git would take it, or ""."""
    name, keys = line.name, [plain_key(argument) for argument in line.arguments]
    if name == "admin" and keys[:1] == ["info"]:
        return line.with_options("status")
    if name == "snapshots" or (name == "ls" and "--versions" in line.options and not any(keys)):
        raise _NoEquivalent(
            "each file has its own versions: see 'dfs-core history --help', and --at in 'dfs-core ls --help'"
        )
    if name == "dump" and len(keys) == 2 and keys[0] == "latest":
        return line.with_options("cat", keys[1])
    if len(keys) != 1:
        return ""
    if name in ("rcat", "pipe"):
        return line.with_options("put", "-", "--key", keys[0])
    if name == "ls" and "--versions" in line.options:
        line.options.remove("--versions")
        return line.with_options("history", keys[0])
    if name in ("show", "checkout") and (numbered := _NUMBERED.fullmatch(keys[0])):
        return line.with_options(SYNONYMS[name], numbered[1], "--version", numbered[2])
    if name == "backup":
        path = line.arguments[0]
        return line.with_options("put", *["-r"] * Path(path).is_dir(), path)
    return ""


def _other_form(line: _Line) -> str:
    """Return the command for a line whose arguments have to be arranged differently, or ""."""
    name, arguments = SYNONYMS.get(line.name, line.name), line.arguments
    if (name in _FILTERS and arguments) or (name in _CHECKSUMS and len(arguments) == 1):
        others = list(line.rest)
        others.remove(arguments[-1])
        return f"{line.command('cat', arguments[-1])} | {shell_line([name, *others])}"
    if name == "touch" and len(line.rest) == len(arguments) == 1:  # the first command protects an existing file
        key = plain_key(arguments[0])
        return f"{line.command('stat', key)} || {line.command('put', '-', '--key', key)} < /dev/null"
    if name == "find" and len(arguments) < 2 and line.options:
        return _find_command(line)
    if name == "ls" and "--summarize" in line.options:
        line.options.remove("--summarize")
        keys = [key for key in map(plain_key, arguments) if key]
        return f"{line.with_options('ls', *keys)} && {line.command('du -s', *keys)}"
    if name in ("cp", "mv") and len(arguments) > 2 and set(line.options) <= {"-r", "-v"}:
        folder = f"{_unmarked(arguments[-1]).rstrip('/')}/"
        return line.command(name, *line.options, *map(_unmarked, arguments[:-1]), folder)
    if name == "remove" and arguments and (len(arguments) > 1 or {"-r", "-f", "-rf"}.intersection(line.options)):
        return line.command("rm", *line.rest)
    return ""


def _find_command(line: _Line) -> str:
    """Return the command for find(1) with -name or '-type f', or "" if the line has other tests."""
    tests = dict(zip(line.options[::2], line.options[1::2], strict=False))
    if len(tests) * 2 != len(line.options) or tests.pop("-type", "f") != "f":
        return ""
    folder = plain_key("".join(line.arguments)).rstrip("/")
    if not tests:
        return line.command("ls -R", *[f"{folder}/"] * bool(folder))
    name = tests.pop("-name", None) or tests.pop("-iname", None)
    return line.command("find", f"{folder}/**/{name}" if folder else name) if name and not tests else ""


def _with_own_words(line: _Line, known: Sequence[str]) -> str:
    """Return the line with dfs's words for its command and options, or "" if that changes nothing."""
    name = SYNONYMS.get(line.name, line.name)
    if line.name in _WITHOUT_ARGUMENTS:
        name = _WITHOUT_ARGUMENTS[line.name][bool(line.arguments)]
    elif line.name not in SYNONYMS and line.name not in known:
        name = _similar_command(line, known)
    rest = own_words(line.rest, line.name, name)
    if not name or (name == line.name and _as_letters(rest) == _as_letters(line.rest)):
        return ""
    if name != line.name and name.split()[0] in ("ls", "du"):
        rest = [*filter(None, map(_unmarked, rest))]  # the top folder needs no argument
    elif name in ("mv", "cp") or (name != line.name and name in ("rm", "mkdir", "stat", "history", "restore", "share")):
        rest = [*map(_unmarked, rest)]
    if name != line.name and line.arguments and not {"-r", "-R", "--recursive"} & {*rest}:
        return _for_file_or_folder(line, name, rest)
    return line.command(name, *rest)


def _for_file_or_folder(line: _Line, name: str, words: Sequence[str]) -> str:
    """Return the command `name`, in the form that it needs if the first argument of `line` is a folder."""
    command, first = line.command(name, *words), line.arguments[0]
    if name in ("put", "store") and Path(first).is_dir():
        return line.command(name, "-r", *words)
    if name in (*_RECURSIVE, *_FILES_ONLY):
        from dfs_core.cli.habit_lookup import is_stored_folder  # imports the client

        key = plain_key(first).rstrip("/")
        if is_stored_folder(key, line.node, removed=name == "restore"):
            return line.command(name, "-r", *words) if name in _RECURSIVE else line.command("ls -l", f"{key}/")
    return command


def _similar_command(line: _Line, known: Sequence[str]) -> str:
    """Return the command whose name the line's may be a typo of, or "". A guess must never destroy anything."""
    from difflib import get_close_matches  # only needed after a typo

    swapped = [one for one in known if sorted(one) == sorted(line.name)]
    name = next(iter(swapped or get_close_matches(line.name, known, 1, _SIMILAR)), "")
    return "" if name in _DESTRUCTIVE or {"--delete", "--purge"} & {*line.options} else name


def _unmarked(word: str) -> str:
    return plain_key(word) if is_marked_remote(word) else word


def _as_letters(words: Sequence[str]) -> str:
    """Return `words` in a form in which '-Rv' equals '-r -v'."""
    return " ".join(words).replace("--recursive", "-r").replace(" -", "").lower()
