"""A name that dfs did not write, in any directory or bucket of a node or vault, stops no start, scrub or recovery."""

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

import pytest

from dfs_core.reader import read_dfs
from tests.support.contents import noise
from tests.support.object_service import Service, serving
from tests.support.virtual_time import advance_until
from tests.unit.reader.stored_cluster import files_in
from tests.world import CHUNK, World

pytestmark = pytest.mark.real_time  # object storage blocks threads

FILES = {"small": b"tea", "folder/large": noise(3 * CHUNK, 1), "later": noise(CHUNK, 2)}
LITTER = b"not written by dfs"
NAMES = (".DS_Store", "Thumbs.db", "desktop.ini", "@eaDir/x/SYNOINDEX_MEDIA_INFO", "lost+found/#12", "#recycle/x")
STRANGE_NAMES = ("old", "new/x", "x" * 64, "notes é.txt")  # some are as long as the name of a partition or a chunk
BESIDE_A_FILE = ("{}~", "{}.bak", "{}.orig", ".{}.swp", "._{}", "{} (1)", "@eaDir/{}")
MARKERS = ("{}/", "{}_$folder$", "{}/.bzEmpty", "{}/.keep")  # what programs store for a folder of a bucket


def litter(directory: Path, names: tuple[str, ...], beside: tuple[str, ...] = ()) -> set[Path]:
    """Put foreign entries into one directory, and return its new files. A backup is half of its original."""
    directory.mkdir(exist_ok=True)
    contents = dict.fromkeys(names, LITTER)
    for own in filter(Path.is_file, directory.iterdir()):
        with own.open("rb") as file:
            start = file.read(min(1000, own.stat().st_size // 2))
        contents |= {form.format(own.name): start for form in beside}
    for name, content in contents.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)
    (directory / ".#node.toml").symlink_to("the lock of an editor")
    (directory / "lost+found").chmod(0)  # it belongs to root
    return {directory / name for name in contents if not name.startswith("lost+found")}


def litter_bucket(objects: dict[str, bytes]) -> None:
    for key in list(objects):
        folder, _, name = key.rpartition("/")
        objects |= {f"{folder}/{each}": LITTER for each in (*NAMES, *STRANGE_NAMES)}
        objects |= {f"{folder}/{form.format(name)}": LITTER for form in BESIDE_A_FILE}
        objects |= {form.format(parent): b"" for parent in PurePosixPath(key).parents[:-1] for form in MARKERS}


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    with serving() as service:
        yield service
    for directory, _, _ in os.walk(tmp_path):
        if (closed := Path(directory, "lost+found")).exists():
            closed.chmod(0o700)  # so that it can be deleted


async def succeeds(world: World, *arguments: object, **how) -> str:
    code, said = await world.run(*map(str, arguments), **how)
    assert code == 0, said
    return said


async def connected(world: World) -> None:
    await advance_until(lambda: bool(world.node.full.context.peers.alive()))


async def take_snapshot(world: World) -> None:
    await world.node.full.recovery.snapshot_worker.take()
    newest = world.node.full.catalog.snapshots()[-1]
    (vault,) = set(world.nodes.values()) - {world.node}
    await advance_until(lambda: [each.number for each in vault.hold.points.receipts][-1:] == [newest.number])


@pytest.mark.sampled
@pytest.mark.parametrize("storage", ["one disk", "three disks", "directory", "bucket"])
async def test_foreign_names_stop_nothing(storage, service, tmp_path, caplog):
    (objects := tmp_path / "objects").mkdir()
    url = {"directory": f"file://{objects}", "bucket": service.address}.get(storage)
    async with World.running(tmp_path) as world:
        world.on_disk.update(("n1", "n2", "restored"))
        if storage == "three disks":
            world.three_disks.update(("n1", "n2"))
        async with world.stopped():
            world.resume()
        world.pause("snapshot")
        vault = await world.join(**({"chunks": url} if url else {}))
        client = await world.client_of(world.node)
        for key in ("small", "folder/large"):
            await client.store(key, FILES[key])
        await client.rotate_secret()  # which adds a file to secrets/
        await client.close()
        await succeeds(world, "recovery", "export", sheet := tmp_path / "sheet.txt")
        await take_snapshot(world)

        directories = [Path(each) for top in (*tmp_path.glob("n[12]*"), objects) for each, _, _ in os.walk(top)]
        foreign = {file for each in directories for file in litter(each, NAMES + STRANGE_NAMES, BESIDE_A_FILE)}
        litter_bucket(service.objects)
        caplog.clear()

        await world.end(vault)
        vault = await world.start("n2")
        await connected(world)
        async with world.stopped():  # one at a time, because each gets a new port
            pass
        await connected(world)
        await world.node.store("later", FILES["later"])
        await take_snapshot(world)
        for node in (world.node, vault):
            await succeeds(world, "scrub", "--now", node=node)
        await succeeds(world, "recovery", "drill", sheet, "--all")
        await succeeds(world, "recovery", "import", vault.data_dir)
        assert not [line for line in caplog.messages if "damaged" in line or "cannot" in line or "failed" in line]
        assert {file for file in foreign if not file.exists() and file.parent.name != "tmp"} == set()

        source = url or vault.data_dir
        await world.stop(world.node)
        await succeeds(world, "recovery", "restore", sheet, "--data-dir", tmp_path / "n1", folder="n1")  # its secrets
        for name, origin in (("from the vault", source), ("from the node", tmp_path / "n1")):
            options = ("--from", origin, "--at", "2200-01-01", "--to", tmp_path / name)
            await succeeds(world, "recovery", "files", sheet, *options, folder="none")
            assert files_in(tmp_path / name) == FILES
        if storage != "bucket":
            disks = [objects] if url else sorted(tmp_path.glob("n2*"))
            words = [*map(str, disks), "--sheet", str(sheet), "--to", str(tmp_path / "read")]
            assert await asyncio.to_thread(read_dfs.main, words) == 0
            assert files_in(tmp_path / "read") == FILES

        litter(tmp_path / "restored", NAMES)
        sources = ("--from", source, "--from", vault.ready_line["listen"])
        await succeeds(world, "recovery", "restore", sheet, *sources, "--yes", folder="restored")
        world.node = await world.start("restored")
        await world.node.full.recovery.introducer.step()
        await connected(world)
        await succeeds(world, "get", "-r", "/", tmp_path / "got")
        assert files_in(tmp_path / "got") == FILES


@pytest.mark.usefixtures("service")
async def test_foreign_names_stop_no_rejoin(tmp_path):
    async with World.running(tmp_path) as world:
        vault = await world.join()
        await world.end(vault)
        for directory in [Path(each) for each, _, _ in os.walk(vault.data_dir)]:
            litter(directory, NAMES + STRANGE_NAMES, BESIDE_A_FILE)
        await succeeds(world, "recovery", "rejoin", await world.node.invite("vault", 600), "--yes", folder="n2")
        await world.start("n2")
        await connected(world)
