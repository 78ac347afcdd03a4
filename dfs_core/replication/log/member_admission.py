"""Cluster membership changes: create invitations, admit the nodes that redeem them, and remove members.

A rotation of the secret and the report of a theft end all invitations. Only its inviter knows an invitation, and may be
offline then. So the log records each such *end*, and an invitation is valid only while the end that preceded it is
still the latest one. No clock is involved.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple, Self
from urllib.parse import quote, unquote

from dfs_core.catalog.schema import END_OF_INVITATIONS
from dfs_core.clock import Clock
from dfs_core.crypto.identity import Identity, node_id_of_certificate
from dfs_core.crypto.invitation import (
    AUTOLOCK_SUFFIX,
    CLUSTER_LOCK_SUFFIX,
    INVITATION_SECRET_BYTES,
    Invitation,
    secret_hash,
    verify_redeem_proof,
)
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import Admit, GrantFolders, SetMember, SetPresence
from dfs_core.encoding.peer_messages import Admitted, MemberRecord, Redeem
from dfs_core.errors import InvalidInput, NotAllowed, Refused, StoreFull
from dfs_core.limits import INVITATION_EXPIRES_S_MAX, UPTIME_LOST_PART, UPTIME_SAVE_PERIOD_S
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import (
    Member,
    Role,
    check_permission,
    check_role,
    decode_permission,
    encode_permission,
)
from dfs_core.problems.advice import GET_NEW_INVITATION, explained
from dfs_core.replication.log.copies_guard import protect_only_copy, second_node_refusal
from dfs_core.replication.log.member_list import member_of, members_in, record_of
from dfs_core.replication.log.node_context import FullContext
from dfs_core.store.node_state import NodeState

_log = logging.getLogger(__name__)


class TimedInvitations:
    """The open invitations of this node, which expire by the node's running time instead of the wall clock.

    Setting the clock therefore cannot revive an invitation. The running time is saved periodically, but only while
    there are unused invitations. The synchronous methods, except `tick` and `mark_used`, do blocking I/O and may be
    called from any thread.
    """

    def __init__(self, state: NodeState, clock: Clock) -> None:
        self._state, self._clock = state, clock
        self._started_at = self._saved_at = self._now = clock.now()
        self._saving = threading.Lock()
        self._open: frozenset[bytes] | None = None  # secret hashes as of the last save; None if not known yet
        self._used: set[bytes] = set()  # the log rejects these, even if they have not expired

    def _elapsed(self) -> float:
        return max(0.0, self._now - self._saved_at)

    def tick(self) -> None:
        """Update the cached current time. Call it in the event loop, because other threads cannot read the loop's
        clock.
        """
        self._now = self._clock.now()

    def issue_invitation(self, secret_hash: bytes, role: str, expires_s: float) -> None:
        """Record a new invitation that expires after this node has run for another `expires_s` seconds."""
        with self._saving:
            if not self._needs_time():
                self._add_running_time()  # save the idle time now, or a crash would extend this invitation by it
            self._state.issue_invitation(secret_hash, role, expires_s, self._elapsed())
            self._open = None

    def invitation_role(self, secret_hash: bytes) -> str | None:
        """Return the role that the invitation with this secret grants, or None if it is unknown or expired."""
        return self._state.invitation_role(secret_hash, self._elapsed())

    def is_open(self, secret_hash: bytes) -> bool:
        return secret_hash not in self._used and self.invitation_role(secret_hash) is not None

    def secret_hashes(self) -> frozenset[bytes]:
        """Return the hashes of the saved invitations, which may be used or expired."""
        return self._state.invitations()

    def mark_used(self, secret_hash: bytes) -> None:
        """Record that an invitation was redeemed, so that its expiry no longer needs to be tracked."""
        self._used.add(secret_hash)

    def _needs_time(self) -> bool:
        return self._open is None or not self._open <= self._used

    async def run(self) -> None:
        """Save the node's running time periodically while there are unused invitations. Runs until cancelled."""
        while True:
            await self._clock.sleep(UPTIME_SAVE_PERIOD_S)
            self.tick()
            interval_s = max(UPTIME_SAVE_PERIOD_S, (self._now - self._started_at) / UPTIME_LOST_PART)
            if not self._needs_time() or self._elapsed() < interval_s:
                continue
            try:
                await asyncio.to_thread(self._save)
            except StoreFull as error:  # the next save includes this interval
                _log.warning("cannot save this node's running time, by which invitations expire: %s", error)

    def _save(self) -> None:
        with self._saving:
            self._add_running_time()

    def _add_running_time(self) -> None:
        now = self._now  # `tick` may be called during the write
        self._state.add_running_time(max(0.0, now - self._saved_at))
        self._saved_at, self._open = now, self._state.invitations()


WITNESS = "witness"  # the invitation role of a witness: a vault that votes and stores no chunks


def _node_role(invited: str) -> Role:
    return "vault" if invited == WITNESS else check_role(invited)


class _InvitationTerms(NamedTuple):
    """What an invitation grants, as stored by the inviting node.

    `can` is the permission of an invited operator (`encode_permission`), and `folders` are those to which it is
    limited. `asked_by` is the operator that requested the invitation.
    `last_end` is the result of `CatalogReader.last_end_of_invitations` when it was created.
    """

    role: str
    can: str
    asked_by: NodeId | None
    last_end: int
    folders: Sequence[str] = ()

    def encode(self) -> str:
        """Return the terms as one string. Empty ones at its end are left out, which is the format of older releases."""
        folders = " ".join(map(quote, self.folders))
        return f"{self.role} {self.can} {self.asked_by or ''} {self.last_end or ''} {folders}".rstrip()

    @classmethod
    def decode(cls, text: str) -> Self:
        words = text.split(" ")
        role, can, asked_by, last_end = (*words, "", "", "")[:4]
        folders = [unquote(word) for word in words[4:]]
        return cls(role, can, NodeId.parse(asked_by) if asked_by else None, int(last_end or 0), folders)


def _invalid() -> NotAllowed:
    return NotAllowed(explained("this invitation is invalid or has expired", GET_NEW_INVITATION()))


def _ended() -> NotAllowed:
    problem = (
        "this invitation is invalid, because the cluster has rotated its secret or had a theft since, or because the"
        " inviting node has been upgraded from 0.15.0 or earlier"
    )
    return NotAllowed(explained(problem, GET_NEW_INVITATION()))


class Admission:
    """Creates invitations, and admits and removes members.

    A joining node connects to the inviter and verifies its key. It then sends the invitation's secret, with a signature
    that binds the joiner's own key to that secret. The log entry that admits the node marks the hash of the secret as
    spent, so an invitation works only once. Removing a member changes no secret; it only takes the member's certificate
    off the member list.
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
        has_autolock: bool = False,
    ) -> None:
        """Create the component that invites, admits and removes members.

        `reload` refreshes this node's member list. It is awaited after each admission or removal, so that the list is
        up to date when the call returns.
        """
        self._context, self._has_autolock = context, has_autolock
        self._cluster, self._consensus, self._catalog = context.cluster, context.consensus, context.catalog
        self._token, self._identity, self._secrets = context.token, identity, secrets
        self._issued, self._addresses, self._reload = issued, addresses, reload

    def tick(self) -> None:
        """Update the clock against which invitations expire. Call it in the event loop before `invite` or `check`."""
        self._issued.tick()

    async def prepare_to_invite(self) -> None:
        """Catch up with the log if possible, or an end that this node has yet to apply would end the new invitation."""
        await self._consensus.catch_up()
        self.tick()

    def invite(
        self,
        role: str,
        expires_s: float,
        *,
        addresses: bool = True,
        can: str = "",
        folders: Sequence[str] = (),
        asked_by: NodeId | None = None,
    ) -> str:
        """Create an invitation and return its text. It stays valid across restarts. Does blocking I/O.

        If `addresses` is false, the text is shorter, and the joining node must find this node by multicast. `can` is
        the permission of an invited operator, and `folders` limit it. `asked_by` is the operator that requested the
        invitation; removing that operator revokes it.
        """
        if not 1 <= expires_s <= INVITATION_EXPIRES_S_MAX:
            raise InvalidInput(
                f"an invitation must be valid for 1 second to {INVITATION_EXPIRES_S_MAX / 86400:.0f} days"
            )
        flag = self._lock_suffix() if role == "full" else b""
        invitation = Invitation(
            addresses=self._addresses() if addresses else (),
            inviter=self._identity.node_id,
            role=_node_role(role),
            secret=self._token(INVITATION_SECRET_BYTES - len(flag)) + flag,
        )
        permission = encode_permission(check_permission(can or "manage"), is_limited=bool(folders))
        issued = _InvitationTerms(role, permission, asked_by, self._catalog.last_end_of_invitations(), folders)
        self._issued.issue_invitation(invitation.secret_hash, issued.encode(), expires_s)
        return invitation.to_line()

    def _lock_suffix(self) -> bytes:
        if self._catalog.cluster_lock().state == "locked":
            return CLUSTER_LOCK_SUFFIX
        return AUTOLOCK_SUFFIX if self._has_autolock else b""

    def check_open(self, secret: bytes) -> None:
        """Raise NotAllowed unless `secret` is that of an open invitation of this node. Does blocking I/O."""
        if not self._issued.is_open(secret_hash(secret)):
            raise _invalid()
        self._valid_terms(secret_hash(secret))

    def open_roles(self) -> list[str]:
        """Return the role of each invitation of this node with which a machine can still join. Does blocking I/O."""
        roles = []
        for each in self._issued.secret_hashes():
            if not self._catalog.is_spent(each):
                with suppress(NotAllowed):
                    roles.append(self._valid_terms(each).role)
        return sorted(roles)

    def _valid_terms(self, spent: bytes) -> _InvitationTerms:
        """Return the terms of the invitation with this hash. Raises NotAllowed if it is invalid. Does blocking I/O."""
        text = self._issued.invitation_role(spent)
        issued = _InvitationTerms.decode(text) if text is not None else None
        if issued is None or (issued.asked_by is not None and not self._is_listed(issued.asked_by)):
            raise _invalid()
        if self._has_ended(issued):
            raise _ended()
        return issued

    def _has_ended(self, issued: _InvitationTerms) -> bool:
        return issued.last_end != self._catalog.last_end_of_invitations()

    def check(self, request: Redeem) -> tuple[MemberRecord, bytes]:
        """Validate a join request. Return the member to admit and the hash of the invitation secret. Does blocking I/O.

        Raises NotAllowed if the secret does not belong to an open invitation of this node, or if the signature is
        wrong. The error is the same for unknown secrets, expired secrets and secrets that another node issued.
        """
        spent = secret_hash(request.secret)
        issued = self._valid_terms(spent)
        if request.cluster not in (b"", self._cluster.digest):
            raise NotAllowed(
                "this invitation is from another cluster than the data directory: ask a node of the directory's cluster"
                " for one, or run 'dfs-core join' with a new data directory"
            )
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
            raise NotAllowed(f"the joining node's signature for the invitation is invalid: {error}") from error
        assert node == node_id_of_certificate(request.certificate)
        can, is_limited = decode_permission(issued.can)
        member = Member(
            node=node,
            certificate=request.certificate,
            role=checked_role,
            zone=request.zone,
            capacity=0 if issued.role in ("operator", WITNESS) else request.capacity,
            state="joined",
            addresses=tuple(request.addresses),
            joined_at=0,
            can=can,
            invited_by=issued.asked_by,
            away_ms=0 if checked_role == "operator" else request.away_ms,
            witness=issued.role == WITNESS,
            is_limited=is_limited,
        )
        return record_of(member), spent

    def _is_listed(self, node: NodeId) -> bool:
        return any(each.node == node.digest and each.state != "removed" for each in members_in(self._catalog).members)

    async def admit(self, record: MemberRecord, spent: bytes, level: int, room: int | None = None) -> None:
        """Commit the new member to the log and refresh this node's member list. Idempotent.

        `spent` is the hash of the invitation secret, and `level` is the highest feature level that the new node
        supports. `room` is as in `Redeem`. Raises NotAllowed if the invitation was already used or has ended, if the
        new node does not support the cluster's level, or if it is unfit for a second copy that it would have to hold.
        """
        if not await self._consensus.catch_up(patient=True):
            raise self._consensus.no_majority()
        issued = await asyncio.to_thread(self._valid_terms, spent)
        await self._protect_only_copy(record, spent, room)
        has_presence = record.away_ms > 0 or record.witness
        outcome = await self._consensus.propose(
            Admit(self._token(16), spent, record, self._identity.node_id.digest, level)
        )
        if outcome.reason:
            refusal = NotAllowed(outcome.text)
            refusal.is_removed = outcome.reason == "removed"
            raise refusal
        if await asyncio.to_thread(self._has_ended, issued):  # an end has overtaken the admission in the log
            await self.remove(NodeId(record.node))
            raise _ended()
        if has_presence:
            await self._consensus.propose(SetPresence(self._token(16), record.node, record.away_ms, record.witness))
        if issued.folders:  # until now, the operator had no folder at all
            await self.grant_folders(NodeId(record.node), issued.folders)
        self._issued.mark_used(spent)
        await self._reload()

    async def grant_folders(self, operator: NodeId, folders: Sequence[str]) -> None:
        """Add to the folders of a limited operator. Raises Refused if it is none, or would have too many."""
        outcome = await self._consensus.propose(GrantFolders(self._token(16), operator.digest, list(folders)))
        if outcome.reason:
            raise Refused(outcome.reason, outcome.text)
        await self._reload()

    async def _protect_only_copy(self, record: MemberRecord, spent: bytes, room: int | None) -> None:
        before = await asyncio.to_thread(self._catalog.layout)
        is_spent = await asyncio.to_thread(self._catalog.is_spent, spent)
        if is_spent or before.member(NodeId(record.node)):
            return  # the log admits nobody new
        after = replace(before, members=(*before.members, member_of(record)))
        if refusal := await second_node_refusal(self._context, before, after, room):
            raise refusal
        await protect_only_copy(self._context, before, after)

    def welcome(self, record: MemberRecord) -> Admitted:
        """Build the reply to a newly admitted member: the member list and, for a full node, the secrets.

        Does blocking I/O.
        """
        known, lock = members_in(self._catalog), self._catalog.cluster_lock()
        confirmed = max((each.number for each in self._catalog.secret_epochs() if each.confirmed), default=0)
        return Admitted(
            cluster=self._cluster.digest,
            role=record.role,
            revision=known.revision,
            copies=known.copies,
            members=known.members,
            generation=known.generation,
            generation_id=known.generation_id,
            vault_copies=known.vault_copies,
            placement_groups=known.placement_groups,
            secrets=self._secrets().encode() if record.role == "full" else b"",
            confirmed_epoch=lock.epoch if lock.state == "locked" else confirmed,
        )

    async def end_invitations(self) -> None:
        """End the invitations of all nodes, also of those that are offline.

        The command admits this node again with a made-up invitation, which changes nothing but the list of spent ones.
        """
        me = (await asyncio.to_thread(self._catalog.layout)).member(self._identity.node_id)
        assert me is not None, "a node that has caught up is in its catalog"
        end = Admit(self._token(16), END_OF_INVITATIONS + self._token(16), record_of(me), me.node.digest, FEATURE_LEVEL)
        outcome = await self._consensus.propose(end)
        if outcome.reason:
            raise Refused(outcome.reason, outcome.text)

    async def remove(self, node: NodeId) -> None:
        """Remove a member from the cluster permanently. Raises Refused if there is no such member."""
        outcome = await self._consensus.propose(SetMember(self._token(16), node.digest, state="removed"))
        if outcome.reason:
            raise Refused(outcome.reason, outcome.text)
        await self._reload()
