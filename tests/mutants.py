"""Small changes of the source that a test must notice: what tests protect today must stay protected when they change.

    python -m tests.mutants                           try all recorded mutants (`make mutants`)
    python -m tests.mutants dfs_core/store dfs_tui    only those of these folders or modules
    python -m tests.mutants --draw 400                record new ones, with the test that notices each
    python -m tests.mutants --unnoticed               try those again that no test noticed

`mutants.json` has each mutant with the test that noticed it, which is tried first. If that one finds nothing any more,
all tests run once to show which of them reach the changed place, and these are tried, the nearest files first. A test
counts if it fails twice with the mutant, and then passes without it. An interrupted call goes on where it was.

The tests run on a copy of the source in which each mutant has a switch. They are imported once, and each trial is a
fork of that process. Since a changed program may do anything, this happens in Linux namespaces, with no network but
127.0.0.1, no processes to signal but their own, and files in memory, which are gone at the end however it comes.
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
STATE = ROOT / ".mutants"  # what an interrupted call had found out
STAGES = ("tests/unit tests/contract tests/vectors", "tests/tui", "tests/fuzz tests/cluster tests/simulation")
WORKERS = 2
NONE = -1  # instead of the number of a mutant
HUNG_S = 20  # for one test; without the mutant it must take less than half of it
FILES, FILE_S = 8, 2.0  # as many test files are tried for a mutant in each stage, for as much processor time each
MEMORY = Path("/dev/shm")

APART = "setpriv --pdeathsig KILL unshare --net --pid --fork --kill-child --mount-proc sh -c"
LIMITED = 'ip link set lo up && ulimit -v 6000000 && "$@"; exit $?'  # kilobytes of memory for each process
PYTEST = "-m pytest -p tests.mutants -p no:cacheprovider --hypothesis-seed=0"


# -- in the processes that run tests, as a plugin of pytest


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if reached := os.environ.get("MUTANTS_REACHED"):
        known = {note["test"] for note in lines(Path(reached))}
        items[:] = [item for item in items if item.nodeid not in known]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Notes which mutants a test reaches."""
    switch.reached[:] = bytes(switch.MARKS)
    failed, before = item.session.testsfailed, sum(os.times()[:4])
    result = yield
    if (reached := os.environ.get("MUTANTS_REACHED")) and item.session.testsfailed == failed:  # others prove nothing
        numbers = [number for number, mark in enumerate(switch.reached[:]) if mark]
        append(Path(reached), {"test": item.nodeid, "s": round(sum(os.times()[:4]) - before, 3), "reached": numbers})
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Tries the mutants that a file has, if there is one."""
    if not (trials := os.environ.get("MUTANTS_TRIALS")):
        return None
    items = {item.nodeid: item for item in session.items}

    def work(worker: int) -> None:
        for stage, number, tests in lines(Path(trials))[worker::WORKERS]:
            noticing = _noticing(number, [items[test] for test in tests if test in items])
            append(Path(os.environ["MUTANTS_TRIED"]), [stage, number, noticing])

    workers = [_fork(partial(work, worker)) for worker in range(WORKERS)]
    session.testsfailed = sum(os.waitpid(child, 0)[1] != 0 for child in workers)
    return True


def _fork(work: Callable[[], None]) -> int:
    """The id of a process that only does this; it ends with 1 after an exception."""
    child = os.fork()
    if not child:
        try:
            work()
            os._exit(0)
        finally:
            os._exit(1)
    return child


def _noticing(number: int, tests: list[pytest.Item]) -> str | None:
    """The test that fails twice with the mutant and passes without it; nothing, or None if that cannot be said now."""
    nothing: str | None = ""
    for _ in range(4):  # some fail by chance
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
    """The first test that fails, hangs or ends the process while a mutant is on."""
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
        now_s = time.monotonic() - waited_ns / 1e9  # without the time in which others had the processor
        if at[:] != last:
            last, start_s = at[:], now_s
        elif now_s > start_s + hung_s:
            os.kill(child, signal.SIGKILL)
    os.close(ended)
    return tests[int.from_bytes(at[:], "big")] if os.waitpid(child, 0)[1] else None


# -- the process that starts them


def lines(path: Path) -> list[Any]:
    return [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()] if path.exists() else []


def append(path: Path, note: Any) -> None:
    with path.open("a", encoding="utf-8") as file:
        file.write(json.dumps(note) + "\n")


def _state(names: list[str]) -> Path:
    """The folder with what is known about these mutants in this source."""
    content = hashlib.sha256(repr(names).encode())
    for path in sorted(path for folder in (*PACKAGES, "tests") for path in (ROOT / folder).rglob("*.py")):
        content.update(path.read_bytes() if path != ROOT / "tests/mutants.py" else b"")
    folder = STATE / content.hexdigest()[:16]
    if not folder.exists():
        shutil.rmtree(STATE, ignore_errors=True)
        folder.mkdir(parents=True)
    return folder


class Trials:
    """Tries mutants. What is found out is kept at once, for a later call with the same mutants and source."""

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

    def run(self, wanted: list[Mutant]) -> Iterator[tuple[Mutant, str | None]]:
        """Each mutant with the test that notices it; with nothing, or None if that cannot be said now."""
        left = {self._names.index(mutant.name): mutant for mutant in wanted}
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
                is_over = running is None or running.poll() is not None  # before the last look at what it found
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
        """The process that tries these mutants, if any test is there."""
        trials, files = self._copy / "trials", set()
        for number, names in tests.items():
            there = [name for name in names if (ROOT / name.split("::")[0]).exists()]
            files |= {name.split("::")[0] for name in there}
            append(trials if there else self._tried, [stage, number, there or ""])
        environment = {"MUTANTS_TRIALS": trials, "MUTANTS_TRIED": self._tried}
        return self._pytest("--timeout=0", *sorted(files), **environment) if files else None

    def _reaching(self, stage: str) -> dict[int, list[str]]:
        """The tests that reach each mutant, first those of its module, then those in files of which most tests do."""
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
        """Run it where a changed program can harm nobody."""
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
                [*APART.split(), LIMITED, "sh", sys.executable, *PYTEST.split(), *arguments],
                cwd=self._copy,
                env=kept | {name: str(value) for name, value in (needed | environment).items()},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )


def _quickest(tests: list[tuple[float, str]]) -> list[str]:
    """As many as fit into the time, but at least one."""
    chosen, sum_s = [], 0.0
    for seconds, test in sorted(tests):
        sum_s += seconds
        if chosen and sum_s > FILE_S:
            break
        chosen.append(test)
    return chosen


# -- the record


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
    parser.add_argument("paths", nargs="*", default=PACKAGES, help="folders or modules; all if there are none")
    parser.add_argument("--draw", type=int, default=0, metavar="COUNT", help="record new mutants")
    parser.add_argument("--unnoticed", action="store_true", help="those that no test noticed")
    asked = parser.parse_args()
    if not os.environ.get("MUTANTS_APART"):
        _start_apart()
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # the system ends and removes everything
    recorded = load()
    if asked.draw and all(mutant.test is not None for mutant in recorded):
        known = {mutant.name for mutant in recorded}
        recorded += [mutant for mutant in draw(asked.draw, len(known)) if mutant.name not in known]
    now = [find(mutant) for mutant in recorded]
    today = {mutant.name: mutant for mutant in now if mutant}
    gone = [mutant for mutant, found in zip(recorded, now, strict=True) if not found]
    save([*today.values(), *gone])
    kind = {None} if asked.draw else {""} if asked.unnoticed else {mutant.test for mutant in recorded} - {None, ""}
    inside = [mutant for mutant in today.values() if mutant.module.startswith(tuple(asked.paths))]
    wanted = [mutant for mutant in inside if mutant.test in kind]
    lost = []
    for number, (mutant, test) in enumerate(Trials([*today.values()]).run(wanted), 1):
        said = "unclear, since a test fails without it, too" if test is None else test or "not noticed"
        print(f"{number}/{len(wanted)} {mutant.name}: {mutant.code}\n    {said}", flush=True)
        if mutant.test and not test:
            lost.append(f"{said}: {mutant.name}: {mutant.code}\n    before by {mutant.test}")
        elif test is not None:
            today[mutant.name] = replace(mutant, test=test)
            save([*today.values(), *gone])
    for mutant in gone:
        print(f"gone, with its function or what it changed there: {mutant.name}: {mutant.code}")
    for text in lost:
        print(text)
    print(f"{len(wanted) - len(lost)} of {len(wanted)} are noticed" if not asked.draw else f"{len(wanted)} were tried")
    return 1 if lost else 0


def _start_apart() -> None:
    """Begin again with an empty /dev/shm, which is gone with the last process that sees it."""
    user = [] if os.getuid() == 0 else ["--map-root-user"]
    mount = ["sh", "-c", f'mount -t tmpfs -o size=6g tmpfs {MEMORY} && exec "$@"', "sh"]
    command = ["unshare", *user, "--mount", *mount, sys.executable, "-m", "tests.mutants", *sys.argv[1:]]
    os.execvpe("unshare", command, os.environ | {"MUTANTS_APART": "1"})


if __name__ == "__main__":
    sys.exit(main())
