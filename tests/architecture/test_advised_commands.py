"""Every `'dfs-core …'` that a message or the manual suggests is an existing command with valid options."""

import ast
import re
from collections.abc import Iterable, Iterator

import click
import pytest

from dfs_core.cli.habits import SYNONYMS
from dfs_core.cli.main import COMMANDS, dfs_core_command
from dfs_core.server.status.metrics import METRICS

from .source_tree import ROOT, sources, sources_with

pytestmark = pytest.mark.xdist_group("source tree")

COMMAND = re.compile(r"'dfs-core ([^'\n]+)'")


def texts(nodes: Iterable[ast.AST]) -> Iterator[str]:
    """Yield all string literals, with X in place of each f-string field."""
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
    while isinstance(command, click.Group) and words and words[0].islower() and not words[0].startswith("-"):
        found = command.get_command(context, words.pop(0))
        if found is None:
            return False
        command = found
    options = {name for option in command.params for name in (*option.opts, *option.secondary_opts)} | {"--help"}
    return {word for word in words if word.startswith("-") and word.strip("-")} <= options


def test_commands_suggested_in_messages_exist():
    lines = advised()
    assert len(lines) > 50
    assert [line for line in sorted(lines) if not is_a_command(line)] == []


def test_hints_and_help_advise_put_and_get():
    """A hint that repeats the user's own command keeps its name. Docstrings quote in backticks, and are no hints."""
    older = re.compile(r"(?<!`)dfs-core\s+(?:store|retrieve)\b|'(?:store|retrieve)\s+[-A-Z]")
    found = {
        f"{source.path}: {line}"
        for source in sources_with(r"[ '](?:store|retrieve)\b")
        for text in texts(source.nodes)
        for line in older.findall(text)
    }
    assert found == set()
    assert {"store", "retrieve"}.isdisjoint(SYNONYMS.values())
    assert list(COMMANDS)[:2] == ["put", "get"]


def test_commands_of_the_manual_exist():
    """This includes commands in running text, and those that no test can run because they need an outside service."""
    manual = "".join(page.read_text(encoding="utf-8") for page in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")))
    blocks = re.findall(r"^ *\$ (?:sudo )?dfs-core (.*)$", manual, re.MULTILINE)
    inline = re.findall(r"`(?:sudo )?dfs-core ([^`]+)`", manual)
    assert len(blocks) > 100 and len(inline) > 100
    lines = {re.split(r" (?:\|+|&&|--|COMMAND)(?: |$)", f" {line}")[0] for line in (*blocks, *inline)}
    assert [line for line in sorted(lines) if not is_a_command(line)] == []


def test_metrics_in_the_alerting_rules_exist():
    page = (ROOT / "docs/reference/metrics.md").read_text(encoding="utf-8")
    named = set(re.findall(r"\bdfs_\w+", page.partition("```yaml")[2].partition("```")[0]))
    assert named
    assert named <= {f"{name}_total" if figure.is_counter else name for name, figure in METRICS.items()}


@pytest.mark.parametrize(
    "module",
    ["model/audit/health", "cli/commands/doctor", "doctor/", "server/maintenance/health", "server/alerts/"],
)
def test_health_checks_take_their_advice_from_the_advice_module(module):
    found = [each for each in sources() if each.path.startswith(f"dfs_core/{module}")]
    assert found
    own = [line for source in found for text in texts(source.nodes) for line in COMMAND.findall(text)]
    assert [line for line in own if not line.startswith("alerts list")] == [], (
        "move this advice to dfs_core/problems/advice.py"
    )
