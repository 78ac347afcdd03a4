"""The names of the members: announcing this node's own, keeping those of others, and putting them into texts.

A name belongs to its node and is no part of the log, so nodes of older releases are not disturbed by it. Signed records
travel with the addresses (`ShareAddresses`) and are saved, so that a machine that is off keeps its name. Code that
writes messages, logs and events names a node by its short id; `NameBook.in_text` replaces it where the text leaves the
node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

import msgspec

from dfs_core.crypto.identity import Identity
from dfs_core.crypto.signed_names import NameRecord
from dfs_core.encoding.admin_messages import RenameNode
from dfs_core.encoding.peer_messages import MembersKnown, TakeName
from dfs_core.errors import InvalidInput, PeerUnreachable, Refused
from dfs_core.limits import REQUEST_TIMEOUT_S
from dfs_core.model.ids import SHORT_HEX, NodeId
from dfs_core.model.node_names import (
    check_name,
    clean_name,
    folded,
    labels_of,
    meant,
    own_name,
    why_nobody,
    with_labels,
)
from dfs_core.replication.log.context import NodeContext
from dfs_core.replication.log.members import MemberList
from dfs_core.server.api.dispatch import answers
from dfs_core.server.config import NodeConfig
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange

NAMES_NAME = "names"  # in state.sqlite: the newest record of each other node
CHOSEN_NAME = "name"  # in state.sqlite: the name that 'dfs-core rename' gave this node

RECORDS_MAX = 1024  # of members and of keys that may become members

SEQUENCES_A_BOOT = 1 << 20


class NameBook:
    """The newest signed name of every member, and the labels that follow from them."""

    def __init__(self, members: MemberList | None = None, kept: Sequence[bytes] = ()) -> None:
        """`kept`: the records that were read from disk."""
        self._members = members
        self._records: dict[NodeId, NameRecord] = {}
        self._own: NameRecord | None = None
        self._signed = 0
        self._labels: dict[str, str] = {}  # by short id
        self._labels_of = -1  # revision of the member list that they are of
        for record in kept:
            self.receive(record)

    def sign_own(self, identity: Identity, name: str, boot: int) -> None:
        """Make a new record for this node. It outranks earlier ones of this start and of earlier starts."""
        self._own = NameRecord.signed(identity, name, boot * SEQUENCES_A_BOOT + self._signed)
        self._signed += 1
        self._keep(self._own)

    @property
    def own(self) -> bytes:
        """This node's own record, encoded; empty before there is one."""
        return self._own.encoded if self._own else b""

    def receive(self, data: bytes) -> bool:
        """Take over a record if it is genuine and newer. True: a name has changed. Never raises."""
        if any(record.encoded == data for record in self._records.values()):  # cheaper than its signature
            return False
        try:
            record = NameRecord.decode(data)
        except InvalidInput:
            return False
        known = self._records.get(record.node)
        if self._own is not None and record.node == self._own.node:
            return False  # only this node makes records of itself
        if known.sequence >= record.sequence if known else len(self._records) >= RECORDS_MAX:
            return False
        self._keep(record)
        return known is None or known.name != record.name

    def _keep(self, record: NameRecord) -> None:
        self._records[record.node] = record
        self._labels_of = -1

    def to_share(self) -> list[bytes]:
        """The records of this node and of all members, for a peer that has just connected."""
        return [self._records[node].encoded for node in self._listed() if node in self._records]

    def to_save(self) -> bytes:
        """The records of all nodes as a document."""
        return msgspec.msgpack.encode([record.encoded for record in self._records.values()])

    def knows(self, node: NodeId) -> bool:
        """Whether `node` has announced a name, which may be empty: releases without names announce none."""
        return node in self._records

    def is_operator(self, node: NodeId) -> bool:
        """Whether this member runs no node."""
        member = self._members.member(node) if self._members else None
        return member is not None and member.role == "operator"

    def label(self, node: NodeId) -> str:
        """What people call this node: its name if it has one that is its alone."""
        return self._by_short().get(node.short, node.short)

    def called(self, name: str) -> list[NodeId]:
        """The listed members with this name."""
        return [node for node in self._listed() if node in self._records and folded(self._name(node)) == folded(name)]

    def one(self, text: str) -> NodeId:
        """The one member that `text` means. InvalidInput: there is none, or several."""
        matching = self.meant(text)
        if not matching:
            raise InvalidInput(f"{self.why_nobody(text)}; 'dfs-core peers' lists the nodes")
        if len(matching) > 1:
            which = ", ".join(f"{self.label(node)} ({str(node)[: 2 * SHORT_HEX]})" for node in matching)
            raise InvalidInput(f"{text!r} may mean {len(matching)} members: {which}; enter more of the name or id")
        return matching[0]

    def _name(self, node: NodeId) -> str:
        return clean_name(self._records[node].name) if node in self._records else ""

    def meant(self, text: str) -> list[NodeId]:
        """The listed members, operators included, that `text` may mean: a name or the beginning of an id."""
        return [NodeId.parse(node) for node in meant(text, self._labelled())]

    def why_nobody(self, text: str) -> str:
        """Why `text` means no member."""
        return why_nobody(text, self._labelled())

    def in_text(self, text: str) -> str:
        """`text` with the labels of members instead of their ids."""
        return with_labels(text, self._by_short().get)

    def _by_short(self) -> dict[str, str]:
        revision = self._members.revision if self._members else 0
        if self._labels_of != revision:
            labels = labels_of({node: self._name(node) for node in self._listed()})
            self._labels = {node.short: label for node, label in labels.items()}
            self._labels_of = revision
        return self._labels

    def _labelled(self) -> list[tuple[str, str]]:
        return [(str(node), self.label(node)) for node in self._listed()]

    def _listed(self) -> list[NodeId]:
        return [member.node for member in self._members.layout.members if member.listed] if self._members else []


class _Chosen(msgspec.Struct, frozen=True, array_like=True):
    name: str
    instead_of: str


class NamesApi:
    """Handlers that rename nodes, on vaults too."""

    def __init__(
        self,
        context: NodeContext,
        *,
        identity: Identity,
        names: NameBook,
        state: NodeState,
        config: NodeConfig,
        boot: int,
        spread: Callable[[bytes], None],
    ) -> None:
        """`spread` tells all peers a name record."""
        self._peers, self._events, self._identity = context.peers, context.events, identity
        self._names, self._state, self._boot = names, state, boot
        self._configured, self._spread = config.name, spread

    @answers(RenameNode)
    async def _rename(self, exchange: Exchange, request: RenameNode) -> None:
        name = check_name(request.name)
        node = self._names.one(request.node)
        if self._names.is_operator(node):
            raise Refused("operator", f"{node.short} is an operator, whose name is given with 'dfs-core join --name'")
        others = [other for other in self._names.called(name) if other != node]
        if others:
            raise Refused("taken", f"another member is called {name!r}: choose another name")
        if node == self._identity.node_id:
            await self._take(name)
        elif not self._names.knows(node):
            raise Refused(
                "old", f"{node.short} runs a dfs without names, or has not run yet: upgrade or start it first"
            )
        else:
            try:
                await self._peers.call(node, TakeName(name), timeout_s=REQUEST_TIMEOUT_S)
            except PeerUnreachable as error:
                raise PeerUnreachable(
                    str(node), f"{error.reason}. A node keeps its own name: rename it while it runs"
                ) from error

    @answers(TakeName)
    async def _take_name(self, exchange: Exchange, request: TakeName) -> None:
        await self._take(check_name(request.name))

    async def _take(self, name: str) -> None:
        before = self._names.label(self._identity.node_id)
        await asyncio.to_thread(choose_name, self._state, name, self._configured)
        self._names.sign_own(self._identity, name, self._boot)
        self._spread(self._names.own)
        self._events.record("info", f"{before} is called {name} from now on")


def saved_names(folder: Path, known: MembersKnown) -> NameBook:
    """The names of the members, from the folder of a node that is not running. Blocks."""
    with closing(NodeState(folder / "state.sqlite")) as state:
        return NameBook(MemberList(known), kept_names(state))


def kept_names(state: NodeState) -> list[bytes]:
    """The saved records of other nodes. Blocks."""
    return msgspec.msgpack.decode(state.get(NAMES_NAME) or b"\x90", type=list[bytes])


def choose_name(state: NodeState, name: str, configured: str) -> None:
    """Save a new name for this node, which replaces the `configured` one until that changes. Blocks."""
    state.put(CHOSEN_NAME, msgspec.msgpack.encode(_Chosen(name, configured)))


def name_at_start(state: NodeState, configured: str, host: str) -> str:
    """This node's name: the newer of the one chosen later and the setting `name`, else that of the host. Blocks."""
    kept = state.get(CHOSEN_NAME)
    if kept is not None:
        chosen = msgspec.msgpack.decode(kept, type=_Chosen)
        if chosen.instead_of == configured:
            return chosen.name
    return own_name(configured, host)
