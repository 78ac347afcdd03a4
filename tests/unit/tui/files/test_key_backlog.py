"""Changes to a large list wait, and a list that has silently become wrong is noticed."""

from dfs_tui.cluster.events import CopiesCounted, FolderListed, KeyRemoved
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.files.key_backlog import KEYS_MIN, KeyBacklog
from dfs_tui.files.list_check import GRACE_S, ListCheck
from tests.unit.tui.values import entry_of
from tests.unit.tui.worlds import index_of, report


def test_changes_wait_after_an_expensive_sort_and_the_list_says_so():
    index = index_of(*(entry_of(f"{number:05}", 1, 1, 0.0, 3) for number in range(KEYS_MIN + 1)))
    backlog, first, second = KeyBacklog(index), KeyRemoved("a"), KeyRemoved("b")
    assert backlog.take_due([first], 0.0) == [first]
    index.computing_s = 0.2
    assert (backlog.take_due([second, CopiesCounted(())], 0.25), index.behind) == ([], False)
    assert (backlog.take_due([], 3.0), index.behind) == ([], True)
    backlog.discard_counts()
    assert (backlog.take_due([], 10.0), index.behind) == ([second], False)
    index.computing_s = 0.2
    backlog.hurry(10.1)
    assert backlog.take_due([first], 10.2) == [first], "the user is waiting for this change"
    index.computing_s, page = 0.2, FolderListed(Scope("a/"), ())
    assert backlog.take_due([second, page], 12.0) == [second, page], "and for this folder"


def test_a_list_that_keeps_differing_from_the_leaders_total_is_listed_again_once():
    index, check = index_of(entry_of("a", 1, 1, 0.0, 3)), ListCheck()
    due = [check.is_listing_due(index, report("n1", files=n), at * GRACE_S) for at, n in enumerate((1, 1, 2, 2, 2, 2))]
    assert due == [False, False, False, True, False, False]
