"""Define the steps that each emergency leaves, and decide from the cluster's state which of them are done.

Each open step is one shared record. A record is added and withdrawn, but never changed, so two nodes cannot overwrite
each other's progress. A step that is done is withdrawn, and does not return if the cluster changes later.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.catalog.query import AccessKeyRecord, CatalogReader
from dfs_core.crypto.access_keys import PUBLIC_PREFIX
from dfs_core.crypto.seal import epoch_of_part
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.cluster_kinds import SHEET_UNCONFIRMED
from dfs_core.problems.kind import Kind
from dfs_core.server.databases.db_repair import STATE_NAME
from dfs_core.server.records.record_store import add_while_stopped
from dfs_core.server.shared_certificates import KeptAuthority
from dfs_core.store.node_state import NodeState

TOPIC = "follow-up"  # saved, and sent to other nodes
NEW_SECRETS = (kinds.THEFT_SECRET, SHEET_UNCONFIRMED, kinds.THEFT_ACCESS_KEY, kinds.THEFT_AUTHORITY)


class Step(msgspec.Struct, frozen=True):
    """An open step. `kind` is that of its problem."""

    kind: str
    machines: dict[str, str] = {}  # the names of the stolen or lost machines by id; a removed member has no label
    role: str = ""  # of a stolen machine
    epoch: int = 0  # the newest secret that a thief may know, or 0 if the machine had none
    generation: int = 0  # of the log that a recovery has begun
    full_nodes: int = 0  # how many there were before the recovery
    is_restore: bool = False


def after_theft(member: Member | None, name: str, epoch: int) -> dict[str, Step]:
    """Return the steps after the theft of `member`, or after the secrets got out in another way if that is None."""
    machines = {str(member.node): name} if member else {}
    role = ("witness" if member.witness else member.role) if member else ""
    if role in ("full", ""):
        return _named((kinds.THEFT_REVIEW, *NEW_SECRETS), Step("", machines, role, epoch), *machines, epoch)
    return _named([kinds.THEFT_REVIEW], Step("", machines, role), *machines)


def save_after_recovery(
    data_dir: Path, generation: int, before: Layout, lost: Mapping[str, str], *, is_restore: bool
) -> None:
    """Save the steps after a recovery in the data directory of its stopped node. Does blocking I/O.

    Call this before the recovery is committed: the steps count only once the log has reached `generation`.
    """
    needed = [kinds.LOST_CHANGES]
    if lost:
        needed += [kinds.LOST_MACHINES, kinds.NODES_NOT_REPLACED]
    if is_restore:
        needed += [kinds.OPERATORS_UNAWARE, kinds.NEWER_FILES, kinds.ALERTS_LOST]
    step = Step("", dict(lost), generation=generation, full_nodes=_full_nodes(before), is_restore=is_restore)
    with closing(NodeState(data_dir / STATE_NAME)) as state:
        add_while_stopped(state, TOPIC, _named(needed, step, generation))


def save_after_lost_state(state: NodeState) -> None:
    """Save the step after the loss of both state.sqlite and its backup. Does blocking I/O."""
    add_while_stopped(state, TOPIC, _named([kinds.ALERTS_LOST], Step(""), "state"))


def _named(needed: Iterable[Kind], step: Step, *emergency: object) -> dict[str, Step]:
    suffix = " ".join(map(str, emergency))
    return {f"{kind.name} {suffix}": msgspec.structs.replace(step, kind=kind.name) for kind in needed}


def _full_nodes(layout: Layout) -> int:
    return sum(member.holds_secrets for member in layout.members)


class Facts(NamedTuple):
    """The state of the cluster from which the steps are judged."""

    generation: int
    epoch: int
    is_sheet_confirmed: bool
    keys: Sequence[AccessKeyRecord]  # without public access, which has no secret
    authority_epochs: Sequence[int]  # of the secrets that encrypt the authorities of the shared address
    full_nodes: int
    unseen_operators: Sequence[NodeId]
    has_gateway_users: bool  # an access key or public access exists; each link has the access key that issued it
    has_alerts: bool = False

    @classmethod
    def read(cls, catalog: CatalogReader) -> Facts:
        """Read the facts that the catalog has. All operators count as unseen. Does blocking I/O."""
        # These two come first, so that the others are no older than the recovery or rotation that they show.
        generation, epochs = catalog.generation(), catalog.secret_epochs()
        layout, shared = catalog.layout(), catalog.shared_address()
        kept = msgspec.msgpack.decode(shared.authorities, type=list[KeptAuthority]) if shared.log_index else []
        access_keys = catalog.access_keys()
        return cls(
            generation=generation.number,
            epoch=epochs[-1].number if epochs else 0,
            is_sheet_confirmed=bool(epochs) and epochs[-1].confirmed,
            keys=[key for key in access_keys if not key.access_key_id.startswith(PUBLIC_PREFIX)],
            authority_epochs=[epoch_of_part(each.sealed) for each in kept],
            full_nodes=_full_nodes(layout),
            unseen_operators=[each.node for each in layout.members if each.role == "operator" and each.listed],
            has_gateway_users=bool(access_keys),
        )

    def keys_until(self, epoch: int) -> list[AccessKeyRecord]:
        """Return the access keys that the secrets up to `epoch` reveal."""
        return [key for key in self.keys if key.epoch <= epoch]


def is_done(step: Step, facts: Facts) -> bool:
    """Return whether the cluster shows that `step` was taken. Some steps end only with the owner's word."""
    is_rotated = facts.epoch > step.epoch
    others_have_records = not step.is_restore and facts.full_nodes > 1
    shown = {
        kinds.THEFT_SECRET.name: is_rotated,
        SHEET_UNCONFIRMED.name: is_rotated and facts.is_sheet_confirmed,
        kinds.THEFT_ACCESS_KEY.name: is_rotated and not facts.keys_until(step.epoch),
        kinds.THEFT_AUTHORITY.name: is_rotated and all(each > step.epoch for each in facts.authority_epochs),
        kinds.NODES_NOT_REPLACED.name: facts.full_nodes >= step.full_nodes,
        kinds.OPERATORS_UNAWARE.name: not facts.unseen_operators,
        kinds.ALERTS_LOST.name: facts.has_alerts or others_have_records,
    }
    return shown.get(step.kind, False)
