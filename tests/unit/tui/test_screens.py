"""Snapshot tests: every screen, at each size, matches its stored, reviewed text."""

import pytest
from rich.cells import cell_len

from tests.unit.tui.make_screens import SIZES, screens
from tests.unit.tui.stored_screens import bars_section, label, screen_files, stored_bars_section

AGAIN = "if this is intended, run `make refresh`"


@pytest.mark.parametrize("size", SIZES, ids=label)
async def test_every_screen_equals_its_stored_text(size):
    found = await screens(size)
    for path, text in screen_files(found, size).items():
        stored = path.read_text(encoding="utf-8") if path.exists() else None
        assert text == stored, f"{path.name} changed; {AGAIN}"
    assert bars_section(found, size) == stored_bars_section(size), f"a header, tab or footer changed; {AGAIN}"
    for name, screen in found.items():
        assert all(cell_len(line) <= size[0] for line in screen.lines), name
        assert not any(char < " " for char in "".join(screen.lines)), name
