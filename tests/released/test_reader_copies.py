"""A sheet of today is read by the last release, and by each reader that may be kept with an earlier sheet.

The reader of the last release also reads the files of today's nodes.
"""

from pathlib import Path

import pytest

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.local.qr_pictures import qr_image
from tests.support.lost_cluster import LostCluster
from tests.support.odd_vaults import ODD_VAULTS, SHEET
from tests.unit.reader.stored_cluster import files_in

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


async def test_the_last_reader_reads_a_full_node_and_a_vault_whose_changes_have_authors(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        laptop = await cluster.world.operator("laptop")
        for key in ("draft", "gone"):
            await laptop.store(key, key.encode())
        await laptop.move("draft", "final")
        await laptop.remove("gone")
        await cluster.take_snapshot()
        cluster.write_vault_chunks()
        await laptop.remove("file")  # its chunks are in memory
        places = {cluster.place: {}, cluster.vault.data_dir: {"file": cluster.data}}
    (sheet := tmp_path / "sheet").write_text(cluster.sheet.text())
    script = "import sys; from dfs_core.reader import read_dfs; sys.exit(read_dfs.main(sys.argv[1:]))"
    for place, others in places.items():
        target = tmp_path / f"files of {place.name}"
        run_script(LAST_RELEASE, script, place, "--sheet", sheet, "--to", target)
        assert files_in(target) == {"final": b"draft", **others}
