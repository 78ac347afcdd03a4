"""`autolock on` and `off` on real nodes, running and stopped, and the commands of docs/security.md."""

import asyncio
import json
import os
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from dfs_core.autolock.conversion_commit import files_below
from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.local import LocalCluster
from tests.support import manual
from tests.support.cli import Cli
from tests.support.terminal import Terminal
from tests.support.waiting import DEADLINE_S, eventually_sync

pytestmark = pytest.mark.needs("sqlite3mc", "tmpfs", "linux")

NAME, CONTENT, PASSPHRASE = "a marked name", b"some content", "correct horse battery"


class Machine:
    """The only node of a running cluster, with one file."""

    def __init__(self, home: Path, cluster: LocalCluster) -> None:
        self.cluster, self.path = cluster, Path(cluster.node("n1").data_dir)
        self.variables = {"DFS_DATA_DIR": str(self.path), "DFS_KEY_MEMORY": os.environ["DFS_KEY_MEMORY"]}
        self.cli, self.sheet = Cli(home, self.variables), home / "sheet"
        self.cli.ok("put", "-", "--key", NAME, given=CONTENT)
        self.cli.ok("recovery", "export", self.sheet)
        self.on = ("autolock", "on", "--yes", "--sheet", self.sheet)

    def is_readable(self) -> bool:
        files = [path for path in files_below(self.path) if path.is_file() and "tmp" not in path.parts[-2:]]
        return any(mark in path.read_bytes() for path in files for mark in (NAME.encode(), b"PRIVATE KEY"))

    def stop(self) -> None:
        asyncio.run(self.cluster.stop("n1"))

    def start(self) -> None:
        asyncio.run(self.cluster.start("n1"))

    def reboot(self) -> None:
        self.stop()
        forget(self.path, read_slots(self.path).key_id)


@pytest.fixture
def machine(tmp_path, make_cluster):
    return Machine(tmp_path, make_cluster(1, DFS_KEY_MEMORY=os.environ["DFS_KEY_MEMORY"]))


@pytest.mark.parametrize("runs", [True, False], ids=["running", "stopped"])
def test_on_hides_the_files_and_off_reverts_that(machine, runs):
    cli, pid = machine.cli, machine.cluster.node("n1").pid
    for command, is_on in ((machine.on, True), (("autolock", "off", "--yes"), False)):
        if not runs:
            machine.stop()
        for changed in (True, False):
            printed = json.loads(cli.ok(*command, "--json"))
            assert printed == {"data_dir": str(machine.path), "autolock": is_on, "changed": changed}
        assert machine.is_readable() != is_on
        if not runs:
            machine.start()
        assert cli.ok("cat", NAME) == CONTENT
    assert (machine.cluster.node("n1").pid == pid) == runs


@pytest.mark.parametrize("runs", [True, False], ids=["running", "stopped"])
def test_on_needs_a_confirmation_and_the_current_sheet(machine, tmp_path, runs):
    cli = machine.cli
    foreign = json.loads(cli.ok("init", "--data-dir", tmp_path / "other", "--json"))["recovery_sheet"].encode()
    cli.ok("rotate")
    current = cli.ok("recovery", "show")
    if not runs:
        machine.stop()
    for given, options, reason in (
        (foreign, ["--yes"], b"but the node belongs to cluster"),
        (machine.sheet.read_bytes(), ["--yes"], b"lacks secret epoch 2"),
        (b"", ["--yes"], b"no recovery sheet was given"),
        (current, [], b"after each reboot or power cut, it needs 'dfs-core unlock'"),
        (current, ["--key-file", machine.path / "marker"], b"would be stolen with it"),
    ):
        done = cli.run("autolock", "on", *options, given=given)
        assert done.returncode and reason in done.stderr
        assert read_slots(machine.path) is None
    assert b"fstrim" in cli.run("autolock", "on", "--yes", given=current).stderr
    slots = read_slots(machine.path)
    assert slots.open_with_secrets(RecoverySheet.read(current).secrets.epochs)
    assert not slots.open_with_secrets(RecoverySheet.read(machine.sheet.read_bytes()).secrets.epochs)


def test_on_changes_the_passphrase_and_the_key_file_separately(machine, tmp_path):
    cli, typed, key_file = machine.cli, tmp_path / "passphrase", tmp_path / "key"
    key_file.write_bytes(bytes(range(256)))
    typed.write_text("the first passphrase\n")
    cli.ok(*machine.on, "--passphrase-file", typed)
    cli.ok(*machine.on, "--key-file", key_file)
    assert read_slots(machine.path).open_with_passphrase("the first passphrase")
    machine.reboot()
    assert b"is locked" in cli.run("autolock", "off", "--yes").stderr
    typed.write_text(PASSPHRASE)
    cli.ok(*machine.on, "--passphrase-file", typed)  # the sheet opens the stopped node for this command
    slots = read_slots(machine.path)
    assert slots.open_with_passphrase(PASSPHRASE) and not slots.open_with_passphrase("the first passphrase")
    machine.start()  # with the key file
    assert cli.ok("cat", NAME) == CONTENT
    cli.ok("autolock", "off", "--yes")
    assert "key_file" not in (machine.path / "node.toml").read_text(), "an older release would refuse the setting"


def test_a_running_node_needs_no_key_in_memory_for_any_change(machine, tmp_path):
    cli, typed, key_file = machine.cli, tmp_path / "passphrase", tmp_path / "key"
    typed.write_text(PASSPHRASE)
    key_file.write_bytes(bytes(range(256)))
    cli.ok(*machine.on)
    machine.stop()
    machine.start()  # this process has its key only from the file in memory, which a logout may delete
    forget(machine.path, read_slots(machine.path).key_id)
    cli.ok(*machine.on, "--passphrase-file", typed, "--key-file", key_file)
    assert read_slots(machine.path).open_with_passphrase(PASSPHRASE)
    assert b"not locked" in cli.ok("unlock")
    assert b"sheet, passphrase, key file" in cli.ok("autolock", "status")
    cli.ok("autolock", "off", "--yes")
    assert machine.is_readable() and cli.ok("cat", NAME) == CONTENT


def test_the_new_sheet_can_be_printed_if_only_the_nodes_process_has_the_key(machine):
    """That is so on macOS, and after logind has emptied /dev/shm."""
    cli = machine.cli
    cli.ok(*machine.on)
    forget(machine.path, read_slots(machine.path).key_id)
    cli.ok("rotate")
    assert b"has no passphrase" in cli.run("recovery", "show", given=b"a wrong passphrase").stderr
    printed = cli.ok("recovery", "show", given=machine.sheet.read_bytes())
    assert b"including the current one" in cli.ok("recovery", "check", given=printed)


def test_a_script_confirms_a_new_sheet_only_if_it_keeps_it(machine):
    cli, pipe = machine.cli, subprocess.PIPE
    cli.ok(*machine.on)
    cli.ok("rotate")
    command = cli.command("recovery", "show", "--confirm")
    with subprocess.Popen(command, env=cli.environment, stdin=pipe, stdout=subprocess.DEVNULL, stderr=pipe) as script:
        assert b"waiting for the recovery sheet on standard input" in script.stderr.readline()
    assert not json.loads(cli.ok("status", "--json"))["recovery_confirmed"]
    assert b"confirmed" in cli.ok("recovery", "show", "--confirm")


def in_shell(machine: Machine, *words: str) -> Terminal:
    """Run a command in a terminal, and then show the next line that the shell gets."""
    script = (
        f'{shlex.join(machine.cli.command(*words))}; echo "exit $?"; read -r line; echo "shell got <$line>"; read _'
    )
    return Terminal(["-c", script], machine.cli.environment, program="sh")


def leaves_nothing(terminal: Terminal, code: int) -> None:
    terminal.sees(f"exit {code}")
    terminal.child.send("\n")
    terminal.sees("shell got <>")
    terminal.child.close()


def test_a_pasted_sheet_is_read_whole_and_none_of_it_reaches_the_shell(machine):
    sheet = machine.sheet.read_text()
    title, code = sheet.split("\n", 1)
    terminal = in_shell(machine, "recovery", "check")
    terminal.sees("paste the recovery sheet")
    terminal.child.send(f"{sheet}\nmore\nunfinished")
    leaves_nothing(terminal, 0)
    terminal = in_shell(machine, "recovery", "check")
    for prompt, line in (("paste the recovery sheet", "no code\n"), ("next line", "\n")):
        terminal.sees(prompt)
        terminal.child.send(line)
    leaves_nothing(terminal, 2)

    machine.cli.ok(*machine.on)
    for pastes in ([f"$ a command\n\n{sheet}\nmore\nunfinished"], [code], [f"{title}\n", code], [sheet.strip(), "\n"]):
        machine.reboot()
        terminal = in_shell(machine, "unlock")
        for paste, prompt in zip(pastes, ("passphrase or recovery code", "next line"), strict=False):
            terminal.sees(prompt)
            terminal.child.send(paste.replace("\n", "\r"))  # as tmux pastes
        leaves_nothing(terminal, 0)
        assert "unlocked" in terminal.text and code.splitlines()[1].strip() not in terminal.text


@pytest.mark.parametrize("runs", [False, True])
def test_a_wrong_passphrase_is_asked_for_again(machine, tmp_path, runs):
    (tmp_path / "passphrase").write_text(PASSPHRASE)
    machine.cli.ok(*machine.on, "--passphrase-file", tmp_path / "passphrase")
    machine.reboot()
    if runs:
        assert machine.cli.run("local", "up").returncode == 18
    for last, code in (("horse three", 2), (PASSPHRASE, 0)):
        terminal = in_shell(machine, "unlock")
        for asked, answer in enumerate(("horse one", "horse two", last), 1):
            terminal.until(lambda: terminal.text.count("or recovery code:") == asked, "the prompt")  # noqa: B023
            terminal.child.send(f"{answer}\n")
        leaves_nothing(terminal, code)
        assert "the passphrase is wrong" in terminal.text
        assert "horse" not in terminal.text and "try again" not in terminal.text


def test_the_commands_of_the_guide(machine, tmp_path):
    (tmp_path / "shell").mkdir()
    with manual.shell_environment(tmp_path / "shell") as shell:
        follow_the_guide(machine, shell | machine.variables | {"SHARE": str(tmp_path), "SHEET": str(machine.sheet)})


def follow_the_guide(machine: Machine, shell: dict[str, str]) -> None:
    def typed(block: str) -> Terminal:
        script = f"set -e\n{manual.documented('security.md', f'autolock {block}')}\necho FINISHED; read _"
        return Terminal(["-c", script], shell, program="sh")

    def finish(terminal: Terminal) -> None:
        terminal.sees("FINISHED")
        terminal.child.close()

    terminal = typed("on")
    terminal.sees("Type 'yes'")
    assert "power cut" in terminal.text
    terminal.child.send("yes\n")
    terminal.sees("paste the recovery sheet")
    terminal.child.send(machine.sheet.read_text() + "\x04")
    terminal.sees("Press Enter")
    proposed = terminal.text.partition("passphrase for you: ")[2].split()[0]
    terminal.child.send("\n")
    terminal.sees("type it again")
    terminal.child.send(f"{proposed}\n")
    finish(terminal)
    assert not machine.is_readable()

    terminal = typed("check")
    terminal.sees("in a safe place")
    assert b"all full nodes have autolock, but an old sheet" in terminal.raw and b"stay readable" not in terminal.raw
    terminal.child.send("yes\n")
    terminal.sees("paste the recovery sheet")
    machine.sheet.write_bytes(machine.cli.ok("recovery", "show"))
    terminal.child.send(machine.sheet.read_text())
    finish(terminal)
    machine.reboot()
    terminal = typed("unlock")
    terminal.sees("passphrase or recovery code")
    terminal.child.send(f"{proposed}\n")
    finish(terminal)
    machine.start()

    finish(typed("key file"))
    machine.reboot()
    machine.start()
    assert machine.cli.ok("cat", NAME) == CONTENT

    terminal = typed("off")
    terminal.sees("Type 'yes'")
    terminal.child.send("yes\n")
    finish(terminal)
    assert machine.is_readable()


def test_a_failed_conversion_is_reported_and_the_node_goes_on(machine, tmp_path):
    (machine.path / "linked.sqlite").symlink_to(tmp_path / "sheet")
    done = machine.cli.run(*machine.on)
    assert done.returncode and b"linked.sqlite is a link" in done.stderr
    assert read_slots(machine.path) is None and machine.cli.ok("cat", NAME) == CONTENT


def test_a_node_that_is_killed_during_the_conversion_loses_nothing(machine):
    with (machine.path / "quarantine/catalog.sqlite.1f").open("wb") as file:
        file.truncate(200 << 20)  # keeps the conversion busy
    pid, command = machine.cluster.node("n1").pid, machine.cli.start(*machine.on)
    eventually_sync(lambda: (machine.path / "converting").exists())
    os.kill(pid, signal.SIGSTOP)
    assert any(b"waiting for process %d" % pid in line for line in command.stderr)
    os.kill(pid, signal.SIGKILL)
    assert b"repeat the command" in command.communicate(timeout=DEADLINE_S)[1]
    machine.start()
    assert machine.cli.ok("cat", NAME) == CONTENT
    machine.cli.ok(*machine.on)
    assert not machine.is_readable() and machine.cli.ok("cat", NAME) == CONTENT


def test_only_full_nodes_have_autolock_and_they_pass_it_on(machine, tmp_path):
    cli = machine.cli
    cli.ok(*machine.on)
    for role in ("witness", "operator"):
        line, place = cli.ok("invite", "--role", role).decode().strip(), tmp_path / role
        options = ("--data-dir", place, "--listen", "127.0.0.1:0")
        assert b"only for full nodes" in cli.run("join", line, *options, "--autolock").stderr
        cli.ok("join", line, *options)
        assert read_slots(place) is None
        assert b"only for full nodes" in cli.run(*machine.on, "--data-dir", place).stderr
    assert b"on the machine of a full node" in Cli(tmp_path, {"DFS_CONNECT": "127.0.0.1:1"}).run(*machine.on).stderr
    added = asyncio.run(machine.cluster.add())
    assert read_slots(Path(added.data_dir)) is not None and cli.ok("cat", NAME, node=added.name) == CONTENT
