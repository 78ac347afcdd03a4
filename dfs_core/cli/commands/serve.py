"""`dfs-core serve`: the cluster's files for programs that speak other protocols."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import PATH, node_options
from dfs_core.cli.run import Where, with_client
from dfs_core.cli.terminal import out
from dfs_core.errors import InvalidInput
from dfs_core.util.log_format import LogLines
from dfs_core.util.malloc import returning_memory, use_one_heap

if TYPE_CHECKING:
    from dfs_core.client import Client

_PATIENCE_S = 30.0  # a service may start together with its node
_LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


@click.group()
def serve() -> None:
    """Serve the files to programs that speak S3, such as rclone, restic and boto3."""


@serve.command()
@click.option(
    "--listen", default="127.0.0.1:7480", show_default=True, metavar="HOST:PORT", help="Where clients connect."
)
@click.option("--certificate", metavar="FILE", type=PATH, help="A certificate (PEM): clients connect with HTTPS.")
@click.option("--key", metavar="FILE", type=PATH, help="Its private key, if it is not in the same file.")
@click.option(
    "--domain", multiple=True, metavar="NAME", help="Each bucket has a host name of its own: BUCKET.NAME. Repeatable."
)
@click.option("--events", metavar="URL", default="", help="Post each change of an object to this webhook, as JSON.")
@click.option(
    "--events-for", multiple=True, metavar="PATTERN", help="Only of such objects, like 'photos/*.jpg'. Repeatable."
)
@click.option("--until-input-ends", is_flag=True, hidden=True, help="End with the program at the other end of a pipe.")
@node_options
def s3(
    where: Where,
    listen: str,
    certificate: Path | None,
    key: Path | None,
    domain: tuple[str, ...],
    events: str,
    events_for: tuple[str, ...],
    until_input_ends: bool,
) -> int:
    """Answer S3 clients until Ctrl-C or SIGTERM.

    Clients need an access key ('dfs-core access create'). Other addresses than those of this machine need a
    certificate. When it is ready, it prints one line of JSON to standard output: event, url. Everything else goes to
    standard error.
    """
    from dfs_core.gateway.run import check_listen, read_address, serve

    if where.elsewhere:
        raise InvalidInput("the endpoint needs a full node on this machine; leave out --connect and --operator-dir")
    host, port = read_address(listen)
    check_listen(host, certificate)
    if until_input_ends:  # the node keeps the address out of the options, which everybody on the machine can read
        events = events or os.environ.get("DFS_S3_EVENTS", "")
    if events and not events.startswith(("http://", "https://")):
        raise InvalidInput(f"--events is the URL of a webhook, like https://HOST/PATH, not {events!r}")
    if events_for and not events:
        raise InvalidInput("--events-for needs --events")
    logs = logging.StreamHandler(sys.stderr)
    logs.setFormatter(LogLines(_LOG_FORMAT))
    logging.basicConfig(level=logging.INFO, handlers=[logs])

    def say_ready(url: str) -> None:
        out(json.dumps({"event": "ready", "url": url}))
        sys.stdout.flush()

    async def run(client: Client) -> None:
        if until_input_ends:
            asyncio.get_running_loop().add_reader(sys.stdin.fileno(), signal.raise_signal, signal.SIGTERM)
        with returning_memory():
            await serve(
                client,
                host,
                port,
                certificate=certificate,
                key=key,
                domains=domain,
                events=events,
                events_for=events_for,
                ready=say_ready,
            )

    use_one_heap()
    with_client(where, run, patience_s=_PATIENCE_S, fast=True)
    return 0
