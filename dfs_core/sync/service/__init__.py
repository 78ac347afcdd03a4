"""The background service that keeps local folders in sync with the cluster across reboots (`dfs-core folder`).

`config` holds the user's list of synced folders, `state` the status of each folder, and `daemon` the process that syncs
them all. The daemon only reads the list, and it is the only writer of the state files. `reporter` and `removals`
keep the cluster informed.
"""
