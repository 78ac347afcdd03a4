"""SQLite: opening databases, page checksums, and checks of the write-ahead log."""
