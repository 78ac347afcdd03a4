"""The rows of the Space view."""

import re

from dfs_core.client import Freeable, FreeableFound, SpaceAccount
from dfs_tui.space.render import detail_lines, group_cells
from dfs_tui.space.state import GROUPS, with_inline_content
from dfs_tui.widgets.cells import ASCII, text_of


def test_no_row_frees_more_than_it_uses_and_the_rows_add_up():
    accounts = [SpaceAccount(name, name, "full", {"metadata": 1000, "unused_pages": 50}) for name in "abc"]
    found = FreeableFound([Freeable("versions", 4, 100, 301), Freeable("deleted", 0, 40, 120)], [], accounts)
    sizes = {group.name: group.size_in(with_inline_content(found).accounts) for group in GROUPS}
    assert (sizes["Old versions"], sizes["Unused data"], sum(sizes.values())) == (301, 150, 3150)


def test_a_row_explains_its_parts_what_cannot_be_freed_and_when_a_hold_ends():
    groups = {group.name: group for group in GROUPS}
    account = SpaceAccount("a", "a", "vault", {"orphans": 100, "dead": 20, "held": 3})
    report = FreeableFound([Freeable("deleted", 1, 100, 100)], [], [account])
    text = " ".join(map(text_of, detail_lines(report, groups["Unused data"], 200)))
    assert re.search(r"Of this: \D+ 100 B, \D+ 20 B\.", text)
    assert "is not counted as freeable" in text
    assert text_of(group_cells(report, groups["Held by vaults"], 20, ASCII)["expiry"]) == "when the deletion hold ends"
