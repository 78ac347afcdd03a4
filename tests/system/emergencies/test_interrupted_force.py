"""A `force-quorum` that was cut off, by a closed terminal or a power cut, does not keep its node from starting."""

import pytest

from dfs_core.server.quorum_recovery import force_quorum
from tests.system.emergencies.dashboard.table import cluster


@pytest.mark.parametrize("autolock", [False])
def test_the_node_discards_or_completes_it_when_it_starts(site, monkeypatch):
    def cut(*_):
        raise InterruptedError

    desk, attic = cluster(site, "full")
    attic.crash()
    for step, voters in (("move_catalog", 2), ("_switch_to_next_log", 1)):
        desk.stop()
        with monkeypatch.context() as patch:
            patch.setattr(force_quorum, step, cut)
            with pytest.raises(InterruptedError):
                force_quorum.force_quorum(desk.data_dir, ["attic"], agree=bool)
        desk.start()
        assert len(desk.status()["voters"]) == voters
    desk.store("newer")
    assert desk.reads() and desk.reads("newer")
