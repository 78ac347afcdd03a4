"""Cluster membership: which nodes belong to the cluster, their addresses, and the status that they report."""
