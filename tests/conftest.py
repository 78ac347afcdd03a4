"""pytest hooks and settings for the whole test suite."""

import ast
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

# No deadline: an example's duration depends on the machine as much as on the code, and the timeout catches hung tests.
# Each run draws new examples; earlier failures are saved and tried first.
settings.register_profile("dfs", max_examples=40, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("dfs")

MEMORY_BYTES_MIN = 8 << 30  # several times the peak usage of a full run

TESTS = Path(__file__).parent
GROUP_SIZE = (
    30  # tests of one file per xdist group: they share fixtures, and each group costs messages between processes
)
IO_BOUND = ("process", "released", "browser")  # these wait for other processes two thirds of the time
LONG = ("test_survival", "test_readme", "test_guides", "test_terminal_dashboard", "test_space")


def pytest_configure(config: pytest.Config) -> None:
    """Set up the environment: a bytecode cache for child processes, temporary directories, and SIGINT handling."""
    cache = getattr(config, "cache", None)  # there is none under -p no:cacheprovider
    if cache is not None and os.environ.pop("PYTHONDONTWRITEBYTECODE", ""):
        os.environ["PYTHONPYCACHEPREFIX"] = str(cache.mkdir("bytecode"))
    # Tests fsync thousands of files. On a disk shared with other programs, that took a third of the run time.
    if MEMORY.is_dir() and min(shutil.disk_usage(MEMORY).free, psutil.virtual_memory().available) > MEMORY_BYTES_MIN:
        os.environ.setdefault("TMPDIR", str(MEMORY))
        tempfile.tempdir = None  # make tempfile read TMPDIR again
    state = tempfile.mkdtemp(prefix="dfs-", dir="/tmp")  # short: control sockets of nodes with long paths go there
    os.environ["XDG_STATE_HOME"] = state
    os.environ.pop("SUDO_UID", None)  # advice differs under sudo
    os.environ["DFS_SYSTEM_ROOT"] = f"{state}/system"  # hides the system node of this machine
    config.add_cleanup(lambda: shutil.rmtree(state, ignore_errors=True))
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a shell's background jobs inherit an ignored SIGINT
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if sys.version_info < (3, 11, 5):
        ast.parse = _parse_without_collecting


def _parse_without_collecting(*arguments: Any, parse: Any = ast.parse, **named: Any) -> Any:
    """Call `ast.parse` with the garbage collector off.

    Before Python 3.11.5, it raises SystemError if it is entered twice (CPython issue 106905). That happens when the
    collector frees a failed task of an earlier test, because asyncio then formats the task's traceback.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        return parse(*arguments, **named)
    finally:
        if was_enabled:
            gc.enable()


def _exit_immediately() -> None:
    """Exit without freeing the objects that the tests left in memory, which would take more than a second."""
    os._exit(0)


def pytest_sessionstart(session: pytest.Session) -> None:
    """Make an xdist worker send one message per passed test instead of six, which take longer than most tests."""
    options = session.config.option
    if not hasattr(session.config, "workerinput") or options.verbose > 0 or options.durations is not None:
        return
    atexit.register(_exit_immediately)  # runs after all handlers that are registered later
    (worker,) = (each for each in session.config.pluginmanager.get_plugins() if hasattr(each, "sendevent"))
    send = worker.sendevent

    def send_some(name: str, **event: Any) -> None:
        is_report = name == "testreport" and event["data"]["outcome"] == "passed" and event["data"]["when"] != "call"
        if not is_report and name not in ("logstart", "logfinish"):
            send(name, **event)

    worker.sendevent = send_some


def pytest_collection() -> None:
    """Disable Python's garbage collector during collection, when almost all new objects live until the end."""
    gc.disable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Group tests for xdist and schedule the long ones first, so that no worker finishes long after the others.

    Tests that mostly wait are interleaved with CPU-bound ones, because together they would leave the CPU idle.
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
        elif folder in (*IO_BOUND, "cluster", "simulation"):
            name = item.nodeid
        else:
            name = f"{item.path.relative_to(TESTS)} {counted[item.path] // GROUP_SIZE}"
            counted[item.path] += 1
            item.add_marker(pytest.mark.xdist_group(name))
        (waiting if folder in IO_BOUND else computing).setdefault(name, []).append(item)
    long_first = sorted(waiting.values(), key=lambda group: (group[0].path.stem not in LONG, -len(group)))
    placed = []
    for groups, end in ((long_first, 0.8), ([*computing.values()], 1.0)):
        placed += [(end * number / len(groups), group) for number, group in enumerate(groups)]
    items[:] = [item for _, group in sorted(placed, key=lambda place: place[0]) for item in group]


def pytest_collection_finish() -> None:
    """Freeze all objects created during collection. Scanning them for garbage took a third of some tests' time."""
    gc.freeze()
    gc.set_threshold(50_000, 10, 10)  # most of a test's objects are freed before a second scan
    gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run the async tests that use a `World` in one event loop per file, because a world is bound to its loop."""
    has_world = not {"world_of_file", "own_world"}.isdisjoint(metafunc.fixturenames)
    property_test = getattr(metafunc.function, "hypothesis", None)
    if has_world and iscoroutinefunction(property_test.inner_test if property_test else metafunc.function):
        shared = pytest.mark.asyncio(loop_scope="module")
        shared(metafunc.function)  # for the test items generated from it
        metafunc.definition.add_marker(shared, append=False)


def pytest_make_parametrize_id(val: object) -> str | None:
    """Shorten long parameters in test IDs. pytest puts the ID in the environment of every child process."""
    return f"{val[:30]!r} and more" if isinstance(val, (str, bytes)) and len(val) > 200 else None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Iterator[None]:
    """Raise the recursion limit while deeply nested temporary directories are removed, then reset signal handlers."""
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(20_000)
    try:
        return (yield)
    finally:
        sys.setrecursionlimit(limit)
        # A closed uvloop keeps its handlers: a later test, or a forked process, would not notice these signals.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        # Textual's driver keeps these handlers, which would crash a test run that is suspended and resumed.
        signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        signal.signal(signal.SIGCONT, signal.SIG_DFL)


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish() -> None:
    """Raise the recursion limit for removing the temporary directories of module and session fixtures."""
    sys.setrecursionlimit(20_000)
