"""The order of the steps after a theft or a recovery, and how they end. `follow_up_rows.py` has each single step."""

import asyncio

import pytest

from dfs_core.problems.kinds import FOLLOW_UP_KINDS
from dfs_core.server.creation.cluster_join import join
from tests.cluster.problems.cluster_setup import (
    lose_voter_and_force,
    restore_from,
    start_again,
    steal_full_node,
    vault_with_restore_point,
)
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.server.recovery.test_giving_up import store_lost
from tests.support.shared_address import ADDRESS
from tests.support.virtual_time import advance, advance_until


async def steps_on(node, *also):
    return [each for each in (await node.status()).problems if each.kind in (*FOLLOW_UP_KINDS, *also)]


async def until_steps(node, *kinds):
    """Wait until exactly these steps are listed, in this order, and return them."""
    others = [kind for kind in kinds if kind not in FOLLOW_UP_KINDS]
    return await advance_until(lambda: steps_on(node, *others), lambda found: [each.kind for each in found] == [*kinds])


async def test_a_theft_ends_only_when_nothing_from_before_the_new_secret_is_left(own_world):
    world = own_world
    await world.client.create_access("phone", all_buckets=True)
    await world.client.set_shared_address(ADDRESS)
    await succeed(world, "rotate")  # the stolen node gets this secret too
    other = await steal_full_node(world)
    await world.client.create_access("too-early", all_buckets=True)
    await world.client.replace_shared_authority()
    await world.stop(other)
    other = await start_again(world, other)
    (review,) = await until_steps(other, "theft_review")
    assert "laptop" in review.summary

    await succeed(world, "dismiss", "theft_review", node=other)
    await until_steps(world.node, "theft_secret")
    await succeed(world, "rotate")
    await world.client.create_access("new", all_buckets=True)
    sheet, *keys, _ = await until_steps(other, "sheet_unconfirmed", *["theft_access_key"] * 2, "theft_authority")
    assert "destroy the old one" in sheet.details
    for key in keys:
        await succeed(world, *key.remedy.command)
    await succeed(world, "recovery", "confirm")
    await world.client.replace_shared_authority()
    await until_steps(other)
    assert [each.name for each in await world.client.list_access()] == ["new"]


async def test_an_operator_or_a_vault_needs_only_the_review(own_world):
    world = own_world
    await asyncio.to_thread(join, (await world.client.invite("operator", 600)).line, world.place / "pad", name="pad")
    vault = await world.join("vault")
    await world.end(vault)
    await succeed(world, "remove", "pad", "--stolen")
    await succeed(world, "remove", vault.node_id.short, "--stolen")
    (review,) = await until_steps(world.node, "theft_review")
    assert "An operator holds no secrets" in review.details and "A vault holds no secrets" in review.details
    await succeed(world, "dismiss", "theft_review")
    assert await steps_on(world.node) == []


async def test_a_plain_removal_has_no_steps_until_it_is_reported_and_the_owner_can_end_them(own_world):
    world = own_world
    other = await world.join("full")
    await world.client.rename_node(str(other.node_id), "laptop")
    await succeed(world, "remove", "laptop", "--force")
    assert await steps_on(world.node) == []
    assert (await world.run("remove", "", "--stolen"))[0] == 2
    code, output = await world.run("remove", "lapdog", "--stolen")
    assert code == 2 and "no node is called 'lapdog'" in output
    for _ in range(2):  # ending one theft does not hide the next
        code, output = await world.run("remove", "laptop", "--stolen")
        assert code == 0 and "somebody else may have laptop" in output
        assert (await world.run("dismiss", "theft", "--undo"))[0] == 2
        await succeed(world, "dismiss", "theft")
        assert await steps_on(world.node) == []


async def test_the_steps_of_a_recovery_come_before_the_lift_and_outlast_it(own_world):
    world = own_world
    await lose_voter_and_force(world)
    lost, *_ = await until_steps(world.node, "lost_machines", "lost_changes", "nodes_not_replaced", "gc_paused")
    new = await world.join("full")
    await succeed(world, *lost.remedy.command)
    await until_steps(new, "theft_review", "lost_changes", "gc_paused")
    code, output = await world.run("recovery", "lift", "--yes")
    assert code == 0 and "an earlier step is open" in output
    await succeed(world, "remove", new.node_id.short, "--force")
    await advance(3)
    await until_steps(world.node, "theft_review", "lost_changes")  # a smaller cluster is now the owner's choice


async def restore(world):
    await restore_from(world, await vault_with_restore_point(world))


async def test_lift_at_a_terminal_ends_the_steps_that_need_the_owners_word(own_world):
    world = own_world
    await world.client.create_access("phone", all_buckets=True)
    await asyncio.to_thread(join, (await world.client.invite("operator", 600)).line, world.place / "pad", name="pad")
    await restore(world)
    staying = ("operators_unaware", "alerts_lost")
    unreviewed = ("lost_changes", "operators_unaware", "newer_files", "alerts_lost", "gc_paused")
    lost, changes, _, newer, *_ = await until_steps(world.node, "lost_machines", *unreviewed)

    for answer in ("yes", "", "not sure"):
        _, output = await world.run("recovery", "lift", answers=[answer])
        assert output.splitlines()[-1] == f"dfs-core {' '.join(lost.remedy.command)}" and "--stolen" in output
        await until_steps(world.node, "lost_machines", *unreviewed)

    _, output = await world.run("recovery", "lift", answers=["no", ""])
    for shown in (changes.text, newer.text, "  phone: objects only", ": can store", ": vault node at", "missing"):
        assert shown in output
    await until_steps(world.node, *unreviewed)

    await succeed(world, "recovery", "lift")
    await until_steps(world.node, *staying)
    assert not world.node.full.recovery.gc_pause.reason


@pytest.mark.parametrize("unattended", [("--yes",), ()], ids=["--yes", "no terminal"])
async def test_an_unattended_lift_ends_no_step_and_the_owner_can_review_later(own_world, unattended):
    world = own_world
    await lose_voter_and_force(world)
    steps = ("lost_machines", "lost_changes", "nodes_not_replaced")
    await until_steps(world.node, *steps, "gc_paused")
    await succeed(world, "recovery", "lift", *unattended, given="" if unattended else "no\nyes\n")
    assert not world.node.full.recovery.gc_pause.reason
    await until_steps(world.node, *steps)
    await succeed(world, "recovery", "lift", answers=["no"])
    await until_steps(world.node, "nodes_not_replaced")
    code, output = await world.run("recovery", "lift")
    assert code == 2 and "nothing to lift" in output


async def test_lift_asks_also_on_a_node_that_has_just_joined(own_world):
    world = own_world
    await lose_voter_and_force(world)
    new = await world.join("full")
    _, output = await world.run("recovery", "lift", node=new, answers=["yes"])
    assert "--stolen" in output and world.node.full.recovery.gc_pause.reason


async def test_lift_leaves_the_steps_of_a_theft(own_world):
    world = own_world
    await lose_voter_and_force(world)
    await until_steps(world.node, "lost_machines", "lost_changes", "nodes_not_replaced")
    _, output = await world.run("recovery", "lift", answers=["yes"])
    await succeed(world, *output.splitlines()[-1].split()[1:])
    await until_steps(world.node, "theft_review", "lost_changes", "nodes_not_replaced")
    await succeed(world, "recovery", "lift")
    await until_steps(world.node, "theft_review", "nodes_not_replaced")


@pytest.mark.parametrize("recover", [restore, lose_voter_and_force])
@pytest.mark.parametrize(
    "access", [(), ("access", "create", "phone", "--bucket", "family")], ids=["no access key", "an access key"]
)
async def test_a_recovery_names_s3_and_the_drive_if_somebody_may_use_them(own_world, recover, access):
    world = own_world
    if access:
        await succeed(world, *access)
    await recover(world)
    steps = await advance_until(lambda: steps_on(world.node))
    (changes,) = [step for step in steps if step.kind == "lost_changes"]
    is_named = ["S3 and the drive" in changes.summary, "S3 and the drive" in changes.details, "'s3'" in changes.text]
    assert is_named == [bool(access)] * 3


@pytest.mark.parametrize(
    ("options", "answers", "is_lifted", "is_given_up"),
    [
        ((), ("no", "y", "y"), True, True),
        ((), ("no", "", "y"), True, False),
        ((), ("no", "y", "n"), False, False),
        (("--yes",), (), True, False),
    ],
    ids=["both confirmed", "the default", "the lift is declined", "--yes"],
)
async def test_lift_gives_up_lost_files_only_after_a_question_of_its_own(
    own_world, options, answers, is_lifted, is_given_up
):
    world = own_world
    await lose_voter_and_force(world)
    world.resume("audit")
    await world.client.change_setting("copies", 1)
    await store_lost(world, "photos/lost")
    code, output = await world.run("recovery", "lift", *options, answers=answers)
    assert code == 0 and ("Names: photos/lost" in output) == bool(answers), output
    assert bool(world.node.full.recovery.gc_pause.reason) != is_lifted
    assert [entry.key async for entry in world.client.keys("")] == ([] if is_given_up else ["photos/lost"])
