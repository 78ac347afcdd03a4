"""The steps after a theft or a recovery."""
