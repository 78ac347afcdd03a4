"""A cluster whose disks are full is upgraded, although raising its feature level needs a log entry and new tables."""

import json
import os
import shutil
from contextlib import ExitStack
from random import Random

import pytest

from dfs_core.client import SyncClient
from dfs_core.limits import MIB
from tests.process.server.space.test_disk_full import fill_with_other_data
from tests.process.server.space.test_space import mount
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import program

__all__ = ("mount",)

MAILS = {f"{number}.eml": Random(number).randbytes(3000) for number in range(1500)}


@pytest.mark.needs("history", "mount")
def test_space_is_freed_after_the_upgrade(tmp_path, mount):
    old = Cli(tmp_path, {"PYTHONPATH": str(program("0.8.0")), "PYTHONSAFEPATH": "1"})
    new = Cli(tmp_path)
    disks = [mount(150), mount(151)]
    first, second = (disk / "node" for disk in disks)
    (mail := tmp_path / "mail").mkdir()
    for name, content in MAILS.items():
        (mail / name).write_bytes(content)
    (tmp_path / "film").write_bytes(os.urandom(30 * MIB))

    old.ok("init", "--data-dir", first, "--listen", "127.0.0.1:0")
    with node_running(old, first) as ready:
        line = json.loads(old.ok("invite", "--json", "--data-dir", first))["line"]
        old.ok("join", line, "--data-dir", second, "--listen", "127.0.0.1:0")
        with node_running(old, second, ready["listen"]):
            eventually_sync(lambda: b"2 of 2 voters" in old.run("status", "--data-dir", first).stdout)
            old.ok("store", "-r", mail, "--data-dir", first)
            old.ok("store", tmp_path / "film", "--key", "film", "--data-dir", first)
            old.ok("rm", "film", "--data-dir", first)
    for disk in disks:
        fill_with_other_data(disk)

    with ExitStack() as running:
        ready = running.enter_context(node_running(new, first))
        running.enter_context(node_running(new, second, ready["listen"]))
        client = running.enter_context(SyncClient.connect(ready["control"]))
        eventually_sync(client.status, lambda status: status.leader)
        new.ok("free", "removed", "--yes", "--data-dir", first)
        eventually_sync(lambda: all(shutil.disk_usage(disk).free > 10 * MIB for disk in disks))
        assert {name: client.retrieve(f"mail/{name}") for name in MAILS} == MAILS
