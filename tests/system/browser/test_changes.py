"""Moves, deletions, restores and downloads in the page, where other people, tabs or names get in the way."""

import json
import re

import pytest

from dfs_core.encoding.control_messages import RemoveKeys
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.model.ids import FOLDER_PART
from tests.support.drive import basic
from tests.support.pictures import photo
from tests.support.waiting import TEST_TIMEOUT_S, eventually
from tests.support.weak_link import weak_link

from .cuts import scene_of
from .test_file_page import contents, key, page, shared_page
from .test_second_taps import says, tap_again_and_again

__all__ = ("key", "page", "shared_page")

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("changes")]

CUT_OFF = """[...front().querySelectorAll('#rows > :first-child :is(.time, .time *), .versions .lines > *')]
    .filter(text => text.scrollWidth > text.clientWidth).map(text => text.textContent)"""


async def test_a_folder_gets_its_latest_deletion_back_and_the_earlier_one_is_offered(world, page, key):
    await world.put("Proj/junk.txt", "Proj/a.txt", "Proj/b.txt")
    await world.put("tile.jpg", data=photo())
    await world.client.remove([world.key("Proj/junk.txt"), world.key("tile.jpg")])
    world.node.context.clock.ahead_s += 61
    await page.load(login_link(page.url, key))
    await page.click("Actions for Proj", "Delete", "Delete")
    await page.shows("This folder is empty")
    await page.click("Dismiss", "Deleted files")
    await page.shows(f"(last by {key.name})")
    assert await page.value(CUT_OFF) == []
    await page.click("Show as a list")
    await page.expect("!document.querySelector('.tiles')")
    assert await page.value(CUT_OFF) == []
    await page.click("Restore Proj")
    await page.shows("Restored “Proj” with 2 files. 1 file was deleted earlier.")
    assert await world.names() == ["Proj/a.txt", "Proj/b.txt"]
    await page.click("Restore it too")
    await page.shows("Restored “Proj” with 1 file.")
    assert await world.names() == ["Proj/a.txt", "Proj/b.txt", "Proj/junk.txt"]


async def test_deleted_files_are_found_after_a_rename_of_their_folder_and_under_a_used_name(world, page, key):
    await world.put("Old/gone.txt", "Old/used.txt", "Old/kept.txt", data=b"first")
    await world.put(f"Old/empty/{FOLDER_PART}", data=b"")
    await world.client.remove([world.key(f"Old/{name}") for name in ("gone.txt", "used.txt", f"empty/{FOLDER_PART}")])
    await world.put("Old/used.txt", data=b"second one")
    await page.load(login_link(page.url, key))
    await page.click("Actions for Old", "Rename")
    await page.write("New")
    await page.click("Rename", "New", "Actions for used.txt", "Versions")
    await page.shows("5 bytes")
    assert await page.value(CUT_OFF) == []
    await page.click("Close", "Deleted files")
    await page.shows("If a new file has the name of a deleted one, look under its Versions.")
    await page.lists("Old/empty", "Old/gone.txt")
    await page.click("Restore Old/gone.txt")
    await page.shows("Restored “gone.txt” in “Old”.")


async def test_a_key_that_may_not_see_deleted_files_is_told_so(world, page, key):
    await world.put("gone.txt")
    await world.client.remove(world.key("gone.txt"))
    await page.load(login_link(page.url, await world.client.create_access(f"{key.name}-reader", True, world.folder)))
    await page.click("Deleted files")
    await page.shows("You cannot see deleted files here")


async def test_a_version_is_restored_although_the_listing_is_older_than_the_file(world, page, key):
    await world.put("a.txt", data=b"first")
    await page.load(login_link(page.url, key))
    await page.lists("a.txt")
    await world.put("a.txt", data=b"by another person")
    await page.click("Actions for a.txt", "Versions", "Restore")
    await page.shows("Restored “a.txt”")
    assert await contents(world) == {"a.txt": b"first"}


async def test_the_results_of_a_search_are_gathered_in_the_folder_of_the_first(world, page, key):
    await world.put("a/tax/tax 1", "a/tax 2", "b/tax 3", "b/tax stuff/tax 4", "c/tax 3")
    await page.load(login_link(page.url, key))
    await page.click("Filter by name")
    await page.write("tax")
    await page.click("Search subfolders")
    await page.shows("7 results")
    await page.click("Select all", "Move")
    await page.shows("There are no folders in here.")
    await page.click("Move here")
    await page.shows(
        "Moved 2 items to “a”. “tax 3” was not moved. Another of the selected items has the same name."
        " 2 items were there already."
    )
    assert await world.names() == ["a/tax 2", "a/tax 3", "a/tax stuff/tax 4", "a/tax/tax 1", "c/tax 3"]


async def test_stop_spares_the_items_that_wait_and_is_not_offered_for_one_folder(world, page, key):
    async def removals() -> int:
        return len(world.asked(RemoveKeys))

    await world.put(*(f"{number}/a" for number in range(6)))
    await page.load(login_link(page.url, key))
    held = world.hold(RemoveKeys)
    await page.click("Select all", "Delete", "Delete")
    await page.shows("Deleting… 0 of 6 done")
    await eventually(removals, lambda count: count == 4)
    await tap_again_and_again(page, "Stop", says("Stopping… 0 of 6 done"))
    await page.lose_patience()  # the drive is still at work, so the page must go on waiting
    held.set()
    await page.shows("Deleted 4 items. 2 items were not deleted.")
    await page.lists("4", "5")
    held.clear()
    await page.press("Escape")
    await page.click("Actions for 4", "Delete", "Delete")
    await page.shows("Deleting…")
    assert not await page.value("spot('Stop')")
    held.set()
    await page.lists("5")


async def test_the_next_access_key_gets_the_numbers_of_a_cut_change_but_no_names(world, page, key):
    await world.put("secret plans.txt")
    other = await world.client.create_access(f"{key.name}-other", bucket="elsewhere")
    async with scene_of(world, page, key) as scene:
        await page.load(login_link(scene.link.url, key))
        await page.click("Actions for secret plans.txt", "Delete")
        await page.browser.call("Network.clearBrowserCookies")
        await page.click("Delete")
        await page.sign_in(other.name, other.secret_access_key)
        await page.shows("1 item was not deleted.")
        assert "secret" not in await page.value("notice.textContent")


async def test_a_typed_name_that_cannot_be_used_is_refused_with_the_reason(world, page, key):
    await world.put("notes")
    await page.load(login_link(page.url, key))
    for clicks, name, reason in (
        (("Actions for notes", "Rename"), "._2026", "The page hides"),
        (("New folder",), "~$notes", "The page hides"),
        (("New folder",), "x" * 1100, "This name is too long"),
    ):
        await page.click(*clicks)
        await page.write(name)
        await page.press("Enter")
        await page.shows(reason)
        await page.click("Cancel")
    assert await world.names() == ["notes"]


async def test_a_download_that_cannot_begin_says_why(world, page, key, tmp_path):
    await world.put("a.txt", "b.txt", "c.txt")
    async with weak_link(page.url) as link:
        await page.load(login_link(link.url, key))
        await page.click("Select all")
        await world.client.remove(world.key("c.txt"))
        await page.click("Download")
        await page.shows("3 items were not downloaded. One of them is no longer here.")
        await page.lists("a.txt", "b.txt")
        await page.click("Dismiss", "Clear the selection")

        link.swallows = re.compile(rb"GET \S*a\.txt")
        await page.click("Actions for a.txt", "Download")
        await link.swallowed.wait()
        await page.lose_patience()
        await page.shows("“a.txt” was not downloaded. The drive does not answer.")
        link.cut()
        await page.click("Dismiss", "Download")
        await page.shows(f"“{world.folder}” was not downloaded. The drive does not answer.")
        link.mend()
        await page.browser.call("Network.clearBrowserCookies")
        await page.click("Dismiss", "Actions for a.txt", "Download")
        await page.shows("Your session has ended.")
    assert not (tmp_path / "downloads").exists()


async def test_a_tab_does_not_act_with_the_key_of_another_tab_but_follows_it(world, page, key):
    await world.put("a.txt")
    other = await world.client.create_access(f"{key.name}-other", bucket=world.folder)
    await page.load(login_link(page.url, key))
    await page.click("Actions for a.txt", "Delete")
    signs_in = {
        "method": "POST",
        "headers": {"X-Dfs-Page": "1", "Authorization": basic(other.name, other.secret_access_key)},
    }
    await page.value(f"fetch('/?login', {json.dumps(signs_in)}).then(() => null)")  # as another tab does
    await page.click("Delete")
    await page.spot(f"Signed in as {other.name}")
    await page.shows("1 item was not deleted.")
    assert await world.names() == ["a.txt"]


async def test_signing_out_without_an_answer_says_that_the_user_is_still_signed_in(world, page, key):
    async with weak_link(page.url) as link:
        await page.load(login_link(link.url, key))
        await page.shows("This folder is empty")
        link.cut()
        await page.click(f"Signed in as {key.name}", "Sign out")
        await page.shows("You are still signed in. The drive does not answer.")
        link.mend()
        await page.click("Try again")
        await page.shows("Sign in to your files")
