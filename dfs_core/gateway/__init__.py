"""The S3 gateway: serves the S3 API in front of a node. It accesses the node only through `dfs_core.client`."""
