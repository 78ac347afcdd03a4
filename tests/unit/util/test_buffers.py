"""Buffers for chunk data are recycled, but never while in use, and never with their earlier content showing."""

import io
import os
import subprocess
import sys

import pytest

from dfs_core.limits import MIB
from dfs_core.replication.files.client_memory import ClientMemory
from dfs_core.util.buffers import FREE_BUFFERS_MAX, drop_free_buffers, recycled_buffer

EARLIER = b"s" * (2 * MIB)


@pytest.fixture(autouse=True)
def one_free_buffer():
    drop_free_buffers()
    recycled_buffer(len(EARLIER))[:] = EARLIER


def is_reused(buffer):
    return buffer[0] == EARLIER[0]


def test_a_buffer_is_reused_only_after_its_last_view_is_gone():
    view = recycled_buffer(2 * MIB)[5:9].toreadonly()
    assert not is_reused(recycled_buffer(2 * MIB))
    del view
    assert is_reused(recycled_buffer(2 * MIB + 16))


def test_less_data_does_not_occupy_a_larger_buffer():
    assert not is_reused(recycled_buffer(MIB))


def test_only_a_few_free_buffers_are_kept():
    def many():
        return [recycled_buffer(2 * MIB) for _ in range(2 * FREE_BUFFERS_MAX)]

    for buffer in many():
        buffer[0] = EARLIER[0]
    del buffer
    assert sum(map(is_reused, many())) == FREE_BUFFERS_MAX


async def test_a_short_upload_shows_no_earlier_content():
    class Source(io.BytesIO):
        async def read_into(self, buffer):
            return self.readinto(buffer)

    content = os.urandom(5000)
    with await ClientMemory(4 * MIB, 4 * MIB, None).receive(Source(content), 2 * MIB, None) as section:
        assert bytes(section.buffer) == content.ljust(2 * MIB, b"\0")


@pytest.mark.needs("O_DIRECT")
def test_a_forked_child_shares_no_page_of_a_buffer_and_can_still_use_it():
    program = """if True:
        import os
        from dfs_core.util.buffers import recycled_buffer
        buffer = recycled_buffer(2 << 20)
        buffer[0] = 7
        if not os.fork():
            os._exit(buffer[0])
        print(os.wait()[1], buffer[0])
    """
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["0", "7"]
