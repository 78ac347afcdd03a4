"""Open a chunk store in object storage for a fictitious node."""

from dfs_core.limits import GIB
from dfs_core.store.objects.object_backend import ObjectChunkStore, claim
from dfs_core.store.objects.object_url import ObjectUrl

NODE = "ab" * 32


async def opened(address, folder, *, node=NODE, capacity_bytes=GIB, cluster=""):
    """Claim the object storage at `address` for `node`, and open it as a chunk store with its index in `folder`."""
    url = ObjectUrl.parse(address)
    claim(url, node)
    index = folder / "objects.sqlite"
    return await ObjectChunkStore.open(url, index=index, node=node, capacity_bytes=capacity_bytes, cluster=cluster)
