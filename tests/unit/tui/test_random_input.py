"""A fixed sample of random input, and the confinement that makes it safe."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.real_time

ATTEMPTS = """
import os, socket, subprocess, sys
from tests.unit.tui.random_input.confinement import confine

confine(sys.argv[1])
for attempt in sys.argv[2:]:
    try:
        eval(attempt)
        print(attempt)
    except PermissionError:
        pass
"""


def python(*arguments):
    root = Path(__file__).parents[3]
    done = subprocess.run([sys.executable, *arguments], cwd=root, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.timeout(300)
def test_random_input_reaches_every_view_and_dialog_and_raises_nothing():
    assert "not reached: nothing" in python("-m", "tests.unit.tui.random_input", "470", "--stay", "3")


def test_random_input_cannot_leave_its_directory(tmp_path):
    (tmp_path / "inside").mkdir()
    (tmp_path / "other").touch()
    with socket.create_server(("127.0.0.1", 0)) as server:
        attempts = [
            "open('own', 'w')",
            "open('../other', 'w')",
            "os.rename('own', '../other')",
            "os.remove('../other')",
            "subprocess.run([sys.executable, '-V'])",
            f"socket.socket().connect({server.getsockname()})",
        ]
        assert python("-c", ATTEMPTS, tmp_path / "inside", *attempts).splitlines() == attempts[:1]
