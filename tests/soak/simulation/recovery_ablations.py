"""Check that the recovery simulation notices the absence of each recovery rule that it reaches within 600 seeds.

    python -m tests.soak.simulation.recovery_ablations [NAME...]    print the first seed that fails without each rule

`make soak WHAT=ablations` runs this. No seeds are recorded, because each rule also has a scripted test
(`tests/ablations.py`). The exit code is 1 if no seed exposes a rule.
"""

import asyncio
import sys
from itertools import islice
from operator import attrgetter

from dfs_core.model.consensus import raft
from dfs_core.replication.log import snapshots
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.replication.log.voters import VoterManager
from dfs_core.server.members import abandoned_log
from dfs_core.server.members.peer_screening import PeerScreening
from dfs_core.server.quorum_recovery.quorum_survey import QuorumSurvey
from dfs_core.server.recovery import restore, vault_snapshots
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.chunk_import import ChunkImportApi
from dfs_core.server.recovery.vault_comparison import VaultComparison
from tests.soak.simulation.ablation_search import print_first_failures


def _nothing(*_: object) -> None:
    return None


async def _finds_none(_: object) -> bool:
    return False


def _by_wall_clock(snapshots):
    return sorted(snapshots, key=attrgetter("since_ms"))


def _only_last_log(comparison, snapshots, all_logs=VaultComparison._earlier_logs):
    return islice(all_logs(comparison, snapshots), 1)


# Each rule has the owner of a function, the name of that function, and a replacement that omits the rule.
ABLATIONS = {
    "survivors rejoin": (abandoned_log.LogAbandoned, "prepare", _nothing),
    "a rejoin without a source is postponed": (abandoned_log, "SOURCE_WAIT_S", float("inf")),
    "the catalog of a survivor that is ahead is used": (QuorumSurvey, "most_advanced", _nothing),
    "files in given-up catalogs raise an alarm": (AbandonedFiles, "_read_new_catalogs", _finds_none),
    "a catalog of another history is kept": (snapshots, "keep_if_other_history", _nothing),
    "a contradicting log raises an alarm": (raft.Raft, "has_other_history", False),
    "a clone waits for its original": (PeerScreening, "_refuse_newcomer", lambda *_: ""),
    "a copied directory is detected": (StartCounter, "_was_copied", lambda _: False),
    "version numbers jump after a loss": (raft.Raft, "_majority_is_incomplete", lambda _: False),
    "a learner that has just died is not promoted": (VoterManager, "_outdated_learners", lambda _: set()),
    "an import supplies missing chunks": (ChunkImportApi, "_under_replicated", lambda *_: asyncio.sleep(0, set())),
    "a restore looks for incomplete files": (restore, "lost_versions", lambda *_: asyncio.sleep(0, ())),
    "a vault that is ahead raises an alarm": (VaultComparison, "_keep_if_ahead", _nothing),
    "no wall clock orders the snapshots": (vault_snapshots, "_in_order_taken", _by_wall_clock),
    "a second recovery compares the logs before the first": (VaultComparison, "_earlier_logs", _only_last_log),
}

if __name__ == "__main__":
    sys.exit(print_first_failures("recovery", ABLATIONS))
