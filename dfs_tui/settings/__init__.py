"""The settings of the cluster, and the receivers of its alerts."""
