"""What a node tracks about its peers: their incarnations, clones of itself, and returns after being marked out."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from dfs_core.catalog.snapshot import GAP
from dfs_core.clock import SystemClock
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown, Met
from dfs_core.errors import StoreFull
from dfs_core.model.ids import NodeId
from dfs_core.problems.text_parsers import GIVEN_UP, OTHER_RESTORE, REMOVED, STILL_MEMBER, TWICE, decode_refusal
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.members.rollback_check import CHECK_INTERVAL_S, EXPELLED_CHECKS, SAVE_PERIOD_S, RollbackCheck
from dfs_core.server.members.surplus_copy_grace import DOCUMENT, OFTEN_RETURNS, ReturnGrace
from dfs_core.server.node_info import LatestReports
from dfs_core.transport.hello import Hello
from dfs_core.util.changes import Changes
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance, advance_until, settle

ME, OTHER, THIRD, VAULT = (NodeId(letter * 32) for letter in (b"m", b"o", b"t", b"v"))
NONCE = b"my own nonce 123"
FORCED = "refused: it is of generation 0 of the log, and a forced recovery went on without it as generation 1"


class Bench:
    """The check of one node, and its links: why some are down, and which ones were closed."""

    def __init__(self, state):
        self.state = state
        self.facts: Any = SimpleNamespace(node=ME, role="full", boot=5, reports=LatestReports())
        roles = {ME: "full", OTHER: "full", THIRD: "full", VAULT: "vault"}
        records = [MemberRecord(node.digest, b"", role, "", 1, "joined", [], 1) for node, role in roles.items()]
        self.members = MemberList(MembersKnown(1, 3, records))
        self.down: dict[NodeId, str] = {}
        self.shut: list[tuple[NodeId, bytes]] = []
        self.changes = Changes()
        self.standing = self.again()

    def why_down(self, node):
        return self.down.get(node, "")

    def shut_out(self, node, nonce, reason):
        assert reason.startswith("refused: ")
        self.shut.append((node, nonce))

    def again(self):
        return RollbackCheck(self.state, self.facts, NONCE, self.members)

    def meet(self, node, boot, nonce=b"n", term=1, log_end=10, *, by=None):
        """`by`: the check of another start."""
        return (by or self.standing).check_hello(node, Hello(boot=boot, boot_nonce=nonce, term=term, log_end=log_end))

    def report(self, node, boot=1, log_term=0, applied=0, met=None):
        report = SimpleNamespace(boot=boot, log_term=log_term, applied=applied, met=met or [])
        self.facts.reports.of_peers[node] = report
        self.changes.notify()
        self.standing.read_reports(self)


@pytest.fixture
def bench(state):
    return Bench(state)


async def test_known_incarnations_of_members_survive_a_restart(bench):
    assert bench.meet(OTHER, 3) == ""
    running = asyncio.create_task(bench.standing.run(bench, bench.changes, SystemClock()))
    await advance(0.1)
    assert "went back from 3 to 2" in bench.meet(OTHER, 2, by=bench.again())
    bench.report(OTHER, boot=3, log_term=2, applied=500)
    await advance(SAVE_PERIOD_S - 1.0)
    assert bench.meet(OTHER, 4, b"x", term=2, by=bench.again()) == "", "progress is saved at intervals"
    await advance(1.0)
    assert "had reached entry 500" in bench.meet(OTHER, 4, b"x", term=2, by=bench.again())
    assert bench.meet(OTHER, 4, b"x", term=2, log_end=500, by=bench.again()) == ""
    running.cancel()


async def test_a_full_disk_only_delays_saving_known_incarnations(bench):
    """A regression: a killed peer returned while the disk was full."""
    bench.meet(OTHER, 3)
    with patch.object(bench.state, "put", side_effect=StoreFull("no room")):
        running = asyncio.ensure_future(bench.standing.run(bench, bench.changes, SystemClock()))
        await advance(0.1)
    assert bench.meet(OTHER, 2, by=bench.again()) == ""
    await advance(CHECK_INTERVAL_S)
    assert "went back from 3 to 2" in bench.meet(OTHER, 2, by=bench.again())
    running.cancel()


def test_a_vault_is_checked_by_its_incarnation_only_and_a_hello_without_a_nonce_not_at_all(bench):
    assert bench.meet(VAULT, 2, term=0, log_end=0) == ""
    bench.report(VAULT, boot=2, applied=77)  # the revision of its member list
    assert bench.meet(VAULT, 3, b"x", term=0, log_end=0) == ""
    assert bench.meet(VAULT, 2, term=0, log_end=0) != ""
    assert bench.standing.check_hello(VAULT, Hello(boot=0)) == ""


@pytest.mark.parametrize(("role", "said"), [("vault", True), ("full", False)])
def test_a_restored_node_with_one_vault_gets_working_advice(bench, role, said):
    """There may be no other full node to remove it or to invite it again."""
    bench.facts.role = role
    assert bench.meet(OTHER, 7) == ""
    reason = bench.meet(OTHER, 6)
    assert ("if no full node is left, run 'dfs-core recovery restore'" in reason) == said
    assert decode_refusal(reason).is_permanent


EARLIER, SAME, RIVAL, LATER = (1, b"earlier"), (2, b"own"), (2, b"rival"), (3, b"later")


def after_a_recovery(bench, role, *, joined_at=0):
    """Put the node into the generation SAME, from which THIRD was left out. After a restore, `joined_at` is not 0."""
    bench.facts.role = role
    members = [(ME, role, "joined"), (OTHER, "full", "joined"), (THIRD, "full", "removed"), (VAULT, "vault", "joined")]
    records = [MemberRecord(node.digest, b"", kind, "", 1, state, [], joined_at) for node, kind, state in members]
    assert bench.members.offer(MembersKnown(GAP + 1, 3, records, [], *SAME))


def greet(bench, node, generation):
    number, generation_id = generation
    return bench.standing.check_hello(node, Hello(generation=number, generation_id=generation_id, term=1))


@pytest.mark.parametrize(
    ("role", "peer", "generation", "reason", "is_split"),
    [
        ("full", OTHER, SAME, "", False),
        ("full", OTHER, EARLIER, STILL_MEMBER, False),
        ("full", THIRD, EARLIER, GIVEN_UP, False),
        ("full", OTHER, LATER, "abandoned in a forced recovery", False),
        ("full", THIRD, LATER, "", False),
        ("full", OTHER, RIVAL, TWICE, True),
        ("full", THIRD, RIVAL, TWICE, False),
        ("full", VAULT, EARLIER, "", False),
        ("full", VAULT, RIVAL, "", False),
        ("full", NodeId(b"x" * 32), RIVAL, "", False),
        ("vault", OTHER, LATER, "", False),
        ("vault", OTHER, RIVAL, TWICE, True),
        ("vault", THIRD, RIVAL, TWICE, True),
        ("vault", VAULT, RIVAL, OTHER_RESTORE, False),
    ],
)
def test_the_roles_decide_whether_a_peer_of_another_generation_is_refused(
    bench, role, peer, generation, reason, is_split
):
    after_a_recovery(bench, role)
    refusal = greet(bench, peer, generation)
    assert reason in refusal
    assert bool(refusal) == bool(reason)
    assert (TWICE in greet(bench, OTHER, SAME)) == is_split


def test_a_vault_that_has_accepted_a_restore_refuses_only_its_rival(bench):
    after_a_recovery(bench, "vault", joined_at=GAP)
    assert greet(bench, OTHER, RIVAL) == OTHER_RESTORE
    assert greet(bench, OTHER, SAME) == ""


def test_links_to_an_outdated_process_of_a_node_are_closed(bench):
    bench.meet(THIRD, 3)
    bench.report(VAULT, met=[Met(THIRD.digest, 9, b"x")])
    assert bench.shut == [], "a vault's report does not count"
    bench.report(OTHER, met=[Met(THIRD.digest, 4, b"x")])
    assert bench.shut == [(THIRD, b"x")]
    bench.report(OTHER, met=[Met(THIRD.digest, 4, b"y")])
    assert bench.shut[1:] == [(THIRD, b"")], "of two processes with one number both stop"
    assert bench.standing.voter_incarnations([THIRD.digest, OTHER.digest]) == []


def test_reports_contain_the_known_incarnations_of_the_voters(bench):
    bench.meet(THIRD, 3, b"t")
    bench.meet(VAULT, 3)
    assert bench.standing.voter_incarnations([ME.digest, THIRD.digest]) == [Met(THIRD.digest, 3, b"t")]


@pytest.mark.parametrize("met", [Met(ME.digest, 6, b"x"), Met(ME.digest, 5, b"x")])
def test_a_node_reports_another_process_with_its_identity(bench, met):
    bench.report(OTHER, met=[Met(ME.digest, 5, NONCE), Met(ME.digest, 4, b"old")])
    assert [each.text for each in bench.standing.problems()] == []
    bench.report(OTHER, met=[met])
    bench.report(OTHER, met=[met])
    (alarm,) = [each.text for each in bench.standing.problems()]
    assert "another process runs on a copy of this data directory" in alarm


def test_a_refused_node_shows_who_refuses_it_and_why(bench, caplog):
    for node in (OTHER, THIRD):
        bench.down[node] = "10.0.0.1:7420: it said goodbye: refused: its disk went back"
    bench.down[VAULT] = "10.0.0.1:7420: refused: what this node said of another one"
    for _ in range(3):
        bench.standing.read_reports(bench)
    both = f"{str(OTHER)[:12]}, {str(THIRD)[:12]}: this node is refused: its disk went back"
    assert [each.text for each in bench.standing.problems()] == [both]
    assert [entry.message for entry in caplog.records] == [both], "said once"
    bench.down.clear()
    bench.standing.read_reports(bench)
    assert [each.text for each in bench.standing.problems()] == []


def refuse(bench, *nodes, reason=REMOVED):
    """Exactly these nodes refuse this node from now on."""
    bench.down = dict.fromkeys(nodes, f"10.0.0.1:7420: it said goodbye: {reason}")


@pytest.mark.parametrize(
    ("nodes", "refusal", "looks", "said"),
    [
        ((OTHER, THIRD), REMOVED, EXPELLED_CHECKS, "it was removed from the cluster"),
        ((OTHER,), FORCED, 1, "went on without it as generation 1"),
    ],
)
async def test_a_node_refused_by_most_full_nodes_or_by_one_of_a_later_generation_is_expelled(
    bench, nodes, refusal, looks, said
):
    expelled = asyncio.ensure_future(bench.standing.expelled())
    refuse(bench, *nodes, reason=refusal)
    for _ in range(looks):
        await settle()
        assert not expelled.done()
        bench.standing.read_reports(bench)
    assert said in await expelled


async def test_weak_or_temporary_refusals_expel_no_node(bench):
    expelled = asyncio.ensure_future(bench.standing.expelled())
    for change in (
        lambda: refuse(bench, OTHER, VAULT),
        lambda: refuse(bench, VAULT, reason=FORCED),
        lambda: refuse(bench, OTHER, THIRD, reason="it is banned here for a while"),
        lambda: refuse(bench),
    ):
        refuse(bench, OTHER, THIRD)
        for _ in range(EXPELLED_CHECKS - 1):
            bench.standing.read_reports(bench)
        change()
        for _ in range(EXPELLED_CHECKS):
            bench.standing.read_reports(bench)
    await settle()
    assert not expelled.done()
    expelled.cancel()


LAPTOP, NAS = NodeId(b"l" * 32), NodeId(b"n" * 32)
DAY_S = 86_400.0


class World:
    """Members whose state a test sets, and what was saved."""

    def __init__(self):
        self.clock, self.kept = ManualClock(), {}
        self.listeners: list = []
        self.layout = SimpleNamespace(members=[], storing_nodes=frozenset([NAS]))
        self.returns = self.start()

    def start(self):
        members = SimpleNamespace(layout=self.layout, listen=self.listeners.append)
        state = SimpleNamespace(get=self.kept.get, put=self.kept.__setitem__)
        return ReturnGrace(context(members=members, clock=self.clock), state, kept_s=DAY_S)

    async def night(self):
        """The laptop sleeps for eight hours."""
        self.kept.pop(DOCUMENT, None)
        for state, hours in (("out", 8), ("joined", 16)):
            known = SimpleNamespace(members=[SimpleNamespace(node=LAPTOP.digest, state=state)])
            for listener in self.listeners:
                listener(known)
            self.clock.advance(hours * 3600)
        await advance_until(lambda: DOCUMENT in self.kept)  # it is saved in a thread

    def spares(self, free=50):
        return self.returns.current(lambda: {NAS: SimpleNamespace(free=free, capacity=100)}).keepers


async def test_surplus_copies_stay_for_some_time_after_a_return_where_there_is_space():
    world = World()
    assert world.spares() == frozenset(), "no node was away: what is misplaced goes at once"
    await world.night()
    assert world.spares() == {NAS}
    assert world.spares(free=10) == frozenset()
    world.layout.storing_nodes = frozenset()
    assert world.spares() == frozenset(), "a draining node is emptied all the same"
    world.layout.storing_nodes = frozenset([NAS])
    world.returns = world.start()
    assert world.spares() == {NAS}, "also after a restart"
    world.clock.advance(DAY_S)
    assert world.spares() == frozenset()
    await world.night()
    world.returns.end_grace_period()
    await advance_until(lambda: len(world.kept) == 2)
    world.returns = world.start()
    assert world.spares() == frozenset(), "a restart does not revive a grace period that was ended"


async def test_a_node_that_returns_repeatedly_counts_as_often_offline():
    world = World()
    for _ in range(OFTEN_RETURNS):
        assert not world.returns.is_often_offline(LAPTOP)
        await world.night()
    assert world.returns.is_often_offline(LAPTOP) and not world.returns.is_often_offline(NAS)
    world.clock.advance(30 * DAY_S)
    assert not world.returns.is_often_offline(LAPTOP)
