"""`dfs-core shared-address install` and `uninstall`: let this machine have the shared address, or end that."""

from __future__ import annotations

import asyncio
import os
import shlex
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import local_options
from dfs_core.cli.run import NodeSelector, connected, run_async
from dfs_core.cli.terminal import out, say
from dfs_core.client.texts.shared_address_text import holder_text, nodes_in_state
from dfs_core.errors import ConfigError, InvalidInput, NodeFailed
from dfs_core.local.service_plan import program
from dfs_core.model.address_holding import HOLDER
from dfs_core.model.ids import ClusterId
from dfs_core.model.members.member import split_host_port

if TYPE_CHECKING:
    from dfs_core.client import Client, NodeStatus
    from dfs_core.local.keepalived import AddressPlan

_REPORT_S = 5.0  # until the cluster knows that one of its machines has just taken the address
_START_S = 20.0  # for a gateway that is starting, and for keepalived's election
_POLL_S = 0.5


@click.command()
@local_options
def install(where: NodeSelector) -> None:
    """Let this machine take the shared address whenever no other has it. Run this with sudo on each machine.

    This writes /etc/dfs/keepalived.conf, and starts keepalived as the service dfs-address, also at boot. Your own
    configuration of keepalived stays as it is. An address outside this machine's subnets is refused, and so is one
    that a machine outside the cluster has.
    """
    if where.is_remote:
        raise InvalidInput("this command sets up the machine on which it runs: run it on that of a full node")
    run_async(_connect_and_install(where))


async def _connect_and_install(where: NodeSelector) -> None:
    with _as_owner_of(where.data_dir or where.control):
        client = await connected(where)
    async with client:
        await _install(client)


@contextmanager
def _as_owner_of(path: Path | None) -> Iterator[None]:
    """If this is root, be the owner of `path` during the block: a user's own node accepts no other user."""
    if sys.platform != "linux" or os.getuid() != 0 or path is None or not path.exists():
        yield
        return
    owner = path.stat().st_uid
    os.setresuid(owner, owner, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


async def _install(client: Client) -> None:
    from dfs_core.local import address_probe, keepalived

    status = await client.status()
    if status.role != "full":
        raise InvalidInput("only the machine of a full node can have the shared address")
    if not (address := (await client.shared_address()).address):
        raise InvalidInput("the cluster has no shared address: run 'dfs-core shared-address set ADDRESS' first")
    _check_root("install", "--data-dir", status.data_dir)
    interface, subnet = address_probe.interface_for(address)
    # Root writes these values into files, and must not trust the node's account with them.
    plan = keepalived.AddressPlan(str(ClusterId.parse(status.cluster)), address, interface)
    keepalived.check_installable(plan.cluster)
    await _check_unused(client, plan, subnet)
    await asyncio.to_thread(keepalived.install, plan, say)
    status = await _status_when(client, _is_settled, _START_S)
    if not await asyncio.to_thread(keepalived.is_running):
        raise NodeFailed("keepalived", f"it does not run; 'sudo journalctl -u {keepalived.SERVICE}' shows why")
    out(f"installed the service {keepalived.SERVICE}, which uses the interface {plan.interface}")
    out(holder_text(status.shared_address, status.peers))
    if not _takes_part(status):
        say(
            "this machine takes the address only while its drive or S3 gateway runs and listens on 0.0.0.0;"
            " 'dfs-core doctor' shows why one cannot start"
        )


async def _check_unused(client: Client, plan: AddressPlan, subnet: IPv4Network) -> None:
    """Raise InvalidInput if the address is in use, other than through keepalived on a machine of the cluster."""
    from dfs_core.local import address_probe, keepalived
    from dfs_core.util.machine_addresses import own_ipv4_addresses

    own = own_ipv4_addresses()
    if plan.address in own and not keepalived.has_installed(plan):
        raise InvalidInput(
            f"this machine has {plan.address} already, from its network settings or your own keepalived: remove it"
            " there, or choose another address"
        )
    # A machine with two interfaces responds from both, so the cluster's machines are known by their other addresses.
    announced = (each for peer in (await client.status()).peers for each in peer.addresses)
    members = _hosts_in(subnet, {*own, *(split_host_port(each)[0] for each in announced)}) - {plan.address}
    found = await asyncio.to_thread(address_probe.answering_machines, plan.interface, [plan.address, *members])
    if not (answering := found.pop(plan.address)):
        return
    strangers = answering
    if plan.address in own or _has_holder(await _status_when(client, _has_holder, _REPORT_S)):
        strangers = answering.difference(*found.values())
        if strangers == answering and plan.address not in own:  # one of them is the holder
            say(
                f"warning: cannot tell whether only the cluster's machine has {plan.address} (responses came from"
                f" {', '.join(sorted(answering))}): make sure that it is outside your router's DHCP range"
            )
            return
    if strangers:
        raise InvalidInput(
            f"a machine outside the cluster has {plan.address} (responses came from {', '.join(sorted(strangers))}):"
            " choose a free address outside your router's DHCP range"
        )


def _hosts_in(subnet: IPv4Network, hosts: set[str]) -> set[str]:
    found = set()
    for host in hosts:
        with suppress(ValueError):  # a name, or IPv6
            if IPv4Address(host) in subnet:
                found.add(host)
    return found


def _has_holder(status: NodeStatus) -> bool:
    return bool(nodes_in_state(status.peers, HOLDER))


def _takes_part(status: NodeStatus) -> bool:
    return any(each.liveness == "self" and each.address_state for each in status.peers)


def _is_settled(status: NodeStatus) -> bool:
    return _takes_part(status) and len(nodes_in_state(status.peers, HOLDER)) == 1


async def _status_when(client: Client, is_reached: Callable[[NodeStatus], bool], wait_s: float) -> NodeStatus:
    """Return the node's status once `is_reached`, or else after `wait_s`."""
    deadline = time.monotonic() + wait_s
    while True:
        status = await client.status()
        if is_reached(status) or time.monotonic() >= deadline:
            return status
        await asyncio.sleep(_POLL_S)


@click.command()
def uninstall() -> None:
    """Undo 'install' on this machine. If it has the shared address, another machine takes it. Needs sudo."""
    from dfs_core.local import keepalived

    _check_root("uninstall")
    if keepalived.uninstall():
        out(f"removed the service {keepalived.SERVICE}; this machine no longer takes the shared address")
    else:
        say(f"the service {keepalived.SERVICE} is not installed")


def _check_root(*arguments: str) -> None:
    if sys.platform != "linux":
        raise ConfigError("only a Linux machine can have the shared address, because keepalived moves it")
    if os.geteuid() != 0:
        command = shlex.join(["sudo", *program("shared-address", *arguments)])
        raise ConfigError(f"only an administrator can change this machine's addresses: {command}")
