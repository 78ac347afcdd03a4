"""Plain HTTP at a gateway: the one address that the owner has opened for it, and the refusal at an HTTPS port."""

from __future__ import annotations

import logging
import socket
from functools import partial

from aiohttp import web

from dfs_core.client import ConfigError
from dfs_core.gateway.http.floating_socket import floating_socket
from dfs_core.gateway.http.urls import with_host

log = logging.getLogger("dfs.s3")


def plain_url(host: str, port: int) -> str:
    return with_host(f"http://host:{port}", host)


def bind_plain(host: str, port: int) -> socket.socket:
    """Return a socket that is bound to the IP address `host`. Raises ConfigError if that fails.

    The address need not exist yet: the bridge of containers often appears after the node has started, and HTTPS must
    not wait for it.
    """
    warn = partial(log.warning, "this machine does not have the address %s; plain HTTP works once it has", host)
    try:
        return floating_socket(host, port, warn)
    except OSError as error:
        problem = f"cannot listen at {plain_url(host, port)}: {error.strerror}"
        raise ConfigError(f"{problem}; choose another address in the setting s3_http, or with --http") from None


async def refuse(request: web.BaseRequest) -> web.StreamResponse:
    """Answer a plain request to an HTTPS port. It is not redirected, or its client would go on exposing its login."""
    text = "This port accepts only HTTPS. Use https:// instead of http:// in the address."
    if request.headers.get("authorization", "").startswith("AWS"):  # S3 clients show only the message of such an error
        document = f"<Error><Code>InvalidRequest</Code><Message>{text}</Message></Error>"
        response = web.Response(status=400, text=document, content_type="application/xml")
    else:
        response = web.Response(status=400, text=f"{text}\n")
    response.force_close()
    return response
