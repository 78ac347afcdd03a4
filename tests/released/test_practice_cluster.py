"""An operator of 0.17.0 that has a practice cluster, into which its backups have gone."""

import fcntl
import json
import re

import pytest

from tests.support import manual
from tests.support.cli import Cli

from .old_programs import cli_of, local_cluster, upgrade_at_once


@pytest.mark.needs("history")
def test_the_upgrade_step_finds_the_files_of_the_practice_cluster_and_queued_ones_still_go_there(tmp_path):
    old, new = cli_of("0.17.0", tmp_path / "home"), Cli(tmp_path / "home")
    nas = cli_of("0.17.0", tmp_path / "nas")
    with local_cluster(nas, 1) as joined, local_cluster(old, 1), manual.shell_environment(tmp_path) as shell:
        old.ok("join", json.loads(nas.ok("invite", "--role", "operator", "--can", "store", "--json"))["line"])
        for key, in_practice, in_real in (("same", b"1", b"1"), ("edited", b"2", b"1"), ("only hère", b"1", None)):
            old.ok("put", "-", "--key", key, given=in_practice)
            if in_real:
                nas.ok("put", "-", "--key", key, given=in_real)
        old.ok("local", "down")
        upgrade_at_once(joined)
        (tmp_path / "queued").write_text("for the practice cluster")
        (old.home / "client/queue").mkdir(parents=True)
        with (old.home / "client/queue/lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # nothing is sent before the end of the block
            assert old.run("put", tmp_path / "queued", "--queue").returncode == 17
            (step,) = manual.blocks_under("reference/older-upgrades.md", "An operator that has a practice cluster")
            done = manual.run("\n".join(step), shell, tmp_path / "work")
        assert done.returncode == 0, done.stderr
        assert done.stdout.splitlines()[-2:] == ["edited", "only hère"] and "same" not in done.stdout

        export = re.search("export .*", new.run("local", "up").stderr.decode())[0]
        new.ok("queue", "send")
        practised = manual.run(f"{export}\ndfs-core ls", shell, tmp_path / "practice")
        assert practised.stdout.splitlines() == ["edited", "only hère", "queued", "same"]
        assert new.ok("ls").split() == [b"edited", b"same"]
