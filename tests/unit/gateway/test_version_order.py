"""A listing of versions shows each key's history in order, which clients cannot restore from the dates."""

import re

import pytest


@pytest.fixture
def store(own_world):
    return own_world.client


async def test_delete_markers_are_listed_between_the_versions(store, answer, ask):
    await store.create_access("tests", key_id="owner", secret="secret")
    assert await ask("PUT", "/box") == 200
    enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    assert await ask("PUT", "/box?versioning", enabled) == 200
    for method in ("PUT", "DELETE", "PUT"):
        assert await ask(method, "/box/a") in (200, 204)
    listing = await answer("GET", "/box?versions")
    assert re.findall(rb"<(Version|DeleteMarker)>", listing.body) == [b"Version", b"DeleteMarker", b"Version"]
