"""A process returns its free memory after it has worked."""

import itertools
from unittest.mock import Mock

import pytest

from dfs_core.util import malloc
from dfs_core.util.buffers import LARGE_BYTES_MIN, recycled_buffer
from tests.support.virtual_time import advance


@pytest.mark.parametrize(("cpu_s_per_check", "is_returned"), [(0.0, False), (0.02, True), (0.2, True), (4.0, False)])
async def test_memory_is_returned_during_slow_work_but_not_while_busy(monkeypatch, cpu_s_per_check, is_returned):
    cpu_time = Mock(side_effect=itertools.count(step=cpu_s_per_check))
    monkeypatch.setattr(malloc, "time", Mock(process_time=cpu_time))
    monkeypatch.setattr(malloc, "ctypes", ctypes := Mock())
    recycled_buffer(LARGE_BYTES_MIN)[0] = 1
    with malloc.trim_memory_when_idle():
        await advance(60)
    assert ctypes.CDLL().malloc_trim.called == is_returned
    assert (recycled_buffer(LARGE_BYTES_MIN)[0] == 0) == is_returned
