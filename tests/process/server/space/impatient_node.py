"""Run `dfs-core` so that `free unfinished` takes every open multipart upload for abandoned, not only after an hour."""

import runpy

from dfs_core.server.maintenance import reclaimable

if __name__ == "__main__":
    reclaimable.ABANDONED_AFTER_MS = 0
    runpy.run_module("dfs_core", run_name="__main__")
