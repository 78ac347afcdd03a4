"""The Gateways view: S3 gateways and their access keys."""
