"""An empty value, such as an unset shell variable, does not send data or keys to a default place.

These tests only parse the arguments, so that a failure cannot connect to that place.
"""

import click
import pytest

from dfs_core.cli.commands.access import create
from dfs_core.cli.commands.import_s3 import import_command
from dfs_core.cli.commands.node import init
from dfs_tui.__main__ import options_of


@pytest.mark.parametrize(
    ("command", "words", "name"),
    [
        (import_command, ["s3://photos", "--endpoint", ""], "--endpoint"),
        (import_command, ["s3://photos", "--connect", ""], "--connect"),
    ],
)
def test_an_empty_address_is_an_error(command, words, name):
    with pytest.raises(click.UsageError, match=f"^{name} is empty"):
        command.make_context("command", words)


@pytest.mark.parametrize(
    ("command", "words", "name"),
    [
        (import_command, ["s3://photos", ""], "FOLDER"),
        (init, ["--chunks", ""], "--chunks"),
        (create, ["backup", "--key-id", ""], "--key-id"),
    ],
)
def test_an_empty_value_with_a_harmless_default_is_a_warning(command, words, name, capsys):
    command.make_context("command", words)
    assert capsys.readouterr() == ("", f"dfs-core: warning: {name} is empty, so it is ignored\n")


def test_the_dashboard_refuses_an_empty_address(capsys):
    with pytest.raises(SystemExit):
        options_of(["--connect", ""])
    assert "--connect is empty" in capsys.readouterr().err
