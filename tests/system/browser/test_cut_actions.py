"""Each action of the file page is cut in each way, and the page's words are compared with the cluster."""

import asyncio
from collections.abc import Callable

import pytest

from dfs_core.gateway.drive import files
from dfs_core.gateway.s3.request import page_of
from dfs_core.server.space import quota_check
from tests.support.waiting import DEADLINE_S, TEST_TIMEOUT_S

from .actions import ACTIONS, Action, Tally
from .cuts import CUTS, Cut, scene_of
from .test_file_page import key, page, shared_page

__all__ = ("key", "page", "shared_page")

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("cut")]


async def verdict(action: Action, cut: Cut, is_wanted: Callable[[Tally], bool]) -> tuple[Tally, str]:
    """Wait until the page says something about the outcome that `is_wanted`."""
    words = ""
    try:
        async with asyncio.timeout(DEADLINE_S):
            while not ((claim := action.claim(words := await action.words())) and is_wanted(claim)):
                await cut.pass_time()
                await asyncio.sleep(0.03)
    except TimeoutError:
        screen = await action.page.value("[document.body.innerText, faults]")
        raise AssertionError(f"the page says {words!r}, and shows {screen}") from None
    return claim, words


@pytest.mark.pairwise
@pytest.mark.parametrize("moment", ["before", "during"])
@pytest.mark.parametrize("selection", ["files", "folder"])
@pytest.mark.parametrize("way", CUTS)
@pytest.mark.parametrize("name", ACTIONS)
async def test_the_page_says_what_has_happened(world, page, key, tmp_path, monkeypatch, name, way, selection, moment):
    monkeypatch.setattr(files, "page_of", lambda *given, **more: page_of(*given, **{"limit": 2, **more}))
    monkeypatch.setattr(quota_check, "RECENT_S", -1.0)  # or a full quota would admit what returns
    async with scene_of(world, page, key) as scene:
        action = ACTIONS[name](scene, tmp_path / "chosen", is_folder=selection == "folder")
        cut = CUTS[way](scene, action.interfere, is_during=moment == "during")
        await action.prepare()
        if cut.is_during:
            scene.hold_change(2 if action.has_steps else 1)
            await action.begin()
            await asyncio.wait_for(scene.reached.wait(), DEADLINE_S)
            await cut.make()
            scene.go_on.set()
        else:
            await cut.make()
            await action.begin()

        if cut.is_lasting:
            early, words = await verdict(action, cut, lambda _: True)
            await cut.mend()
        claim, final_words = await verdict(action, cut, lambda claim: not claim.unknown)
        assert claim == await action.truth(), final_words
        await action.check_details(final_words)
        if cut.is_lasting:
            assert early.done <= claim.done and early.undone <= claim.undone, words
            assert sum(early._replace(left=early.left is not None)) == sum(claim._replace(left=claim.left is not None))

        if cut.ends_well and (claim.undone or claim.left is not None):
            await cut.mend()
            await action.repeat()
            claim, words = await verdict(action, cut, lambda claim: claim == Tally(done=claim.done))
            assert claim == await action.truth(), words
            await action.check_details(words)
