"""`dfs-core serve`: run the S3 gateway, which serves the cluster's files to S3 clients."""

from __future__ import annotations

import asyncio
import errno
import json
import logging
import os
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import PATH, node_options
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import out
from dfs_core.errors import ConfigError, DfsError, InvalidInput
from dfs_core.util.log_format import stderr_formatter
from dfs_core.util.malloc import trim_memory_when_idle, use_one_heap

if TYPE_CHECKING:
    from dfs_core.client import Client

_NODE_WAIT_S = 30.0  # how long to wait for the node, which may be starting at the same time
_LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


@click.group()
def serve() -> None:
    """Serve the cluster's files to S3 clients such as rclone, restic and boto3."""


@serve.command()
@click.option(
    "--listen", default="127.0.0.1:7480", show_default=True, metavar="HOST:PORT", help="Address to listen on."
)
@click.option("--certificate", metavar="FILE", type=PATH, help="TLS certificate (PEM); enables HTTPS.")
@click.option("--key", metavar="FILE", type=PATH, help="Private key, if it is not in the certificate file.")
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
    domain: tuple[str, ...],
    events: str,
    events_for: tuple[str, ...],
    allow_stale_reads: bool,
    until_input_ends: bool,
) -> int:
    """Run the S3 gateway until Ctrl-C or SIGTERM.

    Clients need an access key ('dfs-core access create'). Listening on an address other than localhost requires a
    certificate. When the gateway is ready, it prints one line of JSON to standard output, with the fields event and
    url. Everything else goes to standard error.
    """
    from dfs_core.gateway.run import check_listen, read_address, serve

    if where.is_remote:
        raise InvalidInput("the S3 gateway needs a full node on this machine, and cannot run as an operator")
    if until_input_ends:  # The node passes the URL in the environment, because all local users can read command lines.
        events = events or os.environ.get("DFS_S3_EVENTS", "")
        with _failure_reported(to_node=True):
            _check_settings(listen, certificate)
    host, port = read_address(listen)
    check_listen(host, certificate)
    if events and not events.startswith(("http://", "https://")):
        raise InvalidInput(f"--events must be the URL of a webhook, like https://HOST/PATH, not {events!r}")
    if events_for and not events:
        raise InvalidInput("--events-for needs --events")
    logs = logging.StreamHandler(sys.stderr)
    logs.setFormatter(stderr_formatter(_LOG_FORMAT))
    logging.basicConfig(level=logging.INFO, handlers=[logs])

    async def run(client: Client) -> None:
        if until_input_ends:
            asyncio.get_running_loop().add_reader(sys.stdin.fileno(), signal.raise_signal, signal.SIGTERM)
        with trim_memory_when_idle():
            await serve(
                client,
                host,
                port,
                certificate=certificate,
                key=key,
                domains=domain,
                events=events,
                events_for=events_for,
                ready=lambda url: _print_event("ready", url=url),
                allow_stale_reads=allow_stale_reads,
            )

    use_one_heap()
    with _failure_reported(to_node=until_input_ends), _listen_errors_explained(host, port, as_setting=until_input_ends):
        with_client(where, run, wait_s=_NODE_WAIT_S, long_running=True)
    return 0


def _check_settings(listen: str, certificate: Path | None) -> None:
    """Check the options that a node has made from its settings. The errors name the settings, which the user knows."""
    from dfs_core.gateway.run import check_listen, read_address, tls_context

    host, _ = read_address(listen)
    check_listen(host, certificate, "the setting s3_certificate")
    if certificate is not None:
        try:
            tls_context(certificate, None)
        except ConfigError as error:
            raise ConfigError(f"the setting s3_certificate: {error}") from None


@contextmanager
def _listen_errors_explained(host: str, port: int, *, as_setting: bool) -> Iterator[None]:
    """Add advice to the error of an address that cannot be bound. `as_setting` means that a node chose the address."""
    try:
        yield
    except OSError as error:
        unusable = error.errno in (errno.EADDRINUSE, errno.EADDRNOTAVAIL, errno.EACCES) and error.filename is None
        if not unusable and not isinstance(error, socket.gaierror):
            raise
        from dfs_core.transport.listener import describe_listen_error  # imported late: the gateway does not need it

        if not as_setting:
            raise OSError(error.errno, describe_listen_error(host, port, error)) from error
        text = describe_listen_error(host, port, error, "this setting")
        raise OSError(error.errno, f"the setting s3: {text}") from error


@contextmanager
def _failure_reported(*, to_node: bool) -> Iterator[None]:
    """Also print an expected error as an event, if `to_node` is set. The node shows the error as an alarm."""
    try:
        yield
    except (DfsError, OSError) as error:
        if to_node:
            text = error.strerror if isinstance(error, OSError) and error.filename is None else None
            _print_event("failed", error=text or str(error))
        raise


def _print_event(event: str, **fields: str) -> None:
    out(json.dumps({"event": event, **fields}))
    sys.stdout.flush()
