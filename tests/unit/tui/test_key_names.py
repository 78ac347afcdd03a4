"""A sentence names the key that the user has bound to an action, and not its default."""

import ast
import re
from pathlib import Path

import pytest

import dfs_tui
from dfs_tui.app.config import parse_settings
from dfs_tui.key_names import KEY_OF
from tests.unit.tui.app_driver import dashboard

SOURCES = sorted(Path(dfs_tui.__file__).parent.rglob("*.py"))
WRITTEN_KEY = re.compile(
    r"\b[Pp]ress (?:ctrl\+\w|f\d|\w)(?![\w+])"
    r"|(?:^ *|[.,;:] )(?:ctrl\+\w|esc|[B-Zb-z]) (?:[a-z]{2,}s\b|in [A-Z])"
    r"|\w \((?:[A-Za-z1-7@])\)"
)
# They name the keys of a dialog or of another program, or describe the defaults.
WITH_FIXED_KEYS = (
    *("*_dialog*.py", "follow_up/page.py", "own_node/invitation_field.py", "repair/recovery_sheet.py"),
    "repair/sheet_copies.py",
    *("widgets/plain_text.py", "widgets/answers.py", "web/*", "__main__.py", "app/config.py", "app/help.py"),
)
DIALOG_HINTS = ("r reloads", "r repeats it", "tab completes, enter runs it, esc closes")


def texts_in(path):
    """Return the string literals of a module, without its docstrings."""
    nodes = list(ast.walk(ast.parse(path.read_text())))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    literals = [node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
    return [node.value for node in literals if isinstance(node.value, str)]


def test_no_text_has_a_key_written_out():
    written = [
        (path.name, text)
        for path in SOURCES
        if not any(map(path.match, WITH_FIXED_KEYS))
        for text in texts_in(path)
        if WRITTEN_KEY.search(text) and text not in DIALOG_HINTS
    ]
    assert written == []


def test_every_action_that_a_text_names_exists():
    named = set()
    for path in SOURCES:
        source = path.read_text()
        named.update(re.findall(r"""KEY_OF\[["'](\w+)["']\]""", source))
        if "format_map(KEY_OF)" in source:
            named.update(name for text in texts_in(path) for name in re.findall(r"\{(\w+)\}", text))
    assert {"undo", "kill"} <= named <= set(KEY_OF)


@pytest.mark.parametrize(
    ("settings", "name", "keys"),
    [
        ('undo = "ctrl+y"', "ctrl+y", ["ctrl+y"]),
        ('undo = ""', ":undo", ["colon", *"undo", "enter"]),
        ('history = "z"', ":undo", ["colon", *"undo", "enter"]),
    ],
    ids=["another key", "no key", "its key does something else in this view"],
)
async def test_a_result_names_what_undoes_it(settings, name, keys):
    async with dashboard(keys=3) as drive:
        drive.app.configure(parse_settings(f"[keys]\n{settings}"))
        await drive.press("4", "delete")
        assert f" {name} restores it." in drive.text
        await drive.press("y")
        await drive.sees(f"; {name} restores it")
        await drive.press(*keys)
        await drive.sees("Undid the")


async def test_the_guide_names_the_key_that_stores():
    async with dashboard(keys=0) as drive:
        drive.app.configure(parse_settings('[keys]\nstore = "f9"'))
        drive.app.preferences.begin_guide()
        await drive.sees("Drop a file here, or press f9 and")
