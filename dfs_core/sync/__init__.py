"""Make a local directory and a folder of the cluster equal: `put -r`, `get -r`, `check`, sync and synced folders.

    service/                            the daemon of synced folders
    watch.py, scheduler.py              a continuous sync
    sync.py                             one run, whose passes have four stages:
    observe/, plan/, execute/, record/
    store.py, retrieve.py, check.py     `put -r`, `get -r` and `check`, which act while they scan
    state/                              the stat cache and the sync base

The package reaches a node only through `dfs_core.client`, which exports its public names.
"""
