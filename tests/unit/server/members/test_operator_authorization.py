"""Operator permissions, tested against a real node over TLS with each operator's certificate, and S3 access keys."""

import asyncio
import re
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from dfs_core.client import (
    Client,
    FileVersion,
    InvalidInput,
    KeyNotFound,
    NotAllowed,
    NotFound,
    PeerError,
    Refused,
    RunningDrive,
    VersionLock,
    VersionNotFound,
    transfer_folder,
)
from dfs_core.encoding.control_messages import Invite
from dfs_core.encoding.messages import ALL_MESSAGES, permission_for, senders_of, tag_of
from dfs_core.server.creation.cluster_join import join


@pytest_asyncio.fixture(loop_scope="module")
async def enter(node, client, tmp_path):
    """`enter("laptop", "store")` admits an operator and connects it. `by`: who invites it."""
    async with AsyncExitStack() as stack:

        async def admit(name, can, by=None):
            line = (await (by or client).invite("operator", 600, can=can)).line
            await asyncio.to_thread(join, line, tmp_path / name, name=name)
            address = str(node.ready_line["listen"])
            return await stack.enter_async_context(Client.connect_tls(tmp_path / name, address))

        yield admit


async def test_each_permission_allows_its_requests_and_no_more(node, client, enter):
    async def blocks():
        yield b"third"

    reader, storer, manager = [await enter(can, can) for can in ("read", "store", "manage")]
    await storer.store("key", b"first")
    await storer.store("key", b"second")
    assert await reader.retrieve("key") == b"second"
    await storer.remove("key")
    assert len((await reader.page_history("key")).entries) == 3, "nothing is lost"
    forbidden = [
        (reader, lambda who: who.store("key", b"third")),
        (reader, lambda who: who.remove("key")),
        (storer, lambda who: who.remove("key", purge=True)),
        (storer, lambda who: who.forget("key", 1)),
        (storer, lambda who: who.compose("key", FileVersion("key", 1), lock=VersionLock(hold=True))),
        (storer, lambda who: who.store_stream(blocks(), "key", lock=VersionLock(hold=True))),
        (storer, lambda who: who.change_setting("grace_ms", 0)),
        (storer, lambda who: who.collect()),
        (storer, lambda who: who.invite("operator")),
        (storer, lambda who: who.create_access("more", all_buckets=True)),
        (storer, lambda who: who.take_snapshot()),
        (storer, lambda who: who.remove_member(str(node.node_id), force=True)),
        (storer, lambda who: who.allow_unlock("attic")),
        (manager, lambda who: who.unlock("a passphrase")),
        (manager, lambda who: who.rotate_secret()),
        (manager, lambda who: who.confirm_recovery()),
    ]
    for who, act in forbidden:
        with pytest.raises((NotAllowed, PeerError), match=r"needs permission to|machine of a full node"):
            await act(who)
    await manager.remove("key", purge=True)
    assert not (await reader.page_keys()).entries


async def test_the_number_of_copies_follows_a_folder_that_is_moved_by_an_operator_who_may_only_store(client, enter):
    storer = await enter("storer", "store")
    await client.store("taxes/a", b"a")
    await client.set_copies("taxes", 4)
    async with transfer_folder(storer, "taxes", "archive", move=True):
        assert [move.started_by for move in (await client.status()).unfinished_moves] == ["storer"]
        await storer.move("taxes/a", "archive/a")
    assert [(one.path, one.copies) for one in (await client.copies()).folders[1:]] == [("archive", 4)]


async def test_only_a_manager_starts_or_lists_a_drive(enter):
    """The dashboard sends people and their secrets to the address of a listed drive."""
    storer = await enter("storer", "store")
    for request in (
        storer.announce_drive(RunningDrive("https://elsewhere")),
        storer.set_drive("127.0.0.1:0"),
        storer.set_drive_url("https://elsewhere"),
        storer.set_s3("127.0.0.1:0"),
    ):
        with pytest.raises(NotAllowed):
            await request


async def test_a_new_operator_gets_store_but_the_request_of_an_older_client_keeps_its_meaning(own_world, tmp_path):
    node, client = own_world.node, own_world.client
    lines = {
        "of-client": (await client.invite("operator")).line,
        "of-node": await node.invite("operator", 600),
        "of-older-client": (await own_world.ask(Invite("operator")))[0].line,
    }
    for name, line in lines.items():
        await asyncio.to_thread(join, line, tmp_path / name, name=name)
    permissions = {each.name: each.can for each in await client.operators()}
    assert permissions == {"of-client": "store", "of-node": "store", "of-older-client": "manage"}


async def test_an_operator_with_store_has_only_its_own_links_and_they_end_with_its_removal(client, enter):
    reader, storer, manager = [await enter(can, can) for can in ("read", "store", "manage")]
    other = await enter("other", "store")
    await client.store("box/a", b"a")
    with pytest.raises(NotAllowed):
        await reader.share_path("box/", 600)
    phone = await client.create_access("phone", bucket="box")
    foreign = [(await who.share_path("box/", 600)).link for who in (client, other, manager)]
    foreign.append((await client.create_link(phone.access_key_id, "box/", 600)).link)
    assert await storer.list_links() == []
    ended, kept = [(await storer.share_path(path, 600)).link for path in ("box/", "box/a")]
    await storer.end_link(ended.id)
    for link in foreign:
        assert await storer.list_links(link.issuer_id) == []
        for request in (storer.end_link(link.id), storer.revoke_access(link.id, by="id")):
            with pytest.raises(NotAllowed, match="needs permission to manage"):
                await request
    assert await storer.list_links() == [kept]
    assert set(await manager.list_links()) == {kept, *foreign}
    await client.remove_member("store")
    assert set(await client.list_links()) == set(foreign)


async def test_only_a_manager_changes_the_rules_of_a_bucket(client, enter):
    """An S3 gateway applies the rules with full permissions: a lifecycle rule permanently deletes versions."""
    storer, manager = await enter("storer", "store"), await enter("manager", "manage")
    entry = "photos/‛folder"
    rules = {"dfs-created": "1", "dfs-versioning": "Enabled", "dfs-document-lifecycle": "<LifecycleConfiguration/>"}

    async def described(who):
        async def blocks():
            yield b""
            attributes.update(rules)

        attributes = {}
        return await who.store_stream(blocks(), entry, attributes=attributes)

    other = rules | {"dfs-versioning": "Suspended"}
    plain = FileVersion("plain", (await client.store("plain", b"", attributes=other)).version)
    acts = [
        lambda who: who.compose(entry, plain, attributes=other),
        lambda who: who.store(entry, b"", attributes=rules | {"dfs-imported-keys": "[]"}),
        lambda who: who.prepare_folder_copy("photos", "pictures", move=True),
        lambda who: who.store(entry, b"", attributes={"dfs-created": "1"}),
        lambda who: who.store(entry, b"", attributes=other),
        described,
        lambda who: who.move(entry, "other"),
        lambda who: who.remove(entry),
        lambda who: who.remove("photos", prefix=True),
        lambda who: who.mark_removed(entry),
    ]
    for act in acts:
        await client.remove("photos", prefix=True)
        await client.store(entry, b"", attributes=rules)
        with pytest.raises(NotAllowed, match="an S3 bucket's configuration"):
            await act(storer)
        assert (await client.stat(entry)).entry.attributes == rules
        await act(manager)
    with pytest.raises(NotAllowed):
        await storer.restore(entry)
    await manager.restore(entry)
    await storer.store("photos/a", b"x", attributes={"x-amz-tagging": "a=b", "dfs-imported": "1"})
    await storer.copy(entry, "backup/photos/‛folder")
    await storer.store(entry, b"", mode=0o700)
    await manager.remove("photos", prefix=True)
    with pytest.raises(NotAllowed):  # the settings would return with the file
        await storer.restore("photos/a")
    in_one_batch = await asyncio.gather(storer.restore("photos/a"), storer.restore(entry), return_exceptions=True)
    assert [*map(type, in_one_batch)] == [NotAllowed, NotAllowed]
    for attributes in ({}, {"dfs-created": "1"}):  # a folder, or a bucket for which nothing was set
        await storer.store("albums/‛folder", b"", mode=0o700, attributes=attributes)
        await storer.remove("albums", prefix=True)
        await storer.restore("albums/‛folder")


async def test_an_operator_takes_one_snapshot_a_minute(client, enter):
    """Each one replaces an older one, of which nodes remember only some."""
    thief = await enter("thief", "manage")
    before = (await thief.take_snapshot()).snapshots[-1].number
    with pytest.raises(Refused, match="less than a minute ago"):
        await thief.take_snapshot()
    assert (await client.take_snapshot()).snapshots[-1].number == before + 1


async def test_an_operator_is_listed_with_its_permission_its_inviter_and_when_it_was_seen(node, client, enter):
    boss = await enter("boss", "manage")
    helper = await enter("helper", "read", by=boss)
    await helper.status()
    listed = {one.name: one for one in await client.operators()}
    assert {name: one.can for name, one in listed.items()} == {"boss": "manage", "helper": "read"}
    assert listed["helper"].invited_by == listed["boss"].node
    assert listed["boss"].invited_by in ("", str(node.node_id))
    assert 0 <= listed["helper"].seen_s < 60
    with pytest.raises(Refused, match="cannot rename helper: it is an operator"):
        await client.rename_node("helper", "desktop")
    await client.remove_member("Helper")
    assert [one.name for one in await client.operators()] == ["boss"]


async def test_all_that_a_removed_operator_created_ends_with_it(node, client, enter, tmp_path):
    await client.invite("operator", can="read")  # from now on, the log notes who created what
    thief = await enter("thief", "manage")
    second = await enter("second", "manage", by=thief)
    third = await enter("third", "read", by=second)
    friend = await enter("friend", "manage")
    await second.create_access("of the second", all_buckets=True)
    await friend.create_access("of the friend", all_buckets=True)
    unused = (await thief.invite("operator")).line
    (who,) = [one.node for one in await client.operators() if one.name == "thief"]
    await client.remove_member(who)
    assert [one.name for one in await client.operators()] == ["friend"]
    assert [key.name for key in await client.list_access()] == ["of the friend"]
    for gone in (thief, second, third):
        with pytest.raises(PeerError):
            await gone.status()
    await friend.status()
    with pytest.raises(NotAllowed, match="invalid or has expired"):
        await asyncio.to_thread(join, unused, tmp_path / "late")


def test_every_request_of_operators_needs_a_known_permission():
    needs = {tag_of(kind): permission_for(kind) for kind in ALL_MESSAGES if "operator" in senders_of(kind)}
    assert set(needs.values()) == {"read", "store", "manage"}
    assert {tag for tag, right in needs.items() if right == "store"} == {
        "prepare_folder_copy",
        "announce_folder_move",
        "end_folder_move",
        "check_quota",
        *("pause_links", "list_paused_links", "share_path", "list_links", "end_link"),
        *("store_file", "store_file_with", "describe_store", "store_files", "settle_store"),
        *("find_bases", "sign_versions", "store_delta", "store_files_delta"),
        *("compose_file", "copy_key", "copy_keys", "remove_keys", "mark_key_removed", "mend_file"),
    }, "each of these leaves the older versions"
    assert needs[tag_of(Invite)] == "manage"


async def test_an_access_key_is_valid_until_it_is_revoked(own_world):
    client = own_world.client
    made = await client.create_access("backup", read_only=True, bucket="photos")
    assert re.fullmatch("DFSK[A-Z2-7]{16}", made.access_key_id)
    assert re.fullmatch("[a-z2-7]{40}", made.secret_access_key)
    assert made.secret_access_key not in repr(made)
    other = await client.create_access("all", all_buckets=True)
    assert other.secret_access_key != made.secret_access_key
    await client.rotate_secret()
    assert await client.find_access(made.access_key_id) == made
    assert (made.read_only, made.bucket, other.read_only, other.bucket) == (True, "photos", False, "")
    assert [key.name for key in await client.list_access()] == ["all", "backup"]
    for facts in own_world.node.full.catalog.access_keys():
        assert made.secret_access_key not in repr(facts), "the catalog does not have it"
    await client.revoke_access("backup")
    await client.revoke_access(other.access_key_id)
    assert await client.list_access() == []
    for gone in (made.access_key_id, "", "-"):
        with pytest.raises(KeyNotFound):
            await client.find_access(gone)
    with pytest.raises(NotFound):
        await client.revoke_access("backup")


async def test_an_access_key_of_another_service_keeps_its_id_and_its_secret(own_world):
    client = own_world.client
    made = await client.create_access("web", bucket="photos", key_id="minioadmin", secret="minio secret", admin=True)
    await client.rotate_secret()
    assert await client.find_access("minioadmin") == made
    assert (made.access_key_id, made.secret_access_key, made.bucket) == ("minioadmin", "minio secret", "photos")
    (facts,) = own_world.node.full.catalog.access_keys()
    assert b"minio secret" not in facts.sealed, "the log has it sealed"
    with pytest.raises(Refused, match="the same id"):
        await client.create_access("other", key_id="minioadmin", secret="s", all_buckets=True, admin=True)
    await client.revoke_access("web")
    again = await client.create_access("web", key_id="minioadmin", secret="new one", all_buckets=True, admin=True)
    assert await client.find_access("minioadmin") == again


async def test_an_invalid_access_key_or_one_that_no_client_could_sign_with_is_refused(world):
    await world.client.create_access("taken", all_buckets=True)
    for name, reason in {"taken": "taken", "": "invalid", "a\nb": "invalid", "x" * 65: "invalid"}.items():
        with pytest.raises(Refused) as refused:
            await world.client.create_access(name, bucket="box")
        assert refused.value.reason == reason
    for bucket in ("/a", ".."):
        with pytest.raises(InvalidInput):
            await world.client.create_access("name", bucket=bucket)
    for key_id, secret in (("a/b", "s"), ("a,b", "s"), ("PUBLIC-READ-A", "s"), ("", "s"), ("a", ""), ("a", "ä")):
        with pytest.raises(InvalidInput):
            await world.client.create_access("other", key_id=key_id, secret=secret, all_buckets=True, admin=True)


async def test_deleting_the_current_version_restores_the_previous_one(own_world):
    client = own_world.client
    first = await client.store("key", b"a" * 100_000)
    second = await client.store("key", b"b" * 100_000)
    await client.remove("key")
    (removal, *_) = (await client.page_history("key")).entries
    await client.forget("key", removal.version)
    assert await client.retrieve("key") == b"b" * 100_000
    await client.forget("key", second.version)
    assert await client.retrieve("key") == b"a" * 100_000
    third = await client.store("key", b"c")
    await client.forget("key", first.version)
    assert [entry.version for entry in (await client.page_history("key")).entries] == [third.version]
    with pytest.raises(VersionNotFound):
        await client.forget("key", first.version)
    await client.forget("key", third.version)
    with pytest.raises(KeyNotFound):
        await client.stat("key")
    status = await client.status()
    assert (status.keys, status.versions, status.logical_bytes) == (0, 0, 0)
