"""pytest hooks and settings for the whole test suite."""

import ast
import asyncio
import atexit
import gc
import os
import signal
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import nullcontext
from inspect import iscoroutinefunction
from pathlib import Path
from typing import Any

import pytest
import uvloop
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from dfs_core.disk import fsync
from tests import ablations
from tests.support import isolation, sampling
from tests.support.autolock import autolock, encrypted_databases, encrypted_nodes, quick_passphrases
from tests.support.programs import MISSING, needs_of, require
from tests.support.virtual_time import VirtualTimeLoop, begin_file, virtual_time

__all__ = ["autolock", "encrypted_databases", "encrypted_nodes", "quick_passphrases"]

# No deadline: an example's duration depends on the machine as much as on the code, and the timeout catches hung tests.
# Every run tries the same examples. `make soak WHAT=random-examples` draws new ones.
_UNHURRIED = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow], "database": None}
settings.register_profile("fixed", max_examples=40, derandomize=True, **_UNHURRIED)
settings.register_profile("search", max_examples=200, derandomize=False, print_blob=True, **_UNHURRIED)
settings.load_profile("search" if os.environ.get("DFS_TEST_SEARCH") else "fixed")
if not os.environ.get("DFS_TEST_SEARCH"):
    # Hypothesis also draws the constants of all imported modules, so the examples would change with every edit.
    providers._get_local_constants = lambda: providers._local_constants

TESTS = Path(__file__).parent
CORE = set((TESTS / "core.txt").read_text(encoding="utf-8").split())
GROUP_SIZE = (
    30  # tests of one file per xdist group: they share fixtures, and each group costs messages between processes
)
# The tests of these directories start real processes, and wait for them two thirds of the time.
WITH_PROCESSES = ("process", "released", "system")
WITH_CLUSTERS = ("tests/cluster/", "tests/soak/simulation/")  # each of these tests is long enough for its own group
LONG = (
    "test_address_faults",
    "test_survival",
    "test_readme",
    "test_guides",
    "test_terminal_dashboard",
    "test_space",
    "test_moving",
)
GC_THRESHOLDS = (150_000, 10, 10)  # most of a test's objects are freed before the first scan
NOTICEABLE_SECONDS = 0.01
ABLATIONS = {line for line in ablations.BY_HAND.splitlines() if line.startswith("tests/")}
_LAST_FILE = pytest.StashKey[Path]()
_HAS_FAILED = pytest.StashKey[bool]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--whole", action="store_true", help="run all cases of the tests that CI only samples")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Set up the environment, the temporary directory, and SIGINT handling. xdist workers inherit the first two."""
    if not hasattr(config, "workerinput"):
        place = isolation.isolate()
        # The default is longer and depends on the user's name, but the path of a socket has at most 107 bytes.
        config.option.basetemp = config.option.basetemp or str(place / "test-files")
        config.add_cleanup(lambda: config.stash.get(_HAS_FAILED, False) or isolation.remove(place))
    fsync.USES_FULLFSYNC = False
    if not config.option.whole:
        config.pluginmanager.register(sampling)
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a shell's background jobs inherit an ignored SIGINT
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if sys.version_info < (3, 11, 5):
        ast.parse = _parse_without_collecting


def _directory(item: pytest.Item) -> str:
    return item.path.relative_to(TESTS).parts[0]


def _is_async(function: Any) -> bool:
    property_test = getattr(function, "hypothesis", None)
    return iscoroutinefunction(property_test.inner_test if property_test else function)


def _has_real_time(item: pytest.Item) -> bool:
    return _directory(item) in WITH_PROCESSES or item.get_closest_marker("real_time") is not None


def pytest_asyncio_loop_factories(item: pytest.Item) -> dict[str, Any]:
    """Run async tests in virtual time, and those marked `real_time` on the event loop that nodes have."""
    if _directory(item) in WITH_PROCESSES:
        return {"asyncio": asyncio.new_event_loop}
    return {"uvloop": uvloop.new_event_loop} if _has_real_time(item) else {"virtual": VirtualTimeLoop}


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_protocol(item: pytest.Function) -> Iterator[None]:
    if item.config.stash.get(_LAST_FILE, None) != item.path:
        item.config.stash[_LAST_FILE] = item.path
        begin_file()
    with virtual_time() if _is_async(item.function) and not _has_real_time(item) else nullcontext():
        return (yield)


def pytest_itemcollected(item: pytest.Item) -> None:
    """Add the marks by which the targets of the Makefile select their tests.

    `make suite WHAT=integration` runs all tests that need more than Python, and most of those with processes.
    """
    if any(node.nodeid in CORE for node in item.listchain()) and not item.get_closest_marker("slow"):
        item.add_marker(pytest.mark.core)
    if item.nodeid.partition("[")[0] in ABLATIONS or item.get_closest_marker("ablation"):
        item.add_marker(pytest.mark.model)
    has_processes = _directory(item) in WITH_PROCESSES and not item.get_closest_marker("smoke")
    if has_processes or needs_of(item) - {"linux"}:
        item.add_marker(pytest.mark.integration)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    require(needs_of(item))


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Name what skipped tests need, and where failed tests have left their files."""
    reasons = Counter(each.longrepr[2].partition(MISSING)[2] for each in terminalreporter.stats.get("skipped", ()))
    for missing, count in reasons.items():
        if missing:
            terminalreporter.write_line(f"{count} tests were skipped because they need {missing}")
    if terminalreporter.stats.get("failed") or terminalreporter.stats.get("error"):
        config.stash[_HAS_FAILED] = True
        terminalreporter.write_line(f"The files of the failed tests are in {os.environ['TMPDIR']}")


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
    """Make an xdist worker send one message per passed test instead of six, which take longer than most tests.

    A set-up or teardown that takes noticeable time is still reported, so that it counts in the test's duration.
    """
    options = session.config.option
    if not hasattr(session.config, "workerinput") or options.verbose > 0 or options.durations is not None:
        return
    atexit.register(_exit_immediately)  # runs after all handlers that are registered later
    (worker,) = (each for each in session.config.pluginmanager.get_plugins() if hasattr(each, "sendevent"))
    send = worker.sendevent

    def send_some(name: str, **event: Any) -> None:
        if name in ("logstart", "logfinish"):
            return
        if name == "testreport":
            report = event["data"]
            if report["outcome"] == "passed" and report["when"] != "call" and report["duration"] < NOTICEABLE_SECONDS:
                return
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
        folder = _directory(item)
        if mark := item.get_closest_marker("xdist_group"):
            name = str(mark.args[0])
        elif folder in WITH_PROCESSES or item.nodeid.startswith(WITH_CLUSTERS):
            name = item.nodeid
        else:
            name = f"{item.path.relative_to(TESTS)} {counted[item.path] // GROUP_SIZE}"
            counted[item.path] += 1
            item.add_marker(pytest.mark.xdist_group(name))
        (waiting if folder in WITH_PROCESSES else computing).setdefault(name, []).append(item)
    long_first = sorted(waiting.values(), key=lambda group: (group[0].path.stem not in LONG, -len(group)))
    placed = []
    for groups, end in ((long_first, 0.8), ([*computing.values()], 1.0)):
        placed += [(end * number / len(groups), group) for number, group in enumerate(groups)]
    items[:] = [item for _, group in sorted(placed, key=lambda place: place[0]) for item in group]


def pytest_collection_finish() -> None:
    """Freeze all objects created during collection. Scanning them for garbage took a third of some tests' time."""
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run the async tests that use a `World` in one event loop per file, because a world is bound to its loop."""
    has_world = not {"world_of_file", "own_world"}.isdisjoint(metafunc.fixturenames)
    if has_world and _is_async(metafunc.function):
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
        gc.set_threshold(*GC_THRESHOLDS)  # a command that ran in this process has set its own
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
