"""A planned move, copy or removal: which plans are refused, and what happens if the cluster changes meanwhile."""

import pytest

from dfs_core.client import repeated_requests
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.folder_transfer import unfinished_move
from dfs_core.client.operations.removal import plan_removal
from dfs_core.client.operations.transfer import Pair, plan_transfer
from dfs_core.encoding.control_messages import KeysRemoved
from dfs_core.errors import InvalidInput


async def execute(world, plan) -> Outcome:
    outcome = Outcome()
    await plan.execute(lambda use: use(world.client), outcome)
    return outcome


@pytest.mark.parametrize(
    ("names", "refusal"),
    [
        ([("a", "x"), ("a", "y")], "/a would be moved twice"),
        ([("a", "x"), ("b", "x")], "/b would both become .*/x"),
        ([("a", "b"), ("b", "x")], "/a would replace .*/b, which is to be moved too"),
    ],
)
async def test_a_move_whose_result_would_depend_on_the_order_is_refused(world, names, refusal):
    await world.put("a", "b")
    pairs = [Pair(world.key(source), world.key(target)) for source, target in names]
    with pytest.raises(InvalidInput, match=refusal):
        await plan_transfer(world.client, pairs, move=True)


@pytest.mark.parametrize("is_conditional", [False, True])
async def test_only_an_unconditional_copy_replaces_a_version_that_is_newer_than_its_plan(world, is_conditional):
    await world.put("source", "target", data=b"planned")
    target = world.key("target")
    may_replace = [target] if is_conditional else None
    plan = await plan_transfer(world.client, [Pair(world.key("source"), target)], move=False, may_replace=may_replace)
    await world.put("target", data=b"newer")
    outcome = await execute(world, plan)
    assert await world.client.retrieve(target) == (b"newer" if is_conditional else b"planned")
    assert any("was not replaced" in str(error) for error in outcome.errors) == is_conditional


async def test_a_removal_whose_response_is_lost_is_reported_as_done(world):
    await world.put("a", "b")
    keys = [world.key("a"), world.key("b")]
    plan = await plan_removal(world.client, keys)
    world.changes[KeysRemoved] = world.lose_link
    with repeated_requests():
        outcome = await execute(world, plan)
    assert [effect.key for effect in outcome.effects] == keys
    assert outcome.errors == []
    assert await world.names() == []


async def test_a_purge_spares_a_file_that_has_changed_since_the_plan(world):
    await world.put("changed", "unchanged")
    plan = await plan_removal(world.client, [world.key("changed"), world.key("unchanged")], purge=True)
    await world.put("changed", data=b"newer")
    outcome = await execute(world, plan)
    assert list(outcome.failures) == [world.key("changed")]
    assert await world.names() == ["changed"]


async def test_a_move_that_was_interrupted_after_its_last_file_is_ended_by_repeating_it(world):
    await world.put("old/file")
    source, target = world.key("old"), world.key("new")
    await world.client.prepare_folder_copy(source, target, move=True, record=True)
    await world.client.move(f"{source}/file", f"{target}/file")
    assert await unfinished_move(world.client, source, target) is not None
    plan = await plan_transfer(world.client, [Pair(source, target, recursive=True)], move=True)
    outcome = await execute(world, plan)
    assert outcome.completed == {source}
    assert await unfinished_move(world.client, source, target) is None
