"""`join`: makes a node's folder from an invitation. `dfs-core node` starts the node afterwards.

The new key is saved before the first connection. If `join` is interrupted, the same command can be repeated: the
inviter gives the same answer to the same key. The inviter is recognised by the key in the invitation.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from dfs_core.catalog.log import LogStore
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.invitation import Invitation, redeem_proof
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.crypto.signed_names import NameRecord
from dfs_core.encoding.operator_record import OPERATOR_NAME, OperatorRecord, encode_operator
from dfs_core.encoding.peer_messages import Admitted, MembersKnown, Redeem
from dfs_core.errors import (
    DfsError,
    InvalidInput,
    NotAllowed,
    PeerUnreachable,
    RemoteProtocolError,
)
from dfs_core.limits import AWAY_S_MAX
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.layout import LEVEL
from dfs_core.model.member import check_listen, check_zone, split_host_port
from dfs_core.model.node_names import check_name, own_name
from dfs_core.paths import given_path
from dfs_core.replication.log.members import member_of
from dfs_core.server.cluster_init import capacity_to_offer, claimed_for, identity_in
from dfs_core.server.config import CONFIG_NAME, SECRETS_NAME, NodeConfig, merged_config
from dfs_core.server.members.addresses import check_listening, own_addresses, uses_mdns
from dfs_core.server.members.heartbeat import save_members
from dfs_core.store.data_dir import HOLDING, PLAIN, DataFolder, Marker
from dfs_core.transport.discovery import find_node, interfaces_of
from dfs_core.transport.hello import Hello, HelloFacts
from dfs_core.transport.link import connect_tls
from dfs_core.transport.tls import joiner_context

REDEEM_TIMEOUT_S = 30.0


FIND_TIMEOUT_S = 5.0  # to find the inviter on the local network, if the invitation's addresses do not work


@dataclass(frozen=True, slots=True)
class Joined:
    """The result of `join`."""

    node_id: str
    cluster_id: str
    role: str
    data_dir: str
    away_s: float = 0.0  # as the cluster has noted it


@dataclass(slots=True)
class _Said:
    """Whether a request was sent and not refused: it may have been granted even if no answer came."""

    anything: bool = False


def join(
    line: str,
    data_dir: Path | str,
    *,
    listen: str | None = None,
    zone: str = "",
    capacity: int | None = None,
    chunks: str | None = None,
    name: str | None = None,
    away_s: float = 0.0,
) -> Joined:
    """Redeem the invitation `line` for a new node in `data_dir`. `capacity` in bytes; by default what is free.

    `chunks`: where the chunks are kept, if not in `data_dir` (`NodeConfig.chunks`); then `capacity` is required.
    `name`: of this node or operator, by default that of the host. `away_s`: for how long it may be away without being
    missed.

    The folder is durable on return. After an interruption, the same call finishes the work. If the inviter was not
    reached or refused, nothing is left behind.

    InvalidInput: the line is malformed. NotAllowed: the invitation is used, expired or unknown. PeerUnreachable:
    the inviter does not answer at its addresses nor on the local network. ConfigError, StoreError, StoreFull: this
    machine cannot run the node as configured (port, folder, disk space); the invitation can still be used.
    """
    data_dir = given_path(data_dir)
    invitation = Invitation.parse(line)
    check_zone(zone)
    if not 0 <= away_s <= AWAY_S_MAX:
        raise InvalidInput(f"a node may be away for up to {AWAY_S_MAX / 86400:.0f} days")
    settings = {"listen": listen} if listen else {}
    if name:
        settings["name"] = check_name(name)
    config = NodeConfig.load(data_dir, {**settings, "chunks": chunks})
    if config.chunks:
        settings["chunks"] = config.chunks
    with DataFolder.create(data_dir) as folder:
        try:
            if invitation.role != "operator":  # an operator stores nothing and does not listen
                check_listening(config.listen)
                capacity = capacity_to_offer(data_dir, capacity, chunks=config.chunks)
            elif chunks:
                raise InvalidInput("an operator stores nothing: leave out --chunks")
        except BaseException:
            folder.take_back()
            raise
        identity = identity_in(folder)
        request = _request(invitation, identity, config, zone, capacity or 0, int(away_s * 1000))
        with claimed_for(folder, "" if invitation.role == "operator" else config.chunks, identity.node_id):
            said = _Said()
            try:
                reached, admitted = asyncio.run(_redeem(invitation, request, config, said))
            except BaseException:
                if not said.anything:  # otherwise this key may already be a member's
                    folder.take_back()
                raise
            bootstrap = tuple(dict.fromkeys((*config.bootstrap, reached, *invitation.addresses)))
            return set_up_member(
                folder, identity, invitation, admitted, {**settings, "bootstrap": bootstrap}, capacity=request.capacity
            )


def _request(
    invitation: Invitation, identity: Identity, config: NodeConfig, zone: str, capacity: int, away_ms: int
) -> Redeem:
    _, port = check_listen(config.listen)
    return Redeem(
        secret=invitation.secret,
        certificate=identity.certificate,
        proof=redeem_proof(
            identity,
            secret_hash=invitation.secret_hash,
            inviter=invitation.inviter,
            role=invitation.role,
        ),
        zone=zone,
        capacity=capacity,
        addresses=list(own_addresses(config.listen, port, config.advertise)) if port else [],
        level=LEVEL,
        name=NameRecord.signed(identity, own_name(config.name, socket.gethostname()), 0).encoded,
        away_ms=away_ms,
    )


def set_up_member(
    folder: DataFolder,
    identity: Identity,
    invitation: Invitation,
    admitted: Admitted,
    settings: Mapping[str, object],
    *,
    capacity: int,
) -> Joined:
    """Write the folder of an admitted member; durable on return. RemoteProtocolError: the answer is inconsistent."""
    cluster, members = _checked(admitted, identity.node_id, invitation)
    if admitted.role == "full":
        folder.write_secret("secrets", SECRETS_NAME, ClusterSecrets.decode(admitted.secrets).encode())
        LogStore(folder.path / "log.sqlite").close()
    if admitted.role == "operator":
        reached = settings.get("bootstrap")
        addresses = reached if isinstance(reached, tuple) else invitation.addresses
        record = OperatorRecord(cluster.digest, members, list(addresses))
        folder.replace_document(OPERATOR_NAME, encode_operator(record))
    else:
        save_members(folder.path, members)
        folder.replace_document(CONFIG_NAME, merged_config(folder.path, settings).encode())
    holds = HOLDING if admitted.role == "vault" else PLAIN
    folder.commit(Marker(cluster, identity.node_id, admitted.role, capacity, holds))
    away_ms = next(each.away_ms for each in admitted.members if each.node == identity.node_id.digest)
    return Joined(str(identity.node_id), str(cluster), admitted.role, str(folder.path), away_ms / 1000)


def _checked(admitted: Admitted, node: NodeId, invitation: Invitation) -> tuple[ClusterId, MembersKnown]:
    """RemoteProtocolError: the answer does not list this node in the role of the invitation."""
    members = MembersKnown(
        admitted.revision,
        admitted.copies,
        admitted.members,
        generation=admitted.generation,
        generation_id=admitted.generation_id,
        vault_copies=admitted.vault_copies,
    )
    mine = [member_of(record) for record in admitted.members if record.node == node.digest]
    if not mine or mine[0].role != invitation.role or admitted.role != invitation.role:
        raise RemoteProtocolError(
            "the inviter's answer does not list this node as a member in the role of the invitation; ask for a new "
            "invitation"
        )
    return ClusterId(admitted.cluster), members


async def _redeem(invitation: Invitation, request: Redeem, config: NodeConfig, said: _Said) -> tuple[str, Admitted]:
    """The answer, and the address that it came from: one of the invitation, or one found on the local network."""
    failure: DfsError = PeerUnreachable(
        str(invitation.inviter),
        "the invitation contains no address, and its node was not found on this network: ask for an invitation with "
        "addresses",
    )
    for address in invitation.addresses:
        try:
            return address, await _redeem_at(address, invitation, request, said)
        except PeerUnreachable as error:
            failure = PeerUnreachable(address, error.reason)
    if uses_mdns(config):
        interfaces = interfaces_of(config.listen)
        for address in await find_node(invitation.inviter, interfaces=interfaces, timeout_s=FIND_TIMEOUT_S):
            try:
                return address, await _redeem_at(address, invitation, request, said)
            except PeerUnreachable as error:
                failure = PeerUnreachable(address, error.reason)
    raise failure


async def _redeem_at(address: str, invitation: Invitation, request: Redeem, said: _Said) -> Admitted:
    """PeerUnreachable: the inviter does not answer there. Another address may be tried: it gives the same answer."""
    host, port = split_host_port(address)
    hello = Hello.of(HelloFacts(), purpose="join")
    link = await connect_tls(host, port, context=joiner_context(), expected=invitation.inviter, hello=hello)
    before, said.anything = said.anything, True
    try:
        answer = await link.call(request, timeout_s=REDEEM_TIMEOUT_S)
    except NotAllowed:
        # this refusal does not cover earlier requests: the invitation may have expired in between
        said.anything = before
        raise
    finally:
        await link.close("joined")
    assert isinstance(answer, Admitted)
    return answer
