"""What holds for every test."""

import atexit
import gc
import os
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from inspect import iscoroutinefunction
from pathlib import Path
from typing import Any

import psutil
import pytest
from hypothesis import HealthCheck, settings

from tests.support.memory_folder import MEMORY

# How long an example takes says as much about the machine as about the program; a hung test is named by its timeout.
# Each run draws other examples, and what once failed is kept and tried first.
settings.register_profile("dfs", max_examples=40, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("dfs")

MEMORY_LEAST_BYTES = 8 << 30  # several times of what a whole run has there at once

TESTS = Path(__file__).parent
TOGETHER = 30  # tests of a file on one worker: they share its fixtures, and each group costs messages between processes
WAITING = ("process", "released", "browser")  # for other processes, two thirds of the time
LONG = ("test_survival", "test_readme", "test_terminal_dashboard", "test_space")


def pytest_configure(config: pytest.Config) -> None:
    """Programs that tests start find their modules compiled, as an installed program does, whatever is set here."""
    cache = getattr(config, "cache", None)  # there is none under -p no:cacheprovider
    if cache is not None and os.environ.pop("PYTHONDONTWRITEBYTECODE", ""):
        os.environ["PYTHONPYCACHEPREFIX"] = str(cache.mkdir("bytecode"))
    # Tests sync thousands of files: a disk that other programs use made them wait for a third of the time.
    if MEMORY.is_dir() and min(shutil.disk_usage(MEMORY).free, psutil.virtual_memory().available) > MEMORY_LEAST_BYTES:
        os.environ.setdefault("TMPDIR", str(MEMORY))
        tempfile.tempdir = None  # it is looked for again
    state = tempfile.mkdtemp(prefix="dfs-", dir="/tmp")  # short: control sockets of nodes with long paths go there
    os.environ["XDG_STATE_HOME"] = state
    config.add_cleanup(lambda: shutil.rmtree(state, ignore_errors=True))
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a shell's background job hands that on to all it starts
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _end_at_once() -> None:
    """Without tidying up what all tests have left in memory, which takes longer than a second."""
    os._exit(0)


def pytest_sessionstart(session: pytest.Session) -> None:
    """Have a worker of xdist say once that a test has passed, not six times, which takes longer than most tests."""
    options = session.config.option
    if not hasattr(session.config, "workerinput") or options.verbose > 0 or options.durations is not None:
        return
    atexit.register(_end_at_once)  # of all that is registered from now on, the last that is called
    (worker,) = (each for each in session.config.pluginmanager.get_plugins() if hasattr(each, "sendevent"))
    send = worker.sendevent

    def send_some(name: str, **event: Any) -> None:
        is_report = name == "testreport" and event["data"]["outcome"] == "passed" and event["data"]["when"] != "call"
        if not is_report and name not in ("logstart", "logfinish"):
            send(name, **event)

    worker.sendevent = send_some


def pytest_collection() -> None:
    """Almost everything that is made while tests are collected stays to the end: there is no garbage to look for."""
    gc.disable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Tell xdist which tests belong together, and begin with long ones, so that no worker is left alone at the end.

    Tests that wait are spread among those that compute: they would leave the processor idle beside each other.
    """
    if not hasattr(config, "workerinput"):
        return
    waiting: dict[str, list[pytest.Item]] = {}
    computing: dict[str, list[pytest.Item]] = {}
    counted: Counter[Path] = Counter()
    for item in items:
        folder = item.path.relative_to(TESTS).parts[0]
        if mark := item.get_closest_marker("xdist_group"):
            name = str(mark.args[0])
        elif folder in (*WAITING, "cluster", "simulation"):
            name = item.nodeid
        else:
            name = f"{item.path.relative_to(TESTS)} {counted[item.path] // TOGETHER}"
            counted[item.path] += 1
            item.add_marker(pytest.mark.xdist_group(name))
        (waiting if folder in WAITING else computing).setdefault(name, []).append(item)
    long_first = sorted(waiting.values(), key=lambda group: (group[0].path.stem not in LONG, -len(group)))
    placed = []
    for groups, end in ((long_first, 0.8), ([*computing.values()], 1.0)):
        placed += [(end * number / len(groups), group) for number, group in enumerate(groups)]
    items[:] = [item for _, group in sorted(placed, key=lambda place: place[0]) for item in group]


def pytest_collection_finish() -> None:
    """All tests and what they import stay to the end; looking for garbage among them took a third of some tests."""
    gc.freeze()
    gc.set_threshold(50_000, 10, 10)  # most of what a test makes is gone before it is looked through twice
    gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """A world of `tests.world` lives in one event loop, which all tests of its file that have one share."""
    has_world = not {"world_of_file", "own_world"}.isdisjoint(metafunc.fixturenames)
    property_test = getattr(metafunc.function, "hypothesis", None)
    if has_world and iscoroutinefunction(property_test.inner_test if property_test else metafunc.function):
        shared = pytest.mark.asyncio(loop_scope="module")
        shared(metafunc.function)  # for the tests that are made of it
        metafunc.definition.add_marker(shared, append=False)


def pytest_make_parametrize_id(val: object) -> str | None:
    """Long texts are named by their beginning: the name of a test is in the environment of all that it starts."""
    return f"{val[:30]!r} and more" if isinstance(val, (str, bytes)) and len(val) > 200 else None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Iterator[None]:
    """Temporary folders are removed now, and some nest deeper than the standard library could remove otherwise."""
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(20_000)
    try:
        return (yield)
    finally:
        sys.setrecursionlimit(limit)
        # A closed uvloop keeps its handlers: a later test, or a forked process, would not notice these signals.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish() -> None:
    """What the tests of a module or of a run have shared is removed now."""
    sys.setrecursionlimit(20_000)
