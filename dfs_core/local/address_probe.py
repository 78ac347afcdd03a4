"""Find the interface on which this machine could have an address, and the machines that have it already.

The probe is that of RFC 5227: an ARP request without a sender's address, which no firewall hides and no cache records.
It needs Linux and root.
"""

from __future__ import annotations

import math
import socket
import struct
import time
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from dfs_core.disk.whole_files import read_whole_text
from dfs_core.errors import InvalidInput
from dfs_core.util.machine_addresses import connected_subnets

_ARP = 0x0806
_ETHERNET = 1
_PACKET = struct.Struct("!HHBBH6s4s6s4s")
_PROBES = 3
_WAIT_S = 0.5  # after each; a phone that saves power responds late


def interface_for(address: str) -> tuple[str, IPv4Network]:
    """Return an interface whose subnet contains `address`, and that subnet. That of the default route is preferred.

    Raises InvalidInput if there is none.
    """
    wanted = IPv4Address(address)
    connected = [(name, subnet) for name, subnet in connected_subnets(address) if not subnet.is_loopback]
    fitting = [(name, subnet) for name, subnet in connected if wanted in subnet]
    if not fitting:
        subnets = ", ".join(dict.fromkeys(str(subnet) for _, subnet in connected)) or "none"
        raise InvalidInput(
            f"{address} is outside this machine's subnets ({subnets}): a shared address needs one local network"
        )
    metrics = _default_route_metrics()
    name, subnet = min(fitting, key=lambda each: metrics.get(each[0], math.inf))
    if wanted in (subnet.network_address, subnet.broadcast_address):
        raise InvalidInput(f"no machine can have the address {address} in {subnet}: choose another one")
    return name, subnet


def _default_route_metrics() -> dict[str, float]:
    """Return the lowest metric of each interface that has a default route."""
    metrics: dict[str, float] = {}
    for line in read_whole_text(Path("/proc/net/route")).splitlines()[1:]:
        name, *_, metric, mask = line.split()[:8]
        if not int(mask, 16):
            metrics[name] = min(int(metric), metrics.get(name, math.inf))
    return metrics


def answering_machines(interface: str, addresses: Iterable[str]) -> dict[str, set[str]]:
    """Return for each address the MAC addresses of the other machines that have it. Blocks for over a second.

    Raises InvalidInput if the interface has no ARP, as that of a VPN.
    """
    wanted = {IPv4Address(each).packed: each for each in addresses}
    found: dict[str, set[str]] = {each: set() for each in wanted.values()}
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link:  # type: ignore[attr-defined, unused-ignore]
        link.bind((interface, _ARP))
        *_, hardware, own = link.getsockname()
        if hardware != _ETHERNET:
            raise InvalidInput(f"an address cannot move on {interface}, which is not an Ethernet interface")
        for _ in range(_PROBES):
            for each in wanted:
                probe = _PACKET.pack(_ETHERNET, 0x0800, 6, 4, 1, own, bytes(4), bytes(6), each)
                link.sendto(probe, (interface, _ARP, 0, 0, b"\xff" * 6))
            deadline = time.monotonic() + _WAIT_S
            while (left_s := deadline - time.monotonic()) > 0:
                link.settimeout(left_s)
                with suppress(TimeoutError, struct.error):
                    *_, sender, claimed, _, _ = _PACKET.unpack_from(link.recv(_PACKET.size))
                    if claimed in wanted and sender != own:
                        found[wanted[claimed]].add(sender.hex(":"))
    return found
