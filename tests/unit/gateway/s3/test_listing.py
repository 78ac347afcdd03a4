"""Listings have S3's order and common prefixes, although some keys are escaped in dfs."""

import itertools

import pytest

from dfs_core.gateway.s3.buckets import Buckets
from dfs_core.gateway.s3.key_mapping import dfs_key
from dfs_core.gateway.s3.listing import Listings

KEYS = ("a/", "a/.", "a/b", "a//b", "a/../c", "f/", "f/o", "of", "v", "x-1", "x-2", "‛folder")


def as_s3(prefix: str, delimiter: str) -> list[str]:
    """Objects and common prefixes of these keys."""
    below = [key for key in KEYS if key.startswith(prefix)]
    ends = [key.find(delimiter, len(prefix)) if delimiter else -1 for key in below]
    return sorted({key if end < 0 else key[: end + len(delimiter)] for key, end in zip(below, ends, strict=True)})


@pytest.mark.slow
async def test_a_listing_matches_s3_for_any_delimiter(world):
    bucket = world.folder.replace(" ", "-")
    for key in KEYS:
        await world.client.store(dfs_key(bucket, key), b"")
    await world.client.store(f"{bucket}/‛folder", b"")  # the entry of the bucket itself
    listings = Listings(world.client, Buckets(world.client))
    delimiters = ("", "/", "o", ".", "//", "-", "‛", "/.")
    for delimiter, prefix, limit in itertools.product(delimiters, ("", "a", "a/", "f", "x"), (1, 2, 1000)):
        found, after, more = [], "", True
        while more:
            level = await listings.list_page(bucket, prefix, delimiter, after, limit)
            found += level.items
            after, more = level.last, level.more
        assert found == as_s3(prefix, delimiter), (delimiter, prefix, limit)


@pytest.mark.slow
async def test_a_listing_of_deleted_keys_is_complete_up_to_its_bound(world):
    bucket = world.folder.replace(" ", "-")
    for key in KEYS:
        await world.client.store(dfs_key(bucket, key), b"")
    await world.client.remove([dfs_key(bucket, key) for key in KEYS])
    listings = Listings(world.client, Buckets(world.client))
    for delimiter in ("", "/", "o", ".", "//", "-", "‛", "/."):
        items = as_s3("", delimiter)
        for until in items:
            page = await listings.list_page(bucket, "", delimiter, "", 1000, removed=True, until=until)
            assert [key for key in page.items if key < until] == items[: items.index(until)], (delimiter, until)
