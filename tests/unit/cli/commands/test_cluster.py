"""`status`, `peers`, `invite` and `drain` beyond the transcripts: terminal width, addresses and progress."""

import sys

import pytest
from msgspec.structs import replace

from dfs_core.cli import run as run_module
from dfs_core.cli.commands.drain import DrainRate
from dfs_core.encoding.admin_messages import ChangeLayout, GetLayout
from dfs_core.encoding.control_messages import (
    GetStatus,
    Invite,
    Invited,
    ListPeers,
    OperatorStatus,
    PeersListed,
    RemoveMember,
)
from dfs_core.encoding.space_messages import HeldHere, Reservation, Room
from tests.unit.cli.command import Typed
from tests.unit.cli.states import ATTIC, well


async def test_peers_uses_a_wide_terminal(at, world, monkeypatch):
    world.answers = await well(world)
    monkeypatch.setenv("COLUMNS", "130")
    heading, row, *_ = (await at("peers", terminal=True)).out.splitlines()
    assert heading.split() == ["NODE", "ID", "ROLE", "STATE", "SEEN", "ADDRESS", "CHUNKS", "BYTES", "FREE", "RTT"]
    assert row.split()[:2] == ["attic", "cdcdcdcdcdcd"]


async def test_peers_lists_the_nodes_that_need_attention_first_and_n2_before_n10(at, world):
    (own,) = await world.client.peers()
    states = {"n10": "up", "n11": "down", "n2": "up", "n3": "down"}
    peers = [replace(own, node=name.encode().hex().ljust(64, "0"), name=name, liveness=states[name]) for name in states]
    world.answers[ListPeers] = PeersListed(peers)
    _, *rows = (await at("peers")).out.splitlines()
    assert [row.split()[0] for row in rows if row.startswith("n")] == ["n3", "n11", "n2", "n10"]


async def test_a_vault_does_not_report_that_there_are_no_keys_and_no_leader(at, world):
    status = await world.client.status()
    world.answers[GetStatus] = replace(status, role="vault", leader="", voters=[], name=status.node[:12])
    shown = (await at("status")).out
    assert "0 keys" not in shown and "none known" not in shown and "full nodes" in shown
    assert f"  {status.node[:12]}, vault, ready" in shown, "without a name, its id is shown once"


@pytest.mark.parametrize(
    ("own", "other", "said"),
    [
        (["203.0.113.7:7420"], [], "on the same network or VPN"),  # an address for documentation leads nowhere
        (["192.168.1.5:7420", "100.101.102.103:7420"], [], "see multi-site.md"),
        (["192.168.1.5:7420"], ["10.0.0.1:7420", "9.9.9.9:7420"], "run 'dfs-core invite' on friend (9.9.9.9:7420)"),
        (["[fd00::5]:7420"], [], "on the same network or VPN, where [fd00::5]:7420 reaches"),
        (["192.168.1.5:7420", "home.example.net:7420"], [], "other machines reach home.example.net:7420\n"),
        (["[2620:fe::fe]:7420"], [], "make sure that routers and firewalls let other machines reach [2620"),
        ([], [], "because this machine has no network"),
    ],
)
async def test_invite_says_from_where_the_node_can_be_reached(at, world, own, other, said):
    status = (await well(world))[GetStatus]
    *others, friend = status.peers
    peers = [*others, replace(friend, addresses=other)]
    world.answers[GetStatus] = replace(status, advertise=own, peers=peers)
    assert said in (await at("invite")).err
    assert said not in (await at("invite", "--no-address")).err


async def test_a_refused_invite_prints_only_the_refusal(own_world):
    code, output = await own_world.run("invite", node=await own_world.join("vault"))
    assert code != 0 and len(output.splitlines()) == 1, output


async def test_invite_waits_for_a_starting_node(at, world, tmp_path, monkeypatch):
    later = tmp_path / "later.sock"
    look = run_module.connected

    async def connected(where, **options):
        try:
            return await look(where, **options)
        finally:
            if not later.exists():  # after the first attempt
                later.symlink_to(world.control)

    monkeypatch.setattr(run_module, "connected", connected)
    ended = await at("invite", "--control", str(later))
    assert (ended.code, ended.err.count("waiting for the node to start")) == (0, 1)
    assert (await at("invite", "--control", str(tmp_path / "never.sock"))).code == 13


@pytest.mark.parametrize(
    ("left", "said", "copies"),
    [
        ([3, 1], ["3", "1"], {}),
        ([3, 3, 3], ["3"], {}),
        ([3], ["3"], {"copies": 2, "most_copies": 3}),  # only a folder has three
    ],
)
async def test_drain_reports_each_progress_once_until_the_node_is_empty(at, world, left, said, copies):
    world.answers = answers = await well(world)
    before = replace(answers[GetLayout], **copies)

    def layout(_):
        if not world.asked(ChangeLayout):
            return before
        draining = replace(before.nodes[1], state="draining", held_chunks=left.pop(0) if left else 0)
        return replace(before, nodes=[before.nodes[0], draining, before.nodes[2]])

    answers[GetLayout] = layout
    ended = await at("drain", "attic", "--yes")
    assert (ended.code, "attic is empty and can be removed" in ended.out) == (0, True)
    told = [line.split(" chunk")[0].removeprefix("dfs-core: ") for line in ended.err.splitlines()]
    assert told == said
    assert ended.err.count("the target is 3 copies, but only 2 other nodes can store chunks") == len(said)
    assert world.asked(ChangeLayout)[0].changes[0].node == ATTIC


async def test_the_name_of_an_operator_is_not_taken_for_the_id_of_a_node(at, world):
    world.answers = answers = await well(world)
    operator = OperatorStatus("12" * 32, ATTIC[:4], "manage", "", -1)
    answers[ListPeers] = replace(answers[ListPeers], operators=[operator])
    assert (await at("drain", operator.name, "--yes")).code == 2
    assert (await at("remove", operator.name, "--yes")).code == 0
    assert (world.asked(ChangeLayout), world.asked(RemoveMember)[0].node) == ([], operator.name)


def test_drain_progress_shows_rate_and_remaining_time_after_the_first_move():
    progress = DrainRate()
    assert progress.line(-1, 0.0) == "still counting the chunks that are left"
    assert progress.line(100, 1.0) == progress.line(100, 2.0) == "100 chunks left"
    assert progress.line(80, 3.0) == "80 chunks left, 10.0 per second, about 8 s left"
    assert progress.stuck == ""
    for now in range(4, 60):
        progress.line(80, float(now))
    assert "'dfs-core health' shows why" in progress.stuck


async def test_layout_explains_more_stored_than_usable_space(at, world):
    world.answers = answers = await well(world)
    answers[GetLayout] = replace(answers[GetLayout], stored_bytes=224 << 20, usable_bytes=198 << 20)
    assert "224 MiB, but only about 198 MiB fit with 3 copies of everything" in (await at("layout")).out


async def test_status_names_held_and_reserved_space(at, world):
    status = (await well(world))[GetStatus]
    reservations = [Reservation("film.mkv", 2 << 20, ATTIC), Reservation("b", 1024, "ef01")]
    world.answers[GetStatus] = replace(status, held=HeldHere(3600, 2, 1024), reservations=reservations, room=Room())
    shown = (await at("status")).out
    assert "1.00 KiB of deleted chunks under the deletion hold; each is freed after" in shown
    assert "2.00 MiB for the upload of film.mkv on attic, 1.00 KiB for the upload of b on ef01\n" in shown
    assert "the cluster has space" not in shown, "an older node does not report it"


async def test_peers_names_who_invited_each_operator(at, world):
    world.answers = answers = await well(world)
    operators = [
        OperatorStatus("12" * 32, "desk", "manage", ATTIC, 5),
        OperatorStatus("34" * 32, "laptop", "read", "12" * 32, -1),
        OperatorStatus("56" * 32, "old", "store", "", -1),
    ]
    answers[ListPeers] = replace(answers[ListPeers], operators=operators)
    _, *rows = (await at("peers", "--operators")).out.splitlines()
    assert [row.split()[2:] for row in rows] == [
        ["manage", "attic", "5", "s", "ago"],
        ["read", "desk", "never"],
        ["store", "?", "never"],
    ]


async def test_invite_prints_a_warning_once_for_several_invitations(at, world):
    world.answers[Invite] = Invited("line", "full", 60, ["the clock is wrong"])
    ended = await at("invite", "--count", "2", "--no-address")
    assert (ended.out, ended.err.count("warning: the clock is wrong")) == ("line\nline\n", 1)
    assert "each valid for one full node" in ended.err


async def test_drain_ends_if_it_is_not_confirmed_or_another_command_cancels_it(at, world, monkeypatch):
    world.answers = await well(world)
    monkeypatch.setattr(sys, "stdin", Typed("n\n"))
    refused = await at("drain", "attic", terminal=True)
    assert refused.code == 0 and "not confirmed" in refused.out
    assert [request.dry_run for request in world.asked(ChangeLayout)] == [True]
    cancelled = await at("drain", "attic", "--yes")  # the layout still shows the node as joined
    assert cancelled.code == 2 and "draining was cancelled by another command" in cancelled.err
    assert (await at("drain", "attic", "--undo")).out == "attic stores chunks again\n"


async def test_remove_changes_nothing_without_a_confirmation(at, world, monkeypatch):
    world.answers = await well(world)
    monkeypatch.setattr(sys, "stdin", Typed("n\n"))
    ended = await at("remove", "attic", terminal=True)
    assert (ended.code, world.asked(RemoveMember)) == (0, []) and "not confirmed" in ended.out


@pytest.mark.slow
async def test_a_stolen_node_is_removed_and_can_be_reported_again(own_at, own_world):
    await own_world.join("vault")
    (vault,) = [peer for peer in await own_world.client.peers() if peer.role == "vault"]
    removed = await own_at("remove", vault.node[:12], "--stolen", "--yes")
    assert removed.code == 0 and "; all nodes now reject it" in removed.out, removed
    assert "shows each further step" in removed.err
    again = await own_at("remove", vault.node, "--stolen", "--yes")
    assert again.code == 0 and "was already removed" in again.out, again


@pytest.mark.parametrize("options", [(), ("--force",)])
async def test_the_only_node_is_not_removed_even_by_force(at, world, options):
    (own,) = await world.client.peers()
    refused = await at("remove", own.node[:12], "--yes", *options)
    assert refused.code == 10 and "cannot remove itself" in refused.err, refused
    assert world.asked(RemoveMember) == [], "the preview's refusal ends the command"
