"""Sharing a link, opening it and ending it in Chromium, on a real node."""

import io
import zipfile

import pytest

from dfs_core.gateway.drive.login_token import login_link
from tests.support.pictures import photo
from tests.support.waiting import TEST_TIMEOUT_S

from .test_file_page import PICTURE_WIDTH, downloaded, key, page, shared_page

__all__ = ["key", "page", "shared_page"]

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("links")]

REQUESTED = "performance.getEntriesByType('resource').map(each => each.name).join()"
REFRESHED = "dispatchEvent(new Event('online')) && front().innerText"


async def share(page, name: str) -> str:
    """Share an entry of the open folder, and return the link with the address at which the test reaches the drive."""
    await page.click(f"Actions for {name}", "Share", "Create link")
    await page.shows("It works until")
    link = await page.value("front().querySelector('input').value")
    await page.click("Close")
    return link.replace("https://files.example.org", page.url)


async def test_two_links_open_beside_a_login_until_one_is_ended(world, page, key, tmp_path):
    for name in ("Übung #1/1.jpg", "Übung #1/3.jpg", "Übung #1/day two/2.jpg", "alone.jpg"):
        await world.put(name, data=photo(size=(60, 40)))
    await page.load(login_link(page.url, key))
    folder, file = await share(page, "Übung #1"), await share(page, "alone.jpg")

    async with page.browser.other_page():
        await page.prepare()
        await page.load(folder)
        await page.shows_tiles()
        await page.shows("This link works until")
        async with page.browser.other_page():
            await page.prepare()
            await page.load(file)
            await page.expect(PICTURE_WIDTH, 60)
            await page.shows("This link works until")
        await page.click("day two", "2.jpg")
        await page.expect(PICTURE_WIDTH, 60)
        await page.load(await page.value("location.href"))
        await page.expect(PICTURE_WIDTH, 60)
        await page.click("Close", "Back to the enclosing folder", "Actions for day two")
        assert (await page.value("front().innerText")).split("\n") == ["day two", "Select", "Download"]
        await page.press("Escape")
        await page.click("Download")
        archive = zipfile.ZipFile(io.BytesIO(await downloaded(tmp_path / "downloads/Übung #1.zip")))
        assert archive.namelist() == ["Übung #1/1.jpg", "Übung #1/3.jpg", "Übung #1/day two/2.jpg"]
        text = await page.value("document.body.innerText")
        assert not [word for word in ("Upload", "Deleted", "free", "All files", key.name, world.folder) if word in text]
        assert folder.partition("#")[2] not in await page.value(REQUESTED)
        assert await page.value("faults") == []

    await page.click(f"Signed in as {key.name}", "Your links", "End the link to Übung #1")
    await page.shows("has ended.")
    await page.expect(f"fetch('{folder.partition('#')[0]}?list').then(answer => answer.status)", 410)
    await page.load(folder)
    await page.shows("This link has expired")
    await page.load(file)
    await page.expect(PICTURE_WIDTH, 60)
    await world.client.revoke_access(key.name)
    await page.expect(f"({REFRESHED}).includes('This link has expired')")


async def test_the_page_says_which_changes_pause_a_link(world, page, key):
    await world.put("trip/plan.txt")
    other = await world.client.create_access("other", bucket=world.folder)
    await world.client.create_link(other.access_key_id, world.key("trip/plan.txt"), 3600)
    await page.load(login_link(page.url, key))
    link = await share(page, "trip")
    for action in ("Move", "Delete", "Rename"):
        await page.click("Actions for trip", action)
        await page.shows("This pauses 1 link of yours and 1 link of somebody else.")
        if action == "Move":  # the buttons move when the list arrives
            await page.shows("There are no folders in here.")
        await page.click("Cancel")

    await page.click("Actions for trip", "Rename")
    await page.write("journey")
    await page.press("Enter")
    await page.lists("journey")
    await page.click(f"Signed in as {key.name}", "Your links")
    await page.shows("Paused")
    await page.click("Close", "Actions for journey", "Rename")
    await page.write("trip")
    await page.press("Enter")
    await page.shows("“trip” is now shared by 1 link of yours")

    await world.client.remove(world.key("trip/plan.txt"))
    await page.load(link)
    await page.shows("This link cannot be opened")
    await world.client.restore(world.key("trip/plan.txt"))
    await page.click("Try again")
    await page.lists("plan.txt")


async def test_a_member_sees_what_a_paused_link_would_show_and_resumes_it(world, page, key):
    await world.put("Photos/party.jpg")
    await page.load(login_link(page.url, key))
    link = await share(page, "Photos")
    await world.client.remove(world.key("Photos/party.jpg"))
    await world.put("Photos/passport.txt", "Photos/2027/a.txt")
    await page.click(f"Signed in as {key.name}", "Your links")
    await page.shows("something else has this name now")
    await page.click("Resume the link to Photos")
    await page.shows("passport.txt")
    await page.click("Cancel")
    assert [each.paused for each in await world.client.list_links(key.access_key_id)] == [True]
    await page.click("Resume the link to Photos", "Resume link")
    await page.shows("works again")
    await page.load(link)
    await page.lists("2027", "passport.txt")
