"""`make run` and `make test` set up their environment, and recover from a failed or interrupted set-up."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.waiting import eventually_sync

ROOT = Path(__file__).parents[2]

SYSTEM_PYTHON = """#!/bin/sh
case "$*" in
*"-m venv"*) mkdir -p .venv/bin; cp "$0" .venv/bin/python; printf '#!/bin/sh\\necho the dashboard' >.venv/bin/dfs-tui
    chmod +x .venv/bin/dfs-tui ;;
*maxsize*) [ "$PIP" != 32 ] ;;
*"-m pip"*--prefer-binary*) echo $PIP_CONSTRAINT $PIP_BUILD_CONSTRAINT >>constrained; case "$PIP" in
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
    (tmp_path / "tests").mkdir()
    for name in ("Makefile", "tests/suites.mk", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "python").write_text(SYSTEM_PYTHON)
    (tmp_path / "python").chmod(0o755)
    return tmp_path


def begin(checkout: Path, target: str, pip: str = "") -> subprocess.Popen[str]:
    return subprocess.Popen(
        ["make", target, "PYTHON=./python"],
        cwd=checkout,
        env={**os.environ, "PIP": pip},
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


@pytest.mark.parametrize("target", ["run", "test"])
def test_pip_gets_the_lock_and_runs_again_when_it_changes(checkout, target):
    make(checkout, target)
    later = (checkout / ".venv/.installed").stat().st_mtime + 1
    os.utime(checkout / "constraints.txt", (later, later))
    make(checkout, target)
    assert (checkout / "constrained").read_text().splitlines() == ["constraints.txt constraints.txt"] * 2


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
        eventually_sync((checkout / "hangs").exists)
        (checkout / ".venv" / "half a package").touch()
        assert "Another make is setting up" in "".join(make(checkout, "run"))
        os.killpg(running.pid, signal.SIGINT)  # as Ctrl-C does
    assert make(checkout, "run")[-1] == "the dashboard"
    assert not (checkout / ".venv" / "half a package").exists()
