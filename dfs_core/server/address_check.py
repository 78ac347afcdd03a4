"""Tell keepalived whether this machine should have the shared address, and notice whether it has it.

keepalived asks every second, as the user nobody, so the socket is open to all users of this machine and discloses only
yes or no. A node that is stopped, locked or frozen does not respond, which counts as no. The question contains the
address, so a machine lets go of one that the cluster no longer shares. The other side is `local/keepalived.py`.

No answer waits for a thread or writes to a disk: it must be given while the disk hangs, and must let an idle one sleep.
"""

from __future__ import annotations

import asyncio
import math
import re
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from ipaddress import IPv4Address

from dfs_core.disk.whole_files import read_whole_text
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.machine.node_record import system_path
from dfs_core.model.address_holding import (
    CONFIG_FILE,
    HOLDER,
    INTERFACE_HEADER,
    PREFERRED,
    SERVES,
    STANDBY,
    check_socket,
)
from dfs_core.model.shared_address import SharedAddress
from dfs_core.problems.advice import CONNECT_INTERFACE, REINSTALL_ADDRESS
from dfs_core.problems.node_kinds import ADDRESS_UNUSABLE
from dfs_core.problems.problem import ERROR, Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.log.space_admission import lacks_log_room
from dfs_core.server.client_registry import ClientRegistry
from dfs_core.server.node_facts import ClientFacts
from dfs_core.util.machine_addresses import connected_subnets

_INTERVAL_S = 1.0
_ASKED_WITHIN_S = 10.0  # or keepalived does not run
_REQUEST_TIMEOUT_S = 5.0
_REQUEST_BYTES_MAX = 1024
_CONNECTIONS_MAX = 16  # other users must not be able to use up the node's file descriptors
SIGNATURE_SKEW_S_MAX = 15 * 60  # S3 refuses a request whose date differs by more from the gateway's clock


class AddressCheck:
    """Responds to keepalived, and knows whether this machine has the shared address or stands by."""

    def __init__(
        self,
        context: FullContext,
        clients: ClientRegistry,
        *,
        shared: Callable[[], SharedAddress],
        has_failed_gateway: Callable[[], bool],
        has_refused_gateway: Callable[[], bool],
        is_stalled: Callable[[], bool],
        fetch_problems: Callable[[], Collection[Problem]],
        own_addresses: Callable[[], Collection[str]],
    ) -> None:
        """`is_stalled()` returns whether this node cannot follow the log for lack of disk space.

        `has_refused_gateway()` returns whether devices refuse a certificate at the shared address, and
        `fetch_problems()` the problems of fetching a catalog or a secret that this node lacks.
        """
        self._context = context
        self._clients = clients
        self._shared = shared
        self._has_failed_gateway = has_failed_gateway
        self._has_refused_gateway = has_refused_gateway
        self._is_stalled = is_stalled
        self._fetch_problems = fetch_problems
        self._own_addresses = own_addresses
        self._server: asyncio.Server | None = None
        self._connections = 0
        self._asked_at = -math.inf
        self._unusable: Problem | None = None  # what the last check has found wrong with keepalived's interface
        self._states: dict[str, str] = {}  # for the shared address that was checked last

    @property
    def state(self) -> str:
        """`NodeReport.address_state`. Having a former shared address must not pass for having the current one."""
        return self._states.get(self._shared().address, "")

    def is_fit(self) -> bool:
        """Return whether devices can use this node's gateways, as far as a move of the address could mend that."""
        return self._context.has_majority() and not self._has_own_fault()

    def problems(self) -> Iterator[Problem]:
        if self._unusable and self._is_asked():
            yield self._unusable

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            while True:
                await self._listen_if_needed()
                address = self._shared().address
                with suppress(OSError):  # listing the interfaces needs a free file descriptor
                    self._states = {address: self._state(address)}
                await self._context.next_beat(_INTERVAL_S)
        finally:
            if self._server is not None:
                self._server.close()

    async def _listen_if_needed(self) -> None:
        if self._server is None and sys.platform == "linux" and self._own_urls():
            name = f"\0{check_socket(str(self._context.cluster))}"
            with suppress(OSError):  # another node on this machine has the name
                self._server = await asyncio.start_unix_server(self._respond, name, limit=_REQUEST_BYTES_MAX)

    def _state(self, address: str) -> str:
        if not address or any(self.problems()):
            return ""
        if address in self._own_addresses():
            return HOLDER
        return STANDBY if self._is_asked() and self._serves() and not self._has_own_fault() else ""

    def _is_asked(self) -> bool:
        return self._context.clock.now() - self._asked_at < _ASKED_WITHIN_S

    def _own_urls(self) -> set[str]:
        return set(filter(self._shared().is_in, self._clients.urls()))

    def _serves(self) -> bool:
        return bool(self._own_urls()) and not self._has_failed_gateway()

    def _has_own_fault(self) -> bool:
        """Return whether the page, WebDAV or S3 would fail on this machine although the cluster works."""
        context = self._context
        return (
            self._is_cut_off_from_log()
            or self._has_unfit_disk()
            or any(each.severity == ERROR for each in self._fetch_problems())
            or self._has_refused_gateway()
            or context.clock_trust.error_s() > SIGNATURE_SKEW_S_MAX
        )

    def _is_cut_off_from_log(self) -> bool:
        consensus = self._context.consensus
        return consensus.has_other_history or (consensus.is_election_overdue and consensus.majority_alive())

    def _has_unfit_disk(self) -> bool:
        """Return whether the log's disk hangs for longer than any takes to wake, or is full while another is not."""
        if self._context.storage.log.hangs:
            return True
        return self._is_stalled() and not all(map(lacks_log_room, self._other_reports()))

    def _other_reports(self) -> list[NodeReport]:
        """Return the reports of the other full nodes that run."""
        context = self._context
        nodes = (node for node in context.peers.alive() if context.members.layout.has_role(node, "full"))
        return [context.reports[node] for node in nodes if node in context.reports]

    def _is_preferred(self) -> bool:
        """Return whether this node is fit, and no other candidate that is fit offers more."""
        reports = self._other_reports()
        usual = self._usual_urls(reports)
        own = self._own_urls() & usual
        rivals = (each for each in reports if each.address_state and each.follows_log)
        offers = (usual & {*each.gateways, *(drive.url for drive in each.drives)} for each in rivals)
        return self.is_fit() and not any(urls > own for urls in offers)

    def _usual_urls(self, reports: list[NodeReport]) -> set[str]:
        """Return the URLs of S3 and of the drive that the most machines serve. Devices would not use another port."""
        machines: list[NodeReport | ClientFacts] = [self._clients.facts(), *reports]
        s3 = [url for each in machines for url in set(each.gateways)]
        drives = [url for each in machines for url in {drive.url for drive in each.drives}]
        usual = set()
        for urls in (s3, drives):
            counts = Counter(filter(self._shared().is_in, urls))
            usual |= {url for url, count in counts.items() if count == max(counts.values())}
        return usual

    def _answer(self, request: str) -> bool:
        address = self._shared().address
        path = request.partition(" ")[2].partition(" ")[0]
        if address and path == SERVES.format(address=address):
            interface = _interface_of(request, address)
            self._unusable = _interface_problem(interface, address) if interface else None
            self._asked_at = self._context.clock.now()
            return self._unusable is None and self._serves()
        return path == PREFERRED.format(address=address) and self._is_preferred()

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            if self._connections <= _CONNECTIONS_MAX:
                request = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), _REQUEST_TIMEOUT_S)
                status = "200 OK" if self._answer(request.decode(errors="replace")) else "503 Service Unavailable"
                writer.write(f"HTTP/1.0 {status}\r\nContent-Length: 0\r\n\r\n".encode())
        except (OSError, EOFError, asyncio.LimitOverrunError):
            pass  # keepalived has given up, or another program has connected
        finally:
            self._connections -= 1
            writer.close()


def _interface_of(request: str, address: str) -> str:
    """Return the interface on which keepalived would add `address`, or "" if that is unknown."""
    found = re.search(rf"\n{INTERFACE_HEADER}([\w.-]+)", request, re.ASCII)
    if not found:  # release 0.15.0 has written the configuration
        with suppress(OSError):
            config = read_whole_text(system_path(CONFIG_FILE))
            found = re.search(rf" {re.escape(address)}/32 dev ([\w.-]+)", config, re.ASCII)
    return found[1] if found else ""


def _interface_problem(interface: str, address: str) -> Problem | None:
    """Return None if devices would reach `address` on `interface`."""
    usable = [name for name, subnet in connected_subnets(address) if IPv4Address(address) in subnet]
    if interface in usable:
        return None
    summary = f"the shared address {address} cannot be used, because {interface} is down, gone or in another subnet"
    return ADDRESS_UNUSABLE(summary, REINSTALL_ADDRESS() if usable else CONNECT_INTERFACE(interface=interface))
