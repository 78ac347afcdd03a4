"""A soak test of folder sync: three machines share five folders for a month of short days, with dfs and Syncthing.

    sudo python -m bench.months_lab SEED [--days 30] [--day SECONDS] [--programs dfs syncthing]

It needs the same tools as `bench.homes_lab`, plus git, and uses the same uplinks. Each program has its own three
machines, and both get the same events at the same time. The seed determines the events. Users edit, rename and delete
files, with editors that save in place or by renaming; they also take photographs and commit to a git repository.
Machines restart, lose power, sleep, go offline for a day, fill their disk (the laptop's is small), and change their
address. Only the days are shortened: the programs keep their default timeouts.

Every written content is unique and has a token, so the test knows which contents a user replaced or deleted. At the
end:

- all machines must have the same files;
- every content that no user replaced or deleted must exist exactly once: a file changed on two machines gives one
  conflict copy, and a conflict copy of a replaced version is a false conflict;
- the git repository must be intact, with all commits;
- `dfs-core folder list` must show each conflict once.

The latency of a change ends when another machine has it on disk, and starts once both machines are on and connected.
Changes that had to wait for a machine are reported separately. Traffic is the number of bytes that the machines send.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf
from pathlib import Path
from random import Random
from statistics import median, quantiles
from typing import Any, NamedTuple, Protocol

from bench.homes_lab import HOMES, Lab, require_programs
from dfs_core.client.local_files.atomic_file_swap import exchange
from dfs_core.client.local_files.safe_renames import rename_no_replace

NAMES = {1: "desk", 2: "laptop", 3: "attic"}
LAPTOP, ATTIC = 2, 3
DISK_BYTES = 800_000_000  # the laptop's
FOLDERS = ("Documents", "Notes", "Photos", "Desktop", "Projects")
REPOSITORY = "Projects/tool"
TEXTS = (
    """
Documents/letter.txt, Documents/budget.csv, Documents/trip/plan.txt, Documents/trip/été.txt, Documents/taxes/2026/a.txt,
Notes/todo.md, Notes/ideas.md, Notes/shopping.md, Notes/books.md,
Desktop/draft.txt, Desktop/new folder/list.txt, Desktop/new folder/old/b.txt
""".replace("\n", " ")
    .strip()
    .split(", ")
)
COMMON_FOLDERS = ("Documents/trip", "Documents/taxes", "Desktop/new folder")
CHANGES_A_DAY = 24
CONFLICT_MARKS = (".conflict-", ".sync-conflict-")  # parts of the names of conflict copies
INTERNAL_PREFIXES = (
    ".dfs-",
    ".syncthing.",
    "~syncthing~",
    ".stfolder",
)  # name prefixes of the programs' internal files
SETTLED_WITHIN_S = 900.0


class Event(NamedTuple):
    """An event on one machine. `at` is in days since the start, and `what` names the method of `Month` that performs
    it.
    """

    at: float
    home: int
    what: str
    name: str = ""
    other: str = ""


OUTAGES = {  # event: (the event that ends it, its duration in days, the machines that it can affect)
    "shut_down": ("start", 0.08, HOMES),
    "cut_power": ("start", 0.08, HOMES),
    "sleep": ("wake", 0.4, HOMES),
    "disconnect": ("connect", 1.0, HOMES),
    "fill_disk": ("free_disk", 0.5, (LAPTOP,)),
    "move": ("", 0.0, (ATTIC,)),
    "collide": ("", 0.0, HOMES),  # two users save the same file at the same time
}


def plan(seed: int, days: int) -> list[Event]:
    """Return the events that this seed generates for `days` days, in time order."""
    random, events, deck = Random(seed), list[Event](), list[str]()
    free_at = dict.fromkeys(HOMES, 0.0)

    def save(at: float, home: int, name: str) -> None:
        events.append(Event(at, home, random.choice(("replace", "save_as_vim", "write")), name))

    for day in range(days):
        for _ in range(CHANGES_A_DAY):
            at, home, draw = day + random.random(), random.choice(HOMES), random.random()
            if draw < 0.55:
                save(at, home, random.choice(TEXTS))
            elif draw < 0.7:
                events.append(Event(at, home, "photograph", f"Photos/2026-{day + 1:02}/{at:.4f}.jpg"))
            elif draw < 0.8:
                events.append(Event(at, home, "commit"))
            elif draw < 0.88:
                events.append(Event(at, home, "delete", random.choice(TEXTS)))
            elif draw < 0.97:
                events.append(Event(at, home, "rename", random.choice(TEXTS), random.choice(TEXTS)))
            else:
                events.append(Event(at, home, "delete_folder", random.choice(COMMON_FOLDERS)))
        for part in range(2):
            deck = deck or random.sample([*OUTAGES], len(OUTAGES))
            at, what = day + (part + random.random()) / 2, deck.pop()
            end, lasts, homes = OUTAGES[what]
            there = [home for home in homes if free_at[home] <= at]
            if not there:
                deck.insert(0, what)
                continue
            home = random.choice(there)
            if what in ("collide", "disconnect"):
                name = random.choice(TEXTS)
                for one in random.sample(HOMES, 2) if what == "collide" else HOMES:
                    save(at + lasts / 2, one, name)
            if what != "collide":
                events.append(Event(at, home, what))
            if end:
                free_at[home] = min(at + lasts * random.uniform(0.7, 1.3), days)
                events.append(Event(free_at[home], home, end))
    return sorted(events)


class Machines(Lab):
    """The three machines of one program. They can be switched off, suspended, disconnected or given a new address."""

    def __init__(self, folder: Path) -> None:
        for home in HOMES:
            (folder / str(home)).mkdir()
        disk, self._laptop = folder / "disk", folder / str(LAPTOP)
        with disk.open("wb") as image:
            image.truncate(DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", disk], check=True)
        subprocess.run(["mount", "-o", "loop", disk, self._laptop], check=True)
        super().__init__(folder)
        self._moves = 0

    def boot(self, home: int, *command: str | Path) -> None:
        """Start a program under the machine's host name. Its log is kept outside the machine's disk, which may be
        full.
        """
        log = self.folder / f"{NAMES[home]}.log"
        script = 'hostname "$0"; log=$1; shift; exec "$@" >>"$log" 2>&1'
        self.start(home, "unshare", "--uts", "sh", "-c", script, NAMES[home], log, *command)

    def signal(self, home: int, number: int) -> None:
        """Send a signal to all processes of a machine."""
        found = subprocess.run(["ip", "netns", "pids", f"{self._name}-{home}"], capture_output=True, check=True)
        for process in found.stdout.split():
            with suppress(ProcessLookupError):
                os.kill(int(process), number)

    def connect(self, home: int, *, on: bool) -> None:
        """Connect or disconnect a machine's uplink at the router. The machine's own interface stays up."""
        self.on(0, "ip", "link", "set", f"b{home}", "up" if on else "down")

    def move(self, home: int) -> None:
        """Give a machine a new IP address."""
        self._moves += 1
        self.on(home, "ip", "addr", "flush", "dev", "eth0")
        self.on(home, "ip", "addr", "add", f"10.77.{home}.{2 + self._moves % 200}/24", "dev", "eth0")
        self.on(home, "ip", "route", "add", "default", "via", f"10.77.{home}.1")

    def sent(self) -> int:
        """Return the total number of bytes that the machines have sent."""
        shown = [json.loads(self.on(home, "ip", "-s", "-j", "link", "show", "eth0"))[0] for home in HOMES]
        return sum(one["stats64"]["tx"]["bytes"] for one in shown)

    def close(self) -> None:
        super().close()
        subprocess.run(["umount", self._laptop], check=True)


class Program(Protocol):
    """A program that syncs the folders of three machines. `questions` lists the confirmations that it asked for."""

    questions: list[str]

    def start(self, home: int) -> None: ...

    def is_done(self) -> bool: ...

    def conflicts(self, home: int) -> list[str] | None: ...


class Dfs:
    """dfs under test: a full node and the sync service on each machine."""

    command = (sys.executable, "-m", "dfs_core")

    def __init__(self, lab: Machines) -> None:
        self._lab = lab
        self.questions: list[str] = []
        for home in HOMES:
            if home == 1:
                lab.on(home, *self.command, "init", "--name", NAMES[home])
            else:
                line = next(one for one in lab.on(1, *self.command, "invite").splitlines() if one.startswith("dfs"))
                lab.on(home, *self.command, "join", line, "--name", NAMES[home])
            self.start(home)
            while not lab.works(home, *self.command, "status"):
                time.sleep(0.1)
        for home in HOMES:
            for folder in FOLDERS:
                lab.on(home, *self.command, "folder", "add", lab.folder / str(home) / folder, "--yes")

    def start(self, home: int) -> None:
        self._lab.boot(home, *self.command, "node")
        self._lab.boot(home, *self.command, "folder", "run")

    def _states(self, home: int) -> list[dict[str, Any]]:
        shown = self._lab.on(home, "sh", "-c", '"$@" || true', "sh", *self.command, "folder", "list", "--json")
        return [json.loads(line) for line in shown.splitlines()]

    def is_done(self) -> bool:
        """Return whether all folders report that they are in sync. Confirms any mass deletion that a folder waits
        on.
        """
        states = [(home, one) for home in HOMES for one in self._states(home)]
        for home, one in states:
            if one["state"] == "waits":
                self.questions.append(f"{NAMES[home]}: {one['questions']}")
                self._lab.works(home, *self.command, "folder", "resume", one["path"], "--delete")
        return {one["state"] for _, one in states} == {"same"} and not any(one["problems"] for _, one in states)

    def conflicts(self, home: int) -> list[str] | None:
        """Return the conflict copies that `dfs-core folder list` shows on a machine."""
        return [path for one in self._states(home) for path in one["conflicts"]]


class Syncthing:
    """Syncthing under test: three devices without discovery, relays, usage reports or upgrades.

    It keeps its default delay of 10 s before it acts on a change.
    """

    def __init__(self, lab: Machines) -> None:
        self._lab, ids = lab, {}
        self.questions: list[str] = []
        for home in HOMES:
            lab.on(home, "syncthing", "generate", f"--home={self._place(home)}", "--no-port-probing")
            ids[home] = lab.on(home, "syncthing", "device-id", f"--home={self._place(home)}").strip()
        shared = "".join(f'<device id="{device}"/>' for device in ids.values())
        devices = "".join(
            f'<device id="{device}" name="{NAMES[home]}"><address>tcp://10.77.{home}.2:22000</address></device>'
            for home, device in ids.items()
        )
        no = ("globalAnnounce", "localAnnounce", "relays", "nat", "crashReporting")
        options = "".join(f"<{name}Enabled>false</{name}Enabled>" for name in no)
        for home in HOMES:
            folders = ""
            for folder in FOLDERS:
                path = lab.folder / str(home) / folder
                (path / ".stfolder").mkdir()
                folders += f'<folder id="{folder}" path="{path}" type="sendreceive">{shared}</folder>'
            (self._place(home) / "config.xml").write_text(
                f'<configuration version="51">{folders}{devices}<gui enabled="true"><address>127.0.0.1:8384</address>'
                f"<apikey>bench</apikey></gui><options><listenAddress>tcp://0.0.0.0:22000</listenAddress>{options}"
                "<reconnectionIntervalS>1</reconnectionIntervalS><urAccepted>-1</urAccepted>"
                "<autoUpgradeIntervalH>0</autoUpgradeIntervalH></options></configuration>"
            )
            self.start(home)

    def _place(self, home: int) -> Path:
        return self._lab.folder / str(home) / "syncthing"

    def start(self, home: int) -> None:
        options = ("--no-browser", "--no-restart", "--no-upgrade")
        self._lab.boot(home, "syncthing", "serve", f"--home={self._place(home)}", *options)

    def is_done(self) -> bool:
        return True

    def conflicts(self, home: int) -> list[str] | None:
        return None


PROGRAMS: dict[str, Callable[[Machines], Program]] = {"dfs": Dfs, "syncthing": Syncthing}


@dataclass
class Machine:
    """The state of one machine. `back_at` is when it last became available again, or inf while it is unavailable."""

    home: int
    folder: Path
    back_at: float = 0.0
    is_used: bool = True  # a user can work on it
    is_full: bool = False


class PendingChange(NamedTuple):
    """A change that has not reached `target` yet. `token` identifies the new content, and is empty for a deletion."""

    name: str
    token: str
    source: Machine
    target: Machine
    at: float


@dataclass
class Result:
    """The measurements of one run. `wrong` describes every failed check."""

    arrived_s: list[float] = field(default_factory=list)
    returned_s: list[float] = field(default_factory=list)  # latencies of changes that waited for a machine to return
    settled_s: float = 0.0
    sent: int = 0
    written: int = 0  # bytes
    conflicts: int = 0
    wrong_conflicts: int = 0
    lost: int = 0
    questions: list[str] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)


class Month:
    """One run with one program: performs the users' actions and the outages, then checks the result."""

    def __init__(self, program: str, lab: Machines, seed: int) -> None:
        self._lab, self._seed, self.result = lab, seed, Result()
        self._machines = {home: Machine(home, lab.folder / str(home)) for home in HOMES}
        self._written, self._unwanted, self._moved = set[str](), set[str](), set[str]()
        self._pending: list[PendingChange] = []
        self._commits, self._committer = 0, self._machines[1]
        self._event_log = (lab.folder / "diary").open("w", buffering=1)
        for machine in self._machines.values():
            for folder in FOLDERS:
                (machine.folder / folder).mkdir()
        desk = self._machines[1]
        for name in (*TEXTS, *(f"{folder}/2025/{number}" for folder in FOLDERS[:-1] for number in range(20))):
            self.replace(desk, name)
        (desk.folder / REPOSITORY).mkdir()
        self._git(desk, "init", "-q", "-b", "main")
        self.commit(desk)
        self._program = PROGRAMS[program](lab)
        self._settle()
        self._pending, self.result = [], Result(wrong=self.result.wrong)

    def live(self, days: int, day_s: float) -> Result:
        """Perform all events with days of `day_s` seconds, wait until the machines are in sync, and check the
        outcome.
        """
        result = self.result
        sent, began = self._lab.sent(), time.monotonic()
        for event in plan(self._seed, days):
            while (left := began + event.at * day_s - time.monotonic()) > 0:
                self._record_arrivals()
                time.sleep(min(left, 0.1))
            machine = self._machines[event.home]
            self._event_log.write(f"{time.time():.2f} {event.at:.3f} {NAMES[event.home]} {' '.join(event[2:])}\n")
            if event.what in OUTAGES or event.what in {end for end, _, _ in OUTAGES.values()}:
                getattr(self, event.what)(machine)
            elif machine.is_used and not (machine.is_full and event.what not in ("delete", "delete_folder")):
                try:
                    getattr(self, event.what)(machine, *filter(None, event[3:]))
                except OSError as error:  # the sync program has just deleted the directory
                    self._event_log.write(f"{error}\n")
        ended = time.monotonic()
        self._settle()
        result.settled_s, result.sent = time.monotonic() - ended, self._lab.sent() - sent
        self._check_outcome()
        return result

    # -- outages

    def _mark_available(self, machine: Machine) -> None:
        machine.back_at, machine.is_used = time.monotonic(), True

    def shut_down(self, machine: Machine) -> None:
        self._lab.signal(machine.home, signal.SIGTERM)
        machine.back_at, machine.is_used = inf, False

    def cut_power(self, machine: Machine) -> None:
        self._lab.signal(machine.home, signal.SIGKILL)
        machine.back_at, machine.is_used = inf, False

    def start(self, machine: Machine) -> None:
        self._lab.signal(machine.home, signal.SIGKILL)
        self._program.start(machine.home)
        self._mark_available(machine)

    def sleep(self, machine: Machine) -> None:
        self._lab.connect(machine.home, on=False)
        self._lab.signal(machine.home, signal.SIGSTOP)
        machine.back_at, machine.is_used = inf, False

    def wake(self, machine: Machine) -> None:
        self._lab.connect(machine.home, on=True)
        self._lab.signal(machine.home, signal.SIGCONT)
        self._mark_available(machine)

    def disconnect(self, machine: Machine) -> None:
        self._lab.connect(machine.home, on=False)
        machine.back_at = inf

    def connect(self, machine: Machine) -> None:
        self._lab.connect(machine.home, on=True)
        self._mark_available(machine)

    def fill_disk(self, machine: Machine) -> None:
        space = os.statvfs(machine.folder)
        with (machine.folder / "film").open("wb") as film:
            os.posix_fallocate(film.fileno(), 0, space.f_bavail * space.f_frsize - 1_000_000)
            with suppress(OSError):
                while True:
                    os.write(film.fileno(), bytes(4096))
        machine.back_at, machine.is_full = inf, True

    def free_disk(self, machine: Machine) -> None:
        (machine.folder / "film").unlink()
        machine.is_full = False
        self._mark_available(machine)

    def move(self, machine: Machine) -> None:
        self._lab.move(machine.home)
        self._mark_available(machine)

    # -- user actions

    def _new(self, machine: Machine, name: str, size: int = 0) -> Path:
        """Write a new, unique content to a temporary file next to `name`, and return the path of that file."""
        token = f"{self._seed}-{len(self._written)}"
        size = size or Random(token).choice((200, 3000, 40_000))
        path = machine.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        new = path.with_name(f".{path.name}.swp")
        new.write_bytes(content(token, size))
        self._written.add(token)
        self.result.written += size
        self._expect(machine, name, token)
        return new

    def _expect(self, machine: Machine, name: str, token: str) -> None:
        """Expect this content of `name` on the other machines, in place of any earlier change that is still pending."""
        others = [one for one in self._machines.values() if one is not machine]
        now = time.monotonic()
        self._pending = [one for one in self._pending if one.name != name]
        self._pending += [PendingChange(name, token, machine, other, now) for other in others]

    def _discard(self, path: Path) -> None:
        """Delete a file that no sync program can replace any more, and record that a user discarded its content."""
        self._unwanted.add(token_of(path))
        path.unlink(missing_ok=True)

    def _take(self, path: Path) -> Path | None:
        """Rename a file to a backup name, so that no sync program can replace it. Returns None if it does not exist."""
        taken = path.with_name(f"{path.name}~")
        try:
            path.rename(taken)
        except FileNotFoundError:
            return None
        return taken

    def save_as_vim(self, machine: Machine, name: str) -> None:
        new, path = self._new(machine, name), machine.folder / name
        while True:
            if (old := self._take(path)) is not None:
                self._discard(old)
            if rename_no_replace(new, path):
                return

    def replace(self, machine: Machine, name: str, size: int = 0) -> None:
        """Save a file as most editors do, by atomically replacing it with a new file."""
        new, path = self._new(machine, name, size), machine.folder / name
        while not rename_no_replace(new, path):
            if exchange(new, path):  # a swap shows exactly which content was replaced
                self._discard(new)
                return

    def write(self, machine: Machine, name: str) -> None:
        """Overwrite an existing file in place."""
        path = machine.folder / name
        if not path.exists():
            return
        new = self._new(machine, name)
        with suppress(FileNotFoundError), path.open("r+b") as file:
            old, data = token_in(file.readline()), new.read_bytes()
            if path.stat().st_ino == os.fstat(file.fileno()).st_ino:
                os.pwrite(file.fileno(), data, 0)
                os.ftruncate(file.fileno(), len(data))
                self._unwanted.add(old)
                new.unlink()
                return
        self._discard(new)

    def photograph(self, machine: Machine, name: str) -> None:
        self.replace(machine, name, Random(name).randrange(200_000, 2_000_000))

    def delete(self, machine: Machine, name: str) -> None:
        if (taken := self._take(machine.folder / name)) is not None:
            self._discard(taken)
            self._expect(machine, name, "")

    def rename(self, machine: Machine, name: str, other: str) -> None:
        old, new = machine.folder / name, machine.folder / other
        if not old.exists() or new.exists():
            return
        new.parent.mkdir(parents=True, exist_ok=True)
        if (taken := self._take(old)) is None:
            return
        token = token_of(taken)
        self._moved.add(token)
        while not rename_no_replace(taken, new):
            if (older := self._take(new)) is not None:
                self._discard(older)
        self._expect(machine, name, "")
        self._expect(machine, other, token)

    def delete_folder(self, machine: Machine, name: str) -> None:
        for folder, _, files in os.walk(machine.folder / name, topdown=False):
            for file in files:
                path = Path(folder, file)
                if not file.startswith(INTERNAL_PREFIXES):
                    self.delete(machine, str(path.relative_to(machine.folder)))
            with suppress(OSError):  # a synced file has just arrived in it
                Path(folder).rmdir()

    def _git(self, machine: Machine, *command: str) -> str:
        who = ("-c", "user.name=Ann", "-c", "user.email=ann@example.org", "-c", "gc.auto=0")
        environment = {**os.environ, "GIT_OPTIONAL_LOCKS": "0", "GIT_CONFIG_GLOBAL": "/dev/null"}
        place = ("-C", str(machine.folder / REPOSITORY))
        done = subprocess.run(
            ["git", *place, *who, *command], capture_output=True, text=True, check=False, env=environment
        )
        return done.stdout if not done.returncode else f"failed: {done.stderr}"

    def commit(self, machine: Machine) -> None:
        """Make a git commit. The single developer moves to `machine` only if it has the current state of the
        repository.
        """
        last = self._committer
        if machine is not last and files_in(machine.folder / REPOSITORY) != files_in(last.folder / REPOSITORY):
            machine = last
        if not machine.is_used or machine.is_full:
            return
        self._committer = machine
        for number in range(3):
            path = machine.folder / REPOSITORY / f"src/{(self._commits + number) % 7}.py"
            path.parent.mkdir(exist_ok=True)
            path.with_suffix(".new").write_text(f"{self._commits}\n" * 50)
            path.with_suffix(".new").replace(path)
        self._git(machine, "add", "-A")
        if "failed" in (output := self._git(machine, "commit", "-qm", f"Change {self._commits}")):
            self.result.wrong.append(f"git on {NAMES[machine.home]}: {output}")
        self._commits += 1

    # -- checks

    def _record_arrivals(self) -> None:
        """Record the latency of each pending change that has arrived, and stop tracking it."""
        left = []
        for one in self._pending:
            if one.target.back_at == inf or token_of(one.target.folder / one.name) != one.token:
                left.append(one)
                continue
            source_at = one.source.back_at if one.source.back_at < inf else 0.0
            since = max(one.at, one.target.back_at, source_at)
            times = self.result.arrived_s if since == one.at else self.result.returned_s
            times.append(time.monotonic() - since)
            if times[-1] > 30:
                self._event_log.write(
                    f"{time.time():.2f} {one.name} needed {times[-1]:.0f} s to {NAMES[one.target.home]}\n"
                )
        self._pending = left

    def _settle(self) -> None:
        """Wait until all machines have the same files."""
        end, equal = time.monotonic() + SETTLED_WITHIN_S, 0
        while equal < 3:
            self._record_arrivals()
            is_done = self._program.is_done()
            first, *others = (files_in(machine.folder) for machine in self._machines.values())
            equal = equal + 1 if is_done and all(other == first for other in others) else 0
            if time.monotonic() > end:
                self.result.wrong.append(f"not in sync after {SETTLED_WITHIN_S:.0f} s")
                return
            time.sleep(2)

    def _check_outcome(self) -> None:
        result, wrong = self.result, self.result.wrong
        trees = {home: {**files_in(machine.folder, whole=True)} for home, machine in self._machines.items()}
        for home in HOMES[1:]:
            differ = [name for name, _ in trees[1].items() ^ trees[home].items()]
            wrong += [f"{name} differs on {NAMES[home]}" for name in sorted({*differ})]
        there = Counter[str]()
        for name, data in trees[1].items():
            is_copy = any(mark in name for mark in CONFLICT_MARKS)
            result.conflicts += is_copy
            if name.startswith("Projects/"):
                if is_copy:
                    result.wrong_conflicts += 1
                    wrong.append(f"{name} is a conflict copy, although only one user edits that folder")
                continue
            token, _, size = data.partition(b"\n")[0].decode(errors="replace").partition(" ")
            if not size.isdigit() or data != content(token, int(size)):
                wrong.append(f"{name} is damaged")
            there[token] += 1
            if token not in self._moved and (token in self._unwanted or there[token] > 1):
                wrong.append(f"{name} has {token}, which {'is a duplicate' if there[token] > 1 else 'was discarded'}")
                result.wrong_conflicts += is_copy
        lost = self._written - self._unwanted - there.keys()
        result.lost = len(lost)
        wrong += [f"{token} is lost" for token in sorted(lost)]
        for home, machine in self._machines.items():
            copies = sorted(
                str(machine.folder / name) for name in trees[home] if any(mark in name for mark in CONFLICT_MARKS)
            )
            shown = self._program.conflicts(home)
            if shown is not None and sorted(shown) != copies:
                wrong.append(f"{NAMES[home]} has the conflict copies {copies}, but lists {sorted(shown)}")
            checks = (self._git(machine, "fsck", "--strict"), self._git(machine, "status", "--porcelain"))
            commits = len(self._git(machine, "log", "--oneline").splitlines())
            if any(checks) or commits != self._commits:
                wrong.append(f"git on {NAMES[home]}: {checks}, {commits} of {self._commits} commits")
        result.questions = self._program.questions


def content(token: str, size: int) -> bytes:
    """Return the unique content for `token`. Its first line has the token and size, from which the rest can be
    verified.
    """
    return f"{token} {size}\n".encode() + Random(token).randbytes(size)


def token_in(line: bytes) -> str:
    return line.partition(b" ")[0].decode(errors="replace")


def token_of(path: Path) -> str:
    """Return the token of a file's content, or an empty string if the file cannot be read."""
    try:
        with path.open("rb") as file:
            return token_in(file.read(40))
    except OSError:
        return ""


def files_in(place: Path, *, whole: bool = False) -> dict[str, bytes]:
    """Return the contents of files by relative path: their first 4 KiB, or everything if `whole` is set.

    `place` is a machine's home directory, of which only the synced folders are read, or a directory inside one.
    """
    return dict(_read(place, whole=whole))


def _read(place: Path, *, whole: bool) -> Iterator[tuple[str, bytes]]:
    tops = [place / name for name in FOLDERS] if (place / FOLDERS[0]).exists() else [place]
    for folder, _, names in (found for top in tops for found in os.walk(top)):
        for path in (Path(folder, name) for name in names if not name.startswith(INTERNAL_PREFIXES)):
            with suppress(FileNotFoundError), path.open("rb") as file:
                yield str(path.relative_to(place)), file.read() if whole else file.read(4096)


def live(program: str, *, seed: int, days: int, day_s: float) -> Result:
    """Run the month with one program. If a check fails, its directory is kept for inspection."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))
    folder = Path(tempfile.mkdtemp(prefix=f"dfs-month-{program}-"))
    lab = Machines(folder)
    result = None
    try:
        result = Month(program, lab, seed).live(days, day_s)
    finally:
        if result is None or result.wrong:
            print(f"{program}: files and logs are kept in {folder}", flush=True)
        lab.close()
        if result is not None and not result.wrong:
            shutil.rmtree(folder)
    return result


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("seed", type=int)
    parser.add_argument("--days", type=int, default=30)
    parser.add_argument("--day", type=float, default=70.0, metavar="SECONDS")
    parser.add_argument("--programs", nargs="+", choices=PROGRAMS, default=[*PROGRAMS])
    chosen = parser.parse_args()
    require_programs("git", *(name for name in chosen.programs if name != "dfs"))
    with ProcessPoolExecutor(len(chosen.programs)) as pool:
        one = partial(live, seed=chosen.seed, days=chosen.days, day_s=chosen.day)
        results = dict(zip(chosen.programs, pool.map(one, chosen.programs), strict=True))
    for program, result in results.items():
        print(f"\n{program}")
        for what, times in (("changes arrived", result.arrived_s), ("… after an outage", result.returned_s)):
            late = quantiles(times, n=20)[-1] if len(times) > 1 else inf
            most = max(times, default=inf)
            print(f"{what}: {len(times)}, median {median(times or [inf]):.1f} s, p95 {late:.1f} s, max {most:.0f} s")
        print(f"all machines in sync {result.settled_s:.0f} s after the last day")
        print(f"written {result.written / 1e6:.1f} MB, sent {result.sent / 1e6:.1f} MB")
        print(f"conflicts {result.conflicts}, false conflicts {result.wrong_conflicts}, lost {result.lost}")
        print("\n".join([*(f"prompt on {question}" for question in result.questions), *result.wrong]) or "no problems")
    sys.exit(any(result.wrong for result in results.values()))


if __name__ == "__main__":
    main()
