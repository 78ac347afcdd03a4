"""Upload or download one file, or one batch of small files, over a connection."""
