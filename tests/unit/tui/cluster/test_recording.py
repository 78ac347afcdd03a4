"""Recordings and read-only sources."""

import json
from pathlib import Path

import pytest

from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_tui.cluster import events
from dfs_tui.cluster.events import SourceEvent
from dfs_tui.cluster.read_only_source import READ_METHODS, ReadOnlySource
from dfs_tui.cluster.recording import KINDS, Recorder, ReplaySource, is_recording, read
from dfs_tui.cluster.shared_value_types import Direction, Level, NewNode, TransferState
from dfs_tui.cluster.source import SourceError
from tests.support.virtual_time import advance_until
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.cluster.watched import hearing
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedClient, GeneratedSource
from tests.unit.tui.values import entry_of, replace, transfer_of, worker_of
from tests.unit.tui.worlds import WALL_S, HandClock, RealSource, local, report, store

TOLD: tuple[SourceEvent, ...] = (
    events.SourceOpened("local", can_run_nodes=True),
    events.LocalNodesListed((local("n1"), replace(local("n3"), wish=NewNode("n3", port=7)))),
    events.LinkOpened("n1"),
    events.NodeReported("n1", report("n1")),
    events.WorkersReported("n1", (worker_of("resync", "busy", waiting=3),)),
    events.KeysRestarted(),
    events.KeysListed((entry_of("größe \udce4", 1, 5, WALL_S, 3),), complete=True),
    events.TransferQueued("t1", Direction.STORE, "a", 5, 1, frozenset(("a", "b"))),
    events.TransferReported("n1", transfer_of("x", Direction.STORE, "a", TransferState.ACTIVE, 1, 5, copies={"n1": 2})),
    events.TransferEnded("t1", TransferState.DONE),
    events.Noted(Level.WARNING, "look", "n1", WALL_S),
    events.ActivityBegun("1", ":node kill n1"),
    events.LinkLost("n1", "gone", 77.0, denied=True),
)


def kept(folder: Path, *told: SourceEvent, every_s: float = 1.0) -> Path:
    clock = HandClock()
    recorder = Recorder(folder / "session", clock)
    for event in told:
        recorder.record(event)
        clock.time += every_s
    recorder.close()
    assert recorder.error == ""
    return folder / "session"


def test_a_recording_round_trips_with_its_times(tmp_path):
    path = kept(tmp_path, *TOLD)
    found = list(read(path))
    assert tuple(event for _, _, event in found) == TOLD
    assert [at for at, _, _ in found] == [float(number) for number in range(len(TOLD))]
    assert found[0][1] == WALL_S + 1000
    assert is_recording(path)
    assert path.stat().st_mode & 0o077 == 0, "names of keys are nobody else's business"


def test_a_change_of_priority_in_an_older_recording_is_skipped(tmp_path):
    path = kept(tmp_path)
    with path.open("a") as file:
        file.write('{"at": 0, "wall": 0, "kind": "TransferPrioritised", "event": {"id": "own/1", "priority": 1}}\n')
    assert not list(read(path))


@pytest.mark.parametrize(("version", "chunks", "access"), [("0.2.0", 726, "DEMO1"), ("0.7.0", 595, "")])
async def test_a_recording_of_an_older_version_shows_the_same_cluster(version, chunks, access):
    """Each released version recorded the same session on its generated cluster: an upload, and a node that stops."""
    clock = HandClock()
    source = ReplaySource(Path(__file__).with_name(f"recorded-by-{version}.jsonl"), clock, speed=100.0)
    async with dashboard(source=source, clock=clock) as drive:
        await drive.sees("The recording is over")
        await drive.sees("nodes 2/3")
        view, keys = drive.app.bridge.view, drive.app.bridge.keys.entries
        newest = view.reports["n1"].report
        assert (newest.health, newest.copies, sum(newest.copies_found)) == ("DEGRADED", 3, chunks)
        assert [peer.addresses for peer in newest.peers] == [["127.0.0.1:3000"], ["127.0.0.1:7000"], ["127.0.0.1:5000"]]
        assert (keys["notes/new.md"].size, keys["notes/new.md"].stored_ms // 1000) == (3 << 20, 1_760_000_001)
        assert any(view.workers.values())
        assert not access or view.access[0].access_key_id == access


def test_every_event_can_be_recorded():
    assert {type(event) for event in TOLD} < set(KINDS.values())
    assert {"KeyStored", "TransferHeld", "ActivityEnded", "LinkDropped"} < set(KINDS)


async def test_a_truncated_last_line_is_ignored_and_a_damaged_one_or_a_missing_file_is_named(tmp_path):
    path = kept(tmp_path, *TOLD)
    text = path.read_text(encoding="utf-8")
    path.write_text(text[:-20], encoding="utf-8")
    assert len(list(read(path))) == len(TOLD) - 1
    lines = text.splitlines()
    for damage in ("{}", "no json", json.dumps({"at": 1, "wall": 1, "kind": "NodeReported", "event": {"link": 5}})):
        path.write_text("\n".join([*lines[:2], damage, *lines[2:], ""]), encoding="utf-8")
        with pytest.raises(SourceError, match="line 3 is invalid"):
            list(read(path))
    path.write_text("something else\n", encoding="utf-8")
    with pytest.raises(SourceError, match="not a dashboard recording"):
        list(read(path))
    assert not is_recording(tmp_path / "missing")
    heard = []
    await ReplaySource(tmp_path / "missing", HandClock()).watch(heard.append)
    assert "cannot be read: No such file" in heard[0].text


async def test_a_recording_is_played_at_any_speed_and_refuses_requests(tmp_path):
    path = kept(tmp_path, *TOLD, every_s=4.0)
    clock = HandClock()
    source = ReplaySource(path, clock, speed=4.0)
    async with hearing(source.watch) as heard:
        await heard.has(events.SourceOpened)
        opened = heard[0]
        assert (opened.label, opened.can_run_nodes) == ("recording of local", False)
        assert not heard.of(events.NodeReported)
        await clock.advance(3.0)
        await heard.has(events.NodeReported)
        await clock.advance(60.0)
        await heard.has(events.LinkLost)
        assert heard.of(events.LinkLost)[0].retry_at == pytest.approx(1012.0), "not at some moment of then"
        await advance_until(lambda: any("is over (48 s)" in event.text for event in heard.of(events.Noted)))
        with pytest.raises(SourceError, match="this is a recording"):
            await source.manage(lambda nodes: nodes.kill("n1"))
    await source.close(stop_nodes=True)
    assert source.started_here == ()


async def test_ages_in_a_recording_follow_the_playback_speed(tmp_path):
    counted = replace(report("n1"), health_age_s=2.0)
    path = kept(tmp_path, events.NodeReported("n1", counted), events.NodeReported("n2", report("n2")))
    clock = HandClock()
    async with hearing(ReplaySource(path, clock, speed=4.0).watch) as heard:
        await heard.has(events.NodeReported)  # the file was read
        await clock.advance(1.0)
        await heard.has(events.NodeReported, 2)
        ages = [event.report.health_age_s for event in heard.of(events.NodeReported)]
        assert ages == [0.5, -1.0], "what was never counted stays so"


def looking() -> tuple[ReadOnlySource, GeneratedCluster]:
    cluster = GeneratedCluster(seed=1, keys_wanted=5, busy=False)
    return ReadOnlySource(GeneratedSource(cluster, HandClock())), cluster


@pytest.mark.parametrize("act", ["start", "stop", "kill", "freeze", "restart", "remove", "add"])
async def test_a_read_only_source_changes_no_local_node(act):
    source, cluster = looking()
    before = {name: node.state for name, node in cluster.nodes.items()}
    with pytest.raises(SourceError, match="--read-only"):
        await source.manage(lambda nodes: getattr(nodes, act)("n1"))
    assert {name: node.state for name, node in cluster.nodes.items()} == before
    assert await source.manage(lambda nodes: nodes.log("n1", 9))


async def test_a_read_only_source_stores_nothing_and_shows_no_secret(world, tmp_path):
    source = ReadOnlySource(RealSource(world.client))
    (tmp_path / "a").write_text("x")
    with pytest.raises(SourceError, match="--read-only"):
        await store(source, tmp_path / "a", typed=world.key("a"))
    assert await world.names() == []
    with pytest.raises(SourceError, match="--read-only"):
        await source.call(read_recovery_sheet)


async def test_a_read_only_source_refuses_changing_requests_and_stops_no_node():
    source, cluster = looking()
    changes = {name for name in vars(GeneratedClient) if name[0] != "_"} - set(READ_METHODS)
    assert {"remove", "copy", "set_worker"} <= changes
    for asked in sorted(changes):
        with pytest.raises(SourceError, match="--read-only"):
            await source.call(lambda client, asked=asked: getattr(client, asked)("a"))
    key = next(iter(cluster.keys))
    assert (await source.call(lambda client: client.stat(key))).entry.key == key
    assert source.started_here == ()
    await source.close(stop_nodes=True)
