"""A vault's hold, which keeps deleted chunks for a time, and its records of snapshots and restore points."""
