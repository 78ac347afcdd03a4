"""Create the data directory of a new node, for `init` and `join`."""
