"""Run the console blocks of the guides to setting up and operating a cluster exactly as printed."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.manual import choose_free_ports, commands, connect, run, shell_environment
from tests.support.programs import place_of
from tests.support.systemd import install_systemd

pytestmark = pytest.mark.timeout(360)  # some scripts start and stop nodes for minutes on a busy machine


linux = place_of("linux")  # on macOS, the documented commands would install real services

ROOT = Path(__file__).parents[2]

GUIDES = ("multi-site.md", "folders.md", "operating.md", "upgrading.md")
OPERATING = "".join((ROOT / "docs" / name).read_text(encoding="utf-8") for name in GUIDES)


HOMES = re.findall(r"<!-- run (?:on the rented machine|in each home) -->\n```console\n(.*?)```", OPERATING, re.DOTALL)


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[dict[str, str]]:
    with shell_environment(tmp_path) as environment:
        yield environment


def test_the_code_blocks_for_several_homes_connect_the_nodes(shell, tmp_path):
    done = run(connect(HOMES), shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr


# Three nodes with a file, and a vault that joins them and runs as a service. OLD is the last of the three.
CLUSTER = """
dfs-core local up --json > nodes
export DFS_DATA_DIR=$DFS_HOME/local/n1/data
OLD=$(sed -n 's/.*"node_id": *"\\([0-9a-f]*\\)".*/\\1/p' nodes | tail -n 1)
mkdir photos
head -c 3000000 /dev/urandom > photos/one.jpg
dfs-core store -r photos
dfs-core join "$(dfs-core invite --role vault)" --data-dir vault --listen 127.0.0.1:0
trap "systemctl --user stop dfs" EXIT
dfs-core service install --data-dir vault
dfs-core recovery snapshot
"""


def test_the_commands_of_the_operations_manual_work_in_order(linux, shell, tmp_path):
    install_systemd(tmp_path / "bin")
    (tmp_path / "bin/pip").write_text("#!/bin/sh\n")  # it would change the tests' environment; `make systemd` runs it
    (tmp_path / "bin/pip").chmod(0o755)
    choose_free_ports(shell)
    script = CLUSTER
    for block in re.findall(r"<!-- run -->\n```console\n(.*?)```", OPERATING, re.DOTALL):
        for command in commands(block):
            waits = command.startswith(("dfs-core health", "dfs-core recovery drill"))  # until copies are made
            script += f"until {command}; do sleep 0.5; done\n" if waits else f"{command}\n"
    done = run(script, shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert (tmp_path / "work" / "backup" / "one.jpg").stat().st_size == 3_000_000
