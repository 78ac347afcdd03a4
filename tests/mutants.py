"""Mutation testing: check that the tests still detect each recorded small change to the source.

    python -m tests.mutants                           try all recorded mutants (`make soak WHAT=mutants`)
    python -m tests.mutants dfs_core/store dfs_tui    only those in these directories or modules
    python -m tests.mutants --draw 400                record new mutants, with the test that detects each
    python -m tests.mutants --unnoticed               retry the mutants that no test detected

`mutants.json` lists each mutant with the test that detected it, and that test is tried first. If it no longer fails,
all tests run once to find those that reach the mutated code, and these are tried, the most closely related files first.
A test detects a mutant if it fails twice with the mutant and then passes without it. An interrupted run resumes where
it stopped.

The tests run on a copy of the source in which each mutant has a run-time switch. They are imported once, and each trial
is a fork of that process. Because a mutated program can do anything, trials run in Linux namespaces: they have no
network except 127.0.0.1, can signal only their own processes, and keep their files in memory, which is freed however
the run ends.

The command names each mutant that no test detects any more; it needs its test back. It also names mutants whose code is
gone: remove them from the file, and `--draw 1` draws another one, after first trying those that are `undecided`. The
list `noticed by no test` shows where tests are missing; after you have written some, use `--unnoticed`.
"""

import argparse
import hashlib
import json
import mmap
import os
import select
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support import switch
from tests.support.mutations import PACKAGES, ROOT, Mutant, draw, find, switchable

RECORD = ROOT / "tests/mutants.json"
STATE = ROOT / ".mutants"  # results of an interrupted run
STAGES = ("tests/unit tests/vectors", "tests/cluster tests/soak/simulation")
WORKERS = 2
NONE = -1  # the mutant number that switches all mutants off
HUNG_S = 20  # timeout for one test; without the mutant, it must finish in half this time
FILES, FILE_S = 8, 2.0  # per mutant and stage: the number of test files to try, and the CPU time for each
MEMORY = Path("/dev/shm")

ISOLATED = "setpriv --pdeathsig KILL unshare --net --pid --fork --kill-child --mount-proc sh -c"
LIMITED = 'ip link set lo up && ulimit -v 6000000 && "$@"; exit $?'  # kilobytes of memory for each process
PYTEST = "-m pytest -p tests.mutants -p no:cacheprovider --hypothesis-seed=0"


# -- the pytest plugin, in the processes that run tests


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items[:] = [item for item in items if not item.get_closest_marker("ablation")]  # CI does not run them
    if reached := os.environ.get("MUTANTS_REACHED"):
        known = {note["test"] for note in lines(Path(reached))}
        items[:] = [item for item in items if item.nodeid not in known]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Record which mutants a passing test reaches."""
    switch.reached[:] = bytes(switch.MARKS)
    failed, before = item.session.testsfailed, sum(os.times()[:4])
    result = yield
    if (reached := os.environ.get("MUTANTS_REACHED")) and item.session.testsfailed == failed:  # skip failed tests
        numbers = [number for number, mark in enumerate(switch.reached[:]) if mark]
        append(Path(reached), {"test": item.nodeid, "s": round(sum(os.times()[:4]) - before, 3), "reached": numbers})
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Run the trials from the file named by MUTANTS_TRIALS, if it is set, instead of the normal test loop."""
    if not (trials := os.environ.get("MUTANTS_TRIALS")):
        return None
    items = {item.nodeid: item for item in session.items}

    def work(worker: int) -> None:
        # pytest empties this directory in each trial, which would fail the running test of another worker.
        own_files = Path(session.config.option.basetemp).with_name(f"worker-{worker}")
        session.config._tmp_path_factory._given_basetemp = own_files
        for stage, number, tests in lines(Path(trials))[worker::WORKERS]:
            detecting = _detecting_test(number, [items[test] for test in tests if test in items])
            append(Path(os.environ["MUTANTS_TRIED"]), [stage, number, detecting])

    workers = [_fork(partial(work, worker)) for worker in range(WORKERS)]
    session.testsfailed = sum(os.waitpid(child, 0)[1] != 0 for child in workers)
    return True


def _fork(work: Callable[[], None]) -> int:
    """Run `work` in a child process and return its PID. The child exits with 1 if `work` raises an exception."""
    child = os.fork()
    if not child:
        try:
            work()
            os._exit(0)
        finally:
            os._exit(1)
    return child


def _detecting_test(number: int, tests: list[pytest.Item]) -> str | None:
    """Return the ID of a test that fails twice with the mutant and passes without it.

    Returns an empty string if there is none, or None if the result is unclear because a test also fails without it.
    """
    nothing: str | None = ""
    for _ in range(4):  # allow for flaky tests
        failing = _failing(number, tests)
        if not failing:
            break
        if _failing(number, [failing]):
            if not _failing(NONE, [failing], HUNG_S / 2):
                return failing.nodeid
            nothing = None
        tests = [each for each in tests if each is not failing]
    return nothing


def _failing(number: int, tests: list[pytest.Item], hung_s: float = HUNG_S) -> pytest.Item | None:
    """Return the first test that fails, hangs or exits while mutant `number` is on, or None if all pass."""
    at = mmap.mmap(-1, 4)  # shared with the fork

    def work() -> None:
        switch.on = number
        os.environ["MUTANTS_ON"] = str(number)  # for the programs that tests start
        for place, test in enumerate(tests):
            at[:] = place.to_bytes(4, "big")
            test.config.hook.pytest_runtest_protocol(item=test, nextitem=None)
            if test.session.testsfailed:
                raise AssertionError

    child = _fork(work)
    ended, last, start_s = os.pidfd_open(child), b"", 0.0
    while not select.select([ended], [], [], 1)[0]:
        waited_ns = int(Path(f"/proc/{child}/schedstat").read_text(encoding="ascii").split()[1])
        now_s = time.monotonic() - waited_ns / 1e9  # exclude time spent waiting for a CPU
        if at[:] != last:
            last, start_s = at[:], now_s
        elif now_s > start_s + hung_s:
            os.kill(child, signal.SIGKILL)
    os.close(ended)
    return tests[int.from_bytes(at[:], "big")] if os.waitpid(child, 0)[1] else None


# -- the controlling process


def lines(path: Path) -> list[Any]:
    return [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()] if path.exists() else []


def append(path: Path, note: Any) -> None:
    with path.open("a", encoding="utf-8") as file:
        file.write(json.dumps(note) + "\n")


def _state(names: list[str]) -> Path:
    """Return the directory with the saved results for these mutants and this source, and delete outdated ones."""
    content = hashlib.sha256(repr(names).encode())
    for path in sorted(path for folder in (*PACKAGES, "tests") for path in (ROOT / folder).rglob("*.py")):
        content.update(path.read_bytes() if path != ROOT / "tests/mutants.py" else b"")
    folder = STATE / content.hexdigest()[:16]
    if not folder.exists():
        shutil.rmtree(STATE, ignore_errors=True)
        folder.mkdir(parents=True)
    return folder


class Trials:
    """Tries mutants. Each result is saved immediately, so that a run with the same mutants and source can resume."""

    def __init__(self, recorded: list[Mutant]) -> None:
        self._names = sorted(mutant.name for mutant in recorded)
        state = _state(self._names)
        self._reached, self._tried = state / "reached", state / "tried"
        self._copy = MEMORY / "copy"
        shutil.copytree(ROOT, self._copy, ignore=shutil.ignore_patterns(".*", "dist", "build", "bench"))
        numbers = {name: number for number, name in enumerate(self._names)}
        for module in {mutant.module for mutant in recorded}:
            (self._copy / module).write_text(switchable(module, numbers), encoding="utf-8")
        subprocess.run([sys.executable, "-m", "compileall", "-q", *PACKAGES], cwd=self._copy, check=True)

    def run(self, selected: list[Mutant]) -> Iterator[tuple[Mutant, str | None]]:
        """Yield each mutant with the test that detects it: an empty string if none does, None if it is unclear."""
        left = {self._names.index(mutant.name): mutant for mutant in selected}
        for stage in ("", *STAGES):
            tried = {number for at, number, _ in lines(self._tried) if at == stage}
            if stage and NONE not in tried and left.keys() - tried:
                spread = ["-n", str(WORKERS), "--dist", "loadgroup", "--timeout=300"]
                self._pytest(*spread, *stage.split(), MUTANTS_REACHED=self._reached).wait()
                append(self._tried, [stage, NONE, ""])
            before = {number: [mutant.test] for number, mutant in left.items() if mutant.test}
            tests = self._reaching(stage) if stage else before
            running = self._start(stage, {number: tests.get(number, []) for number in sorted(left.keys() - tried)})
            is_over = False
            while not is_over:
                is_over = running is None or running.poll() is not None  # check first, so that no result is missed
                for at, number, test in lines(self._tried):
                    if at == stage and test and number in left:
                        yield left.pop(number), test
                time.sleep(1)
            if running and running.returncode:
                raise SystemExit((self._copy / "output").read_text(encoding="utf-8")[-2000:])
        unclear = {number for _, number, test in lines(self._tried) if test is None}
        yield from ((mutant, None if number in unclear else "") for number, mutant in left.items())
        self._tried.unlink()

    def _start(self, stage: str, tests: dict[int, list[str]]) -> subprocess.Popen[bytes] | None:
        """Start the process that tries these mutants. Returns None if none of their test files exists."""
        trials, files = self._copy / "trials", set()
        for number, names in tests.items():
            there = [name for name in names if (ROOT / name.split("::")[0]).exists()]
            files |= {name.split("::")[0] for name in there}
            append(trials if there else self._tried, [stage, number, there or ""])
        environment = {"MUTANTS_TRIALS": trials, "MUTANTS_TRIED": self._tried}
        return self._pytest("--timeout=0", *sorted(files), **environment) if files else None

    def _reaching(self, stage: str) -> dict[int, list[str]]:
        """Return the tests to try for each mutant, from those that reach it.

        The test file of the mutant's module comes first, then the files in which the largest share of tests reach it.
        """
        sizes: Counter[str] = Counter()
        reaching: dict[int, dict[str, list[Any]]] = defaultdict(lambda: defaultdict(list))
        for note in lines(self._reached):
            file = note["test"].split("::")[0]
            sizes[file] += 1
            for number in note["reached"] if file.startswith(tuple(stage.split())) else ():
                reaching[number][file].append((note["s"], note["test"]))
        chosen: dict[int, list[str]] = {}
        for number, files in reaching.items():
            own = f"test_{Path(self._names[number].split(':')[0]).stem}.py"
            nearness = {file: (file.endswith(own), len(tests) / sizes[file]) for file, tests in files.items()}
            nearest = sorted(nearness, key=lambda file: nearness[file], reverse=True)[:FILES]
            chosen[number] = [test for file in nearest for test in _quickest(files[file])]
        return chosen

    def _pytest(self, *arguments: str, **environment: object) -> subprocess.Popen[bytes]:
        """Start pytest in namespaces in which a mutated program can do no harm."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("DFS_", "XDG_"))}
        needed = {
            "PYTHONPATH": self._copy,  # or programs that tests start would run the unchanged source
            "HOME": self._copy,
            "TMPDIR": MEMORY,
            "DFS_MDNS": "off",
            "MUTANTS_MARKS": self._copy,
        }
        with (self._copy / "output").open("w") as output:
            return subprocess.Popen(
                [*ISOLATED.split(), LIMITED, "sh", sys.executable, *PYTEST.split(), *arguments],
                cwd=self._copy,
                env=kept | {name: str(value) for name, value in (needed | environment).items()},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )


def _quickest(tests: list[tuple[float, str]]) -> list[str]:
    """Return the fastest tests that fit into FILE_S together, but at least one."""
    chosen, sum_s = [], 0.0
    for seconds, test in sorted(tests):
        sum_s += seconds
        if chosen and sum_s > FILE_S:
            break
        chosen.append(test)
    return chosen


# -- mutants.json and the command line


def load() -> list[Mutant]:
    kinds = json.loads(RECORD.read_text(encoding="utf-8")) if RECORD.exists() else {}
    return [Mutant(**each) for mutants in kinds.values() for each in mutants]


def save(recorded: list[Mutant]) -> None:
    kinds: dict[str, list[str]] = {"noticed by no test": [], "undecided": [], "noticed": []}
    for mutant in sorted(recorded, key=lambda mutant: mutant.name):
        kind = "noticed" if mutant.test else "undecided" if mutant.test is None else "noticed by no test"
        kinds[kind].append(json.dumps(asdict(mutant), ensure_ascii=False))
    texts = [f'"{kind}": [\n' + ",\n".join(mutants) + "\n]" for kind, mutants in kinds.items()]
    new = RECORD.with_suffix(".new")
    new.write_text("{" + ",\n".join(texts) + "}\n", encoding="utf-8")
    new.replace(RECORD)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants")
    parser.add_argument("paths", nargs="*", default=PACKAGES, help="directories or modules (default: all)")
    parser.add_argument("--draw", type=int, default=0, metavar="COUNT", help="record new mutants")
    parser.add_argument("--unnoticed", action="store_true", help="retry the mutants that no test detected")
    options = parser.parse_args()
    if not os.environ.get("MUTANTS_APART"):
        _restart_isolated()
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # the kernel kills the children and frees their files
    recorded = load()
    if options.draw and all(mutant.test is not None for mutant in recorded):
        known = {mutant.name for mutant in recorded}
        recorded += [mutant for mutant in draw(options.draw, len(known)) if mutant.name not in known]
    now = [find(mutant) for mutant in recorded]
    current = {mutant.name: mutant for mutant in now if mutant}
    gone = [mutant for mutant, found in zip(recorded, now, strict=True) if not found]
    save([*current.values(), *gone])
    kind = {None} if options.draw else {""} if options.unnoticed else {mutant.test for mutant in recorded} - {None, ""}
    inside = [mutant for mutant in current.values() if mutant.module.startswith(tuple(options.paths))]
    selected = [mutant for mutant in inside if mutant.test in kind]
    lost = []
    for number, (mutant, test) in enumerate(Trials([*current.values()]).run(selected), 1):
        result = "unclear: a test also fails without the mutant" if test is None else test or "not detected"
        print(f"{number}/{len(selected)} {mutant.name}: {mutant.code}\n    {result}", flush=True)
        if mutant.test and not test:
            lost.append(f"{result}: {mutant.name}: {mutant.code}\n    previously detected by {mutant.test}")
        elif test is not None:
            current[mutant.name] = replace(mutant, test=test)
            save([*current.values(), *gone])
    for mutant in gone:
        print(f"gone, because its function or code was removed: {mutant.name}: {mutant.code}")
    for text in lost:
        print(text)
    print(
        f"{len(selected) - len(lost)} of {len(selected)} detected"
        if not options.draw
        else f"{len(selected)} were tried"
    )
    return 1 if lost else 0


def _restart_isolated() -> None:
    """Re-execute this program with a private, empty /dev/shm, which disappears when its last process exits."""
    user = [] if os.getuid() == 0 else ["--map-root-user"]
    mount = ["sh", "-c", f'mount -t tmpfs -o size=6g tmpfs {MEMORY} && exec "$@"', "sh"]
    command = ["unshare", *user, "--mount", *mount, sys.executable, "-m", "tests.mutants", *sys.argv[1:]]
    os.execvpe("unshare", command, os.environ | {"MUTANTS_APART": "1"})


if __name__ == "__main__":
    sys.exit(main())
