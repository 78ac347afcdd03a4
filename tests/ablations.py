"""Every safeguard that a test removes, and what exposes its absence.

    python -m tests.ablations             print them
    python -m tests.ablations --search    first find new seeds and record them in ablation_seeds.json (`make ablation`)

Each is taken away in a test of its own, which `make test` runs: under a recorded seed, where chance finds a violation,
or at a crash point or in a moment set up by hand. Each such test names what must go wrong, and plays the same with the
safeguard in its place. A safeguard whose absence nothing notices would be unproven.
"""

import json
import logging
import sys
from itertools import islice
from pathlib import Path

ROOT = Path(__file__).parent.parent
SEEDS_FILE = ROOT / "tests/ablation_seeds.json"
SEARCH_SEEDS = 1500

RAFT, COLLECTING = "the log's core", "collecting"
BY_SEED = {
    RAFT: "tests/cluster/test_raft_ablation.py::test_a_guarantee_breaks_without_the_rule",
    COLLECTING: "tests/cluster/test_gc.py::test_a_chunk_is_lost_without_the_safeguard",
}
# Below each test, the safeguards that it removes.
BY_HAND = """\
tests/unit/store/test_files_crash.py::test_without_each_safeguard_some_crash_breaks_a_promise
    fsync of the bytes before a chunk is acknowledged
    fsync of the bucket's folder
    fsync of the folder of buckets
    fsync after a delete
    fsync after the old count was removed
    writing under a temporary name, then rename
tests/unit/store/test_packs_crash.py::test_without_each_safeguard_some_crash_breaks_a_promise
    packs: fsync of a pack before its new chunks are acknowledged
    packs: fsync of the name of a new pack
    packs: fsync of a deletion
    packs: fsync of a new list of deletions before it replaces the old one
    packs: fsync of a pack that was cut off, before the chunks that were behind the cut can be deleted
    packs: fsync after an emptied pack was deleted, before the chunks that were in it can be deleted
    packs: checking the chunks that were written last after a crash
    packs: deleting the old copies of chunks that a crash found on the move
tests/cluster/test_raft_scenarios.py::test_a_vote_sent_before_it_is_durable_makes_two_leaders
    fsync of term and vote before a vote is told
tests/cluster/test_raft_scenarios.py::test_an_own_vote_counted_before_it_is_durable_makes_two_leaders
    fsync of the own vote before it is counted
tests/cluster/test_raft_scenarios.py::test_counting_copies_of_an_older_term_loses_a_committed_entry_figure_8
    commit only in the own term
tests/cluster/test_raft_scenarios.py::test_without_the_2015_correction_two_majorities_are_disjoint
    no change of voters before the term is settled
tests/cluster/test_raft_scenarios.py::test_two_changes_at_once_lose_a_committed_entry
    one change of voters at a time
tests/cluster/test_raft_scenarios.py::test_a_voter_that_has_lost_its_vote_does_not_say_that_a_leader_still_leads
    a voter that lost entries confirms no reads
tests/cluster/test_raft_scenarios.py::test_without_pre_votes_a_returning_node_deposes_the_leader
    pre-vote
tests/cluster/test_raft_scenarios.py::test_without_measured_round_trips_a_busy_line_changes_the_leader
    elections learn from round trips
tests/unit/transport/test_sockets.py::test_without_small_buffers_a_heartbeat_waits_for_a_chunk
    little data waits before a heartbeat
tests/cluster/test_multi_site.py::test_without_relays_a_home_that_the_leader_cannot_reach_stores_nothing
    relays between members that cannot dial each other
tests/cluster/test_rollback.py::test_without_each_rule_two_nodes_decide_without_what_was_acknowledged
    older copies of a node's files: notes in other files
    older copies of a node's files: copied folders
tests/cluster/test_intermittent_nodes.py::test_if_machines_that_come_and_go_voted_nothing_could_be_stored_while_they_sleep
    machines that come and go do not vote
tests/cluster/test_intermittent_nodes.py::test_if_copies_on_machines_that_come_and_go_were_no_extra_ones_they_would_be_missed
    copies on machines that come and go are extra ones
tests/cluster/test_intermittent_nodes.py::test_without_the_time_that_it_named_a_sleeping_machine_would_be_given_up
    a machine is given up after the time that it named
tests/cluster/test_intermittent_nodes.py::test_if_it_needed_a_second_copy_a_machine_with_a_witness_would_store_nothing_alone
    with a witness, one copy is enough while the other machine is away
tests/cluster/test_intermittent_nodes.py::test_without_a_witness_one_of_two_machines_stores_nothing_alone
    a witness votes
tests/cluster/test_multi_site.py::test_without_passing_on_small_files_leave_the_leader_once_for_each_far_member
    far members pass log entries on
tests/cluster/test_multi_site.py::test_without_the_choice_of_a_leader_it_stays_where_a_relay_is_needed
    a leader that reaches all directly
tests/cluster/test_raft_scenarios.py::test_without_check_quorum_an_isolated_leader_accepts_proposals_for_ever
    check-quorum
tests/cluster/test_raft_scenarios.py::test_keeping_entries_that_conflict_with_a_snapshot_breaks_log_matching
    a snapshot cuts off entries that do not follow it
tests/cluster/test_aborted_uploads.py::test_without_asking_who_counts_on_them_another_store_fails
    chunks of a failed store: all nodes are asked who counts on them
tests/cluster/test_aborted_uploads.py::test_without_waiting_for_the_verdict_a_store_that_begins_meanwhile_fails
    chunks of a failed store: a store that begins waits for the verdict
tests/cluster/test_repair.py::test_a_store_acknowledged_with_one_copy_is_lost_with_one_disk
    a store waits for W copies
tests/cluster/test_repair.py::test_a_store_that_counts_unsynced_copies_is_lost_with_the_power_and_one_disk
    a copy counts once it is synced
tests/unit/replication/workers/test_surplus.py::test_without_checking_the_own_revision_the_last_two_copies_are_deleted
    a copy is confirmed and deleted under one layout
tests/unit/replication/workers/test_surplus.py::test_without_confirmation_the_last_copy_is_deleted
    a surplus copy goes once every placed holder has confirmed its own
tests/unit/replication/workers/test_surplus.py::test_without_one_order_for_all_numbers_they_delete_the_last_copy
    folders with a number of copies of their own: all numbers cut one order
tests/cluster/test_copies.py::test_without_asking_all_full_nodes_a_needed_copy_goes
    folders with a number of copies of their own: all full nodes are asked before a surplus copy goes
tests/unit/replication/workers/test_surplus.py::test_without_reading_the_copies_again_the_last_intact_one_is_deleted
    who confirms a copy has just re-read it
tests/simulation/test_witness.py::test_without_each_rule_of_the_witness_some_seed_loses_a_command_or_stops
    witness: it acknowledges an entry only with all of its bytes
    witness: it forgets only what every full voter has
    witness: it hands the leadership over
tests/unit/replication/test_members.py::test_without_the_liveness_check_a_change_of_voters_stops_the_cluster
    a voter is demoted only if a majority of the others is there
tests/cluster/test_vault_hold.py::test_without_the_hold_files_are_lost
    a vault holds what it is ordered to delete
tests/cluster/test_vault_hold.py::test_with_a_record_of_the_newest_snapshot_only_files_are_lost
    a vault records the arrival of every catalog snapshot
tests/unit/store/test_deletion_hold.py::test_a_full_vault_that_accepted_new_chunks_would_lose_held_ones
    a full vault refuses the new
tests/unit/store/test_deletion_hold.py::test_by_the_wall_clock_a_jump_would_end_the_hold
    the hold counts running time
tests/unit/store/test_deletion_hold.py::test_without_waiting_for_the_freeing_a_stored_chunk_is_lost
    a held chunk is not freed while it is stored again
tests/cluster/test_gc.py::test_the_scenario_loses_data_without_the_safeguard
    re-check at condemn
    as_of at commit
    the fence
    the fence is on disk before anybody is answered
tests/unit/client/test_folder_sync.py::test_without_each_safeguard_sync_loses_what_nobody_deleted
    sync: a version is only replaced if it was compared
    sync: a file is only deleted if its content is in the history
    sync: only what both sides had can have been removed on one
tests/unit/crypto/test_seal.py::test_without_associated_data_one_version_opens_in_the_place_of_another
    associated data of what is sealed
"""


def seeds(of: str) -> dict[str, list[int]]:
    """The recorded seeds of each safeguard of `RAFT` or `COLLECTING`."""
    recorded: dict[str, dict[str, list[int]]] = json.loads(SEEDS_FILE.read_text(encoding="utf-8"))
    return recorded[of]


def table() -> str:
    """`BY_HAND`, and in the same form those that need a seed."""
    lines = [BY_HAND.strip()]
    for of, test in BY_SEED.items():
        lines += [test, *(f"    {name}: {', '.join(map(str, recorded))}" for name, recorded in seeds(of).items())]
    return "\n".join(lines)


def search() -> None:
    """Find for each the first seeds that show it, and record them. Some minutes."""
    from tests.cluster import test_collecting as test_collect_ablation
    from tests.cluster import test_raft_ablation

    logging.disable()
    recorded: dict[str, dict[str, list[int]]] = {RAFT: {}, COLLECTING: {}}
    for of, module, wanted in ((RAFT, test_raft_ablation, 1), (COLLECTING, test_collect_ablation, 6)):
        for name in module.NAMES:
            finding = islice((seed for seed in range(SEARCH_SEEDS) if module.found_by(name, seed)), wanted)
            recorded[of][name] = list(finding)
            print(f"{of}: {name}: {recorded[of][name] or 'nothing finds it'}", flush=True)
            if not recorded[of][name]:
                sys.exit(1)
    for found in recorded.values():  # those that show every safeguard first: with all of them in place they run once
        common = set.intersection(*map(set, found.values()))
        for name, some in found.items():
            found[name] = sorted(some, key=lambda seed: (seed not in common, seed))
    SEEDS_FILE.write_text(json.dumps(recorded, indent=2) + "\n", encoding="utf-8")


if __name__ == "__main__":
    if "--search" in sys.argv[1:]:
        search()
    print(table())
