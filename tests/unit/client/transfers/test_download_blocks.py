"""The size of the blocks in which a client receives a file."""

from dfs_core.client.transfers.download_blocks import LARGE_BLOCK_BYTES, LARGE_DOWNLOAD_BYTES, DownloadBlocks
from dfs_core.limits import CLIENT_BLOCK_BYTES
from tests.support.virtual_time import advance


async def test_blocks_are_large_only_while_the_download_is_fast():
    blocks = DownloadBlocks(LARGE_DOWNLOAD_BYTES)
    first = blocks.take()
    second = blocks.take()
    assert (len(first), len(second)) == (CLIENT_BLOCK_BYTES, LARGE_BLOCK_BYTES)
    assert first.obj is not second.obj
    await advance(2)
    assert len(blocks.take()) == CLIENT_BLOCK_BYTES
