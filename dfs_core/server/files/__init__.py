"""The rules and helpers that the handlers for files, versions and buckets in `server/api/` share."""
