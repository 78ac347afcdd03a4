"""The sections below the lists of Sharing: the selected row, the settings for an S3 client, and what links do."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from dfs_core.client import AccessEntry, LinkEntry, OperatorStatus, PeerStatus, SharedAddress
from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.shared_address_text import gateway_warnings
from dfs_core.util.format import folder_list
from dfs_tui.key_names import KEY_OF
from dfs_tui.sharing.state import Gateway, Grant
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.sections import Section, labelled, paragraph

_SIGNER_PURPOSE = "dfs made it to sign your links, also direct downloads, which cannot be listed"


def selected_section(row: Gateway | Grant | None, width: int) -> Section:
    """Return the details of the selected row."""
    match row:
        case None:
            text = "An S3 client, such as rclone or restic, needs an access key for its folders."
            return Section("Access keys", paragraph(text, width))
        case Gateway():
            return _section("Selected Gateway", _gateway_fields(row), width)
        case LinkEntry():
            return _section("Selected Link", _link_fields(row), width)
        case OperatorStatus():
            may = f"{row.can} in {folder_list(row.folders)}" if row.folders else row.can
            fields = [("name", row.name), ("may", may), ("invited", f"by {row.invited_by}"), ("id", row.node)]
            return _section("Selected Operator", fields, width)
    return _section("Selected Access key", _key_fields(row), width)


def _section(heading: str, fields: list[tuple[str, str]], width: int) -> Section:
    return Section(heading, [line for label, text in fields for line in labelled(label, text, width)])


def _link_fields(link: LinkEntry) -> list[tuple[str, str]]:
    return [
        ("shows", link.path),
        ("paused", _why_paused(link)),
        ("ends", fmt.when(link.expires_ms / 1000)),
        ("created", f"{fmt.when(link.created_ms / 1000)} with the access key {link.issuer}"),
        ("id", link.id),
    ]


def _why_paused(link: LinkEntry) -> str:
    if link.resumable:
        return "something else has this name now; Resume in the menu shares that"
    return "until the shared file or folder is restored or renamed back" if link.paused else ""


def _gateway_fields(gateway: Gateway) -> list[tuple[str, str]]:
    if drive := gateway.drive:
        from dfs_core.gateway.http.endpoint import AUTHORITY_PATH  # imported here for a faster start

        return [
            ("address", drive.url),
            ("public", drive.public_url),
            ("authority", f"{drive.url}{AUTHORITY_PATH}" * bool(drive.fingerprint)),
            ("SHA-256", drive.fingerprint.replace(":", " ")),
            ("also at", drive.own_url),
            ("SHA-256", drive.own_fingerprint.replace(":", " ")),
            ("serves", "browsers and WebDAV clients"),
        ]
    return [
        ("address", gateway.address),
        ("runs on", "this dashboard" if gateway.own else gateway.name),
        ("serves", "S3 clients" if gateway.serves_s3 else f"only links to {', '.join(gateway.files)}"),
        ("ends", "with its links, when this dashboard quits or switches to another cluster" * gateway.own),
    ]


def _key_fields(key: AccessEntry) -> list[tuple[str, str]]:
    from dfs_core.gateway.s3.key_mapping import SIGNER  # imported here for a faster start

    rights, scope = describe_access(key)
    return [
        ("name", key.name),
        ("purpose", _SIGNER_PURPOSE if key.name == SIGNER else ""),
        ("id", key.access_key_id),
        ("may", rights),
        ("bucket", scope),
        ("created", fmt.when(key.created_ms / 1000) + f" by {key.made_by}" * bool(key.made_by)),
    ]


def client_section(gateways: Iterable[Gateway], width: int) -> Section:
    """Return the settings with which an S3 client connects."""
    endpoints = "  ".join(client_endpoints(gateways))
    return Section(
        "Settings for an S3 client",
        [
            *labelled(
                "endpoint", endpoints or "none: no S3 gateway is running", width, "strong" if endpoints else "dim"
            ),
            *labelled("region", "us-east-1", width),
            *labelled("buckets", "the folders at the top level of Files", width),
            *labelled("secret", "shown once, when the access key is created", width),
        ],
    )


def client_endpoints(gateways: Iterable[Gateway]) -> list[str]:
    return list(dict.fromkeys(client_endpoint(each.address) for each in gateways if each.serves_s3))


def client_endpoint(address: str) -> str:
    """Return the URL that a client needs. A gateway reports a wildcard address if it does not know its host name."""
    from dfs_core.gateway.http.urls import Reach, reach_of, with_host  # imported here for a faster start

    with suppress(ValueError):  # the address comes from another program, and may not be a URL
        if reach_of(address) is Reach.UNKNOWN:
            return f"{with_host(address, 'HOST')} (HOST is the name in its certificate)"
    return address


def shared_address_section(shared: SharedAddress, peers: Sequence[PeerStatus], width: int) -> Section:
    """Return the shared address, the authorities that devices need for it, and what is wrong on `peers`."""
    lines = [*labelled("address", shared.address, width), *labelled("name", shared.name, width)]
    for warning in gateway_warnings(shared, peers) if peers else ():
        lines += labelled("warning", warning, width, "warn")
    for authority in shared.authorities:
        if hosts := [host for host in shared.hosts if host in authority.hosts]:
            lines += labelled("SHA-256", f"{authority.fingerprint.replace(':', ' ')} for {', '.join(hosts)}", width)
    return Section("Shared address", lines)


def links_section(width: int) -> Section:
    """Return an explanation of links."""
    text = (
        "A link lets people without an access key download a file or a folder, for up to 30 days. "
        f"{KEY_OF['share']} in Files ({KEY_OF['view_keys']}) makes one, and {KEY_OF['revoke']} here ends it."
    )
    return Section("Links", paragraph(text, width))
