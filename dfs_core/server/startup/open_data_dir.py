"""The first stage of starting a node: open what it keeps in its data directory, except the log and the catalog.

Nothing here uses the network. Everything that is opened is pushed onto the node's exit stack immediately, so a start
that fails half way releases the directory's lock and closes its files.
"""

from __future__ import annotations

import asyncio
import logging
import os
from contextlib import AsyncExitStack
from dataclasses import dataclass

from dfs_core.crypto.identity import Identity
from dfs_core.disk import presence
from dfs_core.errors import ConfigError, InvalidInput, StoreError
from dfs_core.model.storage_state import StorageWatch
from dfs_core.problems.advice import REJOIN_HERE, explained
from dfs_core.replication.chunks.inventory_checksums import Inventory
from dfs_core.replication.chunks.missing_copies import ReportingStore
from dfs_core.replication.log.member_admission import TimedInvitations
from dfs_core.replication.log.member_list import MemberList
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.server.config import (
    IDENTITY_NAME,
    OBJECTS_NAME,
    NodeConfig,
)
from dfs_core.server.config_file import back_up_config
from dfs_core.server.creation.locked_creation import lock_readiness
from dfs_core.server.databases.db_upgrade import upgrade_databases
from dfs_core.server.follow_up.steps import save_after_lost_state
from dfs_core.server.maintenance.vault_hold import with_hold
from dfs_core.server.members.abandoned_log import finish_rejoin
from dfs_core.server.members.heartbeat import load_members
from dfs_core.server.members.machine_zones import has_automatic_zone
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.node_names import NameRegistry, name_at_start, saved_name_records
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.store.base import ChunkStore
from dfs_core.store.data_dir import DataDir
from dfs_core.store.disks.node_disks import NodeDisks
from dfs_core.store.node_state import NodeState
from dfs_core.store.open import open_objects
from dfs_core.store.watched_store import WatchedStore
from dfs_core.util.format import shell_word

_log = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class LocalState:
    """The open data directory of a node, and what was read from it."""

    data_dir: DataDir
    identity: Identity
    keyring: Keyring | None  # None on a vault, which has no secrets
    state: NodeState
    start_counter: StartCounter
    nonce: bytes  # distinguishes this process from another one with the same incarnation number
    invitations: TimedInvitations
    backend: ChunkStore  # the chunk store without its inventory; on a vault it includes the deletion hold
    watched_store: WatchedStore  # the same without the deletion hold
    storage: StorageWatch
    inventory: Inventory
    chunk_store: ReportingStore
    members: MemberList
    info: NodeInfo


async def open_local_state(config: NodeConfig, environment: Environment, stack: AsyncExitStack) -> LocalState:
    """Lock and open the data directory, and increment the node's incarnation number (its count of starts).

    Raises StoreError or ConfigError, with advice in the text, if the directory cannot be used.
    """
    data_dir = await asyncio.to_thread(DataDir.open, config.data_dir)
    stack.callback(data_dir.close)
    identity, role = await asyncio.to_thread(read_identity, data_dir), data_dir.marker.role
    await asyncio.to_thread(back_up_config, data_dir)
    await asyncio.to_thread(upgrade_databases, data_dir.path)
    keyring = await asyncio.to_thread(Keyring, data_dir) if role == "full" else None

    state = await asyncio.to_thread(NodeState, data_dir.path / "state.sqlite")
    stack.push_async_callback(asyncio.to_thread, state.close)
    start_counter = await asyncio.to_thread(StartCounter, identity.node_id, state, data_dir.path)
    stack.push_async_callback(asyncio.to_thread, start_counter.close)
    boot = await asyncio.to_thread(start_counter.count)
    if role == "full" and boot > 1 and state.is_blank:
        await asyncio.to_thread(save_after_lost_state, state)
    await asyncio.to_thread(finish_rejoin, data_dir.path, state)
    invitations = TimedInvitations(state, environment.clock)

    inventory = Inventory(environment.token(16))
    storage = StorageWatch()
    chunks, disks = await _open_chunks(data_dir, config, environment)
    watched_store = WatchedStore(chunks, storage)
    backend = await _held_or_closed(watched_store, data_dir, config, environment)
    chunk_store = ReportingStore(backend, inventory)
    stack.push_async_callback(chunk_store.close)

    members = MemberList(await asyncio.to_thread(load_members, state))
    names = NameRegistry(members, await asyncio.to_thread(saved_name_records, state))
    names.sign_own(identity, await asyncio.to_thread(name_at_start, state, config.name, environment.host_name()), boot)
    return LocalState(
        data_dir=data_dir,
        identity=identity,
        keyring=keyring,
        state=state,
        start_counter=start_counter,
        nonce=environment.token(16),
        invitations=invitations,
        backend=backend,
        watched_store=watched_store,
        storage=storage,
        inventory=inventory,
        chunk_store=chunk_store,
        members=members,
        info=NodeInfo(
            node=identity.node_id,
            cluster=data_dir.marker.cluster,
            role=role,
            boot=boot,
            config=config,
            pid=os.getpid(),
            names=names,
            disks=disks,
            kernel=_reported_kernel(role, config, environment),
            automatic_zone=await asyncio.to_thread(has_automatic_zone, state, boot),
            lock_readiness=lock_readiness(environment.kernel_id()),
        ),
    )


def _reported_kernel(role: str, config: NodeConfig, environment: Environment) -> str:
    """Return the value of `NodeReport.kernel`. A vault in a bucket has none: its chunks outlast its machine."""
    is_in_bucket = role == "vault" and config.chunks and not config.chunks.startswith("file:")
    return "" if is_in_bucket else lock_readiness(environment.kernel_id()).machine


def read_identity(data_dir: DataDir) -> Identity:
    """Read the node's private key, and check that it belongs to this directory. Does blocking I/O."""
    if data_dir.marker.role == "operator":
        raise ConfigError(
            f"{data_dir.path} is an operator directory and cannot run a node. Pass it to commands with --operator-dir"
        )
    pem = data_dir.read_secret("identity", IDENTITY_NAME)
    try:
        identity = Identity.from_pem(pem)
    except InvalidInput as error:
        problem = f"{data_dir.path}/identity/{IDENTITY_NAME}: {error}. Restore this file from a backup, if you have one"
        raise StoreError(
            explained(problem, REJOIN_HERE(option=f" --data-dir {shell_word(str(data_dir.path))}"))
        ) from None
    if identity.node_id != data_dir.marker.node:
        raise StoreError(
            f"{data_dir.path}: the key in identity/{IDENTITY_NAME} belongs to a different node than this data"
            " directory; restore the right key"
        )
    return identity


async def open_backend(data_dir: DataDir, config: NodeConfig, environment: Environment) -> ChunkStore:
    """Open the chunk store, and wrap it in the deletion hold if this node has one."""
    chunks, _ = await _open_chunks(data_dir, config, environment)
    return await _held_or_closed(chunks, data_dir, config, environment)


async def _held_or_closed(
    chunks: ChunkStore, data_dir: DataDir, config: NodeConfig, environment: Environment
) -> ChunkStore:
    """Wrap `chunks` in the deletion hold if this node has one. If that fails, close them."""
    try:
        return await with_hold(chunks, data_dir, config, environment.clock)
    except BaseException:
        await chunks.close()
        raise


async def _open_chunks(
    data_dir: DataDir, config: NodeConfig, environment: Environment
) -> tuple[ChunkStore, NodeDisks | None]:
    """Open the chunk store, on local disks or in object storage. Return it, and those disks.

    Raises ConfigError if the chunks are in object storage and the setting `chunks` is missing.
    """
    marker, index = data_dir.marker, data_dir.path / OBJECTS_NAME
    if config.chunks and marker.has_added_disks:
        raise ConfigError(f"{data_dir.path}: the chunks of this node are on its disks, so remove the setting 'chunks'")
    if config.chunks:
        objects = await open_objects(
            config.chunks,
            index=index,
            node=str(marker.node),
            capacity_bytes=marker.capacity,
            durability=config.durability,
            cluster=str(marker.cluster),
        )
        return objects, None
    if await asyncio.to_thread(presence.exists, index):  # with an empty local store, all chunks would look lost
        raise ConfigError(
            f"{data_dir.path}: the chunks of this node are in object storage, but the setting 'chunks' is missing"
        )
    disks = await NodeDisks.open(
        data_dir, lambda path, size: environment.open_store(path, capacity_bytes=size, durability=config.durability)
    )
    return disks.store, disks
