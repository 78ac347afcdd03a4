"""The command line as a process: signals, closed streams, terminals, shells, and a node that restarts."""

import asyncio
import os
import signal
import subprocess
from contextlib import closing

import pexpect
import pytest

from dfs_core.client import Client, WatchedFolder
from tests.process.helpers import client_of
from tests.support.cli import Cli
from tests.support.programs import found, needing
from tests.support.shim import shim
from tests.support.waiting import eventually

pytestmark = pytest.mark.usefixtures("cluster")

NODES = 2


def test_a_command_without_standard_streams_works(cli, tmp_path):
    """Schedulers and service managers may close them."""
    (tmp_path / "file").write_bytes(b"tea")

    def run(redirection: str, *words: str) -> subprocess.CompletedProcess[bytes]:
        script = f'exec "$@" {redirection}'
        command = ["sh", "-c", script, "sh", *cli.command(*words)]
        return subprocess.run(command, capture_output=True, env=cli.environment, cwd=tmp_path, timeout=60, check=False)

    assert run("<&- >&- 2>&-", "store", "file", "--key", "job").returncode == 0
    assert cli.ok("cat", "job") == b"tea"
    for redirection, words in (("<&-", ("store", "-", "--key", "nothing")), (">&-", ("cat", "job"))):
        failed = run(redirection, *words)
        assert (failed.returncode, failed.stderr.count(b"\n")) == (1, 1), failed.stderr
        assert b"is closed" in failed.stderr
    assert cli.run("stat", "nothing").returncode == 3


def in_terminal(cli: Cli, *words: str):
    """Start the command with all three standard streams on a pseudo-terminal."""
    command, *arguments = cli.command(*words)
    environment = {**cli.environment, "TERM": "xterm-256color", "COLUMNS": "100", "LINES": "30"}
    return pexpect.spawn(command, arguments, env=environment, timeout=60, dimensions=(30, 100))


def interrupt(running):
    """Press Ctrl-C, and assert that the command exits with a one-line message."""
    running.sendintr()
    running.expect(rb"dfs-core: interrupted; run the same command again to continue\r\n")
    running.expect(pexpect.EOF)
    running.close()
    assert running.exitstatus == 130
    assert b"Traceback" not in running.before


def test_a_long_upload_shows_a_bar_with_rate_and_time_left_and_ctrl_c_ends_it(cli, tmp_path):
    with (tmp_path / "interrupted").open("wb") as file:
        file.truncate(8 * 2**30)
    running = in_terminal(cli, "store", str(tmp_path / "interrupted"))
    running.expect(rb"storing")
    running.expect(rb"/ 8\.00 GiB")
    running.expect(rb"[0-9.]+ [KMG]iB/s  [0-9]+ [a-z]+ left")
    interrupt(running)
    assert cli.run("stat", "interrupted").returncode == 3


async def test_text_typed_at_the_terminal_is_stored_after_eof_and_not_after_ctrl_c(cluster, cli):
    typing = in_terminal(cli, "store", "-", "--key", "half")
    typing.sendline(b"half a line")
    async with await client_of(cluster, "n1") as client:
        await eventually(client.status, lambda status: "half" in {one.key for one in status.transfers})
        interrupt(typing)
        typing = in_terminal(cli, "store", "-", "--key", "whole")
        typing.setecho(False)
        typing.sendline(b"a line")
        typing.sendeof()
        typing.expect(rb"stored whole \(7 B")
        typing.expect(pexpect.EOF)
        assert await client.retrieve("whole") == b"a line\n"


SHELLS = {
    "bash": (["--norc", "--noprofile", "-i"], 'eval "$(dfs-core completion bash)"'),
    "zsh": (["-f", "-i"], 'autoload -U compinit; compinit -u -D; eval "$(dfs-core completion zsh)"'),
    "fish": (["--no-config", "-i"], "dfs-core completion fish | source"),
}

# Prints its arguments, unless the shell asks for candidates. That request is repeated if it finds none, because
# completion waits only a second for the node.
PRINTER = """#!/bin/sh
if [ "$1" = completion ]; then exec "$0.real" "$@"; fi
if [ "$_DFS_CORE_COMPLETE" ]; then
    for attempt in 1 2 3 4 5; do "$0.real" "$@" | grep . && break; done
    exit
fi
printf '<%s>' "$@"
"""


@pytest.mark.parametrize("name", ["bash", *map(needing, ("zsh", "fish"))])
def test_tab_completes_commands_keys_by_folder_and_names_of_nodes(cli, tmp_path, name):
    for key in ("letters/2024/may", "letters/first one.txt", "list"):
        cli.ok("store", "-", "--key", key, given=b"x")
    command = tmp_path / "dfs-core"
    command.write_text(PRINTER)
    command.chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"
    environment = {**cli.environment, "HOME": str(tmp_path), "PATH": path, "TERM": "dumb"}
    environment["XDG_RUNTIME_DIR"] = str(tmp_path)  # fish would leave a directory in /tmp
    options, install = SHELLS[name]
    shell = pexpect.spawn(found(name), options, env=environment, cwd=str(tmp_path), encoding="utf-8", timeout=60)
    with shim(tmp_path / "dfs-core.real"), closing(shell):
        shell.sendline(f"{install}; echo read''y")
        shell.expect("ready\r\n")
        for typed, completed in [
            ("hist", "<history>"),
            ("cat le", "<cat><letters/>"),
            ("cat letters/f", "<cat><letters/first one.txt>"),
            ("drain n2", "<drain><n2>"),
            ("cat 'letters/f", "<cat><letters/first one.txt>"),
        ]:
            shell.sendline(f"dfs-core {typed}\t")
            shell.expect_exact(completed)


async def test_sync_watch_survives_a_node_restart_and_reports_its_activity(cluster, cli, tmp_path):
    folder = tmp_path / "tree"
    folder.mkdir()
    (folder / "first").write_text("first")
    running = cli.start("sync", folder, "watched", "--both", "--delete", "--watch", node="n1")
    assert running.stdout is not None
    try:
        async with await client_of(cluster, "n1") as near, await client_of(cluster, "n2") as client:

            async def reported() -> WatchedFolder:
                # The folder is missing for a moment after each change, because the sync registers it again.
                (watched,) = (await eventually(near.status, lambda status: status.folders)).folders
                return watched

            async def is_stored(name: str, text: str) -> None:
                await eventually(lambda: content_of(client, f"watched/{name}"), lambda found: found == text)

            await is_stored("first", "first")
            line = await asyncio.wait_for(asyncio.to_thread(running.stdout.readline), 30)
            assert line.startswith(b"stored watched/first"), "each line must be flushed immediately"
            await eventually(reported, lambda found: found.changed == "watched/first")
            (folder / "dangling").symlink_to("nowhere")
            await eventually(reported, lambda found: "a symlink to nothing" in found.problem)
            await client.store("watched/theirs", b"from another node")
            await eventually(lambda: asyncio.to_thread((folder / "theirs").exists))
            await cluster.stop("n1")
            (folder / "meanwhile").write_text("written without a node")
            await cluster.start("n1")
            await is_stored("meanwhile", "written without a node")
        running.send_signal(signal.SIGINT)
        _, stderr = await asyncio.to_thread(running.communicate, timeout=60)
    finally:
        running.kill()
    assert running.returncode == 130
    assert stderr.endswith(b"interrupted; run the same command again to continue\n")


async def content_of(client: Client, key: str) -> str | None:
    there = [entry async for entry in client.keys(key)]
    return (await client.retrieve(key)).decode() if there else None
