"""Everything that involves several nodes: consensus, membership, chunk replication, and file uploads and downloads."""
