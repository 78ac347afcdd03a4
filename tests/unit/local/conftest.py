"""A fixture with a process that tests can send signals to."""

import subprocess
import sys

import pytest

from tests.world import own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")

SLEEPER = [sys.executable, "-c", "import time; print(flush=True); time.sleep(600)"]


@pytest.fixture
def child():
    """A running process that sleeps."""
    with subprocess.Popen(SLEEPER, stdout=subprocess.PIPE) as running:
        running.stdout.readline()
        yield running
        running.kill()
