"""A chunk store in object storage, for a node that tests made up."""

from dfs_core.limits import GIB
from dfs_core.store.object_backend import ObjectChunkStore, claim
from dfs_core.store.object_url import ObjectUrl

NODE = "ab" * 32


async def opened(address, folder, *, node=NODE, capacity_bytes=GIB, cluster=""):
    """The store at `address`, which becomes that of `node`; its index is in `folder`."""
    place = ObjectUrl.parse(address)
    claim(place, node)
    index = folder / "objects.sqlite"
    return await ObjectChunkStore.open(place, index=index, node=node, capacity_bytes=capacity_bytes, cluster=cluster)
