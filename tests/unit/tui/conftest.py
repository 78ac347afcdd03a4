"""Fixtures for the dashboard's tests."""

from contextlib import nullcontext

import pytest
import pytest_asyncio

from dfs_tui.key_names import use_key_table
from dfs_tui.keymap import DEFAULT_KEY_TABLE
from tests.unit.tui import quick_textual
from tests.unit.tui.virtual_pilot import virtual_pilot
from tests.world import own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")

quick_textual.install()


@pytest.fixture(autouse=True)
def _virtual_pilot(request):
    with nullcontext() if request.node.get_closest_marker("real_time") else virtual_pilot():
        yield


@pytest.fixture(autouse=True)
def _default_keys():
    yield
    use_key_table(DEFAULT_KEY_TABLE)


@pytest_asyncio.fixture
async def drive():
    """Yield a dashboard on a generated cluster, with the default settings that most tests use."""
    from tests.unit.tui.app_driver import dashboard  # imported late, since it loads the whole dashboard

    async with dashboard() as found:
        yield found
