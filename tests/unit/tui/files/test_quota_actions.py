"""Quotas in the dashboard, on a real node."""

import asyncio

from dfs_core.client import RunningDrive
from tests.unit.tui.home.test_remedies import start_remedy
from tests.unit.tui.sharing.test_sharing import on


async def quotas(world):
    return {each.path: each.quota_bytes for each in await world.client.quotas()}


async def test_a_quota_is_set_on_a_folder_shown_there_and_removed_from_to_do(own_world):
    await own_world.client.store("phone/a.jpg", bytes(2048))
    async with on(own_world, (120, 36)) as (drive, _):
        await drive.press("4")
        await drive.sees("phone/a.jpg")
        await drive.press("e", "h")
        await drive.sees("phone/")
        await drive.act("Quota")
        await drive.sees("It has no quota.")
        for typed, refusal in (("much", "invalid size"), ("0", "cannot be 0"), ("500", "add a unit")):
            await drive.enter(typed, instead=True)
            await drive.sees(refusal)
        await drive.enter("1K", instead=True)
        await drive.sees("phone already holds")
        await drive.sees("(200 %)")
        assert await quotas(own_world) == {"phone": 1024}

        await start_remedy(drive, "quota_nearly_full")
        await drive.sees("Quota of phone")
        await drive.enter("none")
        await drive.until(lambda: "(200 %)" not in drive.text)
        assert await quotas(own_world) == {}


async def test_a_new_login_can_get_a_quota_on_its_first_folder(own_world):
    for key in ("home/one/a", "family/a"):
        await own_world.client.store(key, b"x")
    announcing = asyncio.create_task(own_world.client.announce_drive(RunningDrive("https://nas:7443")))
    async with on(own_world, (80, 24)) as (drive, _):
        await drive.press("7")
        await drive.sees("https://nas:7443")
        await drive.press("L")
        for typed in ("phone", "home/one, family", ""):
            await drive.type(typed)
            await drive.press("tab")
        await drive.enter("lots")
        await drive.sees("invalid size")
        assert await own_world.client.list_access() == []
        await drive.enter("50G", instead=True)
        await drive.sees("limits everybody who writes to home/one")
        assert await quotas(own_world) == {}
        await drive.press("enter")
        await drive.sees("shown only now")
        assert await quotas(own_world) == {"home/one": 50 << 30}
    announcing.cancel()
