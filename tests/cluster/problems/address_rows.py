"""The rows for the shared address, and for gateways that no other machine can replace."""

import asyncio

import pytest

from dfs_core.gateway.http.listener import running
from dfs_core.model.address_holding import SERVES
from dfs_core.problems import advice
from tests.cluster.problems.cluster_setup import start_again
from tests.cluster.problems.table import Caused, row, until_gone
from tests.support.certificates import as_in_0_15
from tests.support.shared_address import (
    ADDRESS,
    OWN_URL,
    SHARED_URL,
    announced,
    connect_interfaces,
    give_address,
    says_yes,
    three_machines,
)
from tests.support.virtual_time import advance


@row("address_unheld", advice.INSTALL_ADDRESS)
async def address_without_keepalived(world, monkeypatch):
    await world.client.set_shared_address(ADDRESS)
    yield Caused()
    give_address(world, world.node)


@row("outdated_authority", advice.REPLACE_AUTHORITY)
async def address_set_by_the_first_release_that_had_one(world, monkeypatch):
    with as_in_0_15():
        await world.client.set_shared_address(ADDRESS)
    yield Caused(given="yes\n")


@row("address_conflict", advice.ALLOW_VRRP)
async def machines_that_do_not_hear_each_other(world, monkeypatch):
    _, second, third = await three_machines(world)
    await world.client.set_shared_address(ADDRESS)
    give_address(world, second, third)
    yield Caused()
    give_address(world, third)


@row("address_unusable", advice.REINSTALL_ADDRESS, marks=[pytest.mark.needs("linux")])
async def renamed_interface(world, monkeypatch):
    _, second, _ = await three_machines(world)
    await world.client.set_shared_address(ADDRESS)
    cluster, configured = (await world.client.status()).cluster, "eth0"

    async def keepalived():
        while True:
            await says_yes(cluster, SERVES, interface=configured)
            await asyncio.sleep(1)

    connect_interfaces(monkeypatch, eth1="192.0.2.0/24")
    async with announced(world, second, drive=SHARED_URL), running(keepalived()):
        yield Caused(about=second)
        configured = "eth1"
        await until_gone(world.node, "address_unusable")


@row("address_unusable", advice.CONNECT_INTERFACE, marks=[pytest.mark.needs("linux")])
async def interface_in_another_subnet(world, monkeypatch):
    _, second, _ = await three_machines(world)
    await world.client.set_shared_address(ADDRESS)
    cluster = (await world.client.status()).cluster

    async def keepalived():
        while True:
            await says_yes(cluster, SERVES, interface="eth0")
            await asyncio.sleep(1)

    connect_interfaces(monkeypatch, eth0="198.51.100.0/24")
    async with announced(world, second, drive=SHARED_URL), running(keepalived()):
        yield Caused(about=second)
        connect_interfaces(monkeypatch, eth0="192.0.2.0/24")
        await until_gone(world.node, "address_unusable")


@row("address_mismatch", advice.MATCH_GATEWAYS)
async def drive_on_another_port(world, monkeypatch):
    first, second, _ = await three_machines(world)
    await world.client.set_shared_address(ADDRESS)
    async with announced(world, first, drive=SHARED_URL):
        async with announced(world, second, drive=f"https://{ADDRESS}:443"):
            yield Caused()
        async with announced(world, second, drive=SHARED_URL):
            await until_gone(world.node, "address_mismatch")


@row("gateway_offline", advice.START)
async def only_drive_is_shut_down(world, monkeypatch):
    _, second, _ = await three_machines(world)
    async with announced(world, second, drive=OWN_URL):
        pass
    await advance(5)  # a node ends its gateways before it stops
    await world.end(second)
    yield Caused()
    await start_again(world, second)


@row("lone_gateway", advice.SHARE_ADDRESS)
async def s3_on_one_of_three_machines(world, monkeypatch):
    _, second, third = await three_machines(world)
    async with announced(world, second, s3=OWN_URL):
        yield Caused(about=second)
        async with announced(world, third, s3=OWN_URL):  # one name that leads to both
            await until_gone(world.node, "lone_gateway")
