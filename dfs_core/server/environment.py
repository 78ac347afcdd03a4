"""What a node gets from outside: clock, random numbers, network and disk.

The defaults are those of a real machine. Simulations replace them and run the same node code.
"""

from __future__ import annotations

import secrets
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random, SystemRandom

from dfs_core.clock import Clock, SystemClock
from dfs_core.crypto.identity import Identity
from dfs_core.limits import LOG_KEPT_BYTES
from dfs_core.model.raft_types import RaftSettings
from dfs_core.replication.chunks.budget import Windows
from dfs_core.store.base import ChunkStore
from dfs_core.store.durable_io import DiskReserve
from dfs_core.store.open import open_store
from dfs_core.transport.exchange import Handler
from dfs_core.transport.listener import Network


@dataclass(frozen=True, slots=True)
class Environment:
    """Passed to `Node`; one for each node."""

    clock: Clock = field(default_factory=SystemClock)
    random: Random = field(default_factory=SystemRandom)  # for delays and elections
    token: Callable[[int], bytes] = secrets.token_bytes  # ids that must not be guessable
    raft: RaftSettings = field(default_factory=RaftSettings)
    log_kept_bytes: int = LOG_KEPT_BYTES  # of applied entries that stay in the log
    spared_s: float = 3 * 86_400.0  # for which copies stay that were made while a node was out
    windows: Windows = field(default_factory=Windows)  # for chunks in memory
    network: Callable[[Identity], Network] | None = None  # None: TCP with TLS
    open_store: Callable[..., Awaitable[ChunkStore]] = open_store
    # disk space in the node's folder that is kept for the log
    reserve: Callable[[Path], DiskReserve | None] = DiskReserve
    local_clients: bool = True  # listen on the control socket in the folder
    local_requests: Callable[[Handler], Handler] = lambda handler: handler  # around what answers them
    host_name: Callable[[], str] = socket.gethostname
