"""Keep the texts that users read in the terms of docs/glossary.md. Names, comments and docstrings are not checked."""

import ast
import re
from collections.abc import Iterator
from functools import cache

import pytest

from .source_tree import Source, sources, text_of, tracked_files

pytestmark = pytest.mark.xdist_group("source tree")

DOCUMENTED = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)

WRONG_TERMS = {  # a pattern, and what to write instead
    # Second names for a term.
    r"uploads? in parts": "multipart upload",
    r"processor time": "CPU time",
    r"\bkept the same\b|\bkeeps? (\w+ )?folders? the same\b": "in sync",
    r"\ba (?-i:store|retrieve)\b(?! (command|dialog|request))": "an upload, a download, or a chunk store",
    # Second meanings of a term.
    r"members? of (the|that|this) (node's )?group|(group|family) members?": "a user in the group, or a person",
    r"(?<![-#?=/])(?<!\bat )(?<!each )(?<!next )(?<!desktop )\blogins?\b": "access key, or session",
}
CHECKED_PAGES = re.compile(r"README\.md|docs/(?!internals/|glossary).*")
UNCHECKED_SOURCES = {
    "dfs_tui/app/action_search.py",  # users may search for any word
    "dfs_core/problems/text_parsers.py",  # these are the texts of older releases
}


def shown_strings(source: Source) -> Iterator[str]:
    """Yield the strings of a module that have several words. Of the docstrings, users see only those of commands."""
    hidden = {
        node.body[0].value
        for node in source.nodes
        if isinstance(node, DOCUMENTED) and ast.get_docstring(node)
        if not any(re.search("command|group", ast.unparse(each)) for each in getattr(node, "decorator_list", ()))
    }
    for node in source.nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and " " in node.value and node not in hidden:
            yield node.value


def shown_texts() -> Iterator[tuple[str, str]]:
    """Yield the texts that users see, each with the name of its file."""
    for source in sources():
        if source.path not in UNCHECKED_SOURCES:
            yield from ((source.path, text) for text in shown_strings(source))
    for name in tracked_files():
        if CHECKED_PAGES.fullmatch(name):
            yield name, text_of(name) or ""
        elif name.startswith("dfs_core/gateway/drive/page/") and name.endswith(".js"):
            yield from ((name, text) for text in re.findall(r'"[^"\n]*"|`[^`\n]*`', text_of(name) or "") if " " in text)


@cache
def unwrapped_texts() -> list[tuple[str, str]]:
    return [(name, " ".join(text.split())) for name, text in shown_texts()]


@pytest.mark.parametrize(("pattern", "instead"), WRONG_TERMS.items(), ids=WRONG_TERMS.values())
def test_shown_texts_use_the_terms_of_the_glossary(pattern, instead):
    phrase = re.compile(pattern, re.IGNORECASE)
    found = [f"{name}: {match[0]}" for name, text in unwrapped_texts() for match in phrase.finditer(text)]
    assert not found, f"write {instead!r}"
