"""Cluster members as the catalog lists them, and validation of their roles, zones and addresses.

The member list is the only source of authorization: a certificate proves ownership of a key, and the list says what the
owner may do. Removed members stay in the list, so that their ids cannot be used again.
"""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass, replace
from typing import Literal, get_args

from dfs_core.errors import InvalidInput, NotAllowed
from dfs_core.limits import (
    ADDRESSES_MAX,
    CAPACITY_BYTES_MAX,
    CERTIFICATE_BYTES_MAX,
    HOST_BYTES_MAX,
    ZONE_BYTES_MAX,
)
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import Explanation

Role = Literal["full", "vault", "operator"]
State = Literal["joined", "draining", "out", "removed"]
ROLES: tuple[Role, ...] = get_args(Role)
STATES: tuple[State, ...] = get_args(State)
OperatorPermission = Literal["read", "store", "manage"]  # an operator's permission; each includes those before it
PERMISSIONS: tuple[OperatorPermission, ...] = get_args(OperatorPermission)
# Records have this after the permission of an operator that is limited to folders. Releases that know no limits reject
# such a record, and so can never serve that operator.
LIMITED = "-limited"
LIMITED_PERMISSIONS = ("read" + LIMITED, "store" + LIMITED)
_PERMISSION_TEXT = {"read": "read", "store": "read and store files"}
_HOST_NAME = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?)*\.?")


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster: a node or an operator.

    `certificate` is in DER, and the caller has checked that it belongs to `node`. `capacity` is the space for chunks in
    bytes. `zone` is the failure domain, or "" if the node is its own zone. `joined_at` is the log index of its
    admission.

    `can` is an operator's permission. `invited_by` is the member that requested the invitation, or None if that was not
    recorded. `away_ms` is how long an intermittent node may be offline before it is marked out, and 0 for other nodes.
    `witness` is true for a vault that may vote. `is_limited` is true for an operator that is limited to folders. Only
    the catalog has their names, because vaults and other operators get the member list too.
    """

    node: NodeId
    certificate: bytes
    role: Role
    zone: str
    capacity: int
    state: State
    addresses: tuple[str, ...]
    joined_at: int
    can: OperatorPermission = "manage"
    invited_by: NodeId | None = None
    away_ms: int = 0
    witness: bool = False
    is_limited: bool = False

    def __post_init__(self) -> None:
        check_role(self.role)
        if self.state not in STATES:
            raise InvalidInput(f"a member's state must be one of {', '.join(STATES)}; not {self.state!r}")
        check_zone(self.zone)
        if not 0 <= self.capacity <= CAPACITY_BYTES_MAX:
            raise InvalidInput(f"a node's capacity must be 0 to {CAPACITY_BYTES_MAX} bytes, not {self.capacity}")
        if len(self.certificate) > CERTIFICATE_BYTES_MAX:
            raise InvalidInput(f"a member's certificate can have at most {CERTIFICATE_BYTES_MAX} bytes")
        check_addresses(self.addresses)

    @property
    def stores_chunks(self) -> bool:
        """Whether the member can hold chunks, regardless of its state. A node without capacity only serves clients."""
        return self.role != "operator" and self.capacity > 0

    @property
    def failure_domain(self) -> str | NodeId:
        """A value that is equal for the members that can fail together: the zone, or the id if there is none."""
        return self.zone or self.node

    @property
    def is_intermittent(self) -> bool:
        """Whether the node is expected to be offline at times. It does not vote, and holds additional copies."""
        return self.away_ms > 0

    @property
    def placed(self) -> bool:
        """Whether new chunks are placed on this member."""
        return self.stores_chunks and self.state == "joined"

    @property
    def listed(self) -> bool:
        """Whether the member has not been removed, so that its certificate is accepted."""
        return self.state != "removed"

    @property
    def is_node(self) -> bool:
        """Whether the member is a full node or a vault, and has not been removed."""
        return self.listed and self.role != "operator"

    @property
    def holds_secrets(self) -> bool:
        """Whether the member is trusted with the cluster secret, the catalog and the names of files."""
        return self.role == "full" and self.listed

    def with_state(self, state: State) -> Member:
        """Return a copy of this member in another state. Raises InvalidInput if that would undo a removal."""
        if self.state == "removed" and state != "removed":
            raise InvalidInput(f"member {self.node} was removed from the cluster; its id cannot be used again")
        return replace(self, state=state)


def check_role(text: str) -> Role:
    """Return `text` if it is a valid role, otherwise raise InvalidInput."""
    for role in ROLES:
        if text == role:
            return role
    raise InvalidInput(f"a member's role must be one of {', '.join(ROLES)}; not {text!r}")


def check_permission(text: str) -> OperatorPermission:
    """Return `text` if it is a valid operator permission, otherwise raise InvalidInput."""
    for permission in PERMISSIONS:
        if text == permission:
            return permission
    raise InvalidInput(f"the permission granted to an operator must be one of {', '.join(PERMISSIONS)}; not {text!r}")


def encode_permission(can: str, *, is_limited: bool) -> str:
    """Return a permission as member records and stored invitations have it."""
    if is_limited:
        return can + LIMITED
    return "" if can == "manage" else can


def decode_permission(text: str) -> tuple[OperatorPermission, bool]:
    """Return the permission in a result of `encode_permission`, and whether it is limited to folders."""
    is_limited = text in LIMITED_PERMISSIONS
    return check_permission(text.removesuffix(LIMITED) if is_limited else text or "manage"), is_limited


def invited_permission(role: str, can: str) -> str:
    """Return the permission of a new invitation for `role`, which is `store` for an operator unless `can` names one.

    An empty permission means `manage` in requests, in stored invitations and in the log, so none may be passed on.
    """
    return can or ("store" if role == "operator" else "")


def require_permission(can: str, needed: str, action: str = "this") -> None:
    """Raise NotAllowed unless an operator's permission `can` includes the one that is `needed` for `action`."""
    if PERMISSIONS.index(can) < PERMISSIONS.index(needed):
        problem = f"this operator can only {_PERMISSION_TEXT[can]}, but {action} needs permission to {needed}"
        advice = (
            "run it on a node's machine, or create an operator there with"
            f" 'dfs-core invite --role operator --can {needed}'"
        )
        raise NotAllowed(Explanation(problem, advice, ": "))


def check_state(text: str) -> State:
    """Return `text` if it is a valid member state, otherwise raise InvalidInput."""
    for state in STATES:
        if text == state:
            return state
    raise InvalidInput(f"a member's state must be one of {', '.join(STATES)}; not {text!r}")


def check_zone(text: str) -> None:
    """Raise InvalidInput unless `text` is a valid zone: up to ZONE_BYTES_MAX bytes without control characters."""
    # Not `isprintable`: its result depends on the Unicode tables of the Python release.
    odd = any(code < 0x20 or 0x7F <= code < 0xA0 or 0xD800 <= code < 0xE000 for code in map(ord, text))
    if odd or len(text.encode()) > ZONE_BYTES_MAX or text != text.strip(" "):
        raise InvalidInput(f"a zone name can have at most {ZONE_BYTES_MAX} bytes and no invisible characters: {text!r}")


def check_addresses(addresses: tuple[str, ...]) -> tuple[str, ...]:
    """Return `addresses` if they are at most ADDRESSES_MAX distinct HOST:PORT strings, otherwise raise InvalidInput."""
    if len(addresses) > ADDRESSES_MAX or len(set(addresses)) != len(addresses):
        raise InvalidInput(f"a node can have at most {ADDRESSES_MAX} network addresses, without duplicates")
    for address in addresses:
        split_host_port(address)
    return addresses


def split_host_port(text: str) -> tuple[str, int]:
    """Split HOST:PORT into the host (without brackets) and the port. Raises InvalidInput if `text` is malformed."""
    host, _, port = text.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    if bracketed:
        host = host[1:-1]
    good_port = port.isascii() and port.isdigit() and len(port) <= 5 and 0 < int(port) <= 65535 and port[0] != "0"
    if not good_port or len(text) > HOST_BYTES_MAX + 8 or not (_is_ipv6(host) if bracketed else _is_host(host)):
        raise InvalidInput(f"not an address: {text!r} (expected HOST:PORT, or [IPv6]:PORT)")
    return host, int(port)


def check_listen(text: str) -> tuple[str, int]:
    """Split a listen address like `split_host_port`, but also allow port 0, which lets the system choose a port."""
    host, _, port = text.rpartition(":")
    if port == "0" and host:
        return split_host_port(f"{host}:1")[0], 0
    return split_host_port(text)


def is_local_only(address: str) -> bool:
    """Return whether HOST:PORT is a loopback or unspecified address, which only this machine can use."""
    host = address.rpartition(":")[0].strip("[]")
    try:
        number = ipaddress.ip_address(host)
        return number.is_loopback or number.is_unspecified
    except ValueError:
        return host.rstrip(".").lower().rpartition(".")[2] == "localhost"


def is_private_address(address: str) -> bool:
    """Return whether HOST:PORT is not globally routable, such as an address in a local network or a VPN."""
    try:
        return not ipaddress.ip_address(address.rpartition(":")[0].strip("[]").partition("%")[0]).is_global
    except ValueError:
        return is_local_only(address)  # a host name, not an IP address


def _is_host(host: str) -> bool:
    return len(host) <= HOST_BYTES_MAX and _HOST_NAME.fullmatch(host) is not None


def _is_ipv6(host: str) -> bool:
    literal, percent, interface = host.partition("%")
    try:
        ipaddress.IPv6Address(literal)
    except ValueError:
        return False
    return not percent or _is_host(interface)
