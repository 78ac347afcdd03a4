"""The gateway in front of a node: the S3 API (`s3`) and the drive (`drive`), on the ports of `http`.

It accesses the node only through `dfs_core.client`. `run.py` starts the services, and the other modules here create and
serve the links that users share.
"""
