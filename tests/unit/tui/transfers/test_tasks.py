"""Running uploads and downloads: slots, pauses and failures."""

import asyncio
import stat
from pathlib import Path

import pytest

from dfs_core.client import (
    Cancelled,
    ChunkCorrupt,
    ChunkNotFound,
    DfsError,
    FileUnusable,
    IfExists,
    IntegrityError,
    KeyNotFound,
    NoMajority,
    NotEnoughCopies,
    OutcomeUnknown,
    PeerUnreachable,
    Problem,
    StoreFull,
    VersionNotFound,
)
from dfs_core.client import Found as FoundFile
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.progress.error_text import plain_message
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.problems.advice import Explanation
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.shared_value_types import TransferState
from dfs_tui.cluster.source import SystemClock, with_names
from dfs_tui.transfers.download import retrieve_line
from dfs_tui.transfers.pause_gate import PauseGate
from dfs_tui.transfers.progress import DOWNLOAD_ADVICE, UPLOAD_ADVICE, hint_for, with_hint
from dfs_tui.transfers.state import DownloadRequest, UploadRequest
from dfs_tui.transfers.upload import store_line
from dfs_tui.transfers.upload_plan import PlannedUpload
from tests.support.virtual_time import advance_until, settle
from tests.unit.tui.values import entry_of
from tests.unit.tui.worlds import RealSource, tracker_of


def test_a_transfer_is_described_as_its_command():
    one = UploadRequest(PlannedUpload(("/d/a b",), "x/y", "x/y", frozenset({"x/y"})), "/d/a b")
    assert store_line(one) == "dfs-core put '/d/a b' --key x/y"
    home = str(Path.home())
    many = UploadRequest(PlannedUpload((f"{home}/d",)), f"{home}/d")
    assert store_line(many) == "dfs-core put -r ~/d"
    assert store_line(UploadRequest(PlannedUpload(("/a", "/disk/b")), "")) == "dfs-core put -r /a /disk/b --prefix /"
    some = UploadRequest(
        PlannedUpload((f"{home}/d",), "x/"), f"{home}/d", "x/", Excluded(("*.tmp", "!a b"), caches=True)
    )
    assert store_line(some) == "dfs-core put -r ~/d --prefix x --exclude '*.tmp' --exclude '!a b' --exclude-caches"
    assert retrieve_line(DownloadRequest("a b", 1, "/x/")) == "dfs-core get 'a b' -o /x/ --if-exists number"
    older = DownloadRequest("a", 1, "/x", version=4, if_exists=IfExists.REPLACE)
    assert retrieve_line(older) == "dfs-core get a -o /x --version 4 --if-exists replace"


async def test_an_existing_file_is_kept_skipped_or_replaced(world, tmp_path):
    bridge, out = Bridge(RealSource(world.client), SystemClock()), tmp_path / "x.md"
    await world.put("x.md", data=b"hello")
    out.write_text("mine")
    for if_exists, written, state in (
        (IfExists.NUMBER, tmp_path / "x-2.md", TransferState.DONE),
        (IfExists.SKIP, out, TransferState.SKIPPED),
        (IfExists.REPLACE, out, TransferState.DONE),
    ):
        assert out.read_text() == "mine"
        wanted = DownloadRequest(world.key("x.md"), 5, f"{tmp_path}/", if_exists=if_exists)
        assert await bridge.own_transfers.retrieve(wanted) == str(written)
        bridge.pump()
        assert [*bridge.transfers.values()][-1].state is state
    assert out.read_text() == (tmp_path / "x-2.md").read_text() == "hello"
    assert [*bridge.log.lines.values()][-1].text.endswith("replacing the existing file")


@pytest.mark.parametrize("name", ["link/sub/a", "link/sub/"])
@pytest.mark.parametrize("is_from_cluster", [True, False])
async def test_a_download_follows_only_the_users_own_symlinks(world, tmp_path, name, is_from_cluster):
    bridge, mine = Bridge(RealSource(world.client), SystemClock()), tmp_path / "private/sub/a"
    mine.parent.mkdir(parents=True)
    mine.write_text("mine")
    await world.put("link/sub/a", data=b"theirs")
    if is_from_cluster:
        await world.client.store(world.key("link"), b"private", mode=stat.S_IFLNK | 0o777)
        await bridge.own_transfers.retrieve(DownloadRequest(world.key("link"), 7, f"{tmp_path}/"))
    else:
        (tmp_path / "link").symlink_to("private")
    place = f"{(tmp_path / name).parent}/"
    wanted = DownloadRequest(world.key(name), 6, place, base=f"{tmp_path}/", if_exists=IfExists.REPLACE)
    await bridge.own_transfers.retrieve(wanted)
    bridge.pump()
    assert mine.read_text() == ("mine" if is_from_cluster else "theirs")
    assert ("link: is a symlink that came from the cluster" in bridge.log.text) == is_from_cluster


async def test_a_folder_is_retrieved_also_by_a_dashboard_that_only_reads(world, tmp_path):
    await world.put("pics/a", "pics/sub/b", data=b"hello")
    await world.put("pics/large", data=bytes(9 << 20))
    bridge = Bridge(RealSource(world.client), SystemClock(), read_only=True)
    keys = frozenset(world.key(name) for name in ("pics/a", "pics/sub/b", "pics/large"))
    assert await bridge.own_transfers.retrieve(DownloadRequest(world.key("pics/"), 10, f"{tmp_path}/", keys=keys))
    assert (tmp_path / "pics/sub/b").read_bytes() == b"hello"
    assert (tmp_path / "pics/large").stat().st_size == 9 << 20
    bridge.pump()
    (done,) = bridge.transfers.values()
    assert (done.state, done.files_done) == (TransferState.DONE, 3)


async def test_a_folder_that_cannot_be_retrieved_whole_names_the_file_that_is_missing(world, tmp_path):
    await world.put("pics/a", "pics/b", "pics/c")
    (tmp_path / "pics" / "b" / "in the way").mkdir(parents=True)
    bridge = Bridge(RealSource(world.client), SystemClock())
    assert not await bridge.own_transfers.retrieve(
        DownloadRequest(world.key("pics/"), 3, f"{tmp_path}/", if_exists=IfExists.REPLACE)
    )
    bridge.pump()
    said = [*bridge.log.lines.values()][-1].text
    assert f"pics/ was not fully retrieved: 2 of 3 files were retrieved. {world.key('pics/b')}: " in said


async def test_a_file_that_cannot_be_retrieved_says_why_and_what_to_do(world, tmp_path):
    bridge = Bridge(RealSource(world.client), SystemClock())
    assert not await bridge.own_transfers.retrieve(DownloadRequest("nothing", 5, f"{tmp_path}/"))
    bridge.pump()
    (failed,) = bridge.transfers.values()
    assert failed.text.startswith("no such key: 'nothing'")
    assert failed.text.endswith("The file has been removed. Nothing was written")


async def test_upload_progress_counts_files_and_never_decreases(tmp_path):
    (tmp_path / "a").write_bytes(bytes(10))
    facts = (tmp_path / "a").stat()
    told, job = [], RunningJob()
    job.on_progress = lambda: told.append((job.bytes_done, job.files_done, job.bytes_complete, job.current))
    tally = tracker_of(tmp_path, job=job)
    await tally.begin()
    tally.moved(10)
    tally.stored(FoundFile("/d/a", "a", facts), entry_of("a", 1, 10, 0.0))
    assert told[-1][3] == "a", "a file of a batch is reported only when it is done"
    tally.started("b")
    tally.started("c")
    tally.moved(7)
    assert told[-1][3] == "b"
    tally.failed(Problem("/d/c", DfsError("unreadable"), "c"))
    assert tally.failures == {"c": "unreadable"}
    await tally.begin()  # a pause, or a lost link: what was in the middle is counted again
    assert tally.failures == {}
    tally.moved(5)
    assert told[-1][:3] == (17, 1, 10)
    tally.moved(5)
    tally.unchanged(FoundFile("/d/b", "b", facts), entry_of("b", 1, 10, 0.0))
    assert told[-1][:3] == (20, 2, 20)
    assert job.files_unchanged == 1


async def test_a_paused_transfer_lets_others_run():
    turns, gate, end, begun = asyncio.Semaphore(1), PauseGate(), asyncio.Event(), asyncio.Event()

    async def move() -> None:
        async with turns:
            begun.set()
            await end.wait()

    running = asyncio.create_task(gate.run_unpaused(move))
    await begun.wait()
    gate.pause()
    async with asyncio.timeout(5), turns:
        assert not running.done()
    gate.resume()
    end.set()
    async with asyncio.timeout(5):
        await running


async def test_a_paused_transfer_can_be_cancelled():
    gate = PauseGate()
    gate.pause()

    async def act() -> None:
        raise AssertionError("nothing begins while paused")

    running = asyncio.create_task(gate.run_unpaused(act))
    await settle()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running


async def test_a_transfer_resumed_before_its_pause_took_effect_is_restarted():
    gate, begun, end = PauseGate(), list[int](), asyncio.Event()

    async def act() -> None:
        begun.append(1)
        await end.wait()

    running = asyncio.create_task(gate.run_unpaused(act))
    await advance_until(lambda: len(begun) == 1)
    gate.pause()
    gate.resume()
    end.set()
    await running
    assert len(begun) == 2


ID, CHUNK = "ab" * 32, "cd" * 32


@pytest.mark.parametrize(
    ("advice", "error", "said"),
    [
        (
            UPLOAD_ADVICE,
            NotEnoughCopies(2, 1, {ID: "Connection refused"}),
            ("1 of 2", "n2: Connection refused", "health' says, then try again. R in Transfers (5) retries"),
        ),
        (
            UPLOAD_ADVICE,
            NoMajority([ID]),
            ("unreachable: n2", "R in Transfers (5) retries, and sends only what is missing"),
        ),
        (UPLOAD_ADVICE, StoreFull("/data is full"), ("/data is full", "R in Transfers (5) retries, and sends")),
        (
            UPLOAD_ADVICE,
            PeerUnreachable(ID, "the link broke"),
            ("n2: the link broke", "R in Transfers (5) retries, and sends"),
        ),
        (
            UPLOAD_ADVICE,
            FileUnusable("/a.raw", "Permission denied"),
            ("/a.raw: Permission denied", "once the cause is fixed"),
        ),
        (UPLOAD_ADVICE, OutcomeUnknown("00ff"), ("not known", "Check in Files")),
        (UPLOAD_ADVICE, Cancelled("somebody else cancelled it"), ("somebody else cancelled it",)),
        (DOWNLOAD_ADVICE, KeyNotFound("a"), ("'a'", "has been removed", "Nothing was written")),
        (DOWNLOAD_ADVICE, VersionNotFound("a", 3), ("no version 3", "H on the file in Files (4) lists")),
        (
            DOWNLOAD_ADVICE,
            ChunkCorrupt(CHUNK, f"every node ({ID[:12]})"),
            ("some data is damaged", "(n2)", "Nothing was"),
        ),
        (DOWNLOAD_ADVICE, ChunkNotFound(CHUNK), ("any reachable node", "H in Files (4) lists older")),
        (DOWNLOAD_ADVICE, IntegrityError("it does not hash to b3"), ("does not hash", "R in Transfers (5) retries")),
        (
            DOWNLOAD_ADVICE,
            FileUnusable("/dl", "Read-only file system"),
            ("/dl: Read-only", "another destination (r)"),
        ),
        (
            DOWNLOAD_ADVICE,
            PeerUnreachable(ID, Explanation(f"chunk {CHUNK[:12]} is missing", summary="some data is missing")),
            ("n2", "Downloaded data is kept"),
        ),
    ],
)
def test_a_failure_names_the_node_but_no_chunk_and_says_what_to_do(advice, error, said):
    text = with_hint(with_names(plain_message(error), {ID: "n2"}), hint_for(error, advice))
    assert all(words in text for words in said), text
    assert CHUNK[:12] not in text and "chunk" not in text
