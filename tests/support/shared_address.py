"""Give the nodes of a `World` gateways and a shared address. No socket uses these addresses, and no packet has them."""

import asyncio
from contextlib import asynccontextmanager
from ipaddress import IPv4Network

from dfs_core.client import RunningDrive
from dfs_core.gateway.http.listener import running
from dfs_core.model.address_holding import INTERFACE_HEADER, check_socket
from tests.support.virtual_time import advance, advance_until

ADDRESS = "192.0.2.100"
SHARED_URL, OWN_URL = f"https://{ADDRESS}:7443", "https://nas.example.org:7443"


async def three_machines(world):
    """Add two full nodes that act as if on other machines, and return all three once they vote."""
    world.machines |= {"n2": "second", "n3": "third"}
    nodes = [world.node, await world.join("full"), await world.join("full")]
    await advance_until(lambda: len(world.node.voters) == 3)
    await advance(2)
    return nodes


def give_address(world, *nodes):
    """Let the machines of exactly these nodes have `ADDRESS`."""
    world.addresses = {world.folders[node.node_id]: [ADDRESS] for node in nodes}


def connect_interfaces(monkeypatch, **subnets):
    """Let the nodes find exactly these interfaces up, each with an address in its subnet."""
    found = [(name, IPv4Network(subnet)) for name, subnet in subnets.items()]
    monkeypatch.setattr("dfs_core.server.address_check.connected_subnets", lambda _: found)


def stall(monkeypatch, node):
    """Let this node wait for disk space, without which it cannot follow the log."""
    stalled = node.full.replica.fetcher
    monkeypatch.setattr(type(stalled), "waits_for_space", property(lambda fetcher: fetcher is stalled))


async def send(cluster: str, request: bytes) -> bytes:
    reader, writer = await asyncio.open_unix_connection(f"\0{check_socket(cluster)}")
    try:
        writer.write(request)
        return await reader.read()
    finally:
        writer.close()


async def says_yes(cluster: str, question: str, address: str = ADDRESS, interface: str = "") -> bool:
    """Ask as keepalived does. Of several nodes in one process, the first that had a gateway responds."""
    header = f"{INTERFACE_HEADER}{interface}\r\n" if interface else ""
    try:
        return b" 200 " in await send(
            cluster, f"GET {question.format(address=address)} HTTP/1.1\r\n{header}\r\n".encode()
        )
    except ConnectionError:
        return False


@asynccontextmanager
async def announced(world, node, *, s3="", drive="", fingerprint=""):
    """Register gateways at `node` during the block, as their process does."""
    client = await world.client_of(node)
    work = [client.announce_gateway(s3)] if s3 else []
    work += [client.announce_drive(RunningDrive(drive, fingerprint))] if drive else []
    async with running(*work):
        await advance(3)  # until the other nodes know them
        yield
