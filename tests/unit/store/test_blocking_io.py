"""Short calls run in the event loop, unless the disk is slow."""

import threading
from itertools import chain, repeat

import pytest

from dfs_core.store import blocking_io
from dfs_core.store.blocking_io import COOLDOWN_FACTOR, COOLDOWN_MAX_S, SLOW_S, InlineRunner


@pytest.mark.parametrize(
    ("took_s", "rest_s"), [(2 * SLOW_S, 2 * SLOW_S * COOLDOWN_FACTOR), (COOLDOWN_MAX_S, COOLDOWN_MAX_S)]
)
@pytest.mark.real_time  # tells threads apart
async def test_after_a_slow_call_threads_run_the_next_ones_for_a_while(monkeypatch, took_s, rest_s):
    later = took_s + rest_s
    # Each call looks before, at its beginning and at its end; one that goes to a thread only before.
    times = chain([0.0, 0.0, 0.0], [0.0, 0.0, took_s], [later - 0.001], repeat(later))
    monkeypatch.setattr(blocking_io, "measured", lambda: next(times))
    short, here = InlineRunner(), threading.get_ident()
    assert [await short.run(threading.get_ident) == here for _ in range(4)] == [True, True, False, True]
