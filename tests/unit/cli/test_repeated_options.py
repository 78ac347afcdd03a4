"""The last value of an option wins, with a warning, unless ignoring an earlier one would expose or delete data."""

import json
import re

import click
import pytest

from dfs_core.cli.main import dfs_core_command
from dfs_tui.__main__ import options_of


def parse(*words):
    """Parse a command line as far as the check for repeated options, without running the command."""
    dfs_core_command.make_context("dfs-core", list(words))


def options(command=dfs_core_command, path=()):
    yield from ((path, param) for param in command.params if isinstance(param, click.Option))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from options(command.get_command(context, name), (*path, name))


def test_every_option_accepts_a_second_value(capsys):
    """The first value is invalid for most options, which only matters for the last one."""
    for path, option in options():
        first, last = option.opts[0], option.opts[-1]
        if option.secondary_opts:
            parse(*path, first, option.secondary_opts[0])
            assert "the last one is used" in capsys.readouterr().err
        elif not option.is_flag:
            parse(*path, first, "", last, getattr(option.type, "choices", ["2"])[0])
        elif path:
            parse(*path, first, last)


async def test_the_last_value_wins_and_only_standard_error_has_the_warning(at, world, tmp_path):
    (tmp_path / "f").write_text("tea")
    keys = [word for name in ("ignored", "unused", "used") for word in ("--key", world.key(name))]
    ended = await at("store", str(tmp_path / "f"), *keys, "--json")
    assert (ended.code, json.loads(ended.out)["key"]) == (0, world.key("used"))
    assert ended.err.count("warning: --key was given twice") == 1


@pytest.mark.parametrize(
    "line", ["store f --min-copies 1 --min-copies 2", "get k -ox -o y", "layout --data-dir a show --data-dir b"]
)
def test_the_warning_names_the_option(line, capsys):
    parse(*line.split())
    assert re.search(r"warning: (--min-copies|-o|--data-dir) was given twice", capsys.readouterr().err)


@pytest.mark.parametrize(
    ("command", "option", "safe", "unsafe"),
    [
        ("access create k", "--prefix", "a/b/", "a/"),
        ("folder add d", "--links", "keep", "follow"),
        ("get k", "--if-exists", "skip", "replace"),
        ("held --release", "--arrived-after", "1h", "2026-01-01"),
        ("held --release", "--deleted-after", "1h", "2d"),
        ("invite", "--can", "read", "store"),
        ("invite", "--expires", "1h", "2d"),
        ("invite", "--role", "vault", "full"),
        ("put f", "--links", "keep", "follow"),
        ("recovery restore sheet", "--at", "1h", "2d"),
        ("share k", "--for", "1h", "2d"),
        ("sync d k", "--links", "keep", "follow"),
        ("sync d k", "--max-delete", "0", "10"),
    ],
)
def test_a_safeguard_can_be_made_stricter_but_not_weaker(command, option, safe, unsafe):
    parse(*command.split(), option, unsafe, option, safe)
    with pytest.raises(click.UsageError, match=f"{option} was given twice"):
        parse(*command.split(), option, unsafe, option, safe, option, unsafe)


@pytest.mark.parametrize(
    ("command", "option", "flag"), [("restore -r k", "--at", "--delete"), ("held", "--deleted-after", "--release")]
)
def test_a_time_is_a_safeguard_only_if_the_command_deletes(command, option, flag):
    words = (*command.split(), option, "1h", option, "2d")
    parse(*words)
    with pytest.raises(click.UsageError, match=f"{option} was given twice"):
        parse(*words, flag)


@pytest.mark.parametrize("line", ["share k --for 60s --for 1m", "retrieve -o x -- -o y", "store --exclude --links f"])
def test_equal_values_and_operands_are_no_conflict(line, capsys):
    parse(*line.split())
    assert not capsys.readouterr().err


async def test_an_option_before_the_subcommand_overrides_the_environment(at, world, monkeypatch, tmp_path):
    monkeypatch.setenv("DFS_DATA_DIR", str(tmp_path))
    assert (await at("layout", "show")).code != 0
    ended = await at("layout", "--json", "--data-dir", str(world.place / "n1"), "show")
    assert ended.code == 0 and ended.out.startswith("{")


def test_the_dashboard_uses_the_last_value(capsys):
    options_of(["--nodes", "3", "--nodes=3", "--ascii", "--ascii", "--control", "a", "--control", "b"])
    assert not capsys.readouterr().err
    assert options_of(["--nodes", "3", "--nodes=4"]).nodes == 4
    printed = capsys.readouterr()
    assert not printed.out and "warning: --nodes was given twice" in printed.err
