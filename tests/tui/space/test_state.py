"""The rows of the Space view."""

from dfs_core.client import Freeable, FreeableFound, SpaceAccount
from dfs_tui.space.state import GROUPS, with_inline_content


def test_no_row_frees_more_than_it_uses_and_the_rows_add_up():
    accounts = [SpaceAccount(name, name, "full", {"metadata": 1000, "unused_pages": 50}) for name in "abc"]
    found = FreeableFound([Freeable("versions", 4, 100, 301), Freeable("deleted", 0, 40, 120)], [], accounts)
    sizes = {group.name: group.size_in(with_inline_content(found).accounts) for group in GROUPS}
    assert (sizes["Old versions"], sizes["Unused data"], sum(sizes.values())) == (301, 150, 3150)
