"""Fixtures: a real node, a drive in front of it, and a bucket and an access key of each test's own."""

from itertools import count
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.gateway.s3 import buckets, public_access
from tests.support.drive import visiting
from tests.world import own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")

_numbers = count()
_CACHE_TTLS_S = {module: module.CACHE_TTL_S for module in (buckets, public_access)}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def visitor(world_of_file):
    """A function that returns the `Visitor` for an access key, or one without a login."""
    with patch.object(buckets, "CACHE_TTL_S", 0.0), patch.object(public_access, "CACHE_TTL_S", 0.0):
        async with visiting(world_of_file) as visitor:
            yield visitor


@pytest.fixture
def cache_ttl_s(visitor, monkeypatch):
    """Turn the caches of bucket settings on again, and return their lifetime. They save ten lookups per request."""
    for module, seconds in _CACHE_TTLS_S.items():
        monkeypatch.setattr(module, "CACHE_TTL_S", seconds)
    return max(_CACHE_TTLS_S.values())


@pytest_asyncio.fixture(loop_scope="module")
async def box(world):
    """The name of a top-level folder, which has the file `first`."""
    name = f"box-{next(_numbers)}"
    await world.client.store(f"{name}/first", b"first")
    return name


@pytest_asyncio.fixture(loop_scope="module")
async def dav(world, visitor, box):
    """A `Visitor` whose key may use the files of `box`."""
    return visitor(await world.client.create_access(f"of-{box}", bucket=box))
