"""Takes over buckets of other S3 services: objects with all that is known of them, versions, locks and settings."""
