"""A listing of versions shows each key's history in order, which clients cannot restore from the dates."""

import re

import pytest


@pytest.fixture
def store(own_world):
    return own_world.client


async def test_delete_markers_are_listed_between_the_versions(store, answer, ask):
    await store.create_access("tests", key_id="owner", secret="secret", all_buckets=True, admin=True)
    assert await ask("PUT", "/box") == 200
    enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    assert await ask("PUT", "/box?versioning", enabled) == 200
    for method in ("PUT", "DELETE", "PUT"):
        assert await ask(method, "/box/a") in (200, 204)
    listing = await answer("GET", "/box?versions")
    assert re.findall(rb"<(Version|DeleteMarker)>", listing.body) == [b"Version", b"DeleteMarker", b"Version"]


async def test_pages_of_versions_continue_within_a_key_and_include_deleted_keys(store, answer, ask):
    await store.create_access("tests", key_id="owner", secret="secret", all_buckets=True, admin=True)
    assert await ask("PUT", "/box") == 200
    enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    assert await ask("PUT", "/box?versioning", enabled) == 200
    for method, key in (("PUT", "a"), ("PUT", "a"), ("PUT", "b"), ("DELETE", "b"), ("PUT", "c"), ("PUT", "d")):
        assert await ask(method, f"/box/{key}") in (200, 204)
    listed, markers = [], ""
    while True:
        page = (await answer("GET", f"/box?versions&max-keys=1{markers}")).body.decode()
        listed += re.findall("<Key>(.)</Key>.*?<IsLatest>(true|false)", page)
        next_markers = re.search("<NextKeyMarker>(.)<.*<NextVersionIdMarker>([0-9]+)<", page)
        if not next_markers:
            break
        markers = f"&key-marker={next_markers[1]}&version-id-marker={next_markers[2]}"
    assert listed == [("a", "true"), ("a", "false"), ("b", "true"), ("b", "false"), ("c", "true"), ("d", "true")]
    assert b"<Key>" not in (await answer("GET", "/box?versions&max-keys=0")).body


async def test_pages_of_versions_show_only_the_newest_version_without_an_id(store, answer, ask):
    await store.create_access("tests", key_id="owner", secret="secret", all_buckets=True, admin=True)
    assert await ask("PUT", "/box") == 200
    sizes = iter(range(1, 99))
    for status in ("", "Enabled", "Suspended", "Enabled", "Suspended", "Enabled"):
        document = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
        assert not status or await ask("PUT", "/box?versioning", document.encode()) == 200
        for _ in range(3):
            await store.store("box/a", bytes(next(sizes)))
    for limit in (1, 2, 1000):
        listed, markers = [], ""
        while True:
            page = (await answer("GET", f"/box?versions&max-keys={limit}{markers}")).body.decode()
            listed += map(int, re.findall("<Size>([0-9]+)<", page))
            if not (marker := re.search("<NextVersionIdMarker>([0-9]+)<", page)):
                break
            markers = f"&key-marker=a&version-id-marker={marker[1]}"
        assert listed == [18, 17, 16, 15, 12, 11, 10, 6, 5, 4]
