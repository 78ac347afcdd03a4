"""Send the member list to vaults that know none of the current full nodes.

A vault accepts connections only from members on its list. If all full nodes on that list were lost or replaced
while the vault was offline, no member can send it the new list. But a vault also accepts the recovery authority, a
key pair derived from the cluster secret. A full node therefore connects with that key and sends the list.

Two restores of one cluster are *rivals*. A vault that follows a rival gets no list, because a vault of 0.15.0 would
accept it.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable, Sequence

import msgspec

from dfs_core.crypto.recovery import recovery_authority
from dfs_core.encoding.peer_messages import (
    AskMembers,
    Introduce,
)
from dfs_core.errors import DfsError, NoCommonProtocol
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.problems.text_parsers import decode_refusal
from dfs_core.replication.log.member_list import is_restored, is_shut_out
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link, connect_tls
from dfs_core.transport.tls import joiner_context, recovery_context

_log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 3.0  # between attempts to reach disconnected vaults
DIAL_TIMEOUT_S = 5.0
_NOBODY = "nobody"  # the role given to the vault, which permits no requests


class Introducer:
    """Search for the disconnected vaults, and offer them the member list."""

    def __init__(self, context: FullContext, keyring: Keyring, bootstrap: Sequence[str]) -> None:
        """`bootstrap` lists further addresses at which to look for vaults, besides those known for each vault."""
        self._context = context
        self._members = context.members
        self._peers = context.peers
        self._keyring = keyring
        self._bootstrap = tuple(bootstrap)
        self._tls_contexts: dict[int, tuple[NodeId, ssl.SSLContext]] = {}  # by epoch; a vault may be offline for weeks
        self._found_at: dict[str, NodeId] = {}  # who has responded at each address during the current search
        self.refusing: set[NodeId] = set()  # the vaults that were found to belong to another restore
        self._has_asked = False

    async def ask_once(self) -> None:
        """Offer the member list to the disconnected vaults now, unless this node has done so since its start."""
        if not self._has_asked:
            await self.step()

    async def run(self) -> None:
        """Try to reach disconnected vaults until cancelled. Sleep first, because most connect by themselves."""
        watch = self._context.watch(CHECK_INTERVAL_S)
        while True:
            await watch.wait()  # a disconnected vault is a silent member, so it counts as a change
            await self.step()

    def unlinked_vaults(self) -> list[NodeId]:
        """Return the vaults on the member list that are not connected to this node."""
        alive = self._peers.alive()
        return [
            member.node
            for member in self._members.layout.members
            if member.role == "vault" and member.listed and member.node not in alive
        ]

    async def step(self) -> int:
        """Offer the member list at every address where a disconnected vault may be. Return how many accepted it."""
        vaults = self.unlinked_vaults()
        self.refusing.intersection_update(vaults)
        _, authority = self._keyring.authority
        if not vaults or not authority:
            self._found_at.clear()
            return 0
        accepted = await asyncio.gather(*(self._introduce(address, vaults) for address in self._addresses(vaults)))
        self._has_asked = True
        return accepted.count(True)

    def _addresses(self, vaults: Sequence[NodeId]) -> list[str]:
        """Return the addresses at which to look for `vaults`, each once."""
        members = {member.node: member for member in self._members.layout.members}
        addresses: list[str] = []
        for vault in vaults:
            addresses += self._peers.addresses(vault)  # the latest ones
            addresses += members[vault].addresses  # those that it had when it joined
        # A bootstrap address is usually that of the inviter, which logs a warning for each attempt.
        connected = self._peers.alive() | {self._context.node}
        addresses += [address for address in self._bootstrap if self._found_at.get(address) not in connected]
        return list(dict.fromkeys(addresses))

    async def _introduce(self, address: str, vaults: Sequence[NodeId]) -> bool:
        epoch, authority = self._keyring.authority
        voters = list(self._context.consensus.configuration.voters)
        members = msgspec.structs.replace(self._members.known, voters=voters)
        reached: set[NodeId] = set()

        def role(node: NodeId) -> str | None:
            """Note the node that has responded. Returns None, which ends the handshake, unless it is a wanted vault."""
            reached.add(node)
            self._found_at[address] = node
            return _NOBODY if node in vaults else None

        # A vault knows only the authority from when it was last online, which may be any number of rotations ago.
        for key_epoch in sorted(self._keyring.secrets.epochs, reverse=True):
            try:
                is_accepted = await self._send(address, key_epoch, role, Introduce(members, epoch, authority))
            except NoCommonProtocol as error:  # the mesh cannot find that out, since the vault does not know this node
                for vault in reached:
                    self._peers.record_refusal(vault, error)
                return False
            except DfsError as error:
                _log.debug("the vault at %s did not accept the new member list: %s", address, error)
                if reached.isdisjoint(vaults):  # no vault is there, so another key cannot help
                    return False
                continue
            if is_accepted:
                _log.info("the vault at %s accepted the new member list", address)
            return is_accepted
        for vault in reached.intersection(vaults):
            await self._greet_without_key(address, vault)
        return False

    async def _greet_without_key(self, address: str, vault: NodeId) -> None:
        """Find out which generation a vault follows that accepts no key of this node: a restore may have rotated."""
        host, port = split_host_port(address)
        hello = Hello.of(HelloFields(), purpose="join")
        try:
            link = await connect_tls(
                host, port, context=joiner_context(), expected=vault, hello=hello, timeout_s=DIAL_TIMEOUT_S
            )
        except NoCommonProtocol as error:
            self._peers.record_refusal(vault, error)
            return
        except DfsError:
            return
        self._peers.releases.record_compatible(vault)
        is_still_member = decode_refusal(self._peers.why_down(vault)).rejoin is not None
        if is_shut_out(self._members.known, by=link.hello) and not is_still_member:
            self._note_other_restore(link)
        await link.close("greeted")

    async def _follows_forced_recovery(self, link: Link) -> bool:
        """Return whether the vault has followed a forced recovery of this very cluster. Its own refusal says so."""
        members = self._members.known
        if is_restored(members) or link.hello.generation == members.generation:
            return False
        known_to_vault = await link.call(AskMembers(0), timeout_s=DIAL_TIMEOUT_S)
        return not is_restored(known_to_vault)

    def _note_other_restore(self, link: Link) -> None:
        assert link.peer is not None
        if link.peer not in self.refusing:
            self.refusing.add(link.peer)
            self._context.changes.notify()

    async def _send(self, address: str, epoch: int, role: Callable[[NodeId], str | None], message: Introduce) -> bool:
        """Send `message` with the key of `epoch`. Returns False instead if the vault has left this log."""
        host, port = split_host_port(address)
        authority, tls_context = await self._credentials(epoch)
        hello = Hello.of(HelloFields(), cluster=self._context.cluster.digest, node=authority.digest, purpose="control")
        link = await connect_tls(
            host,
            port,
            context=tls_context,
            expected=None,
            hello=hello,
            role=role,
            timeout_s=DIAL_TIMEOUT_S,
        )
        assert link.peer is not None
        self._peers.releases.record_compatible(link.peer)
        try:
            if is_shut_out(self._members.known, by=link.hello):
                if not await self._follows_forced_recovery(link):
                    self._note_other_restore(link)
                return False
            await link.call(message, timeout_s=DIAL_TIMEOUT_S)
            return True
        finally:
            await link.close("introduced")

    async def _credentials(self, epoch: int) -> tuple[NodeId, ssl.SSLContext]:
        """Return the id and a TLS context for connecting as the holder of the recovery sheet.

        `epoch` is the version of the cluster secret from which they are derived.
        """
        if epoch not in self._tls_contexts:
            identity = recovery_authority(self._keyring.secrets, epoch)
            self._tls_contexts[epoch] = identity.node_id, await asyncio.to_thread(recovery_context, identity)
        return self._tls_contexts[epoch]
