"""Sharing: links to files, the S3 gateways that serve them, and access keys."""
