"""What people are told to type exists: each `'dfs-core …'` in a text of the program is a verb with these options."""

import ast
import re
from collections.abc import Iterable, Iterator

import click
import pytest

from dfs_core.cli.main import dfs_core_command
from dfs_core.server.api.metrics import METRICS

from .source_tree import ROOT, sources, sources_with

pytestmark = pytest.mark.xdist_group("source tree")

COMMAND = re.compile(r"'dfs-core ([^'\n]+)'")


def texts(nodes: Iterable[ast.AST]) -> Iterator[str]:
    """All strings, with X for what is filled in."""
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
        elif isinstance(node, ast.JoinedStr):
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else "X" for part in node.values)


def advised() -> set[str]:
    naming = sources_with("'dfs-core ")
    found = {line for source in naming for text in texts(source.nodes) for line in COMMAND.findall(text)}
    return {" ".join(re.sub(r"{\w+}", "X", line).split()) for line in found}


def is_a_command(line: str) -> bool:
    command: click.Command = dfs_core_command
    words = line.split()
    context = click.Context(command)
    while isinstance(command, click.Group) and words and words[0].islower():
        found = command.get_command(context, words.pop(0))
        if found is None:
            return False
        command = found
    options = {name for option in command.params for name in (*option.opts, *option.secondary_opts)} | {"--help"}
    return {word for word in words if word.startswith("-") and word.strip("-")} <= options


def test_a_command_in_a_text_can_be_typed():
    lines = advised()
    assert len(lines) > 50
    assert [line for line in sorted(lines) if not is_a_command(line)] == []


def test_commands_and_metrics_of_the_operations_manual_exist():
    pages = ("setting-up.md", "operating.md", "emergencies.md")
    manual = "".join((ROOT / "docs" / name).read_text(encoding="utf-8") for name in pages)
    lines = re.findall(r"^ *(?:\$ |ExecStart=\S*/)dfs-core (.*)$", manual, re.MULTILINE)
    assert [line for line in lines if not is_a_command(line.partition(" || ")[0])] == []
    figures = {f"{name}_total" if figure.is_counter else name for name, figure in METRICS.items()}
    assert set(re.findall(r"\bdfs_\w+", manual)) <= figures


@pytest.mark.parametrize(
    "module", ["model/health", "cli/commands/doctor", "server/maintenance/health", "server/maintenance/alerts"]
)
def test_what_judges_the_cluster_takes_its_advice_from_one_place(module):
    (source,) = [each for each in sources() if each.path == f"dfs_core/{module}.py"]
    own = [line for text in texts(source.nodes) for line in COMMAND.findall(text)]
    assert [line for line in own if not line.startswith("alerts list")] == [], "it belongs into dfs_core/advice.py"
