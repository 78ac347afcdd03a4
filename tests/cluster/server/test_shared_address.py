"""What nodes tell keepalived and the owner about the shared address. `problems/address_rows.py` has each problem."""

import pytest

from dfs_core.machine.node_record import system_path
from dfs_core.model.address_holding import CONFIG_FILE, PREFERRED, SERVES
from dfs_core.model.storage_state import HUNG_S
from dfs_core.server.problems.gateway_reach import FORGOTTEN_AFTER_S
from tests.cluster.problems.cluster_setup import start_again
from tests.cluster.problems.table import listed_on
from tests.support.shared_address import (
    ADDRESS,
    OWN_URL,
    SHARED_URL,
    announced,
    connect_interfaces,
    give_address,
    says_yes,
    send,
    stall,
    three_machines,
)
from tests.support.virtual_time import advance, advance_until

S3_URL = f"https://{ADDRESS}:7480"
FAULT, LOWERED, FIT = "fault", "lowered", "fit"


async def outcome(cluster: str, address: str = ADDRESS, interface: str = "") -> str:
    if not await says_yes(cluster, SERVES, address, interface):
        return FAULT
    return FIT if await says_yes(cluster, PREFERRED, address, interface) else LOWERED


async def share_address(world) -> str:
    """Set the shared address, and return the cluster's id."""
    await world.client.set_shared_address(ADDRESS)
    return (await world.client.status()).cluster


@pytest.mark.needs("linux")
async def test_only_a_node_whose_gateways_work_may_have_the_address(own_world):
    cluster = await share_address(own_world)
    node = own_world.node
    async with announced(own_world, node, drive=OWN_URL):
        assert await outcome(cluster) == FAULT
    async with announced(own_world, node, drive=SHARED_URL):
        assert await outcome(cluster) == FIT
        node.set_gateway_alarm("the S3 gateway is not running")
        assert await outcome(cluster) == FAULT
        node.set_gateway_alarm("")
        for nonsense in (b"\xff\r\n\r\n", b"x" * 5000):
            assert b" 200 " not in await send(cluster, nonsense)
        assert await outcome(cluster) == FIT
        assert await outcome(cluster, "192.0.2.99") == FAULT  # keepalived still has an earlier address
    await advance(1)
    assert await outcome(cluster) == FAULT
    async with announced(own_world, node, drive=SHARED_URL):
        await own_world.client.unset_shared_address()
        assert await outcome(cluster) == FAULT


@pytest.mark.needs("linux")
async def test_a_missing_majority_only_lowers_the_priority_and_a_stopped_node_is_a_fault(own_world):
    cluster = await share_address(own_world)
    first, second, third = await three_machines(own_world)
    async with announced(own_world, first, drive=SHARED_URL):
        await own_world.end(second)
        assert await outcome(cluster) == FIT
        await own_world.end(third)
        await advance_until(lambda: outcome(cluster), lambda found: found == LOWERED)
        assert f"no reachable machine has {ADDRESS}" in (await own_world.run("status"))[1]
    async with own_world.stopped():
        assert await outcome(cluster) == FAULT


@pytest.mark.needs("linux")
async def test_a_node_with_one_gateway_yields_to_a_candidate_with_both(own_world):
    cluster = await share_address(own_world)
    first, second, _ = await three_machines(own_world)
    async with announced(own_world, first, drive=SHARED_URL), announced(own_world, second, drive=SHARED_URL, s3=S3_URL):
        assert await outcome(cluster) == FIT  # the other machine has no keepalived
        give_address(own_world, second)
        await advance_until(lambda: outcome(cluster), lambda found: found == LOWERED)


@pytest.mark.needs("linux")
async def test_a_gateway_on_an_unusual_port_neither_pulls_nor_keeps_the_address(own_world):
    cluster = await share_address(own_world)
    first, second, _ = await three_machines(own_world)
    give_address(own_world, second)
    other_port = f"https://{ADDRESS}:8443"
    async with announced(own_world, first, drive=SHARED_URL), announced(own_world, second, drive=SHARED_URL):
        async with announced(own_world, second, drive=other_port):
            assert await outcome(cluster) == FIT
        async with announced(own_world, first, drive=other_port), announced(own_world, second, s3=S3_URL):
            assert await outcome(cluster) == LOWERED


@pytest.mark.needs("linux")
async def test_only_a_node_that_follows_the_log_is_preferred_and_compared_with(own_world, monkeypatch):
    cluster = await share_address(own_world)
    first, second, _ = await three_machines(own_world)
    async with announced(own_world, first, drive=SHARED_URL):
        with first.full.context.storage.log.running():
            await advance(HUNG_S / 2)
            assert await outcome(cluster) == FIT, "the disk may be waking from sleep"
            await advance_until(lambda: outcome(cluster), lambda found: found == LOWERED, pause_s=1)
        await advance_until(lambda: outcome(cluster), lambda found: found == FIT)
        give_address(own_world, second)
        async with announced(own_world, second, drive=SHARED_URL, s3=S3_URL):
            assert await outcome(cluster) == LOWERED
            stall(monkeypatch, second)
            await advance_until(lambda: outcome(cluster), lambda found: found == FIT)


@pytest.mark.needs("linux")
async def test_a_full_disk_gives_up_the_address_unless_all_are_full(own_world, monkeypatch):
    cluster = await share_address(own_world)
    first, *_ = await three_machines(own_world)
    async with announced(own_world, first, drive=SHARED_URL):
        stall(monkeypatch, first)
        assert await outcome(cluster) == LOWERED
        await advance(2)
        assert not any(peer.address_state for peer in await own_world.client.peers())
        monkeypatch.setattr("dfs_core.server.space.log_space.log_room", lambda *_: 0)
        await advance_until(lambda: outcome(cluster), lambda found: found == FIT)


@pytest.mark.needs("linux")
@pytest.mark.parametrize("release", ["this", "0.15.0"])
async def test_a_machine_whose_interface_is_unusable_neither_has_the_address_nor_stands_by(
    own_world, monkeypatch, tmp_path, release
):
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(tmp_path))
    named = "eth0" if release == "this" else ""
    if not named:
        system_path(CONFIG_FILE).parent.mkdir(parents=True)
        system_path(CONFIG_FILE).write_text(f"    {ADDRESS}/32 dev eth0 label dfs:shared\n")
    cluster = await share_address(own_world)
    give_address(own_world, own_world.node)

    async def with_interfaces(**subnets):
        connect_interfaces(monkeypatch, **subnets)
        found = await outcome(cluster, interface=named)
        await advance(2)
        return found, (await own_world.client.peers())[0].address_state

    async with announced(own_world, own_world.node, drive=SHARED_URL):
        assert await with_interfaces(eth0="192.0.2.0/24") == (FIT, "holder")
        assert await with_interfaces(eth0="198.51.100.0/24") == (FAULT, "")
        give_address(own_world)
        assert await with_interfaces(eth1="192.0.2.0/24") == (FAULT, "")
        assert await with_interfaces(eth0="192.0.2.0/24") == (FIT, "standby")


@pytest.mark.needs("linux")
async def test_status_shows_the_holder_and_suggests_keepalived_on_a_second_machine(own_world):
    cluster = await share_address(own_world)
    first, second, _ = await three_machines(own_world)
    names = {peer.node: peer.name for peer in await own_world.client.peers()}
    spare, holder = names[str(first.node_id)], names[str(second.node_id)]
    assert f"no machine has {ADDRESS}" in (await own_world.run("status"))[1]
    give_address(own_world, second)
    async with announced(own_world, first, drive=SHARED_URL), announced(own_world, second, drive=SHARED_URL):
        assert f"{ADDRESS} is on {holder}; no other machine can take over" in (await own_world.run("status"))[1]
        (suggestion,) = await listed_on(first, "lone_gateway")
        assert "shared-address install" in suggestion.remedy.text
        await outcome(cluster)
        await advance(3)
        for command in ("status", "shared-address"):
            assert f"{ADDRESS} is on {holder}; {spare} can take over" in (await own_world.run(command))[1]
        assert not await listed_on(first, "lone_gateway")
    await own_world.end(second)
    assert f"no machine has {ADDRESS}" in (await own_world.run("status"))[1]


async def test_drives_with_different_authorities_at_the_shared_address_are_a_problem(own_world):
    await share_address(own_world)
    first, second, _ = await three_machines(own_world)
    with_authority = announced(own_world, first, drive=SHARED_URL, fingerprint="AA")
    async with with_authority, announced(own_world, second, drive=SHARED_URL):
        assert await advance_until(lambda: listed_on(first, "address_mismatch"))


async def test_an_offline_gateway_is_remembered_across_a_restart(own_world):
    _, second, third = await three_machines(own_world)
    async with announced(own_world, second, s3=OWN_URL):
        await own_world.end(second)
    await own_world.end(third)
    third = await start_again(own_world, third)
    (problem,) = await advance_until(lambda: listed_on(third, "gateway_offline"))
    assert OWN_URL in problem.summary


async def test_an_offline_gateway_is_no_problem_if_it_was_replaced_turned_off_or_only_local(own_world):
    first, second, _ = await three_machines(own_world)
    async with announced(own_world, second, s3="https://nas.example.org:7480"):
        pass
    await advance(FORGOTTEN_AFTER_S + 5)
    async with announced(own_world, second, drive="https://old.example.org:7443"):
        pass
    async with announced(own_world, first, drive=OWN_URL):
        async with announced(own_world, second, drive=OWN_URL, s3="http://127.0.0.1:7480"):
            await own_world.end(second)
        await advance(3)
        assert await listed_on(first, "unreachable") and not await listed_on(first, "gateway_offline")
