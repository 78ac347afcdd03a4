"""The nodes that are left of a lost cluster, asked by the owner of the recovery sheet."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from dfs_core.crypto.recovery import RecoverySheet, SnapshotPointer, recovery_authority
from dfs_core.encoding.control_messages import Invite, Invited
from dfs_core.encoding.peer_messages import Arrival as ArrivedRoot
from dfs_core.encoding.peer_messages import (
    ArrivalsTold,
    AskArrivals,
    AskChunks,
    AskMembers,
    AskRecovery,
    ChunkFollows,
    ChunksHeld,
    FetchChunk,
    MemberRecord,
    MembersKnown,
    RecoveryKept,
)
from dfs_core.errors import ChunkNotFound, DfsError, InvalidInput, NotFound, PeerUnreachable, RemoteProtocolError
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.member import split_host_port
from dfs_core.server.recovery.vault_sources import Arrival
from dfs_core.transport.hello import Hello, HelloFacts
from dfs_core.transport.link import Link, connect_tls
from dfs_core.transport.mesh import fetch_bytes
from dfs_core.transport.tls import recovery_context

_log = logging.getLogger(__name__)


ASK_TIMEOUT_S = 10.0


FETCH_TIMEOUT_S = 60.0


ROOTS_MAX = 100_000  # that one node may name


MORE_TIMEOUT_S = 2.0  # for nodes that the user did not name


INVITATION_S = 3600.0


_REVISION_MAX = 2**62


_GENERATIONS_MAX = 10_000  # each is begun by hand


_NOBODY = "nobody"  # the other side may send no requests on this link


@dataclass(slots=True)
class Survivor:
    """A node that answered."""

    address: str
    link: Link
    known: MembersKnown
    pointers: list[SnapshotPointer]
    records_arrivals: bool = False  # it answers AskArrivals

    @property
    def node(self) -> NodeId:
        """Its id, proved by the link."""
        assert self.link.peer is not None
        return self.link.peer

    @property
    def role(self) -> str:
        """Its role on its own member list; empty if it is not on it."""
        return next((record.role for record in self.known.members if record.node == self.node.digest), "")


class Survivors:
    """The remaining nodes of a lost cluster that answered. Use it as `async with`, which closes the links.

    The keys of these nodes are not known beforehand, so a link does not prove that its other side is a member.
    Therefore nothing secret is sent, and every answer is checked: chunks by their address, the root of a snapshot by
    decrypting it. The valid member list is inside the snapshot.
    """

    def __init__(self, sheet: RecoverySheet) -> None:
        self._sheet = sheet
        self.found: list[Survivor] = []
        self.silent: dict[str, str] = {}  # address → reason

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.gather(*(survivor.link.close("that was all") for survivor in self.found))

    async def ask_known(self, addresses: Sequence[str]) -> None:
        """Ask the nodes at these addresses, then the vaults that they know. PeerUnreachable: no node answered."""
        await self.ask(addresses)
        if not self.found:
            why = "; ".join(f"{address}: {reason}" for address, reason in self.silent.items())
            raise PeerUnreachable(
                "--from",
                # The refusal is the same for both: a node only answers those who have its cluster's newest secret.
                f"none of these nodes accepts this recovery sheet: {why}. Start one of them, and use the newest sheet"
                f" of their cluster: this one belongs to cluster {self._sheet.cluster}, and 'dfs-core rotate' makes"
                " older ones invalid",
            )
        await self.ask(self.addresses_of("vault"), timeout_s=MORE_TIMEOUT_S)

    async def ask_vaults(self, addresses: Sequence[str]) -> None:
        """As `ask_known`, for vaults only. NotFound: none answered."""
        await self.ask_known(addresses)
        await self.keep("vault")
        if not self.found:
            raise NotFound(
                "no vault answered: name running vaults with --from, or add one with 'dfs-core invite --role vault'"
            )

    async def ask(self, addresses: Sequence[str], *, timeout_s: float = 5.0) -> None:
        """Ask the nodes at these addresses. Failures are noted in `silent`."""
        asked = {survivor.address for survivor in self.found} | self.silent.keys()
        fresh = [address for address in dict.fromkeys(addresses) if address not in asked]
        await asyncio.gather(*(self._ask(address, timeout_s) for address in fresh))

    async def keep(self, role: str) -> None:
        """Close the links to nodes of other roles."""
        others = [survivor for survivor in self.found if survivor.role != role]
        self.found = [survivor for survivor in self.found if survivor.role == role]
        await asyncio.gather(*(survivor.link.close("not needed") for survivor in others))

    async def _ask(self, address: str, timeout_s: float) -> None:
        why = ""
        # a node that was away may know only an earlier authority
        for epoch in sorted(self._sheet.epochs, reverse=True):
            try:
                link = await self._dial(address, epoch, timeout_s)
            except (DfsError, ValueError) as error:
                why = why or getattr(error, "reason", "") or str(error)
                continue
            try:
                known = await link.call(AskMembers(0), timeout_s=ASK_TIMEOUT_S)
                kept = await link.call(AskRecovery(), timeout_s=ASK_TIMEOUT_S)
            except DfsError as error:
                why = str(error)
                await link.close("it does not answer")
                continue
            assert isinstance(known, MembersKnown) and isinstance(kept, RecoveryKept)
            if any(link.peer == survivor.node for survivor in self.found):
                await link.close("it is known under another address")
            else:
                self.found.append(Survivor(address, link, known, _readable(kept), kept.arrivals))
            return
        self.silent[address] = why

    async def _dial(self, address: str, epoch: int, timeout_s: float) -> Link:
        host, port = split_host_port(address)
        authority = recovery_authority(self._sheet.secrets, epoch)
        hello = Hello.of(
            HelloFacts(), cluster=self._sheet.cluster.digest, node=authority.node_id.digest, purpose="control"
        )
        return await connect_tls(
            host,
            port,
            context=await asyncio.to_thread(recovery_context, authority),
            expected=None,
            hello=hello,
            role=lambda node: _NOBODY,
            timeout_s=timeout_s,
        )

    @property
    def members(self) -> list[MemberRecord]:
        """The newest member list that a node sent."""
        newest = max(self.found, key=lambda survivor: survivor.known.revision, default=None)
        return list(newest.known.members) if newest is not None else []

    @property
    def storing_vaults(self) -> list[MemberRecord]:
        """The vaults with chunks on that list."""
        return [each for each in self.members if each.role == "vault" and each.state != "removed" and each.capacity]

    @property
    def revision(self) -> int:
        """The revision of that list. One that no log can have reached is a lie, and the first index cannot be above."""
        return max((known for each in self.found if (known := each.known.revision) < _REVISION_MAX), default=0)

    @property
    def generation(self) -> int:
        """The latest generation of the log that they know. A number that no log can have reached is a lie."""
        known = [each.known.generation for each in self.found] + [pointer.generation for pointer in self.pointers()]
        return max((number for number in known if number < _GENERATIONS_MAX), default=0)

    @property
    def full_nodes(self) -> list[Survivor]:
        """The full nodes that answered: if there are any, the cluster is not lost."""
        return [survivor for survivor in self.found if survivor.role == "full"]

    def addresses_of(self, role: str) -> list[str]:
        """The addresses of members with this role, by the newest member list."""
        members = [record for record in self.members if record.role == role and record.state != "removed"]
        return [address for record in members for address in record.addresses]

    def pointers(self) -> list[SnapshotPointer]:
        """The pointers to snapshots of this cluster, the newest first, one for each snapshot."""
        known = {
            pointer.rank: pointer
            for survivor in self.found
            for pointer in survivor.pointers
            if pointer.cluster == self._sheet.cluster
        }
        return [known[rank] for rank in sorted(known, reverse=True)]

    async def arrivals(self) -> list[Arrival]:
        """The roots that these nodes have. Those without a record of arrivals name the newest snapshots."""
        numbers = {pointer.root: pointer.number for pointer in self.pointers()}
        found = [Arrival(root, 0, number) for root, number in numbers.items()]
        for survivor in self.found:
            told, skip = await self._arrivals_of(survivor, 0), 0
            while told and skip < ROOTS_MAX:
                found += [
                    Arrival(root, each.wall_ms, numbers.get(root, 0))
                    for each in told
                    if (root := Address(each.address))
                ]
                skip += len(told)
                told = await self._arrivals_of(survivor, skip)
        return found

    async def _arrivals_of(self, survivor: Survivor, skip: int) -> list[ArrivedRoot]:
        if not survivor.records_arrivals:
            return []
        told = await survivor.link.call(AskArrivals(skip), timeout_s=ASK_TIMEOUT_S)
        assert isinstance(told, ArrivalsTold)
        return told.arrivals

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray:
        """Fetch and check one encrypted chunk. ChunkNotFound: no node has it. PeerUnreachable: a node that may have
        it failed.
        """
        unreachable: DfsError | None = None
        for survivor in self.found:
            try:
                reply, data = await fetch_bytes(
                    survivor.link,
                    FetchChunk(address.digest),
                    size_max=SEALED_BYTES_MAX,
                    timeout_s=FETCH_TIMEOUT_S,
                )
                assert isinstance(reply, ChunkFollows)
            except DfsError as error:
                if isinstance(error, PeerUnreachable):
                    unreachable = error
                continue
            if await asyncio.to_thread(Address.of, data) == address:
                return data
        if unreachable is not None:
            raise unreachable
        raise ChunkNotFound(str(address))

    async def lacking(self, addresses: Sequence[bytes]) -> set[bytes]:
        """Those of up to ASK_CHUNKS_MAX chunks that none of the nodes has."""
        request = AskChunks(b"".join(addresses))
        answers = await asyncio.gather(
            *(survivor.link.call(request, timeout_s=ASK_TIMEOUT_S) for survivor in self.found), return_exceptions=True
        )
        left = set(addresses)
        for answer in answers:
            if isinstance(answer, ChunksHeld):
                left -= {address for address, held in zip(addresses, answer.held, strict=False) if held}
            elif not isinstance(answer, DfsError):
                raise RemoteProtocolError(f"unexpected answer to AskChunks: {answer!r}")
        return left

    async def drop_strangers(self) -> None:
        """Forget full nodes that no vault lists: anybody may answer at an old address. Without vaults, nobody knows."""
        vaults = [survivor for survivor in self.found if survivor.role == "vault"]
        listed = {
            record.node
            for vault in vaults
            for record in vault.known.members
            if record.role == "full" and record.state != "removed"
        }
        strangers = [each for each in self.full_nodes if vaults and each.node.digest not in listed]
        for stranger in strangers:
            self.silent[stranger.address] = "it says that it is a full node, but no vault knows it"
        self.found = [survivor for survivor in self.found if survivor not in strangers]
        await asyncio.gather(*(stranger.link.close("no vault knows it") for stranger in strangers))

    async def invitation(self, survivor: Survivor) -> str:
        """Get an invitation for this machine as a full node. Raises the errors of the full node."""
        invited = await survivor.link.call(Invite("full", INVITATION_S), timeout_s=ASK_TIMEOUT_S)
        assert isinstance(invited, Invited)
        return invited.line


def _readable(kept: RecoveryKept) -> list[SnapshotPointer]:
    found = []
    for data in kept.pointers:
        try:
            found.append(SnapshotPointer.decode(data))
        except InvalidInput as error:
            _log.warning("ignored a pointer to a snapshot: %s", error)
    return found
