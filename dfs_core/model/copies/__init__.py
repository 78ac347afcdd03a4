"""Where the copies of a chunk belong, how many an upload needs, and how much data fits into a cluster."""
