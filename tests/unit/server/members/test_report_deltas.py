"""Reports between real nodes are small, and recover from a lost base."""

from dfs_core.encoding.peer_messages import ReportDelta
from dfs_core.transport.link import Link
from tests.support.virtual_time import advance_until


async def test_reports_are_small_deltas_and_are_resent_whole_after_a_bad_one(world, monkeypatch):
    other = await world.join("full")
    peers, reports = other.full.context.peers, world.node.full.context.reports
    await advance_until(lambda: other.node_id in reports)
    link, notify, sent = peers.link(world.node.node_id), Link.notify, []

    def record(self, message, **options):
        if self is link and isinstance(message, ReportDelta):
            sent.append(message)
        return notify(self, message, **options)

    monkeypatch.setattr(Link, "notify", record)
    notify(link, ReportDelta(b"nonsense"))
    await advance_until(lambda: any(each.whole for each in sent))
    whole, before = next(each for each in sent if each.whole), reports[other.node_id].started_s
    await advance_until(lambda: not sent[-1].whole and reports[other.node_id].started_s > before + 1.5)
    assert len(sent[-1].packed) < len(whole.packed) / 3
