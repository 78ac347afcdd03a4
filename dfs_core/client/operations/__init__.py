"""Move, copy, remove and restore files within the cluster, for the commands, the dashboard and fsspec."""
