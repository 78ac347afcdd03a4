"""A witness in trouble: what it can still do, and what it must not."""

import pytest

from dfs_core.errors import NoMajority, OutcomeUnknown
from tests.simulation.cluster import SimCluster

from .test_disaster import said, says, set_witness
from .test_intermittent_nodes import DATA, simulated


@pytest.mark.parametrize("damaged", [False, True])
def test_a_vault_that_lost_its_votes_keeps_its_chunks_and_votes_no_more(tmp_path, damaged):
    async def story(cluster: SimCluster) -> None:
        first, second, vault = cluster.nodes
        await set_witness(cluster, vault, votes=True)
        await cluster.ask(first, first.ready.store("key", DATA))
        await cluster.until(lambda: bool(vault.stored), "it has a copy", 20.0)
        for starts in range(2):  # at its first return, the others learn the term of its log
            await cluster.kill(vault, silently=False)
            if starts:
                for path in vault.folder.glob("witness.sqlite*" if damaged else "witness.*"):
                    path.write_bytes(b"damaged" * 1000) if damaged else path.unlink()
            await cluster.start(vault)
            await cluster.until(lambda: vault.node_id in first.ready.context.peers.alive(), "it is taken in", 20.0)
        await says(vault, f"'dfs-core layout set {vault.node_id.short} --no-witness'")
        await cluster.until(lambda: "the witness" in str(first.ready.health.report.reasons), "health says it", 40.0)
        await cluster.kill(second, silently=True)
        with pytest.raises((NoMajority, OutcomeUnknown)):  # it may have voted for another one before
            await cluster.ask(first, first.ready.store("key", b""))
        assert await cluster.ask(first, first.ready.retrieve("key")) == DATA
        await cluster.start(second)
        await set_witness(cluster, vault, votes=False)
        known = vault.ready.context.members
        await cluster.until(lambda: vault.node_id not in known.layout.witnesses, "it hears so", 40.0)
        assert "does not vote" not in await said(vault), "the advice was followed"

    simulated(tmp_path, story, nodes=2, vaults=1)


def test_a_witness_that_was_away_for_long_steps_in_for_a_lost_machine(tmp_path):
    async def story(cluster: SimCluster) -> None:
        first, second, witness = cluster.nodes
        last = first.ready.full.consensus.last_index
        await cluster.kill(witness, silently=True)
        for number in range(60):
            await cluster.ask(first, first.ready.store(f"key {number}", b"x" * 1000))
        logs = [each.ready.full.log for each in (first, second)]
        await cluster.until(lambda: all(log.first_index > last + 1 for log in logs), "the logs are cut", 60.0)
        await cluster.kill(second, silently=True)
        await cluster.until(lambda: second.node_id not in first.ready.context.peers.alive(), "it is missed", 20.0)
        await cluster.start(witness)
        await cluster.ask(first, first.ready.store("later", DATA))

    simulated(tmp_path, story, nodes=2, witness=True, log_kept_bytes=5_000)
