"""Run the reader in the test's process, on a copy of a node's directory."""

from pathlib import Path

from blake3 import blake3

from dfs_core.crypto.seal import seal_manifest_part
from dfs_core.model.content.manifest import Head, encode_head
from dfs_core.model.ids import VersionId
from dfs_core.reader import read_dfs
from tests.unit.reader.stored_cluster import StoredCluster, files_in
from tests.world import CHUNK


class Heir:
    """Runs the reader on a copy of a node. `said` and `printed` are its last standard error and output."""

    def __init__(self, cluster: StoredCluster, place: Path, capsys) -> None:
        self.cluster, self.place, self.capsys = cluster, place, capsys
        self.sheet, self.back, self.directories = place / "sheet.txt", place / "back", [cluster.vault]
        self.sheet.write_text(cluster.sheet.text())

    def run(self, *words) -> int:
        code = read_dfs.main([str(word) for word in words])
        self.printed, self.said = self.capsys.readouterr()
        return code

    def read(self, *options) -> int:
        return self.run(*self.directories, "--sheet", self.sheet, *options)

    def recover(self, *options) -> tuple[int, dict[str, bytes]]:
        return self.read("--to", self.back, *options), files_in(self.back)

    def add_files(self, files: dict[str, bytes], modes: dict[str, int] | None = None) -> None:
        """Add a snapshot that also has these small files. No node checks their keys."""
        sheet, versions = self.cluster.sheet, []
        sealing = {"secrets": sheet.secrets, "epoch": 1, "cluster_id": sheet.cluster, "part": 0}
        for key, content in files.items():
            version_id = VersionId(blake3(key.encode()).digest(16))
            plain = encode_head(Head(CHUNK, len(content), blake3(content).digest(), content))
            head = seal_manifest_part(plain, key=key, version_id=version_id, **sealing)
            versions.append([key, version_id.digest, len(content), 0, (modes or {}).get(key, 0), 0, head])
        self.cluster.add_root(self.cluster.root(2) | {"reverted": versions})
