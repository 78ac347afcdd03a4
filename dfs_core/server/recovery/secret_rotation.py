"""Rotate the cluster secret. Each rotation starts a new epoch, a numbered period with its own secret.

A majority of the voters first saves the new secret durably, and only then does a log entry activate it. The failure of
a minority therefore cannot lose a secret that is in use. The secret is sent only to full nodes on the member list.
Nodes that were offline request it when they see the epoch in the log; removed nodes cannot connect to do so. An
interrupted rotation leaves some nodes with a secret that is not in the log. That secret is never used, and the next
rotation creates another.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from dfs_core.catalog.query import SecretEpochRecord
from dfs_core.crypto.recovery import recovery_authority
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.admin_messages import SecretRotated
from dfs_core.encoding.commands import SecretEpoch
from dfs_core.encoding.peer_messages import AskSecret, HoldSecret
from dfs_core.errors import DfsError, NoMajority, Refused
from dfs_core.model.content.manifest import SECRET_BYTES
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FINISH_LOCKING, RESTORE_LOST_SECRET, explained
from dfs_core.problems.node_kinds import SECRET_MISSING
from dfs_core.problems.problem import ERROR, WARNING, Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.recovery.keyring import Keyring

_log = logging.getLogger(__name__)


TRANSFER_TIMEOUT_S = 30.0  # the receiver flushes its disk several times; the link to a dead node ends earlier

FETCH_PAUSE_S = 1.0


class Rotation:
    """Rotate the cluster secret, and fetch from other full nodes the secret of each rotation that this node missed."""

    def __init__(self, context: FullContext, keyring: Keyring, refresh: Callable[[], Awaitable[None]]) -> None:
        """`refresh` reloads the list of cluster secrets from the catalog into the keyring."""
        self._node, self._consensus, self._members = context.node, context.consensus, context.members
        self._peers, self._token, self._catalog = context.peers, context.token, context.catalog
        self._watch = context.watch(FETCH_PAUSE_S)
        self._keyring, self._refresh = keyring, refresh
        self._lock = asyncio.Lock()
        self._fetching = asyncio.Lock()
        self._unfetched: dict[int, Problem] = {}  # by epoch

    async def rotate(self) -> SecretRotated:
        """Replace the cluster secret with a new one. On return the new secret is active, also on this node.

        Raises NoMajority if too few voters could save the secret or commit the log entry; the old secret then stays
        active. Raises Refused if another rotation happened concurrently, or the cluster is being locked.
        """
        async with self._lock:
            await self._consensus.catch_up()
            await self._refresh()
            if (await asyncio.to_thread(self._catalog.cluster_lock)).state == "locking":
                raise Refused("locking", explained("not rotated: the cluster is being locked", FINISH_LOCKING()))
            number, secret = self._keyring.current + 1, self._token(SECRET_BYTES)
            one = ClusterSecrets({number: secret}, number)
            await asyncio.to_thread(self._keyring.save, number, secret)
            others = self._other_full_nodes()
            taken = await asyncio.gather(*(self._send_secret(node, number, secret) for node in others))
            holding = [self._node, *(node for node, took in zip(others, taken, strict=True) if took)]
            voters = self._consensus.configuration.voters
            missing = [voter for voter in voters if NodeId(voter) not in holding]
            if 2 * len(missing) >= len(voters):
                raise NoMajority([voter.hex() for voter in missing], " to hold the new secret")
            authority = recovery_authority(one, number).certificate
            outcome = await self._consensus.propose(SecretEpoch(self._token(16), number, one.hash(number), authority))
            if outcome.reason:
                raise Refused(outcome.reason, outcome.text)
            await self._refresh()
            return SecretRotated(
                number,
                [str(node) for node in holding],
                [str(node) for node in others if node not in holding],
            )

    def _other_full_nodes(self) -> list[NodeId]:
        return sorted(
            member.node for member in self._members.layout.members if member.holds_secrets and member.node != self._node
        )

    async def _send_secret(self, node: NodeId, number: int, secret: bytes) -> bool:
        try:
            await self._peers.call(node, HoldSecret(number, secret), timeout_s=TRANSFER_TIMEOUT_S)
        except DfsError as error:
            _log.info("could not send %s version %d of the cluster secret (epoch): %s", node.short, number, error)
            return False
        return True

    async def run(self) -> None:
        """Fetch the cluster secrets that this node lacks, until cancelled."""
        while True:
            lost = await self.fetch_missing()
            if self._keyring.missing_epochs != lost:
                self._watch.check_soon()
            await self._watch.wait()

    async def fetch_missing(self) -> list[SecretEpochRecord]:
        """Request each missing secret once. Return the epochs that are lost: no full node has their secret."""
        lost = []
        async with self._fetching:
            for epoch in self._keyring.missing_epochs:
                lacking, why = await self._fetch(epoch)
                if self._keyring.get(epoch.number, epoch.hash):
                    await self._refresh()
                elif lacking.issuperset(self._other_full_nodes()):
                    lost.append(epoch)
                    self._unfetched[epoch.number] = self._lost_secret(epoch.number)
                else:
                    self._unfetched[epoch.number] = _missing_secret(epoch.number, why)
        return lost

    def problems(self) -> list[Problem]:
        """Return a problem for each secret that this node still lacks after requesting it."""
        return [self._unfetched[each.number] for each in self._keyring.missing_epochs if each.number in self._unfetched]

    def _lost_secret(self, number: int) -> Problem:
        summary = f"no full node has version {number} of the cluster secret, so files that need it cannot be read"
        severity = ERROR if number == self._keyring.current else WARNING  # no file may need an earlier one
        return SECRET_MISSING(summary, RESTORE_LOST_SECRET(), subject=str(number), severity=severity)

    async def _fetch(self, epoch: SecretEpochRecord) -> tuple[set[NodeId], str]:
        """Save the secret of `epoch` from the first reachable full node that has it.

        Returns the nodes that were found to lack it, and the reason in case it is still missing.
        """
        why = "no full node that has it can be reached"
        alive, lacking = self._peers.alive(), set()
        for node in (node for node in self._other_full_nodes() if node in alive):
            try:
                response = await self._peers.call(
                    node, AskSecret(epoch.number, epoch.hash), timeout_s=TRANSFER_TIMEOUT_S
                )
                secrets = ClusterSecrets({epoch.number: response.secret}, epoch.number)
                if secrets.hash(epoch.number) != epoch.hash:
                    _log.warning(
                        "%s sent a wrong value for version %d of the cluster secret; it is ignored",
                        node.short,
                        epoch.number,
                    )
                    continue
                await asyncio.to_thread(self._keyring.save, epoch.number, response.secret)
                break
            except Refused:
                lacking.add(node)
            except DfsError as error:
                _log.info(
                    "%s did not supply version %d of the cluster secret (epoch): %s", node.short, epoch.number, error
                )
                why = error.problem
        return lacking, why


def _missing_secret(number: int, why: str) -> Problem:
    summary = f"version {number} of the cluster secret is missing, so files that need it cannot be read or stored here"
    return SECRET_MISSING(summary, details=f"{summary}: {why}", subject=str(number))
