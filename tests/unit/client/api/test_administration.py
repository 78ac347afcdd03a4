"""The administrative methods of `Client`."""

import pytest

from dfs_core.client import HealthFound, HealthItem, HealthReport, KeyEntry
from dfs_core.encoding.admin_messages import GetHealth, ItemsListed, ListItems
from dfs_core.encoding.control_messages import KeyPage, ListKeys


async def test_files_with_missing_copies_are_read_in_pages(world):
    def page(request: ListItems) -> ItemsListed:
        number = request.version + 1
        item = HealthItem(f"key {number}", number, 9, 3, 2, 1)
        return ItemsListed([item], item.key if number < 3 else "", number if number < 3 else 0, 3)

    world.answers[ListItems] = page
    assert [item.key async for item in world.client.short_files()] == ["key 1", "key 2", "key 3"]


@pytest.mark.parametrize(
    ("report", "found"),
    [
        (HealthReport(state="LOST", lost_chunks=1), ["a/1"]),
        (HealthReport(state="AT RISK", absent_chunks=1), ["a/1"]),
        (HealthReport(state="DEGRADED", uncounted_buckets=7), ["a/1"]),
        (HealthReport(), ["a/1"]),
        (HealthReport(state="HEALTHY", copies_found=[0, 0, 0, 4]), []),
    ],
)
async def test_files_of_any_size_are_checked_if_chunks_may_be_lost(world, report, found):
    entries = [KeyEntry(key, 1, 3, 0, 0, 0, 0, copies=copies) for key, copies in {"a/1": 0, "a/2": 1, "a/3": 3}.items()]
    world.answers |= {GetHealth: HealthFound(report, report.state, [], 0.5), ListKeys: KeyPage(entries, "", False)}
    assert [entry.key async for entry in world.client.unreadable_keys("a/")] == found
    assert [(asked.prefix, asked.copies) for asked in world.asked(ListKeys)] == [("a/", True)] * len(found)
