"""The member list of a node, and conversions between members and their records in messages and in the catalog.

Full nodes read the list from the catalog, vaults request it from full nodes, and a new node receives it when it joins.
Only a newer revision replaces the list, so an old log or a delayed response cannot bring back a removed member.

Revisions order only the lists of one history. Two recoveries that did not know of each other begin *rival* generations
of the log, with the same number and different ids. No peer can move a node to a rival, or to an earlier generation.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import GAP
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown
from dfs_core.errors import InvalidInput
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member, check_role, check_state, decode_permission, encode_permission
from dfs_core.transport.hello import Hello

JUMP_MAX = 100 * GAP  # the largest plausible revision jump; each restore or forced quorum adds GAP


class MemberList:
    """The newest member list that this node knows. Listeners are called whenever a newer one replaces it."""

    def __init__(self, initial: MembersKnown) -> None:
        self._known = initial
        self._layout = _layout_of(initial)
        self._voters: tuple[NodeId, ...] = ()
        self._reported_voters: dict[NodeId, tuple[NodeId, ...]] = {}  # the voters that each peer last reported
        self._listeners: list[Callable[[MembersKnown], None]] = []

    @property
    def layout(self) -> Layout:
        return self._layout

    @property
    def revision(self) -> int:
        return self._known.revision

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """The current voters, for a node that does not have the log. Full nodes ask `Consensus` instead.

        A new set of voters from a peer is accepted only once most of the full nodes among the current voters report it.
        """
        return self._voters

    @property
    def known(self) -> MembersKnown:
        """The member list in the form in which it is sent to other nodes."""
        return self._known

    def listen(self, listener: Callable[[MembersKnown], None]) -> None:
        """Call `listener` with the current list now, and again with every newer list."""
        self._listeners.append(listener)
        listener(self._known)

    def offer(self, known: MembersKnown, sender: NodeId | None = None) -> bool:
        """Replace the member list if `known` has a newer revision, and return whether it was replaced.

        The voters can change without a new revision, so they are also taken from a list of the same revision. `sender`
        is the peer that sent the list, or None for a trusted source (the log, or the owner of the recovery sheet).

        A single peer cannot change the voters. Nor can it raise the revision by an implausible amount, which would make
        all correct lists look outdated. Raises InvalidInput, and keeps the current list, if `known` is malformed or has
        such a revision.
        """
        if sender is not None and self._known.revision and known.revision - self._known.revision > JUMP_MAX:
            raise InvalidInput(
                f"rejected a member list from {sender.short} with the implausible revision {known.revision}"
            )
        if sender is not None and self.refuses(known):
            return False
        if known.voters and known.revision >= self._known.revision:
            self._update_voters(tuple(sorted(map(NodeId, known.voters))), sender)
        if known.revision <= self._known.revision:
            return False
        layout = _layout_of(known)
        self._known, self._layout = known, layout
        for listener in self._listeners:
            listener(known)
        return True

    def refuses(self, known: MembersKnown) -> bool:
        """Return whether `known` is of a rival or an earlier generation of the log, whatever its revision."""
        return is_shut_out(known, by=self._known)

    def _update_voters(self, voters: tuple[NodeId, ...], sender: NodeId | None) -> None:
        if sender is not None:
            self._reported_voters[sender] = voters
            deciding = [each for each in self._voters if (member := self.member(each)) and member.holds_secrets]
            if deciding and 2 * sum(self._reported_voters.get(each) == voters for each in deciding) <= len(deciding):
                return
        self._voters = voters

    def member(self, node: NodeId) -> Member | None:
        return self._layout.member(node)


def is_shut_out(known: MembersKnown, *, by: MembersKnown | Hello) -> bool:
    """Return whether a node with the list or the handshake `by` follows a rival of `known`, or a later generation."""
    if known.generation == by.generation:
        return known.generation_id != by.generation_id
    return known.generation < by.generation


def is_restored(known: MembersKnown) -> bool:
    """Return whether all full nodes are from this generation of the log: after a restore, but no forced quorum."""
    began_at = known.revision // GAP * GAP
    full = (record for record in known.members if record.role == "full" and record.state != "removed")
    return known.generation > 0 and all(record.joined_at >= began_at for record in full)


def member_of(record: MemberRecord) -> Member:
    """Convert a record from a message or the catalog to a Member. Raises InvalidInput if the record is malformed."""
    can, is_limited = decode_permission(record.can)
    return Member(
        node=NodeId(record.node),
        certificate=record.certificate,
        role=check_role(record.role),
        zone=record.zone,
        capacity=record.capacity,
        state=check_state(record.state),
        addresses=tuple(record.addresses),
        joined_at=record.joined_at,
        can=can,
        invited_by=NodeId(record.invited_by) if record.invited_by else None,
        away_ms=record.away_ms,
        witness=record.witness,
        is_limited=is_limited,
    )


def record_of(member: Member) -> MemberRecord:
    """Convert a Member to the record that is used in messages and in the catalog."""
    return MemberRecord(
        node=member.node.digest,
        certificate=member.certificate,
        role=member.role,
        zone=member.zone,
        capacity=member.capacity,
        state=member.state,
        addresses=list(member.addresses),
        joined_at=member.joined_at,
        can=encode_permission(member.can, is_limited=member.is_limited),
        invited_by=member.invited_by.digest if member.invited_by else b"",
        away_ms=member.away_ms,
        witness=member.witness,
    )


def known_members(
    revision: int,
    copies: int,
    members: Sequence[Member],
    generation: tuple[int, bytes] = (0, b""),
    vault_copies: int = 0,
    placement_groups: bool = False,
) -> MembersKnown:
    """Build the message that carries a member list to other nodes."""
    number, id_ = generation
    return MembersKnown(
        revision,
        copies,
        [record_of(member) for member in members],
        generation=number,
        generation_id=id_,
        vault_copies=vault_copies,
        placement_groups=placement_groups,
    )


def members_in(catalog: CatalogReader) -> MembersKnown:
    """Read the current member list from the catalog. Does blocking I/O."""
    layout, log = catalog.layout(), catalog.generation()
    generation = log.number, log.generation_id
    return known_members(
        layout.revision, layout.copies, layout.members, generation, layout.vault_copies, layout.placement_groups
    )


def _layout_of(known: MembersKnown) -> Layout:
    members = tuple(member_of(record) for record in known.members)
    return Layout(known.revision, members, known.copies, known.vault_copies, known.placement_groups)
