"""Run the commands in the runnable code blocks of README.md exactly as written."""

import ast
import asyncio
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
from collections.abc import Iterator
from pathlib import Path
from types import FunctionType

import pytest

import dfs_core.client
from tests.support.manual import choose_free_ports, commands, connect, run, shell_environment
from tests.support.programs import place_of
from tests.support.systemd import install_systemd

pytestmark = pytest.mark.timeout(360)  # some scripts start and stop nodes for minutes on a busy machine

NODES = 1  # for the Python examples; the shell commands create separate clusters

linux = place_of("linux")  # on macOS, the documented commands would install real services

ROOT = Path(__file__).parents[2]

CLIENT = (ROOT / "docs/reference/python.md").read_text(encoding="utf-8").partition("<!-- Generated")[0]
README = (ROOT / "README.md").read_text(encoding="utf-8")

RUNNABLE = re.findall(r"<!-- run -->\n```console\n(.*?)```", README, re.DOTALL)

ON_MACHINES = re.compile(r"<!-- run on .*? machines? -->\n```console\n(.*?)```", re.DOTALL)

# The blocks with sudo change the system, so they are run on separate machines with a real systemd, and not here.
PHOTOGRAPHS = ON_MACHINES.findall(README)[-1]
FIRST, OTHER, INSTALL = ON_MACHINES.findall((ROOT / "docs/installing.md").read_text(encoding="utf-8"))

(PYTHON,) = re.findall(r"```python\n(.*?)```", README, re.DOTALL)

ALL = re.findall(r"```console\n(.*?)```", README, re.DOTALL)


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[dict[str, str]]:
    with shell_environment(tmp_path) as environment:
        yield environment


@pytest.mark.parametrize("block", RUNNABLE, ids=lambda block: commands(block)[0])
def test_a_code_block_of_the_readme_runs(block, shell, tmp_path):
    *lines, last = commands(block)
    assert last == "dfs-core local down"
    (tmp_path / "example.py").write_text(PYTHON)
    choose_free_ports(shell)
    done = run("\n".join([*lines, f"{sys.executable} ../example.py", last]), shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "buy milk" in done.stdout
    assert "Traceback" not in done.stderr


@pytest.mark.slow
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
    blocks = [FIRST, OTHER]  # each further machine does what the second one does
    script = connect(blocks).replace("dfs-core", install + "dfs-core", 1)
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


def test_only_make_and_sudo_blocks_are_not_run():
    run_above = (*RUNNABLE, PHOTOGRAPHS)
    rest = [command for block in ALL if block not in run_above for command in commands(block)]
    assert all(command.startswith(("make ", "sudo ")) for command in rest), rest


SYSTEM_PYTHON = """#!/bin/sh
case "$*" in
*"-m venv"*) mkdir -p .venv/bin; cp "$0" .venv/bin/python; printf '#!/bin/sh\\necho the dashboard' >.venv/bin/dfs-tui
    chmod +x .venv/bin/dfs-tui ;;
*maxsize*) [ "$PIP" != 32 ] ;;
*"-m pip"*--prefer-binary*) case "$PIP" in
    compiles) echo "WARNING: Retrying"; echo "  ERROR: Failed building wheel for cffi"; exit 1 ;;
    fails) echo "WARNING: Retrying"; echo "ERROR: No matching distribution found for blake3"; exit 1 ;;
    hangs) : >hangs; sleep 60 ;;
    esac ;;
*"-m pip"*) exit 1 ;;
*"-m pytest"*) echo the tests ;;
esac
"""


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    for name in ("Makefile", "pyproject.toml"):
        shutil.copy(ROOT / name, tmp_path)
    (tmp_path / "python").write_text(SYSTEM_PYTHON)
    (tmp_path / "python").chmod(0o755)
    return tmp_path


def environment_without_make() -> dict[str, str]:
    """Return the environment without make's variables, which under `make test` would affect the inner make."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "MFLAGS", "GNUMAKE"))}


def begin(checkout: Path, target: str, pip: str = "") -> subprocess.Popen[str]:
    return subprocess.Popen(
        ["make", target, "PYTHON=./python"],
        cwd=checkout,
        env={**environment_without_make(), "PIP": pip},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


def make(checkout: Path, target: str, pip: str = "") -> list[str]:
    with begin(checkout, target, pip) as running:
        assert running.stdout is not None
        return running.stdout.read().splitlines()


@pytest.mark.parametrize(("target", "last"), [("run", "the dashboard"), ("test", "the tests")])
def test_the_first_run_sets_up_the_environment_and_the_second_reuses_it(checkout, target, last):
    first = make(checkout, target)
    assert first[0] == "Making a virtual environment in .venv"
    assert first[1].startswith("Installing dfs and what ")
    assert first[-1] == last
    assert all(len(line) < 80 for line in first)
    second = make(checkout, target)
    assert second == first[2:]


def test_an_error_of_pip_is_summarized_and_the_next_run_retries(checkout):
    output = make(checkout, "run", "fails")
    assert "ERROR: No matching distribution found for blake3" in output
    assert not any("Retrying" in line for line in output)
    assert any("pip.log" in line for line in output) and any("online" in line for line in output)
    compiling = " ".join(make(checkout, "run", "compiles"))
    assert "could not be built" in compiling and "online" not in compiling
    assert make(checkout, "run")[-1] == "the dashboard"


def test_a_32_bit_system_is_refused_before_anything_is_installed(checkout):
    assert make(checkout, "run", "32")[:-1] == [
        "dfs needs a 64-bit system and a 64-bit Python, but ./python has 32 bits"
    ]
    assert not (checkout / ".venv").exists()


def test_an_interrupted_setup_is_repeated(checkout):
    with begin(checkout, "run", "hangs") as running:
        while not (checkout / "hangs").exists():
            assert running.poll() is None
            time.sleep(0.01)
        (checkout / ".venv" / "half a package").touch()
        assert "Another make is setting up" in "".join(make(checkout, "run"))
        os.killpg(running.pid, signal.SIGINT)  # as Ctrl-C does
    assert make(checkout, "run")[-1] == "the dashboard"
    assert not (checkout / ".venv" / "half a package").exists()


async def test_the_examples_of_the_python_api_run(cluster, home, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DFS_HOME", str(home))
    Path("photos").mkdir()
    for name in ("photos/holiday.jpg", "holiday.jpg", "video.mkv"):
        Path(name).write_bytes(b"a picture" * 1000)
    first, without_async, *examples = re.findall(r"```python\n(.*?)```", CLIENT, re.DOTALL)
    assert len(examples) == 7
    done = await asyncio.to_thread(
        subprocess.run, [sys.executable, "-c", first + without_async], capture_output=True, text=True, check=True
    )
    assert "holiday.jpg 9000" in done.stdout and "['notes/today.txt']" in done.stdout
    async with dfs_core.client.Client.connect() as client:
        await client.store_path("video.mkv", "video.mkv")
        names = {name: getattr(dfs_core.client, name) for name in dfs_core.client.__all__} | {"client": client}
        for example in examples:
            code = compile(example, "docs/reference/python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            running = asyncio.ensure_future(FunctionType(code, names)())
            if "client.watch()" not in example:
                await running
                continue
            await asyncio.wait([running], timeout=2.0)  # it watches until it is cancelled
            assert not running.done(), running
            running.cancel()
    assert Path("back.jpg").read_bytes() == Path("copy/holiday.jpg").read_bytes() == Path("holiday.jpg").read_bytes()
