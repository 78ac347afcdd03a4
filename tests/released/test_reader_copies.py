"""Earlier releases accept the sheet with its explanation, and the reader's files beside the chunks."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from dfs_core import reader
from dfs_core.cli.commands.recovery import qr_image
from dfs_core.crypto.recovery import RecoverySheet
from tests.support.cli import Cli
from tests.support.odd_vaults import ODD_VAULTS, SHEET
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import FIFTEENTH_COMMIT, RELEASES, program

pytestmark = pytest.mark.needs("history")
READ_SHEETS = """
import sys
from dfs_core import __version__
from dfs_core.crypto.recovery import RecoverySheet
print(__version__, *(RecoverySheet.read(open(path, "rb").read()).code() for path in sys.argv[1:]))
"""
READ_WITH_READER = """
import sys
from pathlib import Path
from dfs_core import __version__
from dfs_core.reader.read_dfs import read_sheet
print(__version__, *(read_sheet(Path(path)).secrets[1].hex() for path in sys.argv[1:]))
"""
PARSE_TEXT = """
import sys
from dfs_core import __version__
from dfs_core.crypto.recovery import RecoverySheet
print(__version__, RecoverySheet.parse(open(sys.argv[1]).read()).code())
"""


def printed_by(release: str, script: str, files: dict[str, bytes], place: Path) -> list[str]:
    """Run `script` under a release with the names of `files`, and return the words after the release's number."""
    for name, content in files.items():
        (place / name).write_bytes(content)
    environment = {**os.environ, "PYTHONPATH": str(program(RELEASES[release]))}
    printed = subprocess.check_output([sys.executable, "-c", script, *files], cwd=place, env=environment, text=True)
    version, *words = printed.split()
    assert version == release
    return words


@pytest.mark.parametrize("release", RELEASES)
def test_each_release_reads_the_sheet(tmp_path, release):
    sheet = RecoverySheet(SHEET.cluster, SHEET.secrets, [("shed", ["shed.example:7420"])])
    assert printed_by(release, PARSE_TEXT, {"text": sheet.text().encode()}, tmp_path) == [sheet.code()]


@pytest.mark.parametrize(
    ("release", "script", "expected"),
    [
        ("0.15.0", READ_SHEETS, SHEET.code()),
        ("0.16.0", READ_SHEETS, SHEET.code()),
        ("0.16.0", READ_WITH_READER, SHEET.secrets.epochs[1].hex()),
    ],
    ids=["0.15.0", "0.16.0", "the reader of 0.16.0"],
)
def test_a_release_reads_each_form_of_a_sheet_whatever_its_vaults_are_called(tmp_path, release, script, expected):
    sheet = RecoverySheet(SHEET.cluster, SHEET.secrets, ODD_VAULTS)
    files = {kind: qr_image(sheet.qr_text(), kind, sheet.text().splitlines()) for kind in ("svg", "png")}
    files["text"] = sheet.text().encode()
    files["by hand"] = sheet.text().replace("  dfsr1-", "  dfs rl").encode()
    assert printed_by(release, script, files, tmp_path) == [expected] * len(files)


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
