"""The lock and the inherited attributes of a new version, whichever request creates it."""

from stat import S_IFLNK

import pytest

from dfs_core.client import FileVersion, VersionLock
from dfs_core.errors import IntegrityError
from dfs_core.model.s3.default_retention import OBJECT_LOCK
from dfs_core.model.s3.object_acl import ACL
from dfs_core.model.s3.s3_versioning import CREATED, DOCUMENT, STANDS_FOR, STATUS

RULE = (
    '<s:ObjectLockConfiguration xmlns:s="http://s3.amazonaws.com/doc/2006-03-01/"><s:ObjectLockEnabled>Enabled'
    "</s:ObjectLockEnabled><s:Rule><s:DefaultRetention><s:Mode>GOVERNANCE</s:Mode><s:Years>1</s:Years>"
    "</s:DefaultRetention></s:Rule></s:ObjectLockConfiguration>"
)
LOCKING = {CREATED: "1", STATUS: "Enabled", f"{DOCUMENT}{OBJECT_LOCK}": RULE}


async def write_in_every_way(world):
    """Store a version of each of the returned keys in `ledger`, without a mode."""
    client, named = world.client, {"author": "x"}
    source = await client.store("free/a", b"x")
    await client.store("free/b", b"x")
    return [
        await client.store("ledger/short", b"x", attributes=named),
        await client.store("ledger/batched", b"x" * 300_000, attributes=named),
        await client.store("ledger/streamed", b"x" * 300_000, min_copies=1, attributes=named),
        await client.store("ledger/long", b"x" * 1_100_000, attributes=named),
        await client.compose("ledger/composed", FileVersion(source.key, source.version), attributes=named),
        await client.copy("free/a", "ledger/copied"),
        await client.move("free/b", "ledger/moved"),
    ]


async def test_every_version_gets_the_default_retention(own_world):
    await own_world.client.store("ledger/‛folder", b"", attributes=LOCKING)
    for stored in [*await write_in_every_way(own_world), await own_world.node.store("ledger/embedded", b"x")]:
        assert (await own_world.client.find_lock(stored.version)).mode == "governance", stored.key


async def test_an_upload_may_name_its_lock(own_world):
    client = own_world.client
    await client.store("ledger/‛folder", b"", attributes=LOCKING)
    for lock, expected in (
        (VersionLock("compliance", 2**42), ("compliance", False)),
        (VersionLock(hold=True), ("governance", True)),
        (VersionLock("-"), ("", False)),
    ):
        found = await client.find_lock((await client.store("ledger/a", b"x", lock=lock)).version)
        assert (found.mode, found.hold) == expected


async def test_a_file_stays_private_and_keeps_its_mode_unless_the_upload_names_others(own_world):
    client = own_world.client
    for stored in await write_in_every_way(own_world):
        await client.store(stored.key, b"", mode=0o600, attributes={ACL: "private"})
    for stored in await write_in_every_way(own_world):
        entry = (await client.stat(stored.key)).entry
        assert (entry.mode, entry.attributes[ACL]) == (0o600, "private"), stored.key
    await client.store("ledger/short", b"", mode=0o644, attributes={ACL: ""})
    entry = (await client.stat("ledger/short")).entry
    assert (entry.mode, entry.attributes) == (0o644, {})


async def test_a_file_that_becomes_private_during_an_upload_stays_so(world):
    async def blocks():
        yield b"x" * 100_000
        await world.client.store(world.key("a"), b"", attributes={ACL: "private"})

    await world.client.store_stream(blocks(), world.key("a"))
    assert (await world.client.stat(world.key("a"))).entry.attributes == {ACL: "private"}


@pytest.mark.parametrize(("old_mode", "new_mode"), [(0o600, 0o600), (S_IFLNK | 0o777, 0)])
async def test_a_file_inherits_the_mode_of_a_file_but_not_of_a_link(world, old_mode, new_mode):
    key = world.key("a")
    await world.client.store(key, b"target", mode=old_mode)
    await world.client.store(key, b"content", mode=0)
    assert (await world.client.stat(key)).entry.mode == new_mode


async def test_a_version_with_a_damaged_head_can_be_replaced(own_world, monkeypatch):
    client = own_world.client
    with monkeypatch.context() as patched:
        patched.setattr(own_world.node.full.writer, "seal_part", lambda *_, **__: bytes(100))
        await client.store("a", b"old")
    with pytest.raises(IntegrityError):
        await client.stat("a")
    stored = await client.store("a", b"new")
    assert (await client.stat("a")).entry.version == stored.version


async def test_during_the_rename_of_a_bucket_only_a_copy_of_the_keys_own_version_is_a_stand_in(own_world):
    client = own_world.client
    await client.store("ledger/‛folder", b"", attributes=LOCKING)
    await client.store("ledger/a", b"a", lock=VersionLock("-"))
    original = await client.store("ledger/b", b"b", lock=VersionLock("-"))
    await client.move("ledger/‛folder", "books/‛folder")  # begins the rename
    await client.copy("ledger/b", "books/b")
    assert (await client.stat("books/b")).entry.attributes[STANDS_FOR] == str(original.version)
    copied = await client.copy("ledger/b", "books/a")
    assert STANDS_FOR not in (await client.stat("books/a")).entry.attributes
    assert (await client.find_lock(copied.version)).mode == "governance"
