"""The Sharing view: S3 gateways and their access keys."""
