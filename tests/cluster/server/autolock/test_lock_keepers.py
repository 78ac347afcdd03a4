"""Under the cluster lock, any two machines open each other, and one alone opens nothing."""

import asyncio
from itertools import combinations

import pytest
import pytest_asyncio

from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock, PrepareLock
from dfs_core.errors import NotAllowed, PeerUnreachable, Refused, StoreFull
from dfs_core.server import NodeConfig, process
from dfs_core.server import node as node_module
from dfs_core.server.autolock import conversion, lock_keeper
from dfs_core.server.autolock.key_request import ask_keeper
from dfs_core.server.autolock.lock_keys import LOCK_KEYS_NAME, load_lock_keys
from dfs_core.server.s3_process import GatewayProcess
from dfs_core.store.data_dir import marker_of
from tests.support.autolock import assert_encrypted
from tests.support.lock_machines import EPOCH, SECRET, LockMachines
from tests.support.virtual_time import advance, advance_until

pytestmark = pytest.mark.asyncio(loop_scope="module")
ALL = ("n1", "n2", "n3")


@pytest_asyncio.fixture(loop_scope="module")
async def machines(own_world):
    made = LockMachines(own_world)
    await made.add()
    yield made
    await made.switch_off(*made.waiting)


@pytest_asyncio.fixture(loop_scope="module")
async def three(machines):
    await machines.add()
    await machines.world.put("a")
    await machines.lock(*ALL)
    await advance(5)
    return machines


def kept_for(machines, keeper: str) -> set[str]:
    kept = load_lock_keys(machines.world.place / keeper)
    return {name for node, name in machines.world.folders.items() if kept and node.digest in kept.keys}


def no_space(*_):
    raise StoreFull("the disk is full")


async def test_any_two_machines_return_after_a_power_cut_and_one_alone_stays_locked(three):
    running = ALL
    for first, second in combinations(ALL, 2):
        await three.switch_off(*running)
        three.switch_on(first)
        await three.stays_locked(first, **{second: "is off"})
        three.switch_on(second)
        await three.returns(first, second)
        await advance_until(lambda: three.node(first).full.consensus.leader)  # noqa: B023
        assert await three.node(first).retrieve("test/a") == b"x"
        running = first, second


async def test_a_node_whose_start_hangs_unlocks_another_one(three, monkeypatch):
    await three.switch_off(*ALL)
    monkeypatch.setattr(node_module, "open_local_state", lambda *_: asyncio.Event().wait())
    config = NodeConfig.load(three.world.place / "n2")
    three.waiting["n2"] = asyncio.create_task(process._start_node(config, GatewayProcess(config), asyncio.Event()))
    three.switch_on("n3")
    await advance_until(three.waiting["n3"].done)
    await three.waiting["n3"]


async def test_the_sheet_opens_a_converted_node_and_its_secret_is_on_no_disk(three):
    for name in ALL:
        place = three.world.place / name
        assert_encrypted(place)
        assert marker_of(place).has_cluster_lock and three.slots(name).open_with_secrets({EPOCH: SECRET})
        assert not any(SECRET in path.read_bytes() for path in place.rglob("*") if path.is_file())
    before = three.slots("n2").key_id
    await three.lock("n2")
    await three.convert("n2", ConvertToLock(b"again", EPOCH, b"o" * 32))
    assert len((await three.call("n2", PrepareLock())).keepers) == 2
    slots = three.slots("n2")
    assert slots.key_id == before and len(slots.sheets) == 2 and slots.open_with_secrets({EPOCH: b"o" * 32})
    await three.switch_off("n2")
    three.switch_on("n2")
    await three.returns("n2")


@pytest.mark.parametrize("keeper", ["n1", "n3"], ids=["not converted", "witness"])
async def test_a_keeper_without_encryption_unlocks_a_node_however_long_it_was_away(machines, keeper):
    await machines.add("vault")
    await machines.add("vault")
    assert (await machines.world.run("layout", "set", "n3", "--witness"))[0] == 0
    await machines.world.client.change_setting("unlock_within", 60_000)
    await machines.lock("n2")
    await machines.has_keepers("n2", "n1", "n3")
    await machines.switch_off("n2", "n4", *{"n1", "n3"} - {keeper})
    await advance(70)
    machines.switch_on("n2")
    await machines.returns("n2")


async def test_a_node_is_not_converted_without_two_keepers_on_other_machines(machines):
    await machines.add(machine="n2")
    prepared = await machines.call("n2", PrepareLock())
    assert prepared.keepers == [machines.node("n1").node_id.digest] and "same machine" in prepared.problems["n3"]
    with pytest.raises(Refused, match="fewer than two machines can unlock it; n3 is on the same machine"):
        await machines.lock("n2")
    assert machines.slots("n2") is None and not kept_for(machines, "n3")


async def test_a_conversion_that_fails_leaves_the_node_open(machines, monkeypatch):
    await machines.add()
    with monkeypatch.context() as patch, pytest.raises(StoreFull):
        patch.setattr(conversion, "copy_content", no_space)
        await machines.lock("n2")
    assert machines.slots("n2") is None
    await machines.lock("n2")
    assert machines.slots("n2").is_cluster_lock


async def test_a_copy_of_a_connected_node_gets_no_key_and_only_the_pinned_keeper_gets_the_ticket(three):
    first, second = three.slots("n2").keepers
    with pytest.raises(NotAllowed, match="still connected"):
        await ask_keeper(first, first.addresses)
    with pytest.raises(PeerUnreachable, match="different keeper"):
        await ask_keeper(first, second.addresses)
    assert {first.pin, second.pin}.isdisjoint(node.digest for node in three.world.nodes)


async def test_a_removed_node_stays_locked_also_while_its_keepers_are_locked(three):
    await three.switch_off("n3")
    await advance(10)
    assert "unlocks itself on the network" in (await three.world.run("unlock", "n3"))[1]
    code, output = await three.world.run("remove", "n3", "--stolen", "--yes")
    assert code == 0, output
    await advance_until(lambda: (kept_for(three, "n1"), kept_for(three, "n2")) == ({"n2"}, {"n1"}))
    three.switch_on("n3")
    await three.stays_locked("n3", n2="was removed")
    await three.switch_off(*ALL)
    three.switch_on("n2", "n3")
    await three.stays_locked("n3", n2="was removed")
    assert not three.waiting["n2"].done()


async def test_a_failed_rehearsal_takes_no_key_away(three, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(lock_keeper, "save_lock_keys", no_space)
        await three.world.stop(three.node("n2"))
        await three.world.start("n2")
        await advance(10)
        assert len(three.slots("n2").keepers) == 4
        await three.switch_off(*ALL)
    three.switch_on("n2", "n3")
    await three.returns("n2", "n3")


async def test_a_keeper_with_a_damaged_file_gets_new_keys(three):
    await three.switch_off("n3")
    (three.world.place / "n3" / LOCK_KEYS_NAME).write_bytes(b"damage")
    three.switch_on("n3")
    await three.returns("n3")
    await advance_until(lambda: kept_for(three, "n3") == {"n1", "n2"})
    await three.switch_off(*ALL)
    three.switch_on("n2", "n3")
    await three.returns("n2", "n3")


async def test_a_former_witness_remains_a_keeper_as_long_as_it_votes(machines):
    await machines.add("witness")
    await advance_until(lambda: len(machines.node("n1").voters) == 3)
    await machines.lock("n1")
    await advance(5)
    await machines.switch_off("n2")
    await advance(10)
    assert (await machines.world.run("layout", "set", "n3", "--no-witness", folder="n1"))[0] == 0
    await advance(10)
    assert machines.node("n3").node_id in machines.node("n1").voters
    await machines.switch_off("n1")
    machines.switch_on("n1")
    await machines.returns("n1")


@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_keeper_that_cannot_catch_up_unlocks_a_node_unless_a_vault_knows_of_its_removal(three, is_removed):
    world = three.world
    await three.add("vault")
    if is_removed:  # so that a majority remains without n2 and n3
        await three.add()
        await three.add()
        await advance_until(lambda: len(world.node.voters) == 5)
    await world.stop(three.node("n2"))
    if is_removed:
        await three.switch_off("n3")
        await advance(10)
    change = ("remove", "n3", "--yes", "--force") if is_removed else ("layout", "set", "n3", "--capacity", "2G")
    code, output = await world.run(*change, folder="n1")
    assert code == 0, output
    await advance(10)
    await three.switch_off(*(world.folders[node] for node in list(world.nodes)))
    await world.start("n4")
    await world.start("n2")
    await advance(10)
    three.switch_on("n3")
    await (three.stays_locked("n3", n2="was removed") if is_removed else three.returns("n3"))
