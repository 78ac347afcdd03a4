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
_BY_ARGUMENT = {  # commands whose meaning depends on whether they have an argument → without one, with one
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
_ONLY_KEYS = ("mv", "cp", "rm", "mkdir", "stat", "history", "restore", "share")  # no argument is local: 'dfs:' can go
_FILTERS = ("head", "tail", "less", "more", "wc")  # programs that read a file from a pipe
_CHECKSUMS = ("md5sum", "sha1sum", "sha256sum", "sha512sum", "b3sum")
_ASKING = re.compile("-[rRfv]*[iI][rRfv]*")  # options with which rm(1) asks first
_HOST = re.compile(r"^(?!\d+:)[\w.@-]*:(?!//)")  # the host or remote before a path, but not the hour of a time
_WITH_HOST = frozenset(  # commands of scp, rsync and rclone, whose paths may begin with a host or a remote
    ("scp", "rsync", "copy", "copyto", "move", "moveto", "delete", "deletefile", "purge", "rmdir", "rmdirs", "size")
) | {"lsd", "lsf", "lsjson", "lsl", "md5sum", "rcat", "sha1sum"}
_FOLDER_REMOVALS = ("rmdir", "rmdirs", "rb", "purge")
_NUMBERED = re.compile(r"(.+)@v?(\d+)")  # a key and a version
_SIMILAR = 0.7  # the share of equal characters from which a word counts as a typo of a command
_DESTRUCTIVE = frozenset(  # commands that delete or replace data, or take a node out
    ("collect", "drain", "free", "gc", "held", "lost", "mv", "remove", "rename", "rm", "rotate")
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
        is_given = isinstance(value, str | list | tuple) and bool(value)
        if param.required and not is_given:
            return False
        if isinstance(param.type, click.Choice) and isinstance(value, str) and value not in param.type.choices:
            return False
    return True


class _Line:
    """A command line, split into its command, arguments, options that select the node, and other options."""

    def __init__(self, words: Sequence[str], find: CommandFinder) -> None:
        self.name = words[0]
        self.arguments: list[str] = []
        self.node_options: list[str] = []  # with their values
        self.options: list[str] = []  # all other options, with their values
        self.rest: list[str] = []  # `arguments` and `options`, in their order
        self._find = find
        remaining = iter(words[1:])
        for word in remaining:
            if word.partition("=")[0] in _NODE_OPTIONS:
                self.node_options.append(word)
                if "=" not in word:
                    self.node_options.append(next(remaining, ""))
            elif word.startswith("-") and word != "-":
                option = [word]
                if word in WITH_VALUE:
                    option += islice(remaining, 1)  # the value may be missing
                self.options += option
                self.rest += option
            else:
                argument = self._with_host_as_mark(word)
                self.arguments.append(argument)
                self.rest.append(argument)
        if self.arguments and self.arguments[0] in _SUBCOMMANDS.get(self.name, ()):
            subcommand = self.arguments.pop(0)
            self.rest.remove(subcommand)

    def _with_host_as_mark(self, argument: str) -> str:
        """Return an argument such as 'nas:photos' as 'dfs:photos', unless a local file has that name."""
        if self.name in _WITH_HOST and not os.path.lexists(argument):
            return _HOST.sub("dfs:", argument)
        return argument

    def command(self, name: str, *words: str) -> str:
        """Return a command with the options that select the node.

        Raises _NoEquivalent if it lacks an option in `words`, and _OtherArguments if they do not fit it otherwise.
        """
        all_words = [*name.split(), *words]
        context = self._find(all_words)
        name_length = len(context.command_path.split()) - 1  # the path begins with 'dfs-core'
        parser = context.command.make_parser(context)
        try:
            values, extra_arguments, _ = parser.parse_args([*self.node_options, *all_words[name_length:]])
        except click.NoSuchOption as error:
            raise _NoEquivalent(f"the closest command, '{context.command_path}', has no {error.option_name}") from None
        except click.UsageError:  # such as a missing value
            raise _OtherArguments(context.command_path) from None
        asks_for_help = values.get("help") is True
        if not asks_for_help and (extra_arguments or not _is_complete(context.command, values)):
            raise _OtherArguments(context.command_path)
        options_end = words.index("--") if "--" in words else len(words)
        return shell_line(["dfs-core", *name.split(), *words[:options_end], *self.node_options, *words[options_end:]])

    def with_options(self, name: str, *words: str) -> str:
        """Return the command `name` with `words` and all options of this line."""
        options = own_words(self.options, self.name, name.split()[0])
        if "-r" in words:
            options = [option for option in options if option != "-r"]
        return self.command(name, *words, *options)


def add_meant_commands(
    error: Exception, words: Sequence[str], command_names: Sequence[str], find: CommandFinder
) -> None:
    """Add to `error` the commands that do what the invalid command line `words` probably asks for, if there are any.

    If an option has no equivalent, it is named instead.
    """
    is_s3 = words[0] == "s3" and len(words) > 1  # as in 'aws s3 ls'
    line = _Line(words[1:] if is_s3 else words, find)
    if line.name.startswith("-"):
        return
    try:
        commands = _meant_commands(line, command_names)
        if is_s3 and not commands and line.name in command_names:
            commands = {"": line.command(line.name, *line.rest)}
    except _NoEquivalent as reason:
        error.add_note(str(reason))
    except _OtherArguments as closest:
        if line.name not in command_names:  # otherwise the error already points to this help
            with_commands(error, {"see how the closest command is used": f"{closest} --help"})
    else:
        with_commands(error, commands)


def _meant_commands(line: _Line, command_names: Sequence[str]) -> dict[str, str]:
    """Return the commands by their purpose, or {} if the line resembles no other program's."""
    if commands := _commands_for_special_case(line):
        return commands
    copy_commands = _copy_commands(line)
    if copy_commands or line.name == "rsync":  # `sync` reads the same arguments differently
        return copy_commands
    command = ""
    if "--" not in line.options:
        command = _other_form(line) or _backup_tool_form(line)
    if not command:
        command = _with_own_words(line, command_names)
    return {"": command} if command else {}


def _commands_for_special_case(line: _Line) -> dict[str, str]:
    """Return the commands by their purpose for a line that dfs serves in another way, or {} for any other line."""
    keys = [plain_key(argument) for argument in line.arguments]
    if line.name in ("grep", "egrep", "rg"):
        raise _NoEquivalent(f"to search the content of files, run {line.name} in a mount; see 'dfs-core mount --help'")
    if line.name in _FOLDER_REMOVALS and keys:
        return {"remove a folder with everything in it": line.with_options("rm", "-r", *keys)}
    if line.name in ("log", "logs"):
        are_option_values = bool(line.options) and all(key.isdigit() for key in keys)  # as in '-n 5'
        if not keys or are_option_values:
            return {"read the nodes' log, open the dashboard's Log view": shell_line(["dfs-tui", *line.node_options])}
    if line.name in _LIFE_CYCLE:
        for_local_cluster, for_own_node = _LIFE_CYCLE[line.name]
        names = for_own_node if line.node_options or not uses_local_cluster() else for_local_cluster
        return {"": " && ".join(line.command(name, *line.rest) for name in names)}
    if line.name == "undo" and not keys:
        return {"list the files that 'dfs-core restore' can bring back": line.with_options("ls --deleted")}
    if line.name == "rm" and keys and any(map(_ASKING.fullmatch, line.options)):
        without_asking = [re.sub("[iI]", "", word) if _ASKING.fullmatch(word) else word for word in line.rest]
        words = [word for word in without_asking if word != "-"]  # all that is left of '-i'
        return {"see first what would be removed": line.command("rm --dry-run", *words)}
    if line.name == "ls" and keys and line.options in (["-d"], ["-ld"], ["-dl"]):
        return {"show a folder in one line": line.command("du -s", *keys)}
    return {}


def _copy_commands(line: _Line) -> dict[str, str]:
    """Return the commands for a copy to or from the local disk by their purpose, or {} for any other line."""
    is_copy = SYNONYMS.get(line.name, line.name) in ("cp", "mv", "rsync")
    if not is_copy or len(line.arguments) < 2 or "--" in line.options:
        return {}
    *sources, target = line.arguments
    if line.name == "rsync" and len(sources) == 1:
        folders = rsync_folders(sources[0], target, deletes="--delete" in line.options)
        if folders:
            return {"": line.with_options("sync", *folders)}
    recursive = "-r" in line.options or "--recursive" in line.options
    readings = copy_readings(line.name, sources, target, recursive=recursive)
    only_reading = readings.get("")  # it needs no purpose to tell it from others
    if only_reading and only_reading[-1] == "dfs:" and any(word.endswith("/.") for word in only_reading):
        raise _NoEquivalent("'dfs-core put -r' stores the content of a directory only into a folder; name one")
    return {purpose: line.with_options(*words) for purpose, words in readings.items()}


def _backup_tool_form(line: _Line) -> str:
    """Return the command for a line as restic, rclone, mc or git would take it, or ""."""
    name = line.name
    keys = [plain_key(argument) for argument in line.arguments]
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
        key, version = numbered.groups()
        return line.with_options(SYNONYMS[name], key, "--version", version)
    if name == "backup":
        path = line.arguments[0]
        if Path(path).is_dir():
            return line.with_options("put", "-r", path)
        return line.with_options("put", path)
    return ""


def _other_form(line: _Line) -> str:
    """Return the command for a line whose arguments have to be arranged differently, or ""."""
    name = SYNONYMS.get(line.name, line.name)
    arguments = line.arguments
    if (name in _FILTERS and arguments) or (name in _CHECKSUMS and len(arguments) == 1):
        program_words = list(line.rest)
        program_words.remove(arguments[-1])
        return f"{line.command('cat', arguments[-1])} | {shell_line([name, *program_words])}"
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
    tests = dict(zip(line.options[::2], line.options[1::2], strict=False))  # such as {"-name": "*.jpg"}
    if len(tests) * 2 != len(line.options):  # a test has no value, or is repeated
        return ""
    file_type = tests.pop("-type", "f")
    if file_type != "f":
        return ""
    folder = plain_key("".join(line.arguments)).rstrip("/")
    if not tests:
        return line.command("ls -R", f"{folder}/") if folder else line.command("ls -R")
    pattern = tests.pop("-name", None) or tests.pop("-iname", None)
    if not pattern or tests:
        return ""
    return line.command("find", f"{folder}/**/{pattern}" if folder else pattern)


def _with_own_words(line: _Line, command_names: Sequence[str]) -> str:
    """Return the line with dfs's words for its command and options, or "" if that changes nothing."""
    name = _own_name(line, command_names)
    words = own_words(line.rest, line.name, name)
    if not name:
        return ""
    if name == line.name:  # only the options can have been wrong
        if _as_letters(words) == _as_letters(line.rest):
            return ""
        if name in ("mv", "cp"):
            words = [_unmarked(word) for word in words]
        return line.command(name, *words)
    if name.split()[0] in ("ls", "du"):
        words = [_unmarked(word) for word in words]
        words = [word for word in words if word]  # the top folder needs no argument
    elif name in _ONLY_KEYS:
        words = [_unmarked(word) for word in words]
    is_recursive = any(word in ("-r", "-R", "--recursive") for word in words)
    if line.arguments and not is_recursive:
        return _for_file_or_folder(line, name, words)
    return line.command(name, *words)


def _own_name(line: _Line, command_names: Sequence[str]) -> str:
    """Return dfs's name for the command of `line`, which may be a synonym or a typo, or "" if there is none."""
    if line.name in _BY_ARGUMENT:
        without_argument, with_argument = _BY_ARGUMENT[line.name]
        return with_argument if line.arguments else without_argument
    if line.name in SYNONYMS:
        return SYNONYMS[line.name]
    if line.name in command_names:
        return line.name
    return _similar_command(line, command_names)


def _for_file_or_folder(line: _Line, name: str, words: Sequence[str]) -> str:
    """Return the command `name`, in the form that it needs if the first argument of `line` is a folder."""
    command_for_file = line.command(name, *words)  # first, so that a line that does not fit causes no lookup
    first = line.arguments[0]
    if name in ("put", "store") and Path(first).is_dir():
        return line.command(name, "-r", *words)
    if name in (*_RECURSIVE, *_FILES_ONLY):
        from dfs_core.cli.habit_lookup import is_stored_folder  # imports the client

        key = plain_key(first).rstrip("/")
        if is_stored_folder(key, line.node_options, removed=name == "restore"):
            if name in _RECURSIVE:
                return line.command(name, "-r", *words)
            return line.command("ls -l", f"{key}/")
    return command_for_file


def _similar_command(line: _Line, command_names: Sequence[str]) -> str:
    """Return the command whose name the line's may be a typo of, or "". A guess must never destroy anything."""
    from difflib import get_close_matches  # only needed after a typo

    with_same_letters = [name for name in command_names if sorted(name) == sorted(line.name)]
    candidates = with_same_letters or get_close_matches(line.name, command_names, n=1, cutoff=_SIMILAR)
    if not candidates:
        return ""
    if candidates[0] in _DESTRUCTIVE or "--delete" in line.options or "--purge" in line.options:
        return ""
    return candidates[0]


def _unmarked(word: str) -> str:
    """Return the key of a word that begins with 'dfs:' or 's3://', and any other word as it is."""
    return plain_key(word) if is_marked_remote(word) else word


def _as_letters(words: Sequence[str]) -> str:
    """Return `words` in a form in which '-Rv' equals '-r -v'."""
    return " ".join(words).replace("--recursive", "-r").replace(" -", "").lower()
