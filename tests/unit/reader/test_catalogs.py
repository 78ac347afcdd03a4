"""The reader gets the files from a full node's own catalog, and notices any damage in it or in its write-ahead log."""

import asyncio
import re
import shutil
import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest

from dfs_core.crypto.recovery import ROOT_MARKER, RecoverySheet
from dfs_core.db import page_checksums
from dfs_core.reader import read_dfs
from tests.cluster.problems.cluster_setup import lose_voter_and_force, start_again
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.contents import noise
from tests.support.virtual_time import VirtualTimeLoop, advance, virtual_time
from tests.unit.reader.heir import Heir
from tests.unit.reader.stored_cluster import StoredCluster, files_in
from tests.world import World

PAGE_BYTES = 1024
WAL_HEADER_BYTES, FRAME_BYTES = 32, 24 + PAGE_BYTES
# The names are long, so that each table has several pages.
IN_SNAPSHOT = {f"early/{number:02} {'-' * 60}": noise((9, 3000, 5000)[number % 3], number) for number in range(30)}
LATE = {f"late/{number:02} {'-' * 60}": noise(100, number) for number in range(20)}
FILES = IN_SNAPSHOT | LATE


async def on_real_disk(world: World) -> None:
    await world.stop(world.node)
    world.on_disk.add("n1")
    world.client = await world.client_of(await start_again(world, world.node))


async def store(world: World, files: dict[str, bytes]) -> None:
    for key, content in files.items():
        await world.client.store(key, content)


async def node_directories(place: Path) -> RecoverySheet:
    """Leave a node's directory as it is after a kill (`killed`) and a shutdown (`n1`), and before LATE (`early`)."""

    def copy_as(name: str) -> None:
        shutil.copytree(place / "n1", place / name, ignore=shutil.ignore_patterns("*.sock", "reserve"))

    async with World.running(place) as world:
        await on_real_disk(world)
        await store(world, IN_SNAPSHOT | {"removed": b"must not come back"})
        await world.client.remove("removed")
        await world.client.take_snapshot()
        await on_real_disk(world)  # the shutdown empties the write-ahead log
        copy_as("early")
        await store(world, LATE)
        copy_as("killed")
        return RecoverySheet.parse(world.founded.recovery_sheet)


@pytest.fixture(scope="module")
def originals(tmp_path_factory) -> tuple[Path, RecoverySheet]:
    place = tmp_path_factory.mktemp("node")
    with virtual_time(), asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return place, runner.run(node_directories(place))


@pytest.fixture
def heir_of(originals, tmp_path, capsys):
    def heir_of(name: str, *, has_snapshot: bool = True) -> Heir:
        place, sheet = originals
        node = StoredCluster(place / name, sheet, [], {}).copy(tmp_path / name)
        if not has_snapshot:
            for address, chunk in chunks_on_disk(node.vault).items():
                if chunk.read_bytes().startswith(ROOT_MARKER):
                    node.roots.append(address)
            for address in node.roots:
                node.lose(address)
        return Heir(node, tmp_path, capsys)

    return heir_of


def catalog_of(heir: Heir, ending: str = "") -> Path:
    return heir.cluster.vault / f"catalog.sqlite{ending}"


def flipped(data: bytes, offset: int, bit: int = 0) -> bytes:
    return data[:offset] + bytes([data[offset] ^ 1 << bit]) + data[offset + 1 :]


def recover_anew(heir: Heir, *options) -> tuple[int, dict[str, bytes]]:
    shutil.rmtree(heir.back, ignore_errors=True)
    return heir.recover(*options)


@pytest.mark.parametrize("name", ["n1", "killed"])
def test_the_catalog_has_the_files_of_the_last_minutes_and_its_directory_is_unchanged(heir_of, name):
    heir = heir_of(name)
    before = files_in(heir.cluster.vault), heir.cluster.vault.stat().st_mtime_ns
    assert heir.recover() == (0, FILES)
    assert re.match(
        rf"using the catalog \w+ of 20.* in {catalog_of(heir).resolve()}, with 50 files\nwriting", heir.said
    )
    assert (files_in(heir.cluster.vault), heir.cluster.vault.stat().st_mtime_ns) == before


def test_the_highest_log_index_wins_and_any_catalog_can_be_chosen(heir_of):
    early, heir = heir_of("early"), heir_of("killed")
    heir.directories.insert(0, early.cluster.vault)
    assert heir.recover() == (0, FILES)
    assert heir.read("--snapshots") == 0
    listed = re.findall(r"(?m)^(\w+) of \S+ \S+ (?:catalog in .*/(\w+)/catalog.sqlite)? +(\d+) files$", heir.printed)
    assert [line[1:] for line in listed[-3:]] == [("", "30"), ("early", "30"), ("killed", "50")]
    assert recover_anew(heir, "--snapshot", listed[-2][0]) == (0, IN_SNAPSHOT)


def test_a_flipped_bit_that_sqlite_does_not_notice_makes_the_catalog_give_way_to_a_snapshot(heir_of, tmp_path):
    heir = heir_of("n1")
    intact, key = catalog_of(heir).read_bytes(), next(iter(IN_SNAPSHOT)).encode()

    def hides_a_file(offset: int) -> bool:
        (tmp_path / "trial").write_bytes(flipped(intact, offset, 6))
        with closing(sqlite3.connect(f"file:{tmp_path}/trial?immutable=1", uri=True)) as db:
            (count,) = db.execute("SELECT count(*) FROM current JOIN version USING (key, number)").fetchone()
            return count < len(FILES) and db.execute("PRAGMA integrity_check").fetchone() == ("ok",)

    last_letters = [match.end() - 1 for match in re.finditer(key, intact)]
    catalog_of(heir).write_bytes(flipped(intact, next(filter(hides_a_file, last_letters)), 6))
    assert heir.recover() == (1, IN_SNAPSHOT)
    assert heir.said.startswith("using the snapshot")
    assert heir.said.splitlines()[-1].startswith("INCOMPLETE: 30 files written, but a catalog")
    (choice,) = re.findall(r"is not used, because its page \d+ is damaged\. It may have newer.* (\w+)\n", heir.said)
    assert heir.recover("--snapshot", choice) == (1, FILES)
    heir.read("--snapshots")
    assert re.search(rf"(?m)^{choice} of .* damaged catalog in ", heir.printed)


def test_a_damaged_catalog_without_newer_files_costs_only_a_warning(heir_of):
    heir = heir_of("early")
    catalog_of(heir, "-wal").unlink(missing_ok=True)
    catalog_of(heir).write_bytes(flipped(catalog_of(heir).read_bytes(), 3 * PAGE_BYTES - 1))
    assert heir.recover() == (0, IN_SNAPSHOT)
    assert "is not used, because its page 3 is damaged\n" in heir.said


@pytest.mark.parametrize("fault", ["flip", "zeros"])
def test_damage_in_any_page_is_noticed_and_without_a_snapshot_the_other_files_are_recovered(heir_of, fault):
    heir, random = heir_of("n1", has_snapshot=False), Random(1)
    intact, counts = catalog_of(heir).read_bytes(), []
    for start in range(0, len(intact), PAGE_BYTES):
        if fault == "flip":
            catalog_of(heir).write_bytes(flipped(intact, start + random.randrange(PAGE_BYTES), random.randrange(8)))
        else:
            catalog_of(heir).write_bytes(intact[:start] + bytes(PAGE_BYTES) + intact[start + PAGE_BYTES :])
        code, files = recover_anew(heir)
        assert files.items() <= FILES.items()
        assert code == 1 or (fault == "zeros" and files == FILES), "nothing needs a free page"
        if fault == "flip":
            assert re.search("files may be missing from this catalog|is unreadable", heir.said)
        counts.append(len(files))
    counts.sort()
    assert counts[len(counts) // 10] >= len(FILES) - 10, "only a page near the root of a table costs many files"


def test_the_list_of_current_files_is_rebuilt_from_the_versions(heir_of):
    heir = heir_of("n1", has_snapshot=False)
    with closing(sqlite3.connect(f"file:{catalog_of(heir)}?immutable=1", uri=True)) as db:
        (root_page,) = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'current'").fetchone()
    with catalog_of(heir).open("r+b") as file:
        file.seek((root_page - 1) * PAGE_BYTES)
        file.write(bytes(PAGE_BYTES))
    assert heir.recover() == (1, FILES)
    assert heir.said.endswith("see the problems above.\n50 of 50 files written\n")


@pytest.mark.parametrize("size", [0, 50, 40 * PAGE_BYTES + 7, -PAGE_BYTES])
def test_a_truncated_catalog_gives_way_to_a_snapshot(heir_of, size):
    heir = heir_of("n1")
    catalog_of(heir).write_bytes(catalog_of(heir).read_bytes()[:size])
    assert heir.recover()[1] == IN_SNAPSHOT
    assert re.search("the catalog .* is damaged", heir.said)


def test_a_flipped_bit_before_the_end_of_the_write_ahead_log_is_named_and_costs_only_its_page(heir_of):
    heir, random = heir_of("killed", has_snapshot=False), Random(1)
    intact = catalog_of(heir, "-wal").read_bytes()
    frames = range(WAL_HEADER_BYTES, len(intact), FRAME_BYTES)
    offsets = [0, 3, 10, 16, 23, 31]
    for frame in (frames[0], frames[len(frames) // 2]):
        offsets += [frame + offset for offset in (3, 6, 8, 15, 20, random.randrange(24, FRAME_BYTES))]
    for offset in offsets:
        catalog_of(heir, "-wal").write_bytes(flipped(intact, offset))
        code, files = recover_anew(heir)
        assert "files may be missing from this catalog, because its write-ahead log" in heir.said, offset
        assert code == 1
        assert files.items() <= FILES.items()
        assert len(files) >= len(FILES) - 10, "SQLite would drop all of LATE after the first frame"


def test_a_damaged_write_ahead_log_makes_the_catalog_give_way_to_a_snapshot(heir_of):
    heir = heir_of("killed")
    catalog_of(heir, "-wal").write_bytes(flipped(catalog_of(heir, "-wal").read_bytes(), 500))
    assert heir.recover() == (1, IN_SNAPSHOT)
    assert "its write-ahead log, which has the newest changes, is damaged. It may have newer files" in heir.said


def torn(wal: bytes, commits_before_end: int) -> bytes:
    """Return a write-ahead log in which the end of a commit's page did not reach the disk."""
    commits = [at for at in range(WAL_HEADER_BYTES, len(wal), FRAME_BYTES) if any(wal[at + 4 : at + 8])]
    end = commits[-1 - commits_before_end] + FRAME_BYTES
    return wal[: end - 512] + b"\xee" * 512 + wal[end:]


@pytest.mark.parametrize("has_snapshot", [True, False])
def test_the_torn_end_of_the_write_ahead_log_is_a_power_cut_and_costs_only_the_last_change(heir_of, has_snapshot):
    heir = heir_of("killed", has_snapshot=has_snapshot)
    catalog_of(heir, "-wal").write_bytes(torn(catalog_of(heir, "-wal").read_bytes(), 0))
    code, files = heir.recover()
    assert code == 0
    assert dict([*FILES.items()][:-1]).items() <= files.items() <= FILES.items()
    assert "power cut" in heir.said
    assert "damaged" not in heir.said


def test_a_gap_before_intact_transactions_is_named_and_the_changes_before_it_are_kept(heir_of):
    heir = heir_of("killed")
    catalog_of(heir, "-wal").write_bytes(torn(catalog_of(heir, "-wal").read_bytes(), 4))
    code, files = heir.recover()
    assert code == 1
    assert dict([*FILES.items()][:-5]).items() <= files.items() < FILES.items()
    assert heir.recover("--snapshot", re.findall(r"again with --snapshot (\w+)", heir.said)[0])[1] == FILES


def test_a_bad_frame_that_was_already_copied_into_the_catalog_is_not_taken_for_a_torn_end(heir_of, originals):
    heir = heir_of("killed")
    shutil.copy(originals[0] / "n1" / "catalog.sqlite", catalog_of(heir))
    catalog_of(heir, "-wal").write_bytes(torn(catalog_of(heir, "-wal").read_bytes(), 0))
    heir.recover()
    assert "its write-ahead log, which has the newest changes, is damaged" in heir.said


@pytest.mark.parametrize("damage", ["none", "snapshot only", "a page"])
def test_an_sqlite_without_strict_tables_is_enough(heir_of, monkeypatch, damage):
    heir, schemas = heir_of("n1", has_snapshot=damage != "a page"), []
    if damage == "snapshot only":
        catalog_of(heir).unlink()
    elif damage == "a page":
        catalog_of(heir).write_bytes(flipped(catalog_of(heir).read_bytes(), 2 * PAGE_BYTES - 1))
    close = read_dfs.Catalog.close

    def record_and_close(catalog: read_dfs.Catalog) -> None:
        with suppress(sqlite3.ProgrammingError):  # it is closed already
            schemas.extend(sql for (sql,) in catalog.db.execute("SELECT sql FROM sqlite_master WHERE type = 'table'"))
        close(catalog)

    monkeypatch.setattr(read_dfs.Catalog, "close", record_and_close)
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 31, 1))
    assert heir.recover()[1] == (IN_SNAPSHOT if damage == "snapshot only" else FILES)
    assert schemas
    assert not [sql for sql in schemas if "STRICT" in sql]


def test_an_unfinished_transaction_and_old_frames_in_the_write_ahead_log_are_no_damage(heir_of):
    heir = heir_of("killed")
    intact = catalog_of(heir, "-wal").read_bytes()
    last_frame = intact[-FRAME_BYTES:]
    unfinished = last_frame[:4] + bytes(4) + last_frame[8:]
    of_earlier_use = flipped(flipped(last_frame, 11), 15)
    for tail in (last_frame[:500], unfinished + of_earlier_use, bytes(3 * FRAME_BYTES)):
        catalog_of(heir, "-wal").write_bytes(intact + tail)
        assert recover_anew(heir) == (0, FILES)


def test_a_catalog_without_checksums_is_read_with_a_warning_but_a_damaged_header_is_not_taken_for_that(heir_of):
    heir = heir_of("n1")
    intact = catalog_of(heir).read_bytes()
    catalog_of(heir).write_bytes(flipped(intact, 20, 3))
    assert heir.recover() == (1, IN_SNAPSHOT)
    catalog_of(heir).write_bytes(intact)
    with closing(sqlite3.connect(f"file:{catalog_of(heir)}?immutable=1", uri=True)) as db:
        db.execute("VACUUM INTO ?", (str(heir.place / "copy"),))
    (heir.place / "copy").replace(catalog_of(heir))
    assert heir.recover() == (0, FILES)
    assert "warning: this catalog has no checksums" in heir.said


def test_the_catalog_of_another_cluster_is_ignored(heir_of):
    heir = heir_of("n1")
    with closing(page_checksums.connect(catalog_of(heir), mode="rw")) as db:
        db.execute("UPDATE cluster SET cluster = zeroblob(16)")
    assert heir.recover() == (0, IN_SNAPSHOT)
    assert "catalog.sqlite, which belongs to another cluster" in heir.said


async def test_another_generation_and_far_more_files_in_a_catalog_are_pointed_out(tmp_path, capsys):
    async with World.running(tmp_path) as world:
        await on_real_disk(world)
        await store(world, LATE)
        await lose_voter_and_force(world)
        await advance(5)
        for key in list(LATE)[1:]:
            await world.client.remove(key)
    sheet = RecoverySheet.parse(world.founded.recovery_sheet)
    heir = Heir(StoredCluster(tmp_path / "n1", sheet, [], {}), tmp_path, capsys)
    (tmp_path / "n2" / "chunks").mkdir(exist_ok=True)
    heir.directories.append(tmp_path / "n2")
    assert heir.recover() == (0, dict(list(LATE.items())[:1]))
    assert re.search(r"warning: the earlier catalog .* has 20 files", heir.said)
    (choice,) = re.findall(r"n2/catalog.sqlite, with 20 files, is of another generation.* --snapshot (\w+)", heir.said)
    assert heir.recover("--snapshot", choice) == (0, LATE)
