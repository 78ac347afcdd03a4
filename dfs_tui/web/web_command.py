"""`dfs-tui --web`: run the web server until ctrl+c, and print a new one-time login link whenever one is used."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import getpass
import os
import signal
import socket
import sys
from collections.abc import Mapping, Sequence

from dfs_core.util.child_python import python_command, python_environment
from dfs_tui.web.access import PASSWORD_LENGTH_MIN, AccessControl, ListenAddress, parse_address
from dfs_tui.web.server import WebServer, listening

PORT = 7470  # below the S3 gateway's 7480, so that both can run
PORTS = 9  # how many following ports to try if the user did not specify one; the tenth would be 7480
PASSWORD = "DFS_WEB_PASSWORD"


def main(where: str, arguments: Sequence[str], title: str) -> int:
    """Serve the dashboard at the address `where` until interrupted, and return the exit code."""
    try:
        address = parse_address(where, PORT)
        listener = bind_socket(address, others=0 if address == parse_address(where, 0) else PORTS)
        address = ListenAddress(address.host, listener.getsockname()[1])
        access = AccessControl(address, password_for(address, os.environ))
    except (ValueError, OSError) as error:
        print(f"dfs-tui: --web: {error}", file=sys.stderr)
        return 2
    os.environ.pop(PASSWORD, None)  # the dashboards must not inherit it
    os.environ.update(python_environment())  # textual-serve starts them with this process's environment
    with contextlib.suppress(KeyboardInterrupt):
        return asyncio.run(serve(listener, access, python_command("dfs_tui", *arguments), title))
    return 0


def password_for(address: ListenAddress, variables: Mapping[str, str]) -> str:
    """Return the password that browsers must enter: the value of DFS_WEB_PASSWORD, or else one typed at a prompt.

    On a loopback address the password is optional, and there is no prompt. Raises ValueError if a password is required
    and there is no terminal to ask on.
    """
    given = variables.get(PASSWORD, "")
    if given or address.is_loopback:
        return given
    if not sys.stdin.isatty():
        raise ValueError(f"{address.host} is reachable from other machines: set {PASSWORD} to a password for browsers")
    return getpass.getpass(f"Password for browsers, at least {PASSWORD_LENGTH_MIN} characters: ")


def bind_socket(address: ListenAddress, *, others: int = 0) -> socket.socket:
    """Return a socket bound to `address`. Port 0 picks a free port.

    If the port is in use, up to `others` following ports are tried. Raises OSError if none can be bound.
    """
    listener = socket.socket(socket.AF_INET6 if ":" in address.host else socket.AF_INET)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, address.port != 0)
        listener.bind((address.host, address.port))
    except BaseException as error:
        listener.close()
        if others and isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
            return bind_socket(ListenAddress(address.host, address.port + 1), others=others - 1)
        raise
    return listener


async def serve(listener: socket.socket, access: AccessControl, command: Sequence[str], title: str) -> int:
    """Serve the dashboard on `listener` and print login links, until cancelled or a signal arrives."""

    def print_link() -> None:
        print(f"\nOpen this link in a browser; it works once:\n\n  {access.link}\n", flush=True)

    def admitted() -> None:
        access.new_token()
        print_link()

    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    server = WebServer(access, command, title, admitted)
    async with listening(server.application(), listener):
        if not access.address.is_loopback:
            print("Network traffic is not encrypted: use a TLS proxy or an SSH tunnel.")
        if access.address.is_wildcard:
            print("On another machine, replace 127.0.0.1 in the link with this machine's address.")
        print_link()
        print("ctrl+c stops the web server. The nodes keep running.", flush=True)
        await stopped.wait()
    return 0
