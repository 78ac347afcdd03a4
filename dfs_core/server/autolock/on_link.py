"""Decide whether another machine is on-link: on the same Ethernet or Wi-Fi, with no tunnel or router between.

A keeper under the cluster lock has no time limit, so this rule is what keeps a stolen machine locked although its VPN
still works. It uses the routes of this moment and no saved network, so that a new router locks nobody out.

This machine's own addresses are not on-link, because requests through an ssh tunnel or a local proxy come from them.
"""

from __future__ import annotations

import ipaddress
import socket
import struct
import sys

from dfs_core.util.machine_addresses import source_address

Address = ipaddress.IPv4Address | ipaddress.IPv6Address

THROUGH_ROUTER, THROUGH_TUNNEL = "through a router", "through a tunnel"
FROM_THIS_MACHINE, NO_ROUTE = "through a program on the keeper's own machine", "from a network without a route"

# From rtnetlink(7).
_HEADER, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=HH")
_ROUTE, _LINK, _INDEX = struct.Struct("=BBBBBBBBI"), struct.Struct("=BxHiII"), struct.Struct("=i")
_RTM_GETLINK, _RTM_GETROUTE, _NLMSG_ERROR, _NLM_F_REQUEST = 18, 26, 2, 1
_RTA_DST, _RTA_OIF, _RTA_GATEWAY, _RTA_VIA, _RTN_LOCAL = 1, 4, 5, 18, 2
_IFLA_LINKINFO, _IFLA_INFO_KIND, _ARPHRD_ETHER = 18, 1, 1
_TYPE_MASK = 0x3FFF
# Tunnels that carry Ethernet frames. Unknown kinds pass, since refusing a new kind of bridge would lock the owner out.
_ETHERNET_TUNNELS = {b"tun", b"vxlan", b"geneve", b"gretap", b"ip6gretap", b"erspan", b"ip6erspan"}
_BSD_ETHERNET = ("en", "bridge", "vlan", "bond")


def why_off_link(host: str) -> str:
    """Return how the IP address `host` reaches this machine, or "" if it is on-link. Does blocking I/O."""
    text, _, scope = host.partition("%")
    address = ipaddress.ip_address(text)
    if address.is_loopback:
        return FROM_THIS_MACHINE
    try:
        return _by_routes(address, scope) if sys.platform == "linux" else _by_subnets(address, host)
    except OSError:
        return NO_ROUTE


def confine_to_link(connection: socket.socket) -> None:
    """Make routers drop what `connection` sends. One that translates addresses makes its clients look on-link."""
    if connection.family == socket.AF_INET6:
        connection.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, 1)
    else:
        connection.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 1)


def _by_routes(address: Address, scope: str) -> str:
    request = _ROUTE.pack(_family(address), address.max_prefixlen, 0, 0, 0, 0, 0, 0, 0)
    request += _attribute(_RTA_DST, address.packed)
    if scope:
        request += _attribute(_RTA_OIF, _INDEX.pack(int(scope) if scope.isdecimal() else socket.if_nametoindex(scope)))
    reply = _ask_kernel(_RTM_GETROUTE, request)
    route = _attributes(reply[_ROUTE.size :])
    if _ROUTE.unpack_from(reply)[7] == _RTN_LOCAL:
        return FROM_THIS_MACHINE
    if _RTA_OIF not in route:
        return NO_ROUTE
    reply = _ask_kernel(_RTM_GETLINK, _LINK.pack(socket.AF_UNSPEC, 0, *_INDEX.unpack(route[_RTA_OIF]), 0, 0))
    details = _attributes(_attributes(reply[_LINK.size :]).get(_IFLA_LINKINFO, b""))
    kind = details.get(_IFLA_INFO_KIND, b"").rstrip(b"\0")
    if _LINK.unpack_from(reply)[1] != _ARPHRD_ETHER or kind in _ETHERNET_TUNNELS:
        return THROUGH_TUNNEL
    return THROUGH_ROUTER if _RTA_GATEWAY in route or _RTA_VIA in route else ""


def _ask_kernel(kind: int, request: bytes) -> bytes:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as kernel:  # type: ignore[attr-defined, unused-ignore]
        kernel.send(_HEADER.pack(_HEADER.size + len(request), kind, _NLM_F_REQUEST, 0, 0) + request)
        reply = kernel.recv(1 << 16)
    if _HEADER.unpack_from(reply)[1] == _NLMSG_ERROR:
        raise OSError("the kernel has no such route or interface")
    return reply[_HEADER.size :]


def _attribute(kind: int, value: bytes) -> bytes:
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value


def _attributes(data: bytes) -> dict[int, bytes]:
    found = {}
    while len(data) >= _ATTRIBUTE.size:
        length, kind = _ATTRIBUTE.unpack_from(data)
        found[kind & _TYPE_MASK] = data[_ATTRIBUTE.size : length]
        data = data[max(_ATTRIBUTE.size, (length + 3) & ~3) :]
    return found


def _by_subnets(address: Address, host: str) -> str:
    """Judge without rtnetlink, by the interface that has the source address of the route."""
    import ifaddr

    source = source_address(host, _family(address)).partition("%")[0]
    for adapter in ifaddr.get_adapters():
        for each in adapter.ips:
            own = ipaddress.ip_interface((each.ip if isinstance(each.ip, str) else each.ip[0], each.network_prefix))
            if str(own.ip) != source:
                continue
            if own.ip == address:
                return FROM_THIS_MACHINE
            if not str(adapter.name).startswith(_BSD_ETHERNET):
                return THROUGH_TUNNEL
            return "" if address in own.network else THROUGH_ROUTER
    return NO_ROUTE


def _family(address: Address) -> socket.AddressFamily:
    return socket.AF_INET if address.version == 4 else socket.AF_INET6
