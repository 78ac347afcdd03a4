"""`--queue`: an upload that cannot run now is queued, reported as queued, and retried later."""

import asyncio
import errno
import fcntl
import json
import os
import shutil
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from dfs_core.cli.commands import queue_uploads
from dfs_core.cli.main import main
from dfs_core.cli.run import INTERRUPTED, QUEUED
from dfs_core.disk import mounts
from dfs_core.server import process
from tests.support.virtual_time import advance_until

do = partial(asyncio.to_thread, main)  # while a node answers in this thread


def interrupt(pause_s: float) -> None:
    """Ctrl-C as soon as the sender has tried everything."""
    if pause_s:
        raise KeyboardInterrupt


@pytest.fixture
def started(tmp_path, monkeypatch):
    """No node runs. The commands that would run in the background are only noted. Sending ends when it would wait."""
    found = []
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "home"))
    for name in ("DFS_DATA_DIR", "DFS_CONNECT"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    start = queue_uploads.subprocess.Popen

    def popen(words, **options):
        return found.append(words) if words[-2:] == ["queue", "send"] else start(words, **options)

    monkeypatch.setattr(queue_uploads.subprocess, "Popen", popen)
    monkeypatch.setattr(queue_uploads.time, "sleep", interrupt)
    (tmp_path / "tea.txt").write_text("tea")
    return found


def listed(capsys):
    capsys.readouterr()
    assert main(["queue", "--json"]) == 0
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()]


def test_an_upload_without_a_cluster_is_queued_once_and_not_reported_as_stored(started, capsys):
    assert main(["store", "tea.txt"]) == 13
    assert not started
    for said in ("queued, not stored yet", "queued already, not stored yet"):
        assert main(["store", "tea.txt", "--queue"]) == QUEUED
        shown = capsys.readouterr()
        assert said in shown.err and not shown.out
    assert started[0][-2:] == ["queue", "send"]
    (job,) = listed(capsys)
    assert (job["words"], job["state"]) == (["store", "tea.txt"], "waits")


def test_each_command_is_tried_until_it_ends_whatever_the_others_do(started, tmp_path, monkeypatch, capsys):
    """The first one wants more copies than there are nodes."""
    for name in ("big.iso", "gone.txt"):
        (tmp_path / name).write_text(name)
    for name in ("big.iso", "tea.txt", "gone.txt"):
        main(["store", name, "--queue"])
    ends = {"big.iso": [6, 6, 6, 6], "tea.txt": [7, -9, 0], "gone.txt": [5]}
    ran = []

    def run(words, *, cwd, **_):
        ran.append(cwd)
        return queue_uploads.subprocess.CompletedProcess(words, ends[words[-1]].pop(0), b"", b"dfs-core: because")

    def pause(pause_s: float) -> None:
        if not ends["tea.txt"]:
            interrupt(pause_s)

    monkeypatch.setattr(queue_uploads.subprocess, "run", run)
    monkeypatch.setattr(queue_uploads.time, "sleep", pause)
    assert main(["queue", "send"]) == INTERRUPTED
    assert set(ran) == {str(tmp_path)}
    waiting, stored, failed = listed(capsys)
    assert (waiting["state"], waiting["text"]) == ("waits", "because")
    assert (stored["state"], failed["state"], failed["text"]) == ("stored", "failed", "because")
    assert main(["queue", "remove", failed["id"]]) == 0
    assert len(listed(capsys)) == 2


def test_a_refused_job_is_retried_with_backoff_and_reported(started, monkeypatch, capsys):
    """Each attempt may send the complete file again."""
    now_s, tried_s = 1.8e9, list[float]()

    def run(words, **_):
        tried_s.append(now_s)
        return queue_uploads.subprocess.CompletedProcess(
            words, 6, b"", b"dfs-core: 2 of 3 required copies could be made"
        )

    def sleep(pause_s: float) -> None:
        nonlocal now_s
        now_s += pause_s
        if now_s > 1.8e9 + 86_400:
            raise KeyboardInterrupt

    monkeypatch.setattr(queue_uploads.time, "time", lambda: now_s)
    monkeypatch.setattr(queue_uploads.time, "sleep", sleep)
    monkeypatch.setattr(queue_uploads.subprocess, "run", run)
    words = ["store", "tea.txt", "--min-copies", "3", "--queue"]
    assert main(words) == QUEUED
    assert main(["queue", "send"]) == INTERRUPTED
    pauses_s = [later - before for before, later in pairwise(tried_s)]
    assert pauses_s == sorted(pauses_s) and pauses_s[0] < 60
    assert 3600 <= pauses_s[-1] <= 3660, "a node may have been added"

    (job,) = listed(capsys)
    drop = f"'dfs-core queue remove {job['id']}'"
    assert main(["queue"]) == 0
    said = capsys.readouterr().err
    assert "2 of 3 required copies" in said and drop in said
    assert main(["doctor", "--json"]) == 1, "no node runs"
    (found,) = [each for each in map(json.loads, capsys.readouterr().out.splitlines()) if each["check"] == "queue"]
    assert "store tea.txt --min-copies 3" in found["text"] and "2 of 3" in found["text"] and drop in found["advice"]

    count = len(tried_s)
    assert main(words) == QUEUED
    now_s = 1.8e9 + 86_400  # `sleep` ends it
    assert main(["queue", "send"]) == INTERRUPTED
    assert len(tried_s) == count + 1, "a user who repeats it may have added a node"


def test_of_two_files_for_one_key_the_newer_one_is_stored_last(started, tmp_path, monkeypatch):
    for day in ("monday", "tuesday"):
        (tmp_path / day).write_text(day)
        main(["store", day, "--key", "export", "--queue"])
    ends, ran = iter((8, 0, 0)), []

    def run(words, **_):
        ran.append(words[-3])
        return queue_uploads.subprocess.CompletedProcess(words, next(ends), b"", b"")

    monkeypatch.setattr(queue_uploads.subprocess, "run", run)
    monkeypatch.setattr(queue_uploads.time, "sleep", lambda _: None)
    assert main(["queue", "send"]) == 0
    assert ran == ["monday", "monday", "tuesday"]


def test_a_job_that_is_queued_again_while_running_is_rerun(started, monkeypatch):
    """The file may have been read before it was changed."""
    main(["store", "tea.txt", "--queue"])
    ran = []

    def run(words, **_):
        ran.append(words)
        if len(ran) == 1:
            main(["store", "tea.txt", "--queue"])
        return queue_uploads.subprocess.CompletedProcess(words, 0, b"", b"")

    monkeypatch.setattr(queue_uploads.subprocess, "run", run)
    monkeypatch.setattr(queue_uploads.time, "sleep", lambda _: None)
    assert main(["queue", "send"]) == 0
    assert len(ran) == 2


class Cards:
    """A memory card reader at `folder`. `insert` puts another card in; None: there is none."""

    def __init__(self, place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder, self._table, self._disk = place / "card", place / "mountinfo", place / "sdb1"
        self._uuids = place / "by-uuid"
        self._uuids.mkdir()
        self._disk.touch()
        monkeypatch.setattr(mounts, "TABLE", self._table)
        monkeypatch.setattr(mounts, "UUIDS", self._uuids)
        self.insert(None)

    def insert(self, uuid: str | None) -> None:
        for path in (self.folder, *self._uuids.iterdir()):
            shutil.rmtree(path, ignore_errors=True) if path.is_dir() else path.unlink(missing_ok=True)
        self.folder.mkdir()
        table = "1 0 8:1 / / rw - ext4 /dev/root rw\n"
        if uuid:
            (self._uuids / uuid).symlink_to(self._disk)
            (self.folder / f"{uuid}.jpg").write_text(uuid)
            table += f"2 1 8:17 / {self.folder} rw - vfat {self._disk} rw\n"
        self._table.write_text(table)


async def test_a_job_only_counts_as_stored_if_its_card_was_mounted(started, tmp_path, world, monkeypatch, capsys):
    cards = Cards(tmp_path, monkeypatch)
    words = ["store", "-r", str(cards.folder), "--queue"]
    for uuid in ("A", "B"):
        cards.insert(uuid)
        assert await do(words) == QUEUED
    runs(world, tmp_path / "home/node")
    for inserted, states in ((None, ["waits", "waits"]), ("B", ["waits", "stored"]), ("A", ["stored", "stored"])):
        cards.insert(inserted)
        assert await do(["queue", "send"]) == (INTERRUPTED if "waits" in states else 0)
        jobs = await asyncio.to_thread(listed, capsys)
        assert [job["state"] for job in jobs] == states
        assert ("waiting for the disk" in jobs[0]["text"]) == (states[0] == "waits")
    assert {"card/A.jpg", "card/B.jpg"} <= set(await stored(world))


@pytest.mark.parametrize(
    ("first", "then", "state"),
    [
        ("store -r card", "store -r other/card", "stored"),
        ("store card/A.jpg --key photo", "store tea.txt --key photo", "waits"),
        ("sync card card --delete", "sync other/card card --delete", "waits"),
    ],
)
async def test_only_directory_uploads_may_overtake_a_job_with_a_missing_card(
    started, tmp_path, world, monkeypatch, capsys, first, then, state
):
    cards = Cards(tmp_path, monkeypatch)
    cards.insert("A")
    (tmp_path / "other/card").mkdir(parents=True)
    (tmp_path / "other/card/B.jpg").write_text("B")
    for command in (first, then):
        assert await do([*command.split(), "--queue"]) == QUEUED
    cards.insert(None)
    runs(world, tmp_path / "home/node")
    assert await do(["queue", "send"]) == INTERRUPTED
    assert [job["state"] for job in await asyncio.to_thread(listed, capsys)] == ["waits", state]
    assert ("card/B.jpg" in await stored(world)) == (state == "stored")


def test_a_job_does_not_count_as_stored_if_its_card_was_removed_during_the_run(started, tmp_path, monkeypatch, capsys):
    cards = Cards(tmp_path, monkeypatch)
    cards.insert("A")
    assert main(["store", "-r", str(cards.folder), "--queue"]) == QUEUED

    def run(words, **_):
        cards.insert(None)
        return queue_uploads.subprocess.CompletedProcess(words, 0, b"", b"")

    monkeypatch.setattr(queue_uploads.subprocess, "run", run)
    assert main(["queue", "send"]) == INTERRUPTED
    assert [job["state"] for job in listed(capsys)] == ["waits"]


def runs(world, data_dir):
    """Make it look as if the test node ran in this data directory."""
    data_dir.mkdir(parents=True, exist_ok=True)
    (data_dir / "control.path").write_text(str(world.control))


async def stored(world):
    return [entry.key async for entry in world.client.keys("")]


async def test_a_queued_file_is_only_sent_to_its_own_cluster(started, tmp_path, world, monkeypatch, capsys):
    """The office's cluster can be reached first, from the terminal that is set up for it."""
    (tmp_path / "home/node").mkdir(parents=True)
    (tmp_path / "diary.txt").write_text("private")
    assert await do(["store", "diary.txt", "--queue"]) == QUEUED
    assert await do(["store", "tea.txt", "--queue"]) == QUEUED
    monkeypatch.setenv("DFS_DATA_DIR", str(tmp_path / "office"))
    assert await do(["store", "tea.txt", "--queue"]) == QUEUED
    runs(world, tmp_path / "office")
    assert await do(["queue", "send"]) == INTERRUPTED
    assert [job["state"] for job in await asyncio.to_thread(listed, capsys)] == ["waits", "waits", "stored"]
    assert await stored(world) == ["tea.txt"]


async def test_a_job_is_not_sent_to_a_cluster_that_replaced_its_own(started, tmp_path, world, capsys):
    assert await do(["init"]) == 0
    assert await do(["store", "tea.txt", "--queue"]) == QUEUED
    runs(world, tmp_path / "home/node")
    assert await do(["queue", "send"]) == 0
    (job,) = await asyncio.to_thread(listed, capsys)
    assert job["state"] == "failed" and "queued for cluster" in job["text"]
    assert not await stored(world)


@pytest.mark.real_time
async def test_send_does_not_return_while_another_process_has_unfinished_commands(started, tmp_path, world, capsys):
    assert await do(["store", "tea.txt", "--queue"]) == QUEUED
    runs(world, tmp_path / "home/node")
    with (tmp_path / "home/client/queue/lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        sending = asyncio.create_task(do(["queue", "send"]))
        await advance_until(lambda: "another process" in capsys.readouterr().err)
    assert await sending == 0
    assert len(await stored(world)) == 1


async def test_a_name_that_is_not_utf_8_is_queued_and_stored(started, tmp_path, world, run):
    name = os.fsdecode(b"gr\xf6\xdfe.jpg")
    (tmp_path / name).write_text("old photo")
    assert (await asyncio.to_thread(run, "store", name, "--queue")).code == QUEUED
    assert name in (await asyncio.to_thread(run, "queue")).out
    runs(world, tmp_path / "home/node")
    assert (await asyncio.to_thread(run, "queue", "send")).code == 0
    job = json.loads((await asyncio.to_thread(run, "queue", "--json")).out)
    assert (job["words"][-1], job["state"]) == (name, "stored")
    assert len(await stored(world)) == 1


async def test_a_job_queued_by_an_older_release_is_sent(started, tmp_path, world, capsys):
    """As written by 0.5.0."""
    kept = {"id": "1", "words": ["store", "tea.txt"], "folder": str(tmp_path), "queued_ms": 1, "state": "waits"}
    kept |= {"at_ms": 0, "text": "", "environment": {"DFS_HOME": str(tmp_path / "home")}}
    (tmp_path / "home/client/queue").mkdir(parents=True)
    (tmp_path / "home/client/queue/1.json").write_text(json.dumps(kept))
    runs(world, tmp_path / "home/node")
    assert await do(["queue", "send"]) == 0
    assert (await asyncio.to_thread(listed, capsys))[0]["state"] == "stored" and "tea.txt" in await stored(world)


def test_a_node_starts_although_it_cannot_write_to_the_queue(started, tmp_path, monkeypatch, capsys):
    """A system service may only write to the node's data directory."""

    def refuse(path, **_):
        raise OSError(errno.EROFS, "Read-only file system", str(path))

    main(["store", "tea.txt", "--queue"])
    (job,) = (tmp_path / "home/client/queue").glob("*.json")
    old = json.loads(job.read_text()) | {"id": "0", "state": "stored"}
    job.with_name("0.json").write_text(json.dumps(old))
    job.with_name("lock").unlink()
    job.with_name("lock").mkdir()  # cannot be opened to write
    monkeypatch.setattr(Path, "unlink", refuse)
    monkeypatch.setattr(process, "run_node", lambda _: 0)
    assert main(["node"]) == 0
    assert "will not be sent until you run 'dfs-core queue'" in capsys.readouterr().err
    assert len(started) == len(listed(capsys)) == 1


async def test_a_deleted_file_does_not_hold_back_the_others(started, tmp_path, world, capsys):
    (tmp_path / "deleted").touch()
    assert await do(["store", "deleted", "tea.txt", "--queue"]) == QUEUED
    (tmp_path / "deleted").unlink()
    runs(world, tmp_path / "home/node")
    assert await do(["queue", "send"]) == 0
    (job,) = await asyncio.to_thread(listed, capsys)
    assert job["state"] == "failed" and "deleted" in job["text"]
    assert await stored(world) == ["tea.txt"]


def test_a_job_removed_while_others_run_is_not_sent(started, monkeypatch, capsys):
    for key in ("first", "second"):
        main(["store", "tea.txt", "--key", key, "--queue"])
    second = listed(capsys)[1]["id"]
    ran = []

    def run(words, **_):
        ran.append(words[-1])
        main(["queue", "remove", second])
        return queue_uploads.subprocess.CompletedProcess(words, 0, b"", b"")

    monkeypatch.setattr(queue_uploads.subprocess, "run", run)
    assert main(["queue", "send"]) == 0
    assert ran == ["first"]
