"""Snapshot tests: every state of a table row matches its stored, reviewed text."""

import pytest

from tests.unit.tui.make_rows import FOLDER, TABLES

AGAIN = "if this is intended, run `make refresh`"


@pytest.mark.parametrize("name", TABLES)
def test_every_row_equals_its_stored_text(name):
    drawn = "\n".join(TABLES[name]())
    assert drawn == (FOLDER / f"{name}.txt").read_text(encoding="utf-8"), AGAIN
    assert "\x1b" not in drawn, "a text of another node controls the terminal"
