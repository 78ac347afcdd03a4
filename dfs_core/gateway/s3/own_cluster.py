"""Let `dfs-core import` find out whether its source is a gateway of its own cluster, under whatever address.

The import sends a hash of its cluster's id in a request header. A gateway of that cluster repeats it in the response.
"""

from __future__ import annotations

from blake3 import blake3

from dfs_core.client import Client

ASKS, CONFIRMS = "x-dfs-cluster", "x-dfs-same-cluster"  # the headers of the request and of the response


async def cluster_mark(client: Client) -> str:
    """Return a text that identifies the cluster of `client`, but does not reveal its id to another service."""
    return blake3(f"{ASKS} {(await client.status()).cluster}".encode()).hexdigest()[:32]
