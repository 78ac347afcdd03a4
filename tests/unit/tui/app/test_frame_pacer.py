"""The frame rate follows the cost of frames."""

import pytest

from dfs_tui.app.frame_pacer import FramePacer


@pytest.mark.parametrize(("cost_s", "interval_s"), [(0.005, 0.25), (0.018, 0.5), (5.0, 2.0)])
def test_expensive_frames_come_less_often_but_at_least_every_two_seconds(cost_s, interval_s):
    pacer = FramePacer()
    pacer.begin_frame(10.0, 3.0)
    assert next(tick / 4 for tick in range(1, 9) if pacer.is_due(10.0 + tick / 4, 3.0 + cost_s)) == interval_s
