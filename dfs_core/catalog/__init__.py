"""The replicated log on disk, and the catalog that results from applying it. Both are SQLite databases."""
