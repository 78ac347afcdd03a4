"""Query the surviving nodes of a lost cluster, authenticating with the recovery sheet."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Self

import msgspec

from dfs_core.crypto.recovery import RecoverySheet, SnapshotPointer, recovery_authority
from dfs_core.encoding.control_messages import Invite
from dfs_core.encoding.peer_messages import (
    ArrivalsTold,
    AskArrivals,
    AskChunks,
    AskMembers,
    AskReceipts,
    AskRecovery,
    ChunksHeld,
    FetchChunk,
    MemberRecord,
    MembersKnown,
    RecoveryKept,
)
from dfs_core.errors import ChunkNotFound, DfsError, InvalidInput, NotFound, PeerUnreachable, RemoteProtocolError
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.disk_report import DISKS_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.model.receipt import Receipt
from dfs_core.server.config import MEMBERS_NAME
from dfs_core.server.node_names import NAMES_NAME, NameRegistry
from dfs_core.server.recovery.arrival_order import Arrival, chained
from dfs_core.server.recovery.running_full_nodes import REDIAL_S
from dfs_core.server.recovery.vault_sources import MissingDisk
from dfs_core.store.node_state import peek_document, saved_document
from dfs_core.transport.hello import PROTOCOL_MIN, Hello, HelloFields
from dfs_core.transport.link import Link, connect_tls
from dfs_core.transport.mesh import fetch_bytes
from dfs_core.transport.tls import recovery_context
from dfs_core.util.format import escaped

_log = logging.getLogger(__name__)


REQUEST_TIMEOUT_S = 10.0


FETCH_TIMEOUT_S = 60.0


ROOTS_MAX = 100_000  # the most snapshot roots accepted from one node


NAME_LENGTH_MAX = 100  # of a node's name that a vault reports


UNNAMED_TIMEOUT_S = 2.0  # for nodes that the user did not name


INVITATION_S = 3600.0


_REVISION_MAX = 2**62


GENERATIONS_MAX = 10_000  # implausibly many, since each generation is started manually


_NOBODY = "nobody"  # the role given to the other side, which permits no requests


@dataclass(slots=True)
class Survivor:
    """A surviving node that responded, with its open connection and what it reported."""

    address: str
    link: Link
    known: MembersKnown
    pointers: list[SnapshotPointer]
    records_arrivals: bool = False  # whether it supports AskArrivals

    @property
    def node(self) -> NodeId:
        """The node's id, as authenticated by the TLS connection."""
        assert self.link.peer is not None
        return self.link.peer

    @property
    def is_too_old(self) -> bool:
        """Whether the node serves this connection, but would refuse one from a node of this release."""
        return self.link.hello.protocol_max < PROTOCOL_MIN

    @property
    def label(self) -> str:
        """The node's short id and address. Releases before 0.18.0 send the holder of the sheet no names."""
        return f"{self.node.short} at {self.address}"

    @property
    def role(self) -> str:
        """The node's role according to its own member list, or "" if it is not on that list."""
        return next((record.role for record in self.known.members if record.node == self.node.digest), "")


class Survivors:
    """Connections to the surviving nodes of a lost cluster. Use it with `async with`, which closes them.

    The nodes' keys are not known in advance, so a connection does not prove that the other side is a member. Nothing
    secret is therefore sent, and every response is verified: a chunk against its hash, and the root chunk of a snapshot
    by decrypting it. The authoritative member list is inside the snapshot.
    """

    def __init__(self, sheet: RecoverySheet) -> None:
        self._sheet = sheet
        self.found: list[Survivor] = []
        self._of_stopped: list[MembersKnown] = []
        self.names = NameRegistry()  # the records are signed, so no node can rename another
        self.silent: dict[str, str] = {}  # the reason, for each address that did not respond
        self.unanswered: set[NodeId] = set()  # the nodes that failed to report which chunks they have
        self._reached_any = False  # whether a TLS handshake succeeded, after which a node can refuse the sheet

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.gather(*(survivor.link.close("finished") for survivor in self.found))

    async def connect_with_vaults(self, addresses: Sequence[str]) -> None:
        """Connect to the nodes at `addresses`, then to the vaults on their member list.

        Raises PeerUnreachable if no node responds.
        """
        await self.connect(addresses)
        if not self.found:
            why = "; ".join(f"{address}: {reason}" for address, reason in self.silent.items())
            if not self._reached_any:
                raise PeerUnreachable(
                    "--from", f"none of these nodes responds: {why}. Start one of them, or check its address"
                )
            raise PeerUnreachable(
                "--from",
                # A sheet of another cluster and an outdated sheet are refused alike, so the message covers both.
                f"none of these nodes accepts this recovery sheet: {why}. Start one of them, and use the newest sheet"
                " of their cluster ('dfs-core rotate' makes older sheets invalid). This sheet belongs to cluster"
                f" {self._sheet.cluster}",
            )
        await self.connect(self.addresses_of("vault"), timeout_s=UNNAMED_TIMEOUT_S)

    async def connect_vaults_only(self, addresses: Sequence[str]) -> None:
        """Connect as `connect_with_vaults` does, but keep only the vaults. Raises NotFound if no vault responds."""
        await self.connect_with_vaults(addresses)
        await self.keep_role("vault")
        if not self.found:
            raise NotFound(
                "no vault responded: pass the address of a running vault with --from, or add a vault with"
                " 'dfs-core invite --role vault'"
            )

    async def connect(self, addresses: Sequence[str], *, timeout_s: float = 5.0) -> None:
        """Connect to the nodes at `addresses`, and fetch their member lists and snapshot pointers.

        Addresses that fail are recorded in `silent`, with the reason.
        """
        tried = {survivor.address for survivor in self.found} | self.silent.keys()
        fresh = [address for address in dict.fromkeys(addresses) if address not in tried]
        await asyncio.gather(*(self._connect(address, timeout_s) for address in fresh))

    async def keep_role(self, role: str) -> None:
        """Keep only the nodes with this role, and disconnect from the others."""
        others = [survivor for survivor in self.found if survivor.role != role]
        self.found = [survivor for survivor in self.found if survivor.role == role]
        await asyncio.gather(*(survivor.link.close("not needed") for survivor in others))

    async def connect_all_nodes(self, addresses: Sequence[str]) -> None:
        """Connect as `connect_with_vaults` does, and also to the full nodes on the member list."""
        await self.connect_with_vaults(addresses)
        await self.connect(self.addresses_of("full"), timeout_s=UNNAMED_TIMEOUT_S)

    async def _connect(self, address: str, timeout_s: float) -> None:
        why = ""
        # A node that was offline during a rotation may know only an earlier recovery authority.
        for epoch in sorted(self._sheet.epochs, reverse=True):
            try:
                link = await self._dial(address, epoch, timeout_s)
            except (DfsError, ValueError) as error:
                why = why or getattr(error, "reason", "") or str(error)
                continue
            try:
                known = await link.call(AskMembers(0), timeout_s=REQUEST_TIMEOUT_S)
                kept = await link.call(AskRecovery(), timeout_s=REQUEST_TIMEOUT_S)
            except DfsError as error:
                why = str(error)
                await link.close("the request failed")
                continue
            for record in kept.names:
                self.names.receive(record)
            if any(link.peer == survivor.node for survivor in self.found):
                await link.close("already connected at another address")
            else:
                self.found.append(Survivor(address, link, known, _decode_pointers(kept), kept.arrivals))
            return
        self.silent[address] = why

    async def _dial(self, address: str, epoch: int, timeout_s: float) -> Link:
        host, port = split_host_port(address)
        authority = recovery_authority(self._sheet.secrets, epoch)
        hello = Hello.of(
            HelloFields(),
            cluster=self._sheet.cluster.digest,
            node=authority.node_id.digest,
            purpose="control",
            protocol_min=1,  # a forgotten vault of any release may hold the last copies
        )

        def role_after_handshake(_: NodeId) -> str:
            self._reached_any = True
            return _NOBODY

        return await connect_tls(
            host,
            port,
            context=await asyncio.to_thread(recovery_context, authority),
            expected=None,
            hello=hello,
            role=role_after_handshake,
            timeout_s=timeout_s,
        )

    @property
    def members(self) -> list[MemberRecord]:
        """The newest member list that any of the nodes sent."""
        newest = max(self.found, key=lambda survivor: survivor.known.revision, default=None)
        return list(newest.known.members) if newest is not None else []

    @property
    def storing_vaults(self) -> list[MemberRecord]:
        """The vaults on the newest member list that store chunks."""
        return [each for each in self.members if each.role == "vault" and each.state != "removed" and each.capacity]

    def include_stopped(self, data_dir: Path) -> None:
        """Add a stopped vault's `names`, and count its member list for `revision` and `generation`. Does blocking I/O.

        The vault may have accepted an earlier restore that none of its snapshots shows, and would refuse a rival of it.
        """
        with suppress(msgspec.DecodeError):
            saved = saved_document(data_dir, MEMBERS_NAME) or b""
            self._of_stopped.append(msgspec.msgpack.decode(saved, type=MembersKnown))
        with suppress(msgspec.DecodeError):
            for record in msgspec.msgpack.decode(peek_document(data_dir, NAMES_NAME) or b"", type=list[bytes]):
                self.names.receive(record)

    def _member_lists(self) -> list[MembersKnown]:
        return [*(each.known for each in self.found), *self._of_stopped]

    @property
    def revision(self) -> int:
        """The highest member list revision that the nodes report.

        The restored cluster must continue above this revision, so implausibly high values are ignored as forged.
        """
        return max((each.revision for each in self._member_lists() if each.revision < _REVISION_MAX), default=0)

    @property
    def generation(self) -> int:
        """The latest log generation that the nodes report. Implausibly high values are ignored as forged."""
        known = [each.generation for each in self._member_lists()] + [pointer.generation for pointer in self.pointers()]
        return max((number for number in known if number < GENERATIONS_MAX), default=0)

    @property
    def full_nodes(self) -> list[Survivor]:
        """The full nodes that responded. If there are any, the cluster is not lost."""
        return [survivor for survivor in self.found if survivor.role == "full"]

    @property
    def vaults(self) -> list[Survivor]:
        """The vaults that responded, including witnesses."""
        return [survivor for survivor in self.found if survivor.role == "vault"]

    async def full_nodes_seen_by_vaults(self) -> tuple[list[str], list[str]]:
        """Return the names of the full nodes that a vault sees running, and of those among them that are too old.

        A vault of 0.16.0 or older names none.
        """
        replies = await asyncio.gather(*map(_full_nodes_seen_by, self.vaults))
        running = _printable(name for reply in replies for name in reply.full_nodes)
        return running, _printable(name for reply in replies for name in reply.too_old)

    def addresses_of(self, role: str) -> list[str]:
        """Return the addresses of the members with this role, according to the newest member list."""
        members = [record for record in self.members if record.role == role and record.state != "removed"]
        return [address for record in members for address in record.addresses]

    def pointers(self) -> list[SnapshotPointer]:
        """Return the nodes' pointers to this cluster's snapshots, newest first and without duplicates."""
        known = {
            pointer.rank: pointer
            for survivor in self.found
            for pointer in survivor.pointers
            if pointer.cluster == self._sheet.cluster
        }
        return [known[rank] for rank in sorted(known, reverse=True)]

    async def arrivals(self) -> list[Arrival]:
        """Return the root chunks of the catalog snapshots on these nodes, with their arrival times if known.

        A node that does not record arrival times contributes only the newest snapshots, to which it has pointers.
        """
        numbers = {pointer.root: pointer.number for pointer in self.pointers()}
        found = [Arrival(root, 0, number) for root, number in numbers.items()]
        for survivor in self.found:
            if survivor.records_arrivals:
                found += await arrivals_on(partial(survivor.link.call, timeout_s=REQUEST_TIMEOUT_S))
        return found

    async def receipts(self) -> list[Receipt]:
        """Return the receipts of the restore points on these nodes. Vaults of older releases have none."""
        found: list[Receipt] = []
        for survivor in self.vaults:
            with suppress(DfsError):
                told = await survivor.link.call(AskReceipts(), timeout_s=REQUEST_TIMEOUT_S)
                found += told.receipts
        return found

    async def missing_disks(self) -> list[MissingDisk]:
        """Ask the vaults which of their disks are lost now. They may notice that only while they are read."""
        found: list[MissingDisk] = []
        for survivor in self.vaults:
            try:
                kept = await survivor.link.call(AskRecovery(), timeout_s=REQUEST_TIMEOUT_S)
            except DfsError:
                self.unanswered.add(survivor.node)
                continue
            found += [MissingDisk(str(survivor.node), path) for path in kept.lost_disks[:DISKS_MAX]]
        return found

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray:
        """Fetch one encrypted chunk and verify it against its address.

        Raises ChunkNotFound if no node has it, and PeerUnreachable if a node that might have it is unreachable.
        """
        unreachable: DfsError | None = None
        for survivor in self.found:
            try:
                _, data = await fetch_bytes(
                    survivor.link,
                    FetchChunk(address.digest),
                    size_max=SEALED_BYTES_MAX,
                    timeout_s=FETCH_TIMEOUT_S,
                )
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
        """Return those of `addresses` (at most ASK_CHUNKS_MAX) that none of the nodes has."""
        request = AskChunks(b"".join(addresses))
        answers = await asyncio.gather(
            *(survivor.link.call(request, timeout_s=REQUEST_TIMEOUT_S) for survivor in self.found),
            return_exceptions=True,
        )
        left = set(addresses)
        for survivor, answer in zip(self.found, answers, strict=True):
            if isinstance(answer, ChunksHeld):
                left -= {address for address, held in zip(addresses, answer.held, strict=False) if held}
            elif isinstance(answer, DfsError):
                self.unanswered.add(survivor.node)
            else:
                raise RemoteProtocolError(f"a node sent a malformed response to AskChunks: {answer!r}")
        return left

    async def drop_unlisted(self) -> None:
        """Disconnect from the full nodes that are on no vault's member list.

        An unrelated machine may now be using a former member's address. If no vault responded, this cannot be checked
        and all full nodes are kept.
        """
        vaults = self.vaults
        listed = {
            record.node
            for vault in vaults
            for record in vault.known.members
            if record.role == "full" and record.state != "removed"
        }
        strangers = [each for each in self.full_nodes if vaults and each.node.digest not in listed]
        for stranger in strangers:
            self.silent[stranger.address] = "it claims to be a full node, but no vault knows it"
        self.found = [survivor for survivor in self.found if survivor not in strangers]
        await asyncio.gather(*(stranger.link.close("no vault knows it") for stranger in strangers))

    async def invitation(self, survivor: Survivor) -> str:
        """Request an invitation for this machine to join as a full node. Errors from `survivor` are raised as is."""
        invited = await survivor.link.call(Invite("full", INVITATION_S), timeout_s=REQUEST_TIMEOUT_S)
        return invited.line


async def arrivals_on(ask: Callable[[AskArrivals], Awaitable[ArrivalsTold]]) -> list[Arrival]:
    """Return the arrivals on the vault to which `ask` sends a request, oldest first."""
    found: dict[bytes, Arrival] = {}  # a root that arrives meanwhile makes the next page repeat another
    skip = 0
    while skip < ROOTS_MAX:
        told = await ask(AskArrivals(skip))
        if not told.arrivals:
            break
        skip += len(told.arrivals)
        for each in told.arrivals:
            found.setdefault(each.address, Arrival(Address(each.address), each.wall_ms, age_s=each.age_s))
    return chained(list(found.values()))


def _printable(names: Iterable[str]) -> list[str]:
    return sorted({escaped(name[:NAME_LENGTH_MAX]) for name in names})


async def _full_nodes_seen_by(vault: Survivor) -> RecoveryKept:
    try:
        return await vault.link.call(AskRecovery(with_full_nodes=True), timeout_s=REDIAL_S + REQUEST_TIMEOUT_S)
    except DfsError:  # one failing vault must not prevent a restore from the others
        return RecoveryKept([])


def _decode_pointers(kept: RecoveryKept) -> list[SnapshotPointer]:
    found = []
    for data in kept.pointers:
        try:
            found.append(SnapshotPointer.decode(data))
        except InvalidInput as error:
            _log.warning("ignored an invalid pointer to a catalog snapshot: %s", error)
    return found
