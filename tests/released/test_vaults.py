"""Today's recovery commands restore from a vault that each release has written, and that still runs that release."""

import json
from datetime import datetime
from random import Random

import pytest

from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import RELEASES, program

FILES = {"small": b"in the catalog", "large": Random("large").randbytes(1_500_000)}


@pytest.mark.parametrize("release", RELEASES)
def test_a_vault_of_the_release_restores_its_files(tmp_path, release):
    source, new = program(RELEASES[release]), Cli(tmp_path)
    old = Cli(tmp_path, {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"})
    full, vault, restored, sheet = (tmp_path / name for name in ("full", "vault", "restored", "sheet.txt"))
    assert release in old.ok("--version").decode()
    anywhere = ("--listen", "127.0.0.1:0", "--capacity", "1G")
    old.ok("init", "--data-dir", full, *anywhere)
    with node_running(old, full) as first:
        new.ok("recovery", "export", sheet, "--data-dir", full)
        invitation = json.loads(new.ok("invite", "--role", "vault", "--json", "--data-dir", full))["line"]
        old.ok("join", invitation, "--data-dir", vault, *anywhere)
        with node_running(old, vault, first["listen"]):
            eventually_sync(lambda: b"up" in new.ok("peers", "--data-dir", full).split())
            for key, content in FILES.items():
                (tmp_path / key).write_bytes(content)
                new.ok("store", tmp_path / key, "--key", key, "--data-dir", full)
            new.ok("recovery", "snapshot", "--data-dir", full)
            eventually_sync(
                lambda: b"can restore 2 files" in new.run("recovery", "drill", sheet, "--data-dir", full).stdout
            )
    newest = json.loads(new.ok("recovery", "files", sheet, "--from", vault, "--json").splitlines()[-1])
    at = datetime.fromtimestamp(newest["since_ms"] / 1000 + 1).isoformat(" ", "seconds")
    eventually_sync(lambda: datetime.now() > datetime.fromisoformat(at))  # a time in the future is refused
    new.ok("recovery", "files", sheet, "--from", vault, "--at", at, "--to", tmp_path / "back")
    assert {path.name: path.read_bytes() for path in (tmp_path / "back").iterdir()} == FILES
    with node_running(old, vault) as survivor:
        new.ok("recovery", "restore", sheet, "--from", survivor["listen"], "--yes", "--data-dir", restored, *anywhere)
        with node_running(new, restored):
            for key, content in FILES.items():
                eventually_sync(
                    lambda key=key, content=content: new.run("cat", key, "--data-dir", restored).stdout == content
                )
