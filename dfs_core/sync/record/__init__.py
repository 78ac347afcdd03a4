"""The last stage of a sync: write the sync base, from which the next sync starts."""
