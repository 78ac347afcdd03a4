"""Each file that is chosen in the page ends as stored, skipped for a true reason, or named as not stored."""

import re

import pytest

from dfs_core.encoding.control_messages import StoreFile, StoreFiles
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.limits import MIB
from tests.support.waiting import TEST_TIMEOUT_S, eventually

from .cuts import scene_of
from .file_page import DESKTOP
from .test_file_page import contents, key, local_file, page, shared_page
from .test_uploads import WAITS, link

__all__ = ("key", "link", "page", "shared_page")

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("outcomes")]

OF_ANOTHER_KEY = "Another access key has left an upload unfinished in this browser:"
PANEL = "uploads.innerText"
NAMED = "[...document.querySelectorAll('#upload-jobs .failed span')].map(name => name.textContent)"


def local_files(folder, *names: str, content: bytes = b"mine") -> list:
    return [local_file(folder / name, content) for name in names]


async def test_a_file_is_skipped_for_a_numbered_one_only_if_an_upload_could_have_named_that(
    world, page, link, tmp_path
):
    await world.put("Budget (2026).xlsx", "free (2).txt", "Plan (2026).odt", "kept (2).txt", data=b"mine")
    await world.put("Plan.odt", "kept.txt", data=b"older")
    await page.choose(*local_files(tmp_path, "Budget.xlsx", "free.txt", "Plan.odt", "kept.txt"))
    await page.shows("A different “Plan.odt” is already here")
    await page.click("Replace")
    await page.shows("3 files uploaded")
    await page.click("Show each file")
    await page.shows("Skipped: already here as “kept (2).txt”")
    stored = await contents(world)
    assert [stored[name] for name in ("Budget.xlsx", "free.txt", "Plan.odt")] == [b"mine"] * 3


async def test_a_file_that_is_chosen_again_takes_the_place_of_its_failure(world, page, link, tmp_path):
    files = local_files(tmp_path, "1.jpg", "2.jpg", "image.jpg")
    await world.client.set_quota(world.folder, 1)
    await page.choose(*files)
    await page.shows("3 files not uploaded")
    await world.client.set_quota(world.folder, None)
    files[1].write_bytes(b"edited meanwhile")
    await page.choose(*files[:2], local_file(tmp_path / "other/image.jpg", b"another picture"))
    await page.shows("3 of 4 done")
    assert await page.value(NAMED) == ["image.jpg"]
    await page.choose(files[2])
    await page.click("Cancel")
    await page.expect(NAMED, ["image.jpg"])
    await page.choose(files[2])
    await page.click("Keep both")
    await page.shows("1 file uploaded")
    assert await page.value("uploads.className") == "done"
    assert len(await contents(world)) == 4


async def test_a_full_folder_is_reported_once_and_all_refused_files_are_counted(world, page, link, tmp_path):
    await world.put("notes")
    await world.client.set_quota(world.folder, 1)
    await page.drop(*local_files(tmp_path, *map(str, range(55))), local_file(tmp_path / "notes/a.txt", b"a").parent)
    await page.shows("56 files not uploaded")
    text = await page.value(PANEL)
    assert text.count("The folder is too full. Delete files, or ask for more space.") == text.count("full") == 1
    assert len(await page.value(NAMED)) == 50 and text.endswith("and 6 more")


async def test_a_folder_is_refused_beside_a_file_of_its_name(world, page, link, tmp_path):
    await world.put("notes")
    await page.drop(local_file(tmp_path / "notes/a.txt", b"a").parent)
    await page.shows("A file has the name of the folder “notes”.")


async def test_the_files_that_a_revoked_key_has_not_stored_are_only_counted_for_the_next(world, page, key, tmp_path):
    names = [f"{number}.jpg" for number in range(8)]
    successor = await world.client.create_access(f"{key.name}-new", bucket=world.folder)
    async with scene_of(world, page, key) as scene:
        await page.load(login_link(scene.link.url, key))
        scene.hold_change(2)
        await page.choose(*local_files(tmp_path, *names))
        await scene.reached.wait()
        await world.client.revoke_access(key.name)
        await page.expect("fetch('/?session').then(answer => answer.status)", 401)
        scene.go_on.set()
        await page.sign_in(successor.name, successor.secret_access_key)
        await page.shows(OF_ANOTHER_KEY)
        assert await page.value("uploads.hidden") and ".jpg" not in await page.value("notice.textContent")


async def test_refused_files_are_named_with_their_reason_only_to_their_own_key(world, page, key, tmp_path):
    other = await world.client.create_access(f"{key.name}-other", bucket="elsewhere")
    await world.client.set_quota(world.folder, 1)
    await page.load(login_link(page.url, key))
    await page.choose(*local_files(tmp_path, "secret 1", "secret 2"))
    await page.shows("2 files not uploaded")
    await page.browser.call("Network.clearBrowserCookies")
    await page.load(login_link(page.url, other))
    await page.shows(f"{OF_ANOTHER_KEY} 2 files not uploaded.")
    assert "secret 1" not in await page.value("document.body.textContent")
    await page.click(f"Signed in as {other.name}", "Sign out")
    await page.sign_in(key.name, key.secret_access_key)
    await page.expect(NAMED, ["secret 1", "secret 2"])
    await page.shows("The folder is too full. Delete files, or ask for more space. · Choose the same files again.")


async def test_after_a_reload_the_unfinished_files_are_named_but_not_in_another_tab(world, page, link, tmp_path):
    link.fatal_answer = b"HTTP/1.1 201"
    await page.choose(*local_files(tmp_path, "arrived.txt"))
    await page.shows(WAITS)
    await page.choose(film := local_file(tmp_path / "film.bin", bytes(17 * MIB)))
    await page.shows("Uploading 2 files")
    await page.expect("Object.values(localStorage).join().includes('film.bin')")
    await page.browser.value("Event.prototype.preventDefault = () => {}")  # the page would ask before it is left
    await page.browser.call("Network.setBlockedURLs", urls=["*"])  # only for this tab
    link.mend()
    async with page.browser.other_page():
        await page.prepare()
        await page.load(link.url)
        await page.lists("arrived.txt")
        await page.expect("navigator.locks.query().then(locks => locks.pending.length)", 0)
        assert await page.value("uploads.hidden")
    await page.browser.go("about:blank")
    await page.browser.call("Network.setBlockedURLs", urls=[])
    for _ in range(2):
        await page.load(link.url)
        await page.expect(f"uploads.querySelector('strong').innerText + {NAMED}", "1 file not uploadedfilm.bin")
        await page.shows("The page was closed before the upload had ended. · Choose the same files again.")
    await page.choose(film)
    await page.shows("1 file uploaded")
    await page.load(link.url)
    await page.lists("arrived.txt", "film.bin")
    assert await page.value("uploads.hidden")


async def test_stop_ends_the_wait_for_a_folder_and_leaves_room_for_the_next_upload(world, page, link, tmp_path):
    local_files(tmp_path / "trip", *"abcd")
    link.swallows = re.compile(b"MKCOL")
    await page.drop(tmp_path / "trip")
    await link.swallowed.wait()
    await page.click("Stop uploading", "Stop")
    await page.shows("4 files not uploaded")
    await page.drop(tmp_path / "trip")
    await page.shows("4 files uploaded")
    assert await world.names() == [f"trip/{name}" for name in "abcd"]


async def test_a_file_that_the_drive_stores_after_stop_counts_as_uploaded(world, page, link, tmp_path):
    held = world.held[StoreFiles] = world.hold(StoreFile)
    await page.choose(*local_files(tmp_path, "late.txt"))

    async def is_storing() -> bool:
        return any("late.txt" in repr(request) for request in world.asked((StoreFile, StoreFiles)))

    await eventually(is_storing)
    await page.click("Stop uploading", "Stop")
    await page.shows("1 file perhaps not uploaded")
    held.set()
    await page.shows("1 file uploaded")


async def test_a_folder_cannot_be_renamed_during_an_upload_into_it(world, page, link, tmp_path):
    local_files(tmp_path / "trip", "a", "b")
    link.swallows = re.compile(b"PUT")
    await page.drop(tmp_path / "trip")
    await page.click("Actions for trip", "Rename")
    await page.write("journey")
    await page.click("Rename")
    await page.shows("“trip” was not renamed. Files are being uploaded into it.")
    await link.swallowed.wait()
    await page.lose_patience()
    await page.expect("uploads.innerText.includes('2 files uploaded')")
    await page.click("Rename")
    await page.lists("journey")
    assert await world.names() == ["journey/a", "journey/b"]


async def test_a_chosen_folder_keeps_a_backslash_and_its_photos_become_tiles(world, page, key, tmp_path):
    await world.put("sub/a.txt")
    await page.resize(DESKTOP)
    await page.load(login_link(page.url, key))
    await page.lists("sub")
    await page.choose(local_file(tmp_path / "notes/back\\slash.txt", b"a").parent, chooser="choose-folder")
    await page.shows("1 file uploaded")
    assert await world.names() == ["notes/back\\slash.txt", "sub/a.txt"]
    await page.choose(*local_files(tmp_path, "1.jpg"))
    await page.shows_tiles()
