"""Run the manual's console blocks about the cluster lock on three real nodes, and compare what they print."""

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.autolock import reboot
from tests.support.emergencies import Machine, Site, await_connected
from tests.support.manual import blocks, blocks_under, commands, documented
from tests.support.terminal import Terminal

from .test_guides import follow

pytestmark = pytest.mark.needs("linux", "sqlite3mc", "tmpfs")


@pytest.fixture
def stick(tmp_path: Path) -> Iterator[Path]:
    """A directory on another file system than the machines' files."""
    others = [place for place in map(Path, ("/dev/shm", "/tmp")) if place.stat().st_dev != tmp_path.stat().st_dev]
    with tempfile.TemporaryDirectory(dir=others[0]) as directory:
        yield Path(directory)


@pytest.fixture
def machines(site: Site) -> list[Machine]:
    """The machines of the quick start, up to its last step before the locking."""
    create, join, *_ = blocks_under("command-line.md", "Commands on three machines")
    desk, *others = machines = [site.machine(name) for name in ("desk", "attic", "cellar")]
    for machine in machines:
        machine.environment |= {"DFS_TEST_MACHINE": machine.name, "DFS_NAME": machine.name}
    for machine, invitation in zip(others, re.findall(r"dfs1-\w\S+", follow(desk, create)), strict=True):
        follow(machine, join, invitation)
    await_connected(*machines)
    desk.await_output("dfs-core autolock status", "No: run 'dfs-core lock'")
    return machines


def assert_prints(block: str, output: str) -> None:
    """Assert that `output` has the lines that `block` shows, in their order. A "…" stands for any text."""
    shown = " ".join("…" if line.startswith("$ ") else line for line in block.splitlines())
    parts = [re.escape(" ".join(part.split())) for part in shown.split("…")]
    assert re.search(".*".join(parts), " ".join(output.split())), output


def converse(machine: Machine, block: str, answers: dict[str, str | Path]) -> None:
    """Run the command of `block` on a terminal, and answer each prompt with a text, or with the content of a file."""
    (command,) = commands(block)
    terminal = Terminal(["-c", command], machine.environment, program="sh", size=(200, 100))
    for prompt, answer in answers.items():
        terminal.sees(prompt)
        terminal.child.send(answer.read_text() if isinstance(answer, Path) else f"{answer}\n")
    assert terminal.leaves() == 0, terminal.text
    assert_prints(block, terminal.text)


def test_the_quick_start_locks_the_cluster_and_the_last_machine_opens_with_the_printout(site, machines, stick):
    desk, printer, paper = machines[0], site.folder / "bin/ssh", site.folder / "paper"
    printer.write_text(f"#!/bin/sh\ncat > {paper}\n")
    printer.chmod(0o755)
    block = blocks("command-line.md", "run on one machine").replace("/media/stick", str(stick))
    (place,) = re.findall(r"Where to\? (.+)", block)
    answers = {"Type 'yes'": "yes", "Where to?": place, "Folder on that stick": str(stick), "press Enter": paper}
    converse(desk, block, answers)
    assert (stick / "read_dfs.py").exists()

    check = blocks("security.md", "cluster lock check")
    assert_prints(check, desk.await_output(*commands(check), r"(?s)(cluster lock +sheet +\w+, \w+.*){3}"))
    converse(desk, blocks("recovery-sheet.md", "cluster lock proof"), {"press Enter": paper})

    desk.store("letter")
    for machine in machines:
        machine.stop()
        reboot(machine.data_dir)
    desk.run("sudo systemctl start dfs")
    desk.await_output("dfs-core status < /dev/null", "is locked; .*is off, or cannot be reached")
    converse(desk, blocks("security.md", "cluster lock unlock"), {"recovery code": paper})
    desk.await_output("dfs-core ls", "letter")


def test_a_script_locks_the_cluster_and_the_lock_ends_on_each_node(machines, stick):
    block = blocks("security.md", "cluster lock in two steps")
    assert_prints(block, follow(machines[0], commands(block), STICK=str(stick)))
    for machine in machines:
        await_connected(*machines)
        machine.await_leader()
        output = machine.run(documented("security.md", "autolock off"))
    assert "the cluster lock has ended" in output
