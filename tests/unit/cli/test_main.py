"""The command as a whole: help, usage errors and imports."""

import io
import os
import pwd
import subprocess
import sys
from itertools import chain
from pathlib import Path
from unittest.mock import MagicMock

import click
import pytest

import dfs_core
from dfs_core.cli.main import COMMANDS, EVERYDAY, EXAMPLES, dfs_core_command


def commands(group, *words):
    """Yield every command and group with its words. tests/released/test_names.py checks their options."""
    context = click.Context(group)
    for name in group.list_commands(context):
        found = group.get_command(context, name)
        yield (*words, name), found
        if isinstance(found, click.Group):
            yield from commands(found, *words, name)


ALL_COMMANDS = dict(commands(dfs_core_command))


@pytest.mark.parametrize("words", ALL_COMMANDS, ids=" ".join)
def test_every_command_and_option_has_a_help_text(run, words, monkeypatch):
    command = ALL_COMMANDS[words]
    # click caches the help option with the names of the first context, which another test may have made without -h.
    monkeypatch.setattr(command, "_help_option", None, raising=False)
    assert command.help and command.help[0].isupper()
    for param in command.params:
        if isinstance(param, click.Option):
            assert param.help and param.help.endswith((".", ")")), f"{param.opts}: {param.help}"
    assert run(*words, "--help").code == 0
    assert words in (("ls",), ("du",)) or run(*words, "-h").code == 0, "for these two, -h is 'human-readable'"


def test_the_help_fits_one_screen_and_help_all_has_every_command(run, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    lines = run("--help").out.splitlines()
    assert len(lines) < 24 and max(map(len, lines)) < 80
    assert any("dfs-core node" in line and "dfs-tui" in line for line in lines)
    first = lines.index("Everyday commands:") + 1
    assert [line.split()[0] for line in lines[first : first + 2]] == ["put", "get"]
    named = {name for row in EVERYDAY for name, _ in row} | {example.split()[1] for example, _ in EXAMPLES}
    listed = {line.split()[0] for line in run("help", "--all").out.splitlines() if line.startswith("  ")}
    assert named < {*COMMANDS} <= listed


@pytest.mark.parametrize("group", ["", "local", "recovery"])
def test_a_group_without_a_subcommand_shows_its_help_and_fails(run, group):
    ended = run(*group.split())
    assert (ended.code, ended.out) == (2, "")
    assert ended.err.startswith("Usage: ")
    assert len(ended.err.splitlines()) > 5


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("ls --bogus", "see 'dfs-core ls --help'"),
        ("stat", "see 'dfs-core stat --help'"),
        ("completion", "Choose from: bash, zsh, fish; see 'dfs-core completion --help'"),
        ("layout set nas --zone", "see 'dfs-core layout set --help'"),
        ("--data-dir x ls", "options come after the command"),
        ("invite --role king", "see 'dfs-core invite --help'"),
    ],
)
def test_a_usage_error_is_one_line_that_points_to_the_help(run, words, said):
    """These messages come from click, so they are not in a transcript."""
    ended = run(*words.split())
    assert (ended.code, ended.out, ended.err.count("\n"), said in ended.err) == (2, "", 1, True), ended


# Runs the command and prints the loaded modules where the process would end.
LOADED = """
import os, sys
def tell(_):
    print(*sys.modules, sep="\\n", flush=True)
    end(0)
end, os._exit, sys.argv[0] = os._exit, tell, "dfs-core"
from dfs_core.__main__ import main
main()
"""


def loaded_by(*words: str) -> set[str]:
    environment = {**os.environ, "PYTHONPATH": str(Path(dfs_core.__file__).parents[1])}
    command = [sys.executable, "-c", LOADED, *words]
    found = subprocess.run(command, capture_output=True, text=True, check=True, env=environment)
    return set(found.stdout.splitlines())


CLIENT_COMMANDS = {
    "ls": (),
    "stat": ("key",),
    "cat": ("key",),
    "store": (__file__,),
    "retrieve": ("key",),
    "status": (),
}


@pytest.mark.parametrize("name", CLIENT_COMMANDS)
def test_a_client_command_imports_only_necessary_modules(name):
    """Each of these imports takes longer than everything else in a short command."""
    loaded = loaded_by(name, "--control", "/nowhere.sock", *CLIENT_COMMANDS[name])
    assert "dfs_core.transport.link" in loaded, "the command reached the dial"
    unwanted = {"cryptography", "rich", "textual", "sqlite3", "apsw", "dfs_core.server", "dfs_core.replication"}
    unwanted |= {"json", "shutil", "platformdirs"}
    if sys.version_info < (3, 14):  # later, asyncio imports it
        unwanted.add("dataclasses")
    unwanted |= {"dfs_core.encoding.messages", "dfs_core.transport.sender_authorization"}  # all messages
    assert loaded & unwanted == set()


def test_help_does_not_import_the_client():
    loaded = loaded_by("--help")
    assert "click" in loaded
    assert loaded & {"asyncio", "msgspec", "blake3", "dfs_core.client", "dfs_core.transport"} == set()


NEED_NO_HOME = (("help",), ("version",), ("shared-address", "uninstall"), ("service", "examine"))


@pytest.mark.parametrize(
    "words",
    [
        words
        for words, command in ALL_COMMANDS.items()
        if not isinstance(command, click.Group) and words not in NEED_NO_HOME
    ],
)
def test_without_a_home_directory_each_command_gives_advice_in_one_line(run, words, tmp_path, monkeypatch):
    """For a user id without an entry, and without an answer to any question."""
    for name in ("getpwuid", "getpwnam"):
        monkeypatch.setattr(pwd, name, MagicMock(side_effect=KeyError))
    for name in ("HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR", "DFS_HOME", "DFS_DATA_DIR", "DFS_OPERATOR_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "stdin", io.StringIO())
    monkeypatch.setattr("dfs_core.local.service.has_service_manager", lambda: True)  # its absence is reported first
    needed = [each for each in ALL_COMMANDS[words].params if each.required]
    given = [[each.opts[0], "abc"][isinstance(each, click.Argument) :] for each in needed]
    ended = run(*words, *chain(*given), *["--all-buckets"] * (words == ("access", "create")))
    assert ended.code != 0
    assert ended.err.count("\n") == 1, ended.err
    assert "DFS_HOME" in ended.err or ended.code == 2, ended.err
    assert list(tmp_path.iterdir()) == []
