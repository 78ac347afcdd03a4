"""An option that is given twice and cannot use both values is a usage error, in every command."""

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


def test_every_option_refuses_a_second_value_unless_it_is_repeatable():
    for path, option in options():
        first, last = option.opts[0], option.opts[-1]
        if option.secondary_opts:
            with pytest.raises(click.UsageError, match="cannot be used together"):
                parse(*path, first, option.secondary_opts[0])
        elif option.is_flag:
            if path:
                parse(*path, first, last)
        elif option.multiple:
            parse(*path, first, "1", last, "2")
        else:
            parse(*path, first, "1", last, "1")
            with pytest.raises(click.UsageError):
                parse(*path, first, "1", last, "2")


@pytest.mark.parametrize(
    "line", ["retrieve k -ox -o y", "get k -o x -o x -o y", "layout --data-dir a show --data-dir b"]
)
def test_the_error_names_the_option(line):
    with pytest.raises(click.UsageError, match=r"(-o|--data-dir) was given twice"):
        parse(*line.split())


@pytest.mark.parametrize("line", ["share k --for 60s --for 1m", "retrieve -o x -- -o y", "store --exclude --links f"])
def test_equal_values_and_operands_are_no_conflict(line):
    parse(*line.split())


async def test_an_option_before_the_subcommand_overrides_the_environment(at, world, monkeypatch, tmp_path):
    monkeypatch.setenv("DFS_DATA_DIR", str(tmp_path))
    assert (await at("layout", "show")).code != 0
    ended = await at("layout", "--json", "--data-dir", str(world.place / "n1"), "show")
    assert ended.code == 0 and ended.out.startswith("{")


def test_the_dashboard_refuses_a_second_value(capsys):
    assert (
        options_of(["--nodes", "3", "--nodes=3", "--ascii", "--ascii", "--control", "a", "--control", "b"]).nodes == 3
    )
    for words in (["--speed", "1", "--speed", "2"], ["--operator-dir", "a", "--operator-dir=b"], ["--web", "--web=:1"]):
        with pytest.raises(SystemExit, match="2"):
            options_of(words)
        assert f"{words[0]} was given twice" in capsys.readouterr().err
