"""Low-level file access: fsync, safe opening, I/O errors and mounts."""
