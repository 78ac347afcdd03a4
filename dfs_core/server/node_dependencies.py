"""A node's external dependencies: clock, random numbers, network and disk.

The defaults use the real machine. Simulations replace them and run the same node code.
"""

from __future__ import annotations

import os
import secrets
import socket
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path
from random import Random, SystemRandom

from dfs_core.clock import Clock, SystemClock
from dfs_core.crypto.identity import Identity
from dfs_core.disk.mounts import kernel_id
from dfs_core.limits import LOG_KEPT_BYTES
from dfs_core.model.consensus.raft_types import RaftSettings
from dfs_core.replication.chunks.transfer_limits import WindowSizes
from dfs_core.store.base import ChunkStore
from dfs_core.store.durable_io import DiskReserve
from dfs_core.store.open import open_store
from dfs_core.transport.exchange import Handler
from dfs_core.transport.listener import Network
from dfs_core.util.machine_addresses import own_ipv4_addresses
from dfs_core.util.time_sync import is_clock_synchronized


@dataclass(frozen=True, slots=True)
class Environment:
    """The clock, randomness, network, disk and tuning values that a `Node` uses. Each node has its own instance."""

    clock: Clock = field(default_factory=SystemClock)
    random: Random = field(default_factory=SystemRandom)  # for delays and elections
    token: Callable[[int], bytes] = secrets.token_bytes  # for ids that must not be guessable
    raft: RaftSettings = field(default_factory=RaftSettings)
    log_kept_bytes: int = LOG_KEPT_BYTES  # how many bytes of applied entries stay in the log
    spared_s: float = 3 * 86_400.0  # how long to keep the extra copies that were made while a node was out
    windows: WindowSizes = field(default_factory=WindowSizes)  # limits on the bytes of chunks in memory
    # whether even small batches and nodes on one machine use chains, so that tests can exercise them
    always_chains: bool = field(default_factory=lambda: bool(os.environ.get("DFS_TEST_CHAINS")))
    network: Callable[[Identity], Network] | None = None  # None means TCP with TLS
    open_store: Callable[..., Awaitable[ChunkStore]] = open_store
    # disk space in the data directory that is reserved for the log
    reserve: Callable[[Path], DiskReserve | None] = DiskReserve
    local_clients: bool = True  # whether to listen on the control socket in the data directory
    can_restart: Callable[[], bool] = lambda: False  # whether the caller of `Node.run` handles RestartRequired
    local_requests: Callable[[Handler], Handler] = lambda handler: handler  # wraps the control socket's handler
    send_alert: Callable[..., Awaitable[str]] | None = None  # replaces `delivery.send`, also in a simulation
    host_name: Callable[[], str] = socket.gethostname
    own_addresses: Callable[[], Collection[str]] = own_ipv4_addresses
    # with the variable, the nodes of a test act as if they were on different machines
    kernel_id: Callable[[], str] = lambda: os.environ.get("DFS_TEST_MACHINE") or kernel_id()
    is_clock_synchronized: Callable[[], bool] = is_clock_synchronized
