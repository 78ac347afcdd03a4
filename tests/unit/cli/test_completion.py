"""Shell completion: parsing a partial command line, and the candidates that are offered."""

import asyncio
import shlex
import sys

import pytest

from dfs_core.cli import completion
from dfs_core.cli.completion import SCRIPTS, PartialLine, read_line
from dfs_core.cli.main import dfs_core_command, main

from .command import Stream


@pytest.mark.parametrize(
    ("line", "typed"),
    [
        ("", PartialLine((), "")),
        ("dfs-core ", PartialLine(("dfs-core",), "")),
        ("dfs-core ls a", PartialLine(("dfs-core", "ls"), "a")),
        (r"dfs-core ls my\ f", PartialLine(("dfs-core", "ls"), "my f")),
        ("dfs-core ls 'my f", PartialLine(("dfs-core", "ls"), "my f", "'")),
        ('dfs-core ls "a\\"b', PartialLine(("dfs-core", "ls"), 'a"b', '"')),
        ("dfs-core ls 'a b' ", PartialLine(("dfs-core", "ls", "a b"), "")),
        ("dfs-core ls '' x", PartialLine(("dfs-core", "ls", ""), "x")),
        ("dfs-core ls a:b", PartialLine(("dfs-core", "ls"), "a:b", cut=2)),
        (r"dfs-core ls a\:b", PartialLine(("dfs-core", "ls"), "a:b")),
    ],
)
def test_an_unfinished_line_is_split_as_the_shell_splits_it(line, typed):
    assert read_line(line, ":=") == typed


@pytest.fixture
def tab(monkeypatch, world):
    """`await tab("ls a", "bash")`: the answer for this line."""

    async def press(line: str, shell: str = "bash") -> list[str]:
        name, _, rest = line.partition(" ")
        there = f"dfs-core {name} --control {world.control} {rest}"
        out = Stream(terminal=False)
        with monkeypatch.context() as patch:
            patch.setattr(sys, "stdout", out)
            patch.setenv("_DFS_CORE_COMPLETE", shell)
            patch.setenv("_DFS_CORE_LINE", there if rest or line.endswith(" ") else f"dfs-core {name}")
            patch.setenv("_DFS_CORE_BREAKS", ":=" if shell == "bash" else "")
            assert await asyncio.to_thread(main) == 0
        return out.text().splitlines()

    return press


async def test_keys_are_offered_one_folder_at_a_time_and_match_the_open_quote(tab, world):
    for key in ("letters/2024/may", "letters/my file", "list", "a:b"):
        await world.client.store(key, b"x")
    assert await tab("cat l") == ["part\tletters/", "whole\tlist"]
    assert await tab("cat letters/") == ["part\tletters/2024/", r"whole" + "\t" + r"letters/my\ file"]
    assert await tab("cat 'letters/m") == ["whole\tletters/my file"]
    await world.client.store("letters/'; touch p #", b"x")
    (hostile,) = [line.partition("\t")[2] for line in await tab("cat 'letters/") if "touch" in line]
    assert shlex.split(f"'{hostile}'") == ["letters/'; touch p #"], "a name cannot end the quote"
    assert await tab("cat a:") == ["whole\tb"]
    assert await tab("cat a:", "fish") == ["whole\ta:b"]
    assert await tab("get li") == await tab("get list li") == await tab("put x li") == ["whole\tlist"]
    assert await tab("get list ") == await tab("get list ./") == await tab("put li") == ["file\t"]
    assert await tab("store --key=li") == ["whole\tlist"]
    assert await tab("store --key=li", "zsh") == ["whole\t--key=list"]


async def test_nodes_files_commands_and_options_are_offered(tab, world):
    assert await tab("drain ") == [f"whole\t{(await world.client.status()).name}"]
    assert await tab("store ") == ["file\t"]
    assert "whole\trename\tRename a node." in await tab("re")
    assert any(line.startswith("whole\t--undo\t") for line in await tab("drain --u"))


def test_without_a_node_or_with_a_wrong_line_nothing_is_printed(monkeypatch, tmp_path, capsys):
    monkeypatch.setenv("_DFS_CORE_COMPLETE", "bash")
    for line in ("dfs-core cat l", "dfs-core nonsense l", f"dfs-core cat --control {tmp_path}/none l"):
        monkeypatch.setenv("_DFS_CORE_LINE", line)
        assert completion.print_candidates(dfs_core_command) == 0
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("shell", SCRIPTS)
def test_the_scripts_name_the_variables_that_are_read(run, shell):
    ended = run("completion", shell)
    assert ended.code == 0
    assert f"{completion.SHELL}={shell}" in ended.out and f"{completion.LINE}=" in ended.out
