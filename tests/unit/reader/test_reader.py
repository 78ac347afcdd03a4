"""The reader gets the files back from a vault's directory, names all that it cannot, and never writes a wrong file."""

import ast
import asyncio
import errno
import io
import os
import re
import shutil
import stat
import struct
import subprocess
import sys
import tomllib
import tracemalloc
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest

from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.seal import seal
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.limits import MIB
from dfs_core.local.lock_sheet import with_new_secret
from dfs_core.model.content.chunking import pad
from dfs_core.model.content.manifest import ChunkRef, Page, encode_page
from dfs_core.model.ids import Address, ClusterId, split_addresses
from dfs_core.reader import read_dfs
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.pack_deletions import PackDeletions
from dfs_core.util.zstd import zstd
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.contents import noise
from tests.support.virtual_time import VirtualTimeLoop, virtual_time
from tests.unit.reader.heir import Heir
from tests.unit.reader.stored_cluster import (
    FILES,
    FIRST,
    MTIME_NS,
    StoredCluster,
    files_in,
    stored_cluster,
    take_snapshot,
)
from tests.world import CHUNK, World

SOURCE = Path(read_dfs.__file__).read_text(encoding="utf-8")
LINK = stat.S_IFLNK | 0o777


@pytest.fixture(scope="module")
def original(tmp_path_factory) -> StoredCluster:
    with virtual_time(), asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(stored_cluster(tmp_path_factory.mktemp("cluster")))


@pytest.fixture
def cluster(original, tmp_path) -> StoredCluster:
    return original.copy(tmp_path / "vault")


@pytest.fixture
def heir(cluster, tmp_path, capsys) -> Heir:
    return Heir(cluster, tmp_path, capsys)


def chunks_of(root) -> list[str]:
    return [address.hex() for addresses, _ in root["pages"] for address in split_addresses(addresses)]


def test_the_reader_imports_only_the_libraries_that_it_declares():
    assert "E501" not in SOURCE and "fmt:" not in SOURCE, "ruff keeps its lines short and plain"
    (block,) = re.findall(r"(?ms)^# /// script\n(.*?)^# ///$", SOURCE)
    declared = {re.match(r"\w+", each)[0] for each in tomllib.loads(re.sub("(?m)^# ", "", block))["dependencies"]}
    nodes = list(ast.walk(ast.parse(SOURCE)))
    modules = [each.name for node in nodes if isinstance(node, ast.Import) for each in node.names]
    modules += ["." * node.level + node.module for node in nodes if isinstance(node, ast.ImportFrom)]
    assert {name.split(".")[0] for name in modules} - sys.stdlib_module_names - {"compression"} == declared


def test_the_files_come_back_with_dates_modes_and_symlinks_and_the_vault_is_unchanged(heir, cluster):
    before = files_in(cluster.vault)
    assert heir.recover() == (0, FILES)
    assert re.match(rf"using the snapshot {cluster.roots[1][:8]} of 20\d\d-.*, with {len(FILES)} files\n", heir.said)
    size = f"{sum(map(len, FILES.values())) / 1000:.1f} kB"
    told = [line for line in heir.said.splitlines()[1:] if "is in memory" not in line]  # as the tests' folders may be
    assert told == [f"writing 13 files ({size}) to {heir.back}", "13 of 13 files written"]
    assert {(heir.back / key).lstat().st_mtime_ns for key in FILES} == {MTIME_NS}
    modes = {"link": "lrwx", "private": "dr-x------", "private/notes": "-r--------", "empty": "drwxr-x---"}
    modes |= {"docs": "drwxr-xr-x", "docs/photo": "-rwxr-xr-x", "nothing": "-rw-r--r--"}
    assert {key: stat.filemode((heir.back / key).lstat().st_mode)[: len(mode)] for key, mode in modes.items()} == modes
    assert set(os.listdir(heir.back)) == {"empty", *(key.split("/")[0] for key in FILES)}  # noqa: PTH208
    assert files_in(cluster.vault) == before


def test_without_a_destination_the_files_are_listed_and_verified(heir, cluster):
    assert heir.read() == 0
    assert [line.split(None, 4)[4] for line in heir.printed.splitlines()] == sorted(
        [*FILES, "empty/", "private/"], key=order
    )
    assert re.search(r"(?m)^-rwsr-xr-x +131,079 2009-02-13 23:31:30 docs/photo$", heir.printed)
    cluster.flip(cluster.chunks["docs/photo"][1])
    assert heir.read() == 1
    assert "lost: docs/photo" in heir.said


def order(key: str) -> str:
    return re.sub("/$", "/‛folder", key)


def test_one_folder_or_file_can_be_chosen(heir):
    assert heir.recover("--folder", "docs/") == (0, {key: FILES[key] for key in FILES if key.startswith("docs/")})
    assert heir.recover("--folder", "log")[1].keys() == {"docs/photo", "docs/report", "docs/text", "log"}
    assert heir.read("--folder", "doc") == 1
    assert "has no folder doc." in heir.said


def test_an_identical_file_is_skipped_and_nothing_is_replaced_or_followed(heir, tmp_path):
    assert heir.recover() == (0, FILES)
    kept = (heir.back / "edited").stat()
    (tmp_path / "outside").mkdir()
    shutil.rmtree(heir.back / "docs")
    (heir.back / "docs").symlink_to(tmp_path / "outside")
    for name in ("final", "link", "log", "log.1", "nothing"):
        (heir.back / name).unlink()
    (heir.back / "final").write_bytes(b"the heir's own")
    (heir.back / "link").write_bytes(FILES["link"])
    (heir.back / "log").symlink_to(tmp_path / "outside" / "log")
    os.mkfifo(heir.back / "nothing")
    before = files_in(heir.back)
    assert heir.recover() == (1, before | {"log.1": FILES["log.1"]})
    named = set(re.findall(r"not written: (\S+): .* is not replaced", heir.said))
    assert named == {"docs/photo", "docs/report", "docs/text", "final", "link", "log", "nothing"}
    assert os.path.samestat((heir.back / "edited").stat(), kept)
    assert not any((tmp_path / "outside").iterdir())


def test_hostile_and_awkward_names_stay_in_the_destination_and_lose_no_file(heir, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    long_name, deep = "é" * 200 + ".txt", "d/" * 2040 + "deep.txt"
    keys = ["../up", "docs/../../up", f"{outside}/absolute", "./dot", "zero\0byte", "way/through", "both", "both/in"]
    keys += [
        long_name,
        f"{long_name}/in",
        deep,
        "line\nbreak\x1b[2J\x9b",
        "‛top",
        "‛folder/file",
        "‛xE2‛x80‛x9Buploads/a",
    ]
    files = {key: f"content {number}".encode() for number, key in enumerate([*keys, key_part(b"gr\xf6\xdfe")])}
    heir.add_files(files | {"way": bytes(outside)}, {"way": LINK})
    code, found = heir.recover()
    assert (code, sorted(found.values())) == (0, sorted([*FILES.values(), *files.values(), bytes(outside)])), heir.said
    assert not any(outside.iterdir())
    assert {path.name for path in tmp_path.iterdir()} == {"back", "outside", "sheet.txt", "vault"}
    assert found[substitute_name("both")] == files["both"]
    assert found[f"{substitute_name(long_name)}/in"] == files[f"{long_name}/in"]
    assert {"both/in", "way/through", "‛top", "‛uploads/a"} < found.keys()
    assert sys.platform != "linux" or os.fsdecode(b"gr\xf6\xdfe") in found
    assert f"both is now {heir.back.resolve() / substitute_name('both')}" in heir.said
    assert heir.recover() == (0, found)
    assert heir.read() == 0
    assert " line\\nbreak\\x1b[2J\\x9b\n" in heir.printed


def test_names_that_differ_only_in_case_are_kept_apart_where_the_disk_ignores_it(heir, monkeypatch):
    exists = Path.exists
    monkeypatch.setattr(Path, "exists", lambda path: exists(path.with_name(path.name.lower())))
    heir.add_files({"LOG": b"loud", "Docs/one": b"one"})
    code, found = heir.recover()
    assert (code, found["LOG"], found["Docs/one"]) == (0, b"loud", b"one")
    assert found[substitute_name("log")] == FILES["log"]
    assert found[f"{substitute_name('docs')}/text"] == FILES["docs/text"]


@pytest.mark.needs("mount")
def test_a_full_destination_stops_the_reader_and_leaves_no_partial_file(heir):
    def mount(*options: str) -> None:
        subprocess.run(["mount", "-t", "tmpfs", *options, "tmpfs", heir.back], check=True)

    heir.back.mkdir()
    mount("-o", "size=64k")
    try:
        outcomes = set()
        for size in range(64, 1024, 32):
            mount("-o", f"remount,size={size}k")
            code, found = heir.recover()
            assert found.items() <= FILES.items()
            assert found == FILES if code == 0 else re.search("stopped: .*(is full|No space left)", heir.said)
            if "\nwriting 13 files" in heir.said:
                assert heir.said.endswith(f"\n{len(found)} of 13 files written\n")
                assert ("warning: the files do not fit" in heir.said) == (code == 1), heir.said
            outcomes.add((code, bool(found)))
        assert outcomes == {(1, False), (1, True), (0, True)}
    finally:
        subprocess.run(["umount", heir.back], check=True)


@pytest.mark.parametrize("fault", ["flip", "lose"])
def test_an_incomplete_file_gets_its_newest_intact_version_and_a_lost_one_is_named(heir, cluster, fault):
    for key in ("docs/photo", "docs/report", "edited", "final", "log", "purged", "recent"):
        getattr(cluster, fault)(cluster.chunks[key][-1 if key.startswith("docs") else 0])
    earlier = {"docs/report": FIRST["docs/report"], "edited": FIRST["edited"], "final": FIRST["draft"]}
    earlier["recent"] = b"an earlier version in the same segment"
    lost = {"docs/photo", "log", "purged"}  # not the file that was renamed from the one, or purged from the other
    assert heir.recover() == (1, {key: content for key, content in (FILES | earlier).items() if key not in lost})
    assert set(re.findall(r"(?m)^earlier version, of 2009.*?: (\S+): the chunk", heir.said)) == earlier.keys()
    assert set(re.findall(r"(?m)^lost: (\S+): the chunk \w+ is missing or damaged", heir.said)) == lost
    assert heir.said.endswith("For 4 files, only an earlier version was intact.\n10 of 13 files written\n")
    (choice,) = re.findall(r"intact version of 2 of the lost files, such as log\. .* --snapshot (\w+)", heir.said)
    before = files_in(heir.back)
    assert heir.recover("--snapshot", choice)[1].items() >= {*before.items(), ("purged", FIRST["purged"])}


def test_a_run_with_more_disks_adds_the_current_version_and_keeps_the_earlier_one(heir, cluster, original):
    cluster.lose(cluster.chunks["docs/report"][0])
    for _ in range(2):
        assert heir.recover() == (1, FILES | {"docs/report": FIRST["docs/report"]})
        assert heir.said.endswith("only an earlier version was intact.\n13 of 13 files written\n")
    heir.directories.append(original.vault)
    code, found = heir.recover()
    (aside,) = found.keys() - FILES.keys()
    assert (code, found) == (0, FILES | {aside: FIRST["docs/report"]})
    assert f"the earlier one is now {heir.back.resolve() / aside}" in heir.said


def test_an_earlier_snapshot_is_not_suggested_if_it_lacks_the_file_too_but_the_other_machine_is(heir, cluster):
    cluster.lose(cluster.chunks["docs/photo"][0])
    assert heir.read("--to", heir.back) == 1
    assert "--snapshot" not in heir.said
    assert len(re.findall(r"(?m)^  - the disks of the full node \w{8} named '", heir.said)) == 1
    assert "the disks of the vault" not in heir.said, "it was given, and the witness has no files"
    assert "'dfs-core recovery files'" in heir.said
    assert heir.said.endswith("\n12 of 13 files written\n")


def test_no_flipped_bit_gives_a_wrong_file_or_goes_unnoticed_if_it_costs_one(heir, cluster):
    """One bit is flipped in each chunk, in the header of each record, and in the start of each root."""
    random, known = Random(1), {*FILES.items(), *FIRST.items(), ("final", FIRST["draft"])}
    known.add(("recent", b"an earlier version in the same segment"))
    chunks, codes = chunks_on_disk(cluster.vault), []
    places = [(chunk, random.randrange(chunk.size)) for chunk in chunks.values()]
    places += [(chunk, -random.randrange(1, 53)) for chunk in chunks.values()]
    places += [(chunks[cluster.roots[1]], at) for at in (0, 4, 8)]
    shutil.rmtree(cluster.vault / "snapshots")  # a full node has none
    for number, (chunk, at) in enumerate(places):
        intact = chunk.pack.read_bytes()
        at_in_pack = chunk.at + at
        chunk.pack.write_bytes(intact[:at_in_pack] + bytes([intact[at_in_pack] ^ 16]) + intact[at_in_pack + 1 :])
        heir.back = heir.place / f"back {number}"
        code, found = heir.recover()
        assert found.items() <= known
        assert found == FILES if code == 0 else at >= 0 and "is missing or damaged" in heir.said
        codes.append(code)
        chunk.pack.write_bytes(intact)
    assert codes[-3:] == [1, 1, 1]


def test_a_bad_sector_or_a_hole_in_a_pack_hides_no_other_chunk(heir, cluster, monkeypatch):
    chunk = chunks_on_disk(cluster.vault)[cluster.chunks["docs/photo"][0]]
    data, start = chunk.pack.read_bytes(), chunk.at - 52
    hole = bytes((2 << 20) + 48)  # the id of the next record is at the edge of the first search
    chunk.pack.write_bytes(data[:start] + hole + data[start:])
    real_open = Path.open

    class BadSector(io.BufferedReader):
        def read(self, size):
            if self.tell() < start + 100 and start < self.tell() + size:
                raise OSError(errno.EIO, "Input/output error")
            return super().read(size)

    def opened(path, *arguments, **named):
        return BadSector(io.FileIO(path)) if path == chunk.pack else real_open(path, *arguments, **named)

    monkeypatch.setattr(Path, "open", opened)
    assert heir.recover() == (0, FILES)


def test_a_deleted_record_is_skipped(heir, cluster):
    root = chunks_on_disk(cluster.vault)[cluster.roots[1]]
    deletions = PackDeletions(str(root.pack.parent), str(heir.place), Disk(), durable=False)
    deletions.prepare(1)
    deletions.add([(bytes.fromhex(root.pack.name), root.at)])
    deletions.close()
    (cluster.vault / "snapshots" / cluster.roots[1]).unlink()
    assert heir.recover() == (0, FIRST)


def test_parity_and_the_copy_on_each_disk_replace_chunks_of_a_snapshot(heir, cluster):
    root = cluster.root(2)
    base, own = chunks_of(root["base"]), chunks_of(root)
    cluster.unpack()
    cluster.lose(base[-1])
    cluster.flip(own[0])
    assert heir.recover() == (0, FILES)
    (cluster.vault / "snapshot-copy").mkdir()
    for address in (cluster.roots[1], root["spares"][0][0].hex()):
        shutil.copy(chunks_on_disk(cluster.vault)[address], cluster.vault / "snapshot-copy")
        cluster.flip(address)
    assert heir.read() == 0


def test_the_chunks_may_be_spread_over_nodes_disks_and_a_bucket(heir, cluster, tmp_path):
    cluster.unpack()
    stores = [tmp_path / name for name in ("listed/dfs-00000000000a", "moved/dfs-00000000000b", "bucket")]
    for number, key in enumerate(("docs/photo", "docs/text", "log")):
        path = chunks_on_disk(cluster.vault)[cluster.chunks[key][0]]
        (stores[number] / "chunks" / path.parent.name).mkdir(parents=True)
        path.rename(stores[number] / "chunks" / path.parent.name / path.name)
    disks = [("", ""), ("00000000000a", tmp_path / "listed"), ("00000000000b", tmp_path / "mounted here before")]
    listed = ", ".join(f'{{"id": "{name}", "path": "{path}"}}' for name, path in disks)
    (cluster.vault / "disks.json").write_text("damaged")
    (cluster.vault / "identity" / "disks.json").write_text(f'{{"disks": [{listed}]}}')
    assert heir.read() == 1
    assert "dfs-00000000000b is missing. Connect it" in heir.said
    assert re.findall(r"(?m)^lost: (\S+):", heir.said) == ["docs/text", "log"]
    heir.directories += [tmp_path / "moved", tmp_path / "bucket"]
    assert heir.recover() == (0, FILES)
    assert heir.run(tmp_path, "--sheet", heir.sheet) == 1
    assert "Give the folder that has 'chunks'" in heir.said


def test_the_other_places_of_the_same_machine_are_named(heir, cluster, tmp_path):
    added_disk = tmp_path / "added" / "dfs-00000000000a"
    (added_disk / "chunks").mkdir(parents=True)
    assert heir.run(added_disk.parent, "--sheet", heir.sheet) == 1
    assert "dfs-00000000000a, above all the one with var/lib/dfs" in heir.said
    shutil.rmtree(cluster.vault / "packs")
    (cluster.vault / "packs").symlink_to("/mnt/gone/packs")
    (cluster.vault / "node.toml").write_text('chunks = "s3://bucket/prefix"')
    assert heir.read() == 1
    assert "  - the disk that had the folder /mnt/gone/packs\n  - the storage s3://bucket/prefix; download" in heir.said


def test_the_highest_log_index_wins_whatever_the_number_and_any_snapshot_can_be_chosen(heir, cluster):
    repeated = cluster.add_root(cluster.root(1), number=1, later=10**6)
    high = cluster.add_root(cluster.root(2), number=3000, later=10)
    assert heir.recover() == (0, FIRST)
    assert heir.read("--snapshots") == 0
    listed = re.findall(r"(?m)^(\w+) of 20.* (\d+) files$", heir.printed)
    wanted = zip((*cluster.roots, high, repeated), (FIRST, FILES, FILES, FIRST), strict=True)
    assert listed == [(root[:8], str(len(files))) for root, files in wanted]
    heir.back = heir.place / "chosen"
    assert heir.recover("--snapshot", high[:8]) == (0, FILES)
    assert heir.read("--snapshot", "7") == 1
    assert "--snapshots lists no readable snapshot 7" in heir.said


def test_an_earlier_snapshot_with_far_more_files_is_pointed_out(heir, cluster):
    heir.add_files({f"many/{number}": b"" for number in range(10)})
    for number in range(4):
        cluster.add_root(cluster.root(2), number=4 + number, later=2000 + number)
    assert heir.recover() == (0, FILES)
    assert re.search(rf"warning: the earlier snapshot \w+ of .* has {len(FILES) + 10} files", heir.said)


@pytest.mark.parametrize("fault", ["damaged root", "lost root", "lost segment", "format", "effect", "rotation"])
def test_an_unreadable_snapshot_that_may_be_newer_is_an_error_with_a_remedy(heir, cluster, fault):
    root, files, remedy = cluster.root(2), FIRST, "Add the directories of the other disks"
    if fault == "damaged root":
        cluster.flip(cluster.roots[1])
    elif fault == "lost root":
        cluster.lose(cluster.roots[1])
    elif fault == "lost segment":
        cluster.lose(chunks_of(root)[0])
        cluster.lose(root["spares"][0][0].hex())
    elif fault == "rotation":
        secrets = ClusterSecrets({**cluster.sheet.secrets.epochs, 2: bytes(range(32))}, 2)
        address = cluster.add_root(root, secrets=secrets)
        os.utime(chunks_on_disk(cluster.vault)[address], (0, 0))
        files, remedy = FILES, "Look for a newer sheet"
    else:
        cluster.add_root(root | ({"format": 4} if fault == "format" else {"effects": zstd.compress(b" " * 1000)}))
        files, remedy = FILES, "Use the read_dfs.py that is on the disk"
    assert heir.recover() == (1, files)
    assert re.search(f"snapshot .* unreadable: .*{remedy}", heir.said)
    heir.read("--snapshots")
    assert "unreadable" in heir.printed + heir.said


def test_a_damaged_root_of_an_older_snapshot_does_not_matter(heir, cluster):
    cluster.flip(cluster.roots[0])
    arrived = (cluster.vault / "snapshots" / cluster.roots[1]).stat().st_mtime  # in virtual time, unlike the pack's
    for pack in (cluster.vault / "packs").iterdir():
        os.utime(pack, (arrived, arrived))
    assert heir.recover() == (0, FILES)


def test_the_changes_in_a_segment_of_an_older_release_are_called_unverified(heir, cluster):
    cluster.add_root({name: value for name, value in cluster.root(2).items() if name != "effects"})
    assert heir.recover() == (0, FILES)
    assert "warning: its recent changes are unverified" in heir.said


def test_a_snapshot_that_is_a_delta_as_in_release_0_10_is_read(heir, cluster):
    base, sheet = cluster.root(1), cluster.sheet
    store = read_dfs.Store([cluster.vault], read_dfs.read_sheet(heir.sheet), db := read_dfs.sqlite3.connect(":memory:"))
    read_dfs.write_root_content(store, base, heir.place / "catalog")
    catalog, delta = (heir.place / "catalog").read_bytes(), b""
    db.close()
    for start, end in ((0, 5000), (5000, len(catalog))):
        frame = zstd.compress(catalog[start:end], zstd_dict=zstd.ZstdDict(catalog[start:], is_raw=True).as_prefix)
        delta += struct.pack(">QII", start, len(catalog), len(frame)) + frame
    chunk = seal(pad(bytearray(delta), len(delta)), secrets=sheet.secrets, epoch=1, cluster_id=sheet.cluster)
    address = Address.parse(cluster.add_chunk(bytes(chunk.data))).digest
    pages = [[address, encode_page(Page(1, (ChunkRef(address, chunk.secret, len(delta)),)))]]
    cluster.add_root(base | {"format": 2, "pages": pages, "base": base, "group": 0})
    assert heir.recover() == (0, FIRST)


@pytest.mark.parametrize("knows_owner", [True, False])
def test_the_sheet_of_another_cluster_gives_a_clear_message_and_no_file(heir, cluster, monkeypatch, knows_owner):
    heir.sheet.write_text(RecoverySheet(ClusterId(bytes(16)), ClusterSecrets.generate(Random(1).randbytes)).text())
    if not knows_owner:
        (cluster.vault / "marker").unlink()
        monkeypatch.setattr(read_dfs, "NUMBERS_MAX", 1000)
    assert heir.recover() == (1, {})
    assert re.search("Look for (its own sheet|the sheet of its cluster)", heir.said)


def test_a_damaged_marker_does_not_make_a_sheet_wrong(heir, cluster):
    marker, digest = cluster.vault / "marker", cluster.sheet.cluster.digest
    marker.write_bytes(marker.read_bytes().replace(digest, bytes([digest[0] ^ 1]) + digest[1:]))
    assert heir.read() == 0


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def mistype(text: str, position: int) -> str:
    """Change the highest bit of a letter, because the low bits of a code's last letter are only padding."""
    wrong = "w" if text[position] in "abcdefghijklmnop" else "m"
    return text[:position] + wrong + text[position + 1 :]


def test_the_code_may_be_typed_or_piped_and_copied_by_hand(heir, cluster, monkeypatch):
    whole = cluster.sheet.text()
    code = whole[whole.rindex("dfsr1-") :]
    by_hand = code.translate(str.maketrans("oibg ", "0189-")).upper()
    for given in (Terminal(f"{whole}\nnot read"), Terminal(f"{by_hand}\nnot read")):
        monkeypatch.setattr(sys, "stdin", given)
        assert heir.run(cluster.vault) == 0
        assert given.read() == "not read"
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(f"{code}\nmore words".encode("utf-16"))))
    assert heir.run(cluster.vault) == 0
    letters = cluster.sheet.code()
    for wrong in (mistype(mistype(letters, 20), 90), code[:-9], ""):
        monkeypatch.setattr(sys, "stdin", Terminal(f"{wrong}\n\n\n{code}"))
        assert heir.run(cluster.vault, "--to", heir.back) == 1
        assert "the code is mistyped or incomplete" in heir.said
    assert not heir.back.exists()


def test_one_mistyped_letter_is_corrected_and_named_wherever_it_is(cluster):
    secrets = ClusterSecrets({**cluster.sheet.secrets.epochs, 2: bytes(range(32))}, 2)
    for sheet, positions in (
        (cluster.sheet, range(154)),
        (RecoverySheet(cluster.sheet.cluster, secrets), (0, 62, 63, 185, 211)),  # also in the number of epochs
    ):
        letters = sheet.code().removeprefix("dfsr1-")
        for position in positions:
            typed = mistype(letters, position)
            (corrected,) = read_dfs.sheets_in(f"dfsr1- {typed}\nand other words")
            group = slice(position // 5 * 5, position // 5 * 5 + 5)
            place = f"group {position // 5 % 8 + 1} of line {position // 40 + 1}"
            correction = f"{place} should be '{letters[group]}', not '{typed[group]}'"
            assert corrected == (sheet.cluster.digest, sheet.secrets.epochs, correction)


def test_the_prefix_of_the_code_may_be_missing(heir, cluster, monkeypatch):
    letters = cluster.sheet.code().removeprefix("dfsr1-")
    heir.sheet.write_text(cluster.sheet.text().replace("dfsr1-", ""))
    assert heir.read() == 0
    assert "corrected" not in heir.said
    monkeypatch.setattr(sys, "stdin", typed := Terminal(f"{mistype(letters, 12)}\nnot read"))
    assert heir.run(cluster.vault) == 0
    assert f"corrected a mistyped letter: group 3 of line 1 should be '{letters[10:15]}'" in heir.said
    assert typed.read() == "not read"


def test_a_code_in_the_name_of_a_vault_is_not_taken_for_the_sheet(heir, cluster, monkeypatch):
    false_code = RecoverySheet(ClusterId(bytes(16)), ClusterSecrets({9: bytes(range(32))}, 9)).code()
    sheet = RecoverySheet(cluster.sheet.cluster, cluster.sheet.secrets, [(false_code, [])])
    monkeypatch.setattr(sys, "stdin", Terminal(sheet.text()))
    assert heir.run(cluster.vault) == 0


def test_python_3_8_gets_the_prepared_message():
    program = compile(ast.parse(SOURCE, feature_version=(3, 8)), "read_dfs.py", "exec")
    assert not re.search(r"(?m)^ *with \($", SOURCE), "a newer Python parses this whatever the feature_version"
    with patch.object(sys, "version_info", (3, 8, 0)), pytest.raises(SystemExit, match=r"needs Python 3\.11 or newer"):
        exec(program, {})


def test_progress_is_shown_only_on_a_terminal_and_leaves_no_trace(heir, monkeypatch):
    monkeypatch.setattr(read_dfs, "PROGRESS_SECONDS", 0)
    assert heir.recover() == (0, FILES)
    assert "\r" not in heir.said
    plain_lines = heir.said.split("\n")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert heir.recover() == (0, FILES)
    assert "\r12 of 13 files written so far" in heir.said
    assert [line.split("\r")[-1] for line in heir.said.split("\n")] == plain_lines


@pytest.mark.parametrize(
    ("mounts", "is_memory"),
    [
        ("/dev/sda1 / ext4 rw 0 0\ntmpfs /run tmpfs rw 0 0", False),
        ("/dev/sda1 / ext4 rw 0 0\ntmpfs PLACE tmpfs rw 0 0", True),
        ("/cow / overlay rw,lowerdir=/filesystem.squashfs,upperdir=/cow/upper,workdir=/cow/work 0 0", True),
        ("tmpfs /run/live/overlay tmpfs rw 0 0\noverlay / overlay rw,upperdir=/run/live/overlay/rw 0 0", True),
        ("/cow / overlay rw,upperdir=/cow/upper 0 0\n/dev/sdb1 PLACE exfat rw 0 0", False),
        ("overlay / overlay rw,upperdir=/var/lib/containers/1/diff 0 0", False),
    ],
    ids=["disk", "tmpfs", "live Ubuntu", "live Debian", "a disk on a live system", "container"],
)
def test_a_destination_in_memory_gets_a_warning_before_and_after_the_files(heir, monkeypatch, mounts, is_memory):
    heir.back = heir.place / "my disk" / "files"
    point = str(heir.back.parent.resolve()).replace(" ", "\\040")
    (heir.place / "mounts").write_text(mounts.replace("PLACE", point))
    monkeypatch.setattr(read_dfs, "MOUNTS", heir.place / "mounts")
    assert heir.recover() == (0, FILES)
    assert heir.said.count(f"warning: {heir.back} is in memory") == (2 if is_memory else 0)


def test_without_a_destination_the_temporary_files_avoid_memory(heir, monkeypatch):
    (large := heir.place.resolve() / "large").mkdir()
    os.utime(large, (0, 0))
    (heir.place / "mounts").write_text(f"tmpfs / tmpfs rw 0 0\n/dev/sda1 {large} ext4 rw 0 0")
    monkeypatch.setattr(read_dfs, "MOUNTS", heir.place / "mounts")
    monkeypatch.setattr(read_dfs, "LARGE_TEMPORARY_DIRECTORY", large)
    monkeypatch.delenv("TMPDIR", raising=False)
    assert heir.read() == 0
    assert large.stat().st_mtime > 0, "it was used"
    assert not any(large.iterdir())


@pytest.mark.slow
async def test_the_memory_grows_neither_with_the_size_nor_with_the_number_of_files(tmp_path, monkeypatch):
    async with World.running(tmp_path) as world:
        world.on_disk.add("n2")
        world.resume("resync", "rebalance")
        (tmp_path / "bucket").mkdir()
        await world.join("vault", chunks=f"file://{tmp_path}/bucket")
        await world.client.store("large", noise(CHUNK) * 32)
        await world.client.store_files([SmallFile(str(key), new_upload_id(), 0, 0, bytes(3000)) for key in range(500)])
        await take_snapshot(world)
        (tmp_path / "sheet").write_text(world.founded.recovery_sheet)
    monkeypatch.setattr(read_dfs, "READ_BYTES_MAX", 2 * CHUNK)  # a buffer of the usual size would hide the growth
    tracemalloc.start()
    try:
        assert read_dfs.main([f"{tmp_path}/bucket", f"--sheet={tmp_path}/sheet", f"--to={tmp_path}/back"]) == 0
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert len(files_in(tmp_path / "back")) == 501
    assert peak < MIB


def test_the_sheet_of_a_locking_that_was_never_finished_reads_every_file(heir, cluster, tmp_path):
    usual = heir.recover()
    heir.sheet.write_text(with_new_secret(cluster.sheet).text())
    heir.back = tmp_path / "with the new sheet"
    assert heir.recover() == usual and usual[0] == 0 and usual[1]
