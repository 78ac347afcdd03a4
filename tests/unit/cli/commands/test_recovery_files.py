"""`recovery files`, run on a vault data directory that the tests build, so that they can also forge snapshots."""

import json
import os
import re
import shlex
import subprocess
import sys
from datetime import datetime
from random import Random

import apsw
import msgspec
import pytest
from blake3 import blake3

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.snapshot import write_snapshot
from dfs_core.crypto.recovery import ROOT_MARKER, RecoverySheet, seal_root
from dfs_core.crypto.seal import seal, seal_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import Commit, FoundCluster, ManifestPage, Remove, encode_batch, encode_command
from dfs_core.encoding.peer_messages import MemberRecord
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
from dfs_core.model.content.chunking import padded_size
from dfs_core.model.content.manifest import ChunkRef, Head, Page, encode_head, encode_page
from dfs_core.model.ids import Address, ClusterId, VersionId
from dfs_core.replication.snapshot_content import RootChunk
from dfs_core.server.recovery import vault_snapshots
from tests.support.object_service import serving
from tests.support.waiting import eventually_sync
from tests.unit.client.conftest import on_disk as contents

CHUNK = 1 << 16
MINUTE_S = 60
BEGAN_S = 1_790_000_000


class Vault:
    """A cluster's catalog and the folder of its vault."""

    def __init__(self, tmp_path):
        self.random = Random(22)
        self.sheet = RecoverySheet(ClusterId(bytes(16)), ClusterSecrets.generate(self.random.randbytes))
        self.folder = tmp_path / "vault"
        (self.folder / "chunks").mkdir(parents=True)
        (tmp_path / "sheet.txt").write_text(self.sheet.text())
        self.arguments = (str(tmp_path / "sheet.txt"), "--from", str(self.folder))
        self.path = tmp_path / "catalog.sqlite"
        self.applier = Applier(self.path)
        self.index = self.number = 0
        founder = MemberRecord(bytes(32), b"certificate", "full", "", 0, "joined", [])
        self._apply(FoundCluster(bytes(16), self.sheet.cluster.digest, founder, 1, CHUNK))

    def put(self, data: bytes, at_s: int) -> Address:
        address = Address.of(data)
        path = self.folder / "chunks" / str(address)[:3] / str(address)
        path.parent.mkdir(exist_ok=True)
        if not path.exists():
            path.write_bytes(data)
            os.utime(path, (at_s, at_s))
        return address

    def chunks_of(self, data: bytes, at_s: int) -> list[ChunkRef]:
        refs = []
        for start in range(0, len(data), CHUNK):
            part = data[start : start + CHUNK]
            plain = part.ljust(padded_size(len(part)), b"\0")
            sealed = seal(plain, secrets=self.sheet.secrets, epoch=1, cluster_id=self.sheet.cluster)
            refs.append(ChunkRef(self.put(bytes(sealed.data), at_s).digest, sealed.secret, len(part)))
        return refs

    def _apply(self, command):
        self.index += 1
        (done,) = self.applier.apply([LogEntry(self.index, 1, COMMAND, encode_batch(0, [encode_command(command)]))])
        assert not done.outcome.reason, done.outcome

    def store(self, files):
        """Small files, which the catalog contains."""
        for key, data in files.items():
            version = self.random.randbytes(16)
            content = encode_head(Head(CHUNK, len(data), blake3(data).digest(), data))
            place = {"cluster_id": self.sheet.cluster, "key": key, "version_id": VersionId(version), "part": 0}
            head = seal_manifest_part(content, secrets=self.sheet.secrets, epoch=1, **place)
            facts = len(data), 10**18, 0o644, self.random.randbytes(32)
            self._apply(Commit(version, version, key, *facts, head, [], 0, 0, bytes(32), BEGAN_S * 1000))

    def store_chunked(self, key: str, data: bytes) -> Address:
        """A file of one chunk, whose address is returned."""
        version, (ref,) = self.random.randbytes(16), self.chunks_of(data, BEGAN_S)
        place = {"secrets": self.sheet.secrets, "epoch": 1, "cluster_id": self.sheet.cluster, "key": key}
        parts = encode_head(Head(CHUNK, len(data), blake3(data).digest(), None)), encode_page(Page(1, (ref,)))
        head, page = (
            seal_manifest_part(part, version_id=VersionId(version), part=at, **place) for at, part in enumerate(parts)
        )
        pages = [ManifestPage(1, ref.address, CHUNK, CHUNK, page)]
        facts = len(data), 10**18, 0o644, self.random.randbytes(32)
        self._apply(Commit(version, version, key, *facts, head, pages, 1, 0, bytes(32), BEGAN_S * 1000))
        return Address(ref.address)

    def lose(self, address: Address) -> None:
        (self.folder / "chunks" / str(address)[:3] / str(address)).unlink()

    def remove(self, *keys: str) -> None:
        for key in keys:
            self._apply(Remove(self.random.randbytes(16), key, BEGAN_S * 1000, True))

    def snapshot(self, minute, forge="", **lies):
        """The state of the catalog, which reaches the vault in this minute. `forge`: SQL run on it before."""
        self.number += 1
        copy, at_s = self.path.with_name("copy.sqlite"), BEGAN_S + MINUTE_S * minute
        write_snapshot(self.path, copy)
        if forge:
            connection = apsw.Connection(str(copy))  # which also writes the checksums of pages
            connection.execute(forge)
            connection.close()
        data = copy.read_bytes()
        refs = self.chunks_of(data, at_s)
        page = (b"".join(ref.address for ref in refs), encode_page(Page(1, tuple(refs))))
        fields = {"size": len(data), "hash": blake3(data).digest(), "epoch": 1, "pages": [page], "taken_ms": 1} | lies
        root = RootChunk(format=1, term=1, chunk_bytes=CHUNK, **{"taken_at": self.index} | fields)
        secrets, cluster = self.sheet.secrets, self.sheet.cluster
        self.put(
            seal_root(msgspec.msgpack.encode(root), secrets=secrets, epoch=1, cluster=cluster, number=self.number), at_s
        )


@pytest.fixture
def vault(tmp_path):
    return Vault(tmp_path)


def states(run, vault):
    ended = run("recovery", "files", *vault.arguments, "--json")
    assert ended.code == 0, ended.err
    return [json.loads(line) for line in ended.out.splitlines()]


def minute_of(state):
    return (state["since_ms"] // 1000 - BEGAN_S) // MINUTE_S


def test_the_command_that_the_listing_ends_with_returns_the_files_before_the_theft(run, vault, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = {f"fam/{number}": b"%d" % number for number in range(20)} | {"letter.txt": b"dear"}
    vault.store(files)
    vault.snapshot(1)
    vault.remove(*(key for key in files if key.startswith("fam/")))
    vault.snapshot(2)
    before = contents(vault.folder)
    listed = run("recovery", "files", *vault.arguments)
    (marked,) = [line for line in listed.out.splitlines() if "<- look here" in line]
    assert marked.split()[4] == "21", "the marked snapshot has the files"
    command = listed.out.splitlines()[-1]
    name, *words = shlex.split(command)
    assert name == "dfs-core"
    done = run(*words)
    assert done.code == 0, done.err
    assert contents(tmp_path / "back") == files
    assert contents(vault.folder) == before, "nothing was changed at the source"


def test_at_selects_the_snapshot_and_nothing_is_overwritten(run, vault, tmp_path):
    vault.store({"a": b"first", "d/b": b"b"})
    vault.snapshot(1)
    vault.store({"a": b"second"})
    vault.snapshot(2)
    for minute, content in ((1, b"first"), (2, b"second"), (3, b"second")):
        to = tmp_path / f"to{minute}"
        moment = f"{datetime.fromtimestamp(BEGAN_S + MINUTE_S * minute):%Y-%m-%d %H:%M:%S}"
        assert run("recovery", "files", *vault.arguments, "--at", moment, "--to", str(to)).code == 0
        assert contents(to) == {"a": content, "d/b": b"b"}
    again = run("recovery", "files", *vault.arguments, "--at", moment, "--to", str(tmp_path / "to1"))
    assert again.code == 5 and "not overwritten" in again.err
    assert (tmp_path / "to1" / "a").read_bytes() == b"first"


@pytest.mark.parametrize("minutes", [(5, 5, 5, 5), (1, 2, 9, 4)], ids=["in one second", "one late"])
def test_snapshots_are_listed_in_the_order_taken_and_each_can_be_selected(run, vault, tmp_path, minutes):
    for number, minute in enumerate(minutes):
        vault.store({f"{number}": b"x"})
        vault.snapshot(minute, taken_ms=1000 * (BEGAN_S + number))
    listed = run("recovery", "files", *vault.arguments).out
    assert "removed" not in listed
    times = re.findall(r"(?m)^\d\S+ \S+", listed)
    assert len(times) == 4
    for files, time in enumerate(times, 1):
        assert run("recovery", "files", *vault.arguments, "--at", time, "--to", str(tmp_path / f"{files}")).code == 0
        assert len(contents(tmp_path / f"{files}")) == files


def test_a_backdated_snapshot_is_not_used_for_a_time_before_its_arrival(run, vault, tmp_path):
    vault.store({"a": b"real"})
    vault.snapshot(1, taken_ms=1000 * BEGAN_S)
    vault.store({"a": b"forged"})
    vault.snapshot(9, taken_ms=1000 * BEGAN_S + 1)
    before = f"{datetime.fromtimestamp(BEGAN_S + 5 * MINUTE_S):%Y-%m-%d %H:%M:%S}"
    assert run("recovery", "files", *vault.arguments, "--at", before, "--to", str(tmp_path / "to")).code == 0
    assert contents(tmp_path / "to") == {"a": b"real"}


def test_one_folder_and_one_file_of_many_can_be_chosen(run, vault, tmp_path):
    vault.store({"photos/2024/a": b"a", "photos/2025/b": b"b", "letters/c": b"c", "letters/d": b"d"})
    vault.snapshot(1)
    chosen = ("--at", "1s", "--only", "photos/2024", "--only", "letters/d")
    shown = run("recovery", "files", *vault.arguments, "--at", "1s")
    assert "photos/" in shown.out and "--only KEY" in shown.err
    without_time = run("recovery", "files", *vault.arguments, "--to", str(tmp_path / "to"))
    assert without_time.code != 0 and "nothing was written" in without_time.err
    assert run("recovery", "files", *vault.arguments, *chosen, "--to", str(tmp_path / "to")).code == 0
    assert contents(tmp_path / "to") == {"photos/2024/a": b"a", "letters/d": b"d"}
    missing = run("recovery", "files", *vault.arguments, "--at", "1s", "--only", "nothing", "--to", str(tmp_path / "x"))
    assert missing.code == 3 and "'nothing'" in missing.err


def test_among_many_snapshots_those_before_and_after_a_mass_change_are_listed(run, vault):
    files = {f"file {number}": b"x" for number in range(30)}
    vault.store(files)
    for minute in range(1, 71):
        if minute == 37:  # as ransomware does: all is still there, with other content
            vault.store(dict.fromkeys(files, b"y"))
        vault.store({"diary": b"%d" % minute})
        vault.snapshot(minute)
    found = states(run, vault)
    assert len(found) < 30
    (at,) = [place for place, state in enumerate(found) if state["cliff"]]
    assert [minute_of(state) for state in found[at - 1 : at + 1]] == [36, 37]
    assert (found[at]["changed"], minute_of(found[-1])) == (31, 70)


FORGED = {
    "a trigger": "CREATE TRIGGER harm AFTER INSERT ON current BEGIN DELETE FROM version; END",
    "a view instead of a table": "DROP TABLE current; CREATE VIEW current AS SELECT key, number FROM version",
    "an index with an expression": "CREATE INDEX slow ON version (length(hex(zeroblob(size))))",
    "a table of its own": "CREATE TABLE more (one INTEGER)",
}


@pytest.mark.parametrize("forge", FORGED.values(), ids=FORGED)
def test_a_forged_catalog_is_skipped(run, vault, tmp_path, forge):
    vault.store({"a": b"a"})
    vault.snapshot(1)
    vault.snapshot(2, forge=forge)
    assert [minute_of(state) for state in states(run, vault)] == [1]
    done = run("recovery", "files", *vault.arguments, "--at", "1s", "--to", str(tmp_path / "to"))
    assert done.code == 0 and "not usable: snapshot 2: the snapshot's SQL schema contains something" in done.err
    assert contents(tmp_path / "to") == {"a": b"a"}


def test_forged_snapshots_hide_no_real_one_and_do_not_fill_the_disk(run, vault, monkeypatch):
    monkeypatch.setattr(vault_snapshots, "NUMBERS_MAX", 4_000)
    vault.store({"a": b"a"})
    vault.number = 2_000  # the vault is young, the cluster old
    vault.snapshot(1)
    for number in range(10):
        vault.put(b"dfsN1\0\0\0\1" + vault.random.randbytes(100 + number), BEGAN_S + 90)
    vault.put(b"dfsN1", BEGAN_S + 90)
    vault.number = 2**40
    vault.snapshot(2)
    vault.number = 2_100  # it was away for a while
    vault.snapshot(3)
    for minute, size in ((4, 1000), (5, 1 << 60)):
        vault.snapshot(minute, size=size)
    assert [minute_of(state) for state in states(run, vault)] == [1, 3]
    assert "1 snapshot not listed: unpacking the list of files needs" in run("recovery", "files", *vault.arguments).err


def test_many_unreadable_old_snapshots_do_not_keep_the_newer_ones_off_the_list(run, vault, monkeypatch):
    monkeypatch.setattr(vault_snapshots, "CATALOG_READS_MAX", 3)
    vault.store({"a": b"a"})
    for minute in range(1, 5):
        vault.snapshot(minute, hash=bytes(32))
    vault.snapshot(5)
    assert [minute_of(state) for state in states(run, vault)] == [5]


def test_a_missing_chunk_costs_one_file_and_another_vault_can_have_it(run, vault, tmp_path):
    vault.store({"a": b"a"})
    vault.snapshot(1)
    other = tmp_path / "other"
    (other / "chunks").mkdir(parents=True)
    for path in sorted(vault.folder.glob("chunks/*/*"))[::2]:
        (other / "chunks" / path.parent.name).mkdir(exist_ok=True)
        path.rename(other / "chunks" / path.parent.name / path.name)
    assert run("recovery", "files", *vault.arguments).code != 0
    both = run("recovery", "files", *vault.arguments, "--from", str(other), "--at", "1s", "--to", str(tmp_path / "to"))
    assert both.code == 0, both.err
    assert contents(tmp_path / "to") == {"a": b"a"}


def test_a_file_whose_chunks_have_not_arrived_is_named_and_written_in_an_earlier_version(run, vault, tmp_path):
    old = {key: key.encode() * 5000 for key in ("d/replaced", "d/purged", "other")}
    for key, data in old.items():
        vault.store_chunked(key, data)
    vault.snapshot(1)
    vault.remove("d/purged")
    for key in (*old, "new"):
        vault.lose(vault.store_chunked(key, vault.random.randbytes(5000)))
    vault.store({"d/added": b"intact"})
    vault.snapshot(2)
    words = ("recovery", "files", *vault.arguments, "--at", "1s", "--to", str(tmp_path / "to"))
    for _ in range(2):  # as after an interruption
        done = run(*words, "--only", "d")
        assert (done.code, re.findall(r"earlier version: (\S+),", done.err)) == (0, ["d/purged", "d/replaced"])
    done = run(*words)
    assert done.code != 0 and "new" in done.err, "it has no intact version"
    assert contents(tmp_path / "to") == old | {"d/added": b"intact"}


def test_a_bucket_is_read_like_a_directory_unless_another_cluster_owns_it(run, vault, tmp_path, monkeypatch):
    vault.store({"a": b"a"})
    vault.snapshot(1)
    owner, other = vault.folder / "dfs-owner.json", "ab" * 32
    owner.write_text('{"format": 1, "node": "vault"}')
    words = ("recovery", "files", vault.arguments[0], "--from", f"file://{vault.folder}")
    done = run(*words, "--at", "1s", "--to", str(tmp_path / "to"))
    assert done.code == 0, done.err
    assert contents(tmp_path / "to") == {"a": b"a"}
    monkeypatch.setattr(vault_snapshots, "number_of_root", None)  # looking for their numbers takes most of a minute
    owner.write_text(f'{{"format": 1, "node": "vault", "cluster": "{other}"}}')
    refused = run(*words)
    assert refused.code == 2 and f"belongs to cluster {other}" in refused.err


@pytest.mark.slow
def test_a_drill_reads_a_bucket_and_passes_only_if_it_has_seen_every_chunk(run, vault):
    address = str(vault.store_chunked("a", b"a" * CHUNK))
    of_file = f"chunks/{address[:3]}/{address}"
    vault.snapshot(1)
    (vault.folder / "dfs-owner.json").write_text('{"format": 1, "node": "vault"}')
    with serving() as service:
        files = (path for path in vault.folder.rglob("*") if path.is_file())
        service.objects |= {f"vault/{path.relative_to(vault.folder)}": path.read_bytes() for path in files}
        words = ("recovery", "drill", vault.arguments[0], "--from")
        for place in (service.address, str(vault.folder)):
            assert re.match(r"OK: 1 vault .* 1 file .*; 1 file .* read and compared", run(*words, place).out)
        refusal = (403, "AccessDenied</Code><Message>The cap is exceeded</Message><Code>")
        service.rule = lambda request: refusal if request.key == f"vault/{of_file}" else None
        refused = run(*words, service.address, "--files", "0")
        assert refused.code and "The cap is exceeded" in refused.err
        service.rule = lambda request: None
        del service.objects[f"vault/{of_file}"]
        assert run(*words, service.address, "--files", "0").out.startswith("lost: a\nNOT OK")
    vault.put(ROOT_MARKER + (2).to_bytes(4, "big") + bytes(200), BEGAN_S + 600)  # a snapshot after a rotation
    assert "sheet is out of date" in run(*words, str(vault.folder)).err


def test_a_vault_without_snapshots_or_of_another_cluster_is_named(run, vault, tmp_path, monkeypatch):
    monkeypatch.setattr(vault_snapshots, "NUMBERS_MAX", 20_000)
    assert "no catalog snapshot on these vaults" in run("recovery", "files", *vault.arguments).err
    vault.store({"a": b"a"})
    vault.snapshot(1)
    stranger = RecoverySheet(vault.sheet.cluster, ClusterSecrets.generate(Random(1).randbytes))
    (tmp_path / "other.txt").write_text(stranger.text())
    refused = run("recovery", "files", str(tmp_path / "other.txt"), "--from", str(vault.folder))
    assert refused.code == 3 and "belongs to another cluster" in refused.err


def test_a_killed_command_leaves_no_catalog_in_the_temporary_directory(vault, tmp_path):
    vault.store({"a": b"a"})
    vault.snapshot(1)
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    keyboard, terminal = os.openpty()  # without --at, the command waits there for the answer to its question
    words = [sys.executable, "-m", "dfs_core", "recovery", "files", *vault.arguments, "--to", str(tmp_path / "to")]
    with subprocess.Popen(words, stdin=terminal, env=os.environ | {"TMPDIR": str(temporary)}) as command:
        try:
            eventually_sync(lambda: any(temporary.glob("*/*.sqlite")))
        finally:
            command.kill()
    os.close(keyboard)
    os.close(terminal)
    eventually_sync(lambda: not any(temporary.iterdir()))
