"""Release 0.15.0 accepts the sheet with its explanation, and the reader's files beside the chunks."""

import json
import os
import subprocess
import sys

import pytest

from dfs_core import reader
from dfs_core.cli.commands.recovery import qr_image
from dfs_core.crypto.recovery import RecoverySheet
from tests.support.cli import Cli
from tests.support.odd_vaults import ODD_VAULTS, SHEET
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import FIFTEENTH_COMMIT, program

pytestmark = pytest.mark.needs("history")
READ_SHEETS = """
import sys
from dfs_core import __version__
from dfs_core.crypto.recovery import RecoverySheet
print(__version__, *(RecoverySheet.read(open(path, "rb").read()).code() for path in sys.argv[1:]))
"""


def test_the_release_reads_a_sheet_whatever_its_vaults_are_called(tmp_path):
    sheet = RecoverySheet(SHEET.cluster, SHEET.secrets, ODD_VAULTS)
    files = {kind: qr_image(sheet.qr_text(), kind, sheet.text().splitlines()) for kind in ("svg", "png")}
    files["text"] = sheet.text().encode()
    files["by hand"] = sheet.text().replace("  dfsr1-", "  dfs rl").encode()
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    environment = {**os.environ, "PYTHONPATH": str(program(FIFTEENTH_COMMIT))}
    printed = subprocess.check_output([sys.executable, "-c", READ_SHEETS, *files], cwd=tmp_path, env=environment)
    assert printed.decode().split() == ["0.15.0", *[sheet.code()] * len(files)]


def test_the_release_runs_on_disks_with_the_files_of_the_reader(tmp_path):
    new = Cli(tmp_path)
    old = Cli(tmp_path, {"PYTHONPATH": str(program(FIFTEENTH_COMMIT)), "PYTHONSAFEPATH": "1"})
    node, disk, sheet, content = tmp_path / "node", tmp_path / "disk", tmp_path / "sheet", os.urandom(300_000)
    here = ("--data-dir", node)
    (tmp_path / "file").write_bytes(content)
    old.ok("init", *here, "--listen", "127.0.0.1:0", "--capacity", "1G")
    with node_running(new, node):
        new.ok("disk", "add", disk, "--capacity", "1G", *here)
        new.ok("store", tmp_path / "file", "--key", "file", *here)
        new.ok("recovery", "export", sheet, *here)
        eventually_sync((disk / reader.README_NAME).exists)
    assert all((place / name).exists() for place in (node, *disk.glob("dfs-*")) for name in reader.FILE_NAMES)
    with node_running(old, node):
        eventually_sync(lambda: new.run("cat", "file", *here).stdout == content)
        old.ok("recovery", "check", sheet, *here)
        listed = [json.loads(line) for line in new.ok("disk", "list", "--json", *here).splitlines()]
        assert [each["state"] for each in listed] == ["working", "working"]
    assert not [*(node / "quarantine").iterdir()]
