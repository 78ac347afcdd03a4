"""Objects that another client changes in the middle of a request."""

import pytest

from dfs_core.client import Refused

VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@pytest.fixture
async def box(ask):
    """A bucket with versions, and the object `k` in it."""
    await ask("PUT", "/box")
    await ask("PUT", "/box?versioning", VERSIONED)
    await ask("PUT", "/box/k", b"x")


@pytest.mark.usefixtures("box")
async def test_a_delete_returns_its_marker_and_not_a_newer_version(store, answer, monkeypatch):
    remove = store.remove

    async def then_stored(key):
        done = await remove(key)
        await store.store(key, b"newer")
        return done

    monkeypatch.setattr(store, "remove", then_stored)
    deleted = await answer("DELETE", "/box/k")
    (marker,) = (entry for entry in store.versions if entry.removed)
    assert deleted.headers["x-amz-version-id"] == str(marker.version)
    assert deleted.headers["x-amz-delete-marker"] == "true"


@pytest.mark.usefixtures("box")
async def test_a_conditional_delete_leaves_a_version_that_is_newer_than_the_one_it_checked(store, answer, monkeypatch):
    find = store.find

    async def then_stored(key, **_):
        before = await find(key)
        await store.store(key, b"newer")
        return before

    async def move(source: str, target: str, version: int) -> None:
        if version != store.current(source).version:
            raise Refused("moved", "it was changed")

    monkeypatch.setattr(store, "find", then_stored)
    monkeypatch.setattr(store, "move", move, raising=False)
    refused = await answer("DELETE", "/box/k", if_match="*")
    assert (refused.status, b"ConditionalRequestConflict" in refused.body) == (409, True)
    assert store.current("box/k").size == len(b"newer")
