"""The rules of S3 that nodes, clients and gateways share: access keys, bucket settings, versioning and locks."""
