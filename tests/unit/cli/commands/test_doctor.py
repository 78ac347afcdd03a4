"""`dfs-core doctor`: its findings about other nodes and this machine, and its exit code."""

import json

import pytest
from msgspec.structs import replace

from dfs_core.encoding.admin_messages import ClusterExamined, ExamineCluster, MemberExamined
from dfs_core.encoding.control_messages import GetStatus, VaultCover
from dfs_core.local.state import ClusterRecord, NodeRecord, save
from dfs_core.server.creation.cluster_init import init

ATTIC = MemberExamined("cd" * 32, "attic", ahead_ms=40, asked=True)


def nas(**facts):
    return replace(ATTIC, node="ef" * 32, name="nas", **facts)


@pytest.mark.parametrize(
    ("members", "check", "state", "said", "advice"),
    [
        ([ATTIC, nas(error="no route", asked=False)], "links", "wrong", "nas cannot be reached: no route", "start it"),
        ([ATTIC, nas(error="no route", away_s=3600.0)], "links", "ok", "that are offline: nas", ""),
        ([ATTIC, nas(ahead_ms=-90_000)], "clock", "wrong", "clock of nas is 1 min behind", "time server"),
        ([replace(ATTIC, ahead_ms=60_000), nas(ahead_ms=60_100)], "clock", "wrong", "of home is 1 min behind", ""),
        ([ATTIC, nas(no_way_back="refused")], "port", "note", "nas cannot open a connection", "firewall"),
        # if the ISP changes this address overnight, the other site has no way to learn the new one
        ([ATTIC, nas(forwarded="203.0.113.7:7420")], "port", "note", "at 203.0.113.7:7420", "dynamic DNS"),
        ([nas(asked=False)], "links", "ok", "1 other node", ""),  # an older dfs is no fault
        ([nas(asked=False)], "clock", "", "", ""),
        ([nas(asked=False)], "port", "", "", ""),
    ],
)
async def test_the_doctor_finds_what_is_wrong_between_nodes(at, world, members, check, state, said, advice):
    world.answers[ExamineCluster] = ClusterExamined(members)
    world.answers[GetStatus] = replace(await world.client.status(), name="home")
    code, findings = await examined(at)
    found = findings.get(check, {"state": "", "text": "", "advice": ""})
    assert (found["state"], said in found["text"], advice in found["advice"]) == (state, True, True), found
    assert code == any(one["state"] == "wrong" for one in findings.values())


async def examined(at):
    """The exit code and the findings by check."""
    ended = await at("doctor", "--json")
    return ended.code, {found["check"]: found for found in map(json.loads, ended.out.splitlines())}


@pytest.mark.parametrize(("is_full", "snapshot"), [(True, "wrong"), (False, "note")])
async def test_a_vault_gets_the_lines_that_its_list_of_problems_lacks(at, world, is_full, snapshot):
    status = await world.client.status()
    own = replace(status.peers[0], full=is_full)
    vault = replace(own, node="ef" * 32, name="nas", role="vault", liveness="up", version="0.12.0")
    cover = VaultCover(snapshot=9, snapshot_on={vault.node: 1})
    world.answers[GetStatus] = replace(status, peers=[own, vault], vaults=cover, problems=[], role="vault")
    _, findings = await examined(at)
    assert [findings[check]["state"] for check in ("snapshot", "versions")] == [snapshot, "note"]
    assert (findings["room"]["state"] == "wrong") == is_full
    assert "vault nas lacks" in findings["snapshot"]["text"]


async def test_dozens_of_unreachable_nodes_fit_on_one_screen(at, world):
    members = [MemberExamined(f"{number:02x}" * 32, f"n{number}", error="no route") for number in range(1, 50)]
    world.answers[ExamineCluster] = ClusterExamined(members)
    lines = [line for line in (await at("doctor")).out.splitlines() if line.startswith("WRONG  links")]
    assert len(lines) == 6
    assert "and 44 more" in lines[-1]


async def test_advice_is_printed_below_each_problem(at, world):
    world.answers[ExamineCluster] = ClusterExamined([nas(error="no route")])
    ended = await at("doctor")
    assert ended.code == 1
    lines = ended.out.splitlines()
    (place,) = [number for number, line in enumerate(lines) if "nas cannot be reached" in line]
    assert lines[place].startswith("WRONG") and "→ start it" in lines[place + 1]
    (place,) = [number for number, line in enumerate(lines) if "recovery sheet" in line]
    assert lines[place].startswith("WRONG"), "it has not been confirmed"


def test_a_stopped_practice_cluster_gets_no_suggestions(run, tmp_path):
    init(tmp_path / "n1/data", listen="127.0.0.1:0", capacity=2**30)
    save(tmp_path, ClusterRecord(made=1, nodes=(NodeRecord("n1", 3000),)))
    output = run("doctor", "--json", "--data-dir", str(tmp_path / "n1/data")).out
    assert '"node_stopped"' in output and '"suggestion"' not in output


def test_a_machine_is_examined_although_its_node_is_off(run, tmp_path):
    init(tmp_path / "node", capacity=2**30)
    ended = run("doctor", "--data-dir", str(tmp_path / "node"))
    assert ended.code == 1
    assert "the node is not running" in ended.out and "file system" in ended.out and "is free" in ended.out
