"""Handlers for `dfs-core shared-address`, and for the gateways that serve that address.

The record is in the catalog, so it survives whatever the files survive. Gateways get it from this node's own copy,
because they must also start without a majority.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime

import msgspec

from dfs_core.catalog.apply_context import ApplyResult, SharedAddressChanged
from dfs_core.catalog.query import SharedAddressRecord
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import SetSharedAddress
from dfs_core.encoding.shared_address_messages import (
    CertifyHosts,
    ChooseSharedAddress,
    GetSharedAddress,
    GetSharedCertificates,
    HostCertificates,
    HostsCertified,
    ReplaceSharedAuthority,
    SharedAddressFound,
    SharedCertificates,
)
from dfs_core.errors import InvalidInput, Refused, SealBroken
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.model.shared_address import AUTHORITIES_MAX, NO_AUTHORITY, SharedAddress, checked_address
from dfs_core.paths import certificates_directory
from dfs_core.problems.advice import REPLACE_AUTHORITY
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import OUTDATED_AUTHORITY
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.records.shared_state import checksum
from dfs_core.server.shared_certificates import KeptAuthority, from_new_authority, from_own_authorities
from dfs_core.tls.certificate_authority import is_refused_by_gnutls
from dfs_core.transport.exchange import Exchange

_CERTIFY_TIMEOUT_S = 10.0


class SharedAddressApi:
    """Changes the shared address. `current` follows the catalog."""

    def __init__(
        self,
        context: FullContext,
        info: NodeInfo,
        *,
        writer: FileWriter,
        secrets: Callable[[], ClusterSecrets],
        for_sealing: Callable[[], ClusterSecrets],
        request_snapshot: Callable[[int], None],
    ) -> None:
        """Read the record. Does blocking I/O. `request_snapshot(index)` has the catalog backed up to that log index."""
        self._context, self._info = context, info
        self._writer = writer
        self._secrets, self._for_sealing = secrets, for_sealing
        self._request_snapshot = request_snapshot
        self._is_outdated, self._changed = asyncio.Event(), asyncio.Event()
        self._loading, self._changing = asyncio.Lock(), asyncio.Lock()
        self._adopt(context.catalog.shared_address())

    def applied(self, results: Sequence[ApplyResult]) -> None:
        if any(isinstance(change, SharedAddressChanged) for result in results for change in result.changes):
            self.reload_soon()

    def reload_soon(self) -> None:
        self._is_outdated.set()

    async def run(self) -> None:
        """Follow the catalog until cancelled."""
        while True:
            await self._is_outdated.wait()
            self._is_outdated.clear()
            await self._reload()

    async def _reload(self) -> None:
        async with self._loading:  # keeps an older read from overwriting a newer one
            record = await asyncio.to_thread(self._context.catalog.shared_address)
            if record != self._record:
                self._adopt(record)
                self._changed.set()
                self._changed = asyncio.Event()

    def _adopt(self, record: SharedAddressRecord) -> None:
        self._record = record
        self._kept = msgspec.msgpack.decode(record.authorities, type=list[KeptAuthority]) if record.log_index else []
        self.current = SharedAddress(record.address, record.name, [each.public for each in self._kept])

    def problems(self) -> Iterator[Problem]:
        """Suggest a new authority if some programs reject the address."""
        if self._is_refused_by_gnutls():
            summary = f"wget, git, ffmpeg and GNOME's Files reject the certificate of {self.current.address}"
            yield OUTDATED_AUTHORITY(summary, REPLACE_AUTHORITY(), "every device then needs the new authority")

    def _is_refused_by_gnutls(self) -> bool:
        for kept in self._kept:
            if self.current.address in kept.public.hosts:
                with suppress(SealBroken):  # this node does not have the newest secret yet
                    return is_refused_by_gnutls(kept.opened(self._secrets(), self._context.cluster).series[0].encode())
        return False

    @answers(GetSharedAddress)
    async def _get(self, exchange: Exchange, _: GetSharedAddress) -> None:
        await self._context.consensus.catch_up()
        await self._reload()
        await exchange.respond(SharedAddressFound(self.current))

    @answers(GetSharedCertificates)
    async def _get_certificates(self, exchange: Exchange, request: GetSharedCertificates) -> None:
        if request.known == checksum(self._record):
            with suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), request.wait_s)
        opened = [each.opened(self._secrets(), self._context.cluster) for each in self._kept]
        await exchange.respond(SharedCertificates(checksum(self._record), self.current, opened))

    @answers(ChooseSharedAddress)
    async def _choose(self, exchange: Exchange, request: ChooseSharedAddress) -> None:
        wanted = checked_address(request.address, request.name) if request.address else SharedAddress()
        async with self._changing:
            await self._catch_up()
            before, kept, current = self._record, self._kept, self.current
            if wanted.address not in ("", before.address):
                self._check_no_node_has(wanted.address)
            if (wanted.address, wanted.name) != (before.address, before.name):
                hosts = [host for host in wanted.hosts if not current.authority_for(host)]
                await self._save(wanted, [*kept, *await self._authorities_for(wanted, hosts)], before)
        await exchange.respond(SharedAddressFound(self.current))

    @answers(ReplaceSharedAuthority)
    async def _replace(self, exchange: Exchange, _: ReplaceSharedAuthority) -> None:
        async with self._changing:
            await self._catch_up()
            before, current = self._record, self.current
            if not current.authorities:
                raise Refused("missing", NO_AUTHORITY)
            await self._save(current, await self._new_authority(current, current.hosts), before)
        await exchange.respond(SharedAddressFound(self.current))

    @answers(CertifyHosts)
    async def _certify(self, exchange: Exchange, request: CertifyHosts) -> None:
        await exchange.respond(HostsCertified(await self._certified_by(self._context.node, request.hosts)))

    async def _catch_up(self) -> None:
        await catch_up_or_fail(self._context.consensus)
        await self._reload()

    def _check_no_node_has(self, address: str) -> None:
        """Raise InvalidInput if a node has `address`, unless as its second one in that network: then it floats."""
        context, info = self._context, self._info
        if address.startswith("127."):  # stands for several machines in a cluster on one machine
            return
        network = address[: address.rindex(".") + 1]
        for member in context.members.layout.members:
            addresses = context.addresses_of(member.node)
            hosts = (split_host_port(each)[0] for each in addresses)
            if member.listed and next((each for each in hosts if each.startswith(network)), "") == address:
                raise InvalidInput(
                    f"{address} is the address of {info.names.label(member.node)}: choose one that no machine has"
                )

    async def _authorities_for(self, wanted: SharedAddress, hosts: list[str]) -> list[KeptAuthority]:
        """Return authorities for `hosts`. One that a gateway already uses for a host stays, since devices have it."""
        context, found = self._context, []
        others = [node for node in sorted(context.peers.alive()) if context.members.layout.has_role(node, "full")]
        for node in (context.node, *others):
            for issued in await self._certified_by(node, hosts) if hosts else ():
                found.append(self._sealed(issued, self._info.names.label(node)))
                hosts = [host for host in hosts if host not in issued.hosts]
        return [*found, *await self._new_authority(wanted, hosts)]

    async def _certified_by(self, node: NodeId, hosts: list[str]) -> list[HostCertificates]:
        if node == self._context.node:
            directory = await asyncio.to_thread(certificates_directory, self._info.config.data_dir)
            return await asyncio.to_thread(from_own_authorities, directory, hosts, self._now())
        answer = await self._context.peers.call(node, CertifyHosts(hosts), timeout_s=_CERTIFY_TIMEOUT_S)
        return answer.certificates

    async def _new_authority(self, shared: SharedAddress, hosts: list[str]) -> list[KeptAuthority]:
        if not hosts:
            return []
        return [self._sealed(await asyncio.to_thread(from_new_authority, shared, hosts, self._now()), "")]

    def _sealed(self, issued: HostCertificates, node: str) -> KeptAuthority:
        return KeptAuthority.of(issued, node, self._for_sealing(), self._context.cluster)

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._context.clock.wall(), UTC)

    async def _save(self, shared: SharedAddress, kept: list[KeptAuthority], before: SharedAddressRecord) -> None:
        if len(kept) > AUTHORITIES_MAX:
            raise Refused(
                "limit",
                f"the cluster keeps at most {AUTHORITIES_MAX} authorities for its former addresses and names:"
                " 'dfs-core shared-address replace-authority' drops them",
            )
        encoded = msgspec.msgpack.encode(kept)
        command = SetSharedAddress(self._writer.command_id(), shared.address, shared.name, encoded, before.log_index)
        outcome = await self._writer.propose(command)
        await self._reload()
        self._request_snapshot(outcome.revision)  # a restore must neither lose an authority nor bring a stolen one back
        self._context.events.record("info", f"the shared address was changed: {', '.join(shared.hosts) or 'none'}")
