"""Only `dfs_tui.textual_internals` uses private names of Textual, so that an upgrade has one place to check."""

import ast
import inspect
import re
from functools import cache
from importlib import import_module

from .source_tree import sources

PACKAGE = "dfs_tui/textual_internals/"


def is_private(name):
    return name.startswith("_") and not name.endswith("__")


@cache
def private_names(base):
    """Return the private methods and attributes that a class of Textual defines."""
    return {
        *filter(is_private, vars(base)),
        *re.findall(r"self\.(_[a-z]\w*)(?:: [^=\n]+)? = ", inspect.getsource(base)),
    }


def uses_in(source):
    for node in source.nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            names = [f"{getattr(node, 'module', None) or ''}.{alias.name}".strip(".") for alias in node.names]
            yield from (name for name in names if re.match(r"textual\b.*\._", name))
        elif isinstance(node, ast.Attribute) and is_private(node.attr) and node.attr in of_common_classes():
            if ast.unparse(node.value) not in ("self", "super()", "os"):
                yield ast.unparse(node)
        elif isinstance(node, ast.ClassDef) and node.bases:
            found = getattr(import_module(source.module), node.name, object)
            inherited = [private_names(base) for base in found.__mro__ if base.__module__.startswith("textual")]
            used = {getattr(each, "attr", getattr(each, "name", None)) for each in ast.walk(node)}
            yield from (f"{node.name}.{name}" for name in used & set().union(*inherited))


@cache
def of_common_classes():
    classes = (import_module("textual.app").App, import_module("textual.screen").Screen)
    return {
        name
        for each in classes
        for base in each.__mro__
        if "textual" in base.__module__
        for name in private_names(base)
    }


def test_private_names_of_textual_are_used_in_one_package():
    found = {each.path: uses for each in sources() if each.path.startswith("dfs_tui/") and (uses := [*uses_in(each)])}
    assert f"{PACKAGE}drivers.py" in found and f"{PACKAGE}accessors.py" in found
    assert {path: uses for path, uses in found.items() if not path.startswith(PACKAGE)} == {}
