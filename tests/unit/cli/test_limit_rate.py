"""--limit-rate holds on the wire for every kind of transfer, and orders the files."""

import asyncio
import os
import time
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
import pytest_asyncio

from dfs_core.client import Client
from dfs_core.client.transfers.download import Retrieval
from dfs_core.client.transfers.rate_limit import limited_rate
from dfs_core.limits import KIB, MIB, STREAM_STALL_S
from dfs_core.local import folder_service
from dfs_core.server.creation.cluster_join import join
from dfs_core.sync.service.config import NodeTarget, load_folders
from dfs_core.transport.exchange import Exchange
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.support.weak_link import weak_link

pytestmark = pytest.mark.asyncio(loop_scope="module")
RATE = 2 * MIB
SLOW = 200 * KIB
SAMPLES_PER_S = 8
# In the order of their names, the large files come first, and are more than a folder's transfer takes on at once.
LARGE = [f"large-{number:02}" for number in range(18)]
SIZES = dict.fromkeys(LARGE, SLOW) | {"medium": SLOW // 2} | {f"small-{number}": 10 * KIB for number in range(30)}


class Line:
    """A laptop's line to the node. It records how many bytes have passed, and when each file of `arrived` appeared."""

    def __init__(self, relay, operator_dir):
        self.relay, self.operator_dir, self.address = relay, str(operator_dir), relay.url.removeprefix("http://")
        self.options = "--connect", self.address, "--operator-dir", self.operator_dir
        self.totals, self.arrivals = [], {}

    def connect(self):
        return Client.connect_tls(self.operator_dir, self.address)

    @asynccontextmanager
    async def watched(self, arrived=None):
        async def sample():
            self.totals.append(self.relay.sent + self.relay.received)
            for name in await arrived() if arrived else ():
                self.arrivals.setdefault(name, len(self.totals) / SAMPLES_PER_S)

        async def keep_sampling():
            while True:
                await asyncio.sleep(1 / SAMPLES_PER_S)
                await sample()

        self.totals, self.arrivals = [], {}
        await sample()
        sampling = asyncio.create_task(keep_sampling())
        try:
            yield
        finally:
            sampling.cancel()
        await sample()

    def seconds(self):
        """Return the bytes of the second that begins at each sample."""
        last = len(self.totals) - 1
        return [self.totals[min(at + SAMPLES_PER_S, last)] - total for at, total in enumerate(self.totals)]

    def check_limit(self, rate):
        """A batch may add a quarter of a second, and the handshake and the listing are not limited."""
        assert max(self.seconds()) <= 1.5 * rate


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def line(world_of_file):
    await world_of_file.use_large_chunks()
    invitation = (await world_of_file.client.invite("operator", 600)).line
    await asyncio.to_thread(join, invitation, world_of_file.place / "laptop", name="laptop")
    async with weak_link(f"tcp://{world_of_file.node.ready_line['listen']}") as relay:
        yield Line(relay, world_of_file.place / "laptop")


def write_files(folder, sizes):
    folder.mkdir(exist_ok=True)
    for name, size in sizes.items():
        (folder / name).write_bytes(os.urandom(size))


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def names_in(place, world):
    """Return a function that lists the files of a directory, or those of the stored folder `k` if `place` is None."""

    async def names():
        if place is None:
            return [name.removeprefix("k/") for name in await world.names()]
        return [path.name for path in place.glob("[!.]*")]

    return names


@pytest.mark.slow
@pytest.mark.parametrize(
    ("up", "down"),
    [("put -r {source} --key {key}", "get -r {key} -o {copy}"), ("sync {source} {key}", "sync --down {copy} {key}")],
)
async def test_a_folder_arrives_file_by_file_at_the_limit(at, world, line, tmp_path, up, down):
    names = {"source": tmp_path / "source", "copy": tmp_path / "copy", "key": world.key("k")}
    write_files(names["source"], SIZES)
    for command, target in ((up, None), (down, names["copy"])):
        async with line.watched(names_in(target, world)):
            words = [word.format(**names) for word in command.split()]
            assert (await at(*words, "--limit-rate", "200K", *line.options)).code == 0
        line.check_limit(SLOW)
        assert sorted(line.seconds())[len(line.totals) // 4] > 0.85 * SLOW, "the limit is used"
        large = sorted(line.arrivals[name] for name in LARGE)
        assert all(line.arrivals[name] < large[2] for name in SIZES.keys() - LARGE)
        assert min(after - before for before, after in pairwise(large[2:])) >= 0.5
    assert contents(names["copy"]) == contents(names["source"])


@pytest.mark.slow
@pytest.mark.parametrize("is_upload", [True, False])
async def test_a_later_file_passes_the_large_ones_of_a_synced_folder(world, line, tmp_path, is_upload):
    async def add(sizes):
        write_files(folder if is_upload else tmp_path / "other", sizes)
        for name in () if is_upload else sizes:
            await world.client.store_path(tmp_path / "other" / name, world.key(f"k/{name}"))

    machine, folder = Machine(world, tmp_path / "list"), tmp_path / "folder"
    machine.add(folder, limit_rate=SLOW, reach=NodeTarget(connect=line.address, operator_dir=line.operator_dir))
    arrived = names_in(None if is_upload else folder, world)
    async with machine.running(lambda state: state.state == "same"), line.watched(arrived):
        await add({"film-1": 10 * SLOW, "film-2": 10 * SLOW})
        await advance(4)
        await add({"note": KIB, "photo": 5 * SLOW // 2})
        await advance_until(lambda: len(line.arrivals) == 4)
    line.check_limit(SLOW)
    first, second = sorted(line.arrivals[name] for name in ("film-1", "film-2"))
    assert line.arrivals["note"] < line.arrivals["photo"] < first < second - 8


@pytest.mark.slow
async def test_the_limit_holds_for_tiny_files_and_for_the_signatures_of_deltas(world, line, tmp_path):
    rate, key, content = 10 * KIB, world.key("a"), os.urandom(8 * MIB)
    edited = content[: 4 * MIB] + os.urandom(2 * rate) + content[4 * MIB :]
    await world.client.store(key, content)
    (tmp_path / "old").write_bytes(content)
    (tmp_path / "new").write_bytes(edited)
    async with line.connect() as client, line.watched():
        with limited_rate(rate):
            await client.store_path(tmp_path / "new", key)
            await client.retrieve_path(key, tmp_path / "old")
            await asyncio.gather(*(client.store(world.key(f"tiny-{number}"), b"x") for number in range(120)))
    line.check_limit(rate)
    assert (tmp_path / "old").read_bytes() == edited and line.totals[-1] - line.totals[0] < 20 * rate


@pytest.mark.parametrize("is_remote", [False, True])
@pytest.mark.parametrize("repeats", [1, 1000])
async def test_the_limit_counts_content_and_the_progress_follows_it(world, line, tmp_path, is_remote, repeats):
    (tmp_path / "a").write_bytes(os.urandom(2 * RATE // repeats) * repeats)
    async with line.connect() if is_remote else Client.connect(world.control) as client:
        for transfer, source, target in (
            (client.store_path, tmp_path / "a", world.key("a")),
            (client.retrieve_path, world.key("a"), tmp_path / "b"),
        ):
            reports = [(time.monotonic(), 0)]
            with limited_rate(RATE // 2):
                await transfer(source, target, progress=lambda done, to=reports: to.append((time.monotonic(), done)))
            assert 3.7 < reports[-1][0] - reports[0][0] < 4.3  # in virtual time
            assert all(after - before < 1.3 for (before, _), (after, _) in pairwise(reports))


@pytest.mark.slow
async def test_a_download_goes_on_after_its_reader_has_paused_for_long(world, line, monkeypatch):
    content, written, read_into = os.urandom(SLOW), [], Retrieval.read_into
    pauses = [0, 2 * STREAM_STALL_S + 5]

    async def read_late(retrieval, buffer):  # a `write` that blocked would also stop the node
        await asyncio.sleep(pauses.pop(0) if pauses else 0)
        return await read_into(retrieval, buffer)

    def write(block):
        written.append(bytes(block))
        return len(block)

    monkeypatch.setattr(Retrieval, "read_into", read_late)
    await world.client.store(world.key("a"), content)
    async with line.connect() as client:
        with limited_rate(SLOW):
            await client.retrieve_into(world.key("a"), write)
    assert b"".join(written) == content


async def test_a_node_that_ignores_the_rate_is_read_at_the_limit(world, line, monkeypatch):
    monkeypatch.setattr(Exchange, "give_up_credit", lambda exchange: None)  # as 0.18.0
    await world.client.store(world.key("a"), content := os.urandom(2 * RATE))
    async with line.connect() as client, line.watched():
        with limited_rate(RATE):
            assert await client.retrieve(world.key("a")) == content
    assert len(line.totals) >= 1.8 * SAMPLES_PER_S


async def test_adding_a_folder_again_changes_only_a_limit_that_it_names(at, world, tmp_path, monkeypatch):
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")
    (tmp_path / "d").mkdir()
    first = world.key("d"), "--limit-rate", "2M"
    for words, limit in [(first, RATE), (("--exclude", "x"), RATE), (("--limit-rate", "0"), 0)]:
        assert (await at("folder", "add", str(tmp_path / "d"), *words)).code == 0
        assert [folder.limit_rate for folder in load_folders()] == [limit]


@pytest.mark.parametrize("rate", ["500", "fast", "-1M", "1Mbit"])
async def test_a_mistyped_rate_is_refused_with_an_example(at, rate):
    result = await at("get", "a", "--limit-rate", rate)
    assert result.code == 2 and "500K or 2M" in result.err


@pytest.mark.parametrize("rate", ["2Mb/s", "2mb", "2 Mbps"])
async def test_a_rate_that_may_mean_bits_is_refused_with_both_meanings(at, rate):
    result = await at("get", "a", "--limit-rate", rate)
    assert result.code == 2 and "write 2M for megabytes per second, or 244K for megabits" in result.err
