"""The local pane: a local directory shown next to a folder of the cluster, to compare, copy and sync the two."""
