"""Run the cron line of docs/home-backup.md as cron does, and the commands that look after that backup."""

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import pytest

from tests.support.manual import blocks, documented
from tests.support.shim import shim
from tests.support.waiting import DEADLINE_S

NODES = 1
GUIDE = "home-backup.md"


class Account:
    """A user who is an operator of the cluster, and whose commands get only the environment of cron."""

    def __init__(self, home: Path, programs: Path) -> None:
        self.home = home
        self._environment = {"HOME": str(home), "LOGNAME": "user", "SHELL": "/bin/sh", "DFS_MDNS": "off"}
        self._environment["PATH"] = os.pathsep.join((str(programs), "/usr/bin", "/bin"))

    def attempt(self, command: str) -> tuple[int, str]:
        """Return the exit code and the output on both streams, which cron would mail."""
        done = subprocess.run(
            ["/bin/sh", "-c", command],
            cwd=self.home,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=DEADLINE_S,
        )
        return done.returncode, done.stdout

    def run(self, command: str) -> str:
        code, output = self.attempt(command)
        assert code == 0, output
        return output

    def night(self) -> tuple[int, str]:
        command = blocks(GUIDE, "crontab").split(maxsplit=5)[5]
        assert "%" not in command  # cron would end the command there
        return self.attempt(command)


@pytest.fixture
def account(cluster, tmp_path: Path) -> Iterator[Account]:
    home, programs = tmp_path / "user", tmp_path / "bin"
    home.mkdir()
    programs.mkdir()
    with shim(programs / "dfs-core"):
        account = Account(home, programs)
        invite = f"dfs-core invite --role operator --can store --data-dir {cluster.root}/n1/data"
        account.run(f"dfs-core join $({invite} 2>/dev/null | grep -o 'dfs1-[^ ]*')")
        yield account


def test_cron_mails_only_problems_and_the_last_complete_backup_can_be_seen(account, cluster):
    (account.home / ".dfsignore").write_text(blocks(GUIDE, ".dfsignore"))
    account.run("mkdir Downloads; echo 1 > Downloads/big.iso; echo 2 > letter.txt")
    with chdir(account.home), socket.socket(socket.AF_UNIX) as control:
        control.bind("control")
    assert account.night() == (0, "")
    assert account.run("dfs-core cat backups/laptop/letter.txt") == "2\n"

    expect = documented(GUIDE, "run to expect the backup")
    code, refusal = account.attempt(expect)
    assert code != 0 and "run it on a node's machine" in refusal
    account.run(f"DFS_DATA_DIR={cluster.root}/n1/data {expect}")
    expected = json.loads(account.run("dfs-core expect --json"))
    assert expected["stored_ms"] and not expected["overdue"]

    # Nothing changes, but the date of the last backup does.
    last_backup = documented(GUIDE, "run to see the last backup")
    first = account.run(last_backup)
    account.run("sleep 1")  # `date` prints whole seconds
    assert account.night() == (0, "")
    second = account.run(last_backup)
    assert second != first
    assert json.loads(account.run("dfs-core expect --json"))["due_ms"] > expected["due_ms"]

    account.run("echo '~/Downloads' >> .dfsignore; sleep 1")
    code, mail = account.night()
    assert code != 0 and ".dfsignore" in mail
    assert account.run(last_backup) == second

    (account.home / ".dfsignore").write_text(blocks(GUIDE, ".dfsignore") + "/Downloads\n")
    assert account.night() == (0, "")
    assert "big.iso" in account.run("dfs-core ls backups/laptop/")
    account.run(documented(GUIDE, "run to remove excluded files"))
    assert account.night() == (0, "")
    assert "Downloads" not in account.run("dfs-core ls backups/laptop/")
    assert (account.home / "Downloads/big.iso").exists()
