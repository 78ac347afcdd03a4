"""Rules about space: the quotas of folders, when a disk is full, and what uses the space of a node."""
