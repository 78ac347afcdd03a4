"""The dashboard leads out of every emergency: each row ends with every file right, and no problem left."""

import pkgutil
import re
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

import pytest

from dfs_core.machine.directory_state import State
from tests.support.emergencies import PAGES
from tests.support.waiting import TEST_TIMEOUT_S, eventually_sync
from tests.system.emergencies.dashboard.follow_up_steps import finished
from tests.system.emergencies.dashboard.screen import Screen
from tests.system.emergencies.dashboard.table import ROWS

for module in pkgutil.iter_modules([str(Path(__file__).parent)]):
    if module.name.rpartition("_")[2] == "rows":
        import_module(f"tests.system.emergencies.dashboard.{module.name}")


@pytest.fixture
def autolock():
    """Only the row of a locked machine has autolock, and turns it on itself."""
    return False


@pytest.mark.smoke
def test_each_state_and_each_row_of_the_page_has_a_row():
    table = PAGES[0].read_text(encoding="utf-8").partition("## What happened?")[2].partition("\n## ")[0]
    _, *titles = re.findall(r"^\| (.+?) \|", table, re.MULTILINE)
    assert titles
    assert {*titles, *State} - ROWS.keys() == set()


@pytest.mark.sampled
@pytest.mark.timeout(TEST_TIMEOUT_S)
@pytest.mark.parametrize("row", dict.fromkeys(ROWS.values()), ids=lambda row: row.__name__)
def test_the_screen_leads_out(site, row):
    with ExitStack() as terminals:

        def dashboard(machine):
            terminals.callback((screen := Screen(machine)).close)
            return screen

        screen = row(site, dashboard)
        screen.press("1")
        screen.sees_no_problem()
        if site.finished_steps:
            finished(screen)
        assert b"Internal error" not in screen.terminal.raw
    assert site.stored
    for key in site.stored:
        eventually_sync(lambda key=key: screen.machine.reads(key))
