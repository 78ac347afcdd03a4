"""Keep names and texts in the vocabulary of docs/glossary.md.

These tests forbid only words and habits that are peculiar to this project, never the terms of the field.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import PurePath

import pytest

from .source_tree import Source, sources, text_of, tracked_files

pytestmark = pytest.mark.xdist_group("source tree")

# Words in -ing that are established nouns, or only look like participles.
NOUNS = {"blocking", "chunking", "encoding", "forwarding", "keyring", "listing", "recording", "signing", "streaming"}
NOUNS |= {"finding", "keepalived", "ordering", "setting", "testing", "timing"}
# Exported by `dfs_core.client`, so they cannot be renamed. This list may only shrink.
RELEASED_PARTICIPLES = {"Connecting", "Excluded", "Found", "Retrieved", "Walked"}
# The names of messages and of the dashboard's events are recorded, and errors are named for what happened.
RECORDED_NAMES = ("dfs_core/encoding/", "dfs_core/errors.py", "dfs_tui/cluster/events.py")
PARTICIPLE = re.compile(r"[a-z]+(ing|ed)|begun|chosen|done|found|given|gone|held|kept|known|lost|made|seen|sent|told")
DOCUMENTED = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)

RETIRED = {  # a pattern, and what to write instead
    r"uploads? in parts": "multipart upload",
    r"processor time": "CPU time",
    r"\bkept the same\b|\bkeeps? (\w+ )?folders? the same\b": "in sync",
    r"\banew\b": "again",
    r"\bfor (good|ever)\b": "permanently",
    r"\b[Aa] (store|retrieve)\b(?! (command|dialog|request))": "an upload, a download, or a chunk store",
}
MAY_USE_RETIRED_WORDS = {
    "tests/architecture/test_vocabulary.py",
    "dfs_core/problems/released_texts.py",  # nodes of older releases match one of its texts
}

# Second meanings of the glossary's terms. Only texts that users see are checked, since names in the code have them too.
SECOND_MEANINGS = {
    r"members? of (the|that|this) (node's )?group|(group|family) members?": "a user in the group, or a person",
    r"(?<![-#?=/])(?<!\bat )(?<!each )(?<!next )(?<!desktop )\blogins?\b": "access key, or session",
}
CHECKED_PAGES = re.compile(r"README\.md|docs/(?!internals/|glossary).*")
SEARCH_WORDS = "dfs_tui/app/action_search.py"  # users may search for any word


def test_no_module_is_named_with_a_bare_participle():
    stems = {source.path: PurePath(source.path.removesuffix("/__init__.py")).stem for source in sources()}
    assert [path for path, stem in stems.items() if re.fullmatch("[a-z]+(ing|ed)", stem) and stem not in NOUNS] == []


def test_no_class_is_named_with_a_bare_participle():
    names = {
        name
        for source in sources()
        if not source.path.startswith(RECORDED_NAMES)
        for name in re.findall(r"^ *class _?([A-Z][a-z]+)\b", source.text, re.MULTILINE)
    }
    assert {name for name in names if PARTICIPLE.fullmatch(name.lower()) and name.lower() not in NOUNS} == (
        RELEASED_PARTICIPLES
    )


@pytest.mark.parametrize(("pattern", "instead"), RETIRED.items(), ids=RETIRED.values())
def test_no_text_uses_a_retired_phrase(pattern, instead):
    phrase = re.compile(pattern.replace(" ", r"[\s#]+"))  # also across the end of a line
    files = [
        name for name in tracked_files() if not name.endswith((".json", ".svg")) and name not in MAY_USE_RETIRED_WORDS
    ]
    found = [f"{name}: {match[0]}" for name in files for match in phrase.finditer(text_of(name) or "")]
    assert not found, f"write {instead!r}"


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
        if source.path != SEARCH_WORDS:
            yield from ((source.path, text) for text in shown_strings(source))
    for name in tracked_files():
        if CHECKED_PAGES.fullmatch(name):
            yield name, text_of(name) or ""
        elif name.startswith("dfs_core/gateway/drive/page/") and name.endswith(".js"):
            yield from ((name, text) for text in re.findall(r'"[^"\n]*"|`[^`\n]*`', text_of(name) or "") if " " in text)


@pytest.mark.parametrize(("pattern", "instead"), SECOND_MEANINGS.items(), ids=SECOND_MEANINGS.values())
def test_no_shown_text_gives_a_term_a_second_meaning(pattern, instead):
    phrase = re.compile(pattern, re.IGNORECASE)
    texts = [(name, " ".join(text.split())) for name, text in shown_texts()]
    found = [f"{name}: {match[0]}" for name, text in texts for match in phrase.finditer(text)]
    assert not found, f"write {instead!r}"


def test_no_docstring_has_an_exception_name_as_a_sentence():
    errors = {name for source in sources() for name in re.findall(r"^ *raise (?:\w+\.)?([A-Z]\w+)", source.text, re.M)}
    name = f"(?:{'|'.join(errors | {'OSError', 'DfsError'})})"
    bare = re.compile(rf"(?:^|[.?]\s+){name}(?:, {name})*(?:\.\s|\.$|: )")
    wrong = [
        f"{source.path}: {match[0].strip('. ')}"
        for source in sources()
        for node in source.nodes
        if isinstance(node, DOCUMENTED) and (match := bare.search(ast.get_docstring(node) or ""))
    ]
    assert not wrong, 'write "Raises X if …"'
