"""Run the examples of README.md, the quick start and the Python guide exactly as written."""

import ast
import asyncio
import re
import shlex
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from types import FunctionType

import pytest

import dfs_core.client
from dfs_core.local import LocalCluster, state
from tests.support.cli import draw_base_port
from tests.support.manual import blocks, choose_free_ports, commands, connect, run, shell_environment
from tests.support.programs import place_of
from tests.support.systemd import install_systemd
from tests.support.terminal import TERMINAL_VARIABLES, Terminal

NODES = 1  # for the Python examples; the shell commands create separate clusters

linux = place_of("linux")  # on macOS, the documented commands would install real services

ROOT = Path(__file__).parents[3]

PYTHON_GUIDE = (ROOT / "docs/python.md").read_text(encoding="utf-8")
README = (ROOT / "README.md").read_text(encoding="utf-8")
QUICK_START = "".join(
    (ROOT / "docs" / name).read_text(encoding="utf-8") for name in ("quickstart.md", "command-line.md")
)

PROGRAM = re.compile(r"```python\n(.*?)```", re.DOTALL)
LOCAL_CLUSTER, ASYNC_LOCAL_CLUSTER, *CLIENT_EXAMPLES, OWN_NODES = PROGRAM.findall(PYTHON_GUIDE)

RUNNABLE = re.compile(r"<!-- run -->\n```console\n(.*?)```", re.DOTALL)

ON_MACHINES = re.compile(r"<!-- run on .*? machines? -->\n```console\n(.*?)```", re.DOTALL)

HEADLESS = blocks("../README.md", "run headless")

# The blocks with sudo change the system, so they are run on separate machines with a real systemd, and not here.
PHOTOGRAPHS = ON_MACHINES.findall(QUICK_START)[-1]
FIRST, OTHER, INSTALL = ON_MACHINES.findall((ROOT / "docs/other-installations.md").read_text(encoding="utf-8"))


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[dict[str, str]]:
    with shell_environment(tmp_path) as environment:
        yield environment


def comparable(output: str) -> list[str]:
    """Return the words of `output`, without the time and the number of copies that had been written by then."""
    varying = r"\d{4}-\d\d-\d\d \d\d:\d\d|2 of 3 copies so far|3 copies"
    return re.sub(varying, "", output).split()


@pytest.mark.parametrize("page", [README, QUICK_START], ids=["README", "quick start"])
@pytest.mark.smoke
def test_the_first_commands_print_what_the_page_shows(page, shell, tmp_path):
    steps = re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", "".join(RUNNABLE.findall(page)), re.MULTILINE)
    assert steps[-1][0] == "dfs-core local down"
    choose_free_ports(shell)
    script = "\n".join(f"{{ {command}; }} > ../{number}.out" for number, (command, _) in enumerate(steps))
    done = run(script, shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    for number, (command, shown) in enumerate(steps):
        if shown != "…\n":
            assert comparable((tmp_path / f"{number}.out").read_text()) == comparable(shown), command


def test_the_dashboard_attaches_to_a_headless_node_which_outlasts_it(shell, tmp_path):
    shell |= {"HOME": str(tmp_path), "DFS_LISTEN": "127.0.0.1:0", "DFS_NAME": "attic"}
    (tmp_path / "bin/dfs-tui").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m dfs_tui "$@"\n')
    (tmp_path / "bin/dfs-tui").chmod(0o755)
    afterwards = "dfs-core ls && echo the node answers"
    script = "\n".join(["trap 'kill $!; wait' EXIT HUP", *commands(HEADLESS), afterwards])
    terminal = Terminal(["-ec", script], shell | TERMINAL_VARIABLES, program="sh")
    try:
        terminal.sees("nodes 1/1")
        terminal.sees("(this machine)")
        terminal.press("q")
        terminal.sees("the node answers")
    finally:
        terminal.child.close(force=True)


def test_the_code_blocks_for_several_machines_install_dfs_and_store_photographs(linux, shell, tmp_path):
    """Takes long, because it creates a virtual environment and installs dfs in it."""
    install_systemd(tmp_path / "bin")
    (tmp_path / "bin/python3").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n')
    (tmp_path / "bin/python3").chmod(0o755)
    # pip finds what dfs needs in the environment of the tests, and not on the network.
    shell |= {"PIP_NO_DEPS": "1", "PIP_NO_BUILD_ISOLATION": "0", "PYTHONPATH": sysconfig.get_path("purelib")}
    shell["PIP_NO_COMPILE"] = "0"  # means --no-compile: modules are compiled on first use
    installed = '[ "$(command -v dfs-core)" = ~/dfs-env/bin/dfs-core ]'
    install = "\n".join([f"cd {shlex.quote(str(ROOT))}", *commands(INSTALL), 'cd "$OLDPWD"', installed, ""])
    (add,) = commands(PHOTOGRAPHS)
    machines = [FIRST, OTHER]  # each further machine does what the second one does
    script = connect(machines).replace("dfs-core", install + "dfs-core", 1)
    script += f"""
mkdir ~/Pictures
echo sunset > ~/Pictures/one.jpg
{add}
until dfs-core ls | grep one.jpg; do sleep 0.3; done
dfs() {{ HOME=$PWD/machine-0 DFS_HOME=$PWD/machine-0 XDG_CONFIG_HOME=$PWD/machine-0 "$@"; }}
dfs {add.replace("~", "$PWD/machine-0")}
until cmp machine-0/Pictures/one.jpg ~/Pictures/one.jpg; do sleep 0.3; done
echo dawn > machine-0/Pictures/two.jpg
until cmp machine-0/Pictures/two.jpg ~/Pictures/two.jpg; do sleep 0.3; done
"""
    done = run(script, shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.smoke
def test_the_other_commands_are_make_targets_or_are_run_on_machines_with_systemd():
    on_machines = {command for block in ON_MACHINES.findall(QUICK_START) for command in commands(block)}
    rest = commands(RUNNABLE.sub("", README.replace(HEADLESS, "") + QUICK_START))
    assert {command.partition(" #")[0].strip() for command in rest} - on_machines == {"make run", "make test"}


def run_program(program: str, shell: dict[str, str], work: Path) -> tuple[str, str]:
    done = subprocess.run([sys.executable, "-c", program], cwd=work, env=shell, capture_output=True, text=True)
    return done.stdout, done.stderr


def test_three_nodes_take_at_most_eight_lines_of_python(shell, tmp_path):
    assert PROGRAM.findall(README) == [LOCAL_CLUSTER]
    cluster = LocalCluster(tmp_path / "demo")
    cluster.root.mkdir()
    state.change(cluster.root, lambda _: state.ClusterRecord(base_port=draw_base_port()))  # tests share the usual ports
    try:
        for program in (LOCAL_CLUSTER, ASYNC_LOCAL_CLUSTER):
            assert len([line for line in program.splitlines() if line]) <= 8
            assert run_program(program, shell, tmp_path) == ("b'my big data file'\n", "")
            assert [node.state for node in cluster.nodes()] == ["stopped"] * 3
    finally:
        asyncio.run(cluster.down())


def test_a_program_creates_and_runs_nodes_in_its_own_event_loop(shell, tmp_path):
    output, errors = run_program(OWN_NODES, shell, tmp_path)
    assert output == "b'my big data file'\n", errors
    assert "Traceback" not in errors


async def test_the_examples_of_the_python_api_run(cluster, home, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DFS_HOME", str(home))
    Path("photos").mkdir()
    for name in ("photos/holiday.jpg", "holiday.jpg", "video.mkv"):
        Path(name).write_bytes(b"a picture" * 1000)
    first, without_async, *examples = CLIENT_EXAMPLES
    assert len(examples) == 7
    done = await asyncio.to_thread(
        subprocess.run, [sys.executable, "-c", first + without_async], capture_output=True, text=True, check=True
    )
    assert "holiday.jpg 9000" in done.stdout and "['notes/today.txt']" in done.stdout
    async with dfs_core.client.Client.connect() as client:
        await client.store_path("video.mkv", "video.mkv")
        names = {name: getattr(dfs_core.client, name) for name in dfs_core.client.__all__} | {"client": client}
        for example in examples:
            code = compile(example, "docs/python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            running = asyncio.ensure_future(FunctionType(code, names)())
            if "client.watch()" not in example:
                await running
                continue
            while not running.done() and "watched.txt" not in capsys.readouterr().out:
                await client.store("watched.txt", b"changed")
            assert not running.done(), running  # it watches until it is cancelled
            running.cancel()
    assert Path("back.jpg").read_bytes() == Path("copy/holiday.jpg").read_bytes() == Path("holiday.jpg").read_bytes()
