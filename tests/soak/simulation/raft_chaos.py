"""Randomized testing of the Raft core: run faults, membership changes and client requests, then heal and check.

One seed determines the whole run. It first selects the kinds of faults and their intensity, because a mix of all faults
hides bugs that one kind alone would expose. `run` raises RaftViolation, or an AssertionError of the core, if a
guarantee is broken.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from dfs_core.errors import InvalidInput, NotLeader, Refused
from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_types import CONFIGURATION, Configuration
from tests.soak.simulation.raft_cluster import NotReached, RaftCluster, RaftViolation, SimNode

RECOVER_WITHIN_S = 20.0  # simulated time in which the cluster must converge after the last fault


@dataclass(frozen=True)
class Outcome:
    """The trace and the statistics of one run. The counts show that the run did useful work."""

    trace: str
    acknowledged: int
    terms: int
    reads_confirmed: int
    configurations: int  # committed, excluding the initial one
    fetches: int
    snapshots: int  # installed
    forwarded: int  # messages that a member forwarded


class RaftChaos:
    """One randomized run of a `RaftCluster`, determined by its seed."""

    def __init__(
        self,
        seed,
        raft=Raft,
        steps=120,
        compacts_unsynced=False,
        damages=False,
        wrong_latencies=False,
        forwarding=False,
    ):
        """Select the cluster size and the faults for `seed`.

        - With `damages`, logs also lose entries, on one node at a time.
        - With `wrong_latencies`, the nodes' latency estimates are wrong and keep changing.
        - With `forwarding`, members forward the leader's messages to each other, in random order.
        """
        self.random = Random(seed)
        self.steps = steps
        estimates_rng = Random(f"delays {seed}")
        rng = self.random
        self.cluster = RaftCluster(
            rng,
            voters=rng.choice([1, 2, 3, 3, 3, 4, 5]),
            others=rng.choice([0, 1, 2]),
            raft=raft,
            pipelined=rng.random() < 0.5,
            compacts_unsynced=compacts_unsynced,
            delay_s=(lambda node: estimates_rng.choice([0.0, 0.1, 0.5])) if wrong_latencies else (lambda node: 0.0),
            chain=(lambda nodes: estimates_rng.sample(nodes, estimates_rng.randint(0, len(nodes))))
            if forwarding
            else lambda nodes: (),
        )
        for node in self.cluster.nodes.values():
            node.clock_rate = rng.choice([1.0, 1.0, 0.8, 1.25])
        self.randomize_conditions()
        work = [self.propose, self.read]
        if rng.random() < 0.6:
            work += [self.checkpoint, self.compact, self.compact]
        changes = [self.change_members, self.transfer]
        faults = [self.damage] * 3 if damages else []
        faults += [
            self.crash,
            self.crash_all,
            self.crash_and_restart,
            self.partition,
            self.one_way,
            self.pause,
            self.randomize_conditions,
        ]
        chosen = [action for action in faults + changes if rng.random() < 0.5]
        if rng.random() < 0.3:  # this seed concentrates on membership changes
            chosen += changes * 3
        recovery = [self.start_one, self.heal] * 2
        self.actions: list[Callable[[], None]] = work * rng.choice([2, 4, 6]) + chosen * rng.choice([1, 2]) + recovery
        self.step_s = rng.choice([0.02, 0.05, 0.1, 0.2])
        self.proposed = 0

    def run(self) -> Outcome:
        cluster = self.cluster
        for _ in range(self.steps):
            cluster.run_for(self.random.uniform(0, 2 * self.step_s))
            action = self.random.choice(self.actions)
            cluster.note(action.__name__)
            action()
        self.heal_and_check()
        checks = cluster.checks
        return Outcome(
            cluster.trace,
            acknowledged=len(checks.acknowledged),
            terms=max(checks.leaders),
            reads_confirmed=checks.reads_confirmed,
            configurations=sum(entry.kind == CONFIGURATION for entry in checks.applied),
            fetches=cluster.fetches,
            snapshots=cluster.snapshots,
            forwarded=cluster.forwarded,
        )

    def heal_and_check(self) -> None:
        """End all faults, then check that a new command is acknowledged and that every member applies it."""
        cluster = self.cluster
        cluster.heal()
        cluster.conditions.loss = cluster.conditions.duplication = 0.0
        cluster.conditions.delay_s_max = cluster.conditions.write_s_max = 0.005
        for node in cluster.nodes.values():
            node.paused_until = 0.0
            cluster.start(node)
        before = len(cluster.checks.acknowledged)

        def has_new_acknowledgment() -> bool:
            for node in cluster.leaders():
                if cluster.core(node).term not in node.proposals.values():  # older proposals may never finish
                    self.propose_at(node)
            return len(cluster.checks.acknowledged) > before

        try:
            cluster.run_until(has_new_acknowledgment, RECOVER_WITHIN_S)
            cluster.run_until(self.has_converged, RECOVER_WITHIN_S)
        except NotReached as error:
            raise RaftViolation(f"no progress after all faults ended: {error}") from error
        for node in self.members():
            cluster.checks.check_survival(node.applied)

    def members(self) -> list[SimNode]:
        """Return the members in the configuration of the newest leader."""
        leaders = self.cluster.leaders()
        if not leaders:
            return []
        return [self.cluster.nodes[member] for member in self.cluster.core(leaders[0]).configuration.members]

    def has_converged(self) -> bool:
        """Return whether there is a leader and all members have applied its whole log."""
        leaders = self.cluster.leaders()
        return bool(leaders) and {node.applied for node in self.members()} == {self.cluster.core(leaders[0]).last_index}

    # -- clients

    def propose(self) -> None:
        for node in self.cluster.leaders():
            if self.random.random() < 0.7:
                for _ in range(self.random.choice([1, 1, 1, 4, 12])):
                    self.propose_at(node)

    def propose_at(self, node: SimNode) -> None:
        self.proposed += 1
        try:
            self.cluster.propose(node, b"%d" % self.proposed + b"." * self.random.choice([0, 0, 50, 200]))
        except NotLeader:
            return

    def read(self) -> None:
        for node in self.cluster.leaders():
            self.cluster.read(node)
            for voter in self.cluster.nodes.values():
                if voter is not node and voter.raft is not None:
                    self.cluster.read_via_voter(node, voter)

    # -- local maintenance

    def checkpoint(self) -> None:
        self.cluster.checkpoint(self.any_node())

    def compact(self) -> None:
        """Compact the log of one node or of all nodes, so that a lagging node needs a snapshot."""
        all_nodes = list(self.cluster.nodes.values())
        for node in all_nodes if self.random.random() < 0.3 else [self.any_node()]:
            if node.raft is not None:
                if self.random.random() < 0.7:
                    self.cluster.checkpoint(node)
                self.cluster.compact(node, self.random.choice([0, 0, 0, 1, 4, 20]))

    # -- membership changes

    def change_members(self) -> None:
        """Make a random node a voter, a learner or a non-member."""
        for leader in self.cluster.leaders():
            current = self.cluster.core(leader).configuration
            member = self.random.choice(list(self.cluster.nodes))
            voters = [voter for voter in current.voters if voter != member]
            learners = [learner for learner in current.learners if learner != member]
            roles = [voters, learners, []]
            if member in current.voters:
                roles.remove(voters)
            elif member in current.learners:
                roles = [voters, voters, []]
            self.random.choice(roles).append(member)
            wanted = Configuration.of(voters, learners)
            try:
                self.cluster.act(leader, lambda raft, now, wanted=wanted: raft.change_configuration(wanted, now))
            except (Refused, InvalidInput, NotLeader):
                continue

    def transfer(self) -> None:
        for leader in self.cluster.leaders():
            successor = self.random.choice([None, *self.cluster.nodes])
            try:
                self.cluster.act(
                    leader, lambda raft, now, successor=successor: raft.transfer_leadership(successor, now)
                )
            except InvalidInput:
                continue

    # -- faults

    def any_node(self) -> SimNode:
        """Return a random node, with a bias towards the leader."""
        leaders = self.cluster.leaders()
        if leaders and self.random.random() < 0.4:
            return leaders[0]
        return self.random.choice(list(self.cluster.nodes.values()))

    def crash(self) -> None:
        node = self.any_node()
        self.cluster.crash(node, self.random.randint(0, len(node.writes)))
        if self.random.random() < 0.8:
            self.cluster.at(self.random.uniform(0, 0.5), lambda: self.cluster.start(node))

    def crash_all(self) -> None:
        for node in self.cluster.nodes.values():
            self.cluster.crash(node, self.random.randint(0, len(node.writes)))
            self.cluster.at(self.random.uniform(0, 0.5), lambda node=node: self.cluster.start(node))

    def crash_and_restart(self) -> None:
        """Crash a node and restart it immediately, while the others still wait for its responses."""
        node = self.any_node()
        self.cluster.crash(node)
        self.cluster.start(node)

    def damage(self) -> None:
        """Make a random node lose log entries without the others knowing, unless another node is still recovering."""
        node = self.any_node()
        nodes = self.cluster.nodes.values()
        if not all(other.disk.is_whole for other in nodes) or len(self.voters()) < 2:
            return  # another node is still recovering, or there is only one voter
        if (last := self.cluster.checks.applied[-1:]) and not any(
            other is not node and other.disk.term(last[0].index) == last[0].term for other in nodes
        ):
            return  # no other node has the newest applied entry: it was committed while this node was the only voter
        self.cluster.crash(node, self.random.randint(0, len(node.writes)))
        node.disk.lose_entries(
            self.random.choice([0, 0, 1, 5]), node.initial_configuration, self.random.choice([0, 1, 2, 100])
        )
        self.cluster.note("damage", node.id[0])
        self.cluster.at(self.random.uniform(0, 0.5), lambda: self.cluster.start(node))

    def voters(self) -> tuple[bytes, ...]:
        """Return the voters of the newest committed configuration."""
        checks = self.cluster.checks
        newest = checks.configuration_at(len(checks.applied))
        initial_configuration = next(iter(self.cluster.nodes.values())).initial_configuration
        return (newest[1] if newest else initial_configuration).voters

    def start_one(self) -> None:
        down = [node for node in self.cluster.nodes.values() if node.raft is None]
        if down:
            self.cluster.start(self.random.choice(down))

    def pause(self) -> None:
        self.cluster.pause(self.any_node(), self.random.uniform(0, 1.0))

    def partition(self) -> None:
        self.cluster.heal()
        halves: tuple[list[SimNode], list[SimNode]] = ([], [])
        for node in self.cluster.nodes.values():
            halves[self.random.randrange(2)].append(node)
        self.cluster.cut(*halves)

    def one_way(self) -> None:
        """Block one direction between a random node and some of the others."""
        node = self.any_node()
        others = [other for other in self.cluster.nodes.values() if other is not node and self.random.random() < 0.7]
        if self.random.random() < 0.5:
            self.cluster.cut([node], others, both_ways=False)
        else:
            self.cluster.cut(others, [node], both_ways=False)

    def heal(self) -> None:
        self.cluster.heal()

    def randomize_conditions(self) -> None:
        rng, conditions = self.random, self.cluster.conditions
        conditions.delay_s_max = rng.choice([0.002, 0.01, 0.01, 0.05, 0.2, 0.6])
        conditions.loss = rng.choice([0.0, 0.0, 0.02, 0.2])
        conditions.duplication = rng.choice([0.0, 0.0, 0.05, 0.3])
        conditions.write_s_max = rng.choice([0.001, 0.01, 0.01, 0.1, 0.4])


def run(seed: int, **options: Any) -> Outcome:
    """Run one seed with the given `RaftChaos` options. Raises RaftViolation or AssertionError if a guarantee breaks."""
    return RaftChaos(seed, **options).run()
