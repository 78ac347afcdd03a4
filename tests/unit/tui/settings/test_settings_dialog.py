"""The dialog Settings on real nodes."""

import pytest

from dfs_core.client.texts.setting_text import parse_value
from dfs_core.model.settings import SETTINGS
from dfs_tui.settings.titles import TITLES, shown_value
from tests.support.virtual_time import advance
from tests.unit.tui.real_node import dashboard_of, dialog_text


async def value_of(world, name):
    return next(each.value for each in (await world.client.settings()).settings if each.name == name)


async def test_every_setting_is_explained_and_a_refused_value_can_be_corrected(own_world):
    async with dashboard_of(own_world) as drive:
        await drive.command("settings")
        await drive.sees("same-network")
        assert "…" not in "".join(line[2:-2] for line in drive.text.splitlines()[2:-2])
        assert "Speed limit of repairs, for each node 0 (no limit)" in " ".join(drive.text.split())
        for name in SETTINGS:
            assert TITLES[name] in drive.text
            explained, by_hand = dialog_text(drive).split("By hand: ")
            assert by_hand.startswith(f"its name in commands is {name}.")
            assert "_" not in explained and "log time" not in explained
            await drive.press("down")
        await drive.press("enter")
        await drive.enter("any")
        await drive.sees('asks from" must be same-network or')
        await drive.enter("where")
        await drive.sees('asks from" is now anywhere')
        assert "asks from anywhere same-network" in " ".join(drive.text.split())
        assert await value_of(own_world, "unlock_from") == 1


@pytest.mark.parametrize(
    ("name", "value", "shown"),
    [("repair_bytes_s", 80 << 20, "80.0 MiB/s"), ("grace_ms", 0, "0 ms"), ("out_ms", 1500, "1,500 ms")],
)
def test_a_value_has_a_unit_and_can_be_typed_as_it_is_shown(name, value, shown):
    assert shown_value(name, value) == shown
    assert parse_value(name, shown) == value


@pytest.mark.parametrize(
    ("name", "shown"), [("copies", "copies"), ("history_versions", '"Versions of each file that are always kept"')]
)
async def test_a_loss_has_the_preview_of_the_command_and_needs_consent(own_world, name, shown):
    await own_world.join()
    await own_world.client.store("a", b"old")
    await own_world.client.store("a", b"new")
    await advance(2)  # the estimate of the capacity changes with the first reports
    _, output = await own_world.run("settings", name, "1", given="n\n")
    *preview, refusal = [line.removeprefix("dfs-core: ") for line in output.splitlines()]
    assert preview
    assert "--yes" in refusal
    async with dashboard_of(own_world) as drive:
        drive.app.cluster_settings.open(name)
        await drive.sees("same-network")
        await drive.press("enter")
        await drive.enter("1")
        await drive.sees(f"Reduce {shown} to 1?")
        assert [line for line in preview if line.replace(name, shown)[1:] not in dialog_text(drive)] == []
        await drive.press("enter")
        await drive.sees("Enter does not confirm this")
        assert await value_of(own_world, name) == SETTINGS[name].default
        await drive.press("y")
        await drive.sees(f"{shown} is now 1")
        assert await value_of(own_world, name) == 1


async def test_read_only_shows_the_preview_and_the_command(own_world):
    await own_world.join()
    await own_world.client.change_setting("copies", 1)
    async with dashboard_of(own_world, read_only=True) as drive:
        await drive.command("settings")
        await drive.sees("same-network")
        await drive.press("enter")
        await drive.enter("2")
        await drive.sees("$ dfs-core settings copies 2")
        assert "2 copies instead of 1" in dialog_text(drive)
        await drive.press("y")
        assert await value_of(own_world, "copies") == 1
