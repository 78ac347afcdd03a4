"""On a phone, each button that removes or ends something is tapped again: at once, and when the page has changed."""

import pytest

from dfs_core.gateway.drive.login_token import login_link
from tests.support.pictures import photo
from tests.support.waiting import TEST_TIMEOUT_S
from tests.support.weak_link import weak_link

from .test_file_page import contents, key, local_file, page, shared_page

__all__ = ("key", "page", "shared_page")

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("taps")]

NAMES = [f"{number:02}.txt" for number in range(14)]  # so that a row lies under every button
DOUBLE_TAP_MS = 400  # for which the page ignores a second tap on something else
STATE = "[location.hash, document.querySelectorAll('dialog[open], [aria-selected=true]').length]"


async def tap_again_and_again(page, label: str, result: str) -> None:
    """Tap a button twice, wait until the expression `result` holds, and check that a third tap changes nothing."""
    spot = await page.spot(label)
    await page.value(f"void (window.usuallyEnds = ends, ends = (ms) => ms !== {DOUBLE_TAP_MS} && usuallyEnds(ms))")
    await page.tap(spot)
    await page.tap(spot)
    await page.expect(result)
    state = await page.value(STATE)
    await page.tap(spot)
    assert await page.value(STATE) == state
    await page.expect(result)
    await page.value("void (ends = usuallyEnds)")
    await page.mouse("mouseMoved", 0, 0)
    assert not await page.value("document.querySelector('#notice .failed')?.innerText")


def says(text: str, dialogs: int = 0) -> str:
    return f"front().innerText.includes('{text}') && document.querySelectorAll('dialog').length === {dialogs}"


async def test_deleting_undoing_and_restoring(world, page, key):
    await world.put(*NAMES)
    await page.load(login_link(page.url, key))
    await page.click("Actions for 00.txt")
    await tap_again_and_again(page, "Delete", says("Delete “00.txt”?", dialogs=1))
    await tap_again_and_again(page, "Delete", says("13 items"))
    await tap_again_and_again(page, "Undo", says("14 items"))
    await page.shows("Restored “00.txt”.")
    await tap_again_and_again(page, "Dismiss", "!document.querySelector('#notice p, dialog')")
    await page.click("Select 00.txt", "Select 01.txt", "Select 02.txt")
    await tap_again_and_again(page, "Delete", says("Delete 3 items?", dialogs=1))
    await page.click("Delete")
    await page.shows("11 items")

    await page.click("Deleted files")
    await page.spot("Restore 00.txt")
    top = await page.value("document.querySelector('#rows a').title")
    await tap_again_and_again(page, f"Restore {top}", "document.querySelectorAll('#rows a').length === 2")
    assert await world.names() == sorted([top, *NAMES[3:]])
    await page.click("Select all")
    await tap_again_and_again(page, "Restore", says("No deleted files"))
    assert await world.names() == NAMES


async def test_a_deliberate_tap_at_the_same_place_counts(world, page, key):
    async def click_in_place() -> None:
        for kind in ("mousePressed", "mouseReleased"):
            await page.mouse(kind, **spot, button="left", clickCount=1)

    await world.put(*NAMES[:3])
    await world.client.remove([world.key(name) for name in NAMES[:2]])
    await page.load(login_link(page.url, key))
    spot = await page.spot("Actions for 02.txt")
    for _ in range(2):
        await click_in_place()
        await page.spot("Rename")
        await page.press("Escape")
        await page.lists("02.txt")
    await page.click("Deleted files")
    await page.shows("2 items")
    spot = await page.spot("Restore " + await page.value("document.querySelector('#rows a').title"))
    await click_in_place()
    await page.value(f"new Promise(resolve => setTimeout(resolve, {DOUBLE_TAP_MS}))")  # ends after the page's timer
    await page.shows("1 item")
    await click_in_place()
    await page.shows("No deleted files")


async def test_deleting_in_a_preview_and_closing_it(world, page, key):
    await world.put("trip/1.jpg", "trip/2.jpg", "trip/3.jpg", data=photo())
    await page.load(login_link(page.url, key))
    await page.click("trip", "1.jpg")
    await tap_again_and_again(page, "Delete", says("Delete “1.jpg”?", dialogs=2))
    await tap_again_and_again(page, "Delete", says("1 of 2", dialogs=1))
    await tap_again_and_again(page, "Close", f"location.hash.endsWith('/trip/') && {says('2 items')}")
    assert await world.names() == ["trip/2.jpg", "trip/3.jpg"]


async def test_moving_and_replacing(world, page, key, tmp_path):
    await world.put(*NAMES, "box/a.txt")
    await page.load(login_link(page.url, key))
    await page.click("Actions for 01.txt", "Move", "box")
    await tap_again_and_again(page, "Move here", says("14 items"))
    await page.click("Dismiss")
    await page.choose(local_file(tmp_path / "00.txt", b"new"))
    await tap_again_and_again(page, "Replace", says("1 file uploaded"))
    await tap_again_and_again(page, "Close", "uploads.hidden && !document.querySelector('dialog')")
    await page.click("Actions for 00.txt", "Versions")
    await tap_again_and_again(page, "Restore", says("Restored “00.txt”"))
    assert await contents(world) == dict.fromkeys([NAMES[0], *NAMES[2:], "box/01.txt", "box/a.txt"], b"x")


async def test_ending_a_link_and_signing_out(world, page, key):
    await world.put(*NAMES)
    for name in NAMES[:3]:
        await world.client.create_link(key.access_key_id, world.key(name), 3600)
    await page.load(login_link(page.url, key))
    await page.click(f"Signed in as {key.name}", "Your links")
    await page.spot("End the link to 00.txt")
    lowest = await page.value("[...front().querySelectorAll('.lines > span')].at(-1).textContent")
    spot = await page.spot(f"End the link to {lowest}")
    await tap_again_and_again(page, f"End the link to {lowest}", says("This link has ended.", dialogs=1))
    await page.tap(spot)  # much later
    left = {link.path for link in await world.client.list_links(key.access_key_id)}
    assert left == {world.key(name) for name in NAMES[:3] if name != lowest}
    await page.click("Close", f"Signed in as {key.name}")
    await tap_again_and_again(page, "Sign out", says("Sign in to your files"))


async def test_stopping_uploads(world, page, key, tmp_path):
    await world.put(*NAMES)
    async with weak_link(page.url) as link:
        await page.load(login_link(link.url, key))
        await page.shows("14 items")
        link.cut()
        await page.choose(*(local_file(tmp_path / name, b"new") for name in "abcd"))
        await page.shows("The upload will continue by itself.")
        await page.click("Show each file")
        await tap_again_and_again(page, "Do not upload a", says("Uploading 3 files"))
        await tap_again_and_again(page, "Stop uploading", says("Stop uploading?", dialogs=1))
        await tap_again_and_again(page, "Stop", says("3 files not uploaded"))
        await tap_again_and_again(page, "Do not upload b", says("2 files not uploaded"))
        link.mend()
        await page.click("Retry")
        await page.shows("2 files uploaded")
    assert await world.names() == [*NAMES, "c", "d"]
