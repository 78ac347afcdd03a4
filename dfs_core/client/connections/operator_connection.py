"""Connect to a node over TLS as an operator: a remote client that has a certificate and stores nothing itself.

`dfs-core join` creates the operator directory from an invitation. The directory includes a list of the cluster's
members, and a node whose public key is not in that list is rejected before anything is sent. After each connection the
client requests a newer list and the nodes' current addresses, and saves them. An operator who can reach only removed
nodes never learns of their removal, and can be deceived by them (docs/internals/crypto.md).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import ssl
import stat
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NoReturn

from msgspec.structs import replace

from dfs_core.client.connections.connection import first_link
from dfs_core.crypto.identity import Identity
from dfs_core.disk.file_replacement import Flush, replace_file
from dfs_core.disk.whole_files import read_rest, read_whole
from dfs_core.encoding.control_messages import ListPeers, PeerStatus
from dfs_core.encoding.message_base import Reply, RequestFor
from dfs_core.encoding.operator_file_format import OPERATOR_NAME, OperatorRecord, decode_operator, encode_operator
from dfs_core.encoding.peer_messages import AskMembers, MembersKnown
from dfs_core.errors import ConfigError, DfsError, InvalidInput, NoCommonProtocol, NotAdmitted, PeerUnreachable
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import check_addresses, decode_permission, split_host_port
from dfs_core.problems.advice import Explanation
from dfs_core.problems.text_parsers import decode_refusal
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link, connect_tls
from dfs_core.transport.link_state_machine import Timing
from dfs_core.transport.tls import client_context
from dfs_core.util.format import shell_word

IDENTITY_PATH = Path("identity") / "node.pem"
NODE_ROLES = ("full", "vault")
MEMBERS_REFRESH_S = 30.0
_DIAL_ERRORS = (PeerUnreachable, NoCommonProtocol)  # another node may work


class Operator:
    """An operator's identity and member list, loaded from the operator directory.

    `dial` opens connections, which the caller must close.
    """

    def __init__(self, folder: Path, identity: Identity, record: OperatorRecord) -> None:
        self._directory, self._identity, self._record = folder, identity, record

    @classmethod
    def load(cls, folder: Path) -> Operator:
        """Load an operator directory. Does blocking I/O.

        Raises ConfigError if it is not an operator directory, is damaged, or has a key that other users can read.
        """
        key = folder / IDENTITY_PATH
        try:
            record = decode_operator(read_whole(folder / OPERATOR_NAME))
            with key.open("rb") as file:
                if stat.S_IMODE(os.fstat(file.fileno()).st_mode) & 0o077:
                    raise ConfigError(f"{key} is readable by other users: run 'chmod 600 {key}'")
                return cls(folder, Identity.from_pem(read_rest(file)), record)
        except OSError as error:
            problem = f"{folder} is not an operator directory ({error.strerror or error})"
            advice = "create one with 'dfs-core join' and an invitation from 'dfs-core invite --role operator'"
            raise ConfigError(Explanation(problem, advice, ": ")) from error

    @property
    def node_id(self) -> NodeId:
        return self._identity.node_id

    @property
    def members(self) -> MembersKnown:
        """The newest known member list."""
        return self._record.members

    @property
    def permission(self) -> tuple[str, bool]:
        """What this operator may do, and whether only in some folders, according to the newest known member list."""
        own = (each.can for each in self.members.members if each.node == self._identity.node_id.digest)
        return decode_permission(next(own, ""))

    def addresses(self) -> list[str]:
        """Return the known addresses of the cluster's nodes, in the order in which to try them: vaults come last."""
        return list(dict.fromkeys((*self._record.addresses, *self._addresses_of("full"), *self._addresses_of("vault"))))

    def _addresses_of(self, role: str) -> list[str]:
        members = (member for member in self.members.members if member.role == role and member.state != "removed")
        announced = self._record.announced
        return [each for member in members for each in (*announced.get(member.node.hex(), ()), *member.addresses)]

    def candidates(self, address: str, *, others: bool) -> list[str]:
        """Return the addresses at which `dial` may return a connection for these arguments, in order."""
        named = address.replace(",", " ").split()
        for each in named:
            split_host_port(each)
        if others:  # the client keeps its connection, and a vault serves no files
            return list(dict.fromkeys((*named, *self._record.addresses, *self._addresses_of("full"))))
        return list(dict.fromkeys(named)) or self.addresses()

    async def dial(self, address: str = "", *, timeout_s: float = 5.0, others: bool = False) -> Link:
        """Connect to the first node that responds at `address`, a comma-separated list of HOST:PORT.

        With `others`, the known full nodes are tried after the given addresses. Otherwise, an empty `address` stands
        for all known nodes. Raises PeerUnreachable if no node responds, NotAdmitted if the node is not a member or does
        not know this operator, NoCommonProtocol if it or this machine is too old for the other, and InvalidInput if an
        address is not HOST:PORT.
        """
        record_before = self._record
        try:
            return await self._dial_any(self.candidates(address, others=others), timeout_s)
        except _DIAL_ERRORS:
            await self._reload()
            if others:  # a vault may know full nodes that have joined since
                await self._update_members(self._addresses_of("vault"), timeout_s)
            if self._record == record_before:
                raise
        return await self._dial_any(self.candidates(address, others=others), timeout_s)

    async def dial_preferred(self, address: str, *, timeout_s: float) -> Link:
        """Connect to the node at `address` or, if it is down, to another full node. Raises the error of `address`.

        A node at `address` that is not a member is an error, because the user may mean another cluster.
        """
        try:
            return await self.dial(address, timeout_s=timeout_s, others=not address)
        except NotAdmitted:  # a new node may have taken over the address of a dead one
            await self._update_members(self.addresses(), timeout_s)
            return await self.dial(address, timeout_s=timeout_s, others=not address)
        except _DIAL_ERRORS:
            if address:
                with contextlib.suppress(PeerUnreachable):
                    return await self.dial(timeout_s=timeout_s, others=True)
            raise

    async def dial_besides(self, node: NodeId | None, *, timeout_s: float) -> Link:
        """Connect to a full node other than `node`. Raises PeerUnreachable if none responds."""

        def is_other(link: Link) -> bool:
            return link.role == "full" and link.peer != node

        return await self._dial_any(self.candidates("", others=True), timeout_s, is_other)

    async def follow_members(self, link: Callable[[], Link], timeout_s: float) -> NoReturn:
        """Keep the member list up to date through `link()`, so that the client can use nodes that join later."""
        while True:
            await asyncio.sleep(MEMBERS_REFRESH_S)
            await self._refresh(link(), timeout_s)

    async def _reload(self) -> None:
        """Take over what another process has saved in the directory, such as `status --connect` or a new `join`.

        A sync service or a mount runs for months, and has no other way to a cluster whose addresses have all changed.
        """
        try:
            saved = await asyncio.to_thread(Operator.load, self._directory)
        except DfsError:  # the identity in memory is still valid
            return
        if saved._record.cluster != self._record.cluster:
            return
        has_joined_again = saved.node_id != self.node_id
        if has_joined_again or saved.members.revision >= self.members.revision:
            self._identity, self._record = saved._identity, saved._record

    async def _update_members(self, addresses: list[str], timeout_s: float) -> None:
        with contextlib.suppress(*_DIAL_ERRORS):
            await (await self._dial_any(addresses, timeout_s)).close()

    async def _dial_any(
        self, candidates: list[str], timeout_s: float, is_wanted: Callable[[Link], bool] = lambda _: True
    ) -> Link:
        failure: DfsError = PeerUnreachable(
            "the cluster", "no node's network address is known; give one with --connect HOST:PORT"
        )

        incompatible: list[NoCommonProtocol] = []

        async def dial(each: str) -> Link | None:
            nonlocal failure
            try:
                link = await self._dial(each, timeout_s)
            except PeerUnreachable as error:
                failure = _operator_error(each, error, self._outdated_list_advice())
                return None
            except NoCommonProtocol as error:
                incompatible.append(error)
                return None
            if is_wanted(link):
                return link
            link.drop("another node is needed")
            return None

        link = await first_link(partial(dial, each) for each in candidates)
        if link is None:
            raise incompatible[0] if incompatible else failure
        await self._refresh(link, timeout_s)
        return link

    def _outdated_list_advice(self) -> str:
        """Return how to get a newer member list. After a restore, only a vault that this operator knows can send it."""
        join_again = (
            f"delete {shell_word(str(self._directory))}, and join again with an invitation from 'dfs-core invite --role"
            " operator'"
        )
        if any(member.role == "vault" and member.state != "removed" for member in self.members.members):
            update = "run 'dfs-core status --connect ADDRESS' once with the address of an older node or vault"
            return f"to update the list, {update}. If none of them works, {join_again}"
        return f"it lists no vault. If one of its nodes still runs, connect to that one once; otherwise {join_again}"

    async def _dial(self, address: str, timeout_s: float) -> Link:
        host, port = split_host_port(address)
        certificates = [member.certificate for member in self.members.members if member.state != "removed"]
        context = await asyncio.to_thread(client_context, self._identity, certificates)
        hello = Hello.of(
            HelloFields(), cluster=self._record.cluster, node=self._identity.node_id.digest, purpose="control"
        )
        return await connect_tls(
            host,
            port,
            context=context,
            expected=None,
            hello=hello,
            role=self._role,
            timeout_s=timeout_s,
            timing=Timing(stall_s=None),  # no stall timeout: a user may pause the output in a terminal
        )

    def _role(self, node: NodeId) -> str | None:
        for member in self.members.members:
            if member.node == node.digest and member.state != "removed" and member.role in NODE_ROLES:
                return member.role
        return None

    async def _refresh(self, link: Link, timeout_s: float) -> None:
        """Fetch the member list and the nodes' addresses, and save any changes. After an error, the old ones stay."""

        async def ask(request: RequestFor[Reply]) -> Reply | None:
            with contextlib.suppress(DfsError):
                return await link.call(request, timeout_s=timeout_s)
            return None

        known, listed = await asyncio.gather(ask(AskMembers(self.members.revision)), ask(ListPeers()))
        record = self._record
        if known is not None and known.members and known.revision > self.members.revision:
            record = replace(record, members=known)
        if listed is not None:
            record = replace(record, announced=_announced(record, listed.peers))
        if record != self._record:
            self._record = record
            await asyncio.to_thread(self._save_record)

    def _save_record(self) -> None:
        temporary = self._directory / f"{OPERATOR_NAME}.{os.getpid()}.{threading.get_ident()}.new"
        with contextlib.suppress(OSError):
            content = encode_operator(self._record)
            replace_file(self._directory / OPERATOR_NAME, content, Flush.CONTENT, temporary=temporary)


def _announced(record: OperatorRecord, peers: list[PeerStatus]) -> dict[str, list[str]]:
    """Return the newest valid addresses of the members in `record`. They are hints: each node is still verified."""
    found = dict(record.announced)
    for peer in peers:
        with contextlib.suppress(InvalidInput):
            check_addresses(tuple(peer.addresses))
            found[peer.node] = peer.addresses or found.get(peer.node, [])
    members = {member.node.hex() for member in record.members.members if member.state != "removed"}
    return {node: addresses for node, addresses in found.items() if node in members}


def _operator_error(address: str, error: PeerUnreachable, outdated_list_advice: str) -> PeerUnreachable:
    """Reword a connection error for an operator, naming the address that was dialled."""
    if isinstance(error.__cause__, ssl.SSLCertVerificationError):
        return NotAdmitted(
            address,
            f"the node belongs to another cluster, or this client's list of members is too old; {outdated_list_advice}",
        )
    if why := decode_refusal(error.reason).summary:
        return NotAdmitted(address, f"the node rejected this operator: {why}")
    if isinstance(error, NotAdmitted):
        return NotAdmitted(
            address, "the node disconnected after the handshake; it may not know this operator's certificate"
        )
    return PeerUnreachable(address, error.reason)
