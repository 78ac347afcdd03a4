"""Starting a new secret epoch.

The new secret is first stored durably by a majority of the voters, then put in force by a log entry, so no failure of a
minority can lose a secret that is in use. It is sent only to listed full nodes. Nodes that were away request it when
the log names the epoch; removed nodes have no link to do so. After an interrupted rotation, some nodes have a secret
that the log never named; it is not used, and the next rotation creates another.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from dfs_core.catalog.query import SecretEpochFacts
from dfs_core.crypto.recovery import recovery_authority
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.admin_messages import SecretRotated
from dfs_core.encoding.commands import SecretEpoch
from dfs_core.encoding.peer_messages import AskSecret, HoldSecret, SecretTold
from dfs_core.errors import DfsError, NoMajority, Refused
from dfs_core.model.ids import NodeId
from dfs_core.model.manifest import SECRET_BYTES
from dfs_core.replication.log.context import FullContext
from dfs_core.server.recovery.keyring import Keyring

_log = logging.getLogger(__name__)


HAND_OVER_TIMEOUT_S = 5.0

FETCH_PAUSE_S = 1.0


class Rotation:
    """A full node's part in rotations."""

    def __init__(self, context: FullContext, keyring: Keyring, refresh: Callable[[], Awaitable[None]]) -> None:
        """`refresh` reads the epochs from the catalog."""
        self._node, self._consensus, self._members = context.node, context.consensus, context.members
        self._peers, self._clock, self._token = context.peers, context.clock, context.token
        self._keyring, self._refresh = keyring, refresh
        self._one_at_a_time = asyncio.Lock()

    async def rotate(self) -> SecretRotated:
        """Start the next epoch. Afterwards it is in force, also on this node.

        NoMajority: too few voters could store the secret or decide, and the old epoch stays. Refused: another rotation
        happened at the same time.
        """
        async with self._one_at_a_time:
            await self._consensus.catch_up()
            await self._refresh()
            number, secret = self._keyring.current + 1, self._token(SECRET_BYTES)
            one = ClusterSecrets({number: secret}, number)
            await asyncio.to_thread(self._keyring.hold, number, secret)
            others = self._other_full_nodes()
            taken = await asyncio.gather(*(self._hand_over(node, number, secret) for node in others))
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

    async def _hand_over(self, node: NodeId, number: int, secret: bytes) -> bool:
        try:
            await self._peers.call(node, HoldSecret(number, secret), timeout_s=HAND_OVER_TIMEOUT_S)
        except DfsError as error:
            _log.info("%s does not hold the secret of epoch %d yet: %s", node.short, number, error)
            return False
        return True

    async def run(self) -> None:
        """Request missing secrets of epochs that are in force, for ever."""
        while True:
            lacking = self._keyring.lacking
            if lacking is not None and await self._fetch(lacking):
                await self._refresh()
            await self._clock.sleep(FETCH_PAUSE_S)

    async def _fetch(self, epoch: SecretEpochFacts) -> bool:
        """Ask all full nodes. What none of them has is requested again later."""
        alive = self._peers.alive()
        for node in (node for node in self._other_full_nodes() if node in alive):
            try:
                told = await self._peers.call(node, AskSecret(epoch.number, epoch.hash), timeout_s=HAND_OVER_TIMEOUT_S)
                assert isinstance(told, SecretTold)
                secrets = ClusterSecrets({epoch.number: told.secret}, epoch.number)
                if secrets.hash(epoch.number) != epoch.hash:
                    _log.warning("%s told another secret for epoch %d", node.short, epoch.number)
                    continue
                await asyncio.to_thread(self._keyring.hold, epoch.number, told.secret)
            except DfsError as error:
                _log.info("%s cannot tell the secret of epoch %d: %s", node.short, epoch.number, error)
                continue
            return True
        return False
