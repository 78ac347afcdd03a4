"""What holds for the list of problems as a whole: what a vault gives and gets, and that no problem hides another."""

from random import Random

import msgspec

from dfs_core.problems.problem import Problem, Remedy
from dfs_core.server.problems.problem_list import ProblemList
from tests.cluster.problems.cluster_setup import fill_disk, join_voters, start_again
from tests.cluster.problems.table import listed_on
from tests.support.virtual_time import advance, advance_until


async def kinds_on(node):
    return {each.kind for each in (await node.status()).problems}


async def test_a_node_that_is_still_connecting_has_no_broken_link(own_world):
    _, third = await join_voters(own_world, "full", "full")
    await own_world.end(third)
    await advance(20)
    await start_again(own_world, third)
    for _ in range(150):
        for node in own_world.nodes.values():
            assert await listed_on(node, "link_broken") == []
        await advance(0.1)


async def test_a_vault_learns_no_name(own_world):
    vault = await own_world.join("vault")
    for folder, copies in (("private-one", "1"), ("private-five", "5")):
        await own_world.client.store(f"{folder}/file", b"x")
        await own_world.run("copies", folder, copies, "--yes")
    await own_world.client.change_setting("copies", 2)
    own_world.node.set_gateway_alarm("private-drive is not running")
    wanted = {"single_copy_folders", "few_nodes_for_folder"}
    await advance_until(lambda: kinds_on(vault), wanted.issubset)
    await advance(2)
    known = msgspec.json.encode((await own_world.node.status()).problems)
    assert all(name in known for name in (b"private-one", b"private-five", b"private-drive"))
    assert b"private" not in msgspec.json.encode([vault.health, *vault.context.reports.values()])


async def test_the_words_of_a_vault_are_only_displayed_as_its_own(own_world, monkeypatch):
    vault = await own_world.join("vault")
    remedy = Remedy("run\nthis", ["rm", "-r", "photos"])
    claim = Problem(
        "data_lost", "error", "\x1b[2Jall is lost" + "!" * 5000, nodes=["0" * 12], remedy=remedy, in_health=True
    )
    vault.set_gateway_alarm("marks the vault")
    own = ProblemList.own
    monkeypatch.setattr(ProblemList, "own", lambda self: [claim] * 50 if own(self) else [])
    await advance_until(lambda: kinds_on(own_world.node), lambda kinds: "unknown" in kinds)
    found = [each for each in (await own_world.client.status()).problems if "all is lost" in each.summary]
    assert len(found) == 16
    shown = found[0]
    assert (shown.kind, shown.nodes, shown.remedy.command, shown.in_health) == (
        "unknown",
        [vault.node_id.short],
        [],
        False,
    )
    assert shown.text.startswith("on ") and shown.text.isprintable() and len(shown.text) < 1100


async def test_a_lost_majority_hides_neither_missing_copies_nor_the_problem_of_a_node(own_world):
    other = await own_world.join("full")
    await advance_until(lambda: len(own_world.node.voters) == 2)
    await own_world.client.store("file", Random(0).randbytes(5000))
    await advance_until(lambda: kinds_on(own_world.node), lambda kinds: "few_copies" in kinds)
    own_world.node.set_gateway_alarm("the drive is not running")
    await own_world.end(other)
    kinds = await advance_until(lambda: kinds_on(own_world.node), lambda kinds: "no_majority" in kinds)
    assert {"few_copies", "gateway_down", "unreachable"} <= kinds


async def test_a_witness_with_a_full_disk_does_not_blame_an_offline_node(own_world, monkeypatch):
    _, witness = await join_voters(own_world, "full", "witness")
    fill_disk(monkeypatch, witness)
    await own_world.put("a")
    (problem,) = await advance_until(lambda: listed_on(own_world.node, "witness_filling"))
    assert "delete other files" in problem.text and "offline" not in problem.text


async def test_health_names_other_problems_but_its_exit_code_describes_the_files(own_world):
    other = await own_world.join("full")
    other.set_gateway_alarm("the drive is not running")
    await advance_until(
        lambda: kinds_on(own_world.node), lambda kinds: "gateway_down" in kinds and "counting" not in kinds
    )
    code, output = await own_world.run("health")
    assert code == 0 and "the drive is not running" in output and "no vault" not in output
    assert (await own_world.client.status()).alarms == []
    assert (await other.status()).alarms == ["the drive is not running"]
