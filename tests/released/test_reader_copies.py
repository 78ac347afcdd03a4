"""A sheet of today is read by the last release, and by each reader that may be kept with an earlier sheet."""

from pathlib import Path

import pytest

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.local.qr_pictures import qr_image
from tests.support.odd_vaults import ODD_VAULTS, SHEET

from .old_programs import is_before, run_script
from .program import LAST_RELEASE, RELEASES

pytestmark = pytest.mark.needs("history")
WITH_READER = [release for release in RELEASES if not is_before(release, "0.16.0")]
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


def printed_by(release: str, script: str, files: dict[str, bytes], place: Path) -> list[str]:
    """Run `script` under a release with the names of `files`, and return the words after the release's number."""
    for name, content in files.items():
        (place / name).write_bytes(content)
    version, *words = run_script(release, script, *(place / name for name in files)).split()
    assert version == release
    return words


@pytest.mark.parametrize(
    ("release", "script", "expected"),
    [
        (LAST_RELEASE, READ_SHEETS, SHEET.code()),
        *((release, READ_WITH_READER, SHEET.secrets.epochs[1].hex()) for release in WITH_READER),
    ],
    ids=[LAST_RELEASE, *(f"the reader of {release}" for release in WITH_READER)],
)
def test_a_release_reads_each_form_of_a_sheet_whatever_its_vaults_are_called(tmp_path, release, script, expected):
    sheet = RecoverySheet(SHEET.cluster, SHEET.secrets, ODD_VAULTS)
    files = {kind: qr_image(sheet.qr_text(), kind, sheet.text().splitlines()) for kind in ("svg", "png")}
    files["text"] = sheet.text().encode()
    files["by hand"] = sheet.text().replace("  dfsr1-", "  dfs rl").encode()
    assert printed_by(release, script, files, tmp_path) == [expected] * len(files)
