"""With the sheet and the disks of any one machine, the reader returns the files that lie whole on them.

Each cluster is built once, of real nodes. Its machines are copied after they were killed, and again after a clean stop.
The oracle shares no logic with the reader: it knows what was stored, asks the running cluster for the chunks of each
version, and looks for them with the chunk store of dfs.
"""

import asyncio
import hashlib
import os
import re
import shutil
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from dfs_core import reader
from dfs_core.client import Client
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.local import LocalCluster
from dfs_core.local.cluster import SHEET_NAME
from dfs_core.store.disks.disk_list import store_directories
from tests.process.helpers import client_of, clients_of, content, keys_of
from tests.support.autolock import encrypt_stopped_nodes
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.cli import Cli, draw_base_port
from tests.support.fork_server import forked
from tests.support.waiting import eventually, eventually_sync

CAPACITY = 1 << 30
VAULT = "vault"
# A note is stored in the catalog itself. So many of them make a snapshot too large for the share of one node.
NOTES, NOTE_BYTES = 400, 4000
PHOTOS, PHOTO_BYTES = 40, 9000
FILM_BYTES = 3 << 20


@dataclass(frozen=True)
class Shape:
    full_nodes: int
    has_vault: bool = False
    added_disks: int = 0
    has_autolock: bool = False


@dataclass(frozen=True)
class Version:
    content: bytes = field(repr=False)
    chunks: frozenset[str]


Files = dict[str, tuple[Version, ...]]  # the versions of each existing file, oldest first


@dataclass(frozen=True)
class Machine:
    """A copy of a machine's disks, and what the oracle knows about it."""

    name: str
    stores: list[Path]
    chunks: frozenset[str]


@dataclass(frozen=True)
class Estate:
    """All that is left of a cluster, and its files at the end and at the time of its snapshot."""

    shape: Shape
    sheet: Path
    machines: list[Machine]
    last_files: Files
    snapshot_files: Files


class Owner:
    """Builds a cluster, changes its files, and notes what they should be."""

    def __init__(self, shape: Shape, place: Path) -> None:
        self.shape, self.place = shape, place
        self.cluster = LocalCluster(place / "local", environment={"DFS_CAPACITY": str(CAPACITY)})
        self.full_nodes = [f"n{number + 1}" for number in range(shape.full_nodes)]
        self.cli = Cli(place)
        self.vault: asyncio.subprocess.Process | None = None  # a local cluster has only full nodes
        self.files: Files = {}
        self.snapshot_files: Files = {}

    async def live(self) -> dict[str, Estate]:
        """Return what the cluster leaves when it is killed, and when it is later stopped cleanly."""
        try:
            await self.set_up()
            await self.start()
            await self.fill()
            await self.change("first")
            for node in self.cluster.nodes():
                await self.cluster.kill(node.name)
            await self.end_vault(signal.SIGKILL)
            killed = self.copy_machines("killed")
            await self.start()
            await self.change("second")
        finally:
            await self.end_vault(signal.SIGTERM)
            await self.cluster.down()
        return {"killed": killed, "stopped": self.copy_machines("stopped")}

    async def set_up(self) -> None:
        await self.cluster.up(self.shape.full_nodes, base_port=draw_base_port())
        if self.shape.has_autolock:
            await self.cluster.down()
            encrypt_stopped_nodes(Path(node.data_dir) for node in self.cluster.nodes())
            await self.cluster.up(self.shape.full_nodes)
        async with await client_of(self.cluster, "n1") as client:
            if self.shape.has_vault:
                invitation = await client.invite("vault")
                options = ("--name", VAULT, "--listen", f"127.0.0.1:{draw_base_port()}", "--capacity", str(CAPACITY))
                await asyncio.to_thread(
                    self.cli.ok, "join", invitation.line, *options, "--data-dir", self.place / VAULT
                )
            for number in range(self.shape.added_disks):
                await client.add_disk(self.place / f"disk{number}", CAPACITY)

    async def start(self) -> None:
        """Start the nodes. They take no snapshot by themselves, because the oracle must know its time."""
        await self.cluster.up(self.shape.full_nodes)
        async with clients_of(self.cluster, *self.full_nodes) as clients:
            for client in clients:
                await client.set_worker("snapshot", "pause")
        if self.shape.has_vault:
            command = self.cli.command("node", "--data-dir", self.place / VAULT)
            with forked():
                self.vault = await asyncio.create_subprocess_exec(
                    *command, stdout=subprocess.PIPE, env=self.cli.environment
                )
            assert b"ready" in await self.vault.stdout.readline()
        for data_dir in self.data_dirs().values():
            for store in store_directories(data_dir):
                await asyncio.to_thread(eventually_sync, (store / reader.READER_NAME).exists)

    async def end_vault(self, signal_number: int) -> None:
        if self.vault is not None:
            self.vault.send_signal(signal_number)
            await self.vault.wait()
            self.vault = None

    def data_dirs(self) -> dict[str, Path]:
        data_dirs = {node.name: Path(node.data_dir) for node in self.cluster.nodes()}
        if self.shape.has_vault:
            data_dirs[VAULT] = self.place / VAULT
        return data_dirs

    async def fill(self) -> None:
        """Store the first files and the snapshot, and wait until a vault has both."""
        async with await client_of(self.cluster, "n1") as client:
            await self.store(client, {f"notes/{number}": NOTE_BYTES for number in range(NOTES)})
            await self.store(client, {f"photos/{number}": PHOTO_BYTES for number in range(PHOTOS)})
            await self.store(client, {"film": FILM_BYTES, "empty": 0})
            await self.store(client, {f"{round_name}/draft": PHOTO_BYTES for round_name in ("first", "second")})
            await self.store(client, {f"{round_name}/junk": NOTE_BYTES for round_name in ("first", "second")})
            number = (await client.take_snapshot()).snapshots[-1].number
            if self.shape.has_vault:
                await eventually(client.health, lambda health: number in health.report.vaults.snapshot_on.values())
        self.snapshot_files = dict(self.files)

    async def change(self, round_name: str) -> None:
        """Add, edit, rename and remove files after the snapshot, and wait until each full node knows it."""
        async with clients_of(self.cluster, *self.full_nodes) as clients:
            client = clients[0]
            await self.store(client, {f"{round_name}/{number}": PHOTO_BYTES for number in range(5)})
            await self.store(client, {f"photos/{number}": PHOTO_BYTES for number in range(PHOTOS // 4)})
            await client.move(f"{round_name}/draft", f"{round_name}/final")
            self.files[f"{round_name}/final"] = self.files.pop(f"{round_name}/draft")
            await client.remove(f"{round_name}/junk")
            del self.files[f"{round_name}/junk"]
            for client in clients:
                assert await keys_of(client) == self.files.keys()

    async def store(self, client: Client, sizes: dict[str, int]) -> None:
        contents = {key: content((key, len(self.files.get(key, ()))), size) for key, size in sizes.items()}
        batch = [SmallFile(key, os.urandom(16), 0, 0, data) for key, data in contents.items() if key != "film"]
        await client.store_files(batch)
        if "film" in contents:
            await client.store("film", contents["film"])
        for key, data in contents.items():
            chunks = frozenset(chunk.address for chunk in (await client.stat(key, chunk_list=True)).chunks)
            self.files[key] = (*self.files.get(key, ()), Version(data, chunks))

    def copy_machines(self, ending: str) -> Estate:
        machines = []
        for name, data_dir in self.data_dirs().items():
            top = self.place / ending / name
            stores = []
            for number, store in enumerate(dict.fromkeys([data_dir, *store_directories(data_dir)])):
                stores.append(shutil.copytree(store, top / f"disk{number}" / store.name, ignore=sockets_in))
            chunks = frozenset(chunks_on_disk(data_dir))
            machines.append(Machine(name, stores, chunks))
        sheet = shutil.copy(self.cluster.root / SHEET_NAME, self.place)
        return Estate(self.shape, Path(sheet), machines, dict(self.files), self.snapshot_files)


def sockets_in(directory: str, names: list[str]) -> list[str]:
    return [name for name in names if Path(directory, name).is_socket()]


def shape(name: str, *arguments, **named):
    """Return a parameter whose tests run on one xdist worker, because each worker would build the cluster again."""
    chosen = Shape(*arguments, **named)
    marks = [pytest.mark.xdist_group(f"reader on {name}")]
    if chosen.has_autolock:
        marks.append(pytest.mark.needs("sqlite3mc", "tmpfs"))
    return pytest.param(chosen, id=name, marks=marks)


SHAPES = [
    shape("one node", 1),
    shape("three and a vault", 3, has_vault=True),
    shape("five", 5),
    shape("several disks", 1, added_disks=2),
    shape("several disks with autolock", 1, added_disks=2, has_autolock=True),
    shape("three with autolock and a vault", 3, has_vault=True, has_autolock=True),
]


@pytest.fixture(scope="module", params=SHAPES)
def estates(request, tmp_path_factory) -> Iterator[dict[str, Estate]]:
    place = tmp_path_factory.mktemp("estate")
    built = asyncio.run(Owner(request.param, place).live())
    for original in (
        place / "local",
        *place.glob(VAULT),
        *place.glob("disk*"),
    ):  # the heir's computer has nothing at these paths
        shutil.rmtree(original)
    yield built
    if not request.session.testsfailed:
        shutil.rmtree(place)


def whole_files(files: Files, chunks: frozenset[str]) -> dict[str, bytes]:
    """The oracle: return the newest version of each file that consists only of `chunks`."""
    whole = {}
    for key, versions in files.items():
        for version in versions:
            if version.chunks <= chunks:
                whole[key] = version.content
    return whole


def files_in(top: Path) -> dict[str, bytes]:
    return {str(path.relative_to(top)): path.read_bytes() for path in top.rglob("*") if path.is_file()}


def state_of(top: Path) -> dict[Path, tuple]:
    """Return all that a program could change below `top`. A directory's times also reveal a temporary file."""
    state = {}
    for path in (top, *top.rglob("*")):
        facts = path.lstat()
        digest = hashlib.sha256(path.read_bytes()).digest() if stat.S_ISREG(facts.st_mode) else None
        state[path] = (facts.st_mode, facts.st_mtime_ns, facts.st_ctime_ns, digest)
    return state


@dataclass(frozen=True)
class Reading:
    exit_code: int
    output: str
    files: dict[str, bytes] = field(repr=False)


def read(stores: list[Path], estate: Estate, destination: Path) -> Reading:
    """Run the reader that lies in the first store, and assert that it changes nothing on the disk of any store."""
    before = [state_of(store.parent) for store in stores]
    command = [sys.executable, stores[0] / reader.READER_NAME, *stores, "--sheet", estate.sheet, "--to", destination]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert "Traceback" not in done.stdout, done.stdout
    assert [state_of(store.parent) for store in stores] == before
    return Reading(done.returncode, done.stdout, files_in(destination))


def assert_has_whole_files(reading: Reading, files: Files, chunks: frozenset[str]) -> None:
    expected = whole_files(files, chunks)
    wrong = sorted(key for key in expected.keys() | reading.files.keys() if expected.get(key) != reading.files.get(key))
    assert not wrong, f"{len(reading.files)} files were written, and {len(expected)} are whole:\n{reading.output}"
    assert f"{len(expected):,} of {len(files):,} files written" in reading.output
    assert set(re.findall(r"(?m)^lost: (\S+):", reading.output)) == files.keys() - expected.keys()
    is_complete = all(versions[-1].chunks <= chunks for versions in files.values())
    assert reading.exit_code == (0 if is_complete else 1), reading.output


def assert_names_other_disks(reading: Reading, machine: Machine, estate: Estate) -> None:
    advice = reading.output.partition("What is missing may be on:")[2]
    assert "dfs-core recovery files" in advice, reading.output
    assert "one disk of several holds few large files whole" in reading.output
    others = {other.name for other in estate.machines if other is not machine}
    assert set(re.findall(r"named '(\w+)'", advice)) == others, advice


@pytest.mark.sampled
@pytest.mark.parametrize("ending", ["killed", "stopped"])
def test_each_machine_gives_the_files_that_lie_whole_on_it(estates, ending, tmp_path):
    estate = estates[ending]
    for machine in estate.machines:
        reading = read(machine.stores, estate, tmp_path / machine.name)
        files = estate.snapshot_files if machine.name == VAULT else estate.last_files
        assert_has_whole_files(reading, files, machine.chunks)
        if reading.exit_code:
            assert_names_other_disks(reading, machine, estate)


@pytest.mark.sampled
def test_the_advice_to_add_the_other_disks_leads_to_all_files(estates, tmp_path):
    estate = estates["killed"]
    stores = [store for machine in estate.machines for store in machine.stores]
    read(estate.machines[0].stores[:1], estate, tmp_path)
    reading = read(stores[::-1], estate, tmp_path)
    current = {key: data for key, data in reading.files.items() if "~" not in key}  # outdated ones were set aside
    assert current == {key: versions[-1].content for key, versions in estate.last_files.items()}
    assert reading.exit_code == 0, reading.output


def test_dfs_itself_gets_the_same_files_from_one_machine(estates, tmp_path):
    """This confirms the oracle with a second program."""
    estate = estates["stopped"]
    machine = estate.machines[0]
    sources = [word for store in machine.stores for word in ("--from", store)]
    rebooted = Cli(tmp_path, {"DFS_KEY_MEMORY": str(tmp_path)})
    done = rebooted.run("recovery", "files", estate.sheet, *sources, "--at", "2100-01-01", "--to", tmp_path / "back")
    current_versions = {key: versions[-1:] for key, versions in estate.last_files.items()}
    expected = whole_files(current_versions, machine.chunks)
    written = files_in(tmp_path / "back")
    assert [key for key in expected if written.get(key) != expected[key]] == [], done.stderr.decode()
