"""The list of all safeguards that a test removes (ablations), with the test that exposes each one's absence.

    python -m tests.ablations             print the list
    python -m tests.ablations --search    first find new seeds and record them in ablation_seeds.json

Each test removes one safeguard, provokes the failure with a recorded seed, a crash point or a scripted scenario, and
names the expected failure. A safeguard that can be removed without failing a test is untested.
`make soak WHAT=ablations` runs the cases that are marked `ablation`, and `make suite WHAT=models` the others: those
that check the product.

Mark a new ablation `ablation`, and list it here. If its scenario also checks the product, give it
`@with_and_without_rule` instead: CI then runs the case with the safeguard. Scripts that take milliseconds, such as
those of Raft, run both cases in CI.

Some ablations need a random seed that exposes the failure, and a change of the code can move it.
`make soak WHAT=ablations`, which needs rsync, therefore first records new seeds in `ablation_seeds.json`. Then it runs
the ablations, and prints the seeds for `soak/simulation/alert_ablations.py`. Commit the new seeds: CI runs them with
all safeguards.
"""

import json
import logging
import sys
from contextlib import AbstractContextManager, nullcontext
from itertools import islice
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
SEEDS_FILE = ROOT / "tests/ablation_seeds.json"
SEARCH_SEEDS = 1500

with_and_without_rule = pytest.mark.parametrize(
    "has_rule",
    [pytest.param(True, id="with the rule"), pytest.param(False, id="without it", marks=pytest.mark.ablation)],
)

RAFT, GC = "raft", "garbage collection"
BY_SEED = {
    RAFT: "tests/cluster/model/consensus/test_raft_ablation.py::test_a_guarantee_breaks_without_the_rule",
    GC: "tests/cluster/replication/workers/test_gc.py::test_a_chunk_is_lost_without_the_safeguard",
}
# Each test is followed by the safeguards that it removes.
BY_HAND = """\
tests/unit/store/local/test_files_crash.py::test_without_each_safeguard_some_crash_breaks_a_promise
    fsync of the bytes before a chunk is acknowledged
    fsync of the partition's directory
    fsync of the directory that contains the partitions
    fsync after a delete
    writing under a temporary name, then rename
tests/unit/store/local/test_packs_crash.py::test_without_each_safeguard_some_crash_breaks_a_promise
    packs: fsync of a pack before its new chunks are acknowledged
    packs: fsync of the name of a new pack
    packs: fsync of a deletion
    packs: fsync of a new list of deletions before it replaces the old one
    packs: fsync of a truncated pack, before the chunks from its removed tail can be deleted
    packs: fsync after an emptied pack was deleted, before the chunks that were in it can be deleted
    packs: checking the chunks that were written last after a crash
    packs: deleting the old copies of chunks that were being moved during a crash
tests/cluster/model/consensus/test_raft_scenarios.py::test_a_vote_sent_before_it_is_durable_makes_two_leaders
    fsync of term and vote before a vote is sent
tests/cluster/model/consensus/test_raft_scenarios.py::test_a_candidate_that_counts_its_vote_before_it_is_durable_makes_two_leaders
    fsync of a candidate's own vote before it is counted
tests/cluster/model/consensus/test_raft_scenarios.py::test_counting_copies_of_an_older_term_loses_a_committed_entry_figure_8
    a leader commits by counting copies only for entries of its own term
tests/cluster/model/consensus/test_raft_scenarios.py::test_without_the_2015_correction_two_majorities_are_disjoint
    no change of voters before the leader has committed an entry of its term
tests/cluster/model/consensus/test_raft_scenarios.py::test_two_changes_at_once_lose_a_committed_entry
    one change of voters at a time
tests/cluster/model/consensus/test_raft_scenarios.py::test_acknowledging_the_whole_log_loses_a_committed_entry
    a follower acknowledges only up to the end of the leader's message, not its whole log
tests/cluster/model/consensus/test_raft_scenarios.py::test_a_voter_in_a_later_term_does_not_confirm_reads
    a voter confirms reads only if it is in the leader's term
tests/cluster/model/consensus/test_raft_scenarios.py::test_a_voter_that_has_lost_its_log_does_not_confirm_reads
    a voter that lost entries confirms no reads
tests/cluster/model/consensus/test_raft_scenarios.py::test_without_pre_votes_a_returning_node_deposes_the_leader
    pre-vote
tests/cluster/model/consensus/test_raft_scenarios.py::test_without_measured_round_trips_a_congested_network_changes_the_leader
    election timeouts adapt to round-trip times
tests/unit/transport/test_sockets.py::test_without_small_buffers_a_heartbeat_waits_for_a_chunk
    small socket buffers, so that little data is queued ahead of a heartbeat
tests/cluster/transport/test_multi_site.py::test_without_relays_a_site_that_the_leader_cannot_reach_stores_nothing
    relays between members that cannot connect to each other
tests/cluster/replication/log/test_rollback.py::test_without_each_rollback_check_a_majority_loses_an_acknowledged_write
    rollback detection: records in the node's other files
    rollback detection: copied data directories
tests/cluster/server/members/test_rejected_nodes.py::test_without_screening_a_clone_displaces_its_original
    a new process of a node waits while the previous one is connected
tests/cluster/server/members/test_rejected_nodes.py::test_only_the_mark_keeps_an_outdated_copy_from_displacing_a_stopped_original
    a rejection is recorded in the data directory
tests/cluster/server/quorum_recovery/test_forced_quorum_survivors.py::test_without_each_rule_a_forced_quorum_loses_files
    forced quorum: surviving full nodes rejoin with their chunks
    forced quorum: the catalog of a survivor that is ahead is used
tests/cluster/server/quorum_recovery/test_forced_quorum_survivors.py::test_a_surviving_voter_forms_no_majority_with_lost_voters_that_return
    forced quorum: surviving voters abandon the old log before the command ends
tests/cluster/server/quorum_recovery/test_forced_quorum_survivors.py::test_without_postponing_its_rejoin_a_survivor_has_no_catalog
    forced quorum: a survivor goes back to its old catalog if no node can supply the new one
tests/cluster/server/quorum_recovery/test_forced_quorum_survivors.py::test_a_forced_quorum_skips_a_lost_generation_that_only_a_vault_knows
    forced quorum: the new generation is above every one that a node announces
tests/cluster/replication/log/test_lost_entries.py::test_a_restored_voter_is_not_rejected_when_it_restarts_with_a_log_that_is_still_shorter
    lost entries: peers forget how far the log of a restored node had reached
tests/cluster/replication/log/test_lost_entries.py::test_a_node_that_was_ahead_keeps_its_catalog_when_a_snapshot_replaces_it
    lost entries: a catalog of another history is kept when a snapshot replaces it
tests/cluster/replication/log/test_lost_entries.py::test_a_node_that_was_ahead_keeps_its_catalog_when_it_is_outvoted
    lost entries: an outvoted node rebuilds its catalog only if its log matches the leader's
tests/cluster/replication/log/test_lost_entries.py::test_an_outvoted_node_keeps_a_copy_of_its_catalog_if_the_logs_seem_to_match
    lost entries: an intact catalog is kept when it is rebuilt because its digest differs
tests/unit/replication/chunks/test_gc_fence.py::test_a_new_member_gets_no_deletion_record_that_is_applied_during_its_first_query
    a new member does not query deletion records while it knows none
tests/cluster/server/recovery/test_disaster.py::test_a_replacement_that_joins_at_once_does_not_make_a_dead_learner_a_voter
    a learner is promoted only after it has acknowledged the newest member list
tests/unit/replication/log/test_rollback_detection.py::test_without_each_rule_of_the_stamp_a_restore_goes_unnoticed
    rollback detection: the stamp describes its own inode and birth time
    rollback detection: the stamp is replaced before a write is acknowledged
    rollback detection: the stamp is replaced after the last write of a busy log
    rollback detection: the stamp records the position of the log
tests/cluster/replication/log/test_lost_entries.py::test_without_each_rule_a_version_number_is_used_twice
    lost entries: a leader skips version numbers if a majority may have lost entries
    lost entries: a witness leaves the skip to the next leader
tests/cluster/replication/log/test_lost_entries.py::test_a_vault_prefers_the_snapshots_and_members_from_after_a_rollback
    lost entries: snapshot numbers skip those that a vault knows
    lost entries: the member list gets a higher revision than the one on a vault
tests/cluster/server/members/test_intermittent_nodes.py::test_if_intermittent_nodes_voted_nothing_could_be_stored_while_they_are_offline
    intermittent nodes do not vote
tests/cluster/server/members/test_intermittent_nodes.py::test_if_copies_on_intermittent_nodes_counted_the_cluster_would_be_degraded
    copies on intermittent nodes are extra copies
tests/cluster/server/members/test_intermittent_nodes.py::test_without_its_own_timeout_an_intermittent_node_would_be_marked_out
    an intermittent node is marked out only after its own timeout
tests/cluster/server/members/test_intermittent_nodes.py::test_with_a_write_quorum_of_two_a_node_with_a_witness_would_store_nothing_alone
    with a witness, one copy is enough while the other full node is offline
tests/cluster/server/members/test_intermittent_nodes.py::test_without_a_witness_one_of_two_machines_stores_nothing_alone
    a witness votes
tests/cluster/transport/test_multi_site.py::test_without_forwarding_small_files_leave_the_leader_once_for_each_distant_member
    distant members forward log entries to each other
tests/cluster/transport/test_multi_site.py::test_without_leadership_transfer_a_leader_that_needs_a_relay_stays
    leadership moves to a node that reaches all others directly
tests/cluster/model/consensus/test_raft_scenarios.py::test_without_check_quorum_an_isolated_leader_never_steps_down
    check-quorum
tests/cluster/model/consensus/test_raft_scenarios.py::test_keeping_entries_that_conflict_with_a_snapshot_breaks_log_matching
    a snapshot discards the entries that conflict with it
tests/cluster/server/maintenance/test_aborted_uploads.py::test_without_checking_pins_the_cleanup_fails_a_concurrent_upload
    aborted uploads: all nodes are checked for pins before the chunks are deleted
tests/cluster/server/maintenance/test_aborted_uploads.py::test_without_waiting_for_an_approved_deletion_a_new_upload_fails
    aborted uploads: a new upload waits for a deletion that was already approved
tests/cluster/replication/workers/test_repair.py::test_an_upload_acknowledged_with_one_copy_is_lost_with_one_disk
    an upload waits for its write quorum
tests/cluster/replication/workers/test_repair.py::test_an_upload_that_counts_copies_before_fsync_is_lost_with_the_power_and_one_disk
    a copy counts only after its fsync
tests/unit/replication/workers/test_surplus.py::test_without_checking_the_own_revision_the_last_two_copies_are_deleted
    a copy is confirmed and deleted under one layout
tests/unit/replication/workers/test_surplus.py::test_without_confirmation_the_last_copy_is_deleted
    a surplus copy is deleted only after every holder in the layout has confirmed its copy
tests/unit/replication/workers/test_surplus.py::test_without_one_order_for_all_numbers_they_delete_the_last_copy
    per-folder copies: every number of copies takes a prefix of the same order of nodes
tests/cluster/replication/workers/test_copies.py::test_without_approval_by_all_full_nodes_a_needed_copy_is_deleted
    per-folder copies: all full nodes must approve the deletion of a surplus copy
tests/unit/replication/workers/test_surplus.py::test_without_reading_the_copies_again_the_last_intact_one_is_deleted
    a holder re-reads its copy before it confirms it
tests/soak/simulation/test_alerts.py::test_an_all_clear_that_could_not_be_delivered_is_not_sent_after_another_problem_began
    alerts: a message is composed at delivery
tests/soak/simulation/test_witness.py::test_without_each_rule_of_the_witness_some_seed_loses_a_command_or_stops
    witness: it acknowledges an entry only with all of its bytes
    witness: it discards only entries that every full voter has
    witness: it transfers leadership to a full node
tests/unit/replication/log/test_member_list.py::test_without_the_liveness_check_a_change_of_voters_stops_the_cluster
    a voter is demoted only if a majority of the others is reachable
tests/soak/simulation/test_vault_copies.py::test_without_each_rule_a_restore_point_is_incomplete
    restore points: a vault completes one only when it has all chunks
    restore points: the newest is kept without a time limit
    restore points: the hold of an earlier one begins when it is superseded
tests/cluster/server/maintenance/test_vault_hold.py::test_without_the_hold_files_are_lost
    a vault keeps deleted chunks in its deletion hold
tests/cluster/server/maintenance/test_vault_hold.py::test_if_a_vault_recorded_only_the_newest_snapshot_files_would_be_lost
    a vault records the arrival of every catalog snapshot
tests/unit/store/hold/test_deletion_hold.py::test_a_full_vault_that_accepted_new_chunks_would_lose_held_ones
    a vault without free space refuses new chunks
tests/unit/store/hold/test_deletion_hold.py::test_by_the_wall_clock_a_jump_would_end_the_hold
    the deletion hold counts uptime, not wall-clock time
tests/unit/store/hold/test_deletion_hold.py::test_without_waiting_for_the_freeing_a_stored_chunk_is_lost
    a held chunk is not freed while it is stored again
tests/cluster/replication/workers/test_gc.py::test_the_scenario_loses_data_without_the_safeguard
    references are checked again at condemn
    a commit checks as_of
    the GC fence
    the GC fence is durable before a holder responds
tests/cluster/replication/files/test_reuse.py::test_without_its_address_in_the_log_a_base_is_collected
    deltas: a manifest page lists the addresses of its bases
tests/cluster/replication/files/test_reuse.py::test_without_each_check_a_commit_refers_to_a_reused_chunk_that_was_deleted
    deltas: the as_of of bases and unchanged chunks is part of the commit
    deltas: bases and unchanged chunks are counted again after a refused commit
tests/cluster/replication/files/test_reuse.py::test_without_a_write_quorum_for_bases_an_edited_file_is_lost_with_one_disk
    deltas: a base needs the write quorum
tests/cluster/replication/workers/test_copies.py::test_if_reused_chunks_were_pinned_after_the_count_an_upload_would_miss_its_write_quorum
    deltas: bases and unchanged chunks are pinned before their copies are counted
tests/unit/server/files/test_compression.py::test_a_secret_from_the_uncompressed_content_would_encrypt_two_frames
    a chunk's secret is derived from the compressed bytes
tests/unit/sync/test_folder_sync.py::test_without_each_safeguard_sync_loses_what_nobody_deleted
    sync: a version is only replaced if it was compared
    sync: a file is only deleted if its content is in the history
    sync: a missing file counts as deleted only if it is in the sync base
tests/unit/crypto/test_seal.py::test_without_associated_data_one_version_opens_in_the_place_of_another
    associated data binds sealed data to its version
"""


def raises_unless(has_rule: bool, error: type[Exception], match: str | None = None) -> AbstractContextManager:
    """Expect `error` in the case of `with_and_without_rule` that removes the rule."""
    return nullcontext() if has_rule else pytest.raises(error, match=match)


def seeds(group: str) -> dict[str, list[int]]:
    """Return the recorded seeds of each safeguard in `group`, which is `RAFT` or `GC`."""
    recorded: dict[str, dict[str, list[int]]] = json.loads(SEEDS_FILE.read_text(encoding="utf-8"))
    return recorded[group]


def table() -> str:
    """Return `BY_HAND`, followed by the safeguards that need a seed, in the same format."""
    lines = [BY_HAND.strip()]
    for group, test in BY_SEED.items():
        lines += [test, *(f"    {name}: {', '.join(map(str, recorded))}" for name, recorded in seeds(group).items())]
    return "\n".join(lines)


def search() -> None:
    """Find and record the first seeds that expose the absence of each safeguard. Takes several minutes."""
    from tests.cluster.model.consensus import test_raft_ablation
    from tests.cluster.replication.workers import test_gc

    logging.disable()
    recorded: dict[str, dict[str, list[int]]] = {RAFT: {}, GC: {}}
    for group, module, wanted in ((RAFT, test_raft_ablation, 1), (GC, test_gc, 6)):
        for name in module.NAMES:
            finding = islice((seed for seed in range(SEARCH_SEEDS) if module.found_by(name, seed)), wanted)
            recorded[group][name] = list(finding)
            print(f"{group}: {name}: {recorded[group][name] or 'no seed exposes it'}", flush=True)
            if not recorded[group][name]:
                sys.exit(1)
    # Put the seeds that expose every safeguard first, so that the tests share one run with all safeguards in place.
    for found in recorded.values():
        common = set.intersection(*map(set, found.values()))
        for name, some in found.items():
            found[name] = sorted(some, key=lambda seed: (seed not in common, seed))
    SEEDS_FILE.write_text(json.dumps(recorded, indent=2) + "\n", encoding="utf-8")


if __name__ == "__main__":
    if "--search" in sys.argv[1:]:
        search()
    print(table())
