"""The sections below the lists of Sharing: the selected row, the settings for an S3 client, and what links do."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from dfs_core.client import AccessEntry
from dfs_core.client.texts.change_preview_text import describe_access
from dfs_tui.gateways.state import Gateway
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.sections import Section, labelled, paragraph


def selected_section(row: Gateway | AccessEntry | None, width: int) -> Section:
    """Return the details of the selected gateway or access key."""
    if row is None:
        text = "An S3 client, such as rclone or restic, needs an access key, which can be limited to one bucket."
        return Section("Access keys", paragraph(text, width))
    heading, fields = (
        ("Gateway", _gateway_fields(row)) if isinstance(row, Gateway) else ("Access key", _key_fields(row))
    )
    return Section(f"Selected {heading}", [line for label, text in fields for line in labelled(label, text, width)])


def _gateway_fields(gateway: Gateway) -> list[tuple[str, str]]:
    if drive := gateway.drive:
        from dfs_core.gateway.endpoint import AUTHORITY_PATH  # imported here for a faster start

        return [
            ("address", drive.url),
            ("authority", f"{drive.url}{AUTHORITY_PATH}" * bool(drive.fingerprint)),
            ("SHA-256", drive.fingerprint.replace(":", " ")),
            ("serves", "browsers and WebDAV clients"),
        ]
    return [
        ("address", gateway.address),
        ("runs on", "this dashboard" if gateway.own else gateway.name),
        ("serves", "S3 clients and links" if gateway.serves_s3 else "only the links of this dashboard"),
        ("ends", "with its links, when this dashboard quits or switches to another cluster" * gateway.own),
    ]


def _key_fields(key: AccessEntry) -> list[tuple[str, str]]:
    from dfs_core.gateway.key_mapping import SIGNER  # imported here for a faster start

    rights, scope = describe_access(key)
    return [
        ("name", key.name),
        ("id", key.access_key_id),
        ("may", rights),
        ("bucket", scope),
        ("created", fmt.when(key.created_ms / 1000) + f" by {key.made_by}" * bool(key.made_by)),
        ("purpose", "signs all links; revoking it revokes them" * (key.name == SIGNER)),
    ]


def client_section(gateways: Iterable[Gateway], width: int) -> Section:
    """Return the settings with which an S3 client connects."""
    endpoints = "  ".join(_endpoint(gateway.address) for gateway in gateways if gateway.serves_s3)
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


def _endpoint(address: str) -> str:
    """Return the URL that a client needs. A gateway reports a wildcard address if it does not know its host name."""
    from dfs_core.gateway.share_links import Reach, reach_of, with_host  # imported here for a faster start

    with suppress(ValueError):  # the address comes from another program, and may not be a URL
        if reach_of(address) is Reach.UNKNOWN:
            return f"{with_host(address, 'HOST')} (HOST is the name in its certificate)"
    return address


def links_section(width: int) -> Section:
    """Return an explanation of links."""
    text = (
        "A link lets people without an access key download one file, for up to 7 days. "
        "L on a file in Files (4) makes one. Revoking the access key 'links' revokes all of them."
    )
    return Section("Links", paragraph(text, width))
