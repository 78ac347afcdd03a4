"""A recovery or a theft is one row of "To do", which opens a page with its steps."""

import re

import pytest

from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.cluster_kinds import GC_PAUSED, SHEET_UNCONFIRMED, UNREACHABLE
from dfs_core.problems.health_kinds import DATA_UNREACHABLE, FEW_COPIES, LOCKED
from dfs_core.problems.kinds import gravest_first
from dfs_core.problems.node_kinds import GATEWAY_DOWN
from dfs_tui.follow_up.plans import with_steps_joined
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.home.test_to_do_dialog import report

PAUSED = GC_PAUSED("paused")
REVIEW = kinds.THEFT_REVIEW("stolen")


@pytest.mark.parametrize(
    ("problems", "rows"),
    [
        ([PAUSED, kinds.ALERTS_LOST("a"), kinds.LOST_CHANGES("b")], ["Recovery, step 2 of 7: review the cluster"]),
        ([kinds.THEFT_REVIEW("a", subject=kinds.NO_SECRETS)], ["Theft, step 1 of 1: review the cluster"]),
        ([SHEET_UNCONFIRMED("a", subject=kinds.THEFT)], ["Theft, step 3 of 5: keep the new recovery sheet"]),
        (
            [SHEET_UNCONFIRMED("first sheet"), kinds.THEFT_ACCESS_KEY("a"), kinds.THEFT_ACCESS_KEY("b")],
            ["first sheet", "Theft, step 4 of 5: revoke the older access keys"],
        ),
    ],
)
def test_the_steps_are_one_row_and_other_problems_keep_theirs(problems, rows):
    joined = with_steps_joined(problems)
    assert [each.summary for each in joined] == rows
    assert {each.severity for each in joined} == {"error"}


def test_an_absent_node_comes_directly_before_the_errors_that_it_explains():
    order = [kind("") for kind in (LOCKED, UNREACHABLE, DATA_UNREACHABLE, FEW_COPIES, GATEWAY_DOWN, GC_PAUSED)]
    assert gravest_first(reversed(order)) == order


async def test_the_top_line_warns_of_any_error_and_keeps_its_word():
    async with dashboard(size=(80, 24)) as drive:
        for problem, sign in (
            (GATEWAY_DOWN("down"), "▲"),
            (GATEWAY_DOWN("brief", severity="warning"), "●"),
            (PAUSED, "▲"),
        ):
            await report(drive, problem)
            assert f"{sign} HEALTHY" in drive.text.splitlines()[0]


async def test_the_page_selects_the_next_step_and_offers_lift_only_after_the_review_of_a_theft():
    async with dashboard(size=(80, 24)) as drive:
        await report(drive, PAUSED, kinds.LOST_MACHINES("lost"), kinds.ALERTS_LOST("silent"))
        await drive.press("C", "enter")
        assert "▸ 1  Locate" in drive.text
        await report(drive, PAUSED, kinds.ALERTS_LOST("silent"))
        assert "enter: Set up alerts / Skip this step" in drive.text
        assert re.search(r"1  Locate the lost machines +closed", drive.text), "it may have been skipped, so no tick"
        await drive.press("down")
        assert "enter: Check the files / Resume deleting" in drive.text
        await report(drive, PAUSED, REVIEW)
        assert "enter: Check the files" in drive.text
        assert "Resume deleting" not in drive.text
        await drive.press("escape")
        assert len(drive.app.screen_stack) == 1
