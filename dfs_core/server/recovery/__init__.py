"""Disaster recovery: cluster secrets, catalog snapshots on vaults, and recovery from lost nodes or a lost majority."""
