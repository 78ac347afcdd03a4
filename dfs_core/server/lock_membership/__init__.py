"""Which clusters are offered the cluster lock, how nodes join under it, and when it ends."""
