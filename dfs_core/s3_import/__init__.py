"""Import buckets from other S3 services: objects with their metadata, versions and locks, and bucket settings.

In this package, the *source* is the other service, and *local* means this cluster.
"""
