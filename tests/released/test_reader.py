"""The reader rebuilds the files from each stored directory of a release that has a snapshot or a catalog."""

import re
import shutil
import tarfile
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest
from blake3 import blake3

from dfs_core.autolock.disk_key import using_key
from dfs_core.catalog.query import CatalogReader
from dfs_core.cli.main import main
from dfs_core.crypto.recovery import ROOT_MARKER, RecoverySheet
from dfs_core.crypto.seal import open_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.marker_format import Marker
from dfs_core.model.content.manifest import decode_head
from dfs_core.model.ids import VersionId
from dfs_core.reader import read_dfs
from dfs_core.server.recovery.locked_directories import key_from_sheet
from dfs_core.store.data_dir import MARKER_NAME
from dfs_core.store.offline_chunk_scan import chunks_in_directory
from tests.unit.reader.stored_cluster import files_in

from .archives import HERE, WRITTEN
from .program import extract

WITH_SNAPSHOTS = {"format-1", "held", "disks", "migrated", "recovered", "segments", "studio", "office"}
UNREADABLE = {"databases"}  # it has no secrets


def has_snapshot(directory: Path) -> bool:
    return any(chunk.read().startswith(ROOT_MARKER) for chunk in chunks_in_directory(directory, lambda *_: None))


def sheet_of(home: Path) -> Path:
    """Return the sheet in an archive. If there is none, print it from the secrets of the node."""
    for path in (home / "local" / "recovery-sheet.txt", home / "sheet.txt", home / "sheet"):
        if path.exists():
            return path
    marker = home / "node" / MARKER_NAME
    secrets = ClusterSecrets.decode((home / "node" / "secrets" / "cluster").read_bytes())
    (path := home / "sheet").write_text(
        RecoverySheet(Marker.decode(marker.read_bytes(), marker).cluster, secrets).text()
    )
    return path


@pytest.mark.smoke
@pytest.mark.parametrize("name", sorted(path.name.removesuffix(".tar.xz") for path in HERE.glob("*.tar.xz")))
def test_the_reader_gets_the_files_of_recovery_files(tmp_path, name):
    with tarfile.open(HERE / f"{name}.tar.xz") as archive:
        extract(archive, tmp_path)
    homes = {home: [path.parent for path in home.rglob("chunks")] for home in tmp_path.iterdir()}
    homes = {home: stores for home, stores in homes.items() if any(map(has_snapshot, stores))}
    assert bool(homes) == (name in WITH_SNAPSHOTS)
    for home, stores in homes.items():
        sheet, ours, theirs = str(sheet_of(home)), home / "ours", home / "theirs"
        for path in [*home.rglob("catalog.*sqlite*")]:  # both programs would prefer them to the snapshots
            path.unlink()
        assert read_dfs.main([*map(str, stores), "--sheet", sheet, "--to", str(ours)]) == 0
        places = [word for store in stores for word in ("--from", str(store))]
        assert main(["recovery", "files", sheet, *places, "--at", "2100-01-01", "--to", str(theirs)]) == 0
        if name == "format-1":  # one path is too long for most programs, and the reader puts its file at the top
            (key,), (moved,) = (key for key in WRITTEN[home.name] if len(key) > 4000), ours.glob("deep~*")
            assert blake3(moved.read_bytes()).hexdigest() == WRITTEN[home.name][key][-1]["hash"]
            moved.unlink()
            shutil.rmtree(theirs / "deep")
        assert files_in(ours) == files_in(theirs) != {}
        for key in files_in(ours):
            mine, other = (ours / key).lstat(), (theirs / key).lstat()
            assert (mine.st_mode, mine.st_mtime_ns) == (other.st_mode, other.st_mtime_ns), key


def hashes_of_current_files(catalog: Path, sheet: RecoverySheet) -> list[bytes]:
    """Return the hashes that dfs itself finds in a catalog. That changes the directory."""
    hashes = []
    with closing(CatalogReader(catalog)) as reader:
        for version in reader.list(limit=10_000):
            if not version.key.endswith(read_dfs.FOLDER_ENTRY) and not version.key.startswith("‛uploads/"):
                sealing = {"secrets": sheet.secrets, "cluster_id": sheet.cluster, "key": version.key}
                sealed = reader.current(version.key).head
                head = open_manifest_part(sealed, **sealing, version_id=VersionId(version.version_id), part=0)
                hashes.append(decode_head(head).content_hash)
    return sorted(hashes)


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.needs("sqlite3mc")] if name in ("locked", "office") else [])
        for name in sorted({path.name.split(".")[0] for path in HERE.glob("*.tar.xz")} - UNREADABLE)
    ],
)
def test_the_reader_gets_the_files_of_each_catalog_also_if_it_has_to_salvage_them(tmp_path, capsys, name):
    with tarfile.open(HERE / f"{name}.tar.xz") as archive:
        extract(archive, tmp_path)
    for home in tmp_path.iterdir():
        catalogs = home.rglob("catalog.sqlite")
        catalog, *other_catalogs = sorted(catalogs, key=lambda path: (path.with_name("autolock").exists(), path))
        for path in (*other_catalogs, *home.rglob("disks.json")):  # that list has the paths of another machine
            path.unlink()
        sheet = sheet_of(home)
        source = [*(str(path.parent) for path in home.rglob("chunks")), "--sheet", str(sheet)]
        assert read_dfs.main([*source, "--to", str(home / "intact")]) == 0
        (choice,) = re.findall(r"using the catalog (\w+)", capsys.readouterr().err)
        files = files_in(home / "intact")

        if files:
            with patch.object(read_dfs.DatabaseFile, "copy_to", return_value="it is damaged"):
                assert read_dfs.main([*source, "--snapshot", choice, "--to", str(home / "salvaged")]) == 1
            assert "files may be missing" in capsys.readouterr().err
            assert files_in(home / "salvaged") == files

        hashes = sorted(blake3(content).digest() for content in files.values())
        parsed = RecoverySheet.parse(sheet.read_text())
        with using_key(catalog.parent, key_from_sheet(catalog.parent, parsed)):
            assert hashes == hashes_of_current_files(catalog, parsed)
