"""Verifying, repairing, workers and the log file."""

from unittest import mock

import pytest

from dfs_core.client import CollectReported, KeyVerified, PendingFree
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.events import ActivityBegun, ActivityEnded, Noted, SourceEvent
from dfs_tui.cluster.shared_value_types import Level, with_defaults
from dfs_tui.cluster.source import SourceError, SystemClock
from dfs_tui.logs.actions import save_log
from dfs_tui.repair import actions as repair
from dfs_tui.repair.state import WorkerAt, WorkerRequest
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedClient, GeneratedSource


@pytest.fixture
def bridge():
    clock = SystemClock()
    cluster = GeneratedCluster(seed=1, keys_wanted=3, busy=False, wall_s=clock.wall())
    return Bridge(GeneratedSource(cluster, clock), clock)


def said(bridge):
    bridge.pump()
    return [note.text for note in bridge.take_notices()]


@pytest.mark.parametrize(
    ("found", "level", "text"),
    [
        (with_defaults(KeyVerified, chunks=4, good=12), Level.INFO, "12 good copies of 4 chunks"),
        (with_defaults(KeyVerified, chunks=2, good=1, missing=2), Level.WARNING, "2 missing"),
        (with_defaults(KeyVerified, chunks=9, lost=1), Level.ERROR, "1 chunk without a reachable good copy"),
    ],
)
async def test_the_result_of_a_check_is_reported_by_its_severity(bridge, monkeypatch, found, level, text):
    monkeypatch.setattr(GeneratedClient, "verify", mock.AsyncMock(return_value=found))
    await bridge.files.verify(["a"])
    bridge.pump()
    note = bridge.take_notices()[-1]
    assert (note.level, text in note.text) == (level, True)


async def test_keys_are_verified_in_turn_and_a_failure_does_not_stop_the_others(bridge):
    key = sorted(bridge.source.cluster.keys)[0]
    await bridge.files.verify(["no such key", key])
    lines = said(bridge)
    assert "no such key was not verified: no such key: no such key" in lines
    assert any(line.startswith(f"{key}: ") and "good cop" in line for line in lines)
    assert [action.failed for action in bridge.activity.entries.values()] == [True, False]


async def test_repair_can_be_hurried_and_limited(bridge, monkeypatch):
    limit = mock.AsyncMock(side_effect=[None, None, SourceError("no majority")])
    monkeypatch.setattr(GeneratedClient, "change_setting", limit)
    await repair.repair_now(bridge)
    for bytes_s in (80 << 20, 0, 7):
        await repair.limit_repair(bridge, bytes_s)
    assert [call.args[1] for call in limit.await_args_list] == [80 << 20, 0, 7]
    assert said(bridge) == [
        "Repair started on 5 nodes, skipping retry delays",
        "Repair is limited to 80.0 MiB/s on each node",
        "Repair has no limit",
        "the repair limit was not changed: no majority",
    ]
    monkeypatch.setattr(GeneratedClient, "repair", mock.AsyncMock(side_effect=SourceError("no node answers")))
    await repair.repair_now(bridge)
    assert said(bridge) == ["nothing was started: no node answers"]


EVERY = [WorkerAt(name, name, "scrub") for name in ("n1", "n2")]


async def test_a_command_to_all_nodes_names_those_that_do_not_answer(bridge, monkeypatch):
    ask = bridge.source.call

    async def answer(use, link):
        if link == "n2":
            raise SourceError("no answer within 15 s")
        return await ask(use, link)

    monkeypatch.setattr(bridge.source, "call", answer)
    await repair.set_workers(bridge, WorkerRequest("pause", "scrub"), EVERY)
    assert said(bridge) == ["n2: no answer within 15 s", "scrub on n1 is paused, even across restarts"]
    (action,) = bridge.activity.entries.values()
    assert (action.line, action.failed) == (":workers pause scrub", True)


async def test_scrub_and_collect_report_their_results(bridge, monkeypatch):
    await repair.scrub(bridge, [("n1", "n1")], everywhere=False)
    assert said(bridge) == ["n1 is scrubbing its chunks; :repair shows the progress"]
    for found, text in (
        (CollectReported(2, 4096, PendingFree(chunks=1), ""), "2 chunks (4.00 KiB) are being freed; 1 more still"),
        (CollectReported(0, 0, PendingFree(), "the history of settings is frozen"), "Cannot collect garbage now"),
    ):
        monkeypatch.setattr(GeneratedClient, "collect", mock.AsyncMock(return_value=found))
        await repair.collect(bridge)
        assert text in said(bridge)[0]
    lines = [action.line for action in bridge.activity.entries.values()]
    assert lines == [":scrub n1", "dfs-core collect", "dfs-core collect"]


async def test_an_export_overwrites_no_file_and_reports_disk_errors(tmp_path, bridge):
    for _ in range(2):
        await save_log(bridge, f"{tmp_path}/", "one\ntwo\n")
        assert said(bridge)[-1].startswith("Wrote 2 lines to ")
    assert len(list(tmp_path.glob("dfs-log-*.txt"))) == 2
    await save_log(bridge, str(tmp_path / "mine.txt"), "three\n")
    assert (tmp_path / "mine.txt").read_text(encoding="utf-8") == "three\n"
    await save_log(bridge, str(tmp_path / "mine.txt" / "below"), "four\n")
    assert said(bridge)[-1].startswith("could not save the log: ")


async def test_actions_and_messages_are_shown_after_the_next_update_and_a_listener_gets_them_immediately(bridge):
    told: list[SourceEvent] = []
    bridge.tap = told.append
    name = bridge.begin("dfs-core rm a")
    bridge.note(Level.INFO, "hello")
    assert not bridge.activity.entries
    assert bridge.pump()
    bridge.end(name, "gone", failed=True)
    assert [type(event) for event in told] == [ActivityBegun, Noted, ActivityEnded]
    bridge.pump()
    assert (bridge.activity.entries[name].outcome, bridge.activity.entries[name].failed) == ("gone", True)
