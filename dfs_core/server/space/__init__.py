"""Decide whether there is room for new data: in the cluster, in the log, and in the quota of a folder."""
