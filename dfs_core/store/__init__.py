"""A node's files on disk: the chunk store and its backends, the node's identity, and its local state."""
