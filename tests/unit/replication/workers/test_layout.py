"""The leader's workers for the layout: marking nodes out, and copies on vaults."""

from collections.abc import Callable

import pytest

from dfs_core.catalog.query import ClusterInfo
from dfs_core.encoding.commands import Outcome, SetMember
from dfs_core.encoding.peer_messages import NodeReport, Silence
from dfs_core.errors import NoMajority
from dfs_core.limits import GIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.liveness import HELD_FACTOR
from dfs_core.model.members.member import Member, State
from dfs_core.model.settings import SETTINGS
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.replication.workers.feature_level import copies_on_vaults
from dfs_core.replication.workers.mark_out import MarkOutWorker
from tests.support.clock import ManualClock
from tests.support.context import context

from ..conftest import node_id

OUT_S = 60.0


class Bench:
    """Node 1's worker in a cluster of `count`; what everybody hears is set by hand, and the log decides at once."""

    def __init__(self, count=4):
        self.clock = ManualClock()
        self.leads, self.failing = True, False
        self.applied_index = 10
        self.states: dict[int, State] = dict.fromkeys(range(1, count + 1), "joined")
        self.members = MemberList(known_members(0, 3, []))
        self.own: dict[NodeId, float] = {}
        self.reports: dict[NodeId, NodeReport] = {}
        self.proposed: list[SetMember] = []
        self.settings = {name: setting.default for name, setting in SETTINGS.items()} | {"out_ms": int(OUT_S * 1000)}
        self.decided()
        for number in range(2, count + 1):
            self.tells(number)
        known = {"members": self.members, "reports": self.reports, "clock": self.clock}
        self.absence = MarkOutWorker(context(node=node_id(1), consensus=self, catalog=self, peers=self, **known))

    def cluster(self):
        return ClusterInfo(b"c" * 16, node_id(1).digest, 1, 3, 1 << 20, self.settings, 0)

    def decided(self):
        """The member list of this moment is what the catalog says, one entry later."""
        self.applied_index += 1
        listed = [
            Member(node_id(number), b"cert", "full", "", 1 << 40, state, (), number)
            for number, state in self.states.items()
        ]
        self.members.offer(known_members(self.applied_index, 3, listed))

    def tells(self, number, *, applied=1 << 30, state="ready", **silences):
        """Node `number` reports; `n4=12.0`: it has heard nothing of node 4 for so long."""
        told = [Silence(node_id(int(name[1:])).digest, length) for name, length in silences.items()]
        self.reports[node_id(number)] = NodeReport(
            node_id(number).digest, 1, "0", 1.0, "full", state, applied, b"", 0, 0, 0, 0, 0, silences=told
        )

    def all_tell(self, **silences):
        """Everybody, node 1 too, has heard nothing of these for so long; the silent ones do not tell."""
        self.own = {node_id(int(name[1:])): length for name, length in silences.items()}
        for number in self.states:
            if number != 1 and f"n{number}" not in silences:
                self.tells(number, **silences)

    def alive(self):
        return frozenset(node_id(number) for number in self.states if number != 1) - self.own.keys()

    def silences(self):
        return self.own

    async def propose(self, command):
        if self.failing:
            raise NoMajority([])
        self.proposed.append(command)
        number = command.node[0]
        if self.states[number] != command.expects:
            return Outcome("state", "somebody else was sooner")
        self.states[number] = command.state
        self.decided()
        return Outcome()

    def said(self):
        """What was proposed since the last look: (node, expected, wanted)."""
        proposed, self.proposed = self.proposed, []
        return [(command.node[0], command.expects, command.state) for command in proposed]


@pytest.fixture
def bench():
    return Bench()


async def test_a_node_silent_for_the_configured_time_goes_out_and_a_failed_decision_is_repeated(bench):
    bench.all_tell(n4=OUT_S - 1)
    assert not await bench.absence.step()
    bench.all_tell(n4=OUT_S)
    bench.failing = True
    with pytest.raises(NoMajority):
        await bench.absence.step()
    bench.failing = False
    assert await bench.absence.step()
    assert bench.said() == [(4, "joined", "out")]
    assert not await bench.absence.step(), "once is enough"
    assert bench.absence.stats.done == 1


STAYS: dict[str, Callable[[Bench], object]] = {
    "the setting is longer": lambda bench: bench.settings.update(out_ms=600_000),
    "this node does not lead": lambda bench: setattr(bench, "leads", False),
    "the member list is older than the log": lambda bench: setattr(bench, "applied_index", 1),
    "nodes that run have not reported": lambda bench: [bench.reports.pop(node_id(number)) for number in (2, 3)],
}


@pytest.mark.parametrize("why", STAYS)
async def test_a_silent_node_stays(bench, why):
    bench.all_tell(n4=OUT_S)
    STAYS[why](bench)
    assert not await bench.absence.step()


async def test_a_leader_that_is_out_itself_returns(bench):
    """It was away, came back, and was elected before the one before had let it in: simulated seed 75."""
    bench.states[1] = "out"
    bench.decided()
    assert await bench.absence.step()
    assert bench.said() == [(1, "out", "joined")]


async def test_a_node_that_is_reachable_again_returns_once_it_has_read_that_it_was_out(bench):
    bench.all_tell(n4=OUT_S)
    await bench.absence.step()
    bench.said()
    bench.all_tell()
    bench.tells(4, applied=bench.members.revision - 1)
    assert not await bench.absence.step()
    bench.tells(4, applied=bench.members.revision, state="stopping")
    assert not await bench.absence.step()
    bench.tells(4, applied=bench.members.revision)
    assert await bench.absence.step()
    assert bench.said() == [(4, "out", "joined")]


async def test_held_nodes_go_out_one_by_one_and_a_new_leader_waits_again():
    bench = Bench(5)
    long = HELD_FACTOR * OUT_S
    bench.all_tell(n4=long + 1, n5=long)
    assert not await bench.absence.step()
    assert bench.absence.held == (node_id(4), node_id(5))
    assert (bench.absence.stats.waiting, str(node_id(4))[:12] in bench.absence.stats.detail) == (2, True)
    bench.clock.advance(OUT_S - 1)
    assert not await bench.absence.step()
    bench.leads = False
    await bench.absence.step()
    assert bench.absence.held == ()
    bench.leads = True
    await bench.absence.step()
    bench.clock.advance(OUT_S)
    assert await bench.absence.step()
    assert bench.said() == [(4, "joined", "out")]
    assert not await bench.absence.step()
    bench.clock.advance(OUT_S)
    assert await bench.absence.step()
    assert bench.said() == [(5, "joined", "out")]


async def test_a_concurrent_change_of_a_member_is_not_overwritten(bench):
    bench.all_tell(n4=OUT_S)
    bench.states[4] = "draining"  # decided, and not yet in this node's list
    assert await bench.absence.step()
    assert bench.states[4] == "draining"


ME, OTHER, VAULT, SECOND = (NodeId(bytes([number]) * 32) for number in range(1, 5))


def member(node, role="full", capacity=100 * GIB):
    return Member(node, b"", role, "", capacity, "joined", (), 1)


@pytest.mark.parametrize(
    ("capacities", "now", "stored", "wanted"),
    [
        ((100,), 2, 500, 2),  # one vault has one copy of everything at most: nothing to choose
        ((100, 100), 0, 50, 2),
        ((100, 100), 2, 90, 2),
        ((100, 100), 2, 99, 1),  # two copies do not fit any more, one does
        ((100, 100), 1, 90, 1),
        ((100, 100), 1, 70, 2),
        ((100, 10), 2, 20, 1),  # the small one could not have its copy of everything
    ],
)
def test_vaults_keep_two_copies_while_they_have_space(capacities, now, stored, wanted):
    vaults = [member(node, "vault", size * GIB) for node, size in zip((VAULT, SECOND), capacities, strict=False)]
    layout = Layout(1, (member(ME), member(OTHER), *vaults), 3, now)
    assert copies_on_vaults(layout, stored * GIB) == wanted
