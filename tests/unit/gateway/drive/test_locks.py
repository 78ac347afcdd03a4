"""Lock tokens at another drive, and the unfilled file of a LOCK. litmus tests the other rules of locks."""

import time
from unittest.mock import Mock, patch
from xml.etree import ElementTree

import pytest
import pytest_asyncio

from dfs_core.gateway.drive import locks, login_token, unfilled_files
from tests.support.drive import LOCK, Visitor, proppatch, serving
from tests.support.virtual_time import advance


@pytest_asyncio.fixture(loop_scope="module")
async def moved(world, dav):
    """`dav` at another drive, or at one that has restarted."""
    async with serving(world.client) as url:
        yield Visitor(dav.http, url, dav.key)


@pytest_asyncio.fixture(loop_scope="module")
async def other(world, moved, box):
    """Another person at the drive of `moved`."""
    return Visitor(moved.http, moved.url, await world.client.create_access(box, all_buckets=True))


async def locked(dav, path):
    return f"({(await dav('LOCK', path, LOCK)).headers['lock-token']})"


async def test_a_token_never_ends_but_binds_only_while_it_is_renewed(dav, moved, other, box):
    token = await locked(dav, path := f"{box}/first")
    assert await moved.status("PROPFIND", path, If=token) == 207
    assert await other.status("PUT", path, b"theirs") == 204
    assert (await moved.status("LOCK", path, If=token), await other.status("PUT", path, b"1")) == (200, 423)
    assert await moved.status("UNLOCK", path, lock_token=token.strip("()")) == 204
    assert await other.status("PUT", path, b"theirs") == 204
    assert await moved.status("PUT", path, b"mine", If=token) == 204


async def test_the_tokens_of_a_renamed_folder_serve_the_next_files_of_those_names(world, dav, box):
    """davfs2 keeps them until it is unmounted."""
    path = f"{box}/incoming/report"
    await dav("MKCOL", f"{box}/incoming")
    token = await locked(dav, path)
    for day in ("monday", "tuesday"):
        assert await dav.status("MOVE", f"{box}/incoming", to=f"{box}/{day}", If=f"</{path}> {token}") == 201
        assert await dav.status("PUT", f"{box}/{day}/report", day.encode()) == 204
        await dav("MKCOL", f"{box}/incoming")
        assert await dav.status("LOCK", path, If=token) == 200
    assert await dav.status("PUT", path, b"today", If=token, if_none_match="*") == 204
    assert await world.client.retrieve(path) == b"today"


async def test_a_token_is_adopted_only_for_its_key_and_path_and_gives_way_to_a_lock(dav, moved, other, box):
    await dav("MKCOL", f"{box}/d")
    token, deep = await locked(dav, path := f"{box}/first"), await locked(dav, f"{box}/d")
    assert await other.status("PUT", path, b"1", If=token) == 412
    assert [await moved.status("PUT", f"{box}/b", b"1", If=each) for each in (token, deep)] == [412, 412]
    assert await moved.status("PUT", f"{box}/d/a", b"1", If=deep) == 201
    await locked(other, path)
    assert [await moved.status(method, path, If=token) for method in ("PUT", "LOCK")] == [423, 423]


async def test_an_unfilled_file_is_not_stored_and_ends_with_its_lock_but_an_empty_upload_stays(
    world, moved, other, box
):
    tokens = {name: await locked(moved, f"{box}/{name}") for name in ("empty", "unfilled")}
    assert await moved.status("PUT", f"{box}/empty", b"", If=tokens["empty"]) < 300
    assert (await moved("PROPFIND", box, depth="1")).paths[-1] == f"/{box}/unfilled"
    assert [await each.status("GET", f"{box}/unfilled") for each in (moved, other)] == [200, 404]
    assert await other.status("PUT", f"{box}/unfilled", b"1") == 423
    assert [entry.key async for entry in world.client.keys(f"{box}/")] == [f"{box}/empty", f"{box}/first"]
    for name, token in tokens.items():
        assert await moved.status("UNLOCK", f"{box}/{name}", lock_token=token.strip("()")) == 204
    assert (await moved("PROPFIND", box, depth="1")).paths == [f"/{box}/empty", f"/{box}/first"]


@pytest.fixture
def short_locks(monkeypatch):
    monkeypatch.setattr(locks, "LOCK_S", 2)
    monkeypatch.setattr(unfilled_files, "UNFILLED_S", 10)


async def shown(path, *drives):
    """Return whether the drives list and serve a file, on which they must agree."""
    answers = set()
    for drive in drives:
        answers.add(await drive.status("GET", path) == 200)
        answers.add(await drive.status("PROPFIND", path, depth="0") == 207)
        listing = await drive("PROPFIND", path.rpartition("/")[0], depth="1")
        answers.add(listing.status == 207 and f"/{path}" in listing.paths)
    (answer,) = answers
    return answer


@pytest.mark.slow
@pytest.mark.usefixtures("short_locks")
@pytest.mark.parametrize("at", ["its own drive", "another drive"])
@pytest.mark.parametrize("end", ["filled", "deleted", "unlocked", "renamed", "folder deleted", "folder moved", "week"])
async def test_every_drive_has_an_unfilled_file_for_its_key_until_it_ends(world, dav, moved, other, box, at, end):
    """davfs2 discards a new file that a listing lacks, also after a laptop has slept."""
    drive = dav if at == "its own drive" else moved
    folder = f"{box}/a/b"
    await world.client.store(f"{folder}/kept", b"1")
    token = await locked(dav, path := f"{folder}/new")
    assert await dav.status("DELETE", path) == 423
    await advance(locks.LOCK_S + 1)
    assert await shown(path, dav, moved) and not await shown(path, other)
    if end == "filled":
        assert await drive.status("PUT", path, b"1") == 204
        await world.client.remove(path)
    elif end == "deleted":
        assert await drive.status("DELETE", path) == 204
    elif end == "unlocked":
        assert await drive.status("UNLOCK", path, lock_token=token.strip("()")) == 204
    elif end == "renamed":
        assert await drive.status("MOVE", path, to=f"{box}/new") == 201
        assert await shown(f"{box}/new", dav, moved)
    elif end == "folder deleted":
        assert await other.status("DELETE", f"{box}/a") == 204
    elif end == "folder moved":
        assert await drive.status("MOVE", f"{box}/a", to=f"{box}/c") == 201
        assert await shown(f"{box}/c/b/new", dav, moved)
    else:
        await advance(unfilled_files.UNFILLED_S)
    await world.client.store(f"{folder}/kept", b"2")
    assert not await shown(path, dav, moved)


@pytest.mark.parametrize("years", [1, -1])
async def test_a_wrong_clock_of_the_drive_ends_no_unfilled_file_lock_or_sign_in_for_good(dav, visitor, box, years):
    await locked(dav, path := f"{box}/new")
    cookie = (await dav("POST", "", query="login")).headers["set-cookie"].partition(";")[0]
    wrong = Mock(time=lambda: time.time() + years * 365 * 86_400, monotonic=time.monotonic)
    with patch.object(unfilled_files, "time", wrong), patch.object(locks, "time", wrong):
        assert await shown(path, dav) == (years < 0)
        with patch.object(login_token, "time", wrong):
            assert await visitor().status("GET", f"{box}/first", cookie=cookie) == (200 if years < 0 else 401)
    assert await shown(path, dav)
    assert await dav.status("DELETE", path) == 423
    assert await visitor().status("GET", f"{box}/first", cookie=cookie) == 200


@pytest.mark.slow
@pytest.mark.usefixtures("short_locks")
async def test_at_the_limit_of_a_key_its_oldest_unfilled_file_with_an_expired_lock_ends(dav, moved, box, monkeypatch):
    monkeypatch.setattr(unfilled_files, "PER_KEY_MAX", 3)
    tokens = [await locked(dav, f"{box}/{name}") for name in "abc"]
    assert await dav.status("LOCK", f"{box}/d", LOCK) == 503
    await advance(locks.LOCK_S + 1)
    assert await dav.status("LOCK", f"{box}/a", If=tokens[0]) == 200
    assert await moved.status("LOCK", f"{box}/d", LOCK) == 201
    assert sorted((await dav("PROPFIND", box, depth="1")).paths) == [f"/{box}/{name}" for name in (*"acd", "first")]


@pytest.mark.parametrize("filled_by", ["PUT", "MOVE"])
async def test_at_the_limit_of_a_key_its_oldest_lock_of_an_unfilled_file_stops_binding_first(
    moved, other, box, monkeypatch, filled_by
):
    monkeypatch.setattr(locks, "PER_KEY_MAX", 4)

    async def binding(*names):
        return [name for name in names if await other.status("PROPPATCH", f"{box}/{name}", proppatch("<a/>")) == 423]

    await locked(other, f"{box}/theirs")
    tokens = {name: await locked(moved, f"{box}/{name}") for name in ("first", "filled", "a", "b")}
    if filled_by == "PUT":
        await moved("PUT", f"{box}/filled", b"1", If=tokens["filled"])
    else:
        await moved("PUT", f"{box}/draft", b"1")
        await moved("MOVE", f"{box}/draft", to=f"{box}/filled", If=f"</{box}/filled> {tokens['filled']}")
    tokens["c"] = await locked(moved, f"{box}/c")
    assert [await other.status("MKCOL", f"{box}/{name}") for name in "bc"] == [423, 423]
    assert await moved.status("PUT", f"{box}/theirs", b"1") == 423
    assert await shown(f"{box}/a", moved)
    assert await moved.status("PUT", f"{box}/a", b"1", If=tokens["a"]) == 204
    assert await binding("first", "filled", "a") == ["first", "filled"]
    for name in "bc":
        await moved("PUT", f"{box}/{name}", b"1", If=tokens[name])
    assert await moved.status("LOCK", f"{box}/a", If=tokens["a"]) == 200
    assert await binding("first", "filled", *"abc") == ["filled", *"abc"]


@pytest.mark.slow
@pytest.mark.parametrize("then", ["left", "renewed", "deleted"])
async def test_a_displaced_lock_still_returns_the_last_content_when_it_times_out(world, moved, box, monkeypatch, then):
    monkeypatch.setattr(locks, "PER_KEY_MAX", 1)
    monkeypatch.setattr(locks, "LOCK_S", 6)
    await moved("MOVE", path := f"{box}/first", to=f"{path}~")
    token = await locked(moved, path)
    await locked(moved, f"{box}/next")
    await advance(4)
    if then == "renewed":
        assert await moved.status("LOCK", path, If=token) == 200
    elif then == "deleted":
        assert await moved.status("DELETE", path) == 204
    await advance(3)
    assert (path in [entry.key async for entry in world.client.keys(path)]) == (then == "left")


@pytest.mark.parametrize("then", ["renewed", "locked again", "changed", "renamed", "folder moved"])
async def test_an_unfilled_file_is_dated_1970_for_good_once_its_lock_has_timed_out(dav, moved, box, monkeypatch, then):
    clock = Mock(time=Mock(return_value=time.time()))
    monkeypatch.setattr(unfilled_files, "time", clock)

    async def is_dated_1970():
        date = (await moved("HEAD", path)).headers["last-modified"]
        assert date.encode() in (await moved("PROPFIND", path.rpartition("/")[0], depth="1")).body
        return date == "Fri, 02 Jan 1970 00:00:00 GMT"

    await dav("MKCOL", f"{box}/d")
    token = await locked(dav, path := f"{box}/d/new")
    for _ in range(2):
        await dav("LOCK", path, If=token)
        clock.time.return_value += locks.LOCK_S - 0.001
        assert not await is_dated_1970()
    clock.time.return_value += 2
    assert await is_dated_1970()
    if then == "renewed":
        assert await moved.status("LOCK", path, If=token) == 200
    elif then == "locked again":
        assert await moved.status("LOCK", path, LOCK) == 200
    elif then == "changed":
        assert await moved.status("PROPPATCH", path, proppatch('<a xmlns="urn:test"/>')) == 207
    elif then == "renamed":
        assert await moved.status("MOVE", path, to=f"{box}/new") == 201
        path = f"{box}/new"
    else:
        assert await moved.status("MOVE", f"{box}/d", to=f"{box}/e") == 201
        path = f"{box}/e/new"
    assert await is_dated_1970()


@pytest.mark.slow
async def test_a_refusal_names_the_quota_as_its_condition(world, dav, box):
    await world.client.set_quota(box, 1)
    refused = await dav("PUT", f"{box}/new", b"more")
    condition, message = ElementTree.fromstring(refused.body)
    assert (refused.status, condition.tag) == (507, "{DAV:}quota-not-exceeded") and "quota" in message.text
