"""--limit-rate counts the content of every kind of transfer. `test_transfer_limits.py` tests the pace."""

import asyncio
import os
from itertools import pairwise

import pytest
import pytest_asyncio

from dfs_core.client import Client
from dfs_core.client.transfers.rate_limit import limited_rate
from dfs_core.limits import KIB, MIB
from dfs_core.local import folder_service
from dfs_core.server.creation.cluster_join import join
from dfs_core.sync.service.config import load_folders
from dfs_core.util.bandwidth import Bandwidth

pytestmark = pytest.mark.asyncio(loop_scope="module")
RATE = 2 * MIB


@pytest.fixture
def turns(monkeypatch):
    """The bytes for which transfers have asked the limit. They do not wait."""
    asked = []

    async def acquire(bandwidth, count):
        if bandwidth.limit == RATE:
            asked.append(count)

    monkeypatch.setattr(Bandwidth, "acquire", acquire)
    return asked


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def remote(world_of_file):
    await world_of_file.use_large_chunks()
    line = (await world_of_file.client.invite("operator", 600)).line
    await asyncio.to_thread(join, line, world_of_file.place / "laptop", name="laptop")
    listen = str(world_of_file.node.ready_line["listen"])
    return "--connect", listen, "--operator-dir", str(world_of_file.place / "laptop")


@pytest.mark.slow
@pytest.mark.parametrize("is_remote", [False, True])
@pytest.mark.parametrize(
    ("up", "down"),
    [("put -r {source} --key {key}", "get -r {key} -o {copy}"), ("sync {source} {key}", "sync --down {copy} {key}")],
)
async def test_all_content_waits_for_its_turn_in_small_parts(at, world, remote, turns, tmp_path, is_remote, up, down):
    files = {f"{size}-{number}": os.urandom(size) for size in (KIB, 200 * KIB) for number in range(5)}
    files |= {"large": os.urandom(2 * MIB), "compressible": os.urandom(8) * (MIB // 4)}
    names = {"source": tmp_path / "source", "copy": tmp_path / "copy", "key": world.key("k")}
    names["source"].mkdir()
    for name, content in files.items():
        (names["source"] / name).write_bytes(content)
    for command in (up, down):
        turns.clear()
        words = [word.format(**names) for word in command.split()]
        assert (await at(*words, "--limit-rate", "2M", *(remote if is_remote else ()))).code == 0
        assert sum(turns) == pytest.approx(sum(map(len, files.values())), abs=KIB)
        assert max(turns) <= RATE / 4
    assert {path.name: path.read_bytes() for path in names["copy"].iterdir()} == files


@pytest.mark.parametrize("is_remote", [False, True])
async def test_a_limited_transfer_reports_its_progress_several_times_a_second(
    world, remote, turns, tmp_path, is_remote
):
    (tmp_path / "a").write_bytes(os.urandom(RATE))
    up, down = [0], [0]
    async with Client.connect_tls(remote[3], remote[1]) if is_remote else Client.connect(world.control) as client:
        with limited_rate(RATE):
            await client.store_path(tmp_path / "a", world.key("a"), progress=up.append)
            await client.retrieve_path(world.key("a"), tmp_path / "b", progress=down.append)
    for totals in (up, down):
        assert totals[-1] == RATE and all(0 <= after - before <= RATE / 4 for before, after in pairwise(totals))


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
