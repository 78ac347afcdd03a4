"""Every command ends with one line and an exit code."""

import click
import pytest

from dfs_core.cli.run import EXIT_CODES, MEANINGS, OK, PARTIAL, exit_code_of_all, run_command
from dfs_core.errors import DfsError, FileUnusable, InvalidInput, KeyNotFound


def raising(error):
    def command() -> object:
        raise error

    return command


@pytest.mark.parametrize(
    ("error", "code", "line"),
    [
        (KeyNotFound("a\x1b[2Jb"), 3, "dfs-core: no such key: 'a\\x1b[2Jb'; 'dfs-core ls' lists what is stored\n"),
        (click.UsageError("what?"), 2, "dfs-core: what? See 'dfs-core --help'\n"),
        (KeyboardInterrupt(), 130, "dfs-core: interrupted; run the same command again to continue\n"),
        (BrokenPipeError(), 141, ""),
        (OSError(13, "Permission denied", "/x"), 1, "dfs-core: /x: Permission denied\n"),
        (click.exceptions.Exit(5), 5, ""),
    ],
)
def test_an_error_becomes_one_line_and_a_code(capfdbinary, error, code, line):
    assert run_command(raising(error)) == code
    assert capfdbinary.readouterr().err.decode() == line


def test_dfs_debug_prints_the_traceback(monkeypatch):
    monkeypatch.setenv("DFS_DEBUG", "1")
    with pytest.raises(KeyNotFound):
        run_command(raising(KeyNotFound("k")))


def test_dfs_connect_applies_to_every_command(run, monkeypatch):
    monkeypatch.setenv("DFS_CONNECT", "127.0.0.1:1")
    ended = run("status")
    assert "dfs-core invite --role operator" in ended.err


def kinds(base: type[DfsError] = DfsError) -> set[type[DfsError]]:
    """All error types of the core."""
    found = {base}
    for child in base.__subclasses__():
        found |= kinds(child)
    return {kind for kind in found if kind.__module__ == "dfs_core.errors"}


def test_every_error_code_has_an_exit_code_and_no_other_has():
    assert set(EXIT_CODES) == {kind.code for kind in kinds()}
    assert set(EXIT_CODES.values()) <= set(MEANINGS) - {OK} and all(0 <= code < 256 for code in MEANINGS)


@pytest.mark.parametrize(
    ("errors", "code"),
    [
        ([], OK),
        ([KeyNotFound("a")], 3),
        ([KeyNotFound("a"), KeyNotFound("b")], 3),
        ([KeyNotFound("a"), InvalidInput("b")], PARTIAL),
        ([FileUnusable("a", "gone")], 5),
    ],
)
def test_several_failures_share_an_exit_code_only_if_they_are_of_one_kind(errors, code):
    assert exit_code_of_all(errors) == code
