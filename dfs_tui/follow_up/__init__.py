"""The steps after a theft or a recovery, which `plans.py` numbers, and getting files back from a vault."""
