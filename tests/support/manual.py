"""Run the console blocks of the manual in a shell, exactly as printed."""

import contextlib
import os
import re
import signal
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path

from dfs_core.local import state
from tests.support.cli import Cli, draw_base_port
from tests.support.keyboard import answering_yes
from tests.support.shim import shim

DOCS = Path(__file__).parents[2] / "docs"


def commands(block: str) -> list[str]:
    return [line[2:] for line in block.splitlines() if line.startswith("$ ")]


def blocks(page: str, marker: str) -> str:
    """Return the text of all code blocks of `page` that follow the comment `marker`."""
    found = re.findall(rf"<!-- {marker} -->\n```\w+\n(.*?)```", (DOCS / page).read_text(encoding="utf-8"), re.DOTALL)
    assert found, marker
    return "".join(found)


def documented(page: str, marker: str) -> str:
    return "\n".join(commands(blocks(page, marker)))


def blocks_under(page: str, heading: str) -> list[list[str]]:
    """Return the commands of each console block between `heading` and the next heading."""
    text = (DOCS / page).read_text(encoding="utf-8")
    (section,) = re.findall(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", text, re.MULTILINE | re.DOTALL)
    return [commands(textwrap.dedent(block)) for block in re.findall(r"```console\n(.*?)```", section, re.DOTALL)]


def install_sudo(programs: Path) -> None:
    """Let the manual's `sudo` run its command as the same user. tests/system/systemd has the real one."""
    (programs / "sudo").write_text('#!/bin/sh\nexec "$@"\n')
    (programs / "sudo").chmod(0o755)


@contextlib.contextmanager
def shell_environment(tmp_path: Path) -> Iterator[dict[str, str]]:
    """Provide an environment in which `dfs-core` runs this source tree with a separate DFS_HOME."""
    programs = tmp_path / "bin"
    programs.mkdir()
    environment = dict(Cli(tmp_path / "home").environment)
    environment["PATH"] = f"{programs}{os.pathsep}{environment['PATH']}"
    environment["XDG_CONFIG_HOME"] = str(tmp_path)
    install_sudo(programs)
    with shim(programs / "dfs-core"):
        yield environment


def run(script: str, shell: dict[str, str], work: Path) -> subprocess.CompletedProcess[str]:
    """Run a shell script in `work`. Its input is a terminal on which the user answers questions with yes."""
    work.mkdir()
    command = ["sh", "-c", f"set -e\n{script}"]
    keyboard = contextlib.ExitStack()
    terminal = keyboard.enter_context(answering_yes())
    pipe = subprocess.PIPE
    child = subprocess.Popen(
        command, cwd=work, env=shell, stdin=terminal, stdout=pipe, stderr=pipe, text=True, start_new_session=True
    )
    try:
        output = child.communicate(timeout=300)
        return subprocess.CompletedProcess(command, child.returncode, *output)
    finally:
        keyboard.close()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)  # processes that the script left behind
        subprocess.run(["dfs-core", "local", "down"], env=shell, capture_output=True, timeout=60, check=False)


def choose_free_ports(shell: dict[str, str]) -> None:
    """Make 'local up' use free ports, because other tests would share its default ones."""
    root = Path(shell["DFS_HOME"], "local")
    root.mkdir(parents=True)
    state.change(root, lambda _: state.ClusterRecord(base_port=draw_base_port()))


def machine(number: int) -> str:
    """Return shell commands that switch to another simulated machine, with a separate home and a free port."""
    home = f"$PWD/machine-{number}"
    return f"mkdir {home}\nexport HOME={home} DFS_HOME={home} XDG_CONFIG_HOME={home} DFS_LISTEN=127.0.0.1:0\n"


def connect(blocks: list[str]) -> str:
    """Return a script that runs each block on a separate simulated machine and waits until the nodes connect."""
    address = f"127.0.0.1:{draw_base_port()}"
    script = f"trap 'kill $(cat machine-*/pid*); wait' EXIT\n{machine(0)}export DFS_LISTEN={address}\n"
    for number, block in enumerate(blocks):
        script += machine(number) if number else ""
        for command in commands(block):
            command = command.replace("dfs1-…", f"$(sed -n {number}p lines)")
            if command.endswith("&"):
                script += f"{command[:-1]}> said.{number} &\necho $! > machine-{number}/pid\n"
            else:
                script += f"{command}{' > lines' if 'invite' in command else ''}\n"
    up = f"[ $(dfs-core status --json | grep -o '\"up\"' | wc -l) = {len(blocks) - 1} ]"
    return f"{script}until {up}; do kill -0 $(cat machine-*/pid*); sleep 0.3; done\n"
