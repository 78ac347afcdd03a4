"""The rules that tell failed storage from a spin-up, a load, a suspended machine and a single error."""

from contextlib import ExitStack

import pytest

from dfs_core.model.storage_state import FAILED, IDLE_PROBE_S, SLOW, WORKING, StorageWatch


def states(watch: StorageWatch, seconds: int, *, probe: str | None = None, **others) -> list[str]:
    """Let time pass, and return the states in order. Probes end with the error `probe`, or never if it is None."""
    seen = []
    for _ in range(seconds):
        watch.tick(1.0, **others)
        if probe is not None and watch.is_probe_due:
            watch.record_probe(probe)
        seen.append(watch.current.state)
    return list(dict.fromkeys(seen))


def test_idle_storage_sleeps_for_hours_after_each_use_but_its_failure_is_noticed():
    watch = StorageWatch()
    for _ in range(2):
        watch.reads.record_success()
        assert states(watch, int(IDLE_PROBE_S) - 10, probe="a probe would fail") == [WORKING]
    assert states(watch, 30, probe="the disk has died") == [WORKING, FAILED]


def test_a_spin_up_is_slow_and_then_forgotten():
    watch = StorageWatch()
    with watch.writes.running():
        assert states(watch, 45) == [WORKING, SLOW]
    assert states(watch, 60, probe="") == [SLOW, WORKING]
    assert states(watch, 60, probe="a probe would fail") == [WORKING]


def test_a_slow_log_wakes_no_disk():
    watch = StorageWatch()
    with watch.log.running():
        assert states(watch, 20, probe="a probe would fail") == [WORKING, SLOW]
    assert states(watch, 60, probe="a probe would fail") == [SLOW, WORKING]


def test_a_suspended_machine_does_not_blame_its_disk():
    watch = StorageWatch()
    with watch.writes.running():
        watch.tick(1.0)
        watch.tick(86_400.0)
        assert states(watch, 1) == [WORKING]


def test_a_long_queue_that_moves_is_no_failure():
    watch, queue = StorageWatch(), [ExitStack() for _ in range(30)]
    for operation in queue:
        operation.enter_context(watch.writes.running())
    for operation in queue:
        with operation:
            assert FAILED not in states(watch, 20)


@pytest.mark.parametrize(
    ("kind", "circumstances", "limit_s"),
    [
        ("writes", {}, 60),
        ("reads", {}, 60),
        ("writes", {"others_are_slow": True}, 300),
        ("writes", {"probe": ""}, 300),
        ("log", {"probe": ""}, 60),
    ],
)
def test_an_operation_that_hangs_is_a_failure_until_it_ends(kind, circumstances, limit_s):
    watch = StorageWatch()
    with getattr(watch, kind).running():
        assert FAILED not in states(watch, limit_s, **circumstances)
        assert states(watch, 600, **circumstances) == [FAILED]
    assert states(watch, 60, probe="") == [FAILED, SLOW, WORKING]


def test_an_error_is_a_failure_only_if_probes_confirm_it():
    watch = StorageWatch()
    for _ in range(10):
        watch.record_error(watch.writes, "one chunk", "error")
        assert states(watch, 10, probe="") == [WORKING]
    watch.record_error(watch.writes, "one chunk", "error")
    assert states(watch, 10, probe="read-only") == [WORKING, FAILED]
    assert watch.current.reason == "read-only"


def test_errors_that_probes_miss_are_a_failure_that_lasts_longer_each_time():
    watch, failed_s = StorageWatch(), 0
    for chunk in range(1000):
        if watch.current.state == FAILED:
            failed_s += 1
        else:
            watch.record_error(watch.writes, chunk, "error")
        states(watch, 1, probe="")
    assert failed_s > 900
