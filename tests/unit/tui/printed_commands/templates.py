"""Find every command in the dashboard's source, so that the tests beside this module can prove that they run them all.

A template is the text of a command, with FIELD in place of each value that is filled in when the dashboard runs.
"""

import ast
import re
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

import dfs_tui
from dfs_core.problems import advice
from dfs_tui.app.command_parser import ALIASES, BY_NAME

FIELD = "{}"
_START = r"(?:dfs-core (?:[a-z]|\{\})|dfs-tui --)"
_SHELL = re.compile(rf"'({_START}[^'\n]*)'|({_START}[^\n]*)")
_NAME = rf":(?:{'|'.join((*BY_NAME, *ALIASES))})\b"
# A command of the dashboard is quoted, or is a whole string, or stands in a sentence with at most one number after it.
_COLON = re.compile(rf"'({_NAME}[^']*)'|^ *((?:{_NAME}|:\{{\}} ).*)|(?<= )({_NAME}(?: \d\w*)?)")


def _text(node: ast.expr) -> str:
    if isinstance(node, ast.Constant):
        return re.sub(r"\{\w+\}", FIELD, str(node.value))
    return "dfs-core" if "dfs_core_command" in ast.unparse(node) else FIELD


def _strings(node: ast.AST) -> Iterator[str]:
    """Yield the strings below `node`, except for docstrings, and the advice that it imports."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Call(func=ast.Attribute(value=ast.Name(id="re"))):
            return
        case ast.JoinedStr():
            yield "".join(map(_text, node.values))
            children = [part for part in node.values if not isinstance(part, ast.Constant)]
        case ast.List(elts=[ast.Constant(value="dfs-core"), *_]) | ast.Tuple(elts=[ast.Constant(value="dfs-core"), *_]):
            yield " ".join(map(_text, node.elts)) + FIELD
            return
        case ast.Constant(value=str()):
            yield _text(node)
            return
        case ast.ImportFrom(module="dfs_core.problems.advice"):
            imported = (getattr(advice, name.name) for name in node.names)
            yield from (_text(ast.Constant(one.template)) for one in imported if isinstance(one, advice.Advice))
            return
        case _:
            children = list(ast.iter_child_nodes(node))
    for child in children:
        yield from _strings(child)


def templates_in(source: str) -> set[str]:
    """Return the templates of the commands in the source of a module."""
    texts = list(_strings(ast.parse(source)))
    return {"".join(found) for pattern in (_SHELL, _COLON) for text in texts for found in pattern.findall(text)}


@cache
def templates() -> frozenset[str]:
    """Return the templates of all commands that the dashboard can print or copy."""
    paths = Path(dfs_tui.__file__).parent.rglob("*.py")
    return frozenset(found for path in paths for found in templates_in(path.read_text(encoding="utf-8")))


def kind_of(template: str) -> str:
    """Return which test runs a command: "prompt" in the dashboard, "local" with a local cluster, or else "shell"."""
    if template.startswith(":"):
        return "prompt"
    return "local" if template.startswith(("dfs-tui", "dfs-core local")) else "shell"


def fixed(kind: str) -> list[str]:
    """Return the commands of a kind that are always printed the same."""
    return sorted(one for one in templates() if kind_of(one) == kind and FIELD not in one)


def not_run(wanted: Iterable[str], lines: Iterable[str]) -> list[str]:
    """Return the templates in `wanted` that match none of `lines`."""
    lines = list(lines)
    patterns = {one: re.compile(".*".join(map(re.escape, one.split(FIELD)))) for one in wanted}
    return sorted(one for one, pattern in patterns.items() if not any(map(pattern.fullmatch, lines)))


def assert_all_were_run(kind: str, lines: Iterable[str]) -> None:
    """Fail if the dashboard has a command of this kind that is not among `lines`."""
    missing = not_run((one for one in templates() if kind_of(one) == kind), lines)
    assert missing == [], "the dashboard prints these commands: make this test produce and run them"
