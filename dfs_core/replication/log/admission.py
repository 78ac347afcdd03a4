"""Inviting, admitting and removing members."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable
from typing import NamedTuple, Self

from dfs_core.advice import ASK_AGAIN, advised
from dfs_core.clock import Clock
from dfs_core.crypto.identity import Identity, node_id_of_certificate
from dfs_core.crypto.invitation import INVITATION_SECRET_BYTES, Invitation, secret_hash, verify_redeem_proof
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import Admit, SetMember, SetPresence
from dfs_core.encoding.peer_messages import Admitted, MemberRecord, Redeem
from dfs_core.errors import InvalidInput, NotAllowed, Refused, StoreFull
from dfs_core.limits import INVITATION_EXPIRES_S_MAX, UPTIME_LOST_PART, UPTIME_SAVE_PERIOD_S
from dfs_core.model.ids import NodeId
from dfs_core.model.layout import COMES_AND_GOES
from dfs_core.model.member import Member, Role, check_right, check_role
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.log.feature_level import Levels
from dfs_core.replication.log.members import members_in, record_of
from dfs_core.store.node_state import NodeState

_log = logging.getLogger(__name__)


class TimedInvitations:
    """The open invitations. They expire by the running time of this node, which is saved while there are any. A node
    without unused invitations writes nothing.

    A change of the clock can thus not revive an invitation. All calls except `tick` block and may come from any
    thread.
    """

    def __init__(self, state: NodeState, clock: Clock) -> None:
        self._state, self._clock = state, clock
        self._started_at = self._saved_at = self._now = clock.now()
        self._saving = threading.Lock()
        self._open: frozenset[bytes] | None = None  # as of the last save; None: not known yet
        self._used: set[bytes] = set()  # the log refuses these, however much time is left

    def _elapsed(self) -> float:
        return max(0.0, self._now - self._saved_at)

    def tick(self) -> None:
        """Read the clock. Must be called in the event loop, because threads have no loop time."""
        self._now = self._clock.now()

    def issue_invitation(self, secret_hash: bytes, role: str, expires_s: float) -> None:
        """Open an invitation for `expires_s` seconds of running time."""
        with self._saving:
            if not self._needs_time():
                self._pass_time()  # it was not saved until now, and a kill must not add it to this invitation
            self._state.issue_invitation(secret_hash, role, expires_s, self._elapsed())
            self._open = None

    def invitation_role(self, secret_hash: bytes) -> str | None:
        """The role of an open invitation, or None."""
        return self._state.invitation_role(secret_hash, self._elapsed())

    def used(self, secret_hash: bytes) -> None:
        """This invitation has admitted its member."""
        self._used.add(secret_hash)

    def _needs_time(self) -> bool:
        return self._open is None or not self._open <= self._used

    async def run(self) -> None:
        """Save the running time while somebody needs it, until cancelled."""
        while True:
            await self._clock.sleep(UPTIME_SAVE_PERIOD_S)
            self.tick()
            often_s = max(UPTIME_SAVE_PERIOD_S, (self._now - self._started_at) / UPTIME_LOST_PART)
            if not self._needs_time() or self._elapsed() < often_s:
                continue
            try:
                await asyncio.to_thread(self._save)
            except StoreFull as error:  # it is saved later, with the time that passes until then
                _log.warning("the running time is not saved: %s", error)

    def _save(self) -> None:
        with self._saving:
            self._pass_time()

    def _pass_time(self) -> None:
        now = self._now  # `tick` may be called during the write
        self._state.pass_time(max(0.0, now - self._saved_at))
        self._saved_at, self._open = now, self._state.invitations()


WITNESS = "witness"  # the role in an invitation for a vault that votes and stores nothing


def _node_role(invited: str) -> Role:
    return "vault" if invited == WITNESS else check_role(invited)


class _Issue(NamedTuple):
    """What a node remembers of an invitation: whom it admits, with which right, and which operator asked for it."""

    role: str
    can: str
    asked_by: NodeId | None

    def encode(self) -> str:
        """As one text. Without limits it is the role, as in older releases."""
        return f"{self.role} {self.can} {self.asked_by or ''}" if self.can or self.asked_by else self.role

    @classmethod
    def decode(cls, text: str) -> Self:
        role, can, asked_by = (*text.split(" "), "", "")[:3]
        return cls(role, can, NodeId.parse(asked_by) if asked_by else None)


class Admission:
    """Creates invitations, and admits and removes members.

    A joining node sends the invitation's secret over a link to the inviter, whose key it has checked, with a signature
    that binds its own key to the secret. The log entry that admits it uses up the hash of the secret, so an invitation
    works once. Removing a member changes no secret: its certificate is no longer listed.
    """

    def __init__(
        self,
        context: FullContext,
        *,
        identity: Identity,
        secrets: Callable[[], ClusterSecrets],
        issued: TimedInvitations,
        addresses: Callable[[], tuple[str, ...]],
        reload: Callable[[], Awaitable[None]],
        levels: Levels,
    ) -> None:
        """`reload` applies committed changes to this node, so that callers can rely on them."""
        self._levels = levels
        self._cluster, self._consensus, self._catalog = context.cluster, context.consensus, context.catalog
        self._token, self._identity, self._secrets = context.token, identity, secrets
        self._issued, self._addresses, self._reload = issued, addresses, reload

    def tick(self) -> None:
        """Update the time for invitations. Call it in the loop before `invite` or `check` run in a thread."""
        self._issued.tick()

    def invite(
        self, role: str, expires_s: float, *, addresses: bool = True, can: str = "", asked_by: NodeId | None = None
    ) -> str:
        """Create an invitation and return its line. It survives restarts. Blocks: call it in a thread.

        Without `addresses` it is shorter, and the joining node must find this node by multicast. `can`: the right of an
        operator. `asked_by`: the operator who asked for it; once that one is removed, it is void.
        """
        if not 1 <= expires_s <= INVITATION_EXPIRES_S_MAX:
            raise InvalidInput(f"an invitation lasts 1 second to {INVITATION_EXPIRES_S_MAX / 86400:.0f} days")
        invitation = Invitation(
            addresses=self._addresses() if addresses else (),
            inviter=self._identity.node_id,
            role=_node_role(role),
            secret=self._token(INVITATION_SECRET_BYTES),
        )
        issued = _Issue(role, "" if can == "manage" else check_right(can) if can else "", asked_by)
        self._issued.issue_invitation(invitation.secret_hash, issued.encode(), expires_s)
        return invitation.to_line()

    def check(self, request: Redeem) -> tuple[MemberRecord, bytes]:
        """The member that this request would admit, and the hash of its secret. Blocks: call it in a thread.

        NotAllowed: the secret is not one of this node's open invitations, or the signature is wrong. The answer is the
        same for unknown, expired and foreign secrets.
        """
        spent = secret_hash(request.secret)
        text = self._issued.invitation_role(spent)
        issued = _Issue.decode(text) if text is not None else None
        if issued is None or (issued.asked_by is not None and not self._is_listed(issued.asked_by)):
            raise NotAllowed(advised("this invitation is not valid (any more)", ASK_AGAIN()))
        checked_role = _node_role(issued.role)
        try:
            node = verify_redeem_proof(
                request.proof,
                certificate=request.certificate,
                secret_hash=spent,
                inviter=self._identity.node_id,
                role=checked_role,
            )
        except InvalidInput as error:
            raise NotAllowed(f"the joiner's proof does not hold: {error}") from error
        assert node == node_id_of_certificate(request.certificate)
        member = Member(
            node=node,
            certificate=request.certificate,
            role=checked_role,
            zone=request.zone,
            capacity=0 if issued.role in ("operator", WITNESS) else request.capacity,
            state="joined",
            addresses=tuple(request.addresses),
            joined_at=0,
            can=check_right(issued.can or "manage"),
            invited_by=issued.asked_by,
            away_ms=0 if checked_role == "operator" else request.away_ms,
            witness=issued.role == WITNESS,
        )
        return record_of(member), spent

    def _is_listed(self, node: NodeId) -> bool:
        return any(each.node == node.digest and each.state != "removed" for each in members_in(self._catalog).members)

    async def admit(self, record: MemberRecord, spent: bytes, level: int) -> None:
        """Commit the new member and apply the change. Idempotent.

        `level`: the newest that the new node knows. NotAllowed: the secret was used, or a node is too old.
        """
        has_presence = record.away_ms > 0 or record.witness
        if has_presence:
            try:
                await self._levels.reach(COMES_AND_GOES)
            except Refused as error:
                raise NotAllowed(f"{error}{'' if record.witness else '. Or join without --away'}") from None
        outcome = await self._consensus.propose(
            Admit(self._token(16), spent, record, self._identity.node_id.digest, level)
        )
        if outcome.reason:
            raise NotAllowed(outcome.text)
        if has_presence:
            await self._consensus.propose(SetPresence(self._token(16), record.node, record.away_ms, record.witness))
        self._issued.used(spent)
        await self._reload()

    def welcome(self, record: MemberRecord) -> Admitted:
        """The answer to the new member. Reads the catalog: call it in a thread."""
        known = members_in(self._catalog)
        return Admitted(
            cluster=self._cluster.digest,
            role=record.role,
            revision=known.revision,
            copies=known.copies,
            members=known.members,
            generation=known.generation,
            generation_id=known.generation_id,
            vault_copies=known.vault_copies,
            secrets=self._secrets().encode() if record.role == "full" else b"",
        )

    async def remove(self, node: NodeId) -> None:
        """Remove a member for ever. Refused: there is no such member."""
        outcome = await self._consensus.propose(SetMember(self._token(16), node.digest, state="removed"))
        if outcome.reason:
            raise Refused(outcome.reason, outcome.text)
        await self._reload()
