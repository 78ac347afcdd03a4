"""The first stage of a sync: read the disk, the cluster and the sync base."""
