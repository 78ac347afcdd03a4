"""Encrypted chunks across the cluster: sending, fetching, counting, verifying and deleting their copies."""
