"""The members of a cluster: their roles, names and zones, whether they are up, and which of them vote."""
