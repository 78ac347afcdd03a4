"""`dfs-core serve`: run the S3 gateway or the drive, which serve the cluster's files to other programs and devices."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from dfs_core.cli.options import PATH, node_options
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.errors import InvalidInput
from dfs_core.model.shared_links import check_drive_url

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.gateway.http.endpoint import Endpoint

_NODE_WAIT_S = 30.0  # how long to wait for the node, which may be starting at the same time


@click.group()
def serve() -> None:
    """Serve the cluster's files to browsers and WebDAV clients, or to S3 clients such as rclone, restic and boto3."""


def _endpoint_options(default: str) -> Callable[[Callable[..., int]], Callable[..., int]]:
    options = (
        click.option("--listen", default=default, show_default=True, metavar="HOST:PORT", help="Address to listen on."),
        click.option("--certificate", metavar="FILE", type=PATH, help="Your own TLS certificate (PEM); enables HTTPS."),
        click.option("--key", metavar="FILE", type=PATH, help="Private key, if it is not in the certificate file."),
        click.option(
            "--name",
            "names",
            multiple=True,
            metavar="HOST",
            help="Generate the certificate for this name or address, not for the machine's; enables HTTPS; repeatable.",
        ),
    )

    def add(command: Callable[..., int]) -> Callable[..., int]:
        for option in reversed(options):
            command = option(command)
        return command

    return add


@serve.command()
@_endpoint_options("127.0.0.1:7480")
@click.option(
    "--http",
    metavar="ADDRESS:PORT",
    default="",
    help="Also accept plain HTTP at this one address, such as 127.0.0.1:7480 or that of a bridge for containers.",
)
@click.option(
    "--domain", multiple=True, metavar="NAME", help="Accept virtual-hosted-style requests to BUCKET.NAME; repeatable."
)
@click.option("--events", metavar="URL", default="", help="Post S3 event notifications to this webhook, as JSON.")
@click.option(
    "--events-for",
    multiple=True,
    metavar="PATTERN",
    help="Post events only for objects like 'photos/*.jpg'; repeatable.",
)
@click.option(
    "--allow-stale-reads",
    is_flag=True,
    help=(
        "For emergencies: while no majority of the voters is reachable, serve reads that may be out of date instead"
        " of responding with 503."
    ),
)
@click.option("--until-input-ends", is_flag=True, hidden=True, help="Exit when standard input is closed.")
@node_options
def s3(
    where: NodeSelector,
    listen: str,
    certificate: Path | None,
    key: Path | None,
    names: tuple[str, ...],
    http: str,
    domain: tuple[str, ...],
    events: str,
    events_for: tuple[str, ...],
    allow_stale_reads: bool,
    until_input_ends: bool,
) -> int:
    """Run the S3 gateway until Ctrl-C or SIGTERM.

    Clients need an access key ('dfs-core access create'). On an address other than localhost, the gateway uses HTTPS,
    with a generated certificate unless you give one. When the gateway is ready, it prints one line of JSON to standard
    output, with the fields event and url. Everything else goes to standard error.
    """
    from dfs_core.cli.node_gateway import print_event
    from dfs_core.gateway.run import serve_s3

    endpoint = _endpoint(where, "the S3 gateway", listen, certificate, key, names, http)
    if events and not events.startswith(("http://", "https://")):
        raise InvalidInput(f"--events must be the URL of a webhook, like https://HOST/PATH, not {events!r}")
    if events_for and not events:
        raise InvalidInput("--events-for needs --events")

    async def run(client: Client) -> None:
        if until_input_ends:
            asyncio.get_running_loop().add_reader(sys.stdin.fileno(), signal.raise_signal, signal.SIGTERM)
        await serve_s3(
            client,
            endpoint,
            lambda listener: print_event(
                "ready", url=listener.url if listener.fingerprint or listener.shared else listener.bound_url
            ),
            domains=domain,
            events=events,
            events_for=events_for,
            allow_stale_reads=allow_stale_reads,
        )

    return _serve_by_hand(where, listen, run)


@serve.command()
@_endpoint_options("127.0.0.1:7443")
@click.option("--no-thumbnails", is_flag=True, help="Decode no uploaded pictures. The page then has no gallery.")
@click.option("--url", default="", help="Public address of the drive, like https://files.example.org. Links need it.")
@node_options
def drive(
    where: NodeSelector,
    listen: str,
    certificate: Path | None,
    key: Path | None,
    names: tuple[str, ...],
    no_thumbnails: bool,
    url: str,
) -> int:
    """Run the drive, a file page for browsers with WebDAV, until Ctrl-C or SIGTERM.

    People sign in with the name and the secret of an access key ('dfs-core access create'). For other devices, use
    --listen 0.0.0.0:7443. The drive then uses HTTPS, with a generated certificate unless you give one. The setting
    'drive' in node.toml keeps a drive running with the node.

    When the drive is ready, it prints one line of JSON to standard output, with the fields event, url and fingerprint.
    Everything else goes to standard error.
    """
    from dfs_core.cli.node_gateway import print_event
    from dfs_core.gateway.run import serve_drive

    if url:
        check_drive_url(url)
    endpoint = _endpoint(where, "the drive", listen, certificate, key, names)

    async def run(client: Client) -> None:
        await serve_drive(
            client,
            endpoint,
            lambda at: print_event("ready", url=at.url, fingerprint=at.fingerprint),
            thumbnails=not no_thumbnails,
            url=url,
        )

    return _serve_by_hand(where, listen, run)


def _endpoint(
    where: NodeSelector,
    service: str,
    listen: str,
    certificate: Path | None,
    key: Path | None,
    names: tuple[str, ...],
    http: str = "",
) -> Endpoint:
    from dfs_core.gateway.http.endpoint import Endpoint, read_address

    if where.is_remote:
        raise InvalidInput(f"{service} needs a full node on this machine, and cannot run as an operator")
    return Endpoint(*read_address(listen), certificate, key, names, read_address(http) if http else None)


def _serve_by_hand(where: NodeSelector, listen: str, service: Callable[[Client], Coroutine[Any, Any, None]]) -> int:
    from dfs_core.cli.node_gateway import listen_error_text, prepare_process, run_service

    prepare_process()
    try:
        with_client(where, lambda client: run_service(service(client)), wait_s=_NODE_WAIT_S, long_running=True)
    except OSError as error:
        if text := listen_error_text(error, listen, "--listen HOST:PORT"):
            raise OSError(error.errno, text) from error
        raise
    return 0
