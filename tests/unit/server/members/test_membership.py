"""How a full node invites, admits and removes members.

For nodes marked out, see tests/cluster/server/members/test_members.py.
"""

import asyncio
import re
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import pytest

from dfs_core.client import Client
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.invitation import Invitation, redeem_proof
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.admin_messages import SEARCHING, HealthItem, ItemsListed, MemberChange
from dfs_core.encoding.control_messages import Invite
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown, Redeem
from dfs_core.errors import InvalidInput, NoMajority, NotAllowed, NotLeader, PeerError, Refused, StoreFull
from dfs_core.limits import INVITATION_EXPIRES_S_MAX, UPTIME_SAVE_PERIOD_S
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.ids import NodeId
from dfs_core.problems.too_old import Absence
from dfs_core.replication.log.member_admission import TimedInvitations
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.members.membership import NAMED_MAX, ClusterApi, RemovalCheck
from dfs_core.server.node_names import NameRegistry
from tests.support.context import context
from tests.support.virtual_time import advance_until, settle
from tests.unit.server.exchanges import FakeLink, ask
from tests.world import CHUNK, recorded


async def test_a_node_removes_neither_itself_nor_unknown_nodes(world):
    for node, reason in ((str(world.node.node_id), "self"), ("ab" * 32, "unknown")):
        for force in (False, True):
            with pytest.raises(Refused) as caught:
                await world.client.remove_member(node, force=force)
            assert caught.value.reason == reason
    with world.without_leader() as asked, pytest.raises(InvalidInput):
        await world.client.remove_member("attic")
    asked.assert_awaited()  # the node looks first who is a member now


async def test_an_operator_removes_its_own_node_through_another_full_node(own_world):
    folder, first = own_world.place / "laptop", own_world.node
    await asyncio.to_thread(join, await first.invite("operator", 600.0, "manage"), folder)
    async with Client.connect_tls(folder) as laptop:
        with pytest.raises(Refused, match="only another full node"):
            await laptop.remove_member(str(first.node_id), force=True)
    second = await own_world.join("full")
    await (await Client.connect_tls(folder)).close()  # the operator learns of the new node
    place = ("--connect", str(second.ready_line["listen"]), "--operator-dir", str(folder))
    code, output = await own_world.run("remove", second.node_id.short, *place)
    assert code == 0, output
    assert [peer.node for peer in await own_world.client.peers()] == [str(first.node_id)]


async def test_the_event_of_an_invitation_does_not_contain_the_invitation(world):
    watcher, admission = world.node.events.subscribe(), world.node.full.admission
    with patch.object(admission, "tick", wraps=admission.tick) as counted:
        made = await world.client.invite("vault", 60.0)
    counted.assert_called()  # its time begins now, and not when the node last counted
    assert (made.role, made.expires_s) == ("vault", 60.0)
    assert made.line not in await recorded(watcher, "an invitation for a vault")


async def test_no_operator_invites_full_nodes_even_without_a_permission_check():
    unused = None
    api = ClusterApi(context(consensus=unused), admission=unused, removal=unused)
    with pytest.raises(NotAllowed):
        await ask(api, Invite("full"), FakeLink(NodeId(b"n" * 32), "operator"))


async def test_a_node_that_is_needed_is_removed_by_force_only(own_world):
    client, vault = own_world.client, await own_world.join()
    await own_world.put("a", data=bytes(CHUNK))
    with pytest.raises(Refused):
        await client.remove_member(vault.node_id.short)
    assert len(await client.peers()) == 2
    watcher = own_world.node.events.subscribe()
    await client.remove_member(vault.node_id.short, force=True)
    assert [peer.node for peer in await client.peers()] == [str(own_world.node.node_id)]
    await recorded(watcher, "was removed from the cluster")
    with pytest.raises(Refused, match="is not a member"):
        await client.remove_member(str(vault.node_id), force=True)


async def test_a_long_search_for_last_copies_shows_its_progress_in_the_preview_and_in_the_removal(own_world):
    client, vault, shown = own_world.client, await own_world.join(), list[str]()
    with patch.object(own_world.node.full.audit.audit, "only_on") as only_on:
        only_on.side_effect = [Refused(SEARCHING, "a third"), [], Refused(SEARCHING, "half"), []]
        change = MemberChange(str(vault.node_id), state="removed")
        assert not (await client.preview_layout(change, on_progress=shown.append)).lost_unknown
        await client.remove_member(str(vault.node_id), on_progress=shown.append)
    assert (shown, len(await client.peers())) == (["a third", "half"], 1)


async def test_the_preview_of_a_removal_says_why_the_lost_files_are_unknown(own_world):
    vault = await own_world.join()
    removal = MemberChange(str(vault.node_id), state="removed")
    for error, why in (
        (NotLeader(), "the copies are still being counted"),
        (PeerError("attic", "no answer"), "attic: no answer"),
    ):
        with patch.object(own_world.node.full.audit.audit, "only_on", side_effect=error):
            preview = await own_world.client.preview_layout(removal)
        assert preview.lost_unknown == why
        assert preview.removal_refused == ""


async def test_the_search_for_files_that_only_one_node_holds_waits_for_a_slow_majority(own_world):
    vault = await own_world.join()
    with own_world.without_leader() as catch_up:
        catch_up.side_effect = lambda patient=False: patient
        assert not (await own_world.node.full.audit.only_on(vault.node_id, 1)).items


ME, OTHER, OPERATOR = (NodeId(bytes([number]) * 32) for number in (0, 1, 2))
THIRD = NodeId(bytes([1, 1]) + bytes(30))


def member(node, role, state="joined", capacity=1):
    return MemberRecord(node.digest, b"", role, "", capacity, state, [])


def removal(only_on=None, *, copies=3, stored=True, others=(), needed=ME):
    records = [member(ME, "full"), member(OTHER, "full"), member(OPERATOR, "operator"), *others]
    members = MemberList(MembersKnown(1, copies, records))
    return RemovalCheck(
        context(
            node=ME,
            members=members,
            catalog=SimpleNamespace(copies_in_use=lambda: {"": copies} if stored else {}),
            consensus=SimpleNamespace(majority_alive=lambda without=None: without != needed, missing_voters=list),
            peers=SimpleNamespace(
                alive=lambda: frozenset({OTHER}), absence=lambda nodes: Absence([node.short for node in nodes])
            ),
        ),
        NameRegistry(members),
        only_on,
    )


def listed(count, *, more=False):
    items = [HealthItem(f"photos/{number}", 2, 10, 1, 1, 1) for number in range(count)]
    return ItemsListed(items, "photos/x" if more else "", 0, 3)


async def test_a_voter_that_the_others_need_is_not_removed_even_with_force():
    with pytest.raises(Refused, match="offline") as refused:
        await removal(needed=OTHER).check(OTHER, True)
    assert refused.value.reason == "majority"


@pytest.mark.parametrize(
    ("answer", "given", "refusal"),
    [
        (listed(0), {"others": [member(THIRD, "vault")]}, ""),
        (listed(0), {"copies": 1}, ""),
        (listed(0), {"stored": False}, ""),
        *(
            (listed(0), {"others": others}, "only one copy of each file would be left, but the target is 3")
            for others in (
                [],
                [member(THIRD, "vault", "out")],
                [member(THIRD, "full", "draining")],
                [member(THIRD, "vault", "removed")],
                [member(THIRD, "full", capacity=0)],
            )
        ),
        (listed(1), {}, "photos/0.*'dfs-core drain 010101010101'"),
        (listed(NAMED_MAX + 1), {}, f"photos/{NAMED_MAX - 1}.* and more"),
        (listed(0, more=True), {}, "some files and more"),
        (NotLeader(""), {}, "not known yet"),
        (PeerError("ab" * 32, "timed out"), {}, "not known yet"),
        (NoMajority([]), {}, "majority"),
    ],
)
async def test_a_node_that_may_have_last_copies_is_removed_by_force_only(answer, given, refusal):
    only_on = AsyncMock(side_effect=[answer])
    removing = removal(only_on, **given)
    await removing.check(OPERATOR, False)
    await removing.check(OTHER, True)
    only_on.assert_not_called()  # neither needs a count
    with pytest.raises((Refused, NoMajority), match=refusal) if refusal else nullcontext():
        await removing.check(OTHER, False)
    assert [call.args for call in only_on.call_args_list] in ([], [(OTHER, NAMED_MAX + 1)])


async def test_files_are_not_called_lost_while_another_unreachable_node_may_have_them():
    away = NodeId(bytes([3]) * 32)
    removing = removal(AsyncMock(return_value=listed(1)), others=[member(THIRD, "vault"), member(away, "vault")])
    with pytest.raises(Refused, match=rf"other unreachable nodes \({away.short}\).*cannot bring them back"):
        await removing.check(THIRD, False)


def test_members_and_operators_are_found_by_the_start_of_their_id():
    """No list of nodes contains operators, but the owner of a stolen laptop must be able to remove one."""
    who = removal(others=[member(THIRD, "vault")])
    assert who.resolve(OTHER.short) == OTHER
    assert who.resolve(str(OPERATOR).upper()) == OPERATOR
    with pytest.raises(InvalidInput, match="'0101' matches 2 members"):
        who.resolve("0101")
    with pytest.raises(InvalidInput, match="no node is called '01'"):
        who.resolve("01")  # it may be the name of a node that was removed
    with pytest.raises(InvalidInput, match=f"operators are {OPERATOR.short}"):
        who.resolve("attic")


HASH = b"h" * 32


@pytest.fixture
async def invitations(state, clock):
    """Of a node that runs."""
    made = TimedInvitations(state, clock)
    running = asyncio.create_task(made.run())
    yield made
    running.cancel()
    await asyncio.wait({running})


async def test_an_invitation_lasts_as_long_as_promised_and_running_time_is_counted_once(invitations, clock):
    clock.advance(5)
    invitations.tick()
    invitations.issue_invitation(HASH, "full", 2 * UPTIME_SAVE_PERIOD_S + 1)
    for _ in range(2):
        await clock.sleeping()
        clock.advance(UPTIME_SAVE_PERIOD_S)
        await settle()
        invitations.tick()
    await clock.sleeping()
    clock.advance(0.9)
    invitations.tick()
    assert invitations.invitation_role(HASH) == "full"
    clock.advance(0.2)
    invitations.tick()
    assert invitations.invitation_role(HASH) is None


async def test_without_unused_invitations_nothing_is_written_and_a_crash_does_not_extend_a_later_one(
    state, invitations, clock, monkeypatch
):
    monkeypatch.setattr(state, "add_running_time", Mock(side_effect=state.add_running_time))
    invitations.issue_invitation(HASH, "full", 1e6)
    invitations.mark_used(HASH)
    for _ in range(100):
        await clock.sleeping()
        clock.advance(1000)
    await clock.sleeping()
    assert state.add_running_time.call_count == 1
    later = b"l" * 32
    invitations.issue_invitation(later, "full", 60.0)
    assert TimedInvitations(state, clock).invitation_role(later) == "full"
    state.add_running_time(60.0)
    assert TimedInvitations(state, clock).invitation_role(later) is None
    assert TimedInvitations(state, clock).invitation_role(HASH) == "full", "its member may ask again"


async def test_time_that_passes_during_a_save_is_not_lost(invitations, clock, monkeypatch):
    invitations.issue_invitation(HASH, "full", UPTIME_SAVE_PERIOD_S + 5)
    saving, release = asyncio.Event(), asyncio.Event()

    async def slowly(save):
        saving.set()
        await release.wait()
        save()

    monkeypatch.setattr(asyncio, "to_thread", slowly)
    await clock.sleeping()
    clock.advance(UPTIME_SAVE_PERIOD_S)
    await saving.wait()
    clock.advance(6)
    invitations.tick()
    release.set()
    await clock.sleeping()
    assert invitations.invitation_role(HASH) is None


async def test_a_full_disk_only_delays_saving_the_running_time(state, invitations, clock, monkeypatch):
    invitations.issue_invitation(HASH, "full", 2 * UPTIME_SAVE_PERIOD_S + 1)
    passed = Mock(side_effect=[StoreFull("the disk is full"), None])
    monkeypatch.setattr(state, "add_running_time", passed)
    for _ in range(2):
        await clock.sleeping()
        clock.advance(UPTIME_SAVE_PERIOD_S)
    await clock.sleeping()
    assert passed.call_args.args == (2 * UPTIME_SAVE_PERIOD_S,)


SPACE = 1 << 30


@pytest.fixture
def admission(world):
    return world.node.full.admission


def invited(admission, role="full"):
    return Invitation.parse(admission.invite(role, 60.0))


def request(invitation, joiner, **other):
    bound = {"secret_hash": invitation.secret_hash, "inviter": invitation.inviter, "role": invitation.role}
    fields = {
        "secret": invitation.secret,
        "certificate": joiner.certificate,
        "proof": redeem_proof(joiner, **bound),
        "zone": "attic",
        "capacity": SPACE,
        "addresses": ["10.0.0.2:7420"],
    }
    return Redeem(**(fields | other))


def test_an_invitation_names_its_node_and_is_limited(admission, world):
    one, other = invited(admission, "vault"), invited(admission, "vault")
    assert (one.inviter, one.role) == (world.node.node_id, "vault")
    assert one.addresses == (world.node.ready_line["listen"],)
    assert one.secret != other.secret
    for expires_s in (0.0, -1.0, 0.5, INVITATION_EXPIRES_S_MAX + 1, float("nan"), float("inf")):
        with pytest.raises(InvalidInput):
            admission.invite("full", expires_s)
    with pytest.raises(InvalidInput):
        admission.invite("king", 60.0)


@pytest.mark.parametrize(
    ("invited_as", "role", "capacity"),
    # A witness comes first: it needs to know which dfs all others run, and none of these ever starts.
    [("witness", "vault", 0), ("full", "full", SPACE), ("vault", "vault", SPACE), ("operator", "operator", 0)],
)
async def test_a_node_is_admitted_as_it_was_invited_and_describes_itself(admission, invited_as, role, capacity):
    invitation, joiner = invited(admission, invited_as), Identity.generate()
    member, spent = admission.check(request(invitation, joiner))
    assert (spent, invitation.role) == (invitation.secret_hash, role)
    described = joiner.node_id.digest, joiner.certificate, role, "attic", capacity, "joined", ["10.0.0.2:7420"]
    assert member == MemberRecord(*described, witness=invited_as == "witness")
    await admission.admit(member, spent, FEATURE_LEVEL)
    welcome = admission.welcome(member)
    (listed,) = (each for each in welcome.members if each.node == member.node)
    assert (welcome.role, listed.capacity, listed.witness) == (role, capacity, member.witness)
    assert bool(welcome.secrets) == (role == "full"), "only a full node gets the secrets"
    assert role != "full" or ClusterSecrets.decode(welcome.secrets).epochs
    stranger, _ = admission.check(request(invitation, Identity.generate()))
    with pytest.raises(NotAllowed, match="another"):
        await admission.admit(stranger, spent, FEATURE_LEVEL)


def test_only_a_proof_for_this_invitation_and_key_is_accepted(admission):
    invitation, joiner, thief = invited(admission, "vault"), Identity.generate(), Identity.generate()
    other = request(invitation, thief)
    for wrong in ({"proof": other.proof}, {"certificate": other.certificate}, {"secret": b"x" * 16}):
        with pytest.raises(NotAllowed):
            admission.check(request(invitation, joiner, **wrong))
    for wrong in ({"zone": "\n"}, {"capacity": -1}, {"addresses": ["nowhere"]}):
        with pytest.raises(InvalidInput):
            admission.check(request(invitation, joiner, **wrong))


async def test_remove_names_the_files_that_lose_their_last_copy_before_it_asks(own_world, monkeypatch):
    """The audit takes a few seconds to count the copies."""
    monkeypatch.setattr("dfs_core.replication.files.under_replicated.SCAN_VERSIONS_MAX", 1)  # as in a large catalog
    vault = await own_world.join("vault")
    await own_world.client.change_setting("copies", 1)
    await own_world.client.change_layout(MemberChange(str(own_world.node.node_id), state="draining"))
    for name in ("a", "b"):
        await own_world.put(name, data=name.encode() * 100_000)
    await advance_until(lambda: not own_world.chunks[own_world.node.node_id].chunks)
    await own_world.client.change_layout(MemberChange(str(own_world.node.node_id), state="joined"))
    await own_world.end(vault)
    removal = MemberChange(str(vault.node_id), state="removed")
    await advance_until(lambda: own_world.client.preview_layout(removal), lambda found: not found.lost_unknown)
    _, output = await own_world.run("remove", str(vault.node_id), "--force")
    shown = output.partition("from the cluster permanently?")[0]
    assert re.findall(r"no copy +(\S+) \(version", shown) == [own_world.key("a"), own_world.key("b")]
    assert "Keep its disk" in output
