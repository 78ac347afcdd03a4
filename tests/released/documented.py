"""Reduce the interface that `names.py` lists to what a release's user docs show, because only that is promised.

The bounds of settings and the log commands stay whole: they decide how stored logs are applied.
"""

import re
import subprocess
from typing import Any

from .program import RELEASES, ROOT

_USER_DOCS = ("README.md", "docs/*.md", ":!docs/internals")
_PYTHON_PAGES = ("docs/python.md", "docs/reference/python.md")
_SAME_METHODS = {"SyncClient": "Client"}  # the guide says so


def text_of(release: str, *paths: str) -> str:
    command = ["git", "-c", f"safe.directory={ROOT}", "grep", "-h", "", RELEASES[release], "--", *paths]
    return subprocess.check_output(command, cwd=ROOT, text=True)


def documented(interface: dict[str, Any], release: str) -> dict[str, Any]:
    """Return the parts of `interface` that the docs of `release` show, and the other import paths in these docs."""
    docs, python_pages = text_of(release, *_USER_DOCS), text_of(release, *_PYTHON_PAGES)
    words = set(re.findall(r"[\w-]+", docs))

    def shown(parameters: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the arguments, which have no names, and the options of which the docs show a name."""
        return [each for each in parameters if not each.get("names") or not words.isdisjoint(each["names"])]

    commands, aliases = interface["dfs-core"]["verbs"], interface["dfs-core"]["aliases"]
    return {
        **interface,
        "python": {
            package: {name: _shown_members(name, each, python_pages) for name, each in names.items() if name in words}
            for package, names in interface["python"].items()
        },
        "import paths": sorted(set(re.findall(r"\bdfs_(?:core|tui)(?:\.\w+)+", docs)) - interface["python"].keys()),
        "dfs-core": {
            "verbs": {
                command: shown(parameters)
                for command, parameters in commands.items()
                if not command or re.search(rf"(`|dfs-core ){command}\b", docs)
            },
            "aliases": {alias: command for alias, command in aliases.items() if f"`{alias}`" in docs},
        },
        "dfs-tui": shown(interface["dfs-tui"]),
        "variables": [name for name in interface["variables"] if name in words],
    }


def _shown_members(name: str, described: dict[str, Any], pages: str) -> dict[str, Any]:
    """Return the description of a class or function without the members that `pages` do not show."""
    own = _entry_of(_SAME_METHODS.get(name, name), pages)
    stubs_or_row = set(re.findall(r"def (\w+)\(", own) if own.startswith("#") else re.findall(r"\w+", own))
    # The texts and examples also name members, such as `reads.stale`, but not always with their class.
    in_texts = set(re.findall(r"(?<=\w\.)\w+|(?<=`)\w+(?=`)", pages))
    found = dict(described)
    # A program constructs the values that it passes to a function, and may give their fields in the listed order.
    parameters = " ".join(re.findall(r"def \w+\(([^`]*?)\) ->", pages))
    fields = {each["name"] for each in found.get("fields", ())}
    found["constructed"] = bool(fields and fields <= stubs_or_row and re.search(rf"\b{name}\b", parameters))
    if "__init__" not in stubs_or_row:
        found.pop("new", None)
    if "attributes" in found:
        found["attributes"] = [each for each in found["attributes"] if each in stubs_or_row | in_texts]
    if "methods" in found and not found.get("protocol"):
        found["methods"] = {
            method: call
            for method, call in found["methods"].items()
            if method in stubs_or_row or method.startswith("__") or f".{method}(" in pages
        }
    return {kind: value for kind, value in found.items() if value}


def _entry_of(name: str, pages: str) -> str:
    """Return the section of the reference about a class, or else the last cell of its row, which lists its members."""
    if section := re.search(rf"^(#+) `{name}`\n.*?(?=^\1 )", pages, re.MULTILINE | re.DOTALL):
        return section[0]
    row = re.search(rf"^\| `{name}` \|.*\|(.*)\|$", pages, re.MULTILINE)
    return row[1] if row else ""
