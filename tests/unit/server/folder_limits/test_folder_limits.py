"""How an operator gets its folders, and which nodes learn of them. `test_folder_limit_table.py` tests the limit."""

import asyncio
import unicodedata
from contextlib import aclosing

import msgspec
import pytest

from dfs_core.client import Client, InvalidInput, KeyChanged, NotAllowed
from dfs_core.model.copies.layout import LEVEL_OPERATOR_FOLDERS
from dfs_core.model.ids import UPLOADS
from dfs_core.model.members.folder_limit import FOLDERS_MAX
from dfs_core.server.creation import cluster_join
from tests.support.virtual_time import advance_until


@pytest.mark.parametrize(
    ("role", "can", "folders", "why"),
    [
        ("operator", "manage", ["a"], "choose read or store"),
        ("vault", "", ["a"], "only operators"),
        ("operator", "read", ["a", "/"], "needs a name"),
        ("operator", "read", ["a/../b"], "not a key"),
        ("operator", "read", [UPLOADS], "belongs to dfs"),
        ("operator", "read", [str(number) for number in range(FOLDERS_MAX + 1)], "at most"),
    ],
)
async def test_a_limit_that_cannot_hold_is_refused(world, role, can, folders, why):
    with pytest.raises(InvalidInput, match=why):
        await world.client.invite(role, can=can, folders=folders)


async def test_a_folder_is_whole_in_any_normal_form_and_a_reader_only_reads_it(world):
    decomposed = unicodedata.normalize("NFD", "café au lait")
    await world.put(f"{decomposed}/menu", "café au lait 2/menu")
    reader = await world.operator("reader", "read", limited_to=[world.key("café au lait/")])
    assert await reader.retrieve(world.key("café au lait/menu")) == b"x"
    assert [entry.key for entry in (await reader.page_found("menu")).entries] == [world.key(f"{decomposed}/menu")]
    for request in (reader.retrieve(world.key("café au lait 2/menu")), reader.store(world.key("café au lait/a"), b"")):
        with pytest.raises(NotAllowed):
            await request


async def test_an_added_folder_reaches_an_open_connection_of_another_node(own_world):
    world = own_world
    laptop = await world.operator("laptop", node=await world.join("full"), limited_to=["family"])
    await world.operator("unlimited")
    async with aclosing(laptop.watch()) as events:
        await anext(events)
        await world.client.add_operator_folders("laptop", ["work", "family/inner"])
        await laptop.store("work/a", b"a")
        assert await anext(event.entry.key async for event in events if isinstance(event, KeyChanged)) == "work/a"
    assert (await laptop.status()).limited_to == ["family", "work"]
    with pytest.raises(NotAllowed):
        await laptop.add_operator_folders("laptop", "private")
    with pytest.raises(InvalidInput, match="may use all folders"):
        await world.client.add_operator_folders("unlimited", "work")


async def test_a_vault_limits_the_operator_without_learning_its_folders(own_world):
    world = own_world
    vault = await world.join("vault")
    await world.operator("laptop", limited_to=["family"])
    await advance_until(lambda: vault.context.members.revision == world.node.context.members.revision)
    assert b"family" not in msgspec.msgpack.encode(vault.context.members.known)
    async with Client.connect_tls(world.place / "laptop", str(vault.ready_line["listen"])) as client:
        assert (await vault.status()).data_dir and not (await client.status()).data_dir
        with pytest.raises(NotAllowed, match="may not read the event log"):
            await anext(client.watch(recorded=True))


async def test_the_log_admits_no_limited_operator_that_ignores_limits(own_world, monkeypatch):
    world = own_world
    invited = await world.client.invite("operator", folders="family")

    monkeypatch.setattr(cluster_join, "FEATURE_LEVEL", LEVEL_OPERATOR_FOLDERS - 1)
    with pytest.raises(NotAllowed, match="too old to be limited"):
        await asyncio.to_thread(cluster_join.join, invited.line, world.place / "laptop")
    assert not await world.client.operators()
