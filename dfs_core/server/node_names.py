"""Node names: announce this node's name, remember the names of other members, and show names in place of ids.

Each node owns its name. Names are not in the log. Instead, signed name records are sent along with addresses
(`ShareAddresses`) and saved, so that an offline node keeps its name. Code that writes messages, logs and events refers
to a node by its short id, and `NameRegistry.in_text` substitutes the name when the text leaves the node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from functools import lru_cache
from pathlib import Path

import msgspec

from dfs_core.crypto.identity import Identity
from dfs_core.crypto.signed_node_names import NameRecord
from dfs_core.encoding.admin_messages import RenameNode
from dfs_core.encoding.peer_messages import MembersKnown, TakeName
from dfs_core.errors import InvalidInput, PeerUnreachable, Refused
from dfs_core.limits import NODE_NAME_BYTES_MAX, REQUEST_TIMEOUT_S
from dfs_core.model.ids import SHORT_HEX, NodeId
from dfs_core.model.members.node_names import (
    check_name,
    clean_name,
    folded,
    labels_of,
    no_match_error,
    own_name,
    resolve_node,
)
from dfs_core.problems.advice import with_labels
from dfs_core.replication.log.member_list import MemberList
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.config import NodeConfig
from dfs_core.server.dispatch import answers
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange

NAMES_NAME = "names"  # in state.sqlite: the newest record of each other node
CHOSEN_NAME = "name"  # in state.sqlite: the name that 'dfs-core rename' gave this node

RECORDS_MAX = 1024  # counts members, and keys that may still become members
_RECORD_BYTES_MAX = NODE_NAME_BYTES_MAX + 256  # more than any valid record has; limits the memory of the cache

SEQUENCES_PER_INCARNATION = 1 << 20  # each start has its own range of sequence numbers, so no counter is saved


@lru_cache(maxsize=RECORDS_MAX)
def _verified(data: bytes) -> NameRecord | None:
    """Return the record in `data`, or None if it is invalid. Every peer sends all records; each is verified once."""
    try:
        return NameRecord.decode(data)
    except InvalidInput:
        return None


class NameRegistry:
    """Keeps the newest signed name record of every member, and derives a unique display label for each."""

    def __init__(self, members: MemberList | None = None, saved: Sequence[bytes] = ()) -> None:
        """`saved` are the encoded name records that were read from disk."""
        self._members = members
        self._records: dict[NodeId, NameRecord] = {}
        self._own: NameRecord | None = None
        self._signed_count = 0  # since the start
        self._labels: dict[str, str] = {}  # by short id
        self._labels_revision = -1  # the revision of the member list that the labels were computed for
        self._members_at_start = frozenset(self._listed())
        for record in saved:
            self.receive(record)

    def sign_own(self, identity: Identity, name: str, boot: int) -> None:
        """Sign a new name record for this node. It supersedes all earlier records of this node.

        `boot` is the node's incarnation number, which increases with every start.
        """
        self._own = NameRecord.signed(identity, name, boot * SEQUENCES_PER_INCARNATION + self._signed_count)
        self._signed_count += 1
        self._keep(self._own)

    @property
    def own(self) -> bytes:
        """This node's encoded name record, or empty bytes if it has not been signed yet."""
        return self._own.encoded if self._own else b""

    def receive(self, data: bytes) -> bool:
        """Accept an encoded name record if its signature is valid and it is newer than the known one.

        Returns whether a name changed. Never raises.
        """
        record = _verified(data) if len(data) <= _RECORD_BYTES_MAX else None
        if record is None:
            return False
        if self._own is not None and record.node == self._own.node:
            return False  # this node is the only source of its own name
        previous = self._records.get(record.node)
        if previous is None and len(self._records) >= RECORDS_MAX:
            return False  # there is no room for another node
        if previous is not None and record.sequence <= previous.sequence:
            return False  # a repeated or outdated record
        self._keep(record)
        return previous is None or previous.name != record.name

    def _keep(self, record: NameRecord) -> None:
        self._records[record.node] = record
        self._labels_revision = -1

    def to_share(self) -> list[bytes]:
        """Return the encoded name records of all members, including this node, for a peer that has just connected."""
        return [self._records[node].encoded for node in self._listed() if node in self._records]

    def to_save(self) -> list[bytes]:
        """Return all encoded name records, for `names_document`."""
        return [record.encoded for record in self._records.values()]

    def knows(self, node: NodeId) -> bool:
        """Return whether `node` has announced a name, even an empty one. Releases without node names announce none."""
        return node in self._records

    def is_joining(self, node: NodeId) -> bool:
        """Return whether `node` was admitted while this node runs, and has neither connected nor been marked out since.

        A request to join has a record with the sequence number 0, which the first start replaces. The saved record of
        an older member may still have that number.
        """
        member = self._members.member(node) if self._members else None
        if member is None or member.state != "joined" or node in self._members_at_start:
            return False
        return node in self._records and self._records[node].sequence == 0

    def is_operator(self, node: NodeId) -> bool:
        """Return whether `node` is an operator, that is, a member that runs no node."""
        member = self._members.member(node) if self._members else None
        return member is not None and member.role == "operator"

    def label(self, node: NodeId) -> str:
        """Return the display label of `node`: its name, with an id suffix if that is ambiguous, or else its short
        id.
        """
        return self._by_short().get(node.short, node.short)

    def with_name(self, name: str) -> list[NodeId]:
        """Return the members that have this name."""
        return [node for node in self._listed() if node in self._records and folded(self._name(node)) == folded(name)]

    def is_shared(self, node: NodeId) -> bool:
        """Return whether another member has the name of `node`."""
        return bool(name := self._name(node)) and len(self.with_name(name)) > 1

    def resolve(self, text: str) -> NodeId:
        """Return the member that `text` refers to, by name or by id prefix.

        Raises InvalidInput if no member matches, or more than one.
        """
        matching = self.matching(text)
        if not matching:
            raise InvalidInput(f"{self.no_match_error(text)}; 'dfs-core peers' lists the nodes")
        if len(matching) > 1:
            which = ", ".join(f"{self.label(node)} ({str(node)[: 2 * SHORT_HEX]})" for node in matching)
            raise InvalidInput(f"{text!r} matches {len(matching)} members: {which}; enter more of the name or id")
        return matching[0]

    def removed(self) -> list[tuple[str, str]]:
        """Return the id and a label of each removed member."""
        members = self._members.layout.members if self._members else ()
        return [*self.labels_among(each.node for each in members if not each.listed).items()]

    def labels_among(self, nodes: Iterable[NodeId]) -> dict[str, str]:
        """Return a label that is unique among `nodes` for each of them, by id. They need not be members."""
        return {str(node): label for node, label in labels_of({each: self._name(each) for each in nodes}).items()}

    def _name(self, node: NodeId) -> str:
        return clean_name(self._records[node].name) if node in self._records else ""

    def matching(self, text: str) -> list[NodeId]:
        """Return the members, including operators, that match `text` by name or by id prefix."""
        return [NodeId.parse(node) for node in resolve_node(text, self._labelled())]

    def no_match_error(self, text: str) -> str:
        """Return the error text for a `text` that matches no member."""
        return no_match_error(text, self._labelled())

    def in_text(self, text: str) -> str:
        """Return `text` with the ids of members replaced by their labels."""
        return with_labels(text, self._by_short().get)

    def _by_short(self) -> dict[str, str]:
        revision = self._members.revision if self._members else 0
        if self._labels_revision != revision:
            self._labels_revision = revision  # first, so that a name which arrives while a thread is here resets it
            labels = labels_of({node: self._name(node) for node in self._listed()})
            self._labels = {node.short: label for node, label in labels.items()}
        return self._labels

    def _labelled(self) -> list[tuple[str, str]]:
        return [(str(node), self.label(node)) for node in self._listed()]

    def _listed(self) -> list[NodeId]:
        return [member.node for member in self._members.layout.members if member.listed] if self._members else []


class _NameOverride(msgspec.Struct, frozen=True, array_like=True):
    name: str
    instead_of: str  # the setting `name` at the time of the renaming


class NamesApi:
    """Handles requests to rename a node, on full nodes and on vaults."""

    def __init__(
        self,
        context: NodeContext,
        *,
        identity: Identity,
        names: NameRegistry,
        state: NodeState,
        config: NodeConfig,
        boot: int,
        broadcast: Callable[[bytes], None],
    ) -> None:
        """`broadcast(record)` sends a name record to all peers."""
        self._peers = context.peers
        self._events = context.events
        self._changes = context.changes
        self._identity = identity
        self._names = names
        self._state = state
        self._boot = boot
        self._configured = config.name
        self._broadcast = broadcast

    @answers(RenameNode)
    async def _rename(self, exchange: Exchange, request: RenameNode) -> None:
        name = check_name(request.name)
        node = self._names.resolve(request.node)
        if self._names.is_operator(node):
            raise Refused(
                "operator",
                f"cannot rename {node.short}: it is an operator, and its name is set by 'dfs-core join --name'",
            )
        others = [other for other in self._names.with_name(name) if other != node]
        if others:
            raise Refused("taken", f"another member is called {name!r}: choose another name")
        if node == self._identity.node_id:
            await self._set_own_name(name)
        elif not self._names.knows(node):
            raise Refused("old", f"cannot rename {node.short}: it has never started; start it")
        else:
            try:
                await self._peers.call(node, TakeName(name), timeout_s=REQUEST_TIMEOUT_S)
            except PeerUnreachable as error:
                raise PeerUnreachable(
                    str(node), f"{error.reason}. A node can only be renamed while it is running"
                ) from error

    @answers(TakeName)
    async def _take_name(self, exchange: Exchange, request: TakeName) -> None:
        await self._set_own_name(check_name(request.name))

    async def _set_own_name(self, name: str) -> None:
        before = self._names.label(self._identity.node_id)
        await asyncio.to_thread(choose_name, self._state, name, self._configured)
        self._names.sign_own(self._identity, name, self._boot)
        self._broadcast(self._names.own)
        self._changes.notify()  # a leader then records the name in the catalog
        self._events.record("info", f"{before} was renamed to {name}")


def saved_names(data_dir: Path, known: MembersKnown) -> NameRegistry:
    """Load the names of the members from the data directory of a stopped node. Does blocking I/O."""
    with closing(NodeState(data_dir / "state.sqlite")) as state:
        return NameRegistry(MemberList(known), saved_name_records(state))


def names_document(state: NodeState) -> SavedDocument[list[bytes]]:
    """Return the document in which a node saves the encoded name records."""
    return SavedDocument(state, NAMES_NAME, list[bytes])


def saved_name_records(state: NodeState) -> list[bytes]:
    """Return the encoded name records that are saved in state.sqlite. Does blocking I/O."""
    return names_document(state).load() or []


def _saved_override(state: NodeState) -> SavedDocument[_NameOverride]:
    return SavedDocument(state, CHOSEN_NAME, _NameOverride, refuse_empty=True)


def choose_name(state: NodeState, name: str, configured: str) -> None:
    """Save the name that `dfs-core rename` has given this node. Does blocking I/O.

    `configured` is the current value of the setting `name`. The saved name overrides that setting until the setting is
    changed.
    """
    _saved_override(state).save(_NameOverride(name, configured))


def name_at_start(state: NodeState, configured: str, host: str) -> str:
    """Return the name that this node starts with. Does blocking I/O.

    That is the name from `dfs-core rename` or the setting `name`, whichever changed last, and otherwise the host name.
    """
    chosen = _saved_override(state).load()
    if chosen is not None and chosen.instead_of == configured:
        return chosen.name
    return own_name(configured, host)
