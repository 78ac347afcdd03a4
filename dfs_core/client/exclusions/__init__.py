"""The patterns and ignore files that keep files out of the cluster. Nothing here reaches a node."""
