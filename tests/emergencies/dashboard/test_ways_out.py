"""The dashboard leads out of every emergency: each row ends with every file right, and no problem left."""

import pkgutil
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

import pytest

from tests.emergencies.dashboard.screen import Screen
from tests.emergencies.dashboard.table import ROWS
from tests.support.waiting import eventually_sync

for module in pkgutil.iter_modules([str(Path(__file__).parent)]):
    if module.name.endswith("_rows"):
        import_module(f"tests.emergencies.dashboard.{module.name}")


@pytest.fixture
def autolock():
    """Only the row of a locked machine has autolock, and turns it on itself."""
    return False


@pytest.mark.parametrize("row", dict.fromkeys(ROWS.values()), ids=lambda row: row.__name__)
def test_the_screen_leads_out(site, row):
    with ExitStack() as terminals:

        def dashboard(machine):
            terminals.callback((screen := Screen(machine)).close)
            return screen

        screen = row(site, dashboard)
        screen.press("1")
        screen.sees_no_problem()
        assert b"Internal error" not in screen.terminal.raw
    assert site.stored
    for key in site.stored:
        eventually_sync(lambda key=key: screen.machine.reads(key))
