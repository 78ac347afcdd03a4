"""`dfs-core mount`: the cluster's files as a read-only file system (docs/mount.md).

| module | job |
|---|---|
| `mount_point` | checks the directory, and mounts and unmounts it with fusermount3 |
| `fuse` | the kernel's protocol; no other module knows it |
| `inodes` | the files and directories that the kernel currently refers to |
| `tree`, `history` | which names each directory has |
| `listings`, `pages`, `page_requests` | listings in pages, which the cluster's events invalidate |
| `reader` | file contents, with read-ahead |
| `disk_cache`, `private_cache`, `kept_cache` | the cache on disk, which ends with the mount or is kept |
| `connection` | requests with deadlines, and the stream of events |
| `registry`, `safe_unmount` | for other commands: which mounts exist, and why one is busy |
| `session` | joins these parts for one mount |

Everything runs in one event loop, and errors are `OSError`s whose number the calling program receives.
"""
