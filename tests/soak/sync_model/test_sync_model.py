"""A few seeds of the model tests for synced folders. `make soak` runs more: `synced-folders` and `cluster-events`."""

import subprocess
import sys

import pytest


@pytest.mark.model
def test_the_laws_of_synced_folders_hold():
    """Takes some seconds. It needs a process of its own, since the model replaces the clock and fixes the hash seed."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.soak.sync_model", "1-4"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.model
def test_laptops_that_are_limited_to_folders_sync_them_and_receive_nothing_of_the_others():
    command = [sys.executable, "-m", "tests.soak.sync_model.limited", "1-2"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.model
@pytest.mark.timeout(300)
def test_the_laws_hold_through_events_of_the_cluster():
    """If a change of the model takes one of the events away from these seeds, choose other seeds."""
    command = [sys.executable, "-m", "tests.soak.sync_model.events", "1-3"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    events = ("change node", "restart", "purge", "expire", "restore", "lose chunk", "rename file", "rename folder")
    assert [event for event in events if f"had {event} while a question waits" not in done.stdout] == []


@pytest.mark.model
def test_an_interrupted_sync_takes_no_file_for_a_new_or_deleted_one():
    command = [sys.executable, "-m", "tests.soak.sync_model.interruptions", "1-136"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.model
@pytest.mark.needs("git")
def test_repositories_and_databases_survive_every_command():
    command = [sys.executable, "-m", "tests.soak.sync_model.programs", "31-33"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
