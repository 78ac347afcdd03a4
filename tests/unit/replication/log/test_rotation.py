"""Secret rotation: a new secret reaches a majority before it is logged, and is sent only to listed full nodes."""

import pytest

from dfs_core.catalog.query import SecretEpochRecord
from dfs_core.crypto.recovery import recovery_authority
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import Outcome, SecretEpoch
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import AskSecret, HoldSecret, MembersKnown, SecretTold
from dfs_core.errors import NoMajority, PeerUnreachable, Refused
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.model.consensus.raft_types import Configuration
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.recovery.secret_rotation import Rotation
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance_until
from tests.unit.replication.chunk_world import beside, node_id
from tests.unit.replication.conftest import record

ME, TWO, THREE, VAULT, GONE = map(node_id, range(1, 6))


class World:
    """This node's keys, the others, and a log that answers as it is told."""

    def __init__(self):
        self.current = 1
        self.missing_epochs: list[SecretEpochRecord] = []
        self.happened: list[object] = []
        self.down: set[NodeId] = set()
        self.told: dict[NodeId, bytes] = {}
        self.outcome = Outcome()
        self.configuration = Configuration.of([ME.digest, TWO.digest, THREE.digest])
        others = [record(4, "vault"), record(5, state="removed")]
        self.members = MemberList(MembersKnown(9, 3, [record(1), record(2), record(3), *others]))
        parts = {"members": self.members, "clock": ManualClock(), "token": lambda size: bytes(range(size))}
        self.rotation = Rotation(
            context(node=ME, consensus=self, peers=self, catalog=self, **parts), self, self.refresh
        )

    def save(self, number, secret):
        self.happened.append(("held here", number, secret))

    def get(self, number, secret_hash):
        return next((secret for secret in self.told.values() if ("held here", number, secret) in self.happened), None)

    async def refresh(self):
        self.happened.append("refreshed")

    def cluster_lock(self):
        return ClusterLock()

    async def catch_up(self):
        return True

    async def propose(self, command):
        self.happened.append(command)
        return self.outcome

    def alive(self):
        return frozenset({TWO, THREE, VAULT, GONE}) - self.down

    async def call(self, node, request, *, timeout_s):
        if node in self.down:
            raise PeerUnreachable(str(node), "down")
        self.happened.append((node, request))
        if isinstance(request, AskSecret):
            if node not in self.told:
                raise Refused("epoch", "not held here")
            return SecretTold(self.told[node])
        return Done()

    def said(self, kind):
        pairs = [each for each in self.happened if isinstance(each, tuple) and isinstance(each[1], kind)]
        return [node for node, _ in pairs]


@pytest.fixture
def world():
    return World()


@pytest.mark.parametrize("down", [set(), {THREE}], ids=["", "one is offline and fetches it later"])
async def test_full_nodes_have_the_secret_before_the_log_entry(world, down):
    world.down = down
    rotated = await world.rotation.rotate()
    others = sorted({TWO, THREE} - down)
    assert (rotated.epoch, rotated.waiting) == (2, [*map(str, down)])
    assert rotated.holding == [str(ME), *map(str, others)]
    (command,) = [each for each in world.happened if isinstance(each, SecretEpoch)]
    place = world.happened.index(command)
    assert all(world.happened.index(each) < place for each in world.happened if isinstance(each, tuple))
    secrets = ClusterSecrets({2: bytes(range(32))}, 2)
    assert (command.number, command.hash) == (2, secrets.hash(2))
    assert command.authority == recovery_authority(secrets, 2).certificate
    assert world.happened[-1] == "refreshed"
    assert sorted(world.said(HoldSecret)) == others, "neither a vault nor a removed node"


async def test_without_a_majority_that_has_the_secret_the_epoch_does_not_change(world):
    world.down = {TWO, THREE}
    with pytest.raises(NoMajority):
        await world.rotation.rotate()
    assert not any(isinstance(each, SecretEpoch) for each in world.happened)


async def test_a_rotation_refused_by_the_log_fails(world):
    world.outcome = Outcome(reason="epoch", text="somebody else was quicker")
    with pytest.raises(Refused, match="quicker"):
        await world.rotation.rotate()


@pytest.mark.parametrize("first", [{}, {TWO: b"w" * 32}], ids=["lacks it", "has another one"])
async def test_a_node_that_was_offline_queries_full_nodes_until_one_sends_the_current_secret(world, first):
    secret = b"t" * 32
    world.missing_epochs = [SecretEpochRecord(2, ClusterSecrets({2: secret}, 2).hash(2), b"certificate", False, 7)]
    world.told = {**first, THREE: secret}
    async with beside(world.rotation.run()):
        await advance_until(lambda: "refreshed" in world.happened)
    held = [each for each in world.happened if isinstance(each, tuple) and each[0] == "held here"]
    assert held == [("held here", 2, secret)]
    assert {VAULT, GONE}.isdisjoint(world.said(AskSecret))
