"""The replicated Raft log: consensus, cluster membership, voter changes, log compaction and snapshot transfer."""
