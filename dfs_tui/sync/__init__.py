"""The Sync view: the folders on this machine that are synced with a cluster."""
