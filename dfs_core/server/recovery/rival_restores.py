"""Keep a restore that its vault has refused from accepting files, which nobody would look for in an abandoned cluster.

Two restores of the same lost cluster are rivals, and a vault stays with the first that reaches it (`member_list.py`).
The full nodes share two facts about their generation of the log as records, so that both outlast a restart and reach
the machines that join: which vaults have refused it, and whether any vault has ever accepted it. A restore that was
once accepted may hold the owner's newest files, and therefore never stops. A witness counts for neither.

A cluster that was never restored records a refusal in the same way, when a restore has taken its vault.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection

from dfs_core.errors import NotEnoughCopies
from dfs_core.model.audit.health import vault_of_other_restore
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems.advice import explained
from dfs_core.problems.text_parsers import OTHER_RESTORE
from dfs_core.replication.log.member_list import is_restored
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.records.record_store import RecordStore, Topic

TOPIC = "rival restores"  # saved, and sent to other nodes
CHECK_INTERVAL_S = 0.1  # so that an acceptance is on record even if the node stops right after it
_ACCEPTED = "accepted"


class RivalRestores:
    """Whether the vaults have accepted or refused this full node's generation of the log."""

    def __init__(
        self,
        context: FullContext,
        records: RecordStore,
        refusing: Collection[NodeId],
        ask_vaults: Callable[[], Awaitable[object]],
    ) -> None:
        """`refusing` is the live set of vaults that this node has found with a rival. `ask_vaults` fills it."""
        self._context, self._members = context, context.members
        self._records, self._facts = records, Topic(records, TOPIC, bool)
        self._refusing, self._ask_vaults = refusing, ask_vaults

    async def run(self) -> None:
        """Record the answers of the vaults, and mark the refusing ones in the mesh, until cancelled."""
        watch = self._context.watch(CHECK_INTERVAL_S)
        while True:
            self._update()
            await watch.wait()

    async def check_new_files(self) -> None:
        """Raise NotEnoughCopies if a vault has refused this restore, and none has ever accepted it."""
        if not self._awaits_acceptance():
            return
        await self._ask_vaults()  # the node may have just started
        await self._records.synchronize()  # or joined
        self._update()
        refusing = [vault for vault in self._refused_by() if vault.stores_chunks]
        if refusing and self._awaits_acceptance():
            problem = vault_of_other_restore(refusing[0]).map(self._context.events.name_nodes)
            error = NotEnoughCopies(1, 0, {str(vault.node): OTHER_RESTORE for vault in refusing})
            error.reword(explained(f"no files can be added, because {problem.summary}", problem.remedy.text))
            raise error

    def _awaits_acceptance(self) -> bool:
        return is_restored(self._members.known) and self._name(_ACCEPTED) not in self._facts.all()

    def _update(self) -> None:
        alive = self._context.peers.alive()
        linked = [vault for vault in self._vaults() if vault.node in alive]
        facts: dict[str, bool | None] = {self._name(node): True for node in self._refusing}
        facts |= {self._name(vault.node): None for vault in linked}
        if self._awaits_acceptance() and any(vault.stores_chunks for vault in linked):
            facts[self._name(_ACCEPTED)] = True
        self._facts.note(facts)
        self._context.peers.mark_other_restore({vault.node for vault in self._refused_by()})

    def _vaults(self) -> list[Member]:
        return [member for member in self._members.layout.members if member.role == "vault" and member.listed]

    def _refused_by(self) -> list[Member]:
        return [vault for vault in self._vaults() if self._name(vault.node) in self._facts.all()]

    def _name(self, fact: NodeId | str) -> str:
        return f"{self._members.known.generation_id.hex()} {fact}"
