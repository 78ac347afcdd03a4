"""What the command line and the dashboard say about the shared address."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

from dfs_core.encoding.control_messages import PeerStatus
from dfs_core.model.address_holding import HOLDER, STANDBY
from dfs_core.model.shared_address import NO_AUTHORITY as NO_AUTHORITY
from dfs_core.model.shared_address import SharedAddress, SharedAuthority
from dfs_core.problems.name_lists import some_names

REPLACEMENT_EFFECTS = (
    "Every device and program that uses the shared address needs the new authority, and fails until it has it.",
    "Remove the old authority from each device: until then, a thief can pose as the shared address.",
)


def address_fields(shared: SharedAddress) -> list[tuple[str, str]]:
    """Return the address, its name, and the fingerprint of each authority."""
    fields = [("address", shared.address), *[("name", shared.name)] * bool(shared.name)]
    return fields + [("authority", f"{each.fingerprint} for {', '.join(each.hosts)}") for each in shared.authorities]


def nodes_in_state(peers: Sequence[PeerStatus], state: str) -> list[PeerStatus]:
    """Return the nodes whose machine is a `HOLDER` of the shared address, or on `STANDBY`."""
    return [peer for peer in peers if peer.address_state == state]


def holder_text(shared: SharedAddress, peers: Sequence[PeerStatus]) -> str:
    """Return which machine has the shared address, and which others can take it."""
    holders, spares = (some_names(each.name for each in nodes_in_state(peers, state)) for state in (HOLDER, STANDBY))
    if not holders:
        reached = [peer.liveness in ("self", "up") for peer in peers if peer.voter]
        may_be_cut_off = 2 * sum(reached) <= len(reached) and not all(reached)
        return f"no {'reachable ' if may_be_cut_off else ''}machine has {shared.address}"
    return f"{shared.address} is on {holders}; {spares or 'no other machine'} can take over"


def change_notes(before: SharedAddress, after: SharedAddress, peers: Sequence[PeerStatus]) -> Iterator[str]:
    """Yield what a new address or name means for devices. `peers` are from before the change."""
    for authority in after.authorities:
        if not (hosts := " or ".join(host for host in after.hosts if host in authority.hosts)):
            continue
        if authority in before.authorities:
            yield f"devices that use {hosts} keep their certificate authority"
        elif authority.taken_from:
            yield f"devices that use {hosts} need the certificate authority that {authority.taken_from} has used so far"
            if others := ", ".join(_with_other_authority(authority, peers)):
                yield f"the authority of {others} no longer serves {hosts}: a device that has only that one fails"
        else:
            yield f"each device that uses {hosts} must install the new certificate authority once"
    if after.name and after.hosts != before.hosts:
        yield f"make {after.name} lead to {after.address} in your DNS or router, because links use this name"


def _with_other_authority(authority: SharedAuthority, peers: Sequence[PeerStatus]) -> Iterator[str]:
    """Yield the names of the nodes whose drive serves a host of `authority` with another one."""
    for peer in peers:
        used = {drive.fingerprint for drive in peer.drives if urlsplit(drive.url).hostname in authority.hosts}
        if used - {"", authority.fingerprint}:
            yield peer.name


def gateway_fields(shared: SharedAddress, peers: Sequence[PeerStatus]) -> list[tuple[str, str]]:
    """Return each URL at the shared address, with the running nodes that serve it."""
    return [
        (service, f"{url} on {', '.join(nodes)}")
        for service, urls in _running(peers).items()
        for url, nodes in urls.items()
        if shared.is_in(url)
    ]


def gateway_warnings(shared: SharedAddress, peers: Sequence[PeerStatus]) -> Iterator[str]:
    """Yield why a device at the shared address would miss a service on one of the running machines."""
    running = _running(peers)
    if not any(running.values()):
        yield "no drive and no S3 gateway is running; the settings 'drive' and 's3' in node.toml start them"
    for service, urls in running.items():
        title = "the drive" if service == "drive" else "the S3 gateway"
        serving = {node for url, nodes in urls.items() if shared.is_in(url) for node in nodes}
        for url, nodes in urls.items():
            if others := ", ".join(node for node in nodes if node not in serving):
                yield f"{title} on {others} serves only {url}: let it listen on 0.0.0.0"
        if len(ports := {urlsplit(url).port or 0 for url in urls if shared.is_in(url)}) > 1:
            yield f"{title} has the ports {', '.join(map(str, sorted(ports)))}: give it the same one on all machines"


def _running(peers: Sequence[PeerStatus]) -> dict[str, dict[str, list[str]]]:
    """Return the names of the running nodes, by service and URL."""
    found: dict[str, dict[str, list[str]]] = {"drive": {}, "S3": {}}
    for peer in peers:
        if peer.liveness in ("self", "up"):
            for service, urls in (("drive", [each.url for each in peer.drives]), ("S3", peer.gateways)):
                for url in urls:
                    found[service].setdefault(url, []).append(peer.name)
    return found
