"""The procedures of docs/emergencies.md, and machines with real nodes on which tests follow them.

A procedure is a row of the page's table, a section, or a part of a section that begins with bold text. Tests name
procedures with `follows`, and take their commands from the page. A test fails unless it has run all of them.

With autolock, a full node is locked whenever it stops, and nothing but the first recovery sheet unlocks it.
"""

import asyncio
import functools
import json
import os
import re
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import pexpect
import psutil
import pytest

from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.local.recovery_sheet_builder import recovery_sheet_of
from dfs_core.store.data_dir import marker_of
from tests.support.autolock import assert_encrypted, encrypt_stopped_nodes, reboot
from tests.support.cli import BLOCK, Cli, draw_base_port
from tests.support.keyboard import answering_yes
from tests.support.manual import install_sudo
from tests.support.real_disks import add_two_disks
from tests.support.shim import shim
from tests.support.systemd import install_systemd
from tests.support.waiting import DEADLINE_S, eventually_sync

PAGES = [Path(__file__).parents[2] / "docs" / name for name in ("emergencies.md", "reference/recovery-cases.md")]
_ROLLBACKS = "## Older copies of a node's files"  # from here on, the page explains what tests/cluster checks
FILM = "photos/film"  # the key of the file that every cluster has
ADMIT = "sudo dfs-core service admit $USER"  # it would change this computer, so `make suite WHAT=systemd` runs it
_CREATES_NODE = re.compile(r"dfs-core (init|join|recovery restore) ")
_LIFT_ANSWERS = {"Type 'no' if not: ": "no\n", r"\? \[y/N\]: ": "y\n"}
_NEEDS_KEY = re.compile(r"systemctl start|dfs-core (node|service install)")
_ASKS_FOR_KEY = re.compile(r"dfs-core recovery (rejoin|force-quorum)")


@dataclass(frozen=True)
class Procedure:
    """The commands of a procedure: those of each console block, and those in its text."""

    blocks: list[list[str]]
    inline: list[str]


def procedures(page: str) -> dict[str, Procedure]:
    """Return the procedures on `page` by their titles."""
    parts = re.split(r"^(?:#+ (.+)|\*\*(.+?)[.,:]?\*\*|\| (.+?) \|)", page, flags=re.MULTILINE)[1:]
    found = {}
    for *titles, text in zip(*[iter(parts)] * 4, strict=True):
        blocks = re.findall(r"```.*\n([^`]*)```", text)
        inline = re.findall(r"`((?:sudo\s)?dfs-core\s[^`]+)`", text)
        found[next(filter(None, titles))] = Procedure(
            [re.findall(r"^ *\$ (.*)", block, re.MULTILINE) for block in blocks],
            [" ".join(command.split()) for command in inline],
        )
    return found


PROCEDURES = procedures("".join(page.read_text(encoding="utf-8") for page in PAGES).partition(_ROLLBACKS)[0])
FOLLOWED: dict[str, int] = {}  # by title, the number of console blocks that the imported tests run


def follows(title: str, *, blocks: int = 0) -> Callable[[Any], Any]:
    """Declare that a test runs every command of the procedure `title`, which has `blocks` console blocks."""
    FOLLOWED[title] = blocks

    def decorate(test: Any) -> Any:
        @functools.wraps(test)
        def checked(site: "Site", **arguments: Any) -> None:
            site.titles.append(title)
            test(site, **arguments)
            procedure = PROCEDURES[title]
            printed = {*procedure.inline, *(line for block in procedure.blocks for line in block)} - {ADMIT}
            assert printed <= site.executed, f"not run from {title!r}: {printed - site.executed}"

        return checked

    return decorate


def content(key: str) -> bytes:
    """Return the content that the tests store under `key`. It has 40 chunks, so no node of four has all of them."""
    return Random(key).randbytes(40 * CHUNK_BYTES_MIN)


class Machine:
    """A machine with its own home directory, in which its user types commands on a terminal."""

    def __init__(self, site: "Site", name: str) -> None:
        self.site, self.name, self.home = site, name, site.folder / name
        self.address = site.free_address()
        self.data_dir = self.home / "node"
        self.home.mkdir()
        self.environment = Cli(self.home, {"HOME": str(self.home), "XDG_CONFIG_HOME": str(self.home)}).environment
        self.environment["PATH"] = f"{site.folder / 'bin'}{os.pathsep}{os.environ['PATH']}"
        self.environment |= {"DFS_LISTEN": self.address, "DFS_MDNS": "off"}

    def attempt(self, command: str, **variables: object) -> tuple[int, str]:
        """Run a shell command, agree to its questions, and return its exit code and output."""
        if _NEEDS_KEY.search(command) and self._needs_autolock():
            self._reboot()
            assert_encrypted(self.data_dir)
            self.run(f"dfs-core unlock < {self.site.folder / 'first-sheet.txt'}")
        hidden = ""
        if _ASKS_FOR_KEY.search(command) and self._needs_autolock():
            self._reboot()
            hidden = (self.site.folder / "first-sheet.txt").read_text()
        result = self._execute(command, variables, hidden)
        if _CREATES_NODE.search(command) and self._needs_autolock():
            encrypt_stopped_nodes([self.data_dir])
            if "dfs-core init" in command:
                (self.site.folder / "first-sheet.txt").write_text(recovery_sheet_of(self.data_dir))
        if "systemctl stop" in command:
            self._reboot()
        return result

    def _needs_autolock(self) -> bool:
        return self.site.autolock and (self.data_dir / "marker").exists() and marker_of(self.data_dir).role == "full"

    def _reboot(self) -> None:
        if self._needs_autolock():
            reboot(self.data_dir)

    def _execute(self, command: str, variables: dict[str, object], hidden: str) -> tuple[int, str]:
        if "recovery lift" in command:
            return self._lift(command)
        sheet = (self.home / "sheet.txt").read_text() if "recovery restore --" in command else ""
        with answering_yes(sheet, hidden=hidden) as terminal:
            done = subprocess.run(
                ["sh", "-uc", command],
                cwd=self.home,
                env=self.environment | {name: str(value) for name, value in variables.items()},
                stdin=terminal,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=DEADLINE_S,
                check=False,
            )
        print(f"{time.strftime('%X')} {self.name}$ {command}\n{done.stdout[: 0 if '--json' in command else None]}")
        assert "Traceback" not in done.stdout
        return done.returncode, done.stdout

    def _lift(self, command: str) -> tuple[int, str]:
        """Run `recovery lift` on a terminal, and give the answers of the page."""
        output, exit_code = pexpect.run(
            f"sh -uc {shlex.quote(command)}",
            events=_LIFT_ANSWERS,
            cwd=self.home,
            env=self.environment,
            timeout=DEADLINE_S,
            encoding="utf-8",
            withexitstatus=True,
        )
        print(f"{time.strftime('%X')} {self.name}$ {command}\n{output}")
        assert "Traceback" not in output
        return exit_code, output

    def run(self, command: str, *, code: int = 0, **variables: object) -> str:
        """Run a shell command that must exit with `code`, and return its output."""
        exit_code, output = self.attempt(command, **variables)
        assert exit_code == code, output
        return output

    def follow(self, words: str, *, code: int = 0, **values: object) -> str:
        """Run the command in the page's text that begins with `words`, with `values` for its placeholders."""
        printed = [line for title in self.site.titles for line in PROCEDURES[title].inline]
        command = min((line for line in printed if line.removeprefix("sudo ").startswith(f"dfs-core {words}")), key=len)
        self.site.executed.add(command)
        return self.run(" ".join(str(values.get(word, word)) for word in command.split()), code=code)

    def follow_block(self, title: str, number: int = 0, **variables: object) -> str:
        """Run a console block of the procedure `title` with these shell variables, and return the output."""
        block = PROCEDURES[title].blocks[number]
        self.site.executed.update(block)
        return "".join(self.run(command, **variables) for command in block)

    def status(self) -> dict[str, Any]:
        """Return the node's status, or an empty dictionary if it does not respond."""
        return json.loads(self.attempt("dfs-core status --json 2> /dev/null")[1] or "{}")

    def await_output(self, command: str, pattern: str) -> str:
        """Repeat `command` until its output contains the regular expression `pattern`, and return that output."""
        return eventually_sync(lambda: re.search(pattern, output := self.attempt(command)[1]) and output)

    def await_health(self, state: str = "HEALTHY") -> str:
        self.site.executed.add("dfs-core health")
        return self.await_output("dfs-core health", state)

    def await_copies(self, files: int) -> None:
        """Wait for a HEALTHY report that includes this many files, and so is not from before the last upload."""
        self.await_health(rf"(?s)HEALTHY.*\nchunks +[{4 * files}{4 * files + 1}]\d,")  # snapshots add a few chunks

    def await_leader(self) -> None:
        """Wait until the node reaches a leader, as the error of a command during an election advises."""
        eventually_sync(lambda: self.status().get("leader") in self.reached())

    def reached(self) -> set[str]:
        """Return the ids of this node and of those that it reaches."""
        return {peer["node"] for peer in self.status().get("peers", ()) if peer["liveness"] in ("self", "up")}

    def start(self) -> None:
        self.run("sudo systemctl start dfs")
        self.await_ready()

    def await_ready(self) -> None:
        eventually_sync((self.home / "ready.dfs.service").read_text)

    def stop(self) -> None:
        self.run("sudo systemctl stop dfs")

    def process(self) -> psutil.Process:
        return psutil.Process(self.status()["pid"])

    def crash(self) -> None:
        process = self.process()
        process.kill()
        eventually_sync(lambda: not process.is_running())
        (self.home / "pid.dfs.service").unlink()
        self._reboot()

    def join(self, invitation: str, *, three_disks: bool = False) -> None:
        self.run(f"dfs-core join {invitation.strip()} --name {self.name} --capacity 1G")
        if three_disks:
            asyncio.run(add_two_disks(self.data_dir))
        self.start()

    def store(self, key: str) -> None:
        self.site.stored.add(key)
        (self.home / "upload").write_bytes(content(key))
        eventually_sync(lambda: self.attempt(f"dfs-core store upload --key {key}")[0] == 0)

    def reads(self, key: str = FILM) -> bool:
        return self.attempt(f"dfs-core cat {key} > download")[0] == 0 and self.has("download", key)

    def has(self, path: str, key: str) -> bool:
        return (self.home / path).read_bytes() == content(key)


def await_connected(*machines: Machine) -> None:
    """Wait until the nodes of these machines reach each other, which the page tells users to check with `peers`."""
    nodes = {eventually_sync(machine.status)["node"] for machine in machines}
    for machine in machines:
        eventually_sync(lambda machine=machine: nodes <= machine.reached())


class Site:
    """All machines of one test."""

    def __init__(self, folder: Path, *, autolock: bool) -> None:
        self.folder, self.autolock = folder, autolock
        self.machines: list[Machine] = []
        self.titles: list[str] = []  # the procedures that the test follows
        self.executed: set[str] = set()  # the commands that it has taken from the page
        self.finished_steps: set[str] = set()  # patterns for the steps after an emergency that the owner has taken
        self.stored: set[str] = set()  # the keys of all files that a machine has stored
        base = draw_base_port()
        self._ports = iter(range(base, base + BLOCK))
        self._sheet = ""

    def free_address(self) -> str:
        return f"127.0.0.1:{next(self._ports)}"

    def machine(self, name: str) -> Machine:
        """Add a machine that has no node yet, but a copy of the recovery sheet."""
        self.machines.append(made := Machine(self, name))
        if self._sheet:
            (made.home / "sheet.txt").write_text(self._sheet)
        return made

    def export_sheet(self, machine: Machine) -> None:
        """Write the recovery sheet on `machine`, and give it to the machines that are added from now on."""
        machine.run("dfs-core recovery export sheet.txt")
        self._sheet = (machine.home / "sheet.txt").read_text()

    def cluster(self, fourth: str = "full", *, copies: int = 3, three_disks: bool = True) -> list[Machine]:
        """Start the voters desk, attic and cellar, and a node `shed` with the role `fourth`. Store FILM on them.

        `three_disks` applies to attic and shed.
        """
        desk = self.machine("desk")
        desk.run("dfs-core init --name desk --capacity 1G > /dev/null")
        desk.start()
        desk.run(f"dfs-core settings chunk_bytes {CHUNK_BYTES_MIN}")
        self.export_sheet(desk)
        for name in ("attic", "cellar"):
            self.machine(name).join(
                desk.run("dfs-core invite 2> /dev/null"), three_disks=three_disks and name == "attic"
            )
        eventually_sync(lambda: len(desk.status()["voters"]) == 3)
        self.machine("shed").join(desk.run(f"dfs-core invite --role {fourth} 2> /dev/null"), three_disks=three_disks)
        desk.run(f"dfs-core settings copies {copies}")  # after the joins, which would raise a 1
        await_connected(*self.machines)
        desk.store(FILM)
        desk.await_copies(files=1)
        self.executed.clear()  # these commands were not part of a procedure
        return [*self.machines]


@pytest.fixture
def site(tmp_path: Path, autolock: bool) -> Iterator[Site]:
    (tmp_path / "bin").mkdir()
    install_systemd(tmp_path / "bin")
    install_sudo(tmp_path / "bin")
    with shim(tmp_path / "bin/dfs-core"):
        made = Site(tmp_path, autolock=autolock)
        try:
            yield made
        finally:
            for machine in made.machines:
                machine.stop()


def invitation_in(output: str) -> str:
    return re.search(r"dfs1-\S+", output)[0]


def advised(output: str, words: str) -> str:
    """Return the command that begins with `words` and that a message in `output` advises."""
    return re.search(f"'(dfs-core {words}[^']*)'", " ".join(output.split()))[1]
