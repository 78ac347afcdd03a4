"""A witness that lost its log or was offline for a long time: what it can still do, and what it must not do."""

import pytest

from dfs_core.encoding.commands import SetSetting
from dfs_core.errors import NoMajority, OutcomeUnknown
from tests.cluster.replication.workers.gc_scenarios import RaceSteps
from tests.cluster.replication.workers.test_copies import set_copies
from tests.cluster.server.members.test_intermittent_nodes import DATA, simulated
from tests.cluster.server.recovery.test_disaster import alarms, set_witness, until_alarm
from tests.soak.simulation.cluster import SimCluster


@pytest.mark.parametrize("damaged", [False, True])
def test_a_vault_that_lost_its_votes_keeps_its_chunks_and_votes_no_more(tmp_path, damaged):
    async def scenario(cluster: SimCluster) -> None:
        first, second, vault = cluster.nodes
        await set_witness(cluster, vault, votes=True)
        await cluster.ask(first, first.ready.store("key", DATA))
        await cluster.until(lambda: bool(vault.stored), "it has a copy", 20.0)
        for starts in range(2):  # on its first return, the others learn the term of its log
            await cluster.kill(vault, silently=False)
            if starts:
                for path in vault.data_dir.glob("witness.sqlite*" if damaged else "witness.*"):
                    path.write_bytes(b"damaged" * 1000) if damaged else path.unlink()
            await cluster.start(vault)
            await cluster.until(lambda: vault.node_id in first.ready.context.peers.alive(), "it reconnects", 20.0)
        await until_alarm(vault, f"'dfs-core layout set {vault.node_id.short} --no-witness'")
        await cluster.until(lambda: "the witness" in str(first.ready.health.report.reasons), "health reports it", 40.0)
        await cluster.kill(second, silently=True)
        with pytest.raises((NoMajority, OutcomeUnknown)):  # it may already have voted for another node
            await cluster.ask(first, first.ready.store("key", b""))
        assert await cluster.ask(first, first.ready.retrieve("key")) == DATA
        await cluster.start(second)
        await set_witness(cluster, vault, votes=False)
        known = vault.ready.context.members
        await cluster.until(lambda: vault.node_id not in known.layout.witnesses, "the vault learns of it", 40.0)
        assert "does not vote" not in await alarms(vault), "the advice was followed"

    simulated(tmp_path, scenario, nodes=2, vaults=1)


def test_a_witness_that_was_offline_for_long_restores_the_majority_after_a_node_is_lost(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        first, second, witness = cluster.nodes
        last = first.ready.full.consensus.last_index
        await cluster.kill(witness, silently=True)
        for number in range(60):
            await cluster.ask(first, first.ready.store(f"key {number}", b"x" * 1000))
        logs = [each.ready.full.log for each in (first, second)]
        await cluster.until(lambda: all(log.first_index > last + 1 for log in logs), "the logs are compacted", 60.0)
        await cluster.kill(second, silently=True)
        await cluster.until(lambda: second.node_id not in first.ready.context.peers.alive(), "it is offline", 20.0)
        await cluster.start(witness)
        await cluster.ask(first, first.ready.store("later", DATA))

    simulated(tmp_path, scenario, nodes=2, witness=True, log_kept_bytes=5_000)


def test_a_folder_with_two_copies_takes_uploads_while_one_of_two_nodes_is_offline(tmp_path):
    """The write quorum follows the number of the folder, not the setting `copies`."""

    async def scenario(cluster: SimCluster) -> None:
        first, second, _ = cluster.nodes
        await cluster.ask(first, first.ready.full.consensus.propose(SetSetting(bytes(16), "copies", 1)))
        await set_copies(RaceSteps(cluster), "photos", 2)
        await cluster.kill(second, silently=True)
        await cluster.until(lambda: second.node_id not in first.ready.context.peers.alive(), "it is offline", 20.0)
        await cluster.until(lambda: first.ready.full.consensus.leads, "it leads", 20.0)
        await cluster.ask(first, first.ready.store("photos/a", DATA))

    simulated(tmp_path, scenario, nodes=2, witness=True)
